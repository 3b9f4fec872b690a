"""The limits and errors that hold for the jobs of tasks and of queues alike."""

from __future__ import annotations

from typing import Final

from kvorum_client.errors import KvorumError

KEY_BYTES_MAX: Final = 1000
INLINE_BYTES: Final = 1000
"""A larger value has a key of its own, so that looking at the head of the queue stays cheap."""
BACKOFF_S_MAX: Final = 3600.0
LAPSED: Final = "its worker died, or lost the cluster"


class JobLostError(KvorumError):
    """The worker no longer holds the job, which was finished or requeued. Nothing was written."""

    __module__ = "kvorum_client.recipes.jobs"  # as pickles and dead letters record it; see `_former`


def must_be_name(name: object) -> str:
    """The name of a queue or of a schedule."""
    if not isinstance(name, str) or not name:
        msg = f"a name is a string that is not empty, not {name!r}"
        raise TypeError(msg)
    return name
