"""
Watches that share a connection (contract section 3.7).

A watch with a `watch_id` leaves the order of its connection's replies, and is answered whenever it has something to
say. It keeps its own position, rights and errors, so it holds up no other call.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.watch import WatchCall

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.security.rights import Rights

REPLY_BYTES_MAX: Final = 1024 * 1024
"""Size of a reply, but for a commit that is larger: the connection's other replies wait while it is sent."""

GATHERERS_MAX: Final = 4
"""Watches of one connection that may keep events in memory between their steps. A small reply takes only one step."""

GATHER_STEPS: Final = 32
"""Steps after which such a watch sends what it has, and makes room for the next."""

CALL_BYTES: Final = 1000
RANGE_BYTES: Final = 200
"""Memory of a call, and of each of its ranges beside the keys."""

_FULL: Final = Refusal(ErrorCode.OVERLOADED, "this node has as many watches as it has memory for; use another node")


class SharedWatches:
    """The watches of one connection that are answered out of order."""

    def __init__(self, write: Callable[[list[bytes]], None], is_choked: Callable[[], bool]) -> None:
        self.write = write
        self.is_choked = is_choked
        self.calls: dict[int | None, _SharedCall] = {}
        """By their `watch_id`."""
        self.gatherers: dict[_SharedCall, None] = {}
        """The calls with large replies. The first `GATHERERS_MAX` work, and the others wait for their turn."""
        self.stalled: dict[_SharedCall, None] = {}
        """The calls that wait until the client reads again."""
        self._next_refusal: Refusal | None = None

    def take(self, asked: WatchCall) -> None:
        """Go on with a call whose turn has come. Its place in the order of replies gets no bytes."""
        if (former := self.calls.get(asked.watch_id)) is not None:
            former.end()
        call = _SharedCall(asked, self)
        refusal, self._next_refusal = self._next_refusal, None
        if refusal is not None or not asked.connection.edge.watchers.shared_memory.take(call.weight):
            asked.fail(refusal or _FULL)
            return
        asked.reply = b""
        asked.connection.running -= 1
        self.calls[call.watch_id] = call
        call.read_now()

    def forget(self, call: _SharedCall) -> None:
        """A call has ended."""
        edge = call.connection.edge
        edge.watchers.shared_memory.give_back(call.weight)
        del self.calls[call.watch_id]
        self.stalled.pop(call, None)
        had_turn = self.has_turn(call)
        self.gatherers.pop(call, None)
        if had_turn:
            for following in islice(self.gatherers, GATHERERS_MAX - 1, GATHERERS_MAX):
                edge.scheduler.add(following)

    def has_turn(self, call: _SharedCall) -> bool:
        """Whether a call may keep events between its steps."""
        return call in islice(self.gatherers, GATHERERS_MAX)

    def resume(self) -> None:
        """The client reads again."""
        stalled, self.stalled = self.stalled, {}
        for call in stalled:
            call.connection.edge.scheduler.add(call)

    def send_away(self, refusal: Refusal) -> None:
        """Refuse the calls under way, or else the next one."""
        self._next_refusal = None if self.calls else refusal
        for call in [*self.calls.values()]:
            call.fail(refusal)

    def check(self, rights: Rights, refusal: Refusal) -> None:
        """Refuse the calls that these rights don't allow."""
        for call in [*self.calls.values()]:
            if not call.is_allowed(rights):
                call.fail(refusal)

    def drop(self) -> None:
        """The client is gone."""
        for call in [*self.calls.values()]:
            call.drop()


class _SharedCall(WatchCall):
    """A watch outside the order of its connection."""

    __slots__ = ("_gathered_steps", "_group")

    def __init__(self, asked: WatchCall, group: SharedWatches) -> None:
        super().__init__(asked.connection, asked.method, asked.seqid, asked.received, asked)
        self.request = None
        self.wanted, self.limit, self.deadline = asked.wanted, asked.limit, asked.deadline
        self.bytes_max = min(self.bytes_max, REPLY_BYTES_MAX)
        self.weight = CALL_BYTES + sum(RANGE_BYTES + sum(map(len, filter(None, each))) for each in self.wanted)
        self._group = group
        self._gathered_steps = 0

    def read(self) -> None:
        """Begin."""
        self._begin()

    def is_allowed(self, rights: Rights) -> bool:
        """Whether these rights let the client read all its ranges."""
        return not any(rights.range(Right.READ, *each) for each in self.wanted)

    def end(self) -> None:
        """Answer now, without events."""
        self.position, self.whole = self.from_version, 0
        self._answer(has_more=False)

    def proceed(self) -> None:
        """Gather nothing for a client that does not read."""
        if self.reply is None and self._group.is_choked():
            self._group.stalled[self] = None
        else:
            super().proceed()

    def _come_back(self, pause_s: float) -> None:
        group = self._group
        if self.events:
            group.gatherers[self] = None
            self._gathered_steps += 1
            has_turn = group.has_turn(self)
            if self.whole and (not has_turn or self._gathered_steps > GATHER_STEPS):
                self._answer(has_more=True)
                return
            if not has_turn:  # it will begin its first commit anew
                self._drop_events()
                self.steps = self._follow()
                return
        super()._come_back(pause_s)

    def finish(self, reply: bytes) -> None:
        """Answer with success."""
        if self.reply is None:
            self.method.ok += 1
            self._write(reply)

    def fail(self, refusal: Refusal) -> None:
        """Answer with failure."""
        if self.reply is None:
            self.method.failed[refusal.code] = self.method.failed.get(refusal.code, 0) + 1
            self._write(self.failure_reply(refusal))

    def _write(self, reply: bytes) -> None:
        self.reply = b""
        self._release()
        self._group.write([reply])

    def _release(self) -> None:
        super()._release()
        self._group.forget(self)
