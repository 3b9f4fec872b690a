"""
Which history a store has: the terms of its log, each with a random number (statemachine/DESIGN.md#histories).

Reverted volumes use versions and terms a second time, but they go on with an election, and every leader opens its term
with a number of its own. So a version, its term and that number name one moment of one history.

A node knows only the terms of which it has applied entries with this release. So the row is no part of the state hash,
and nothing is applied by it.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.entries import EntryKind
from kvorum.statemachine.rows.layout import META

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index, Term

TERMS_KEY: Final = META + b"terms"

TERMS_MAX: Final = 256
"""With more, the oldest is forgotten."""

UNKNOWN: Final = 0
"""Stands for the number of a term whose first entry has none, or was applied by an earlier release."""

NUMBER_BYTES: Final = 8

_POINT: Final = struct.Struct(">QQQ")
_version: Final = attrgetter("version")


class Point(NamedTuple):
    """One moment of one history."""

    version: Index
    term: Term
    number: int


class Terms(NamedTuple):
    """The first known point of each term, ascending, with none left out between them."""

    starts: tuple[Point, ...] = ()

    @classmethod
    def decode(cls, row: bytes | None, applied_term: Term) -> Terms:
        """Read what `encode` wrote. Nothing is known if an earlier release has applied later terms since."""
        starts = tuple(Point(*each) for each in _POINT.iter_unpack(row or b""))
        return cls(starts if starts and starts[-1].term == applied_term else ())

    def encode(self) -> bytes:
        """The row."""
        return b"".join(_POINT.pack(*start) for start in self.starts)

    def with_entries(self, entries: Sequence[Entry]) -> Terms:
        """What is known once these entries are applied. That is this very object unless a term begins."""
        if self.starts and self.starts[-1].term == entries[-1].term:
            return self
        starts = [*self.starts]
        for entry in entries:
            if not starts or starts[-1].term != entry.term:
                starts.append(Point(entry.index, entry.term, _number_of(entry)))
        return Terms(tuple(starts[-TERMS_MAX:]))

    def contradict(self, version: Index, term: Term, number: int) -> bool:
        """Whether a point, whose version is applied, is certainly of another history."""
        place = bisect_right(self.starts, version, key=_version)
        if not place:
            return False
        own = self.starts[place - 1]
        return own.term != term or (own.number != number and UNKNOWN not in (own.number, number))


def _number_of(entry: Entry) -> int:
    return int.from_bytes(entry.payload[:NUMBER_BYTES]) if entry.kind == EntryKind.NOOP else UNKNOWN
