"""The time that counts against a task's timeout: its own, without the start of its process or an outage."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING, Final, Literal

from kvorum_client.tasks._stored.records import Outcome
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client.tasks._stored.records import Options, Record

type Mark = Literal["start", "stop", "wait", "resume"]
"""An attempt says when its task is called, when only the commit is left, and when a read of ``tr`` begins and ends."""

SLOW_S: Final = 0.25
"""A read that takes longer has waited for the cluster. Quicker reads count, so that a loop of them times out."""

report: Final[ContextVar[Callable[[Mark], None] | None]] = ContextVar("the stopwatch of a job", default=None)
"""An executor sets it for a task with a timeout."""


class Stopwatch:
    """The timeout of one attempt."""

    def __init__(self, seconds: float, clock: Callable[[], float] = monotonic) -> None:
        self.seconds, self._clock = seconds, clock
        self.has_started = False
        self._end: float | None = None
        self._reads = 0
        self._waiting_since = 0.0

    def mark(self, mark: Mark) -> None:
        """Hear from the attempt. A task that is called again after a conflict has its whole time again."""
        now = self._clock()
        if mark == "start":
            self.has_started, self._end = True, now + self.seconds
        elif mark == "stop":
            self._end = None
        else:
            was_waiting = self._reads > 0
            self._reads += 1 if mark == "wait" else -1
            if was_waiting and now - self._waiting_since > SLOW_S:
                self.credit(now - self._waiting_since)
            self._waiting_since = now

    def credit(self, seconds: float) -> None:
        """So much time was not the task's own."""
        if self._end is not None:
            self._end += seconds

    @property
    def deadline(self) -> float | None:
        """When the time is up, as its clock counts; None while it stands still."""
        if self._end is not None and self._reads and self._end > self._waiting_since + SLOW_S:
            return None
        return self._end


def options_for(options: Options, record: Record) -> Options:
    """The rules of a task, with a job's own timeout."""
    seconds = record.get("timeout")
    return replace(options, timeout=seconds) if isinstance(seconds, int | float) and seconds > 0 else options


def timed_out(options: Options) -> Outcome:
    """The outcome of an attempt whose time is up."""
    error = f"TimeoutError: the task ran for longer than its timeout of {options.timeout:g} s"
    return Outcome(
        "failed", error=error, error_type="builtins.TimeoutError", final=issubclass(TimeoutError, options.final)
    )
