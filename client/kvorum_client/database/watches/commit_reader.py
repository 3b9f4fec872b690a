"""
Finds the steps that keep a copy of a range exact: the pages of a load, and then whole commits.

Each page comes with the changes of the keys that are loaded so far. So a load moves on with the store's version, and
may take longer than the history reaches.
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
from kvorum_client.database.watches.commit_position import Position
from kvorum_client.errors import FutureVersionError, KvorumError, TransactionTooOldError
from kvorum_client.results import WatchEvent, WatchRange

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.watch import Watch

_log: Final = logging.getLogger("kvorum")


class Step(NamedTuple):
    """A `Commit` before it is decoded."""

    events: list[Any]
    position: Position
    starts_over: bool = False


class CommitReader:
    """See the module text. A read that fails or is cancelled loses nothing."""

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes, after: Position | None) -> None:
        self._client = client
        self._begin, self._end = begin, end
        self.steps: deque[Step] = deque()
        """What was read and not handed out."""
        self._position = after if after is not None and after.point else None
        """That of the last step; None if the next step starts over. Without a point, no node can vouch for one."""
        self._is_behind = False
        """Whether a load must catch up before its next page."""
        self._watch: Watch | None = None

    async def read(self) -> None:
        """Wait until there is a step, through any outage."""
        outage = Outage(self._client, "a feed of commits waits: %s")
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

    def hang_up(self) -> None:
        """End the watch. The next read begins another one."""
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _start_over(self, reason: object) -> None:
        _log.warning("a feed of commits starts over: %s", reason)
        self.hang_up()
        self._position = None

    async def _advance(self) -> None:
        if self._position is None:
            newest = await self._client.caller.read_version("read_index")
            await self._load(Position(newest.read_version, newest.history or "", self._begin), starts_over=True)
        elif self._position.unloaded:
            await self._load(self._position, starts_over=False)
        else:
            await self._follow(self._position)

    def _add(self, events: list[Any], position: Position, *, starts_over: bool = False) -> None:
        # Safety: no read can list what a clear has deleted. Reads miss expired keys whose deletion is still to come.
        if any(event.type == "clear" for event in events):
            self._start_over("a clear has deleted many keys at once")
        else:
            self.steps.append(Step(events, position, starts_over))
            self._position = position

    async def _load(self, position: Position, *, starts_over: bool) -> None:
        """Read a page, and then the changes. The second call also shows that the page is of the position's history."""
        version, point, unloaded = position
        page: list[Any] = []
        if starts_over or not self._is_behind:
            page, unloaded = await self._page(version, unloaded)
        loaded = WatchRange(self._begin, unloaded or self._end)
        reply = await self._client.caller.call("watch", watch_request([loaded], version, 0, history=point))
        self._is_behind = reply.has_more
        reached = Position(max(reply.resume_version, version), reply.history or point, unloaded)
        self._add(page + reply.events, reached, starts_over=starts_over)

    async def _page(self, version: int, begin: bytes) -> tuple[list[WatchEvent], bytes]:
        """Pairs as events, and the key at which the next page begins."""
        fields = {"begin_key": begin, "end_key": self._end, "limit": PAGE_PAIRS, "read_version": version}
        reply = await self._client.caller.call("snapshotGetRange", fields)
        events = [WatchEvent(version, "set", "", key, value) for key, value in reply.key_values]
        return events, reply.next_key if reply.has_more else b""

    async def _follow(self, position: Position) -> None:
        """Take the commits that have arrived. If none comes for a while, an empty step keeps the position young."""
        if self._watch is None:
            self._watch = self._client.watch(ranges=[WatchRange(self._begin, self._end)], from_version=position.version)
            self._watch.calls.history = position.point
        calls, ahead = self._watch.calls, self._watch.ahead
        quiet_s = min(max(PAUSE_SHARE * calls.retention_s(), PAUSE_S_MIN), PAUSE_S_MAX)
        calls.wait_s = quiet_s
        with contextlib.suppress(TimeoutError):
            await ahead.fill(asyncio.get_running_loop().time() + quiet_s)
        events = [event for _, _, event in reversed(ahead.backlog.entries)]
        ahead.backlog.entries.clear()
        if not events and (reached := ahead.backlog.version or 0) > position.version:
            self._add([], Position(reached, calls.history))
        for version, commit in itertools.groupby(events, attrgetter("version")):
            if self._position is not None:
                self._add([*commit], Position(version, calls.history))
