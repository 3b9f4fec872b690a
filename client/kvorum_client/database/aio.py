"""`AsyncDatabase`: any key and any value, on one event loop."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from typing import TYPE_CHECKING, Any, Self

from kvorum_client._base.counters import CounterOverflowError, _CounterError
from kvorum_client._base.interrupts import pass_on, sheltered
from kvorum_client._connections.tokens import Token
from kvorum_client.database import isolation
from kvorum_client.database.locks.aio import AsyncLease, AsyncLock
from kvorum_client.database.locks.closing import close_leases
from kvorum_client.database.opening.embedded import embedded_client
from kvorum_client.database.opening.owned import OwnedClient
from kvorum_client.database.opening.url import parse
from kvorum_client.database.transactions.aio import AsyncTransaction, _delete_all, _set_all
from kvorum_client.database.transactions.pending import must_have_begun
from kvorum_client.database.transactions.running import running
from kvorum_client.database.values.codecs import (
    as_codec,
    decode_keys,
    decode_page,
    decode_value,
    decode_values,
    encode_pairs,
    encode_value,
    must_count,
)
from kvorum_client.database.values.given import (
    LEASE_TTL,
    age_of,
    keys_of,
    lifetime,
    pairs_of,
    timeout_of,
    to_be_stamped,
    ttl_of,
)
from kvorum_client.database.values.pages import Page
from kvorum_client.database.values.selection import Selection
from kvorum_client.database.values.swap import Swap, make_counter
from kvorum_client.database.watches.changes import AsyncChanges
from kvorum_client.database.watches.commits import AsyncCommits
from kvorum_client.database.watches.mirror import MIRROR_BYTES, AsyncMirror
from kvorum_client.errors import ConflictError
from kvorum_client.subspace import Key, Subspace

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
    from types import TracebackType

    from kvorum_client._api.client import KvorumClient
    from kvorum_client._transactions.transaction import Transaction as ClientTransaction
    from kvorum_client.database.opening.url import Address
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.database.values.given import Bound, Pairs, Seconds
    from kvorum_client.observer import Observer

__all__ = ["AsyncDatabase", "AsyncTransaction", "connect_async", "open_database"]


def connect_async(
    url: str | None = None, *, codec: Codec | str | None = None, observer: Observer | None = None
) -> AsyncDatabase:
    """
    Open the database at a URL, for asyncio. Nothing is sent before the first call.

    ```python
    async with kvorum.connect_async("kvorum://localhost/app") as db:
        await db.set("greeting", "hello")
    ```

    The arguments and the URL formats are those of `connect`.
    """
    address = isolation.redirected(url) if isolation.is_on else parse(url)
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
            witnesses=address.witnesses,
            dial_witnesses=address.dial_witnesses,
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
    A key-value database, or one subspace of it, for asyncio. `connect_async` returns one.

    A key is a string, a number, or a tuple of those. Keys sort by their elements: ``("user", 42)`` comes before
    ``("user", 100)``. ``db / "user"`` is the subspace of keys that begin with ``"user"``, and can be passed around like
    a database.

    Args:
        client: The byte-level client that makes the calls; use it for operations that this class lacks.
        space: The subspace that holds the keys.
        codec: Converts values to bytes and back.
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
        """Release all locks and leases, and close all connections; also those of the subspaces, which share them."""
        try:
            await close_leases(self.client)
        finally:
            await self.client.close()

    async def ping(self) -> bool:
        """Return True once the leader and a majority of the nodes have answered; otherwise raise as a read would."""
        await self.client.ping()
        return True

    def __truediv__(self, part: Key) -> AsyncDatabase:
        """Return the subspace of the keys that begin with ``part``, as a database."""
        return AsyncDatabase(self.client, self.space / part, self.codec)

    def with_codec(self, codec: Codec | str) -> AsyncDatabase:
        """Return a view of the same keys and connections with another codec: a `Codec`, or a built-in one's name."""
        return AsyncDatabase(self.client, self.space, as_codec(codec))

    # --- single keys --------------------------------------------------------------------------------------------------

    async def get(self, key: Key, default: Any = None, *, max_age: Seconds | None = None) -> Any:
        """
        Return the value of a key, or ``default`` if the key does not exist.

        The read sees every write that was acknowledged before the call, by any client.

        With ``max_age``, the value may be stale by up to that many seconds. It is never older than what this database
        has already written or read. Any node can answer such a read; see ``strategy`` in `connect`.
        """
        found = await self.client.get(self.space.pack(key), max_age_s=age_of(max_age))
        return default if found is None else decode_value(self.codec, key, found)

    async def exists(self, key: Key) -> bool:
        """Return whether a key exists, without fetching its value."""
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
        Set the value of a key. Returns once a majority of the nodes has the write on disk.

        Args:
            key: The key to write.
            value: The value, which the database's codec encodes.
            ttl: Seconds after which the key expires, unless it is written again.
            lease: A lease to attach the key to. The key is deleted when the lease ends, unless it is written again.
            keep_ttl: Keep the key's current TTL or lease, which a write otherwise removes.
        """
        ends = lifetime(ttl, lease, keep_ttl=keep_ttl)
        await self.client.set(self.space.pack(key), encode_value(self.codec, key, value), **ends)

    async def set_if_absent(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: AsyncLease | None = None
    ) -> bool:
        """Set a key only if it does not exist, and return whether it was set. The options are those of `set`."""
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
        """
        Atomically set a key if its value equals ``expected``, and return whether it did.

        ``expected=None`` requires that the key does not exist. ``value=None`` deletes the key. The options are those of
        `set`.
        """
        ends = lifetime(ttl, lease, keep_ttl=keep_ttl)
        return await Swap(self.space, self.codec, key, expected, value, ends).alone(self.client)

    async def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> Any:
        """
        Store a value under a new key made of ``start`` and a `Versionstamp`, and return that key.

        Such keys are unique and sort in commit order. Their writers never conflict.
        """
        stem, encoded = to_be_stamped(self.space, start), encode_value(self.codec, start, value)
        if ttl is None:
            return self.space.unpack(await self.client.set_versionstamped_key(stem, encoded))
        async with self.client.transaction() as transaction:
            transaction.set_versionstamped_key(stem, encoded, ttl_s=ttl_of(ttl))
        return self.space.unpack(transaction.generated_keys[0])

    async def delete(self, key: Key) -> None:
        """Delete a key. A missing key is not an error."""
        await self.client.delete(self.space.pack(key))

    async def remove(self, key: Key) -> bool:
        """Delete a key, and return whether it existed."""
        return await self.client.remove(self.space.pack(key))

    async def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> int:
        """
        Atomically add ``amount`` to an integer value, and return the new value.

        A missing key counts as 0, and expires after ``ttl`` seconds. An existing key keeps its TTL or lease.

        Raises:
            NotACounterError: The key's value is not an integer.
            CounterOverflowError: The sum does not fit into 64 bits.
        """
        must_count(self.codec)
        packed = self.space.pack(key)
        while True:
            try:
                return await self.client.increment(packed, amount, **lifetime(ttl, None))
            except _CounterError as problem:
                if isinstance(problem, CounterOverflowError) or not await make_counter(self.client, self.codec, packed):
                    problem.args = (f"key {key!r}: {problem}",)
                    raise

    async def add(self, key: Key, amount: int = 1) -> None:
        """The same as `increment`, without returning the new value."""
        await self.increment(key, amount)

    # --- times to live ------------------------------------------------------------------------------------------------

    async def ttl(self, key: Key) -> float | None:
        """
        Return the remaining time to live (TTL) of a key, in seconds.

        Returns ``math.inf`` for a key without expiry, and None for a missing key. For a key that is attached to a
        lease, returns the full TTL of the lease.
        """
        return await self.client.ttl(self.space.pack(key))

    async def expire(self, key: Key, ttl: Seconds) -> bool:
        """Make a key expire in ``ttl`` seconds, replacing its TTL or lease. Returns whether the key exists."""
        return await self.client.expire(self.space.pack(key), ttl_of(ttl))

    async def persist(self, key: Key) -> bool:
        """Remove a key's TTL or lease, so that the key never expires. Returns whether the key exists."""
        return await self.client.expire(self.space.pack(key), None)

    # --- many keys ----------------------------------------------------------------------------------------------------

    async def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """Return the values of ``keys`` in the same order, from one snapshot; ``default`` for each missing key."""
        keys = keys_of(keys)
        return decode_values(self.codec, keys, await self.client.get_many(map(self.space.pack, keys)), default)

    async def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: AsyncLease | None = None) -> None:
        """Atomically set several keys, from a dict or a list of (key, value). The options are those of `set`."""
        await self._write(encode_pairs(self.space, self.codec, pairs_of(pairs)), lifetime(ttl, lease))

    async def _write(self, pairs: list[tuple[bytes, bytes]], ends: dict[str, Any]) -> None:
        async with self.client.transaction() as transaction:
            _set_all(transaction, pairs, ends)

    async def delete_many(self, keys: Iterable[Key]) -> None:
        """Atomically delete several keys."""
        async with self.client.transaction() as transaction:
            _delete_all(transaction, self.space, keys)

    async def remove_many(self, keys: Iterable[Key]) -> int:
        """Atomically delete several keys, and return how many of them existed."""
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
    ) -> AsyncGenerator[tuple[Any, Any]]:
        """
        Iterate over the (key, value) pairs of the tuple keys that begin with ``start``, in key order.

        A long result is read in pages, each from its own snapshot. For a single snapshot, read in a transaction or pass
        ``max_age``.

        Args:
            start: Whole key elements: ``"user"`` finds ``("user", 7)``, but neither ``"user"`` nor ``"user:7"``.
            begin: The lower bound of the keys, inclusive. Integers and floats sort and compare by value.
            end: The upper bound of the keys, exclusive.
            prefix: A text prefix of the keys: ``"user:"`` finds ``"user:7"``, and ``("user", "a")`` finds
                ``("user", "ana")``.
            limit: The maximum number of pairs. Keys that equal the last one, as 12.0 equals 12, come too.
            reverse: Iterate in descending key order.
            max_age: Seconds by which the pairs may be stale, as for `get`.
        """
        scan = self.client._scanner(age_of(max_age))  # noqa: SLF001 - of this package
        async for page in Selection(self.space, start, begin, end, prefix).pages(scan, limit=limit, reverse=reverse):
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
    ) -> AsyncGenerator[Any]:
        """Iterate over the keys that `items` selects, without fetching values."""
        selection, scan = Selection(self.space, start, begin, end, prefix), self.client._key_scanner()  # noqa: SLF001 - of this package
        async for page in selection.pages(scan, limit=limit, reverse=reverse):
            for key in decode_keys(self.space, page, start):
                yield key

    async def page(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int = 100,
        after: str | None = None,
        reverse: bool = False,
        max_age: Seconds | None = None,
    ) -> Page[tuple[Any, Any]]:
        """
        Return a page of the pairs that `items` selects, from one snapshot. ``limit`` is at most 10,000.

        ``after`` is the `Page.cursor` of an earlier page, of either direction.

        Raises:
            CursorError: ``after`` is damaged, or is the cursor of another ``start``.
        """
        scan = self.client._scanner(age_of(max_age), one_moment=True)  # noqa: SLF001 - of this package
        pairs, cursor = await Selection(self.space, start, begin, end, prefix).page(scan, limit, after, reverse=reverse)
        return Page([*decode_page(self.space, self.codec, pairs, start)], cursor)

    async def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """Count the keys that `items` selects, in one snapshot. A node scans them."""
        return await Selection(self.space, start, begin, end, prefix).count(self.client._counter())  # noqa: SLF001 - of this package

    async def clear(self, start: Key = (), *, begin: Bound = ..., end: Bound = ..., prefix: Bound = ...) -> None:
        """Atomically delete all keys that `items` selects, however many. Refuses a bound that is None or empty."""

        async def cleared(tr: AsyncTransaction) -> None:
            tr.clear(start, begin=begin, end=end, prefix=prefix)

        await self.run(cleared)

    def watch(
        self, start: Key = (), *, prefix: Key = None, initial: bool = False, from_version: int | None = None
    ) -> AsyncChanges:
        """
        Watch the key ``start`` and the tuples that begin with it; returns an async iterator of their changes.

        ```python
        async with db.watch("config") as changes:  # from now on
            async for change in changes:
                ...
        ```

        Changes arrive in commit order and without gaps, also when nodes fail.

        Args:
            start: Whole elements that the keys begin with, as for `items`.
            prefix: A text prefix of the keys, as for `items`.
            initial: First yield one change for each existing key, all from one snapshot. `AsyncChanges.version` is None
                until the last of those was yielded.
            from_version: The `AsyncChanges.version` of an earlier watch, to resume after it.
        """
        return AsyncChanges(self.client, self.space, self.codec, start, from_version, prefix=prefix, initial=initial)

    def commits(self, start: Key = (), *, prefix: Key = None, after: str | None = None) -> AsyncCommits:
        """
        Follow the keys that `watch` selects, to keep a copy elsewhere; returns an async iterator of `Commit`.

        The rules of `Database.commits` apply.
        """
        return AsyncCommits(self, start, prefix, after)

    def mirror(
        self, start: Key = (), *, prefix: Key = None, max_bytes: int = MIRROR_BYTES, wait: Seconds | None = None
    ) -> AsyncMirror:
        """
        Return an in-memory copy of the keys that `watch` selects, which a watch keeps up to date.

        ```python
        async with db.mirror("flag") as flags:
            if flags.get(("flag", "beta")):
                ...
        ```

        If the keys and values need more than ``max_bytes``, loading and reading raise `TooLargeError`.

        With ``wait``, opening takes at most so many seconds, and succeeds in an outage too. The mirror then loads in
        the background. Until then, ``loaded`` is false, and reads raise `UnavailableError`.
        """
        return AsyncMirror(self, start, prefix, max_bytes, wait)

    # --- transactions -------------------------------------------------------------------------------------------------

    async def run[T](self, body: Callable[[AsyncTransaction], Awaitable[T]], *, timeout: Seconds | None = None) -> T:  # noqa: ASYNC109 - a budget of many calls
        """
        Await ``body(tr)`` in a transaction, commit, and return its result. Retries on conflict.

        ``body`` may run several times, so it must have no side effects outside the transaction. Retries stop after
        ``timeout`` seconds: by default four times the URL's ``timeout``, so a minute.
        """

        async def attempt(transaction: ClientTransaction) -> T:
            transaction.runs(body, may_skip_quorum=True)
            writes: list[Any] = []
            tr = AsyncTransaction(transaction, self.space, self.codec, writes=writes)
            with running(tr):
                call: Any = body(tr)
                if not inspect.isawaitable(call):
                    msg = f"{body!r} is no async function: write async def, or use connect"
                    raise TypeError(msg)
                result: T = await call
                if asyncio.iscoroutine(result):
                    result.close()
                    msg = f"{body!r} returned a call that nobody awaited: write `return await ...`"
                    raise TypeError(msg)
                if transaction.has_open_steps:
                    await transaction.await_steps()
            must_have_begun(writes)
            return result

        try:
            return await self.client.run(attempt, timeout_s=timeout_of(timeout))
        except (ConflictError, _CounterError) as problem:
            self.name_conflict(problem)
            raise

    def name_conflict(self, problem: ConflictError | _CounterError) -> None:
        """Decode the error's ``key`` from bytes to a key of this database, where that is possible."""
        if isinstance(problem.key, bytes):
            with contextlib.suppress(ValueError):  # a lock, or a key outside of this subspace
                problem.key = self.space.unpack(problem.key)

    # --- what ends by itself ------------------------------------------------------------------------------------------

    def lease(self, ttl: Seconds = 10.0) -> AsyncLease:
        """
        Return a lease, which is renewed while its ``async with`` block runs. Its keys are deleted when it ends.

        ```python
        async with db.lease(ttl=10) as lease:
            await db.set(("workers", name), address, lease=lease)
        ```

        If this process dies, the lease expires after ``ttl`` seconds.
        """
        return AsyncLease(self.client, ttl_of(ttl, LEASE_TTL))

    def lock(self, name: Key, *, ttl: Seconds = 10.0, timeout: Seconds | None = None) -> AsyncLock:
        """
        Return a distributed lock, to acquire with ``async with`` or with `AsyncLock.acquire`.

        ```python
        async with db.lock("report"):
            ...  # cancelled if the lock is lost
        ```

        The lock is not reentrant: a holder that asks for it again waits until the timeout.

        Args:
            name: The name of the lock, independent of any key with that name.
            ttl: Seconds after which the lock is released if its holder dies or cannot reach the cluster.
            timeout: Seconds to wait for the lock, also during an outage, before TimeoutError is raised. 0 does not
                wait; None waits forever.
        """
        return AsyncLock(self.client, self.space / name, ttl_of(ttl, LEASE_TTL), timeout_of(timeout))
