"""What the exit codes of the ``kvorum`` command mean. Scripts branch on them: a number never changes its meaning."""

from __future__ import annotations

from enum import IntEnum
from typing import Self


class ExitCode(IntEnum):
    """How a command ended; ``meaning`` is what ``--help`` says of it."""

    meaning: str

    def __new__(cls, value: int, meaning: str) -> Self:
        """Keep the sentence with the number."""
        member = int.__new__(cls, value)
        member._value_ = value
        member.meaning = meaning
        return member

    DONE = 0, "done; what was checked is good"
    FAILED = 1, "refused or failed, or a check found a fault"
    USAGE = 2, "the command line is wrong, or names a file that does not fit"
    NO_KEY = 3, "there is no such key, or no such lease"
    NO_CLUSTER = 4, "no node answers, or the cluster has no quorum; nothing was changed"
    UNKNOWN = 5, "time ran out or the connection broke: the change may have been made"
    INCOMPLETE = 6, "not every member could be asked; those that could are good"
    UNMET = 7, "set: the condition did not hold; nothing was written"
    NODE_STOPPED = 70, "serve: the node stopped itself; its log says why"
    LOCK_BUSY = 75, "lock: somebody else holds it; the command did not run"
    LOCK_LOST = 76, "lock: it was lost while the command ran"
    INTERRUPTED = 130, "interrupted"
