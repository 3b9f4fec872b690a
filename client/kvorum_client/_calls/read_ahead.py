"""
Keeps a watch's call under way whether or not the program reads, so that the position stays within the history.

Each good reply sends the next call from a callback, after a pause if no read waits for the reply's events. A task runs
only while the watch starts, connects or retries.

A pause must not hide a change from a read with a short timeout. So the read that ends a pause fetches what the pause
has left at the node, and the next read waits for that fetch.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_client._base.times import DEAD_LINK_S, SUSPECT_S
from kvorum_client._connections.connection import look_at
from kvorum_client.errors import HistoryGoneError, KvorumError

if TYPE_CHECKING:
    from kvorum_client._calls.calls import Caller

HELD_EVENTS: Final = 100
HELD_BYTES: Final = 64 * 1024
"""A watch that holds so much for its next read makes no further call."""

PAUSE_SHARE: Final = 0.1
"""After a reply whose events no read waits for, the next call waits for this share of the node's retention."""
PAUSE_S_MIN: Final = 0.5
"""Half of the shortest retention that a node accepts, so it is safe while the retention is unknown."""
PAUSE_S_MAX: Final = DEAD_LINK_S
"""A watch without changes asks this often too."""
FETCH_S: Final = SUSPECT_S
"""How long a read waits for the fetch after a pause, however short its timeout is."""

NO_CHANGE: Final = "no change has arrived in time; the watch is still open"


class Calls(Protocol):
    """The calls of one watch; see `watch.WatchCalls`."""

    loop: asyncio.AbstractEventLoop
    position: int | None
    reply: asyncio.Future[Any] | None
    closed: bool
    wanted_at: float

    async def begin(self) -> int | None:
        """Wait until the position is known."""

    def ask(self, *, at_once: bool = False) -> None:
        """Send the next call, if the connection still stands. With ``at_once``, the node waits for no change."""

    async def next_reply(self) -> Any:
        """A good reply from whichever node gives one."""

    def accept(self, answer: Any) -> list[Any]:
        """Move the position behind a good reply, and give its new events."""

    def needs_listing(self, answer: Any) -> bool:
        """Whether a node's good reply needs further calls, which `next_reply` makes."""

    def retention_s(self) -> float:
        """How long the node keeps its history; 0 if that is unknown."""

    def hang_up(self) -> None:
        """Abandon the request in flight."""

    def move_to(self, loop: asyncio.AbstractEventLoop) -> None:
        """Go on where the client does."""


class Backlog:
    """The events that have arrived and were not handed out. The loop adds them, and any thread may pop an entry."""

    def __init__(self, version: int | None) -> None:
        self.entries: list[tuple[int | None, int, Any]] = []
        """Each event with the `position` before it. The oldest event stands last."""
        self.version = version
        """The version up to which all events have arrived."""
        self._partly: tuple[int | None, int] = None, 0
        """The position after the latest batch that has ended within a commit."""

    def add(self, events: list[Any], version: int | None) -> None:
        """Take in commits, which are complete up to a version. A part of the next one may follow."""
        before, beyond = self._partly if self._partly[0] == self.version else (self.version, 0)
        batch: list[tuple[int | None, int, Any]] = []
        for event in events:
            if batch and batch[-1][2].version != event.version:
                before, beyond = batch[-1][2].version, 0
            batch.append((before, beyond, event))
            beyond += 1
        if version is not None and events and events[-1].version > version:
            self._partly = version, beyond
        self.entries[:0] = reversed(batch)
        self.version = version

    @property
    def position(self) -> tuple[int | None, int]:
        """The version up to which all events were handed out, and how many of the next commit were."""
        version = self.version  # read first, because `add` sets it last
        oldest = self.entries[-1:]
        return oldest[0][:2] if oldest else self._partly if self._partly[0] == version else (version, 0)


class ReadAhead:
    """Fetches a watch's events early. Callbacks and tasks get empty contexts: a variable may refer to the watch."""

    def __init__(self, caller: Caller, calls: Calls) -> None:
        self._caller = caller
        self._calls = calls
        self._placement = caller.nodes.placements[False]
        self.backlog = Backlog(calls.position)
        self.keeps_place = True
        """False if only a read sends a call."""
        self.room = 1
        """The factor on `HELD_EVENTS` and `HELD_BYTES`, which limit what this watch holds for its next read."""
        self._held: list[Any] = []
        """The events that follow the backlog. Unlike the backlog, they are not handed out after `close`."""
        self._held_bytes = 0
        self._pending: asyncio.Future[Any] | None = None
        """The call under way, or the task that tries to get a good reply."""
        self._readers: list[asyncio.Future[bool]] = []
        self._first_reader: asyncio.Future[bool] | None = None
        """The reader that has set `Calls.wanted_at`."""
        self._has_failed = False
        """Whether the attempts have ended with an error since the latest good reply."""
        self._problem: BaseException | None = None
        """What a read raises once all events are handed out."""
        self._next_call = calls.loop.call_soon(self._go_on, context=Context())
        """The first one comes a turn later, so that a watch that is made for polls sends no call for its own ranges."""
        self._is_paused = False
        self._may_pause = True
        """False once a read has given up before a fetch has ended: the pause may have hidden changes from it."""
        self._fetch: asyncio.Future[Any] | None = None
        """The call under way, if a read has ended a pause with it."""

    async def begin(self) -> None:
        """Wait until the cluster has said at which version the watch starts."""
        if (version := await self._calls.begin()) is not None:
            self.backlog.version = version

    async def fill(self, end: float | None) -> bool:
        """Wait until the backlog has an event; False if the watch is closed. Raises TimeoutError at ``end``."""
        while not self.backlog.entries and not self._calls.closed:
            self._follow_client()
            if self._held:
                self.backlog.add(self._take_held(), self._calls.position)
                self._ask(is_fetch=self._is_paused)  # the next reply may come while these events are looked at
            elif not await (self._wait_for_fetch(end) if self._is_fetching else self._wait(end)):
                raise TimeoutError(NO_CHANGE)
        return bool(self.backlog.entries)

    @property
    def _is_fetching(self) -> bool:
        return self._may_pause and self._pending is not None and self._pending is self._fetch

    async def _wait_for_fetch(self, end: float | None) -> bool:
        """Like `_wait`, for at least `FETCH_S`. A program may still cancel the read, as ``asyncio.timeout`` does."""
        try:
            return await self._wait(None if end is None else max(end, self._calls.loop.time() + FETCH_S))
        finally:
            if self._is_fetching:
                self._may_pause = False

    async def unchanged_until(self, beyond: int) -> int:
        """Before any read: the latest version without a change. Waits while one after ``beyond`` may yet be named."""
        if isinstance(self._problem, HistoryGoneError):  # Safety: another history may use the same versions.
            return beyond
        while not self._held and not self._calls.closed and (self._calls.position or 0) <= beyond:
            self._follow_client()
            await self._wait(None)
        return int(self._held[0].version - 1 if self._held else self.backlog.version or 0)

    def hand_over(self, backlog: Backlog) -> None:
        """Before any read: go on in a backlog that ends where this watch began."""
        backlog.version = self.backlog.version
        self.backlog = backlog

    def give_way(self) -> None:
        """The owner makes the calls from now on, at positions of its choice."""
        if self.keeps_place or self._pending is not None:
            self.hang_up()
        self.keeps_place = False
        self._problem = None
        self._take_held()

    def hang_up(self) -> None:
        """Make no call until the next read."""
        self._end_pause()
        pending, self._pending = self._pending, None
        self._calls.hang_up()
        if not self._calls.loop.is_closed():
            if pending is not None:
                pending.cancel()
            self._wake_readers()

    def close(self) -> None:
        """Make no call any more."""
        self._calls.closed = True
        self._take_held()
        self.hang_up()

    def _end_pause(self) -> None:
        self._next_call.cancel()
        self._is_paused = False

    def _take_held(self) -> list[Any]:
        held, self._held = self._held, []
        self._held_bytes = 0
        return held

    def _follow_client(self) -> None:
        """A database may outlive its event loop."""
        loop = asyncio.get_running_loop()
        if loop is not self._calls.loop:
            self._calls.move_to(loop)
            self._pending = None
            self._readers = []
        self._placement = self._caller.nodes.placements[False]

    async def _wait(self, end: float | None) -> bool:
        """Wait until the call under way has ended; False if ``end`` comes first."""
        if self._problem is not None:
            try:
                raise self._problem
            finally:
                self._problem = None  # the next read tries again
        loop, readers = self._calls.loop, self._readers
        self._ask()
        reader: asyncio.Future[bool] = loop.create_future()
        if self._calls.wanted_at == math.inf:
            self._calls.wanted_at, self._first_reader = loop.time(), reader
        timeout = None if end is None else loop.call_later(end - loop.time(), _time_out, reader)
        readers.append(reader)
        try:
            return await reader
        finally:
            readers.remove(reader)
            if timeout is not None:
                timeout.cancel()
            elif reader is self._first_reader:  # only a read with a timeout still counts after its end
                self._calls.wanted_at = math.inf
                self._wake_readers()

    def _wake_readers(self) -> None:
        for reader in self._readers:
            if not reader.done():
                reader.set_result(True)

    # --- in the background --------------------------------------------------------------------------------------------

    def _go_on(self) -> None:
        """Ask without a read, unless the client has hung up: it is closed, or its loop ends."""
        has_room = len(self._held) < self.room * HELD_EVENTS and self._held_bytes < self.room * HELD_BYTES
        if self.keeps_place and has_room and not self._placement.is_aborted:
            self._ask()

    def _ask(self, *, is_fetch: bool = False) -> None:
        """Have a call under way."""
        if self._pending is not None or self._problem is not None:
            return
        self._end_pause()
        if self._calls.reply is None:
            with contextlib.suppress(KvorumError):  # the task meets it again, and judges it
                self._calls.ask(at_once=is_fetch)
        pending = self._calls.reply
        if pending is None or pending.done():
            pending = self._placement.spawn(self._good_reply())
        self._pending = pending
        self._fetch = pending if is_fetch else None
        pending.add_done_callback(self._ended, context=Context())

    async def _good_reply(self) -> Any:
        await self.begin()
        return await self._calls.next_reply()

    def _ended(self, pending: asyncio.Future[Any]) -> None:
        if pending is not self._pending:
            look_at(pending)
            return
        self._pending = self._fetch = None
        self._wake_readers()
        if pending.cancelled():
            return
        problem, is_call = pending.exception(), pending is self._calls.reply
        answer: Any = None if problem is not None else pending.result()
        if problem is None and answer.success and not (is_call and self._calls.needs_listing(answer)):
            self._take_reply(answer)
        elif is_call:  # one call has failed or is not enough, so a task takes over
            self._go_on()
        else:
            self._fail(problem)

    def _take_reply(self, answer: Any) -> None:
        """A watch that is catching up makes no pause: its position may be about to leave the history."""
        self._has_failed = False
        events = self._calls.accept(answer)
        self._hold(events)
        if events and self._may_pause and not self._readers and not answer.has_more:
            self._is_paused = True
            pause_s = min(max(PAUSE_SHARE * self._calls.retention_s(), PAUSE_S_MIN), PAUSE_S_MAX)
            self._next_call = self._calls.loop.call_later(pause_s, self._go_on, context=Context())
        else:
            self._go_on()

    def _fail(self, problem: BaseException | None) -> None:
        """An error that no read waits for may have passed by the next read, so that read tries once more."""
        is_awaited = self._calls.wanted_at < math.inf
        if is_awaited or self._has_failed or isinstance(problem, HistoryGoneError):
            self._problem = problem
        self._has_failed = True
        self._calls.wanted_at = math.inf

    def _hold(self, events: list[Any]) -> None:
        self._held += events
        for event in events[: self.room * HELD_EVENTS]:  # more leave no room, whatever their size
            self._held_bytes += len(event.key) + len(event.value or b"")
        if not self._held:  # Safety: the version that the program sees never passes an event that it has not got.
            self.backlog.version = self._calls.position


def _time_out(reader: asyncio.Future[bool]) -> None:
    if not reader.done():
        reader.set_result(False)
