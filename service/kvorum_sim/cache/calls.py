"""The record of one call of the memory cache."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

READS: Final = ("plain read", "strict read")


class Moment(NamedTuple):
    """A point in a history."""

    order: float
    """Tells apart what happens at the same virtual time."""
    seconds: float
    elections: float
    """How many leaders there have been. Two moments with the same number belong to one leadership."""


NEVER: Final = Moment(math.inf, math.inf, math.inf)


@dataclass(slots=True, eq=False)
class Call:
    """What a program has asked, and what it was told."""

    number: int
    program: str
    kind: str
    """One of `READS`, or the type of a write."""
    key: bytes
    begun: Moment
    delta: int = 0
    ended: Moment = NEVER
    """When it returned, failed, or was given up."""
    is_ok: bool = False
    result: int | None = None
    """The number of the write whose value was read, the sum of an increment, or how many keys an add has changed."""
    is_dropped: bool = False
    """Whether a write was told that it is not stored. It may have been stored for a while."""

    def has_returned_before(self, moment: Moment) -> bool:
        """Whether it had succeeded by then."""
        return self.is_ok and self.ended < moment

    def __str__(self) -> str:
        outcome = f"gave {self.result}" if self.is_ok else "was given up"
        if self.is_dropped:
            outcome = "was dropped"
        times = f"from {self.begun.seconds:.4f} to {self.ended.seconds:.4f} s"
        return f"call {self.number} ({self.kind} of {self.key.decode()} by {self.program}, {times}, {outcome})"
