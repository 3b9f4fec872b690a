"""
How the processes that share a data directory find its owner (embedded/DESIGN.md).

The owner has a `Claim`: a lock on the directory itself, from before it opens the files until it has closed them. While
it serves, it listens on a Unix socket in there. A process that would take over shows that by a shared lock on the
directory of the log.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import tempfile
import threading
import weakref
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.errors import StartupError
from kvorum.storage.kernel_lock import kernel_lock
from kvorum.storage.layout import LOG, SOCKET, owner_of
from kvorum.storage.ownership import hand_over, make_directories
from kvorum_idl.clock import sleep

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterator

ADDRESS_BYTES_MAX: Final = 103
"""The longest path of a socket on macOS; Linux takes four bytes more."""
DESCRIPTORS: Final = Path("/proc/self/fd")
BACKLOG: Final = 1024
NO_SIGNAL: Final[int] = getattr(socket, "MSG_NOSIGNAL", 0)
ACCEPT_PAUSE_S: Final = 0.1
"""After a connection could not be accepted, as when the program has used up its descriptors."""

no_fork: Final = threading.Lock()
"""Held from making a descriptor until it is in `not_for_children`."""
not_for_children: Final[weakref.WeakSet[socket.socket | Held]] = weakref.WeakSet()
"""If a forked child kept these open, the other processes would not notice the end of its parent."""


def close_inherited() -> None:
    """Close the copies that a forked child has got."""
    for inherited in list(not_for_children):
        if (descriptor := inherited.detach()) >= 0:
            os.close(descriptor)


class ClaimedError(StartupError):
    """Another process owns the directory and shares it; it may still be opening it, or closing it."""


class Held:
    """A descriptor that holds a lock; that ends with `close`, or with the process."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        not_for_children.add(self)

    def detach(self) -> int:
        """Give up the descriptor without closing it; -1 if there is none any more."""
        descriptor, self.descriptor = self.descriptor, -1
        return descriptor

    def close(self) -> None:
        """Let another process have it."""
        with no_fork:
            if self.descriptor >= 0:
                os.close(self.detach())


def stand_for_owner(path: Path) -> Held:
    """Show that this process would take a data directory over, until the result is closed."""
    held = Held(-1)
    with contextlib.suppress(OSError):
        with no_fork:
            held.descriptor = os.open(path / LOG, os.O_RDONLY | os.O_DIRECTORY)
        for _ in range(100):  # `has_candidate` has the lock for a moment, unless its process is stopped
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(held.descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
                break
            sleep(0.001)
    return held


def has_candidate(path: Path) -> bool:
    """Whether a process does `stand_for_owner`."""
    try:
        with contextlib.closing(Held(os.open(path / LOG, os.O_RDONLY | os.O_DIRECTORY))) as held:
            fcntl.flock(held.descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


class Claim(Held):
    """The right to own a shared data directory: its file lock, and its `kernel_lock`."""

    def __init__(self, descriptor: int, second: int = -1) -> None:
        super().__init__(descriptor)
        self.second = Held(second)

    @classmethod
    def take(cls, path: Path) -> Claim | None:
        """
        Lock a data directory, creating it if it is missing; None if it cannot be made, or locked on this file system.

        Raises:
            ClaimedError: Another process has the claim.
        """
        try:
            make_directories(path, private=True)
            with no_fork:
                claim = cls(os.open(path, os.O_RDONLY | os.O_DIRECTORY))
        except OSError:
            return None
        try:
            fcntl.flock(claim.descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            with no_fork:
                claim.second = Held(kernel_lock(claim.descriptor))
        except OSError as error:
            claim.close()
            if isinstance(error, BlockingIOError):
                raise ClaimedError(str(path)) from None
            return None
        # Safety: between containers, both locks may fail to exclude.
        if is_served(path):
            claim.close()
            raise ClaimedError(str(path))
        return claim

    def close(self) -> None:
        """Let another process have it."""
        self.second.close()
        super().close()


class Listener:
    """The owner's socket, and the connections of other processes."""

    def __init__(
        self, path: Path, claim: Claim, loop: asyncio.AbstractEventLoop, protocol: Callable[[], asyncio.Protocol]
    ) -> None:
        """Listen in a data directory; raises OSError if it cannot hold a socket."""
        self._claim = claim
        self._loop = loop
        self._protocol = protocol
        self._accepted: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        self.adopting: set[asyncio.Task[object]] = set()
        """Connections that are being given to the loop, which must not stop before; that takes a few turns."""
        self._socket = socket.socket(socket.AF_UNIX)
        not_for_children.add(self._socket)
        try:
            self._unlink()  # that of an owner that was killed
            with _address(path) as address:
                self._socket.bind(address)
            # Safety: nobody can connect before `listen`, and whoever does has all rights.
            (path / SOCKET).chmod(0o600)
            hand_over(path / SOCKET, owner_of(path))
            self._socket.listen(BACKLOG)
        except OSError:
            self._socket.close()
            raise
        self._socket.setblocking(False)
        self._resume()

    def _unlink(self) -> None:
        """Not by its path, which may lead to a new directory with another owner by now."""
        with contextlib.suppress(OSError):
            os.unlink(SOCKET, dir_fd=self._claim.descriptor)

    def _resume(self) -> None:
        if self._socket.fileno() >= 0:
            self._loop.add_reader(self._socket.fileno(), self._accept)

    def _accept(self) -> None:
        try:
            with no_fork:
                accepted, _ = self._socket.accept()
                not_for_children.add(accepted)
        except BlockingIOError:
            return
        except OSError:
            self._loop.remove_reader(self._socket.fileno())
            self._loop.call_later(ACCEPT_PAUSE_S, self._resume)
            return
        self._accepted.add(accepted)
        adopting = self._loop.create_task(self._loop.connect_accepted_socket(self._protocol, accepted))
        self.adopting.add(adopting)
        adopting.add_done_callback(self.adopting.discard)

    @property
    def has_clients(self) -> bool:
        """Whether another process is connected."""
        return any(accepted.fileno() >= 0 for accepted in self._accepted)

    def close(self) -> None:
        """Hang up on all processes. They make their calls again at the next owner, so nobody waits for them here."""
        if self._socket.fileno() < 0:
            return
        self._unlink()
        self._loop.remove_reader(self._socket.fileno())
        with no_fork:
            self._socket.close()
        for accepted in list(self._accepted):
            with contextlib.suppress(OSError):
                accepted.shutdown(socket.SHUT_RDWR)


class _Dialled(socket.socket):
    """A write to an owner that has ended raises no SIGPIPE, which some programs do not ignore."""

    def send(self, data: Any, flags: int = 0, /) -> int:
        return super().send(data, flags | NO_SIGNAL)

    def sendmsg(self, buffers: Any, /, *_: Any) -> int:
        return super().sendmsg(buffers, (), NO_SIGNAL)


def dial(path: Path) -> socket.socket | None:
    """
    Connect to the owner of a data directory, without waiting; None if none takes a connection now.

    Raises:
        OSError: It is another user's, or this process has no descriptor left.
    """
    connection = _Dialled(socket.AF_UNIX)
    try:
        connection.setblocking(False)
        with _address(path) as address:
            connection.connect(address)
    except OSError as error:
        connection.close()
        if isinstance(error, FileNotFoundError | ConnectionError | BlockingIOError):
            return None
        raise
    return connection


def is_served(path: Path) -> bool:
    """Whether the socket of a data directory takes a connection."""
    with contextlib.suppress(OSError):
        if (connection := dial(path)) is not None:
            connection.close()
            return True
    return False


@contextlib.contextmanager
def _address(path: Path) -> Iterator[str]:
    """A name of the socket in a data directory that is short enough, however long its path is."""
    if len(os.fsencode(path / SOCKET)) <= ADDRESS_BYTES_MAX:
        yield str(path / SOCKET)
    elif DESCRIPTORS.is_dir():
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            yield f"{DESCRIPTORS}/{descriptor}/{SOCKET}"
        finally:
            os.close(descriptor)
    else:
        with tempfile.TemporaryDirectory(prefix="kvorum-", dir="/tmp") as short:  # TMPDIR may be long too
            Path(short, "to").symlink_to(path)
            yield f"{short}/to/{SOCKET}"
