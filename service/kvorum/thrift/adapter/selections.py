"""
What the watch calls of a node ask for, and which of them a change concerns.

Calls that ask for the same ranges share one `Selection`. A call comes back with the same ranges a moment after it was
answered, so the few selections that were used last keep their places in the index.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.thrift.adapter.range_tree import RangeTree, Span
from kvorum.thrift.budget import Budget

if TYPE_CHECKING:
    from collections.abc import Iterator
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

        def resume(self) -> None:
            """Go on at once: something has changed, time is up, or `refusal` says why it ends."""
            ...


SELECTIONS_BYTES_MAX: Final = 64 * 1024 * 1024
"""Memory of all selections of a node, about 100,000 ranges."""

UNUSED_BYTES_MAX: Final = 256 * 1024
"""Memory of those that no call uses: 400 with one range each. A write into their ranges has to look at them."""

RANGE_BYTES: Final = 600
"""What a range takes in memory beside its keys."""


class Selection:
    """Ranges that at least one watch call asks for, or asked for a moment ago."""

    __slots__ = ("calls", "located", "size", "spans", "users", "wanted")

    def __init__(self, wanted: tuple[WatchedRange, ...], located: Located, size: int) -> None:
        self.wanted = wanted
        self.located = located
        self.size = size
        """Bytes of memory, about."""
        self.users = 0
        """Calls that are not answered."""
        self.calls: dict[Watcher, None] = {}
        """Those of them that wait for a change, in the order in which they came."""
        self.spans: tuple[Span[Selection], ...] = ()
        """Where it is in the index."""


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
        self._index: RangeTree[Selection] = RangeTree()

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
        for span in selection.spans:
            self._index.remove(span)
        selection.spans = ()  # they refer to it

    def touched(self, commits: Commits) -> Iterator[Selection | None]:
        """Selections in whose ranges something was changed; one may come twice. None is a moment to serve others."""
        return self._index.search(commits.reaches)

    def locate_again(self, feed: ChangeFeed) -> Iterator[None]:
        """Take in families that have come into being; yields where others may be served."""
        while self._incomplete and feed.families_count != self._families_count:
            self._families_count = feed.families_count
            for selection in list(self._incomplete):
                if selection in self._incomplete:
                    self.refresh(selection, feed)
                yield

    def refresh(self, selection: Selection, feed: ChangeFeed) -> Located:
        """Where the ranges are now, if a family of them was missing."""
        located = feed.locate(selection.wanted)
        if len(located.families) > len(selection.located.families):
            selection.located = located
            self._add(selection)
            if located.complete:
                del self._incomplete[selection]
        return located

    def _add(self, selection: Selection) -> None:
        """Put its new ranges into the index. The others stay in their places, where a search under way finds them."""
        known = {(span.begin, span.end) for span in selection.spans}
        ranges = zip(selection.located.begins, selection.located.ends, strict=True)
        selection.spans += tuple([self._index.add(*each, selection) for each in ranges if each not in known])
