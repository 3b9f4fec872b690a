"""
Calls that measure themselves. `measured` makes such a subclass of any class of calls.

A call has these *events*: its beginning, each further step of work, its reply, and its conflict. Each is booked when it
happens, so a long scan shows while it runs. A large or slow event is always booked, and the others are sampled.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum.core.errors import ErrorCode
from kvorum.thrift.adapter.call import Call, WriteCall
from kvorum.thrift.load.subjects import Touched, key_subject, touched_by
from kvorum.thrift.load.tables import Figures

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.errors import Refusal
    from kvorum.thrift.protocol.codec import Request

LARGE_BYTES: Final = 64 * 1024
SLOW_S: Final = 0.0005


class _Measured(Call):
    """The events that reads and writes have."""

    plain: Any
    """The class that does the work. Calling it by this name costs less than ``super()``."""
    _seen: Request = None
    _touched: Touched | None = None

    def begin(self) -> None:
        """Start, and count the call."""
        connection = self.connection
        meter = connection.edge.meter
        self._seen = self.request
        meter.is_timing, began = True, meter.clock()
        self.plain.begin(self)
        meter.is_timing, seconds = False, meter.clock() - began
        if seconds >= SLOW_S or self.weight >= LARGE_BYTES:
            self._book_beginning(1.0, seconds)
        elif scale := meter.sample(connection.caller):
            self._book_beginning(scale, seconds)

    def proceed(self) -> None:
        """Do a step of long work."""
        self._time(self.plain.proceed)

    def read_now(self) -> None:
        """Read, after a wait for routing."""
        self._time(self.plain.read_now)

    def _time(self, step: Callable[[Call], None]) -> None:
        meter = self.connection.edge.meter
        if meter.is_timing:
            step(self)
            return
        meter.is_timing, began = True, meter.clock()
        step(self)
        meter.is_timing, seconds = False, meter.clock() - began
        if scale := seconds >= SLOW_S or meter.sample(self.connection.caller):
            self._book_evenly("seconds", scale * seconds)

    def touched(self) -> Touched:
        """What the request concerns. The request itself is let go: a call that waits must not keep megabytes."""
        if self._touched is None:
            self._touched, self._seen = touched_by(self.method, self._seen), None
        return self._touched

    def _book_beginning(self, scale: float, seconds: float) -> None:
        sizes, work, _ = self.touched()
        total, writes = sum(sizes.values()), scale if work else 0
        whole = Figures(scale, scale * total, 0, scale * seconds, scale * work, writes)
        each_s, work_of_byte = whole.seconds / max(len(sizes), 1), whole.work / max(total, 1)
        parts = {
            subject: Figures(scale, scale * size, 0, each_s, size * work_of_byte, writes)
            for subject, size in sizes.items()
        }
        self.connection.edge.meter.book(self.connection.caller, whole, parts)

    def _book_evenly(self, column: str, amount: float) -> None:
        sizes = self.touched().sizes
        parts = dict.fromkeys(sizes, Figures(**{column: amount / max(len(sizes), 1)}))
        self.connection.edge.meter.book(self.connection.caller, Figures(**{column: amount}), parts)


class _MeasuredRead(_Measured):
    """Any call but a write, whose reply is always small."""

    def finish(self, reply: bytes) -> None:
        """Answer with success. A range that was too large for one reply has written its ``chunks`` itself."""
        size = len(reply) or sum(map(len, getattr(self, "chunks", ())))
        is_new = self.reply is None
        self.plain.finish(self, reply)
        if is_new and (scale := size >= LARGE_BYTES or self.connection.edge.meter.sample(self.connection.caller)):
            self._book_evenly("bytes_out", scale * size)

    def hand_on(self, kind: type[Call], group: object) -> Call:
        """The successor of a watch measures too, for the same keys."""
        successor = cast("_Measured", self.plain.hand_on(self, measured(kind), group))
        successor._seen, successor._touched = self._seen, self._touched  # noqa: SLF001 - of this class
        return successor


class _MeasuredWrite(_Measured):
    """A write through the log."""

    def failure_reply(self, refusal: Refusal) -> bytes:
        """Encode a failed reply, and count a conflict for the key that has caused it."""
        meter, caller = self.connection.edge.meter, self.connection.caller
        if refusal.code == ErrorCode.CONFLICT and (scale := meter.sample(caller)):
            subjects = self.touched().ranges_read if refusal.key is None else (key_subject(refusal.key),)
            meter.book(caller, Figures(conflicts=scale), dict.fromkeys(subjects, Figures(conflicts=scale)))
        return cast("bytes", self.plain.failure_reply(self, refusal))


@cache
def measured[CallType: type[Call]](plain: CallType) -> CallType:
    """The subclass that does the same, and books its events."""
    events = _MeasuredWrite if issubclass(plain, WriteCall) else _MeasuredRead
    return cast("CallType", type(f"Measured{plain.__name__}", (events, plain), {"plain": plain}))
