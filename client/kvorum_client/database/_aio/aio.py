"""`AsyncDatabase`: any key and any value, on one event loop."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from typing import TYPE_CHECKING, Any, Self, TypeVar

from kvorum_client._base.counters import CounterOverflowError, NotACounterError
from kvorum_client._base.interrupts import pass_on, sheltered
from kvorum_client._connections.tokens import Token
from kvorum_client.database._aio.aio_transaction import AsyncTransaction, _add_at_once, _set_all
from kvorum_client.database._aio.changes import AsyncChanges
from kvorum_client.database._aio.codecs import (
    as_codec,
    decode_page,
    decode_value,
    decode_values,
    encode_pairs,
    encode_value,
    must_count,
)
from kvorum_client.database._aio.embedded import embedded_client
from kvorum_client.database._aio.given import (
    LEASE_TTL,
    age_of,
    keys_of,
    lifetime,
    pairs_of,
    timeout_of,
    to_be_stamped,
    ttl_of,
)
from kvorum_client.database._aio.leases import AsyncLease, AsyncLock
from kvorum_client.database._aio.mirror import MIRROR_BYTES, AsyncMirror
from kvorum_client.database._aio.owned import OwnedClient
from kvorum_client.database._aio.pending import must_have_begun
from kvorum_client.database._aio.swap import Swap, make_counter
from kvorum_client.database._aio.url import parse
from kvorum_client.errors import ConflictError
from kvorum_client.subspace import Key, Subspace

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
    from types import TracebackType

    from kvorum_client._api.client import KvorumClient
    from kvorum_client._transactions.transaction import Transaction as ClientTransaction
    from kvorum_client.database._aio.codecs import Codec
    from kvorum_client.database._aio.given import Pairs, Seconds
    from kvorum_client.database._aio.url import Address
    from kvorum_client.observer import Observer

__all__ = ["AsyncDatabase", "AsyncTransaction", "connect_async", "open_database"]

T = TypeVar("T")


def connect_async(
    url: str | None = None, *, codec: Codec | str | None = None, observer: Observer | None = None
) -> AsyncDatabase:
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
            pass_on(problem)
            raise ValueError(str(problem)) from None
    return sheltered(lambda: open_database(address, codec=codec, observer=observer))


def open_database(
    address: Address,
    *,
    codec: Codec | str | None = None,
    observer: Observer | None = None,
    on_wait: Callable[[str], None] | None = None,
) -> AsyncDatabase:
    """Do what `connect_async` does for a URL that was read already; ``on_wait`` is as for `KvorumClient`."""
    codec = as_codec(address.values if codec is None else codec)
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
        client = embedded_client(address, observer)
    return AsyncDatabase(client, Subspace(address.path), codec)


class AsyncDatabase:
    """
    A database, or one subspace of it.

    A key is a string, a number, or a tuple of such things, and sorts as that: ``("user", 42)`` stands before
    ``("user", 100)``. ``db / "user"`` is the subspace of keys that begin with ``"user"``; a program can be given
    that alone.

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
        """Close all connections; a database shares them with its subspaces."""
        await self.client.close()

    async def ping(self) -> bool:
        """True once a leader and a majority have answered; else it raises what a read would."""
        await self.client.ping()
        return True

    def __truediv__(self, part: Key) -> AsyncDatabase:
        """The subspace whose keys begin like this."""
        return AsyncDatabase(self.client, self.space / part, self.codec)

    def with_codec(self, codec: Codec | str) -> AsyncDatabase:
        """The same keys, on the same connections, with other values; ``codec`` is as for `connect`."""
        return AsyncDatabase(self.client, self.space, as_codec(codec))

    # --- single keys --------------------------------------------------------------------------------------------------

    async def get(self, key: Key, default: Any = None, *, max_age: Seconds | None = None) -> Any:
        """
        Value of a key; ``default`` if there is none.

        It shows every write that was acknowledged before the call, by any client. With ``max_age`` it may lack those of
        the last so many seconds, but none that this database has made or shown: it never goes back in time. Any node
        can answer that, so more nodes answer more reads; see ``strategy`` in `connect`.
        """
        found = await self.client.get(self.space.pack(key), max_age_s=age_of(max_age))
        return default if found is None else decode_value(self.codec, key, found)

    async def exists(self, key: Key) -> bool:
        """Whether there is such a key; its value is not fetched."""
        return await self.client.exists(self.space.pack(key))

    async def set(
        self,
        key: Key,
        value: Any,
        *,
        ttl: Seconds | None = None,
        lease: AsyncLease | None = None,
        keep_ttl: bool = False,
    ) -> None:
        """
        Write a key; returns once a majority of the nodes has it on disk.

        Args:
            key: Where.
            value: What.
            ttl: Seconds after which the key is deleted, unless it was written again.
            lease: Delete the key when this ends, unless it was written again.
            keep_ttl: Leave the key the time or the lease that it has.
        """
        ends = lifetime(ttl, lease, keep_ttl=keep_ttl)
        await self.client.set(self.space.pack(key), encode_value(self.codec, key, value), **ends)

    async def set_if_absent(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: AsyncLease | None = None
    ) -> bool:
        """Like `set`, unless there is such a key; returns whether it wrote."""
        encoded = encode_value(self.codec, key, value)
        return await self.client.set_if_absent(self.space.pack(key), encoded, **lifetime(ttl, lease))

    async def compare_and_set(
        self,
        key: Key,
        expected: Any,
        value: Any,
        *,
        ttl: Seconds | None = None,
        lease: AsyncLease | None = None,
        keep_ttl: bool = False,
    ) -> bool:
        """Like `set` if the key has the ``expected`` value; returns whether it had. On both sides None is no key."""
        ends = lifetime(ttl, lease, keep_ttl=keep_ttl)
        return await Swap(self.space, self.codec, key, expected, value, ends).alone(self.client)

    async def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> Any:
        """
        Write a new key, which is ``start`` and then a `Versionstamp`, and return it.

        Such keys are unique and sort in the order of their commits, and their writers never conflict.
        """
        stem, encoded = to_be_stamped(self.space, start), encode_value(self.codec, start, value)
        if ttl is None:
            return self.space.unpack(await self.client.set_versionstamped_key(stem, encoded))
        async with self.client.transaction() as transaction:
            transaction.set_versionstamped_key(stem, encoded, ttl_s=ttl_of(ttl))
        return self.space.unpack(transaction.generated_keys[0])

    async def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        await self.client.delete(self.space.pack(key))

    async def remove(self, key: Key) -> bool:
        """Like `delete`; returns whether the key was there."""
        return await self.client.remove(self.space.pack(key))

    async def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> int:
        """
        Add to an integer and return the sum; any number of programs may do so at once.

        A missing key counts as 0, and gets ``ttl``. A key that is there keeps its time or its lease.

        Raises:
            NotACounterError: The key holds something else.
            CounterOverflowError: The sum does not fit into 64 bits.
        """
        must_count(self.codec)
        packed = self.space.pack(key)
        while True:
            try:
                return await self.client.increment(packed, amount, **lifetime(ttl, None))
            except (NotACounterError, CounterOverflowError) as problem:
                if isinstance(problem, CounterOverflowError) or not await make_counter(self.client, self.codec, packed):
                    problem.args = (f"key {key!r}: {problem}",)
                    raise

    async def add(self, key: Key, amount: int = 1) -> None:
        """
        Add to an integer; nobody who counts at the same time has to start again. A missing key counts as 0.

        Unlike `increment`, it takes away the key's time to live, and works with nodes of 0.2.0.

        Raises:
            TypeError: The key holds something else.
        """
        if await _add_at_once(self.client, self.space, self.codec, key, amount):
            return

        async def added(tr: AsyncTransaction) -> None:
            tr.add(key, amount)

        await self.run(added)

    # --- times to live ------------------------------------------------------------------------------------------------

    async def ttl(self, key: Key) -> float | None:
        """Seconds that a key has left: None if there is no such key, ``math.inf`` if it stays, or all of its lease."""
        return await self.client.ttl(self.space.pack(key))

    async def expire(self, key: Key, ttl: Seconds) -> bool:
        """Have a key end after this time from now, instead of as before; returns whether there is such a key."""
        return await self.client.expire(self.space.pack(key), ttl_of(ttl))

    async def persist(self, key: Key) -> bool:
        """Take a key's time or lease away, so that it stays; returns whether there is such a key."""
        return await self.client.expire(self.space.pack(key), None)

    # --- many keys ----------------------------------------------------------------------------------------------------

    async def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """The values of a list of keys, in its order and of one moment; ``default`` for each that is missing."""
        keys = keys_of(keys)
        return decode_values(self.codec, keys, await self.client.get_many(map(self.space.pack, keys)), default)

    async def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: AsyncLease | None = None) -> None:
        """Write the keys of a dict, or a list of (key, value), in one moment; the rest is as for `set`."""
        await self._write(encode_pairs(self.space, self.codec, pairs_of(pairs)), lifetime(ttl, lease))

    async def _write(self, pairs: list[tuple[bytes, bytes]], ends: dict[str, Any]) -> None:
        async with self.client.transaction() as transaction:
            _set_all(transaction, pairs, ends)

    async def delete_many(self, keys: Iterable[Key]) -> None:
        """Delete a list of keys in one moment."""
        async with self.client.transaction() as transaction:
            for key in keys_of(keys):
                transaction.delete(self.space.pack(key))

    async def remove_many(self, keys: Iterable[Key]) -> int:
        """Like `delete_many`; returns how many of them were there."""
        return await self.client.remove_many(map(self.space.pack, keys_of(keys)))

    async def items(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
        max_age: Seconds | None = None,
    ) -> AsyncGenerator[tuple[Any, Any], None]:
        """
        Keys that begin with ``start``, and their values, in order.

        A long result comes in pages, each of its own moment. Read in a transaction what must be of one, or with
        ``max_age``.

        Args:
            start: Whole elements: ``"user"`` finds ``("user", 7)``, but neither ``"user"`` nor ``"user:7"``.
            begin: Only keys from this one on.
            end: Only keys before this one.
            prefix: Only keys that begin with this text: ``"user:"`` finds ``"user:7"``, and ``("user", "a")`` finds
                ``("user", "ana")``.
            limit: At most so many.
            reverse: The last one first.
            max_age: As for `get`.
        """
        span = self.space.range(start, begin=begin, end=end, prefix=prefix)
        async for page in self.client.scan_pages(*span, limit=limit, reverse=reverse, max_age_s=age_of(max_age)):
            for pair in decode_page(self.space, self.codec, page, start):
                yield pair

    async def keys(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> AsyncGenerator[Any, None]:
        """The keys of `items`; their values are not fetched."""
        span = self.space.range(start, begin=begin, end=end, prefix=prefix)
        async for key in self.client.scan_keys(*span, limit=limit, reverse=reverse):
            yield self.space.unpack(key)

    async def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """How many keys `items` would give, in one moment; a node walks through them."""
        return await self.client.count(*self.space.range(start, begin=begin, end=end, prefix=prefix))

    async def clear(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> None:
        """Delete all keys that `items` would give, in one moment, however many there are."""

        async def cleared(tr: AsyncTransaction) -> None:
            tr.clear(start, begin=begin, end=end, prefix=prefix)

        await self.run(cleared)

    def watch(
        self, start: Key = (), *, prefix: Key = None, initial: bool = False, from_version: int | None = None
    ) -> AsyncChanges:
        """
        Follow every change of keys that begin with ``start``, and of that key itself, in order and without a gap.

        ::

            async with db.watch("config") as changes:  # from now on
                async for change in changes:
                    ...

        It goes on over failures of nodes.

        Args:
            start: As for `items`.
            prefix: As for `items`.
            initial: Begin with one change for each key that is there, all of one moment. `AsyncChanges.version` is
                None until the last of them was handed out.
            from_version: `AsyncChanges.version` of an earlier watch, to go on after it.
        """
        return AsyncChanges(self.client, self.space, self.codec, start, from_version, prefix=prefix, initial=initial)

    def mirror(self, start: Key = (), *, prefix: Key = None, max_bytes: int = MIRROR_BYTES) -> AsyncMirror:
        """
        Keep the keys that `watch` would follow in this program's memory, and read them without a request.

        ::

            async with db.mirror("flag") as flags:
                if flags.get(("flag", "beta")):
                    ...

        If the keys and values need more than ``max_bytes``, loading and reading raise `TooLargeError`.
        """
        return AsyncMirror(self, start, prefix, max_bytes)

    # --- transactions -------------------------------------------------------------------------------------------------

    async def run(self, body: Callable[[AsyncTransaction], Awaitable[T]], *, timeout: Seconds | None = None) -> T:  # noqa: ASYNC109 - a budget of many calls
        """
        Run an async function in a transaction, commit, and start it again if others changed what it read.

        It may run several times, so it must have no other effects. ``timeout`` is how long, in seconds, it is begun
        again: a minute by default.
        """

        async def attempt(transaction: ClientTransaction) -> T:
            transaction._runs(body, may_skip_quorum=True)  # noqa: SLF001 - of this package
            writes: list[Any] = []
            tr = AsyncTransaction(transaction, self.space, self.codec, writes=writes)
            running: Any = body(tr)
            if not inspect.isawaitable(running):
                msg = f"{body!r} is no async function: write async def, or use connect"
                raise TypeError(msg)
            result: T = await running
            if asyncio.iscoroutine(result):
                result.close()
                msg = f"{body!r} returned a call that nobody awaited: write `return await ...`"
                raise TypeError(msg)
            must_have_begun(writes)
            await tr.check_numbers()
            return result

        try:
            return await self.client.run(attempt, timeout_s=timeout_of(timeout))
        except ConflictError as problem:
            self.name_conflict(problem)
            raise

    def name_conflict(self, problem: ConflictError) -> None:
        """Have the error name the key as the program does."""
        if isinstance(problem.key, bytes):
            with contextlib.suppress(ValueError):  # a lock, or a key outside of this subspace
                problem.key = self.space.unpack(problem.key)

    # --- what ends by itself ------------------------------------------------------------------------------------------

    def lease(self, ttl: Seconds = 10.0) -> AsyncLease:
        """
        Make a lease: keys that are set with it are deleted soon after this program stopped living.

        ::

            async with db.lease(ttl=10) as lease:
                await db.set(("workers", name), address, lease=lease)
        """
        return AsyncLease(self.client, ttl_of(ttl, LEASE_TTL))

    def lock(self, name: Key, *, ttl: Seconds = 10.0, timeout: Seconds | None = None) -> AsyncLock:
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
        return AsyncLock(self.client, self.space / name, ttl_of(ttl, LEASE_TTL), timeout_of(timeout))
