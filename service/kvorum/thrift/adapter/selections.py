"""
What the watch calls of a node ask for, and which of them a change concerns.

Calls that ask for the same ranges share one `Selection`. A call comes back with the same ranges a moment after it was
answered, so a selection is kept for a while when nobody uses it, and its place in the index with it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import TYPE_CHECKING, Final

from kvorum.thrift.budget import Budget

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from typing import Protocol

    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.statemachine.reads.feed import ChangeFeed, Commits, Located, WatchedRange

    class Watcher(Protocol):
        """What others need of a watch call."""

        selection: Selection | None
        position: Index
        """Everything up to here is in the reply, or is not asked for."""
        refusal: Refusal | None
        """Why this call cannot wait any longer."""

        def wake(self) -> None:
            """Go on when it is its turn: time is up, or `refusal` says why it ends."""
            ...

        def resume(self) -> None:
            """Go on at once: something has changed."""
            ...


SELECTIONS_BYTES_MAX: Final = 64 * 1024 * 1024
"""Memory of all selections of a node, about 100,000 ranges."""

UNUSED_BYTES_MAX: Final = 8 * 1024 * 1024
"""Memory of those that no call uses: 10,000 with one range each."""

RANGE_BYTES: Final = 600
"""What a range takes in memory beside its keys."""

PART_RANGES: Final = 512
"""Ranges of one part of the index: it is built in three milliseconds."""

NEW_MAX: Final = 32
"""Selections that are looked through one by one before they become a part of the index."""

RELOCATED_TOGETHER: Final = 100
"""Selections that are located again in one slice of work."""


class Selection:
    """Ranges that at least one watch call asks for, or asked for a moment ago."""

    __slots__ = ("calls", "located", "part", "size", "users", "wanted")

    def __init__(self, wanted: tuple[WatchedRange, ...], located: Located, size: int) -> None:
        self.wanted = wanted
        self.located = located
        self.size = size
        """Bytes of memory, about."""
        self.users = 0
        """Calls that are not answered."""
        self.calls: dict[Watcher, None] = {}
        """Those of them that wait for a change, in the order in which they came."""
        self.part: Part | None = None
        """Where it is in the index."""


class Part:
    """
    A part of the index that never changes: a segment tree over the bounds of its ranges.

    A range is noted at the few nodes that cover it exactly; those that hold a key are on the way from its leaf to the
    root. So looking a key up takes some ten steps, however the ranges overlap.
    """

    def __init__(self, members: Sequence[Selection]) -> None:
        self.members = members
        self.dropped = 0
        """Members that nobody asks for any more."""
        ranges = [(selection, selection.located) for selection in members]
        self._points = points = sorted({key for _, at in ranges for key in (*at.begins, *at.ends)})
        self._nodes: dict[int, list[Selection]] = {}
        leaves = len(points)
        for selection, located in ranges:
            selection.part = self
            for begin, end in zip(located.begins, located.ends, strict=True):
                low, high = bisect_left(points, begin) + leaves, bisect_left(points, end) + leaves
                while low < high:
                    if low & 1:
                        self._nodes.setdefault(low, []).append(selection)
                        low += 1
                    if high & 1:
                        high -= 1
                        self._nodes.setdefault(high, []).append(selection)
                    low >>= 1
                    high >>= 1

    def touched(self, commits: Commits) -> dict[Selection, None]:
        """Members in whose ranges something was changed."""
        keys = commits.keys
        if len(self.members) <= len(keys) or commits.has_clears:
            return dict.fromkeys(selection for selection in self.members if commits.touch(selection.located))
        found: dict[Selection, None] = {}
        points, nodes = self._points, self._nodes
        for key in keys:
            node = bisect_right(points, key) - 1
            if node < 0:
                continue
            node += len(points)
            while node:
                if node in nodes:
                    found.update(dict.fromkeys(nodes[node]))
                node >>= 1
        return found


class Selections:
    """All selections of a node."""

    def __init__(self) -> None:
        self._known: dict[tuple[WatchedRange, ...], Selection] = {}
        self._memory = Budget(SELECTIONS_BYTES_MAX)
        self._unused: dict[Selection, None] = {}
        """Those without users, the longest unused first."""
        self._unused_bytes = 0
        self._incomplete: dict[Selection, None] = {}
        """Those with a family that did not exist."""
        self._families_count = 0
        """How many families there were when these were located."""
        self._new: list[Selection] = []
        self._parts: dict[Part, None] = {}

    def __len__(self) -> int:
        """Selections that are known."""
        return len(self._known)

    def find(self, wanted: tuple[WatchedRange, ...]) -> Selection | None:
        """Take the selection of a call, which has to `release` it; None if it is not known."""
        selection = self._known.get(wanted)
        if selection is not None:
            if not selection.users:
                del self._unused[selection]
                self._unused_bytes -= selection.size
            selection.users += 1
        return selection

    def make(self, wanted: tuple[WatchedRange, ...], feed: ChangeFeed) -> Selection | None:
        """As `find`, for ranges that may be new; None if there is no memory for them. Takes up to some milliseconds."""
        selection = self.find(wanted)
        if selection is not None:
            return selection
        size = sum(RANGE_BYTES + 3 * (len(begin) + len(end or b"")) for _, begin, end in wanted)
        while not self._memory.take(size):
            if not self._unused:
                return None
            self._forget(next(iter(self._unused)))
        selection = self._known[wanted] = Selection(wanted, feed.locate(wanted), size)
        if not selection.located.complete:
            if not self._incomplete:
                self._families_count = feed.families_count
            self._incomplete[selection] = None
        self._add(selection)
        selection.users = 1
        return selection

    def release(self, selection: Selection) -> None:
        """A call does not need it any more."""
        selection.users -= 1
        if not selection.users:
            self._unused[selection] = None
            self._unused_bytes += selection.size
            while self._unused_bytes > UNUSED_BYTES_MAX:
                self._forget(next(iter(self._unused)))

    def _forget(self, selection: Selection) -> None:
        del self._unused[selection]
        self._unused_bytes -= selection.size
        self._memory.give_back(selection.size)
        del self._known[selection.wanted]
        self._incomplete.pop(selection, None)
        self._remove(selection)

    # --- the index ----------------------------------------------------------------------------------------------------

    def _add(self, selection: Selection) -> None:
        self._new.append(selection)
        if len(self._new) >= NEW_MAX or len(selection.wanted) >= NEW_MAX:
            self._build(self._new)
            self._new = []

    def _build(self, members: list[Selection]) -> None:
        """Put these into parts, together with those of parts that are not full."""
        for part in [part for part in self._parts if _ranges(part.members) < PART_RANGES // 2]:
            del self._parts[part]
            members = [selection for selection in part.members if selection.part is part] + members
        while members:
            count = size = 0
            while count < len(members) and size < PART_RANGES:
                size += len(members[count].wanted)
                count += 1
            self._parts[Part(members[:count])] = None
            members = members[count:]

    def _remove(self, selection: Selection) -> None:
        part, selection.part = selection.part, None
        if part is None:
            self._new.remove(selection)
            return
        part.dropped += 1
        if part.dropped * 2 > len(part.members):
            del self._parts[part]
            self._build([member for member in part.members if member.part is part])

    def touched(self, commits: Commits) -> Iterator[dict[Selection, None]]:
        """Selections in whose ranges something was changed, in slices; one may come twice."""
        yield dict.fromkeys(selection for selection in self._new if commits.touch(selection.located))
        for part in list(self._parts):
            yield part.touched(commits)

    def locate_again(self, feed: ChangeFeed) -> Iterator[None]:
        """Take in families that have come into being; yields where others may be served."""
        if not self._incomplete or feed.families_count == self._families_count:
            return
        self._families_count = feed.families_count
        for count, selection in enumerate(list(self._incomplete), 1):
            if selection in self._incomplete:
                self.refresh(selection, feed)
            if count % RELOCATED_TOGETHER == 0:
                yield

    def refresh(self, selection: Selection, feed: ChangeFeed) -> Located:
        """Where the ranges are now, if a family of them was missing."""
        located = feed.locate(selection.wanted)
        if len(located.families) > len(selection.located.families):
            self._remove(selection)
            selection.located = located
            self._add(selection)
            if located.complete:
                del self._incomplete[selection]
        return located


def _ranges(members: Sequence[Selection]) -> int:
    return sum(len(selection.wanted) for selection in members)
