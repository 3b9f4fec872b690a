"""A worker that ends says why, and a stalled log does not keep its process alive."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvorum_client._base import log_thread

if TYPE_CHECKING:
    from collections.abc import Iterator

EXIT_S: Final = 3.0
"""What the program's exit handlers get if the log is stalled. Python's own would wait for the log without end."""
FATAL: Final = ("SIGHUP", "SIGQUIT", "SIGALRM", "SIGUSR1", "SIGUSR2", "SIGPIPE")

_reason = ""
_is_stalled = False


def say(reason: str) -> None:
    """Say why the worker ends."""
    global _reason
    with log_thread.patient(0):
        log_thread.say(_reason := f"the worker ends because of {reason}")


def announce(number: int, undo: contextlib.ExitStack) -> None:
    """Name a signal before it does what it would have done."""
    process = os.getpid()

    def on_signal(*_: object) -> None:
        if os.getpid() == process:
            say(signal.Signals(number).name)
            log_thread.flush()
        signal.signal(number, before)
        signal.raise_signal(number)

    before = signal.signal(number, on_signal)
    undo.callback(signal.signal, number, before)


@contextlib.contextmanager
def of_work() -> Iterator[None]:
    """Around the work of a parent, whose log is written by a thread meanwhile."""
    global _is_stalled  # noqa: PLW0603 - a fact about the process
    caught = 0
    with contextlib.suppress(OSError):  # `signal` does not know the handlers of faulthandler and other C code
        caught = int(re.findall(r"SigCgt:\s*(\w+)", Path("/proc/self/status").read_text(errors="replace"))[0], 16)
    with contextlib.ExitStack() as undo, log_thread.patient(log_thread.PATIENCE_S):
        for number in (signal.Signals[name] for name in FATAL if os.getpid() != 1):  # process 1 survives them
            if signal.getsignal(number) == signal.SIG_DFL and not caught >> (number - 1) & 1:
                announce(number, undo)
        try:
            yield
        finally:
            _is_stalled = not log_thread.flush()


@contextlib.contextmanager
def of_command() -> Iterator[None]:
    """Around a command whose process ends with its worker."""
    code = 1
    try:
        yield
        code = 0
    except (BrokenPipeError, KeyboardInterrupt, SystemExit) as problem:  # they end a command without a word
        say(repr(problem))
        raise
    finally:
        if _is_stalled:
            lost, reason = log_thread.give_up(), _reason or sys.exception()
            text = f"kvorum: the log is stalled, and about {lost} lines are lost; {reason}\n"
            for timer in threading.Timer(0, os.write, [2, text.encode()]), threading.Timer(EXIT_S, os._exit, [code]):
                timer.daemon = True
                timer.start()
