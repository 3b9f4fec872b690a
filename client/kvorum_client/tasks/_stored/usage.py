"""What the keys of tasks are for, as ``kvorum space`` shows it."""

from __future__ import annotations

import re
from typing import Final

from kvorum_client._base import usage
from kvorum_client.database import Subspace
from kvorum_client.tasks._stored.records import FINISHED
from kvorum_client.tasks._stored.schema import JOB, PARTS, TASKS, Keys

_KEYS: Final = Keys(Subspace())
_OF_STATE: Final[dict[object, usage.Use]] = {"done": usage.RESULTS, "cancelled": usage.RESULTS, "dead": usage.DEAD}
_MAY_BE_FINISHED: Final = re.compile("|".join(FINISHED).encode())
_OF_RESULTS: Final = PARTS["result"].key(_KEYS.space)


def _use_of(key: bytes) -> usage.Use:
    if key.startswith(_OF_RESULTS):
        return usage.RESULTS
    if not _MAY_BE_FINISHED.search(key):
        return usage.QUEUES
    parsed = _KEYS.parse(key)
    finished = _OF_STATE.get(parsed.get("state"))
    if finished is None:
        return usage.QUEUES
    job_id = parsed.get("id")
    return usage.Use(finished.part, (JOB.key(_KEYS.space, job_id), PARTS["arguments"].key(_KEYS.space, job_id)))


HOME: Final = usage.Home(TASKS, _use_of)
