"""A database without a server: a node of the service, without ports, in this process or another one of the user."""

from __future__ import annotations

import asyncio
import functools
import sys
import threading
import weakref
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, NoReturn, Protocol, cast

from kvorum_client._base import beside_gevent
from kvorum_client._base.cleaning_up import finish
from kvorum_client._base.inline import here
from kvorum_client._calls.batches import PAGE_KEYS
from kvorum_client._calls.calls import NOTHING_NEW
from kvorum_client._calls.direct import DirectCaller
from kvorum_client._connections.tokens import Token
from kvorum_client.database.opening.owned import OwnedClient
from kvorum_client.errors import DatabaseFailedError, DatabaseInUseError, KvorumError
from kvorum_idl.clock import may_be_patched
from kvorum_idl.extras import EXTRAS, advice
from kvorum_idl.methods import CallKind

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Sequence
    from types import ModuleType

    from kvorum_client._base.arguments import Data
    from kvorum_client._calls.calls import Caller
    from kvorum_client.database.opening.url import Address
    from kvorum_client.observer import Observer

ENDPOINT = "embedded:1"
"""What the client calls the node; nothing listens there."""

_IN_MEMORY = "node_0/in-memory"
"""Marks the directory of `open_shared_memory`, which has only a socket."""

KEYS_ON_LOOP_MAX = 128
"""A task reads so many keys from the store by itself. More would hold up its event loop."""


def is_thread_of_node() -> bool:
    """Whether an embedded node needs the calling thread; a program's code gets there only as a finalizer."""
    thread = threading.current_thread()
    if thread.name not in {"kvorum", "kvorum-log", "kvorum standby"}:
        return False
    runs = getattr(thread, "_target", None)  # a program may give a thread of its own such a name
    return str(getattr(runs, "__module__", "")).startswith("kvorum.")


class EmbeddedNode(Protocol):
    """`kvorum.embedded.node.EmbeddedNode` or `kvorum.embedded.shared.SharedNode`, as far as the client needs it."""

    async def connect(
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """Open a connection to it; raises ConnectionRefusedError if it has failed."""
        ...

    def follow_clock(self) -> None:
        """Go along with the program's clock, if a test has patched that."""
        ...

    def note_write(self) -> None:
        """A write has ended while the program's clock may be patched."""
        ...

    def read(self, key: bytes) -> bytes | None:
        """Newest value of a key, in the calling thread; raises LookupError if the node has to be asked."""
        ...

    def read_at(self, keys: Sequence[bytes], version: int | None) -> tuple[list[bytes | None], int]:
        """The same for some keys, or the first of them, with their version if that is this one; None is any."""
        ...

    async def close(self) -> None:
        """Leave it; the last one who does stops it."""
        ...

    def leave_soon(self) -> None:
        """Leave it without waiting for anything."""
        ...


_may_own = True
_shared: weakref.WeakSet[Any] = weakref.WeakSet()


def never_own() -> None:
    """Make this process use all directories as with ``?own=false``, also those that it has open as a client."""
    global _may_own  # noqa: PLW0603 - a fact about the process
    _may_own = False
    for node in _shared:
        node.decline()


def embedded_client(address: Address, observer: Observer | None) -> EmbeddedClient:
    """The client of a ``file:`` or ``memory:`` URL; raises what `open_embedded` does."""
    if address.directory is None or address.exclusive:
        node = open_embedded(address.directory, keeps_version=address.keeps_version)
        return EmbeddedClient(node, timeout_s=address.timeout_s, observer=observer)
    how = {"own": address.own and _may_own, "keeps_version": address.keeps_version}
    node = _open(address.directory, lambda service: service.SharedNode(address.directory, address.timeout_s, **how))
    _shared.add(node)
    return _SharedClient(node, timeout_s=address.timeout_s, observer=observer)


def open_embedded(directory: str | None, *, keeps_version: bool = False) -> EmbeddedNode:
    """
    Start the node of a directory for this process alone, or join it; None keeps it in memory.

    Raises:
        ImportError: An extra is missing.
        DatabaseInUseError: Another process uses the directory.
        KvorumError: It cannot be opened; the text says why.
    """
    return _open(directory, lambda service: service.open_embedded(directory, keeps_version=keeps_version))


def open_shared_memory() -> str:
    """Start a node in memory that ends with this process; returns a URL by which other processes reach it too."""
    node: Any = _open(None, lambda service: service.open_embedded(None, service.Claim.take))
    return str(node.directory.as_uri())


def load_service(directory: str | None) -> ModuleType:
    """Import what opens a directory, or memory; raises ImportError that says what to install."""
    if directory is None or Path(directory, _IN_MEMORY).exists():
        lack = advice("memory:", EXTRAS["memory"], "memory")
    else:
        lack = advice("file:", (*EXTRAS["memory"], "rocksdict"), "server")
    if lack:
        raise ModuleNotFoundError(lack)
    return import_module("kvorum.embedded.shared")  # by name: the client never imports the service


def _open(directory: str | None, opener: Callable[[ModuleType], object]) -> EmbeddedNode:
    if sys.platform == "win32":
        msg = "file: and memory: need Linux or macOS: connect to a server with kvorum://"
        raise KvorumError(msg)
    if beside_gevent.is_patched():
        msg = (
            "gevent has patched the threads that a database in this process needs: start kvorum serve, and connect to "
            "kvorum://localhost"
        )
        raise KvorumError(msg)
    module = load_service(directory)
    try:
        return cast("EmbeddedNode", opener(module))
    except module.DirectoryInUseError as error:
        msg = (
            f"process {error.holder} has opened {directory}. Programs of one user share a directory from kvorum 0.3 "
            "on, unless one says exclusive=true. If that process is a server (kvorum serve), connect with kvorum://"
        )
        raise DatabaseInUseError(msg) from None
    except module.KvorumError as error:  # also of a full or broken disk
        raise KvorumError(str(error)) from None


class _Found(NamedTuple):
    """The fields of a node's reply that a read of one key needs."""

    found: bool
    value: bytes | None
    read_version: int


class _Results(NamedTuple):
    """The same for several keys."""

    results: list[_Found]
    read_version: int


def _are_few_values(fields: dict[str, Any]) -> bool:
    """Whether a getMany asks for plain values, and the caller may read that many."""
    is_plain = not (fields.get("keys_only") or fields.get("with_ttl") or fields.get("with_sizes"))
    is_few = 0 < len(fields["keys"]) <= (KEYS_ON_LOOP_MAX if here.host is None else PAGE_KEYS)
    return is_plain and is_few and fields.get("consistency") in {None, "read_index"}


class _StoreCaller(DirectCaller):
    """Has the store answer a read of single keys, if the store is in this process and at that version."""

    def __init__(self, node: EmbeddedNode, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._node = node
        self.holds_up_node = is_thread_of_node
        self.reads_store = self._observer is None

    def call(self, name: str, fields: dict[str, object], **options: Any) -> Coroutine[Any, Any, Any]:
        """See `Caller.call`."""
        if name != "renewLease":  # a timer of the client, which must not use up a test's ticks
            self._node.follow_clock()
        if name == "getMany":
            is_for_store = _are_few_values(fields)
        else:
            is_for_store = name == "snapshotGet" or (name == "get" and fields.get("consistency") == "read_index")
        if is_for_store and not fields.get("column_family") and self.reads_store:
            return self._read(name, fields, options)
        if self._methods[name][1] is CallKind.WRITE and may_be_patched():
            return self._write_under_patch(name, fields, options)
        return super().call(name, fields, **options)

    async def _write_under_patch(self, name: str, fields: dict[str, object], options: dict[str, Any]) -> Any:
        try:
            return await super().call(name, fields, **options)
        finally:
            self._node.note_write()

    async def _read(self, name: str, fields: dict[str, Any], options: dict[str, Any]) -> Any:
        if here.host is None:
            await asyncio.sleep(0)  # as in `EmbeddedClient.get`
        self.check_process()
        if self.takes_calls:
            keys = fields["keys"] if name == "getMany" else (fields["key"],)
            try:
                values, version = self._node.read_at(keys, fields.get("read_version"))
            except LookupError as error:
                if type(error) is not LookupError:  # that of a signal handler
                    raise
            else:
                if name not in NOTHING_NEW:
                    self.news += 1
                found = [_Found(value is not None, value, version) for value in values]
                return _Results(found, version) if name == "getMany" else found[0]
        return await super().call(name, fields, **options)


class EmbeddedClient(OwnedClient):
    """A client of one embedded node, which ends with it."""

    def __init__(self, node: EmbeddedNode, *, timeout_s: float, observer: Observer | None = None) -> None:
        self._node = node
        self._observed = observer is not None
        self._leave = self._when_dropped(node.leave_soon)
        connector = functools.partial(_connect, node)
        super().__init__([ENDPOINT], timeout_s=timeout_s, connector=connector, token=Token(), observer=observer)

    def _new_caller(self, *arguments: Any, **options: Any) -> DirectCaller:
        return _StoreCaller(self._node, *arguments, **options)

    async def get(self, key: Data, *, max_age_s: float | None = None, **options: Any) -> bytes | None:
        """See `KvorumClient.get`. Where the store is in this process, the caller reads it."""
        if max_age_s is None and not options and type(key) is bytes and not self._observed:
            if here.host is None:
                await asyncio.sleep(0)  # a task that asks in a loop must not keep the others from running
            if (value := self.from_store(key)) is not False:
                return value
        return await super().get(key, max_age_s=max_age_s, **options)

    def from_store(self, key: bytes) -> bytes | Literal[False] | None:
        """Do `get` in the calling thread, without a request; False if the node has to be asked."""
        if self._observed or not self.caller.takes_calls:
            return False
        try:
            value = self._node.read(key)
        except LookupError as error:
            if type(error) is not LookupError:  # that of a signal handler
                raise
            return False
        self.caller.news += 1
        return value

    async def close(self) -> None:
        """Close the connections, then the node. Others in this process may share it, so it is left only once."""
        await finish(asyncio.create_task(self._close()))

    async def _close(self) -> None:
        await super().close()
        if self._leave.detach():
            await self._node.close()

    def reopen(self) -> None:
        """In a forked child: the node stays with the parent, so every call is refused."""
        self._leave.detach()
        self.caller = cast("Caller", _OfTheParent())


class _SharedClient(EmbeddedClient):
    """A client of whichever process owns a directory; like that of a cluster, it goes on in a forked child."""

    def _open(self) -> None:
        super()._open()
        self.caller.diagnose = cast("Any", self._node).diagnose

    def reopen(self) -> None:
        OwnedClient.reopen(self)


async def _connect(
    node: EmbeddedNode, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
    try:
        return await node.connect(protocol_factory, host, port)
    except ConnectionRefusedError as problem:  # unlike a server, it does not come back
        raise DatabaseFailedError(str(problem)) from None


class _OfTheParent:
    """Stands for the connections in a forked child, where the node does not run."""

    async def close(self) -> None:
        """There is nothing to close."""

    def __getattr__(self, name: str) -> NoReturn:
        msg = (
            "a memory: or exclusive file: database stays with the process that opened it, and cannot connect again "
            "after the fork: for several processes, use file: without exclusive=true"
        )
        raise RuntimeError(msg)
