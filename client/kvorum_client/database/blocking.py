"""`Database`: the same as `AsyncDatabase` for code without asyncio. Any thread may use it."""

from __future__ import annotations

import asyncio
import inspect
import os
import sys
from typing import TYPE_CHECKING, Any, Self

from kvorum_client._base.counters import _CounterError
from kvorum_client._base.inline import next_of
from kvorum_client._base.interrupts import pass_on
from kvorum_client.database.aio import AsyncDatabase, connect_async
from kvorum_client.database.locks.blocking import Lease, Lock
from kvorum_client.database.opening.embedded import EmbeddedClient, is_thread_of_node
from kvorum_client.database.opening.loop_thread import loop_thread
from kvorum_client.database.opening.owned import blocking_clients
from kvorum_client.database.transactions.aio import AsyncTransaction
from kvorum_client.database.transactions.blocking import OneAtATime, Transaction
from kvorum_client.database.transactions.running import call_running
from kvorum_client.database.values.codecs import decode_keys, decode_page, decode_value, encode_pairs, encode_value
from kvorum_client.database.values.given import age_of, keys_of, lifetime, pairs_of, timeout_of
from kvorum_client.database.values.selection import Selection
from kvorum_client.database.values.swap import Swap
from kvorum_client.database.watches.blocking_changes import Changes
from kvorum_client.database.watches.blocking_commits import Commits
from kvorum_client.database.watches.blocking_mirror import Mirror
from kvorum_client.database.watches.mirror import MIRROR_BYTES
from kvorum_client.errors import ConflictError, KvorumError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
    from types import TracebackType

    from kvorum_client._transactions.attempts import Attempts
    from kvorum_client.database.opening.loop_thread import LoopThread
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.database.values.given import Bound, Pairs, Seconds
    from kvorum_client.database.values.pages import Page
    from kvorum_client.database.watches.changes import AsyncChanges
    from kvorum_client.observer import Observer
    from kvorum_client.subspace import Key


def connect(url: str | None = None, *, codec: Codec | str | None = None, observer: Observer | None = None) -> Database:
    """
    Open the database at a URL, for code without asyncio.

    ```python
    db = kvorum.connect("file:./app-data")
    db.set("greeting", "hello")
    print(db.get("greeting"))
    ```

    Args:
        url: The location of the database; by default the environment variable KVORUM_URL.
            ``file:./app-data`` is an embedded database in a directory, which several processes may open.
            With ``?exclusive=true`` no other process may. With ``?own=false`` this process never serves the others.
            ``memory:`` is an in-memory database, which ends with the process.
            ``kvorum://host1,host2:9090/app`` is the subspace ``app`` of a cluster; the other nodes are discovered.
            Options follow a question mark. ``values=json`` (or ``cbor``, ``str``, ``bytes``) chooses the codec.
            ``timeout=15`` is the timeout of each call, in seconds.
            ``strategy=nearest`` (or ``round_robin``, ``sticky``) chooses the node that answers reads.
            ``max_age=1`` lets that node answer alone, with data that may be one second stale.
        codec: The codec for values, overriding the URL: your own `Codec`, or the name of a built-in one.
        observer: Receives each call, its attempts, and leader changes; see `kvorum_client.telemetry` for an example.

    Raises:
        ValueError: The URL is malformed, or names certificates that cannot be read.
        DatabaseInUseError: Another process has opened the directory and does not share it.
    """
    # Not on the loop: while a directory opens, that renews the leases of other databases.
    db = connect_async(url, codec=codec, observer=observer)
    blocking_clients.add(db.client)
    return Database(db, loop_thread())


class Database:
    """
    A key-value database, or one subspace of it, for code without asyncio. `connect` returns one.

    A key is a string, a number, or a tuple of those. ``db / "user"`` is the subspace of keys that begin with
    ``"user"``. `AsyncDatabase` has the same methods, and describes them in more detail.

    Threads may share a database. A forked child may keep using a cluster's database: it opens its own connections.
    """

    def __init__(self, db: AsyncDatabase, thread: LoopThread) -> None:
        self.db = db
        """The underlying `AsyncDatabase`. Its coroutines run on kvorum's background event loop."""
        self._first_thread = thread

    @property
    def _thread(self) -> LoopThread:
        return self._first_thread.here()

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        return self._first_thread.here().run(work)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Release all locks and leases, and close all connections; also those of the subspaces, which share them."""
        if sys.is_finalizing():  # the threads have ended, and the connections end with the process
            return
        thread = self._thread
        if thread.is_current or is_thread_of_node():  # a finalizer, which holds up what it would wait for
            asyncio.run_coroutine_threadsafe(self.db.close(), thread.loop)
        else:
            thread.call(self.db.close())

    def ping(self) -> bool:
        """Return True once the leader and a majority of the nodes have answered; otherwise raise as a read would."""
        return self._run(self.db.ping())

    def __truediv__(self, part: Key) -> Database:
        """Return the subspace of the keys that begin with ``part``, as a database."""
        return Database(self.db / part, self._thread)

    def with_codec(self, codec: Codec | str) -> Database:
        """Return a view of the same keys and connections with another codec: a `Codec`, or a built-in one's name."""
        return Database(self.db.with_codec(codec), self._thread)

    # --- single keys --------------------------------------------------------------------------------------------------

    def get(self, key: Key, default: Any = None, *, max_age: Seconds | None = None) -> Any:
        """
        Return the value of a key, or ``default`` if the key does not exist.

        The read sees every write that was acknowledged before the call. With ``max_age``, the value may be stale by up
        to that many seconds.
        """
        db = self.db
        if max_age is None and isinstance(db.client, EmbeddedClient) and self._first_thread.process == os.getpid():
            found = db.client.from_store(db.space.pack(key))
            if found is not False:
                return default if found is None else decode_value(db.codec, key, found)
        return self._run(db.get(key, default, max_age=max_age))

    def exists(self, key: Key) -> bool:
        """Return whether a key exists, without fetching its value."""
        return self._run(self.db.exists(key))

    def set(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: Lease | None = None, keep_ttl: bool = False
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
        db = self.db
        encoded = encode_value(db.codec, key, value)
        self._run(db.client.set(db.space.pack(key), encoded, **lifetime(ttl, lease, keep_ttl=keep_ttl)))

    def set_if_absent(self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: Lease | None = None) -> bool:
        """Set a key only if it does not exist, and return whether it was set. The options are those of `set`."""
        db = self.db
        encoded = encode_value(db.codec, key, value)
        return self._run(db.client.set_if_absent(db.space.pack(key), encoded, **lifetime(ttl, lease)))

    def compare_and_set(
        self,
        key: Key,
        expected: Any,
        value: Any,
        *,
        ttl: Seconds | None = None,
        lease: Lease | None = None,
        keep_ttl: bool = False,
    ) -> bool:
        """
        Atomically set a key if its value equals ``expected``, and return whether it did.

        ``expected=None`` requires that the key does not exist. ``value=None`` deletes the key. The options are those of
        `set`.
        """
        db = self.db
        swap = Swap(db.space, db.codec, key, expected, value, lifetime(ttl, lease, keep_ttl=keep_ttl))
        return self._run(swap.alone(db.client))

    def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> Any:
        """
        Store a value under a new key made of ``start`` and a `Versionstamp`, and return that key.

        Such keys are unique and sort in commit order. Their writers never conflict.
        """
        return self._run(self.db.set_versionstamped_key(start, value, ttl=ttl))

    def delete(self, key: Key) -> None:
        """Delete a key. A missing key is not an error."""
        self._run(self.db.delete(key))

    def remove(self, key: Key) -> bool:
        """Delete a key, and return whether it existed."""
        return self._run(self.db.remove(key))

    def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> int:
        """
        Atomically add ``amount`` to an integer value, and return the new value.

        A missing key counts as 0, and expires after ``ttl`` seconds. An existing key keeps its TTL or lease.

        Raises:
            NotACounterError: The key's value is not an integer.
            CounterOverflowError: The sum does not fit into 64 bits.
        """
        return self._run(self.db.increment(key, amount, ttl=ttl))

    def add(self, key: Key, amount: int = 1) -> None:
        """The same as `increment`, without returning the new value."""
        self._run(self.db.add(key, amount))

    # --- times to live ------------------------------------------------------------------------------------------------

    def ttl(self, key: Key) -> float | None:
        """
        Return the remaining time to live (TTL) of a key, in seconds.

        Returns ``math.inf`` for a key without expiry, and None for a missing key. For a key that is attached to a
        lease, returns the full TTL of the lease.
        """
        return self._run(self.db.ttl(key))

    def expire(self, key: Key, ttl: Seconds) -> bool:
        """Make a key expire in ``ttl`` seconds, replacing its TTL or lease. Returns whether the key exists."""
        return self._run(self.db.expire(key, ttl))

    def persist(self, key: Key) -> bool:
        """Remove a key's TTL or lease, so that the key never expires. Returns whether the key exists."""
        return self._run(self.db.persist(key))

    # --- many keys ----------------------------------------------------------------------------------------------------

    def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """Return the values of ``keys`` in the same order, from one snapshot; ``default`` for each missing key."""
        return self._run(self.db.get_many(keys_of(keys), default))

    def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: Lease | None = None) -> None:
        """Atomically set several keys, from a dict or a list of (key, value). The options are those of `set`."""
        db = self.db
        encoded = encode_pairs(db.space, db.codec, pairs_of(pairs))  # here: a generator may use the database itself
        self._run(db._write(encoded, lifetime(ttl, lease)))  # noqa: SLF001 - one class in two faces

    def delete_many(self, keys: Iterable[Key]) -> None:
        """Atomically delete several keys."""
        self._run(self.db.delete_many(keys_of(keys)))

    def remove_many(self, keys: Iterable[Key]) -> int:
        """Atomically delete several keys, and return how many of them existed."""
        return self._run(self.db.remove_many(keys_of(keys)))

    def items(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
        max_age: Seconds | None = None,
    ) -> Iterator[tuple[Any, Any]]:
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
        db = self.db
        selection, scan = Selection(db.space, start, begin, end, prefix), db.client._scanner(age_of(max_age))  # noqa: SLF001 - of this package
        for page in self._steps(selection.pages(scan, limit=limit, reverse=reverse)):
            yield from decode_page(db.space, db.codec, page, start)

    def keys(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Iterator[Any]:
        """Iterate over the keys that `items` selects, without fetching values."""
        db = self.db
        selection, scan = Selection(db.space, start, begin, end, prefix), db.client._key_scanner()  # noqa: SLF001 - of this package
        for page in self._steps(selection.pages(scan, limit=limit, reverse=reverse)):
            yield from decode_keys(db.space, page, start)

    def page(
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
        return self._run(
            self.db.page(
                start, begin=begin, end=end, prefix=prefix, limit=limit, after=after, reverse=reverse, max_age=max_age
            )
        )

    def _steps[T](self, pages: AsyncIterator[list[T]]) -> Iterator[list[T]]:
        run = self._thread.run
        while (page := run(next_of(pages))) is not None:
            yield page

    def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """Count the keys that `items` selects, in one snapshot. A node scans them."""
        return self._run(self.db.count(start, begin=begin, end=end, prefix=prefix))

    def clear(self, start: Key = (), *, begin: Bound = ..., end: Bound = ..., prefix: Bound = ...) -> None:
        """Atomically delete all keys that `items` selects, however many. Refuses a bound that is None or empty."""
        self._run(self.db.clear(start, begin=begin, end=end, prefix=prefix))

    def watch(
        self, start: Key = (), *, prefix: Key = None, initial: bool = False, from_version: int | None = None
    ) -> Changes:
        """
        Watch the key ``start`` and the tuples that begin with it; returns an iterator of their changes from now on.

        ``watch("user")`` sees the key ``("user", 1)``. To see strings such as ``"user:1"``, pass ``prefix="user:"``.

        With ``initial``, the watch first yields the existing keys. To resume an earlier watch, pass its
        `Changes.version` as ``from_version``.
        """

        async def begun() -> AsyncChanges:
            return await self.db.watch(start, prefix=prefix, initial=initial, from_version=from_version).__aenter__()

        return Changes(self._thread.call(begun()), self._thread)

    def commits(self, start: Key = (), *, prefix: Key = None, after: str | None = None) -> Commits:
        """
        Follow the keys that `watch` selects, to keep a copy elsewhere; returns an iterator of `Commit`.

        The feed first loads the existing keys in pages, and then yields each commit whole. Pass a saved
        `Commit.position` as ``after`` to go on from there. If that is impossible, the feed starts over, and says so.

        Raises:
            ValueError: ``after`` is no position, or is one of other keys.
        """
        return Commits(self.db.commits(start, prefix=prefix, after=after), self._thread)

    def mirror(
        self, start: Key = (), *, prefix: Key = None, max_bytes: int = MIRROR_BYTES, wait: Seconds | None = None
    ) -> Mirror:
        """
        Return an in-memory copy of the keys that `watch` selects, which a watch keeps up to date.

        ``mirror("user")`` holds the key ``("user", 1)``. For strings such as ``"user:1"``, pass ``prefix="user:"``.

        If the keys and values need more than ``max_bytes``, loading and reading raise `TooLargeError`.

        With ``wait``, opening takes at most so many seconds, and succeeds in an outage too. The mirror then loads in
        the background. Until then, ``loaded`` is false, and reads raise `UnavailableError`.
        """
        mirror = Mirror(self.db, start, prefix, max_bytes, wait)
        loop_thread().call(mirror._open())  # noqa: SLF001 - of this package
        return mirror

    # --- transactions -------------------------------------------------------------------------------------------------

    def run[T](self, body: Callable[[Transaction], T], *, timeout: Seconds | None = None) -> T:
        """
        Call ``body(tr)`` in a transaction, commit, and return its result. Retries on conflict.

        ``body`` runs in the calling thread. It may run several times, so it must have no side effects outside the
        transaction. Retries stop after ``timeout`` seconds: by default four times the URL's ``timeout``, so a minute.
        """
        thread, db = OneAtATime(self._thread), self.db

        async def begun() -> tuple[Attempts, AsyncTransaction]:
            attempts = db.client.attempts(timeout_s=timeout_of(timeout))
            first = attempts.begin()
            first.runs(body, may_skip_quorum=True)
            return attempts, AsyncTransaction(first, db.space, db.codec)

        async def finished() -> None:
            await transaction.client.finish()
            attempts.leave()

        async def left() -> None:
            attempts.leave()

        attempts, transaction = thread.run(begun())
        try:
            while True:
                try:
                    tr = Transaction(transaction, thread)
                    result = call_running(tr, body, tr)
                    _must_have_run(body, result)
                    if transaction.client.has_open_steps:
                        thread.call(transaction.client.await_steps())
                    thread.run(finished())
                except KvorumError as problem:
                    pass_on(problem)
                    thread.run(attempts.again(problem))
                except (Exception, SystemExit) as problem:
                    if not thread.run(attempts.goes_on_after(problem)):
                        raise
                else:
                    return result
                transaction = AsyncTransaction(attempts.begin(), db.space, db.codec)
        except BaseException as problem:
            if isinstance(problem, ConflictError | _CounterError):
                db.name_conflict(problem)
            thread.run(left())
            raise

    # --- what ends by itself ------------------------------------------------------------------------------------------

    def lease(self, ttl: Seconds = 10.0) -> Lease:
        """
        Return a lease, which is renewed while its ``with`` block runs. Its keys are deleted when it ends.

        If this process dies, the lease expires after ``ttl`` seconds.
        """
        return Lease(self.db.lease(ttl), self._thread)

    def lock(self, name: Key, *, ttl: Seconds = 10.0, timeout: Seconds | None = None) -> Lock:
        """
        Return a distributed lock, to acquire with a ``with`` block or with `Lock.acquire`. It is not reentrant.

        Args:
            name: The name of the lock, independent of any key with that name.
            ttl: Seconds after which the lock is released if its holder dies or cannot reach the cluster.
            timeout: Seconds to wait for the lock before TimeoutError is raised. 0 does not wait; None waits forever.
        """
        return Lock(self.db.lock(name, ttl=ttl, timeout=timeout), self._thread)


def _must_have_run(body: object, result: object) -> None:
    """Refuse a transaction's function whose code would run only after the commit."""
    if result is not None and inspect.isawaitable(result):
        msg = f"{body!r} is async: use connect_async, or pass an ordinary function"
        raise TypeError(msg)
    if result is not None and inspect.isgeneratorfunction(body):
        msg = f"{body!r} is a generator: it would run after the transaction has ended; return a list"
        raise TypeError(msg)
