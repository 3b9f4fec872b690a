"""
The connections for watches.

A node answers each watch when it has something to say, so one connection carries any number.
"""

from __future__ import annotations

import asyncio
import json
import math
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.times import IDLE_S, RETRY
from kvorum_client._connections.connection import REQUEST_BYTES_MAX, Connection, ConnectionLostError, look_at
from kvorum_client._connections.wire import Method
from kvorum_client.errors import ClientClosedError, ProtocolViolationError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine
    from random import Random

_WATCH: Final = Method("watch")
_STATUS: Final = Method("getStatus")
_REPLY_HEAD: Final = b"\x80\x01\0\x02\0\0\0\x05watch"
_SEQUENCE: Final = slice(len(_REPLY_HEAD), len(_REPLY_HEAD) + 4)


class WatchConnection(Connection):
    """A connection to one node that any number of watches can share."""

    placed_for: str | None = None
    """For watches that want the leader: the leader's address when they were placed; empty if none was known."""

    def __init__(self, endpoint: str, *arguments: Any) -> None:
        super().__init__(endpoint, *arguments)
        self.endpoint = endpoint
        self.look_s = math.inf
        self._replies: dict[int, asyncio.Future[Any]] = {}
        """The future reply of each shared call that the node has yet to answer, by the call's sequence number."""
        self._awaited: dict[asyncio.Future[Any], int] = {}
        """The `watch_id` of each future reply for which a watch waits."""
        self._abandoned: dict[asyncio.Future[Any], int] = {}
        """The `watch_id` of each reply that nobody awaits. A new call takes it, which ends the abandoned call."""
        self._used_at = self._loop.time()
        """When watches began to wait here."""
        self._patience_s = IDLE_S
        self._timer: asyncio.TimerHandle | None = None
        self._overview: asyncio.Future[Any] | None = None
        self._retention_s = 0.0

    @property
    def is_watched(self) -> bool:
        """Whether a watch waits on it."""
        return bool(self._awaited or self.in_flight)

    @property
    def is_kept(self) -> bool:
        """Whether it is shared, and stays open for further watches."""
        return self._timer is not None

    def watch(self, fields: dict[str, object], patience_s: float) -> asyncio.Future[Any]:
        """Send a watch call. The future gives the reply, or TimeoutError if nothing comes for ``patience_s``."""
        sequence, now = self.next_sequence(), self._loop.time()
        assert self._transport is not None
        watch_id = self._abandoned.popitem()[1] if self._abandoned else sequence
        message = _WATCH.encode(_WATCH.request({**fields, "watch_id": watch_id}), sequence)
        self._prepare(len(message), REQUEST_BYTES_MAX, now)
        if not self._replies:
            self._used_at = now
        reply = self._replies[sequence] = self._loop.create_future()
        self._awaited[reply], self._patience_s = watch_id, patience_s
        if self._timer is None or self._timer.when() > now + patience_s:
            self._check_time()
        if not self._transport.is_closing():
            self._transport.write(message)
        return reply

    def retention_s(self) -> float:
        """How long the node keeps its history; 0 until it has told. The first call of this method asks the node."""
        if self._overview is None and not self.retired:
            self._overview = self._call_own(_STATUS, {"with_overview": True})
            self._overview.add_done_callback(self._note_retention, context=Context())
        return self._retention_s

    def _note_retention(self, reply: asyncio.Future[Any]) -> None:
        if reply.exception() is None:
            self._retention_s = json.loads(reply.result().overview or "{}").get("retention_s", 0.0)

    def leave(self, reply: asyncio.Future[Any] | None) -> None:
        """A watch needs this connection no more, nor the reply to its call."""
        if reply is not None:
            reply.cancel()
            if reply in self._awaited:
                self._abandoned[reply] = self._awaited.pop(reply)
        if self.retired:
            self.retire()
        elif self._timer is None:
            self._check_time()

    def retire(self) -> None:
        """Take no new calls, and close as soon as no watch waits."""
        self.retired = True
        if not self._awaited:
            super().retire()

    def _check_time(self) -> None:
        """Close if the node has been silent for too long, or no watch has come; else look again later."""
        if self._timer is not None:
            self._timer.cancel()
        quiet_s = self._loop.time() - max(self.heard_at, self._used_at)
        left_s = (self._patience_s if self._replies else IDLE_S) - quiet_s
        if left_s > 0.001:
            self._timer = self._loop.call_later(min(left_s, self._patience_s), self._check_time)
            return
        if self._replies:
            self._fail_all(TimeoutError)
            self._on_stall(self, max(self.heard_at, self._used_at))
        self.abort()

    def _fail_all(self, problem: Callable[[], Exception]) -> None:
        awaited, self._awaited = self._awaited, {}
        for reply in awaited:
            reply.set_exception(problem())
            look_at(reply)

    def data_received(self, data: bytes) -> None:
        """Spare the scanner's walk if the bytes are exactly one reply."""
        sequence = int.from_bytes(data[_SEQUENCE])
        if not self._buffer and sequence in self._replies and (answer := _WATCH.take(data, sequence)) is not None:
            self.heard_at = self._loop.time()
            self._answer_watch(sequence, answer)
        else:
            super().data_received(data)

    def _deliver(self, message: bytes) -> None:
        sequence = int.from_bytes(message[_SEQUENCE])
        if not message.startswith(_REPLY_HEAD) or sequence not in self._replies:
            super()._deliver(message)
            return
        try:
            answer = _WATCH.decode(message, sequence)
        except Exception as problem:
            text = f"the reply cannot be read: {problem}"
            raise ProtocolViolationError(text) from problem
        self._answer_watch(sequence, answer)

    def _answer_watch(self, sequence: int, answer: Any) -> None:
        reply = self._replies.pop(sequence)
        self._abandoned.pop(reply, None)
        if self._awaited.pop(reply, None) is not None:
            reply.set_result(answer)
        if self.retired:
            self.retire()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the watches too."""
        if self._timer is not None:
            self._timer.cancel()
        text = f"the connection to {self.endpoint} was lost during watch: {exc or 'closed'}"
        self._fail_all(lambda: self.failure or ConnectionLostError(text, endpoint=self.endpoint))
        super().connection_lost(exc)


class Placement:
    """Gives watches the connection that they share. All of them wait for one dial."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._latest: WatchConnection | None = None
        self._dialling: asyncio.Task[WatchConnection] | None = None
        self._dials = 0
        """How many have followed each other closely."""
        self._dial_after = 0.0
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self.is_aborted = False

    def spawn(self, attempts: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run the attempts of a watch in a task that `abort` ends."""
        # A program's task factory may not take the argument `context`.
        task = Context().run(asyncio.create_task, attempts, name="kvorum client watch")
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop, context=Context())
        return task

    async def connection(self, dial: Callable[[], Awaitable[WatchConnection]]) -> WatchConnection:
        """The shared connection, or a new one from ``dial``."""
        while self._latest is None or not self._is_open():
            if self._dialling is not None and not self._dialling.done():
                await _result_of(self._dialling)
            elif not (connection := await self._dial_first(dial)).retired:
                return connection
        return self._latest

    def _is_open(self) -> bool:
        return self._latest is not None and not self._latest.retired

    def _keep(self, connection: WatchConnection) -> WatchConnection:
        """Make a new connection the shared one, unless another dial was quicker."""
        if self._latest is not None and self._is_open():
            connection.abort()
        else:
            self._latest = connection
        return self._latest

    async def _dial_first(self, dial: Callable[[], Awaitable[WatchConnection]]) -> WatchConnection:
        """The dial outlasts a watch that is cancelled."""

        async def dial_for_all() -> WatchConnection:
            await self._pause()
            return self._keep(await dial())

        dialling = self._dialling = asyncio.create_task(dial_for_all(), name="kvorum client places its watches")
        dialling.add_done_callback(self._forget)
        try:
            return await _result_of(dialling)
        except asyncio.CancelledError:
            dialling.add_done_callback(_leave)
            raise

    def _forget(self, dialling: asyncio.Task[WatchConnection]) -> None:
        """The error of a dial refers to its watches, and would keep those alive that the program has dropped."""
        if self._dialling is dialling:
            self._dialling = None

    def abort(self) -> list[asyncio.Future[Any]]:
        """End the dial and the attempts of watches; gives the tasks that are still to end."""
        self.is_aborted = True
        return [task for task in (self._dialling, *self._tasks) if task is not None and task.cancel()]

    async def _pause(self) -> None:
        """In an outage, a thousand watches must not dial more often than one."""
        clock = asyncio.get_running_loop().time
        if clock() < self._dial_after:
            await asyncio.sleep(self._dial_after - clock())
        self._dials = self._dials + 1 if clock() < self._dial_after + RETRY.longest_s else 0
        self._dial_after = clock() + (RETRY.pause(self._dials, self._random) if self._dials else 0)


async def _result_of(dialling: asyncio.Task[WatchConnection]) -> WatchConnection:
    await asyncio.wait((dialling,))
    if dialling.cancelled():
        text = "the client is closed"
        raise ClientClosedError(text)
    return dialling.result()


def _leave(dialling: asyncio.Task[WatchConnection]) -> None:
    if not dialling.cancelled() and dialling.exception() is None:
        dialling.result().leave(None)
