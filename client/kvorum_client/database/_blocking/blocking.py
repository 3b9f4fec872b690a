"""`Database`: the same as `AsyncDatabase` for code without asyncio. Any thread may use it."""

from __future__ import annotations

import asyncio
import inspect
import os
import sys
from typing import TYPE_CHECKING, Any, Self, TypeVar

from kvorum_client._base.inline import next_of
from kvorum_client._base.interrupts import is_interrupt, pass_on
from kvorum_client.database._aio.aio import AsyncDatabase, connect_async
from kvorum_client.database._aio.aio_transaction import AsyncTransaction
from kvorum_client.database._aio.codecs import decode_page, decode_value, encode_pairs, encode_value
from kvorum_client.database._aio.embedded import EmbeddedClient, is_thread_of_node
from kvorum_client.database._aio.given import age_of, keys_of, lifetime, pairs_of, timeout_of
from kvorum_client.database._aio.mirror import MIRROR_BYTES
from kvorum_client.database._aio.swap import Swap
from kvorum_client.database._blocking.blocking_leases import Lease, Lock
from kvorum_client.database._blocking.blocking_mirror import Mirror
from kvorum_client.database._blocking.blocking_transaction import OneAtATime, Transaction
from kvorum_client.database._blocking.loop_thread import loop_thread
from kvorum_client.errors import ConflictError, KvorumError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
    from types import TracebackType

    from kvorum_client._transactions.attempts import Attempts
    from kvorum_client.database._aio.changes import AsyncChanges, Change
    from kvorum_client.database._aio.codecs import Codec
    from kvorum_client.database._aio.given import Pairs, Seconds
    from kvorum_client.database._blocking.loop_thread import LoopThread
    from kvorum_client.observer import Observer
    from kvorum_client.subspace import Key

__all__ = ["Changes", "Database", "Lease", "Lock", "Transaction", "connect"]

T = TypeVar("T")


def connect(url: str | None = None, *, codec: Codec | str | None = None, observer: Observer | None = None) -> Database:
    """
    Open a database.

    ::

        db = kvorum.connect("file:./app-data")
        db.set("greeting", "hello")
        print(db.get("greeting"))

    Args:
        url: Where it is; without, the environment variable KVORUM_URL says it.
            ``file:./app-data`` is a database in a directory, which several processes may open unless one adds
            ``?exclusive=true``; with ``?own=false`` this one serves nobody. ``memory:`` ends with the process.
            ``kvorum://host1,host2:9090/app`` is the subspace ``app`` of a cluster: name any nodes, the others are
            found. Options follow a question mark: ``values=json`` (or ``cbor``, ``str``, ``bytes``) is what values
            are, ``timeout=15`` how many seconds a call may take, ``strategy=nearest`` (or ``round_robin``, ``sticky``)
            which node answers reads, ``max_age=1`` has it answer alone, perhaps with what was right a second ago.
        codec: What values are, whatever the URL says: a `Codec` of your own, or the name of a built-in one.
        observer: Is told of each call, of its attempts, and of the leader; for example `kvorum_client.telemetry`.

    Raises:
        ValueError: The URL cannot be understood, or names certificates that cannot be read.
        DatabaseInUseError: A process has opened this directory that does not share it.
    """
    # Not on the loop: while a directory opens, that renews the leases of other databases.
    return Database(connect_async(url, codec=codec, observer=observer), loop_thread())


class Database:
    """
    A database, or one subspace of it, for code without asyncio; each name means what it does in `AsyncDatabase`.

    A forked child may go on using the database of a cluster: it gets connections of its own.
    """

    def __init__(self, db: AsyncDatabase, thread: LoopThread) -> None:
        self.db = db
        """The same for asyncio; its coroutines run on the loop of `loop_thread`."""
        self._first_thread = thread

    @property
    def _thread(self) -> LoopThread:
        return self._first_thread.here()

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return self._first_thread.here().run(work)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections; a database shares them with its subspaces."""
        if sys.is_finalizing():  # the threads have ended, and the connections end with the process
            return
        thread = self._thread
        if thread.is_current or is_thread_of_node():  # a finalizer, which holds up what it would wait for
            asyncio.run_coroutine_threadsafe(self.db.close(), thread.loop)
        else:
            thread.call(self.db.close())

    def ping(self) -> bool:
        """True once a leader and a majority have answered; else it raises what a read would."""
        return self._run(self.db.ping())

    def __truediv__(self, part: Key) -> Database:
        """The subspace whose keys begin like this."""
        return Database(self.db / part, self._thread)

    def with_codec(self, codec: Codec | str) -> Database:
        """The same keys, on the same connections, with other values; ``codec`` is as for `connect`."""
        return Database(self.db.with_codec(codec), self._thread)

    # --- single keys --------------------------------------------------------------------------------------------------

    def get(self, key: Key, default: Any = None, *, max_age: Seconds | None = None) -> Any:
        """Value of a key; ``default`` if there is none. ``max_age``: how many seconds old it may be."""
        db = self.db
        if max_age is None and isinstance(db.client, EmbeddedClient) and self._first_thread.process == os.getpid():
            found = db.client._from_store(db.space.pack(key))  # noqa: SLF001 - coroutines would cost as much as the read
            if found is not False:
                return default if found is None else decode_value(db.codec, key, found)
        return self._run(db.get(key, default, max_age=max_age))

    def exists(self, key: Key) -> bool:
        """Whether there is such a key; its value is not fetched."""
        return self._run(self.db.exists(key))

    def set(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: Lease | None = None, keep_ttl: bool = False
    ) -> None:
        """Write a key, perhaps one that is deleted after ``ttl`` seconds, when ``lease`` ends, or as before."""
        db = self.db
        encoded = encode_value(db.codec, key, value)  # here, so that a warning names the program's line
        self._run(db.client.set(db.space.pack(key), encoded, **lifetime(ttl, lease, keep_ttl=keep_ttl)))

    def set_if_absent(self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: Lease | None = None) -> bool:
        """Like `set`, unless there is such a key; returns whether it wrote."""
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
        """Like `set` if the key has the ``expected`` value; returns whether it had. On both sides None is no key."""
        db = self.db
        swap = Swap(db.space, db.codec, key, expected, value, lifetime(ttl, lease, keep_ttl=keep_ttl))
        return self._run(swap.alone(db.client))

    def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> Any:
        """Write a new key, which is ``start`` and then a `Versionstamp`, and return it. They sort as they commit."""
        return self._run(self.db.set_versionstamped_key(start, value, ttl=ttl))

    def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        self._run(self.db.delete(key))

    def remove(self, key: Key) -> bool:
        """Like `delete`; returns whether the key was there."""
        return self._run(self.db.remove(key))

    def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> int:
        """Add to an integer and return the sum. A missing key counts as 0 and gets ``ttl``; another keeps its time."""
        return self._run(self.db.increment(key, amount, ttl=ttl))

    def add(self, key: Key, amount: int = 1) -> None:
        """Add to an integer; nobody who counts at the same time has to start again. A missing key counts as 0."""
        self._run(self.db.add(key, amount))

    # --- times to live ------------------------------------------------------------------------------------------------

    def ttl(self, key: Key) -> float | None:
        """Seconds that a key has left: None if there is no such key, ``math.inf`` if it stays, or all of its lease."""
        return self._run(self.db.ttl(key))

    def expire(self, key: Key, ttl: Seconds) -> bool:
        """Have a key end after this time from now, instead of as before; returns whether there is such a key."""
        return self._run(self.db.expire(key, ttl))

    def persist(self, key: Key) -> bool:
        """Take a key's time or lease away, so that it stays; returns whether there is such a key."""
        return self._run(self.db.persist(key))

    # --- many keys ----------------------------------------------------------------------------------------------------

    def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """The values of a list of keys, in its order and of one moment; ``default`` for each that is missing."""
        return self._run(self.db.get_many(keys_of(keys), default))

    def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: Lease | None = None) -> None:
        """Write the keys of a dict, or a list of (key, value), in one moment; the rest is as for `set`."""
        db = self.db
        encoded = encode_pairs(db.space, db.codec, pairs_of(pairs))  # here: a generator may use the database itself
        self._run(db._write(encoded, lifetime(ttl, lease)))  # noqa: SLF001 - one class in two faces

    def delete_many(self, keys: Iterable[Key]) -> None:
        """Delete a list of keys in one moment."""
        self._run(self.db.delete_many(keys_of(keys)))

    def remove_many(self, keys: Iterable[Key]) -> int:
        """Like `delete_many`; returns how many of them were there."""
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
        Keys that begin with ``start``, and their values, in order; ``max_age`` is as for `get`.

        Only those from the key ``begin`` on, before the key ``end``, and that begin with the text ``prefix``.
        """
        db = self.db
        span = db.space.range(start, begin=begin, end=end, prefix=prefix)
        for page in self._steps(db.client.scan_pages(*span, limit=limit, reverse=reverse, max_age_s=age_of(max_age))):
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
        """The keys of `items`; their values are not fetched."""
        db = self.db
        span = db.space.range(start, begin=begin, end=end, prefix=prefix)
        for page in self._steps(db.client.scan_key_pages(*span, limit=limit, reverse=reverse)):
            yield from map(db.space.unpack, page)

    def _steps(self, pages: AsyncIterator[list[T]]) -> Iterator[list[T]]:
        run = self._thread.run
        while (page := run(next_of(pages))) is not None:
            yield page

    def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """How many keys `items` would give, in one moment; a node walks through them."""
        return self._run(self.db.count(start, begin=begin, end=end, prefix=prefix))

    def clear(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> None:
        """Delete all keys that `items` would give, in one moment, however many there are."""
        self._run(self.db.clear(start, begin=begin, end=end, prefix=prefix))

    def watch(
        self, start: Key = (), *, prefix: Key = None, initial: bool = False, from_version: int | None = None
    ) -> Changes:
        """
        Follow every change of keys that begin with ``start``, and of that key itself, from now on.

        With ``initial`` it begins with the keys that are there. ``from_version`` is `Changes.version` of an earlier
        watch, to go on after it.
        """

        async def begun() -> AsyncChanges:
            return await self.db.watch(start, prefix=prefix, initial=initial, from_version=from_version).__aenter__()

        return Changes(self._thread.call(begun()), self._thread)

    def mirror(self, start: Key = (), *, prefix: Key = None, max_bytes: int = MIRROR_BYTES) -> Mirror:
        """Load the keys that `watch` would follow, and keep them current; a `TooLargeError` above ``max_bytes``."""
        mirror = Mirror(self.db, start, prefix, max_bytes)
        mirror.refresh()
        return mirror

    # --- transactions -------------------------------------------------------------------------------------------------

    def run(self, body: Callable[[Transaction], T], *, timeout: Seconds | None = None) -> T:
        """
        Run a function in a transaction, commit, and start it again if others changed what it read.

        It runs in the calling thread. It may run several times, so it must have no other effects. ``timeout`` is how
        long, in seconds, it is begun again: a minute by default.
        """
        thread, db = OneAtATime(self._thread), self.db

        async def begun() -> tuple[Attempts, AsyncTransaction]:
            attempts = db.client.attempts(timeout_s=timeout_of(timeout))
            first = attempts.begin()
            first._runs(body, may_skip_quorum=True)  # noqa: SLF001 - of this package
            return attempts, AsyncTransaction(first, db.space, db.codec)

        async def begun_again(problem: KvorumError) -> AsyncTransaction:
            try:
                await attempts.again(problem)
            except ConflictError as lost:
                db.name_conflict(lost)
                raise
            return AsyncTransaction(attempts.begin(), db.space, db.codec)

        async def finished() -> None:
            await transaction.check_numbers()
            await transaction.client.finish()
            attempts.leave()

        async def left() -> None:
            attempts.leave()

        attempts, transaction = thread.run(begun())
        try:
            while True:
                try:
                    result = body(Transaction(transaction, thread))
                    _must_have_run(body, result)
                    thread.run(finished())
                except KvorumError as problem:
                    pass_on(problem)
                    transaction = thread.run(begun_again(problem))
                except (Exception, SystemExit) as problem:
                    if not thread.run(attempts._is_void(problem)):  # noqa: SLF001 - of this package
                        raise
                    transaction = AsyncTransaction(attempts.begin(), db.space, db.codec)
                else:
                    return result
        except BaseException:
            thread.run(left())
            raise

    # --- what ends by itself ------------------------------------------------------------------------------------------

    def lease(self, ttl: Seconds = 10.0) -> Lease:
        """Make a lease: keys that are set with it are deleted soon after this program stopped living."""
        return Lease(self.db.lease(ttl), self._thread)

    def lock(self, name: Key, *, ttl: Seconds = 10.0, timeout: Seconds | None = None) -> Lock:
        """Make a lock that one program holds at a time; a TimeoutError ends the wait for it. 0: only if it is free."""
        return Lock(self.db.lock(name, ttl=ttl, timeout=timeout), self._thread)


def _must_have_run(body: object, result: object) -> None:
    """Refuse a transaction's function whose code would run only after the commit."""
    if result is not None and inspect.isawaitable(result):
        msg = f"{body!r} is async: use connect_async, or pass an ordinary function"
        raise TypeError(msg)
    if result is not None and inspect.isgeneratorfunction(body):
        msg = f"{body!r} is a generator: it would run after the transaction has ended; return a list"
        raise TypeError(msg)


class Changes:
    """The changes that `Database.watch` gives, each when it comes."""

    def __init__(self, changes: AsyncChanges, thread: LoopThread) -> None:
        self.changes = changes
        self._thread = thread
        self._closed = False

    @property
    def version(self) -> int | None:
        """Every change up to here was handed out; a later watch goes on from it."""
        return self.changes.version

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the iteration, also one that waits in another thread."""
        self._thread.loop.call_soon_threadsafe(self.changes.close)
        self._closed = True

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        """Wait for the next change."""
        return self.next()

    def next(self, timeout: Seconds | None = None) -> Change:
        """Like ``next(changes)``, but raises TimeoutError after ``timeout`` seconds. The watch stays usable."""
        changes, thread = self.changes, self._thread
        wait_s = timeout_of(timeout)
        began = thread.loop.time()
        entries = changes._backlog.entries  # noqa: SLF001 - one class in two faces
        taken: list[Any] = []
        try:
            while not taken:
                needs_loop = not entries or self._closed or thread.process != os.getpid()
                if needs_loop and not thread.call(changes._wait(wait_s, began)):  # noqa: SLF001
                    break
                # Pop an entry if there is one, in a single step that no thread and no signal handler can divide.
                taken += map(list.pop, filter(None, [entries]))
            else:
                return changes._change(taken[0][2])  # noqa: SLF001
        except BaseException as error:
            if not isinstance(error, Exception) or is_interrupt(error):
                entries += taken  # only an event that cannot be decoded is skipped
            raise
        raise StopIteration
