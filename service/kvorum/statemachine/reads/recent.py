"""
The newest changes in memory, so that what a commit has read is compared with all of them at once.

A commit conflicts if anything it has read was written since. To find that out from the store, all changes since would
have to be walked for each such commit again. Here a change is read at most once, when the first commit asks for it, and
sorted together with its neighbours: a range then costs one comparison for a thousand changes.

How far back this reaches is counted in bytes of change records, and the log alone decides about those: every replica
draws the line at the same change, however it cut its groups and whenever it was started.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.rows.layout import CHANGES, changes_key, read_changes

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import View

RECENT_BYTES_MAX: Final = 8 * 1024 * 1024
"""
Change records after a read version with which ranges are compared: some 200,000 changes of keys of 20 bytes.

Once all of them were asked for they take 50 MB, and reading them takes a tenth of a second. Part of the format: every
replica must refuse the same commits.
"""

STRETCH_BYTES: Final = 32 * 1024
"""Change records that are sorted together, about a thousand: half a millisecond."""

FRESH_ROWS_MAX: Final = 64
"""Groups whose changes are taken in together: a few megabytes at most."""


class ReadSet(NamedTuple):
    """What a commit has read, as `current` keys."""

    keys: set[bytes]
    begins: Sequence[bytes]
    """Of ranges in ascending order that do not overlap."""
    ends: Sequence[bytes]

    def holds(self, keys: Sequence[bytes]) -> bool:
        """Whether one of these keys was read."""
        if self.keys and not self.keys.isdisjoint(keys):
            return True
        begins, ends = self.begins, self.ends
        if begins:
            for key in keys:
                position = bisect_right(begins, key)
                if position and key < ends[position - 1]:
                    return True
        return False

    def meets(self, ordered: Sequence[bytes]) -> bool:
        """The same for keys in ascending order; quicker if they are more than the ranges."""
        for begin, end in zip(self.begins, self.ends, strict=True):
            position = bisect_left(ordered, begin)
            if position < len(ordered) and ordered[position] < end:
                return True
        return bool(self.keys) and not self.keys.isdisjoint(ordered)


class Stretch:
    """Changes that follow each other in the log."""

    __slots__ = ("_ends", "_keys", "_ordered", "_rows", "_versions", "first", "size")

    def __init__(self, first: Index) -> None:
        self.first = first
        """Version of the first change."""
        self.size = 0
        """Bytes of the records."""
        self._rows: list[bytes] = []
        """Records that nobody has asked for yet."""
        self._versions: list[Index] = []
        self._keys: list[bytes] = []
        self._ends: list[int] = []
        """Where each record ends, counted through the stretch."""
        self._ordered: list[bytes] = []
        """Keys in ascending order, perhaps not the last ones yet."""

    def add(self, row: bytes) -> None:
        """Take in the records that follow."""
        self._rows.append(row)
        self.size += len(row)

    def _read(self) -> None:
        for row in self._rows:
            begin = self._ends[-1] if self._ends else 0
            versions, keys, ends = read_changes(row)
            self._versions += versions
            self._keys += keys
            self._ends += [begin + end for end in ends]
        self._rows.clear()

    def size_above(self, version: Index) -> int:
        """Bytes of the records above a version."""
        if self.first > version:
            return self.size
        self._read()
        return self.size - self._ends[bisect_right(self._versions, version) - 1]

    def wrote(self, read: ReadSet, version: Index) -> bool:
        """Whether a change above a version wrote what was read."""
        self._read()
        keys, ordered = self._keys, self._ordered
        if self.first <= version:
            return read.holds(keys[bisect_right(self._versions, version) :])
        if len(read.begins) > len(keys):
            return read.holds(keys)
        if len(ordered) < len(keys):
            ordered += keys[len(ordered) :]
            ordered.sort()
        return read.meets(ordered)


def stretches(rows: Iterable[bytes]) -> Iterator[Stretch]:
    """Changes rows, oldest first, so many together as are quickly looked through."""
    stretch: Stretch | None = None
    for row in rows:
        stretch = stretch or Stretch(int.from_bytes(row[:8], "big"))
        stretch.add(row)
        if stretch.size >= STRETCH_BYTES:
            yield stretch
            stretch = None
    if stretch is not None:
        yield stretch


class Changes:
    """Changes in the order of the log."""

    def __init__(self) -> None:
        self.size = 0
        """Bytes of the records."""
        self._stretches: deque[Stretch] = deque()

    def add(self, row: bytes) -> None:
        """Take in the records that follow, at least one. They are read when somebody asks."""
        if not self._stretches or self._stretches[-1].size >= STRETCH_BYTES:
            self._stretches.append(Stretch(int.from_bytes(row[:8], "big")))
        self._stretches[-1].add(row)
        self.size += len(row)

    def _since(self, version: Index) -> Iterator[Stretch]:
        """Stretches with changes above a version, newest first."""
        for stretch in reversed(self._stretches):
            yield stretch
            if stretch.first <= version:
                return

    def size_above(self, version: Index) -> int:
        """Bytes of the records above a version."""
        return sum(stretch.size_above(version) for stretch in self._since(version))

    def wrote(self, read: ReadSet, version: Index) -> Generator[None, None, bool]:
        """Whether a change above a version wrote what was read; yields where others may be served."""
        for stretch in self._since(version):
            if stretch.wrote(read, version):
                return True
            yield
        return False


class RecentChanges(Changes):
    """What the store was changed by, as far back as `RECENT_BYTES_MAX` reaches."""

    def __init__(self, applied_index: Index) -> None:
        super().__init__()
        self.above = applied_index
        """No change above this version is missing."""
        self._in_store = changes_key(applied_index + 1)
        """Rows of the store below this key were not taken in."""
        self._fresh: list[bytes] = []
        self._fresh_upto: list[Index] = []
        """Rows that are noted and not taken in, and the index at which the group of each ends."""
        self._fresh_above = self._noted = applied_index
        """Behind which version those begin, and up to where everything was noted."""

    def adopt(self, rows: Sequence[bytes], applied_index: Index) -> None:
        """Note the changes of a group that was written. A group can be a single write, so this does next to nothing."""
        self._fresh += rows
        self._fresh_upto += [applied_index] * len(rows)
        self._noted = applied_index
        if len(self._fresh) >= FRESH_ROWS_MAX:
            self._take_fresh()

    def newest(self, version: Index) -> list[bytes] | None:
        """Rows with all changes above a version, the first perhaps with older ones; None if that is not at hand."""
        if version < self._fresh_above:
            return None
        begun = bisect_left(self._fresh, (version + 1).to_bytes(8, "big"))  # a row begins with its first version
        return self._fresh[max(begun - 1, bisect_right(self._fresh_upto, version)) :]

    def _take_fresh(self) -> None:
        """Take in what was noted; the oldest go when those after them are enough."""
        self._fresh_above = self._noted
        if not self._fresh:
            return
        stretches = self._stretches
        fresh, self._fresh, self._fresh_upto = self._fresh, [], []
        joined = b"".join(fresh)
        for row in fresh if len(joined) > STRETCH_BYTES else (joined,):
            self.add(row)
            while self.size - stretches[0].size > RECENT_BYTES_MAX:
                self.size -= stretches.popleft().size
                self.above = stretches[0].first

    def reach(self, view: View, version: Index) -> Generator[None]:
        """
        Have all changes above a version, also those applied before this process began; nothing may be asked earlier.

        If ``above`` stays higher than the version, there are more than `RECENT_BYTES_MAX`.
        """
        self._take_fresh()
        if version >= self.above or self.size > RECENT_BYTES_MAX:
            return
        rows: list[bytes] = []
        size = 0
        # Whole stretches, also beyond the version: read versions that fall one by one must not make one stretch each.
        for key, row in view.iterate(CHANGES, self._in_store, reverse=True):
            rows.append(row)
            size += len(row)
            if size >= STRETCH_BYTES:
                self._add_older(rows, key)
                if self.above <= version or self.size > RECENT_BYTES_MAX:
                    return
                rows, size = [], 0
                yield
        if rows:
            self._add_older(rows, key)
        self.above = min(self.above, version)

    def _add_older(self, rows: list[bytes], key: bytes) -> None:
        """Take in rows of the store, newest first, that come before everything here; ``key`` is that of the oldest."""
        stretch = Stretch(int.from_bytes(rows[-1][:8], "big"))
        for row in reversed(rows):
            stretch.add(row)
        self._stretches.appendleft(stretch)
        self.size += stretch.size
        self._in_store = key
        self.above = stretch.first
