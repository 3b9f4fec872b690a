"""
The fork server: a process that forks a worker's children, and sees to it that nothing of them is left behind.

It starts before the worker connects, so children inherit none of the worker's threads or sockets. Each child leads a
session. When it ends, or the worker does, what it started is killed.
"""

from __future__ import annotations

import contextlib
import ctypes
import faulthandler
import mmap
import os
import selectors
import signal
import socket
import struct
import sys
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from kvorum_idl import clock

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

ORDER: Final = struct.Struct("q")
"""To the server: a child's number. With a socket it means "fork", and without one "kill"."""
ASK: Final = 1 << 62
"""Added to the number, it asks for a `Report` with the present note of that child."""
SPARE: Final = -1
"""The number of a child that is forked ahead. Its order has both ends of its socket, and it serves the next order."""
REPORT: Final = struct.Struct("?qqqq")
"""From the server: the fields of a `Report`, with the length of the last. Its bytes follow."""
STOPS: Final = (signal.SIGTERM, signal.SIGINT)
"""They may be sent to all processes of a worker, and only the parent acts on them."""

_MARK: Final = "_KVORUM_CHILD"
"""The variable by which an orphan with a session of its own is traced to the child that started it."""
_SET_PDEATHSIG, _SET_CHILD_SUBREAPER = 1, 36
_DUMP: Final = signal.SIGVTALRM
"""Makes a child write its stacks and die, also within a call into C."""
_DUMP_S: Final = 0.5
"""How long that may take, before SIGKILL follows."""
_OOM_STEP: Final = 100
"""A tenth of the memory: enough to put a child before its parent, and too little to change its pod's class."""


class Report(NamedTuple):
    """That a child was forked, still lives, or has ended."""

    has_ended: bool
    number: int
    value: int
    """Its process id, or else its exit code."""
    note: int
    dump: bytes
    """What `faulthandler` wrote when it crashed or was killed."""

    @classmethod
    def read(cls, server: socket.socket) -> Report | None:
        """The next one; None if the server has died."""
        with contextlib.suppress(ConnectionError, EOFError):
            has_ended, number, value, note, size = REPORT.unpack(_receive(server, REPORT.size))
            return cls(has_ended, number, value, note, _receive(server, size))
        return None


def _receive(server: socket.socket, size: int) -> bytes:
    got = b""
    while len(got) < size:
        if not (chunk := server.recv(size - len(got))):
            raise EOFError
        got += chunk
    return got


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Blocking ones, whatever default timeout the program has set."""
    pair = socket.socketpair()
    for each in pair:
        each.setblocking(True)
    return pair


class Birth(NamedTuple):
    """What a new child has."""

    line: socket.socket
    """The socket of its order."""
    note: memoryview
    """One integer that outlasts a crash."""
    is_spare: bool
    """If so, it gets the socket of its order through ``line``."""


class _Forked(NamedTuple):
    number: int
    note: memoryview
    dump: int
    """The pipe that its `faulthandler` writes to."""


def start(life: Callable[[socket.socket], None]) -> tuple[int, socket.socket]:
    """Fork a process that is to `serve`; returns its id, and the socket whose end is the end of it and all children."""
    ours, theirs = socket_pair()
    _flush()
    with stops_blocked():
        if (pid := os.fork()) == 0:
            ours.close()
            _live(lambda: life(theirs))
    theirs.close()
    return pid, ours


@contextlib.contextmanager
def stops_blocked() -> Iterator[None]:
    """A server that is started within never gets `STOPS`."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOPS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def serve(line: socket.socket) -> Birth | None:
    """Be the server until the worker closes the line. It also returns in each child, and only there with a value."""
    return _Server(line).run()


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
    def __init__(self, line: socket.socket) -> None:
        self._line, self._pid = line, os.getpid()
        self._children: dict[int, _Forked] = {}
        """By process id."""
        self._spare: tuple[int, socket.socket] | None = None
        self._dying: dict[int, float] = {}
        """When each gets SIGKILL."""
        self._woken, self._wake = socket.socketpair()

    def run(self) -> Birth | None:
        _prctl(_SET_CHILD_SUBREAPER, 1)
        self._wake.setblocking(False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._wake.fileno(), warn_on_full_buffer=False)
        selector = selectors.PollSelector()
        for each in (self._line, self._woken):
            selector.register(each, selectors.EVENT_READ)
        try:
            while True:
                for key, _ in selector.select(_DUMP_S / 10 if self._dying else None):
                    if key.fileobj is self._woken:
                        self._reap()
                    elif birth := self._obey():
                        return birth
                self._kill_overdue()
        except EOFError, ConnectionError:
            return None
        finally:
            if os.getpid() == self._pid:
                self._kill_all()

    def _kill_overdue(self) -> None:
        for pid in [pid for pid, deadline in self._dying.items() if deadline < clock.monotonic()]:
            del self._dying[pid]
            _kill_family(pid)
            os.kill(pid, signal.SIGKILL)

    def _kill_all(self) -> None:
        for pid in self._children:
            kill_group(pid)
        _kill_family(None)
        with contextlib.suppress(ChildProcessError):
            for pid in self._children:
                os.waitpid(pid, 0)

    def _obey(self) -> Birth | None:
        order, descriptors, _, _ = socket.recv_fds(self._line, ORDER.size, 2)
        if not order:
            raise EOFError
        (number,) = ORDER.unpack(order)
        if not descriptors:
            self._tell_note(number - ASK) if number >= ASK else self._kill(number)
            return None
        line, *others = (socket.socket(fileno=each) for each in descriptors)
        if not (pid := self._hand_to_spare(line)):
            note, (dump, into) = memoryview(mmap.mmap(-1, 8)).cast("q"), os.pipe()
            os.set_blocking(dump, False)
            os.set_blocking(into, False)
            if (pid := os.fork()) == 0:
                os.close(dump)
                self._be_child(line, into, others)
                return Birth(line, note, number == SPARE)
            os.close(into)
            self._children[pid] = _Forked(number, note, dump)
        line.close()
        if number == SPARE:
            self._spare = pid, others[0]
        else:
            self._children[pid] = self._children[pid]._replace(number=number)
            self._line.sendall(REPORT.pack(False, number, pid, 0, 0))
        return None

    def _hand_to_spare(self, line: socket.socket) -> int:
        """Returns its process id, or 0 if there is none."""
        spare, self._spare = self._spare, None
        if spare is not None:
            with spare[1], contextlib.suppress(OSError):
                socket.send_fds(spare[1], [b"!"], [line.fileno()])
                return spare[0] if spare[0] in self._children else 0
        return 0

    def _tell_note(self, number: int) -> None:
        for pid, child in self._children.items():
            if child.number == number:
                self._line.sendall(REPORT.pack(False, number, pid, child.note[0], 0))

    def _kill(self, number: int) -> None:
        for pid, child in self._children.items():
            if child.number == number:
                others = _family(pid) - {pid}  # while the child lives, they are all below it
                os.kill(pid, _DUMP)
                _kill_each(others)
                self._dying[pid] = clock.monotonic() + _DUMP_S

    def _be_child(self, line: socket.socket, dump: int, others: list[socket.socket]) -> None:
        os.setsid()
        _prctl(_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != self._pid:
            os._exit(1)
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGCHLD, _DUMP):
            signal.signal(number, signal.SIG_DFL)
        for each in (self._line, self._woken, self._wake, *others):
            each.close()
        for child in self._children.values():
            os.close(child.dump)
        line.set_inheritable(False)
        os.environ[_MARK] = str(os.getpid())
        with contextlib.suppress(OSError):
            score = Path("/proc/self/oom_score_adj")
            score.write_bytes(b"%d" % min(int(score.read_bytes()) + _OOM_STEP, 1000))
        faulthandler.unregister(_DUMP)
        faulthandler.register(_DUMP, dump, chain=True)
        if not faulthandler.is_enabled():
            faulthandler.enable(dump)
        let_stops_pass()
        os.register_at_fork(
            before=lambda: signal.pthread_sigmask(signal.SIG_BLOCK, STOPS),
            after_in_parent=_unblock_stops,
            after_in_child=_stop_as_usual,
        )

    def _reap(self) -> None:
        self._woken.recv(4096)
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                pid, status = ended
                if pid in self._children:
                    child, code, dump = self._children.pop(pid), os.waitstatus_to_exitcode(status), b""
                    self._dying.pop(pid, None)
                    _kill_family(pid)
                    kill_group(pid)
                    with contextlib.suppress(BlockingIOError):
                        dump = os.read(child.dump, 65_536)
                    os.close(child.dump)
                    if child.number != SPARE:
                        self._line.sendall(REPORT.pack(True, child.number, code, child.note[0], len(dump)) + dump)


def let_stops_pass() -> None:
    """Have `STOPS` do nothing to this child. They do their usual work in the processes that it starts."""
    for number in STOPS:
        signal.signal(number, _passing)
        signal.siginterrupt(number, False)
    _unblock_stops()


def _passing(*_: object) -> None:
    """Unlike SIG_IGN, a handler is not inherited by other programs."""


def _unblock_stops() -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOPS)


def _stop_as_usual() -> None:
    for number in STOPS:
        if signal.getsignal(number) is _passing:
            signal.signal(number, signal.SIG_DFL)
    _unblock_stops()


def kill_group(pid: int) -> None:
    """Kill what is left of a child's process group."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signal.SIGKILL)


def _kill_family(child: int | None) -> None:
    """Kill a child, or all of them, with the descendants that /proc shows, also those in other groups."""
    killed: set[int] = set()
    while found := _family(child) - killed:
        _kill_each(found)
        killed |= found


def _kill_each(pids: set[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGKILL)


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
