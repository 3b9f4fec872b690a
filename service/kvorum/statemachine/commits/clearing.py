"""
CLEAR_RANGE inside a commit: a tombstone for each key while they are few, else one clear for all (`clears`).

Which of the two it is watchers can see, so every replica must decide alike: by rows that all replicas have. Tombstones
at or below the watermark are not among them, for the sweep removes them when it likes. They are passed over once.

A commit can hold ten thousand clears that overlap. So what of the store was looked through is remembered, and so are
the commit's own writes in the order of their keys: each key and row is touched once, however often it is cleared.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.cluster_version import BOUNDED_KEY_BYTES
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import KEY_BYTES_CEILING
from kvorum.statemachine.reads.clears import CLEARS_BYTES_MAX, CLEARS_MAX
from kvorum.statemachine.rows.layout import CURRENT_KEY_OFFSET, FLAG_TOMBSTONE, row_version

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.expiry import Binding
    from kvorum.statemachine.reads.clears import Clears
    from kvorum.statemachine.rows.families import FamilyEntry

TOMBSTONES_MAX: Final = 1000
"""Keys of one clear that get a tombstone each (contract section 3.5). Part of the format, as the next three are."""

TOMBSTONES_PASSED_MAX: Final = 1000
"""Keys in its range that were deleted above the watermark: with more of them it is one clear for all too."""

TOMBSTONES_OF_COMMIT_MAX: Final = 65_536
"""The same two together for all clears of a commit: as much work as that many deletes."""

TOMBSTONE_BYTES_MAX: Final = 10 * 1024 * 1024
"""Bytes of those keys, from cluster version `BOUNDED_KEY_BYTES` on: as many as the largest commit of deletes has."""

GARBAGE_PASSED_MAX: Final = 1000
"""With more tombstones below the watermark in its way, a clear removes them, lest the next one meets them again."""

JUMPING_PARTS_MAX: Final = 8
"""Ranges of a commit in which known gaps are jumped over: for each, the latest deletes are looked through."""

SLICE_ROWS: Final = 256
"""Rows looked at between two yields."""

Net = dict[tuple[bytes, bytes], bytes | None]
"""What a commit makes of its keys, by family and key; None deletes."""


class Spans:
    """Ranges that do not touch each other."""

    def __init__(self) -> None:
        self._begins: list[bytes] = []
        self._ends: list[bytes] = []

    def __contains__(self, key: bytes) -> bool:
        at = bisect_right(self._begins, key)
        return at > 0 and key < self._ends[at - 1]

    def add(self, begin: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """Take in a range; returns the parts of it that were missing."""
        first, last = bisect_left(self._ends, begin), bisect_right(self._begins, end)
        missing, at = [], begin
        for known_begin, known_end in zip(self._begins[first:last], self._ends[first:last], strict=True):
            if at < known_begin:
                missing.append((at, known_begin))
            at = max(at, known_end)
        if at < end:
            missing.append((at, end))
        if first < last:
            begin, end = min(begin, self._begins[first]), max(end, self._ends[last - 1])
        self._begins[first:last], self._ends[first:last] = [begin], [end]
        return missing


class LargeClear(NamedTuple):
    """A range that is deleted at once; an empty end is none."""

    family: FamilyEntry
    begin: bytes
    end: bytes

    def bounds(self) -> tuple[bytes, bytes]:
        """The same as `current` keys."""
        return self.family.current + self.begin, self.family.current + self.end if self.end else self.family.current_end


class Swept(NamedTuple):
    """A part of `current` in which there was much garbage, and the tombstones there that still count."""

    begin: bytes
    end: bytes
    rows: list[tuple[bytes, bytes]]


class CommitClears:
    """The clears of one commit, which must be the first entry of its group: it looks at the store as it is."""

    def __init__(self, view: View, known: Clears, low_watermark: Index, cluster_version: int) -> None:
        self._view = view
        self._known = known
        self._low_watermark = low_watermark
        live = known.above(low_watermark)
        self._count = len(live)
        self._bytes = sum(len(clear.begin) + len(clear.end) for clear in live)
        self._written: Net = {}
        """What the commit had written before its latest clear, and was not cleared."""
        self._order: list[tuple[bytes, bytes]] = []
        self._deleted: dict[tuple[bytes, bytes], None] = {}
        self._passed = self._parts = 0
        self._cluster_version = cluster_version
        self._key_bytes_left = TOMBSTONE_BYTES_MAX if cluster_version >= BOUNDED_KEY_BYTES else inf
        self._looked_through = Spans()
        """Of the store: all keys there are deleted, or cleared at once."""
        self._cleared = Spans()
        self.large: list[LargeClear] = []
        self.swept: list[Swept] = []

    def has_written(self, at: tuple[bytes, bytes]) -> bool:
        """Whether the commit wrote a key before its latest clear, and no clear took that back."""
        return at in self._written

    def stage(
        self,
        position: int,
        at: tuple[bytes, bytes, bytes],
        family: FamilyEntry | None,
        net: Net,
        bindings: dict[tuple[bytes, bytes], Binding],
    ) -> Generator[None, None, Refusal | None]:
        """
        Clear a range of what the store holds and the commit has written so far; the refusal if it cannot be.

        Args:
            position: Of the operation in the commit.
            at: Name of the family, begin and end; an empty end is none.
            family: The family, if it exists.
            net: What the commit has written since the last clear; it is taken over.
            bindings: Which keys end with a lease or a deadline.
        """
        # No key is longer than the ceiling, so what of a bound lies after it decides nothing.
        name, begin, end = at[0], at[1][: KEY_BYTES_CEILING + 1], at[2][: KEY_BYTES_CEILING + 1]
        if end and begin >= end:
            return None
        self._take_over(net)
        first = bisect_left(self._order, (name, begin))
        last = bisect_left(self._order, (name, end) if end else (name + b"\0", b""))
        own = self._order[first:last]
        del self._order[first:last]
        for key in own:
            del self._written[key]
            bindings.pop(key, None)
        if family is None:
            self._deleted |= dict.fromkeys(own)
            return None
        clear = LargeClear(family, begin, end)
        found = yield from self._few_keys(self._looked_through.add(*clear.bounds()))
        if found is not None:
            self._deleted |= dict.fromkeys(own)
            self._deleted |= dict.fromkeys((name, key[CURRENT_KEY_OFFSET:]) for key in found)
            return None
        self._count += 1
        self._bytes += sum(map(len, clear.bounds()))
        if self._count > CLEARS_MAX or self._bytes > CLEARS_BYTES_MAX:
            text = (
                f"operation {position}: the cluster remembers {CLEARS_MAX} cleared ranges of many keys, or "
                f"{CLEARS_BYTES_MAX} bytes of their bounds, until the versions before them cannot be read any more; "
                "clear fewer and larger ranges, or try again in some minutes"
            )
            return Refusal(ErrorCode.TOO_LARGE, text)
        self.large.append(clear)
        self._cleared.add(*clear.bounds())
        return None

    def _take_over(self, net: Net) -> None:
        for key, value in net.items():
            if key not in self._written:
                insort(self._order, key)
            self._written[key] = value
        net.clear()

    def _few_keys(self, parts: list[tuple[bytes, bytes]]) -> Generator[None, None, list[bytes] | None]:
        """The keys with a value in these parts of `current`, or None if it is better to clear them at once."""
        found: list[bytes] = []
        passed = looked_at = 0
        for begin, end in parts:
            tombstones: list[tuple[bytes, bytes]] = []
            garbage = 0
            for pair in self._rows(begin, end):
                looked_at += 1
                if pair is None or looked_at % SLICE_ROWS == 0:
                    yield
                if pair is None:
                    continue
                key, row = pair
                if row[0] != FLAG_TOMBSTONE:
                    found.append(key)
                elif row_version(row) > self._low_watermark:
                    tombstones.append((key, row))
                    passed += 1
                    self._passed += 1
                else:
                    garbage += 1
                    # Safety: other replicas may have swept this row, so it must decide nothing. At earlier cluster
                    # versions it did if the commit was past its bound, and members of earlier releases still do so.
                    if self._cluster_version >= BOUNDED_KEY_BYTES:
                        continue
                self._key_bytes_left -= len(key)
                if (
                    len(found) > TOMBSTONES_MAX
                    or passed > TOMBSTONES_PASSED_MAX
                    or len(found) + len(self._deleted) + self._passed > TOMBSTONES_OF_COMMIT_MAX
                    or self._key_bytes_left < 0
                ):
                    return None
            if garbage > GARBAGE_PASSED_MAX:
                self.swept.append(Swept(begin, end, tombstones))
        return found

    def _rows(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes] | None]:
        self._parts += 1
        if self._parts > JUMPING_PARTS_MAX:
            return self._view.iterate(begin, end)
        return self._known.rows(self._view, begin, end, self._low_watermark)

    def newest(self, name: bytes, key: bytes, family: FamilyEntry | None) -> tuple[bool, bytes | None]:
        """Whether the value of a key is known without a look at the store, and then the value."""
        if (name, key) in self._written:
            return True, self._written[name, key]
        return family is not None and family.current + key in self._looked_through, None

    def effect(self, net: Net, family_of: Callable[[bytes], FamilyEntry | None]) -> Net:
        """What the commit comes to for single keys, with what it has written since the last clear."""
        result: Net = dict.fromkeys(self._deleted)
        if self.large:
            for name, key in self._deleted:
                family = family_of(name)
                if family is not None and family.current + key in self._cleared:
                    del result[name, key]
        return result | self._written | net
