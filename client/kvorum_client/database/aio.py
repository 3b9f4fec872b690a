"""`AsyncDatabase`: any key and any value, on one event loop."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from typing import TYPE_CHECKING, Any, Self, TypeVar

from kvorum_client.arguments import check_seconds
from kvorum_client.database.changes import AsyncChanges
from kvorum_client.database.codecs import codec_named, decode_pair, decode_value
from kvorum_client.database.embedded import EmbeddedClient, open_embedded
from kvorum_client.database.leases import AsyncLease, AsyncLock
from kvorum_client.database.owned import OwnedClient
from kvorum_client.database.pending import to_await
from kvorum_client.database.url import parse
from kvorum_client.errors import ConflictError
from kvorum_client.subspace import Key, Subspace
from kvorum_client.tokens import Token

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable
    from types import TracebackType

    from kvorum_client.client import KvorumClient
    from kvorum_client.database.codecs import Codec
    from kvorum_client.database.url import Address
    from kvorum_client.observer import Observer
    from kvorum_client.transaction import Transaction as ClientTransaction

T = TypeVar("T")


def connect_async(url: str | None = None, *, observer: Observer | None = None) -> AsyncDatabase:
    """
    Open a database for asyncio; nothing is sent before the first call. `connect` says what a URL may be.

    ::

        async with kvorum.connect_async("kvorum://localhost/app") as db:
            await db.set("greeting", "hello")
    """
    address = parse(url)
    if address.tls is not None:
        try:
            address.tls.context()
        except OSError as problem:  # else every call would end as if the cluster were down
            raise ValueError(str(problem)) from None
    return open_database(address, observer=observer)


def open_database(
    address: Address, *, observer: Observer | None = None, on_wait: Callable[[str], None] | None = None
) -> AsyncDatabase:
    """Do what `connect_async` does for a URL that was read already; ``on_wait`` is as for `KvorumClient`."""
    codec = codec_named(address.values)
    if address.endpoints:
        client = OwnedClient(
            address.endpoints,
            timeout_s=address.timeout_s,
            consistency=address.consistency,
            max_age_s=address.max_age_s,
            strategy=address.strategy,
            tls=address.tls,
            token=Token(file=address.token_file) if address.token_file else None,
            on_wait=on_wait,
            observer=observer,
        )
    else:
        client = EmbeddedClient(open_embedded(address.directory), timeout_s=address.timeout_s, observer=observer)
    return AsyncDatabase(client, Subspace(address.path), codec)


class AsyncDatabase:
    """
    Keys and values of one part of a cluster.

    A key is a string, a number, or a tuple of such things, and sorts as that: ``("user", 42)`` stands before
    ``("user", 100)``. ``db / "user"`` is the part whose keys begin with ``"user"``; a program can be given that alone.

    Args:
        client: Makes the calls, in bytes; use it for what is not here.
        space: Where the keys are.
        codec: How values become bytes.
    """

    def __init__(self, client: KvorumClient, space: Subspace, codec: Codec) -> None:
        self.client = client
        self.space = space
        self.codec = codec

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections; also those of the database of which this is a part."""
        await self.client.close()

    def __truediv__(self, part: Key) -> AsyncDatabase:
        """The part whose keys begin like this."""
        return AsyncDatabase(self.client, self.space / part, self.codec)

    # --- single keys --------------------------------------------------------------------------------------------------

    async def get(self, key: Key, default: Any = None, *, max_age: float | None = None) -> Any:
        """
        Value of a key; ``default`` if there is none.

        It shows every write that was acknowledged before the call, by any client. With ``max_age`` it may lack those of
        the last so many seconds, but none that this database has made or shown: it never goes back in time. Any node
        can answer that, so more nodes answer more reads; see ``strategy`` in `connect`.
        """
        found = await self.client.get(self.space.pack(key), max_age_s=max_age)
        return default if found is None else decode_value(self.codec, key, found)

    async def set(self, key: Key, value: Any, *, ttl: float | None = None, lease: AsyncLease | None = None) -> None:
        """
        Write a key; returns once a majority of the nodes has it on disk.

        Args:
            key: Where.
            value: What.
            ttl: Seconds after which the key is deleted, unless it was written again.
            lease: Delete the key when this ends, unless it was written again.
        """
        await self.client.set(self.space.pack(key), self.codec.encode(value), ttl_s=ttl, lease=id_of(lease))

    async def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        await self.client.delete(self.space.pack(key))

    async def add(self, key: Key, amount: int = 1) -> None:
        """
        Add to an integer; nobody who counts at the same time has to start again. A missing key counts as 0.

        Raises:
            TypeError: The key holds something else.
        """

        async def added(tr: AsyncTransaction) -> None:
            tr.add(key, amount)

        await self.run(added)

    # --- many keys ----------------------------------------------------------------------------------------------------

    async def items(
        self, start: Key = (), *, limit: int | None = None, reverse: bool = False, max_age: float | None = None
    ) -> AsyncGenerator[tuple[Any, Any], None]:
        """
        Keys that begin with ``start``, and their values, in order.

        A long result comes in pages, each of its own moment. Read in a transaction what must be of one, or with
        ``max_age``, which means what it does in `get`.
        """
        begin, end = self.space.range(start)
        async for key, value in self.client.scan(begin, end, limit=limit, reverse=reverse, max_age_s=max_age):
            yield decode_pair(self.space, self.codec, key, value)

    async def clear(self, start: Key = ()) -> None:
        """Delete all keys that begin with ``start``, in one moment, however many there are."""

        async def cleared(tr: AsyncTransaction) -> None:
            tr.clear(start)

        await self.run(cleared)

    def watch(self, start: Key = (), *, from_version: int | None = None) -> AsyncChanges:
        """
        Follow every change of keys that begin with ``start``, and of that key itself, in order and without a gap.

        ::

            async with db.watch("config") as changes:  # from now on
                async for change in changes:
                    ...

        It goes on over failures of nodes. ``from_version`` is `AsyncChanges.version` of an earlier watch, to go on
        after it.
        """
        return AsyncChanges(self.client, self.space, self.codec, start, from_version)

    # --- transactions -------------------------------------------------------------------------------------------------

    async def run(self, body: Callable[[AsyncTransaction], Awaitable[T]], *, timeout: float | None = None) -> T:  # noqa: ASYNC109 - a budget of many calls
        """
        Run an async function in a transaction, commit, and start it again if others changed what it read.

        It may run several times, so it must have no other effects. ``timeout`` is how long, in seconds, it is begun
        again: a minute by default.
        """

        async def attempt(transaction: ClientTransaction) -> T:
            tr = AsyncTransaction(transaction, self.space, self.codec)
            running: Any = body(tr)
            if not inspect.isawaitable(running):
                msg = f"{body!r} is no async function: write async def, or use connect"
                raise TypeError(msg)
            result: T = await running
            if asyncio.iscoroutine(result):
                result.close()
                msg = f"{body!r} returned a call that nobody awaited: write `return await ...`"
                raise TypeError(msg)
            await tr.check_numbers()
            return result

        try:
            return await self.client.run(attempt, timeout_s=timeout)
        except ConflictError as problem:
            self.name_conflict(problem)
            raise

    def name_conflict(self, problem: ConflictError) -> None:
        """Have the error name the key as the program does."""
        if isinstance(problem.key, bytes):
            with contextlib.suppress(ValueError):  # a lock, or a key outside of this part
                problem.key = self.space.unpack(problem.key)

    # --- what ends by itself ------------------------------------------------------------------------------------------

    def lease(self, ttl: float = 10.0) -> AsyncLease:
        """
        Make a lease: keys that are set with it are deleted soon after this program stopped living.

        ::

            async with db.lease(ttl=10) as lease:
                await db.set(("workers", name), address, lease=lease)
        """
        return AsyncLease(self.client, ttl)

    def lock(self, name: Key, *, ttl: float = 10.0, timeout: float | None = None) -> AsyncLock:
        """
        Make a lock that one program holds at a time, in the whole cluster.

        ::

            async with db.lock("report"):
                ...  # cancelled if the lock is lost

        If its holder dies, or loses the cluster, the lock is free after ``ttl`` seconds. It is not
        reentrant: who holds it and asks again waits until the timeout. Its name has nothing to do with keys of that
        name.

        Args:
            name: Which lock.
            ttl: Seconds.
            timeout: How long to wait for it, also in an outage; after that a TimeoutError is raised. 0: only if it is
                free. None: for ever.
        """
        if timeout is not None:
            check_seconds("timeout", timeout)
        return AsyncLock(self.client, self.space / name, ttl, timeout)


class AsyncTransaction:
    """One attempt of a transaction: all reads show one moment, all writes happen at once, at the end."""

    def __init__(
        self, transaction: ClientTransaction, space: Subspace, codec: Codec, counted: dict[bytes, Key] | None = None
    ) -> None:
        self.client = transaction
        """The same in bytes, for what is not here."""
        self.space = space
        self.codec = codec
        self._counted = {} if counted is None else counted
        """Keys that something is added to, and their names."""

    def __truediv__(self, part: Key) -> AsyncTransaction:
        """The same transaction for the part whose keys begin like this."""
        return AsyncTransaction(self.client, self.space / part, self.codec, self._counted)

    @to_await
    async def get(self, key: Key, default: Any = None) -> Any:
        """Value of a key; ``default`` if there is none. The transaction now depends on it."""
        found = await self.client.get(self.space.pack(key))
        return default if found is None else decode_value(self.codec, key, found)

    @to_await
    async def items(self, start: Key = (), *, limit: int | None = None, reverse: bool = False) -> list[tuple[Any, Any]]:
        """Keys that begin with ``start``, and their values, in order."""
        begin, end = self.space.range(start)
        pairs = await self.client.get_range(begin, end, limit=limit, reverse=reverse)
        return [decode_pair(self.space, self.codec, key, value) for key, value in pairs]

    def set(self, key: Key, value: Any, *, ttl: float | None = None, lease: AsyncLease | None = None) -> None:
        """Write a key; see `AsyncDatabase.set`."""
        packed, encoded = self.space.pack(key), self.codec.encode(value)
        self.client.set(packed, encoded, ttl_s=ttl, lease=id_of(lease))

    def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        self.client.delete(self.space.pack(key))

    def add(self, key: Key, amount: int = 1) -> None:
        """Add to an integer: no other transaction has to start again because of this. See `AsyncDatabase.add`."""
        if not self.codec.is_number(bytes(8)):
            msg = "values are strings here (values=str): nothing can be added to them"
            raise TypeError(msg)
        packed = self.space.pack(key)
        is_written, value = self.client.written(packed)
        if is_written:
            self._check_number(key, value)
        else:
            self._counted[packed] = key
        self.client.add(packed, amount)

    async def check_numbers(self) -> None:
        """Refuse to add to what is no integer; the commit would make garbage of it. `AsyncDatabase.run` does this."""
        if not self._counted or self.client.closed:
            return
        counted, self._counted = self._counted, {}
        found = await asyncio.gather(*map(self.client.stored, counted))
        for key, value in zip(counted.values(), found, strict=True):
            self._check_number(key, value)

    def _check_number(self, key: Key, value: bytes | None) -> None:
        if value is not None and not self.codec.is_number(value):
            msg = f"{key!r} holds {value[:40]!r}, which is no integer: nothing can be added to it"
            raise TypeError(msg)

    def clear(self, start: Key = ()) -> None:
        """Delete all keys that begin with ``start``."""
        self.client.clear_range(*self.space.range(start))

    def cancel(self) -> None:
        """Write nothing."""
        self.client.cancel()


def id_of(lease: Any) -> int | None:
    """The id of a lease of either face, if there is one."""
    if lease is not None and not hasattr(lease, "id"):
        msg = f"lease must be what db.lease(...) gives, not {type(lease).__name__}"
        raise TypeError(msg)
    return None if lease is None else lease.id
