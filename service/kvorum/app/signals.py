"""
What a node and an archiver do at other signals than SIGTERM and SIGINT.

SIGHUP comes from hooks, which want a server to go on, and from a closing terminal, which wants it to end. It means the
end only if the terminal goes at about the same time: a process may have outlived its terminal weeks before a hook runs.
This module loads before the slow imports of a command.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
from functools import cache
from typing import Final

LOOK_S: Final = 0.5
"""The pause between calls of `Signals.look`."""
NEAR_LOOKS: Final = 4
"""A SIGHUP and the loss of the terminal belong together within so many looks. Either may come first."""

_OF_HOOKS: Final = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)
_FATAL: Final = (signal.SIGQUIT, signal.SIGALRM, signal.SIGXCPU)
_STDOUT, _STDERR = 1, 2


class Signals:
    """Notes the signals of hooks from its creation on."""

    def __init__(self) -> None:
        is_under_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
        self._in_terminal = not is_under_nohup and _has_terminal()
        self._shown_in_terminal = [stream for stream in (_STDOUT, _STDERR) if os.isatty(stream)]
        self._received: set[int] = set()
        self._looks = 0
        self._hangup_at: int | None = None
        self._closed_at: int | None = None
        for number in _OF_HOOKS:
            signal.signal(number, lambda received, _: self._received.add(received))
            signal.siginterrupt(number, False)
        for number in _FATAL:
            if signal.getsignal(number) == signal.SIG_DFL and os.getpid() != 1:  # process 1 survives them
                signal.signal(number, _end_aloud)

    def look(self) -> list[str]:
        """The names of the signals that have come since the last look."""
        self._looks += 1
        received = [self._received.pop() for _ in range(len(self._received))]
        if signal.SIGHUP in received and not self.is_hung_up:
            self._hangup_at = self._looks
        if self._in_terminal and not _has_terminal():
            self._in_terminal = False
            self._closed_at = self._looks
            self._drop_output()
        return [signal.Signals(number).name for number in received]

    @property
    def is_hung_up(self) -> bool:
        """Whether the terminal has closed, and wants this process to end."""
        if self._hangup_at is None or self._closed_at is None:
            return False
        return abs(self._hangup_at - self._closed_at) <= NEAR_LOOKS

    def _drop_output(self) -> None:
        """Writes to a closed terminal would raise errors."""
        with contextlib.suppress(OSError), open(os.devnull, "wb") as nowhere:  # noqa: PTH123 - spares an import
            for stream in self._shown_in_terminal:
                os.dup2(nowhere.fileno(), stream)


@cache
def take_signals() -> Signals:
    """Return the one `Signals` of this process. The first call sets the handlers."""
    return Signals()


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NONBLOCK))
    except OSError as problem:
        return problem.errno in {errno.EMFILE, errno.ENFILE}  # a lack of descriptors is no loss of the terminal
    return True


def _end_aloud(number: int, _frame: object) -> None:
    """Write past the log, whose locks the interrupted code may hold."""
    signal.signal(number, signal.SIG_DFL)
    with contextlib.suppress(OSError):
        os.write(_STDERR, f"kvorum: stopped by {signal.Signals(number).name}\n".encode())
    signal.raise_signal(number)
