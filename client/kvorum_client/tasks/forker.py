"""
The fork server: a process that forks a worker's children, and sees to it that nothing of them is left behind.

It is forked before the worker connects, so children share the memory of the program's modules and inherit none of the
worker's threads or sockets. Each child leads a session. When it ends, or the worker does, what it started is killed.
"""

from __future__ import annotations

import contextlib
import ctypes
import gc
import mmap
import os
import selectors
import signal
import socket
import struct
import sys
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn

if TYPE_CHECKING:
    from collections.abc import Callable

ORDER: Final = struct.Struct("q")
"""To the server: a child's number. With a socket it means "fork", and without one "kill"."""
REPORT: Final = struct.Struct("?qqq")
"""From the server: whether a child has ended, its number, its process id or else its exit code, and its note."""
STOPS: Final = (signal.SIGTERM, signal.SIGINT)
"""They may be sent to all processes of a worker, and only the parent acts on them."""

_MARK: Final = "_KVORUM_CHILD"
"""The variable by which an orphan with a session of its own is traced to the child that started it."""
_SET_PDEATHSIG, _SET_CHILD_SUBREAPER = 1, 36


def start(serve: Callable[[socket.socket, memoryview], None]) -> tuple[int, socket.socket]:
    """
    Fork the server; returns its process id, and the socket whose end is the end of it and of all children.

    A child runs ``serve`` with the socket of its order, and with a note: one integer that outlasts a crash.
    """
    ours, theirs = socket.socketpair()
    _flush()
    gc.freeze()  # a collection would write to every shared page
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOPS)
    if (pid := os.fork()) == 0:
        ours.close()
        _live(lambda: _Server(theirs, serve).run())
    signal.pthread_sigmask(signal.SIG_SETMASK, before)
    theirs.close()
    return pid, ours


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(AttributeError, OSError, ValueError):
            stream.flush()


def _live(life: Callable[[], None]) -> NoReturn:
    """Be a forked process, which must never return into the code of its parent."""
    code = 1
    try:
        os.setsid()
        life()
        code = 0
    except BaseException:  # noqa: BLE001 - nobody is above
        traceback.print_exc()
    finally:
        _flush()
        os._exit(code)


def _prctl(option: int, value: int) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, ctypes.c_ulong(value))


class _Server:
    def __init__(self, line: socket.socket, serve: Callable[[socket.socket, memoryview], None]) -> None:
        self._line, self._serve, self._pid = line, serve, os.getpid()
        self._children: dict[int, tuple[int, memoryview]] = {}
        """The number and the note of each, by process id."""
        self._woken, self._wake = socket.socketpair()
        self._selector = selectors.PollSelector()

    def run(self) -> None:
        _prctl(_SET_CHILD_SUBREAPER, 1)
        self._wake.setblocking(False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._wake.fileno(), warn_on_full_buffer=False)
        for each in (self._line, self._woken):
            self._selector.register(each, selectors.EVENT_READ)
        try:
            with contextlib.suppress(EOFError, ConnectionError):
                while True:
                    for key, _ in self._selector.select():
                        self._obey() if key.fileobj is self._line else self._reap()
        finally:
            for pid in self._children:
                kill_group(pid)
            _kill_family(None)
            with contextlib.suppress(ChildProcessError):
                for pid in self._children:
                    os.waitpid(pid, 0)

    def _obey(self) -> None:
        order, descriptors, _, _ = socket.recv_fds(self._line, ORDER.size, 1)
        if not order:
            raise EOFError
        (number,) = ORDER.unpack(order)
        if descriptors:
            with socket.socket(fileno=descriptors[0]) as line:
                self._fork(number, line)
        for pid, (known, _note) in self._children.items():
            if known == number and not descriptors:
                _kill_family(pid)
                os.kill(pid, signal.SIGKILL)

    def _fork(self, number: int, line: socket.socket) -> None:
        note = memoryview(mmap.mmap(-1, 8)).cast("q")
        if (pid := os.fork()) == 0:
            _live(lambda: self._be_child(line, note))
        self._children[pid] = number, note
        self._line.sendall(REPORT.pack(False, number, pid, 0))

    def _be_child(self, line: socket.socket, note: memoryview) -> None:
        _prctl(_SET_PDEATHSIG, signal.SIGKILL)
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for each in (self._line, self._woken, self._wake):
            each.close()
        line.set_inheritable(False)
        os.environ[_MARK] = str(os.getpid())
        with contextlib.suppress(OSError):  # the kernel then kills a child for memory, and not the parent
            Path("/proc/self/oom_score_adj").write_bytes(b"1000")
        _let_stops_pass()
        if os.getppid() == self._pid:
            self._serve(line, note)

    def _reap(self) -> None:
        self._woken.recv(4096)
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                pid, status = ended
                if pid in self._children:
                    number, note = self._children.pop(pid)
                    _kill_family(pid)
                    kill_group(pid)
                    self._line.sendall(REPORT.pack(True, number, os.waitstatus_to_exitcode(status), note[0]))


def _let_stops_pass() -> None:
    """Have `STOPS` do nothing to this process, and their usual work in those that it starts."""

    def passing(*_: object) -> None:
        """Unlike SIG_IGN, a handler is not inherited by other programs."""

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOPS)

    def as_usual() -> None:
        for number in STOPS:
            if signal.getsignal(number) is passing:
                signal.signal(number, signal.SIG_DFL)
        unblock()

    for number in STOPS:
        signal.signal(number, passing)
        signal.siginterrupt(number, False)
    unblock()
    os.register_at_fork(
        before=lambda: signal.pthread_sigmask(signal.SIG_BLOCK, STOPS), after_in_parent=unblock, after_in_child=as_usual
    )


def kill_group(pid: int) -> None:
    """Kill what is left of a child's process group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)


def _kill_family(child: int | None) -> None:
    """Kill a child, or all of them, with the descendants that /proc shows, also those in other groups."""
    killed: set[int] = set()
    while found := _family(child) - killed:
        for pid in found:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        killed |= found


def _family(child: int | None) -> set[int]:
    below: dict[int, list[int]] = {}
    roots, server, mark = [], os.getpid(), f"{_MARK}={child}".encode()
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, ValueError):
            pid = int(entry.name)
            parent, _, session = map(int, (entry / "stat").read_bytes().rpartition(b")")[2].split()[1:4])
            below.setdefault(parent, []).append(pid)
            if parent == server and (child in (None, session) or mark in (entry / "environ").read_bytes().split(b"\0")):
                roots.append(pid)
    for pid in roots:
        roots += below.pop(pid, ())
    return set(roots)
