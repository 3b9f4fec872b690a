"""
How old versions are, kept in the store so that retention goes on after downtime (consensus/DESIGN.md#downtime).

One row of a few marks, written at most once a second. It depends on where a node's groups end, so it is no part of the
state hash, and nothing is applied by it: it only tells a leader which watermark it may propose.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.rows.layout import META

if TYPE_CHECKING:
    from kvorum.core.ids import Index

AGES_KEY: Final = META + b"ages"

SPAN_MS: Final = 1000
"""How long writes belong to the newest mark."""

MARKS_MAX: Final = 64
"""With more, the two that lie closest become one: history may be kept about a thirtieth longer than asked."""

_MARK: Final = struct.Struct(">QQ")


class Mark(NamedTuple):
    """The versions after one, up to that of the next mark, were written before a time."""

    after: Index
    before_ms: int


class Ages(NamedTuple):
    """Marks, by ascending version."""

    marks: tuple[Mark, ...] = ()

    @classmethod
    def decode(cls, row: bytes | None) -> Ages:
        """Read what `encode` wrote; without a row nothing is known."""
        return cls(tuple(Mark(*each) for each in _MARK.iter_unpack(row or b"")))

    def encode(self) -> bytes:
        """The row."""
        return b"".join(_MARK.pack(*mark) for mark in self.marks)

    def with_writes(self, after: Index, time_ms: int, low_watermark: Index) -> Ages | None:
        """What is known once there are versions above ``after``, the last of this time; None if it is as before."""
        if self.marks and 0 <= self.marks[-1].before_ms - time_ms <= SPAN_MS:
            return None
        marks = [*self.marks, Mark(after, time_ms + SPAN_MS)]
        while len(marks) > 1 and marks[1].after <= low_watermark:
            del marks[0]
        if len(marks) > MARKS_MAX:
            at = min(range(1, MARKS_MAX - 1), key=lambda at: marks[at + 1].before_ms - marks[at - 1].before_ms)
            marks[at : at + 2] = [Mark(marks[at].after, max(marks[at].before_ms, marks[at + 1].before_ms))]
        return Ages(tuple(marks))

    def written_before(self, time_ms: int, last_commit_version: Index) -> Index:
        """The newest version that is known to have been written before a time; 0 if none is."""
        upto = last_commit_version
        for mark in reversed(self.marks):
            if mark.before_ms <= time_ms:
                return upto
            upto = mark.after
        return 0
