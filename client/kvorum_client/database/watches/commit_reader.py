"""
Finds the steps that keep a copy of a range exact: the pages of a load, and then whole commits.

Each page comes with the changes of the keys that are loaded so far, and a watch gathers those while the program works.
So a load moves on with the store's version. The load, and each of its pages, may take longer than the history reaches.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
from collections import deque
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._base.outage import Outage
from kvorum_client._calls.read_ahead import PAUSE_S_MAX, PAUSE_S_MIN, PAUSE_SHARE
from kvorum_client._calls.watch import watch_request
from kvorum_client.database.watches.changes import PAGE_PAIRS
from kvorum_client.database.watches.cleared_keys import list_clears, watch_keys
from kvorum_client.database.watches.commit_position import Position
from kvorum_client.errors import FutureVersionError, KvorumError, TransactionTooOldError
from kvorum_client.results import WatchEvent, WatchRange

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.watch import Watch

ROOM: Final = 100
"""As `ReadAhead.room`: the changes that may gather during one step are ten times a page."""

_log: Final = logging.getLogger("kvorum")


class Step(NamedTuple):
    """A page or a commit, or a part of one, before it is decoded. Its events are in the order of their keys."""

    events: list[Any]
    position: Position
    is_page: bool = False
    starts_over: bool = False

    def split(self, count: int) -> tuple[Step, Step]:
        """Make a step of the first events, and one of the others."""
        following = self.events[count]
        if self.is_page:
            between = self.position._replace(unloaded=following.key)
        else:
            between = self.position._replace(version=following.version - 1, partly=following.key)
        rest = Step(self.events[count:], self.position, self.is_page)
        return self._replace(events=self.events[:count], position=between), rest


class CommitReader:
    """Reads a range's pages, then its commits. A failed or cancelled read loses nothing. ``name`` is for the log."""

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes, after: Position | None, name: str) -> None:
        self._client = client
        self._begin, self._end = begin, end
        self._name = name
        self.steps: deque[Step] = deque()
        """What was read and not handed out."""
        self.position = after
        """That of the last step; None if the next step starts over."""
        self._is_behind = False
        """Whether a load must catch up before its next page."""
        self._page_pairs = PAGE_PAIRS
        self._watch: Watch | None = None

    @property
    def is_loaded(self) -> bool:
        """Whether the last page was read."""
        return self.position is not None and not self.position.unloaded

    async def read(self) -> None:
        """Wait until there is a step, through any outage."""
        outage = Outage(self._client, "%s waits: %s", self._name)
        while not self.steps:
            try:
                await self._advance()
            except (TransactionTooOldError, FutureVersionError) as problem:
                self._start_over(problem)
                await asyncio.sleep(outage.pause_s(problem))
            except KvorumError as problem:
                self.hang_up()
                if not outage.waits_out(problem):
                    raise
                await asyncio.sleep(outage.pause_s(problem))
        if self.position is not None:
            self._watching(self.position)

    def hang_up(self) -> None:
        """End the watch. The next read begins another one."""
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _start_over(self, reason: KvorumError) -> None:
        """A program that blocks its event loop stops the watch too. Smaller pages then bring it back in time."""
        _log.warning("%s starts over: %s", self._name, reason)
        self.hang_up()
        if self.position is not None:
            self._page_pairs = max(self._page_pairs // 2, 1) if self.position.unloaded else PAGE_PAIRS
        self.position = None

    async def _advance(self) -> None:
        if self.position is None:
            newest = await self._client.caller.read_version("read_index")
            await self._load(Position(newest.read_version, newest.history or "", self._begin), starts_over=True)
        elif not self.position.unloaded:
            await self._follow(self.position, waits=True)
        else:
            if self._watch is not None:
                await self._follow(self.position, waits=False)
                self.hang_up()
            await self._load(self.position, starts_over=False)

    def _add(self, step: Step) -> None:
        self.steps.append(step)
        self.position = step.position

    def _add_commits(self, events: list[Any], reached: int, point: str, unloaded: bytes) -> None:
        """The last commit lacks its rest if it lies beyond the version that was reached."""
        for version, grouped in itertools.groupby(events, attrgetter("version")):
            commit = [*grouped]
            partly = commit[-1].key + b"\0" if version > reached else b""
            self._add(Step(commit, Position(min(version, reached), point, unloaded, partly)))

    async def _load(self, position: Position, *, starts_over: bool) -> None:
        """Read a page, and then the changes. The second call also shows that the page is of the position's history."""
        caller, (version, point, unloaded, partly) = self._client.caller, position
        page: list[Any] = []
        if starts_over or not self._is_behind:
            page, unloaded = await self._page(version, unloaded)
        loaded = self._begin, unloaded or self._end
        reply = await caller.call("watch", watch_request([WatchRange(*loaded)], version, 0, history=point))
        reply = await list_clears(caller, *loaded, reply, version, partly)
        self._is_behind, reached, point = reply.has_more, max(reply.resume_version, version), reply.history or point
        is_unchanged = not reply.events and reached > version
        after_page = Position(reached, point, unloaded) if is_unchanged else Position(version, point, unloaded, partly)
        self._add(Step(page, after_page, is_page=True, starts_over=starts_over))
        self._add_commits(reply.events, reached, point, unloaded)

    async def _page(self, version: int, begin: bytes) -> tuple[list[WatchEvent], bytes]:
        """Pairs as events, and the key at which the next page begins."""
        fields = {"begin_key": begin, "end_key": self._end, "limit": self._page_pairs, "read_version": version}
        reply = await self._client.caller.call("snapshotGetRange", fields)
        events = [WatchEvent(version, "set", "", key, value) for key, value in reply.key_values]
        return events, reply.next_key if reply.has_more else b""

    def _watching(self, position: Position) -> Watch:
        """The watch of the loaded keys. Without changes, its position moves several times within the retention."""
        if self._watch is None:
            self._watch = watch_keys(self._client, self._begin, position.unloaded or self._end, position.version)
            self._watch.calls.history, self._watch.calls.partly = position.point, position.partly
            self._watch.ahead.room = ROOM
        calls = self._watch.calls
        calls.wait_s = min(max(PAUSE_SHARE * calls.retention_s(), PAUSE_S_MIN), PAUSE_S_MAX)
        return self._watch

    async def _follow(self, position: Position, *, waits: bool) -> None:
        """Take the commits that have arrived. If none comes for a while, an empty step keeps the position young."""
        watch = self._watching(position)
        calls, backlog = watch.calls, watch.ahead.backlog
        with contextlib.suppress(TimeoutError):
            await watch.ahead.fill(asyncio.get_running_loop().time() + (calls.wait_s if waits else 0))
        events, reached = [event for _, _, event in reversed(backlog.entries)], backlog.version or 0
        backlog.entries.clear()
        if not events and reached > position.version:
            self._add(Step([], Position(reached, calls.history, position.unloaded)))
        self._add_commits(events, reached, calls.history, position.unloaded)
