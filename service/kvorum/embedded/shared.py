"""
A directory that several processes have open: one runs the node, and the others are its clients.

Each of those has a thread that waits for the owner's end, and then tries to take over. To calls, watches and leases,
that is the restart of a server (embedded/DESIGN.md).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import threading
import weakref
from concurrent.futures import Future, wait
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import KvorumError, StartupError
from kvorum.embedded import node as embedded
from kvorum.embedded.node import NODE, STOP_S, EmbeddedNode, holder_of, open_embedded
from kvorum.embedded.owner_socket import (
    Claim,
    ClaimedError,
    Held,
    dial,
    has_candidate,
    not_for_children,
    stand_for_owner,
)
from kvorum.storage.data_directory import DirectoryInUseError
from kvorum.storage.layout import LOG, SOCKET
from kvorum.storage.pin import leads_to
from kvorum_idl.clock import monotonic, sleep

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.embedded.owner_process import OwnerProcess

__all__ = ["DirectoryInUseError", "KvorumError", "SharedNode", "open_embedded"]

POLL_S: Final = 0.01
"""How often a process looks for the next owner while there is none."""

DYING_S: Final = 0.25
"""An owner that is killed loses its claim and the lock of its files one after the other, within this time."""

DEFER_S: Final = 2.0
"""How long a process that would need a helper leaves a free directory to one that would own it itself."""


class SharedNode:
    """One user's way to the node of a directory, in whichever process that runs."""

    def __init__(self, directory: str, timeout_s: float, *, own: bool = True, keeps_version: bool = False) -> None:
        """
        Open the directory, or find its owner within the time; without ``own`` a helper process opens it.

        Raises:
            DirectoryInUseError: A process has it that does not share it with this one.
            StartupError: It cannot be used; the text says why.
        """
        self._directory = Path(directory).resolve()
        self._path = self._directory / NODE
        self._timeout_s = timeout_s
        self._own, self._keeps_version = own, keeps_version
        self._left = False
        self._opened: os.stat_result | None = None
        """Of the directory of the log, as this process found it first."""
        self._begin()
        try:
            self._find_owner(DYING_S if os.path.lexists(self._path / SOCKET) else 0.0, timeout_s)
            self._remember_directory()
            if self._node is None:
                self._stand_by_in_thread()
        except BaseException:
            self._let_go()
            self.leave_soon()
            raise

    def _remember_directory(self) -> None:
        """A copy has the same contents, so only the inode tells; an open descriptor keeps its number from reuse."""
        try:
            descriptor = os.open(self._path / LOG, os.O_RDONLY | os.O_DIRECTORY)
        except OSError as error:
            msg = f"cannot open {self._directory}: {error}"
            raise StartupError(msg) from error
        self._forget_directory = weakref.finalize(self, os.close, descriptor)
        self._opened = os.fstat(descriptor)

    def _begin(self) -> None:
        """Know of no owner; a forked child begins like this too."""
        self._process = os.getpid()
        self._node: EmbeddedNode | None = None
        """Set once this process is the owner."""
        self._helper: OwnerProcess | None = None
        self._candidacy: Held | None = None
        self._line: socket.socket | None = None
        """A connection to the owner that carries nothing, and ends with it."""
        self._closing_line = threading.RLock()
        self._standing_by: Future[None] | None = None
        """Done when the thread has ended."""
        self._failure: str | None = None

    def _notice_fork(self) -> None:
        if self._process != os.getpid():
            embedded.leave_to_parent()
            if self._line is not None:
                self._line.close()
            self._begin()

    # --- finding the owner ------------------------------------------------------------------------------------------

    def _find_owner(self, in_use_s: float, claimed_s: float) -> None:
        """Become the owner or connect to it; wait so long for one that does not share, and one that does not listen."""
        began = monotonic()
        while not self._left:
            self._check_directory()
            try:
                if not self._defers(monotonic() - began):
                    self._take_over()
            except ClaimedError:
                if monotonic() - began >= claimed_s:
                    raise StartupError(self.diagnose()) from None
            except DirectoryInUseError:
                if monotonic() - began >= in_use_s:
                    raise
            if self._node is not None or self._dial_line():
                return
            sleep(POLL_S)

    def _defers(self, waited_s: float) -> bool:
        """Whether to leave the directory, for now, to a process that would own it."""
        return not self._can_own() and waited_s < DEFER_S and has_candidate(self._path)

    def decline(self) -> None:
        """Go on as without ``own``."""
        self._own = False

    def _can_own(self) -> bool:
        return self._own and not embedded.is_inherited()

    def _take_over(self) -> None:
        if not self._can_own():
            from kvorum.embedded.owner_process import OwnerProcess, UnsharedError  # noqa: PLC0415 - few programs need it

            self._let_go()
            try:
                self._helper = OwnerProcess(self._directory, keeps_version=self._keeps_version)
            except UnsharedError:
                if embedded.is_inherited():
                    raise
            else:
                return
        node = open_embedded(str(self._directory), Claim.take, keeps_version=self._keeps_version)
        try:
            self._check_directory()  # Safety: before any call can reach the node
        except StartupError:
            node.leave_soon()
            raise
        self._node = node

    def _dial_line(self) -> bool:
        try:
            self._line = dial(self._path)
        except PermissionError:
            msg = f"{self._directory} is open in a process of another user"
            raise DirectoryInUseError(msg, holder_of(self._directory)) from None
        except OSError as error:
            msg = f"cannot connect to {self._path / SOCKET}: {error}"
            raise StartupError(msg) from error
        if self._line is not None:
            not_for_children.add(self._line)
        return self._line is not None

    def _is_there(self) -> bool:
        """Whether the path still leads to the database that was opened: no empty one or copy may take its place."""
        return self._opened is None or leads_to(self._path / LOG, self._opened)

    def _check_directory(self) -> None:
        if not self._is_there():
            msg = f"{self._directory} was deleted or moved while it was open, or replaced by a copy"
            raise StartupError(msg)

    def diagnose(self) -> str | None:
        """What to tell a program whose call has run out of time; None if this process is the owner."""
        if self._node is not None:
            return None
        return (
            f"process {holder_of(self._directory)} owns {self._directory} and does not answer: is it stopped, or does "
            "it hang? A program that makes long calls into C should connect with ?own=false"
        )

    # --- standing by ------------------------------------------------------------------------------------------------

    def _stand_by_in_thread(self) -> None:
        ended: Future[None] = Future()
        threading.Thread(target=self._stand_by, args=[ended], name="kvorum standby", daemon=True).start()
        self._standing_by = ended
        embedded.halted_first.add(self)

    def _stand_by(self, ended: Future[None]) -> None:
        try:
            if self._can_own():
                self._candidacy = stand_for_owner(self._path)
            while not self._left and self._node is None:
                if self._line is None:
                    self._find_owner(self._timeout_s, float("inf"))
                    continue
                with contextlib.suppress(OSError):
                    self._line.setblocking(True)
                    self._line.recv(1)
                self._close_line()
        except Exception as error:  # noqa: BLE001 - every later call fails with the reason
            self._failure = str(error)
        finally:
            if self._candidacy is not None:
                self._candidacy.close()
            self._let_go()
            ended.set_result(None)

    def _close_line(self) -> None:
        with self._closing_line:
            line, self._line = self._line, None
            if line is not None:
                line.close()

    def _let_go(self) -> None:
        self._close_line()
        helper, self._helper = self._helper, None
        if helper is not None:
            helper.stop()

    # --- for the client ---------------------------------------------------------------------------------------------

    async def connect(
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """Connect a client on the running loop, once there is an owner; the caller bounds the time."""
        self._notice_fork()
        if self._node is None and self._standing_by is None and not self._left:
            self._stand_by_in_thread()  # only now: most forked children never use their parent's database
        while self._node is None:
            if self._failure is not None or self._left:
                msg = f"the embedded database has stopped: {self._failure or embedded.ENDING}"
                raise ConnectionRefusedError(msg)
            if self._line is not None and (connection := self._dial()) is not None:
                try:
                    return await asyncio.get_running_loop().create_connection(protocol_factory, sock=connection)
                except BaseException:
                    connection.close()
                    raise
            await asyncio.sleep(POLL_S)
        return await self._node.connect(protocol_factory, host, port)

    def follow_clock(self) -> None:
        """See `EmbeddedNode.follow_clock`; only the owner's clock counts."""
        if self._node is not None:
            self._node.follow_clock()

    def note_write(self) -> None:
        """See `EmbeddedNode.note_write`."""
        if self._node is not None:
            self._node.note_write()

    def read(self, key: bytes) -> bytes | None:
        """See `EmbeddedNode.read`; that works only in the owner's process."""
        if self._node is None or self._process != os.getpid():
            raise LookupError
        return self._node.read(key)

    def read_at(self, keys: Sequence[bytes], version: int | None) -> tuple[list[bytes | None], int]:
        """See `EmbeddedNode.read_at`; that works only in the owner's process."""
        if self._node is None or self._process != os.getpid():
            raise LookupError
        return self._node.read_at(keys, version)

    def _dial(self) -> socket.socket | None:
        connection = dial(self._path)
        if connection is None or self._is_there():
            return connection
        connection.close()
        self._wake_thread()  # which reports the loss
        return None

    async def close(self) -> None:
        """Leave; the last user in the owner's process waits until the directory is free."""
        self._stop_standing_by()
        if self._standing_by is not None:
            await asyncio.shield(asyncio.wrap_future(self._standing_by))
        self._forget_directory()
        if self._node is not None:
            await self._node.close()

    def leave_soon(self) -> None:
        """Leave without waiting, from any thread; the garbage collector may call it."""

        def leave(_: object = None) -> None:
            if self._node is not None:
                self._node.leave_soon()

        self._stop_standing_by()
        if self._standing_by is None:
            leave()
        else:
            self._standing_by.add_done_callback(leave)

    def halt(self) -> None:
        """Take over no more, as the program ends."""
        self._stop_standing_by()
        if self._standing_by is not None:
            wait((self._standing_by,), STOP_S)

    def _stop_standing_by(self) -> None:
        self._notice_fork()
        self._left = True
        self._wake_thread()

    def _wake_thread(self) -> None:
        with self._closing_line, contextlib.suppress(OSError):
            if self._line is not None:
                self._line.shutdown(socket.SHUT_RDWR)
