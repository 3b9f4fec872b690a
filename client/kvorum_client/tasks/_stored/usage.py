"""What the keys of tasks are for, as ``kvorum space`` shows it."""

from __future__ import annotations

from typing import Final

from kvorum_client._toolkit import usage
from kvorum_client.database import Subspace
from kvorum_client.tasks._stored.schema import JOB, PARTS, TASKS, Keys

_KEYS: Final = Keys(Subspace())
_OF_STATE: Final[dict[object, usage.Use]] = {"done": usage.RESULTS, "cancelled": usage.RESULTS, "dead": usage.DEAD}


def _use_of(key: bytes) -> usage.Use:
    parsed = _KEYS.parse(key)
    if parsed.kind is PARTS["result"]:
        return usage.RESULTS
    finished = _OF_STATE.get(parsed.get("state"))
    if finished is None:
        return usage.QUEUES
    bodies = (kind.key(_KEYS.space, parsed.get("id")) for kind in (JOB, PARTS["arguments"]))
    return finished._replace(bodies=tuple(bodies))


HOME: Final = usage.Home(TASKS, _use_of)
