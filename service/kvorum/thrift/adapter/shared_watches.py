"""
Watches that share a connection (contract section 3.7).

A watch with a `watch_id` leaves the order of its connection's replies, and is answered whenever it has something to
say. It keeps its own position, rights and errors, so it holds up no other call.
"""

from __future__ import annotations

from collections import OrderedDict
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.access import RIGHTS_CHANGED
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.watch import WatchCall
from kvorum.thrift.adapter.watchers import remaining

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum.core.ids import Index
    from kvorum.thrift.adapter.edge import Edge

    _Line = OrderedDict["_SharedCall", None]

REPLY_BYTES_MAX: Final = 1024 * 1024
"""Size of a reply, but for a commit that is larger: the connection's other replies wait while it is sent."""

GATHERERS_MAX: Final = 4
"""Watches of one line that may keep events in memory between their steps. A small reply takes only one step."""

GATHER_STEPS: Final = 32
"""Steps after which such a watch sends what it has, and makes room for the next."""

CALL_BYTES: Final = 1000
RANGE_BYTES: Final = 200
"""Memory of a call, and of each of its ranges beside the keys."""

_FULL: Final = Refusal(ErrorCode.OVERLOADED, "this node has as many watches as it has memory for; use another node")


class SharedWatches:
    """The watches of one connection that are answered out of order."""

    def __init__(self, edge: Edge, write: Callable[[list[bytes]], None], is_choked: Callable[[], bool]) -> None:
        self._edge = edge
        self.write = write
        self.is_choked = is_choked
        self.why_rights_ended = RIGHTS_CHANGED
        self.is_gone = False
        self.calls: dict[int | None, _SharedCall] = {}
        """By their `watch_id`."""
        self.stalled: _Line = OrderedDict()
        """The calls that wait until the client reads again."""
        self._behind: _Line = OrderedDict()
        """The calls with large replies. The first `GATHERERS_MAX` work, and the others wait for their turn."""
        self._behind_since: Index = 0
        """What was applied when that line formed."""
        self._current: _Line = OrderedDict()
        """The same for calls that had come so far. They are no part of the backlog, and don't wait for it."""
        self._next_refusal: Refusal | None = None

    def take(self, asked: WatchCall) -> None:
        """Go on with a call whose turn has come. Its place in the order of replies gets no bytes."""
        if (former := self.calls.get(asked.watch_id)) is not None:
            former.end()
        call = asked.hand_on(_SharedCall, self)
        refusal, self._next_refusal = self._next_refusal, None
        if refusal is None and not self._edge.watchers.shared_memory.take(call.weight):
            self._edge.watchers.lacks_memory("calls")
            refusal = _FULL
        if refusal is not None:
            asked.fail(refusal)
            return
        asked.reply = b""
        asked.connection.pipeline.running -= 1
        self.calls[call.watch_id] = call
        call.read_now()

    def forget(self, call: _SharedCall) -> None:
        """A call has ended."""
        self._edge.watchers.shared_memory.give_back(call.weight)
        del self.calls[call.watch_id]
        self.stalled.pop(call, None)
        if (line := call.line) is not None:
            had_turn = self.ask_turn(call)
            del line[call]
            if had_turn:
                for following in islice(line, GATHERERS_MAX - 1, GATHERERS_MAX):
                    following.received = self._edge.clock()  # or it might be late, and lose its turn
                    self._edge.scheduler.add(following)

    def ask_turn(self, call: _SharedCall) -> bool:
        """Whether a call may make a large reply now; if not, it is scheduled when its turn comes."""
        if call.line is None:
            if not self._behind:
                self._behind_since = self._edge.state.applied_index
            call.line = self._current if call.position >= self._behind_since else self._behind
            call.line[call] = None
        return call in islice(call.line, GATHERERS_MAX)

    def resume(self) -> None:
        """The client reads again. Its requests are read first, for the next large reply may stop the reading."""
        if self.stalled:
            self._edge.later(0.0, lambda: self._edge.watchers.sweep(self._restart()))

    def _restart(self) -> Iterator[None]:
        while self.stalled and not self.is_choked():
            self.stalled.popitem(last=False)[0].proceed()
            yield

    def send_away(self, refusal: Refusal) -> None:
        """Refuse the calls under way, or else the next one."""
        self._next_refusal = refusal

        def refuse(call: _SharedCall) -> None:
            self._next_refusal = None
            call.fail(refusal)

        self._sweep(refuse)

    def refuse_at_once(self, refusal: Refusal) -> None:
        """Refuse the calls under way. Safety: not in slices, between which a call could still send events."""
        for watch_id in remaining(self.calls):
            self.calls[watch_id].fail(refusal)

    def check(self, cause: Refusal) -> None:
        """Refuse the calls that the client's rights don't allow."""
        self.why_rights_ended = cause
        self._sweep(_SharedCall.check)

    def drop(self) -> None:
        """The client is gone."""
        if not self.is_gone:
            self.is_gone = True
            self._sweep(_SharedCall.drop)

    def _sweep(self, act: Callable[[_SharedCall], object]) -> None:
        if calls := self.calls:
            self._edge.watchers.sweep(act(calls[watch_id]) for watch_id in remaining(calls))


class _SharedCall(WatchCall):
    """A watch outside the order of its connection."""

    __slots__ = ("_gathered_steps", "_group", "_rights", "line")

    def __init__(self, asked: WatchCall, group: SharedWatches) -> None:
        super().__init__(asked.connection, asked.method, asked.seqid, asked.received, asked)
        self.request = None
        self.wanted, self.limit, self.deadline = asked.wanted, asked.limit, asked.deadline
        self.bytes_max = min(self.bytes_max, REPLY_BYTES_MAX)
        self.weight = CALL_BYTES + sum(RANGE_BYTES + sum(map(len, filter(None, each))) for each in self.wanted)
        self._group = group
        self._gathered_steps = 0
        self.used_s = len(group.calls) * 1e-6  # so a flood of calls stands in the scheduler's queues for long work
        self._rights = asked.connection.caller.rights
        self.line: _Line | None = None

    def read(self) -> None:
        """Begin."""
        self._begin()

    def check(self) -> None:
        """Fail unless the client may still read all its ranges."""
        rights = self.connection.caller.rights
        if rights is not None and any(rights.range(Right.READ, *each) for each in self.wanted):
            self.fail(self._group.why_rights_ended)

    def end(self) -> None:
        """Answer now, without events."""
        self.position, self.whole = self.from_version, 0
        self._answer(has_more=False)

    def proceed(self) -> None:
        """Gather nothing for a client that is gone, or does not read."""
        if self.reply is not None or self._group.is_gone:
            return
        if self._group.is_choked():
            self._group.stalled[self] = None
        else:
            super().proceed()

    def _come_back(self, pause_s: float) -> None:
        if self.events:
            if self._makes_way():
                return
            self._gathered_steps += 1
            if self.whole and self._gathered_steps > GATHER_STEPS:
                self._answer(has_more=True)
                return
        super()._come_back(pause_s)

    def _makes_way(self) -> bool:
        if self._group.ask_turn(self):
            return False
        if self.events:
            self.position = self.before_events
        self._drop_events()
        self._start_over()
        return True

    def finish(self, reply: bytes) -> None:
        """Answer with success."""
        if self.connection.caller.rights is not self._rights:
            self.check()  # Safety: `SharedWatches.check` may not have come to this call yet.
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
        if not self._group.is_gone:
            self._group.write([reply])

    def _release(self) -> None:
        super()._release()
        self._group.forget(self)
