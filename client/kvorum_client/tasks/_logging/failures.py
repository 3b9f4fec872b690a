"""How a failed attempt reaches a person: one record in the log, and for a dead letter one event in Sentry."""

from __future__ import annotations

import contextlib
import logging
import sys
from functools import partial
from types import FrameType, TracebackType
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client._base import log_thread
from kvorum_client.tasks._logging import logs
from kvorum_client.tasks._logging.scopes import sentry_scope, tell_sentry
from kvorum_client.tasks._stored import steps
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from kvorum_client.tasks._stored.records import Outcome, Record, Stack

log: Final = logging.getLogger("kvorum")

served: object = None
"""The app, in a worker's processes. That of a framework has ``report_dead_letter``, which logs a last `Failure`."""


class ProcessDiedError(Exception):
    """Only in the log: the process of a task, or its worker, has died."""


class Failure(NamedTuple):
    """A failed attempt of a running job."""

    record: Record
    outcome: Outcome
    problem: BaseException

    def log(self, logger: logging.Logger = log) -> None:
        """Write its record."""
        record, problem, pause_s = self.record, self.problem, steps.pause_s(self.record, self.outcome)
        level = logging.ERROR if pause_s is None else logging.WARNING
        then = "it is now a dead letter" if pause_s is None else f"it is tried again in {pause_s:.1f} s"
        text, error = "attempt %d of job %s of %s failed; %s", (type(problem), problem, problem.__traceback__)
        logger.disabled = False  # by a task that has called dictConfig
        logger.addFilter(_make_printable)
        logger.log(level, text, record["attempts"], record["id"], record["task"], then, exc_info=error)


def _make_printable(record: logging.LogRecord) -> bool:
    """A file's name in a traceback may hold a lone surrogate, and a handler that meets one loses the whole record."""
    if record.exc_info and not record.exc_text:
        text = logging.Formatter().formatException(record.exc_info)
        if (printable := text.encode(errors="replace").decode()) != text:
            record.exc_text = printable
    return True


def log_failure(record: Record, outcome: Outcome, problem: BaseException | None = None, app: object = None) -> Outcome:
    """
    Log the failed attempt of a running job, unless that is done: as a WARNING before a retry, and else as an ERROR.

    The process that ran the task gives the ``problem``. For an attempt that raised none, the worker's parent calls
    this. So every failure passes here once. Only a caller outside of a worker gives the ``app``.
    """
    if outcome.kind != "failed" or outcome.logged:
        return outcome
    tell = partial(_tell, record.copy(), outcome, problem, served if app is None else app, wall())
    if problem is not None or not log_thread.hand_over(tell):  # an error tracker may block, as a log does
        tell()
    return outcome._replace(logged=True)


def _tell(record: Record, outcome: Outcome, problem: BaseException | None, app: object, failed_at: float) -> None:
    with sentry_scope(record) if problem is None else contextlib.nullcontext():
        failure = Failure(record, outcome, _stand_in(outcome) if problem is None else problem)
        report = getattr(app, "report_dead_letter", None)
        token = logs.subject.set((record["id"], failed_at))
        try:
            if is_last := steps.pause_s(record, outcome) is None:
                tell_sentry(failure.problem)
            (report if report and is_last else Failure.log)(failure)
        except Exception:  # noqa: BLE001 - a filter or handler of the program must not decide the job's fate
            sys.excepthook(*sys.exc_info())
        finally:
            logs.subject.reset(token)


def _stand_in(outcome: Outcome) -> BaseException:
    """An exception for an attempt that raised none. It seems to be raised where the task stood."""
    kind: type[Exception] = ProcessDiedError
    text = outcome.error
    if outcome.error_type is not None:
        module, _, name = outcome.error_type.rpartition(".")
        kind = TimeoutError if name == "TimeoutError" else type(name, (Exception,), {"__module__": module})
        text = text.rpartition(f"{name}: ")[2]
    return kind(text).with_traceback(_traceback_of(outcome.stack))


def variables_of(module: object) -> dict[str, object]:
    """Return the globals of an entry of `sys.modules`. Any other way to ask would load a lazy module."""
    return object.__getattribute__(module, "__dict__") if issubclass(type(module), type(sys)) else {}


def _traceback_of(stack: Stack) -> TracebackType | None:
    """
    Only running code has a frame, so each is that of an expression which has got the file, line and name.

    Error trackers group by frames. Without them, the timeouts of all tasks would be one issue.
    """
    frames, template = None, compile("frame()", "", "eval")
    # Every instruction is on the first line and has no columns, so that a report underlines nothing.
    template = template.replace(co_linetable=b"\xe8\x00" * (len(template.co_code) // 2))
    modules = {str(variables_of(module).get("__file__")): name for name, module in [*sys.modules.items()] if stack}
    for file, line, name in reversed(stack):
        code = template.replace(co_filename=file, co_firstlineno=line, co_name=name, co_qualname=name)
        frame: FrameType = eval(code, {"frame": sys._getframe, "__name__": modules.get(file, "")}, {})  # noqa: S307, SLF001 - see above
        frames = TracebackType(frames, frame, 0, line)
    return frames
