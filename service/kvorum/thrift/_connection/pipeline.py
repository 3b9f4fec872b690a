"""
The pipeline of one connection keeps its calls and replies in order.

A call *waits*, then *runs*, and is *decided* once it has its reply. The call leaves the pipeline with that reply.

1. Calls start in the order of their requests.
2. Reads may run beside reads, and writes beside writes. Any other call waits until all earlier calls are decided.
3. A read looks at the store only when it is the oldest call. So a later read never sees an earlier state.
4. Replies leave in the order of their requests.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.thrift.admission import Flow
from kvorum.thrift.rules import Order

if TYPE_CHECKING:
    from kvorum.thrift._connection.stream import Stream
    from kvorum.thrift.adapter.call import Call

REQUEST_BYTES_MAX: Final = 16 * 1024 * 1024
"""A pipeline with more `request_bytes` is full."""

HELD_BYTES_MAX: Final = 512 * 1024
"""A pipeline with more `held_bytes` is full."""

CALLS_PER_UNADMITTED_WRITE: Final = 8
"""A pipeline is also full when writes that wait for admission take an eighth of its places."""

CALL_BYTES: Final = 256
"""Memory of a call beside its request and its reply."""

BATCH_BYTES: Final = 256 * 1024
"""A batch of replies ends at this size, so that back-pressure can stop the next batch."""

_LATE_WRITE: Final = Refusal(
    ErrorCode.UNAVAILABLE, "requests before it on this connection took all its time; it was not proposed, retry"
)
_LATE_READ: Final = Refusal(
    ErrorCode.TIMEOUT, "requests before it on this connection took all its time; use several connections"
)


class Pipeline:
    """The calls of one connection whose replies have not left."""

    __slots__ = ("_request_bytes", "_stream", "calls", "flow", "held_bytes", "order", "running", "waiting")

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self.calls: deque[Call] = deque()
        """All calls, oldest first."""
        self.waiting: deque[Call] = deque()
        """The calls at the end of `calls` that have not started."""
        self.running = 0
        """How many calls have started and are not decided. A call subtracts itself when it is decided."""
        self.order = Order.READ
        """The kind of call that may start beside the running calls."""
        self.flow = Flow()
        """The running writes that wait for admission to the log. `admission.Admission` keeps this queue."""
        self._request_bytes = 0
        """The sum of `Call.weight`: the memory of all requests."""
        self.held_bytes = 0
        """The sum of `Call.held`. It leaves out the running writes, whose memory admission and routing limit."""

    def has_room(self, calls_max: int) -> bool:
        """Whether the pipeline may take one more call. ``calls_max`` also scales the limit on unadmitted writes."""
        flow = self.flow
        if flow.waiting and not flow.backs_off:
            # A decided write stays in the flow for a moment, and no flush follows when it leaves.
            unadmitted = min(len(flow.waiting), self.running)
            if unadmitted >= calls_max // CALLS_PER_UNADMITTED_WRITE:
                return False
        return (
            len(self.calls) < calls_max
            and self._request_bytes <= REQUEST_BYTES_MAX
            and self.held_bytes <= HELD_BYTES_MAX
        )

    def is_next(self, call: Call) -> bool:
        """Whether no call stands before this one."""
        calls = self.calls
        return not calls or calls[0] is call

    def running_calls(self) -> list[Call]:
        """The calls that have started and are not decided."""
        started = islice(self.calls, len(self.calls) - len(self.waiting))
        return [call for call in started if call.reply is None]

    # --- calls in -----------------------------------------------------------------------------------------------------

    def add_lone(self, call: Call) -> None:
        """Start a small call in an empty pipeline, without counting its memory. Keep the call only if it runs on."""
        call.method.started += 1
        self._start(call)
        if call.reply is None:
            self.calls.append(call)

    def add(self, call: Call, size: int) -> None:
        """Append a call whose request takes ``size`` bytes of memory. Start the call if rules 1 and 2 allow it."""
        call.method.started += 1
        call.weight = size + CALL_BYTES
        self._request_bytes += call.weight
        self.calls.append(call)
        if self.waiting or self._must_wait(call):
            self.waiting.append(call)
            call.held = call.weight
        else:
            self._start(call)
            call.held = _held_after_start(call)
        self.held_bytes += call.held

    def start_waiting(self, late_until: float) -> None:
        """Start the waiting calls that may run now. A call that was received by ``late_until`` is refused instead."""
        waiting = self.waiting
        while waiting and not self._must_wait(waiting[0]):
            call = waiting.popleft()
            if call.received <= late_until:
                self.running += 1  # `fail` subtracts the call
                call.fail(_LATE_WRITE if call.method.order == Order.WRITE else _LATE_READ)
            else:
                self._start(call)
                self.held_bytes -= call.held
                call.held = _held_after_start(call)
                self.held_bytes += call.held

    def _must_wait(self, call: Call) -> bool:
        order = call.method.order
        return (order != self.order or order == Order.ALONE) and self.running > 0

    def _start(self, call: Call) -> None:
        """Every call starts here."""
        self.order = call.method.order
        self.running += 1
        call.begin()
        call.has_begun = True

    def hold_back(self) -> None:
        """Start no further call until `end_hold_back`. A long write needs this while it is checked in steps."""
        self.order = Order.HELD

    def end_hold_back(self) -> None:
        """Let writes start again after `hold_back`."""
        self.order = Order.WRITE

    # --- replies out --------------------------------------------------------------------------------------------------

    def take_replies(self, now: float) -> tuple[list[bytes], int]:
        """Let the oldest calls read, and remove a batch of decided ones. Return their replies, and the size."""
        calls = self.calls
        replies: list[bytes] = []
        size = 0
        while calls and size < BATCH_BYTES and not self._stream.is_blocked:
            call = calls[0]
            while call.may_read and call.reply is None:
                call.read_now()  # type: ignore[attr-defined]  # rule 3; only reads come here
            reply = call.reply
            if reply is None:
                break
            calls.popleft()
            if call.weight:  # a lone call has none
                self._request_bytes -= call.weight
                self.held_bytes -= call.held
            call.method.latency.observe(now - call.received)
            replies.append(reply)
            size += len(reply)
        return replies, size

    # --- early ends ---------------------------------------------------------------------------------------------------

    def refuse_unfinished(self, refusal: Refusal) -> None:
        """Refuse the running reads, and the running writes that cannot be in the log yet."""
        for write, _ in self.flow.waiting:
            write.fail(refusal)
        for call in self.running_calls():
            if call.method.order == Order.READ:
                call.fail(refusal)

    def hurry_watches(self) -> None:
        """Have each watch answer without waiting for a change."""
        for call in tuple(self.calls):
            if call.lasting:
                call.hurry()  # type: ignore[attr-defined]  # only watches last

    def clear(self) -> None:
        """Drop all calls, because the client is gone. Routing still decides the calls that it has."""
        for call in self.waiting:
            call.drop()
        for call in self.calls:
            if (call.may_read or call.lasting) and call.reply is None:
                call.drop()
        self.waiting.clear()
        self.calls.clear()
        self._request_bytes = self.held_bytes = 0


def _held_after_start(call: Call) -> int:
    if call.reply is not None:
        return call.weight + len(call.reply)
    return 0 if call.method.order == Order.WRITE else call.weight
