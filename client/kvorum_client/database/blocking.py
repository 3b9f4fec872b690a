"""`Database`: the same as `AsyncDatabase` for code without asyncio. Any thread may use it."""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

from kvorum_client.database.aio import AsyncDatabase, AsyncTransaction, connect_async, id_of
from kvorum_client.database.codecs import decode_pair
from kvorum_client.database.leases import ENTERED_BEFORE, LEAVE_S, must_be_transaction
from kvorum_client.database.loop_thread import loop_thread
from kvorum_client.errors import ConflictError, KvorumError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from types import TracebackType

    from kvorum_client.attempts import Attempts
    from kvorum_client.database.changes import AsyncChanges, Change
    from kvorum_client.database.leases import AsyncLease, AsyncLock
    from kvorum_client.database.loop_thread import LoopThread
    from kvorum_client.observer import Observer
    from kvorum_client.results import KeyValue
    from kvorum_client.subspace import Key

T = TypeVar("T")

ITEMS_TOGETHER: Final = 1000
BYTES_TOGETHER: Final = 1024 * 1024
"""How much is handed from the loop to the thread at once: the handing over costs more than an item."""


def connect(url: str | None = None, *, observer: Observer | None = None) -> Database:
    """
    Open a database.

    ::

        db = kvorum.connect("file:./app-data")
        db.set("greeting", "hello")
        print(db.get("greeting"))

    Args:
        url: Where it is; without, the environment variable KVORUM_URL says it.
            ``file:./app-data`` is a database of this process alone, in a directory. ``memory:`` ends with the process.
            ``kvorum://host1,host2:9090/app`` is the part ``app`` of a cluster: name one node or more, the others are
            found. Options follow a question mark: ``values=json`` (or ``str``, ``bytes``) is what values are,
            ``timeout=15`` how many seconds a call may take, ``strategy=nearest`` (or ``round_robin``, ``sticky``)
            which node answers reads, ``max_age=1`` has it answer alone, perhaps with what was right a second ago.
        observer: Is told of each call, of its attempts, and of the leader; for example `kvorum_client.telemetry`.

    Raises:
        ValueError: The URL cannot be understood, or names certificates that cannot be read.
        DatabaseInUseError: Another process has opened this directory.
    """
    # Not on the loop: while a directory opens, that renews the leases of other databases.
    return Database(connect_async(url, observer=observer), loop_thread())


class Database:
    """
    Keys and values of one part of a cluster, for code without asyncio; each name means what it does in `AsyncDatabase`.

    A forked child may go on using the database of a cluster: it gets connections of its own.
    """

    def __init__(self, db: AsyncDatabase, thread: LoopThread) -> None:
        self.db = db
        """The same for asyncio; its coroutines run on the loop of `loop_thread`."""
        self._first_thread = thread

    @property
    def _thread(self) -> LoopThread:
        return self._first_thread.here()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections; also those of the database of which this is a part."""
        self._thread.call(self.db.close())

    def __truediv__(self, part: Key) -> Database:
        """The part whose keys begin like this."""
        return Database(self.db / part, self._thread)

    # --- single keys --------------------------------------------------------------------------------------------------

    def get(self, key: Key, default: Any = None, *, max_age: float | None = None) -> Any:
        """Value of a key; ``default`` if there is none. ``max_age``: how many seconds old it may be."""
        return self._thread.call(self.db.get(key, default, max_age=max_age))

    def set(self, key: Key, value: Any, *, ttl: float | None = None, lease: Lease | None = None) -> None:
        """Write a key, perhaps one that is deleted after ``ttl`` seconds, or when ``lease`` ends."""
        db = self.db
        packed, encoded = db.space.pack(key), db.codec.encode(value)  # here, so that a warning names the program's line
        self._thread.call(db.client.set(packed, encoded, ttl_s=ttl, lease=id_of(lease)))

    def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        self._thread.call(self.db.delete(key))

    def add(self, key: Key, amount: int = 1) -> None:
        """Add to an integer; nobody who counts at the same time has to start again. A missing key counts as 0."""
        self._thread.call(self.db.add(key, amount))

    # --- many keys ----------------------------------------------------------------------------------------------------

    def items(
        self, start: Key = (), *, limit: int | None = None, reverse: bool = False, max_age: float | None = None
    ) -> Iterator[tuple[Any, Any]]:
        """Keys that begin with ``start``, and their values, in order; ``max_age`` is as for `get`."""
        db, thread = self.db, self._thread
        pairs = db.client.scan(*db.space.range(start), limit=limit, reverse=reverse, max_age_s=max_age)

        async def fetched() -> list[KeyValue]:
            found, size = [], 0
            async for pair in pairs:
                found.append(pair)
                size += len(pair.key) + len(pair.value)
                if len(found) == ITEMS_TOGETHER or size >= BYTES_TOGETHER:
                    break
            return found

        while found := thread.call(fetched()):
            for key, value in found:
                yield decode_pair(db.space, db.codec, key, value)

    def clear(self, start: Key = ()) -> None:
        """Delete all keys that begin with ``start``, in one moment, however many there are."""
        self._thread.call(self.db.clear(start))

    def watch(self, start: Key = (), *, from_version: int | None = None) -> Changes:
        """
        Follow every change of keys that begin with ``start``, and of that key itself, from now on.

        ``from_version`` is `Changes.version` of an earlier watch, to go on after it.
        """

        async def begun() -> AsyncChanges:
            return await self.db.watch(start, from_version=from_version).__aenter__()

        return Changes(self._thread.call(begun()), self._thread)

    # --- transactions -------------------------------------------------------------------------------------------------

    def run(self, body: Callable[[Transaction], T], *, timeout: float | None = None) -> T:
        """
        Run a function in a transaction, commit, and start it again if others changed what it read.

        It runs in the calling thread. It may run several times, so it must have no other effects. ``timeout`` is how
        long, in seconds, it is begun again: a minute by default.
        """
        call, db = self._thread.call, self.db

        async def begun() -> tuple[Attempts, AsyncTransaction]:
            attempts = db.client.attempts(timeout_s=timeout)
            return attempts, AsyncTransaction(attempts.begin(), db.space, db.codec)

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

        async def left() -> None:
            attempts.leave()

        attempts, transaction = call(begun())
        try:
            while True:
                try:
                    result = body(Transaction(transaction, self._thread))
                    if inspect.isawaitable(result):
                        msg = f"{body!r} is async: use connect_async, or pass an ordinary function"
                        raise TypeError(msg)
                    if inspect.isgeneratorfunction(body):
                        msg = f"{body!r} is a generator: it would run after the transaction has ended; return a list"
                        raise TypeError(msg)
                    call(finished())
                except KvorumError as problem:
                    transaction = call(begun_again(problem))
                else:
                    return result
        finally:
            call(left())

    # --- what ends by itself ------------------------------------------------------------------------------------------

    def lease(self, ttl: float = 10.0) -> Lease:
        """Make a lease: keys that are set with it are deleted soon after this program stopped living."""
        return Lease(self.db.lease(ttl), self._thread)

    def lock(self, name: Key, *, ttl: float = 10.0, timeout: float | None = None) -> Lock:
        """Make a lock that one program holds at a time; a TimeoutError ends the wait for it. 0: only if it is free."""
        return Lock(self.db.lock(name, ttl=ttl, timeout=timeout), self._thread)


class Changes:
    """The changes that `Database.watch` gives, each when it comes."""

    def __init__(self, changes: AsyncChanges, thread: LoopThread) -> None:
        self.changes = changes
        self._thread = thread
        self._fetched: list[tuple[int | None, Change | None]] = []
        """The version before the next change, and that change: it stays here if the thread's wait is interrupted."""

    @property
    def version(self) -> int | None:
        """Every change up to here was handed out; a later watch goes on from it."""
        return next((before for before, _ in self._fetched), self.changes.version)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the iteration, also one that waits in another thread."""
        self._thread.loop.call_soon_threadsafe(self.changes.close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        """Wait for the next change."""

        async def fetch() -> None:
            if not self._fetched:
                self._fetched.append((self.changes.version, await anext(self.changes, None)))

        self._thread.call(fetch())
        _, change = self._fetched.pop()
        if change is None:
            raise StopIteration
        return change


class Transaction:
    """One attempt of a transaction; each name means what it does in `AsyncTransaction`."""

    def __init__(self, transaction: AsyncTransaction, thread: LoopThread) -> None:
        self.transaction = transaction
        self._thread = thread

    def __truediv__(self, part: Key) -> Transaction:
        """The same transaction for the part whose keys begin like this."""
        return Transaction(self.transaction / part, self._thread)

    def get(self, key: Key, default: Any = None) -> Any:
        """Value of a key; ``default`` if there is none. The transaction now depends on it."""
        return self._thread.call(self.transaction.get(key, default))

    def items(self, start: Key = (), *, limit: int | None = None, reverse: bool = False) -> list[tuple[Any, Any]]:
        """Keys that begin with ``start``, and their values, in order."""
        return self._thread.call(self.transaction.items(start, limit=limit, reverse=reverse))

    def set(self, key: Key, value: Any, *, ttl: float | None = None, lease: Lease | None = None) -> None:
        """Write a key; see `Database.set`."""
        self.transaction.set(key, value, ttl=ttl, lease=None if lease is None else lease.lease)

    def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        self.transaction.delete(key)

    def add(self, key: Key, amount: int = 1) -> None:
        """Add to an integer: no other transaction has to start again because of this."""
        self.transaction.add(key, amount)

    def clear(self, start: Key = ()) -> None:
        """Delete all keys that begin with ``start``."""
        self.transaction.clear(start)

    def cancel(self) -> None:
        """Write nothing."""
        self.transaction.cancel()


class _Held:
    """Something that lasts for a block, held by a task on the loop while the block runs in its own thread."""

    def __init__(self, held: AsyncLease | AsyncLock, thread: LoopThread) -> None:
        self._held = held
        self._thread = thread
        self._task: asyncio.Task[None] | None = None
        self._end = asyncio.Event()
        self._entered = threading.Lock()

    @property
    def lost(self) -> bool:
        """Whether it has ended although the block still runs: stop what must not be done twice."""
        return self._held.lost

    def __enter__(self) -> Self:
        if not self._entered.acquire(blocking=False):
            raise RuntimeError(ENTERED_BEFORE)
        self._thread = self._thread.here()
        try:
            self._thread.call(self._begin())
        except BaseException:
            # Ctrl-C or a gevent timeout may come when it is held already; it would be renewed for ever.
            self._thread.loop.call_soon_threadsafe(self._end.set)
            self._thread.call(self._given_up())
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """End it; raises LeaseLostError if it was lost before, unless the block failed for another reason."""
        if self._thread.process != os.getpid():
            return  # a forked child leaves the block; its parent still holds this
        self._thread.loop.call_soon_threadsafe(self._end.set)  # also if the wait below is interrupted
        try:
            self._thread.call(self._finish())
        except KvorumError:
            if problem is None:
                raise

    async def _begin(self) -> None:
        begun = asyncio.Event()
        self._task = asyncio.create_task(self._hold(begun))
        self._task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the block may never end
        waiting = asyncio.create_task(begun.wait())
        try:
            await asyncio.wait((waiting, self._task), return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self._task.cancel()
            raise
        finally:
            waiting.cancel()
        if self._task.done():
            await self._task

    async def _given_up(self) -> None:
        """Wait until it is out of the queue: the program may close the database next."""
        if self._task is not None:
            await asyncio.wait((self._task,), timeout=LEAVE_S)

    async def _hold(self, begun: asyncio.Event) -> None:
        async with self._held:
            begun.set()
            await self._end.wait()

    async def _finish(self) -> None:
        assert self._task is not None
        await self._task


class Lease(_Held):
    """A lease that is renewed for as long as the ``with`` block runs; see `Database.lease`."""

    def __init__(self, lease: AsyncLease, thread: LoopThread) -> None:
        super().__init__(lease, thread)
        self.lease = lease

    @property
    def id(self) -> int:
        """Its name in the cluster, once the block has begun."""
        return self.lease.id

    @property
    def ttl(self) -> float:
        """Seconds that the cluster waits for a renewal."""
        return self.lease.ttl


class Lock(_Held):
    """A lock that one program holds at a time; see `Database.lock`."""

    def __init__(self, lock: AsyncLock, thread: LoopThread) -> None:
        super().__init__(lock, thread)
        self.lock = lock

    @property
    def token(self) -> int:
        """Larger for every later holder: other systems can refuse whoever shows a smaller one."""
        return self.lock.token

    def confirm(self, tr: Transaction) -> None:
        """Have a transaction commit only if this program holds the lock; raises LeaseLostError if it does not."""
        must_be_transaction(tr, Transaction)
        self._thread.here().call(self.lock.confirm(tr.transaction))
