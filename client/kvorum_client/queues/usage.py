"""What the keys of queues are for, as ``kvorum space`` shows it."""

from __future__ import annotations

from typing import Final

from kvorum_client._base import usage
from kvorum_client.queues.jobs import QUEUES
from kvorum_client.tuples import pack

_DEAD: Final = pack(("dead",))


def _use_of(key: bytes) -> usage.Use:
    if _DEAD not in key:
        return usage.QUEUES
    match usage.below_home(key):
        case (str(queue), "dead", job_id):
            return usage.DEAD._replace(bodies=(pack((QUEUES, queue, "value", job_id)),))
    return usage.QUEUES


HOME: Final = usage.Home(QUEUES, _use_of)
