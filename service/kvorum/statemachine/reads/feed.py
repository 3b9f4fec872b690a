"""
The committed changes of some ranges, from any readable version on (contract section 3.7).

The store keeps the change records of every readable version, and the values in `history`. So nobody needs a queue:
whoever follows the changes is a position in them, and reads on from there, on any node.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.operations import DEFAULT_FAMILY_NAME, KeyRange, merged
from kvorum.core.steps import finished
from kvorum.statemachine.rows.layout import (
    CHANGES_END,
    CURRENT_KEY_OFFSET,
    KIND_CLEAR,
    KIND_SET,
    ROW_HEAD_BYTES,
    changes_key,
    current_prefix,
    history_prefix_of_current,
    pack_u64,
    read_changes,
    unpack_clear,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.reads.recent import RecentChanges
    from kvorum.statemachine.rows.families import FamilyCatalogue

COMMITS_BYTES: Final = 32 * 1024
"""Change records that are read together, about a thousand: a millisecond. A commit is never divided."""

CHANGE_BYTES: Final = 300
"""What a change takes in memory beside its key, which is there twice."""

_SET: Final = KIND_SET[0]
_CLEAR: Final = KIND_CLEAR[0]

type WatchedRange = tuple[bytes, bytes, bytes | None]
"""Family, first key, and the key after the last one; None: up to the end of the family."""


class Located(NamedTuple):
    """Ranges as they lie in the store: `current` keys, ascending, none overlaps another."""

    begins: tuple[bytes, ...]
    ends: tuple[bytes, ...]
    families: dict[bytes, bytes]
    """Name of each family by the start of its `current` keys."""
    complete: bool
    """Whether all families exist; those that are created later are missing here."""

    def family(self, key: bytes) -> bytes:
        """Name of the family of a `current` key in these ranges."""
        return self.families[key[:CURRENT_KEY_OFFSET]]


class Commits:
    """The changes of whole commits that follow each other in the log."""

    _cleared: Sequence[KeyRange] = ()
    """What the clears cover, ascending; made when `reaches` first needs it."""

    def __init__(
        self,
        after: Index,
        upto: Index,
        versions: list[Index],
        keys: list[bytes],
        kinds: list[int],
        clears: dict[int, bytes],
    ) -> None:
        """
        Put them in order.

        Args:
            after: No change above this version is missing before the first one.
            upto: Nor one up to this version after the last one.
            versions: Of each change, ascending.
            keys: What each one wrote, as `current` keys.
            kinds: What it did, as the first byte of `KIND_SET` and its like.
            clears: The end of what was cleared, as a `current` key, by the place of the clear. Its begin is its key.
        """
        self.after, self.upto = after, upto
        count = len(keys)
        if count > 1 and len(set(versions)) < count:
            order = sorted(range(count), key=[*zip(versions, keys, map(_CLEAR.__ne__, kinds), strict=True)].__getitem__)
            keys, kinds = [*map(keys.__getitem__, order)], [*map(kinds.__getitem__, order)]
            clears = {new: clears[old] for new, old in enumerate(order) if old in clears} if clears else clears
        self.versions, self.keys, self.kinds, self._clears = versions, keys, kinds, clears
        self.encoded: list[bytes | None] = [None] * count
        """For whoever tells many about the same change: what it made of it."""
        single = [place for place in range(count) if place not in clears] if clears else range(count)
        self._places = sorted(single, key=keys.__getitem__)
        self._ordered = [*map(keys.__getitem__, self._places)]
        self.size = CHANGE_BYTES * (count + 1) + 2 * sum(map(len, keys))
        """Bytes of memory, about."""

    @classmethod
    def joined(cls, parts: Sequence[Commits]) -> Commits:
        """Make one of several that follow each other."""
        versions, keys, kinds, clears = list[int](), list[bytes](), list[int](), dict[int, bytes]()
        for part in parts:
            clears |= {len(keys) + place: end for place, end in part._clears.items()}  # noqa: SLF001 - of this class
            versions += part.versions
            keys += part.keys
            kinds += part.kinds
        whole = cls(parts[0].after, parts[-1].upto, versions, keys, kinds, clears)
        # Those of each commit are in order, so putting them in order has moved none.
        whole.encoded = [*chain.from_iterable(part.encoded for part in parts)]
        whole.size += sum(map(len, filter(None, whole.encoded)))
        return whole

    def key(self, place: int) -> bytes:
        """The client's key of a change."""
        return self.keys[place][CURRENT_KEY_OFFSET:]

    def clear_end(self, place: int) -> bytes:
        """The client's key after a range that was cleared; empty if it reached to the end of its family."""
        begin, end = self.keys[place], self._clears[place]
        return end[CURRENT_KEY_OFFSET:] if end[:CURRENT_KEY_OFFSET] == begin[:CURRENT_KEY_OFFSET] else b""

    def _clears_in(self, ranges: Located) -> list[int]:
        """Places of the clears that reach into these ranges."""
        begins, ends, keys = ranges.begins, ranges.ends, self.keys
        found = []
        for place, end in self._clears.items():
            following = bisect_right(ends, keys[place])
            if following < len(begins) and begins[following] < end:
                found.append(place)
        return found

    def reaches(self, begin: bytes, end: bytes) -> bool:
        """Whether something in this range of `current` keys was changed."""
        ordered = self._ordered
        place = bisect_left(ordered, begin)
        if place < len(ordered) and ordered[place] < end:
            return True
        if not self._clears:
            return False
        if not self._cleared:
            self._cleared = finished(merged([KeyRange(b"", self.keys[at], to) for at, to in self._clears.items()]))
        place = bisect_right(self._cleared, begin, key=attrgetter("end"))
        return place < len(self._cleared) and self._cleared[place].begin < end

    def select(self, ranges: Located, above: Index) -> list[int]:
        """Places of the changes in these ranges above a version, ascending by version, family name and key."""
        ordered, places = self._ordered, self._places
        found: list[int] = []
        for begin, end in zip(ranges.begins, ranges.ends, strict=True):
            first = bisect_left(ordered, begin)
            found += places[first : bisect_left(ordered, end, first)]
        if self._clears:
            found += self._clears_in(ranges)
        if above > self.after:
            first = bisect_right(self.versions, above)
            found = [place for place in found if place >= first]
        if len(ranges.families) > 1:
            found.sort(key=lambda place: (self.versions[place], ranges.family(self.keys[place]), place))
        else:
            found.sort()
        return found


class ChangeFeed:
    """Reads the changes of one store."""

    def __init__(self, view: View, families: FamilyCatalogue, recent: RecentChanges) -> None:
        self._view = view
        self._families = families
        self._recent = recent

    @property
    def families_count(self) -> int:
        """Families that exist: `locate` may find more when there are more."""
        return len(self._families)

    def locate(self, wanted: Sequence[WatchedRange]) -> Located:
        """Find ranges in the store; each key belongs to one of them at most."""
        found: list[KeyRange] = []
        names: dict[bytes, bytes] = {}
        complete = True
        for name, begin, end in wanted:
            family = self._families.by_name.get(name)
            if family is None:
                complete = False
                continue
            names[family.current] = name or DEFAULT_FAMILY_NAME
            last = family.current_end if end is None else family.current + end
            if family.current + begin < last:
                found.append(KeyRange(b"", family.current + begin, last))
        ranges = finished(merged(found))
        return Located(tuple(r.begin for r in ranges), tuple(r.end for r in ranges), names, complete)

    def read(self, after: Index, applied_index: Index) -> Commits:
        """
        Read on after a version that is readable and was applied: about a millisecond of work.

        Args:
            after: The version.
            applied_index: Up to where the store holds the log now.
        """
        versions: list[Index] = []
        keys: list[bytes] = []
        kinds: list[int] = []
        clears: dict[int, bytes] = {}
        size = 0
        rows: Iterable[bytes] | None = self._recent.newest(after)
        if rows is None:
            rows = (row for _, row in self._view.iterate(changes_key(after + 1), CHANGES_END))
        for row in rows:
            if size >= COMMITS_BYTES:
                # A row may go on with the commit in which the one before it ends.
                begun = int.from_bytes(row[:8], "big")
                if begun > versions[0]:
                    count = bisect_left(versions, begun)
                    clears = {place: end for place, end in clears.items() if place < count}
                    return Commits(after, versions[count - 1], versions[:count], keys[:count], kinds[:count], clears)
            found, written, ends = read_changes(row)
            first = 0 if versions else bisect_right(found, after)
            if first == len(found):
                continue
            size += len(row)
            versions += found[first:]
            keys += written[first:]
            done = [row[end + ROW_HEAD_BYTES] for end in (0, *ends[:-1])[first:]]
            kinds += done
            if _CLEAR in done:
                for place in range(len(keys) - len(done), len(keys)):
                    if kinds[place] == _CLEAR:
                        family_id, begin, end = unpack_clear(keys[place][CURRENT_KEY_OFFSET:])
                        keys[place] = current_prefix(family_id) + begin
                        clears[place] = current_prefix(family_id) + end if end else current_prefix(family_id + 1)
        return Commits(after, applied_index, versions, keys, kinds, clears)

    def value(self, commits: Commits, place: int) -> bytes | None:
        """What a change wrote; None if it wrote no value. Its version must be above the watermark."""
        if commits.kinds[place] != _SET:
            return None
        prefix = history_prefix_of_current(commits.keys[place])
        value = self._view.get(prefix + pack_u64(commits.versions[place]) + KIND_SET)
        if value is None:
            msg = f"no history row for a change of version {commits.versions[place]}"
            raise AssertionError(msg)
        return value
