"""
What a transaction knows before its commit: its own writes laid over what the server shows, and what it has read.

Pure: no I/O, no clock. `Overlay` holds the writes, `RangeRead` merges one range read with them page by page, and
`ConflictSet` collects exactly the keys and ranges that the server's answers were taken from.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client._transactions.atomic import Pending, combined
from kvorum_client.errors import InvalidRequestError, UnreadableError
from kvorum_client.results import KeyValue
from kvorum_idl.values import STAMP_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

DEFAULT_FAMILY: Final = "default"
"""The family meant by None and by the empty name."""

DEFAULT_END: Final = b"\xff"
"""Upper bound of a range that names none, as everywhere in the contract."""

_SORT_SHARE: Final = 64
"""With fewer new keys than one for so many old ones, inserting each is quicker than sorting."""

_NO_OPERATIONS: Final = Pending([])
_begin: Final = itemgetter(0)
_pair: Final = partial(tuple.__new__, KeyValue)
"""Twice as quick as `KeyValue._make`."""


class Undecided:
    """The value of a key that only the commit will know."""

    __slots__ = ()


UNDECIDED: Final = Undecided()
Written = bytes | Undecided | Pending | None
"""What this transaction wrote: a value, one that only the commit knows, operations on the one there, or a deletion."""


Span = tuple[bytes, bytes | None]
"""begin <= key < end; None is no upper bound."""

Read = tuple[str, bytes, bytes]
"""What was read: in a family, begin <= key < end."""


def family_name(family: str | None) -> str:
    """One name for one family, however it was spelt."""
    return family or DEFAULT_FAMILY


class Overlay:
    """The writes of one transaction, by family, in key order."""

    def __init__(self) -> None:
        self._written: dict[str, dict[bytes, Written]] = {}
        self._order: dict[str, list[bytes]] = {}
        self._unordered: dict[str, list[bytes]] = {}
        """New keys; they are sorted in only when a range needs them."""
        self._stamped: dict[str, set[bytes]] = {}
        """What stands before the stamp in versionstamped keys."""
        self._cleared: dict[str, list[Span]] = {}
        """Ascending, apart from each other."""

    def write(self, family: str, key: bytes, value: Written) -> None:
        """Remember the newest write of a key."""
        written = self._written.setdefault(family, {})
        if key not in written:
            self._unordered.setdefault(family, []).append(key)
        written[key] = value

    def _ordered(self, family: str) -> list[bytes]:
        order, new = self._order.setdefault(family, []), self._unordered.pop(family, [])
        if len(new) * _SORT_SHARE < len(order):
            for key in new:
                insort(order, key)
        else:
            order += new
            order.sort()
        return order

    def operate(self, family: str, key: bytes, kind: str, operand: bytes) -> None:
        """Remember an atomic operation on the newest value of a key."""
        written = self._written.get(family, {})
        before = written[key] if key in written else None if self._hides(family, key) else Pending([])
        if isinstance(before, Pending):
            self.write(family, key, before.then(kind, operand))
        elif not isinstance(before, Undecided):
            self.write(family, key, combined(kind, before, operand))

    def clear(self, family: str, begin: bytes, end: bytes | None) -> None:
        """Forget what was written to a range, and hide what the server has there."""
        order = self._ordered(family)
        first, last = bisect_left(order, begin), len(order) if end is None else bisect_left(order, end)
        for key in order[first:last]:
            del self._written[family][key]
        del order[first:last]
        spans = self._cleared.setdefault(family, [])
        first = bisect_right(spans, begin, key=_begin)
        last = len(spans) if end is None else bisect_right(spans, end, key=_begin)
        if self._hides(family, begin):
            first -= 1
            begin = spans[first][0]
        if first < last and end is not None:
            high = spans[last - 1][1]
            end = None if high is None else max(end, high)
        spans[first:last] = [(begin, end)]

    def cleared(self, family: str, begin: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """The parts of begin <= key < end that were cleared: ascending, apart from each other."""
        parts = [
            (max(low, begin), end if high is None else min(high, end)) for low, high in self._cleared.get(family, ())
        ]
        return _joined((low, high) for low, high in parts if low < high)

    def write_stamped_key(self, family: str, buffer: bytes) -> None:
        """Remember that some key of this form will exist; which one, only the commit knows."""
        self._stamped.setdefault(family, set()).add(buffer[:-STAMP_BYTES])

    def lookup(self, family: str, key: bytes) -> tuple[bool, bytes | None]:
        """
        Whether this transaction decides the key alone, and then its value.

        Raises:
            UnreadableError: The value, or whether the key exists, is known at commit only.
        """
        if self._stamped and len(key) >= STAMP_BYTES and key[:-STAMP_BYTES] in self._stamped.get(family, ()):
            text = "this key may be the one that a versionstamped write of this transaction creates"
            raise UnreadableError(text)
        written = self._written.get(family)
        if written is None or key not in written:
            return self._hides(family, key), None
        value = written[key]
        if isinstance(value, Pending):
            return False, None
        if isinstance(value, Undecided):
            text = "this transaction wrote the key with a versionstamped value, which only the commit decides"
            raise UnreadableError(text)
        return True, value

    def _hides(self, family: str, key: bytes) -> bool:
        """Whether what the server has of this key was cleared."""
        spans = self._cleared.get(family)
        if not spans or not (after := bisect_right(spans, key, key=_begin)):
            return False
        end = spans[after - 1][1]
        return end is None or key < end

    def needs_values(self, family: str, begin: bytes, end: bytes) -> bool:
        """Whether own operations in begin <= key < end make something of the values that the server has."""
        return any(isinstance(written, Pending) for _, written in self.between(family, begin, end))

    def pending(self, family: str, key: bytes) -> Pending:
        """The own operations so far on a key that the server is asked for, to lay over its answer."""
        written = self._written.get(family, {}).get(key)
        return written if isinstance(written, Pending) else _NO_OPERATIONS

    def between(self, family: str, begin: bytes, end: bytes) -> list[tuple[bytes, Written]]:
        """
        Own writes with begin <= key < end, ascending; a copy.

        Raises:
            UnreadableError: A versionstamped key may fall inside.
        """
        for prefix in self._stamped.get(family, ()):
            if prefix + bytes(STAMP_BYTES) < end and begin <= prefix + b"\xff" * STAMP_BYTES:
                text = "this range may hold a key that a versionstamped write of this transaction creates"
                raise UnreadableError(text)
        order = self._ordered(family)
        if not order or begin >= end:
            return []
        written = self._written[family]
        return [(key, written[key]) for key in order[bisect_left(order, begin) : bisect_left(order, end)]]


class PageRequest(NamedTuple):
    """What to ask the server for next: begin <= key < end, at most ``limit`` pairs."""

    begin: bytes
    end: bytes
    limit: int


class RangeRead:
    """
    One range read of a transaction: ask with `next_page`, answer with `feed`, until `next_page` gives None.

    Then ``pairs`` is the result and ``[read_begin, read_end)`` exactly the part of the range it was taken from: with a
    limit that was reached, only up to the last pair returned.
    """

    def __init__(
        self,
        own: Sequence[tuple[bytes, Written]],
        begin: bytes,
        end: bytes,
        *,
        limit: int | None,
        reverse: bool,
        page_pairs: int,
        cleared: Sequence[tuple[bytes, bytes]] = (),
    ) -> None:
        """
        Begin a read of begin <= key < end.

        Args:
            own: What the transaction has written there, ascending.
            begin: Lower bound.
            end: Upper bound.
            limit: Most pairs; None is all.
            reverse: From the end down.
            page_pairs: Most pairs to ask for at once.
            cleared: Parts of which the server need not be asked, ascending and apart from each other.
        """
        self.pairs: list[KeyValue] = []
        self.read_begin = begin
        self.read_end = end
        self._parts = _parts(begin, end, cleared)
        """What is left to read, in ascending order."""
        if reverse:
            self._parts.reverse()
        self._begin, self._end, self._asks = self._parts.pop(0) if begin < end else (begin, end, True)
        self._reverse = reverse
        self._limit = limit
        self._page_pairs = page_pairs
        self._own = dict(own)
        self._own_order = [key for key, _ in own]
        self._done = begin >= end or limit == 0
        if limit == 0:
            self.read_end = begin

    def next_page(self) -> PageRequest | None:
        """The next question to the server, or None when the read is complete."""
        while not self._done and not self._asks:
            self._merge((), self._begin, self._end)
            self._next_part()
        if self._done:
            return None
        wanted = self._page_pairs
        if self._limit is not None:
            # Own writes can hide that many of the server's pairs; asking for a few more saves a round trip.
            wanted = min(wanted, self._limit - len(self.pairs) + len(self._own_between(self._begin, self._end)))
        return PageRequest(self._begin, self._end, wanted)

    def feed(self, page: Iterable[tuple[bytes, bytes]], next_key: bytes | None) -> None:
        """Merge one answer; ``next_key`` is the first key it left out, None if it left out nothing."""
        assert not self._done, "fed after the end"
        if next_key is None:
            low, high = self._begin, self._end
        elif self._reverse:
            low, high = next_key + b"\x00", self._end
        else:
            low, high = self._begin, next_key
        assert self._begin <= low <= high <= self._end, "the server left the range"
        self._merge(page, low, high)
        if next_key is None:
            self._next_part()
        elif self._reverse:
            self._end = low
        else:
            self._begin = high

    def _next_part(self) -> None:
        if self._done or not self._parts:
            self._done = True
        else:
            self._begin, self._end, self._asks = self._parts.pop(0)

    def _merge(self, page: Iterable[tuple[bytes, bytes]], low: bytes, high: bytes) -> None:
        """Lay the own writes with low <= key < high over what the server has there."""
        merged = dict(page)
        for key in self._own_between(low, high):
            value = self._own[key]
            if value is None:
                merged.pop(key, None)
            elif isinstance(value, Undecided):
                text = "the range holds a versionstamped value of this transaction, which only the commit decides"
                raise UnreadableError(text)
            elif not isinstance(value, Pending):
                merged[key] = value
            elif (made := value.over(merged.pop(key, None))) is not None:
                merged[key] = made
        room = None if self._limit is None else self._limit - len(self.pairs)
        self.pairs += map(_pair, sorted(merged.items(), key=_begin, reverse=self._reverse)[:room])
        if len(self.pairs) == self._limit:
            self._finish_at(self.pairs[-1].key)

    def _own_between(self, begin: bytes, end: bytes) -> list[bytes]:
        return self._own_order[bisect_left(self._own_order, begin) : bisect_left(self._own_order, end)]

    def _finish_at(self, last: bytes) -> None:
        self._done = True
        if self._reverse:
            self.read_begin = last
        else:
            self.read_end = last + b"\x00"


def _parts(begin: bytes, end: bytes, cleared: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes, bool]]:
    """Cut a range where something was cleared: begin, end, and whether the server has to be asked."""
    parts: list[tuple[bytes, bytes, bool]] = []
    at = begin
    for low, high in cleared:
        if at < low:
            parts.append((at, low, True))
        parts.append((low, high, False))
        at = high
    if at < end:
        parts.append((at, end, True))
    return parts


class ConflictSet:
    """What a transaction's outcome depends on: single keys and ranges, by family."""

    def __init__(self) -> None:
        self._keys: dict[str, set[bytes]] = {}
        self._ranges: dict[str, list[tuple[bytes, bytes]]] = {}

    def add_key(self, family: str, key: bytes) -> None:
        """Depend on one key."""
        self._keys.setdefault(family, set()).add(key)

    def add_keys(self, family: str, keys: Iterable[bytes]) -> None:
        """Depend on at least one key."""
        self._keys.setdefault(family, set()).update(keys)

    def add_range(self, family: str, begin: bytes, end: bytes) -> None:
        """Depend on begin <= key < end; an empty range depends on nothing."""
        if begin < end:
            self._ranges.setdefault(family, []).append((begin, end))

    def __bool__(self) -> bool:
        return bool(self._keys or self._ranges)

    def normalised(self) -> tuple[list[bytes], list[tuple[str, bytes, bytes]]]:
        """
        The smallest equal form: keys of the default family, and ranges of all families.

        Overlapping and touching ranges are joined, keys inside a range are dropped, and a key of another family
        becomes the range that holds only it.
        """
        if not self._ranges and self._keys.keys() <= {DEFAULT_FAMILY}:
            return sorted(self._keys.get(DEFAULT_FAMILY, ())), []
        keys: list[bytes] = []
        ranges: list[tuple[str, bytes, bytes]] = []
        for family in sorted(self._keys.keys() | self._ranges.keys()):
            spans = list(self._ranges.get(family, ()))
            singles = self._keys.get(family, set())
            if family != DEFAULT_FAMILY:
                spans += [(key, key + b"\x00") for key in singles]
                singles = set()
            joined = _joined(spans)
            ranges += [(family, begin, end) for begin, end in joined]
            keys += sorted(key for key in singles if not _covers(joined, key))
        return keys, ranges


def _joined(spans: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    joined: list[tuple[bytes, bytes]] = []
    for begin, end in sorted(spans):
        if joined and begin <= joined[-1][1]:
            if end > joined[-1][1]:
                joined[-1] = (joined[-1][0], end)
        else:
            joined.append((begin, end))
    return joined


def _covers(joined: Sequence[tuple[bytes, bytes]], key: bytes) -> bool:
    at = bisect_left(joined, (key + b"\x00", b""))
    return at > 0 and key < joined[at - 1][1]


def must_be_stampable(buffer: bytes) -> None:
    """
    Check a versionstamp buffer before it is sent.

    Raises:
        InvalidRequestError: It has no room for the stamp.
    """
    if len(buffer) < STAMP_BYTES:
        text = f"a versionstamped buffer needs at least 10 bytes for the stamp, this one has {len(buffer)}"
        raise InvalidRequestError(text)
