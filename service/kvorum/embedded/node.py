"""
A node inside somebody's program: the whole engine, without ports, on a thread of its own.

Clients connect through pairs of sockets, so they get the same answers as from a cluster. Everybody in the process who
opens the same directory shares one node; other processes reach it as `kvorum.embedded.shared` says.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import logging
import os
import shutil
import signal
import socket
import sys
import tempfile
import threading
import traceback
import weakref
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn, Protocol, cast

import structlog
import uvloop

from kvorum.app.descriptors import DESCRIPTORS_MAX
from kvorum.app.node import Node
from kvorum.config.settings import Cluster, Database, Expiry, Mvcc, Settings
from kvorum.config.sources import build_sections, read_environment
from kvorum.core.cluster_version import FLOOR
from kvorum.core.errors import KvorumError, StartupError, StorageFailedError
from kvorum.core.limits import KEY_BYTES_MAX, RESPONSE_BYTES_MAX
from kvorum.embedded.owner_socket import Claim, Listener, close_inherited, is_served, no_fork, not_for_children
from kvorum.embedded.travel import Travel
from kvorum.statemachine.rows.layout import STATE_KEY, unpack_state
from kvorum.storage.data_directory import DirectoryInUseError, is_data_directory
from kvorum.storage.layout import LOCK, LOG
from kvorum.storage.pin import explained
from kvorum_idl.descriptors import making_own_pipes

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from structlog.typing import EventDict


NODE: Final = "node_0"
"""The data directory, inside the one that a URL names."""

IN_MEMORY: Final = "in-memory"
"""A file beside the socket of a database in memory. It keeps other processes from starting an empty node there."""

STOP_S: Final = 10.0
"""How long a program that ends waits for its node."""

CLOSE_S: Final = 20.0
"""How long a node may take to stop in order. Then it is halted: the log has everything that was acknowledged."""

ENDING: Final = "the program is ending; register exit handlers after importing kvorum"


def _to_program(_logger: object, level: str, event: EventDict) -> NoReturn:
    """Give a line to the program's structlog, or to standard error: a library must not print on standard output."""
    target = structlog.get_logger("kvorum") if structlog.is_configured() else None
    getattr(target or structlog.wrap_logger(structlog.PrintLogger(sys.stderr)), level)(**event)
    raise structlog.DropEvent


_log: Final = structlog.wrap_logger(
    structlog.ReturnLogger(), [_to_program], structlog.make_filtering_bound_logger(logging.WARNING), dict
).bind()
"""Takes warnings and errors alone. The configuration of structlog belongs to the program."""

_OF_STORE: Final = tuple(
    f"KVORUM_{section}__" for section in ("CACHE", "LIMITS", "MVCC", "QUOTA", "ROCKSDB", "SESSIONS", "WAL")
)
"""Variables that a user could expect to work without a server too."""


def _from_environment() -> tuple[Cluster, Expiry, Mvcc]:
    """What the environment may set here; its other variables may be meant for a server."""
    heeded = ("KVORUM_EXPIRY__", "KVORUM_MVCC__ERASE_AFTER_SECONDS", "KVORUM_CLUSTER__VERSION_MAX")
    ours = [name for name in os.environ if name.startswith("KVORUM_")]
    variables = {name: os.environ[name] for name in ours if name.startswith(heeded)}
    warnings: list[str] = []
    if ignored := sorted(name for name in ours if name.startswith(_OF_STORE) and name not in variables):
        warnings.append(f"file: and memory: databases ignore {', '.join(ignored)}")
    sections = build_sections(read_environment(variables), warnings)
    for warning in warnings:
        _log.warning(warning)
    return cast("Cluster", sections["cluster"]), cast("Expiry", sections["expiry"]), cast("Mvcc", sections["mvcc"])


class _Executor(ThreadPoolExecutor):
    """Python takes no more work for threads once the main one has ended, but the node may have to flush or stop."""

    def submit[**P, T](self, work: Callable[P, T], /, *arguments: P.args, **options: P.kwargs) -> Future[T]:
        try:
            return super().submit(work, *arguments, **options)
        except RuntimeError:
            done: Future[T] = Future()
        try:
            done.set_result(work(*arguments, **options))
        except Exception as error:  # noqa: BLE001 - belongs to whoever waits for it
            done.set_exception(error)
        return done


def _is_of_the_store(error: Exception) -> bool:
    """False for what a signal handler has raised. The type does not tell: the engine raises a bare Exception too."""
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    return str(frame.f_globals.get("__name__")).startswith("kvorum.")


def _first_values(node: Node, keys: Sequence[bytes]) -> list[bytes | None]:
    """The newest values of as many keys as fit into a reply, and of at least one."""
    get, room = node.executor.get, RESPONSE_BYTES_MAX
    values: list[bytes | None] = []
    for key in keys:
        if value := get(b"", key):
            room -= len(value)
            if room < 0 and values:
                break
        values.append(value)
    return values


def _last_written_ms(node: Node) -> int:
    """The date of the newest entry that has one, or 0. Each opening appends a few that have none."""
    last = node.log.recovered.last_index
    indexes = range(last, max(node.log.first_index - 1, last - 16), -1)
    times = (node.log.read(index, index, 1)[0].time_ms for index in indexes)
    return next(filter(None, times), node.executor.lifetimes.clock_at_ms)


class EmbeddedNode:
    """One node on a thread of its own; `open_embedded` makes or finds it."""

    def __init__(
        self, directory: Path | None, claim: Claim | None, *, in_memory: bool, keeps_version: bool = False
    ) -> None:
        self.directory = directory
        self._claim = claim
        self._listener: Listener | None = None
        self._in_memory, self._keeps_version = in_memory, keeps_version
        with making_own_pipes():
            self._loop = uvloop.new_event_loop()
        self._loop.set_default_executor(_Executor(thread_name_prefix="kvorum"))
        self._loop.set_exception_handler(self._unhandled)
        self._failure: BaseException | None = None
        self._node: Node | None = None
        self._opened: Future[None] = Future()
        self._ended: Future[None] = Future()
        """Done when the directory is free again."""
        self._users = 1
        self._counting = threading.Lock()
        self._stopping: asyncio.Task[None] | None = None
        self._halted = False
        self._unaccepted: set[socket.socket] = set()
        self._adopting: set[asyncio.Task[object]] = set()
        self._travel = Travel()

    @property
    def is_shared(self) -> bool:
        """Whether other processes can connect to it."""
        return self._listener is not None

    def start(self) -> None:
        """Open the directory and begin to serve one user; raises what keeps it from doing so."""
        try:
            threading.Thread(target=self._run, name="kvorum", daemon=True).start()
            self._opened.result()
        except BaseException:  # perhaps Ctrl-C: then it opens for nobody
            self._opened.add_done_callback(lambda _: self.leave_soon())
            raise

    def join(self) -> bool:
        """Become one more user. If the node stops or has failed, wait until it has ended, and return False."""
        wait((self._opened,))
        with self._counting:
            if self._users and self._failure is None:
                self._users += 1
                return True
        self._ended.result()
        return False

    def end_if_lost(self) -> None:
        """If its directory was deleted, moved or replaced, stop now and wait for that; it may not have noticed yet."""
        if self._node is not None and self._opened.done() and self._serves():
            try:
                self._node.files.check()
            except StorageFailedError as error:
                self._fail(error)
                wait((self._ended,), STOP_S)

    def _run(self) -> None:
        _nodes[self.directory or self] = self
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])  # a client that is gone must not end the program
        try:
            self._serve()
        except BaseException as error:  # noqa: BLE001 - belongs to whoever waits for it
            self._failure = self._failure or error
        try:
            self._stop_sharing()
            if self._failure is not None and self._node is not None:
                with contextlib.suppress(KvorumError):  # the first failure was reported
                    self._node.halt()  # so that the directory can be opened again
            self._loop.close()
        finally:
            self._release_directory()
            self._ended.set_result(None)
            for connection in list(self._unaccepted):
                connection.close()
            if not self._opened.done():
                self._opened.set_exception(self._failure)

    def _release_directory(self) -> None:
        if self._in_memory and self.directory is not None:
            shutil.rmtree(self.directory, ignore_errors=True)
        if self._claim is not None:
            self._claim.close()
        del _nodes[self.directory or self]

    def _serve(self) -> None:
        asyncio.set_event_loop(self._loop)
        cluster, expiry, mvcc = _from_environment()
        base = self.directory or Path()  # a node in memory never looks at it
        settings = Settings(
            cluster=Cluster(version_max=FLOOR) if self._keeps_version else cluster,
            database=Database(base_path=str(base), reserve_bytes=0),
            expiry=expiry,
            mvcc=mvcc,
            data_directory=base / NODE,
        )
        # The limit on open files is the program's, and all clients are trusted.
        node = self._node = Node(
            settings,
            self._loop,
            self._fail,
            logger=_log,
            descriptors=DESCRIPTORS_MAX,
            embedded=True,
            in_memory=self._in_memory,
            wall_ms=self._travel.now_ms,
        )
        self._travel.begin(lambda: _last_written_ms(node), lambda: bool(node.executor.lifetimes.deadlines))
        self._loop.run_until_complete(self._node.start(listen=False))
        if self._claim is not None:
            try:
                route = base / NODE if self._in_memory else node.directory.pin.route(base / NODE)
                self._listener = Listener(route, self._claim, self._loop, node.server.connection)
            except OSError:  # some file systems hold no sockets: other processes are refused at once
                self._claim.close()
        self._opened.set_result(None)
        self._loop.run_forever()

    def _fail(self, error: BaseException) -> None:
        """What ends a server must not end somebody's program: every later call fails with the reason."""
        if self._failure is None:
            self._failure = error
            _log.critical("the embedded database stops", reason=explained(str(error)))
        self._soon(self._hang_up)

    def _unhandled(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """After a callback that failed, the node might serve on without its timers, and nothing would end any more."""
        if "handle" in context and "exception" in context:
            self._fail(context["exception"])
        else:
            loop.default_exception_handler(context)

    def _hang_up(self) -> None:
        """End the calls under way, which else would wait for their timeouts, and then the loop."""
        self._stop_sharing()
        if self._node is not None:
            self._node.server.abort()
        self._loop.call_soon(self._hang_up if self._is_adopting() else self._loop.stop)

    def _soon(self, function: Callable[[], object]) -> None:
        """Call a function in the node's thread, unless that has ended."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(function)

    async def connect(
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str,  # noqa: ARG002 - the shape of `kvorum_client.Connector`
        port: int,  # noqa: ARG002
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """Connect a client on the running loop."""
        if self._failure is not None or self._ended.done():
            msg = f"the embedded database has stopped: {self._failure or ENDING}"
            raise ConnectionRefusedError(msg)
        ours, theirs = socket.socketpair()
        not_for_children.add(theirs)
        self._unaccepted.add(theirs)
        self._soon(lambda: self._accept(theirs))
        if self._ended.done():
            theirs.close()
        try:
            return await asyncio.get_running_loop().create_connection(protocol_factory, sock=ours)
        except BaseException:
            ours.close()
            raise

    def _accept(self, connection: socket.socket) -> None:
        if self._node is not None and self._serves():
            self._unaccepted.remove(connection)
            task = self._loop.create_task(self._loop.connect_accepted_socket(self._node.server.connection, connection))
            self._adopting.add(task)
            task.add_done_callback(self._adopting.discard)

    def _is_adopting(self) -> bool:
        """Whether connections are being given to the loop, which must not stop before; that takes a few turns."""
        return bool(self._adopting or (self._listener is not None and self._listener.adopting))

    def follow_clock(self) -> None:
        """The program makes a call: go along with its clock, if a test has patched that."""
        self._travel.follow()

    def note_write(self) -> None:
        """A write has ended while the program's clock may be patched."""
        self._travel.note_write()

    def read(self, key: bytes) -> bytes | None:
        """
        Newest value of a key of the default family, in the calling thread.

        A write is in the store, whole, before it is acknowledged; so this is as linearizable as a read of the node.

        Raises:
            LookupError: Only the node can answer now, or say why nobody can.
        """
        node = self._node
        assert node is not None, "it was opened"
        self._travel.follow()
        if 0 < len(key) <= KEY_BYTES_MAX and self._may_read(node):
            try:
                return node.executor.get(b"", key)
            except Exception as error:
                # The engine is closed by now, or has failed; or a large value was swept between its two rows.
                if not _is_of_the_store(error):
                    raise
        raise LookupError

    def read_at(self, keys: Sequence[bytes], version: int | None) -> tuple[list[bytes | None], int]:
        """
        Do `read` for some keys at one moment: give their values, and the version that they are of.

        Like the node, it gives only the first values if they fill a reply.

        Raises:
            LookupError: As for `read`; or the newest version is not the one asked for, or has changed meanwhile.
        """
        node = self._node
        assert node is not None, "it was opened"
        self._travel.follow()
        applied = node.executor.applied_index
        is_valid = version in {None, applied} and all(keys) and max(map(len, keys)) <= KEY_BYTES_MAX
        if is_valid and self._may_read(node):
            try:
                values = _first_values(node, keys)
                # Safety: the engine has a group of writes before the executor counts it, so ask the engine.
                state = node.engine.get(STATE_KEY)
            except Exception as error:
                if not _is_of_the_store(error):
                    raise
            else:
                if state is not None and unpack_state(state).applied_index == applied:
                    return values, applied
        raise LookupError

    def _may_read(self, node: Node) -> bool:
        return not node.executor.access.closed and self._serves() and node.consensus.timekeeper.is_still_current()

    def _serves(self) -> bool:
        return bool(self._users) and self._failure is None and not self._halted

    async def close(self) -> None:
        """Leave the node; whoever leaves last waits until it has stopped."""
        was_healthy = self._failure is None
        if self._leave():
            await asyncio.shield(asyncio.wrap_future(self._ended))
            if was_healthy and self._failure is not None:
                raise self._failure

    def leave_soon(self) -> None:
        """Leave the node, from any thread. It takes no lock, so the garbage collector may call it."""
        self._soon(self._leave)

    def _leave(self) -> bool:
        """Count one user less; whether that was the last."""

        def stop() -> None:
            if not self._halted and self._failure is None:  # else its loop is ending, and would never run the task
                self._stopping = asyncio.create_task(self._stop())

        with self._counting:
            self._users -= 1
            if self._users:
                return False
        self._soon(stop)
        return True

    async def _stop(self) -> None:
        assert self._node is not None, "it was opened"
        try:
            self._stop_sharing()
            while self._is_adopting():  # noqa: ASYNC110 - it takes a few turns of the loop
                await asyncio.sleep(0)
            try:
                await asyncio.wait_for(self._node.stop(), CLOSE_S)
            except TimeoutError:
                _log.warning("the embedded database did not stop in time, and is halted; no write is lost")
                self._node.halt()
        except Exception as error:  # noqa: BLE001 - `close` raises it, once the files are closed
            self._fail(error)
        else:
            self._loop.stop()

    def _stop_sharing(self) -> None:
        if self._node is not None and self._listener is not None:
            self._node.is_awaited |= self._listener.has_clients
            self._listener.close()
            self._node.server.abort()

    def halt(self) -> None:
        """Stop at the end of the program: the log has everything that was acknowledged."""

        def close() -> None:
            assert self._node is not None, "it was opened"
            if self._stopping is not None:
                return
            self._halted = True
            self._stop_sharing()
            if self._is_adopting():
                self._loop.call_soon(close)
                return
            try:
                self._node.halt()
            finally:
                self._loop.stop()

        self._soon(close)
        wait((self._ended,), STOP_S)

    def abandon(self) -> None:
        """
        Leave everything to the parent process, after a fork.

        RocksDB has lost its threads here, so closing it could hang or write. One reference too many keeps Python from
        doing that at exit.
        """
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))
        if self._node is not None:
            self._node.directory.close()  # the lock stays with the parent, and does not outlive it here


class _Halting(Protocol):
    def halt(self) -> None: ...


halted_first: Final[weakref.WeakSet[_Halting]] = weakref.WeakSet()
"""Those who might open a node while the program ends."""
_process = os.getpid()
_lock = threading.Lock()
"""Held while a node is looked for or opened."""
_nodes: dict[Path | EmbeddedNode, EmbeddedNode] = {}
"""Each is listed by its own thread, for as long as it may hold its directory."""
_used = False
"""Whether this process or the one it was forked from has opened any with RocksDB."""
_inherited = False
"""Whether that was the one it was forked from."""


def is_inherited() -> bool:
    """Whether this process was forked from one that had used RocksDB, and so cannot use it."""
    leave_to_parent()
    return _inherited


def open_embedded(
    directory: str | None, claim: Callable[[Path], Claim | None] | None = None, *, keeps_version: bool = False
) -> EmbeddedNode:
    """
    Start the node of a directory, or join the one that this process has started; None: in memory, gone at exit.

    With a way to ``claim`` its data directory, the node serves other processes too.

    Raises:
        ClaimedError: Another process has the claim.
        DirectoryInUseError: Another process has it open, or this one shares what it now wants for itself.
        StartupError: It cannot be used; the text says why.
    """
    leave_to_parent()
    if directory is None:
        return _open_in_memory(claim)
    return _open_directory(directory, claim, keeps_version=keeps_version)


def _open_directory(
    directory: str, claim: Callable[[Path], Claim | None] | None, *, keeps_version: bool
) -> EmbeddedNode:
    global _used  # noqa: PLW0603 - a fact about the process
    if _inherited:
        msg = (
            "this process was forked from one that had used a file: database, and RocksDB does not survive that: "
            "open it only after the fork, start processes with the method spawn, or use file: without exclusive=true"
        )
        raise StartupError(msg)
    path = Path(directory).resolve()
    refuse_data_directory(path)
    with _lock:
        for other in list(_nodes.values()):
            other.end_if_lost()
        node = _nodes.get(path)
        if node is None or not node.join():
            if claim is None and is_served(path / NODE):
                msg = f"another process shares {path} with others"
                raise DirectoryInUseError(msg, holder_of(path))
            node = EmbeddedNode(path, _claim_files(path, claim), in_memory=False, keeps_version=keeps_version)
            _used = True
            node.start()
        elif claim is None and node.is_shared:
            node.leave_soon()
            msg = f"this process shares {path} with others"
            raise DirectoryInUseError(msg, str(os.getpid()))
        return node


def _claim_files(path: Path, claim: Callable[[Path], Claim | None] | None) -> Claim | None:
    claimed = None if claim is None else claim(path / NODE)
    if (path / NODE / IN_MEMORY).exists():
        if claimed is not None:
            claimed.close()
        msg = f"{path} led to a database in memory, which has ended with its process"
        raise StartupError(msg)
    return claimed


def data_directories() -> set[Path]:
    """The data directories of this process's nodes. A worker does not count their files as the program's."""
    return {(node.directory / NODE).resolve() for node in [*_nodes.values()] if node.directory}


def holder_of(directory: Path) -> str:
    """The id of the process that has opened a directory last."""
    try:
        return (directory / NODE / LOCK).read_text().strip() or "unknown"
    except OSError:
        return "unknown"


def refuse_data_directory(path: Path) -> None:
    """Raise StartupError if a URL names the data directory itself: a second one would be made inside it."""
    if is_data_directory(path):
        msg = (
            f"{path} is the data directory of a node. If a file: URL made it, name the directory above it; if a server "
            "did, connect to that with kvorum://"
        )
        raise StartupError(msg)


def _open_in_memory(claim: Callable[[Path], Claim | None] | None) -> EmbeddedNode:
    """Only a node that serves other processes has a directory, for its socket."""
    directory, claimed = None, None
    if claim is not None:
        directory = Path(tempfile.mkdtemp(prefix="kvorum-")).resolve()
        claimed = claim(directory / NODE)
        (directory / NODE / LOG).mkdir()
        (directory / NODE / IN_MEMORY).touch()
    node = EmbeddedNode(directory, claimed, in_memory=True)
    with _lock:
        node.start()
    return node


def halt_all() -> None:
    """Stop every node; the package calls this at the end of the program."""
    leave_to_parent()
    for user in list(halted_first):
        user.halt()
    for node in list(_nodes.values()):
        node.halt()


def leave_to_parent() -> None:
    """
    Have a child process leave its parent's nodes alone, whose threads it does not have.

    RocksDB's destructors would run at exit, and crash; so the process ends before them, with the same status. Only
    the first call after a fork does anything, and servers written in C fork without making it.
    """
    global _inherited, _process  # noqa: PLW0603 - facts about the process
    if _process == os.getpid():
        return
    _process = os.getpid()
    close_inherited()
    for node in _nodes.values():
        node.abandon()
    _nodes.clear()
    if not _used:
        return
    _inherited = True
    libc = ctypes.CDLL(None)
    if hasattr(libc, "on_exit"):
        libc.on_exit(libc._exit, None)  # noqa: SLF001 - the C function of that name


# Nobody may be half open during a fork: the child would keep the lock of a directory that it knows nothing of.
for _held in (no_fork, _lock):  # taken in reverse order
    os.register_at_fork(before=_held.acquire, after_in_parent=_held.release, after_in_child=_held.release)
os.register_at_fork(after_in_child=leave_to_parent)
