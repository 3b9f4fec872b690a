"""`Transaction`: the same as `AsyncTransaction` for code without asyncio."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

from kvorum_client.database.transactions.iterators import for_this_run
from kvorum_client.database.values.given import keys_of

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable

    from kvorum_client.database.opening.loop_thread import LoopThread
    from kvorum_client.database.transactions.aio import AsyncReadTransaction, AsyncTransaction
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.database.values.given import Bound, HasId, Pairs, Seconds
    from kvorum_client.database.values.pages import Page
    from kvorum_client.subspace import Key


class OneAtATime:
    """Runs the coroutines of one transaction, which several threads may use."""

    def __init__(self, loop_thread: LoopThread) -> None:
        self._loop_thread = loop_thread
        self._lock = threading.RLock()

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """See `LoopThread.run`."""
        with self._lock:
            return self._loop_thread.run(work)

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """See `LoopThread.call`. Other threads go on meanwhile, so this is for waiting for them."""
        return self._loop_thread.call(work)


class ReadTransaction:
    """The read methods of a transaction. Reads can cause conflicts, except those made through ``tr.snapshot``."""

    def __init__(self, reads: AsyncReadTransaction, thread: OneAtATime | LoopThread) -> None:
        self._reads = reads
        self._thread = thread

    def get(self, key: Key, default: Any = None) -> Any:
        """Return the value of a key, or ``default`` if the key does not exist."""
        return self._thread.run(self._reads.get(key, default))

    def items(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> list[tuple[Any, Any]]:
        """Return the (key, value) pairs that `Database.items` selects, in key order."""
        return self._thread.run(
            self._reads.items(start, begin=begin, end=end, prefix=prefix, limit=limit, reverse=reverse)
        )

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
    ) -> Page[tuple[Any, Any]]:
        """Return a page of the pairs that `items` selects, as `Database.page` does."""
        return self._thread.run(
            self._reads.page(start, begin=begin, end=end, prefix=prefix, limit=limit, after=after, reverse=reverse)
        )


class Transaction(ReadTransaction):
    """
    One attempt of a transaction, which `Database.run` passes to its function.

    All reads see one snapshot, plus the transaction's own writes. All writes take effect atomically at the commit.
    """

    def __init__(self, transaction: AsyncTransaction, thread: OneAtATime | LoopThread) -> None:
        super().__init__(transaction, thread)
        self.transaction = transaction

    def __truediv__(self, part: Key) -> Transaction:
        """Return a view of this transaction for the subspace of the keys that begin with ``part``."""
        return Transaction(self.transaction / part, self._thread)

    def with_codec(self, codec: Codec | str) -> Transaction:
        """Return a view of this transaction with another codec: a `Codec`, or a built-in one's name."""
        return Transaction(self.transaction.with_codec(codec), self._thread)

    def _step[T](self, function: Callable[[Transaction], T]) -> T:
        """Call a function as one step of the transaction, with a view of its own. It waits outside of `OneAtATime`."""
        turn = self.transaction.client.turn()
        try:
            with turn:
                if turn.must_wait:
                    self._thread.call(turn.wait())
                return function(Transaction(self.transaction._within(turn.scope), self._thread))  # noqa: SLF001 - one class in two faces
        except BaseException as problem:
            self.transaction.client._fail_if_torn(turn, problem)  # noqa: SLF001 - of this package
            raise

    def _run_step[T](self, call: Callable[[AsyncTransaction], Coroutine[Any, Any, T]]) -> T:
        return self._step(lambda own: self._thread.run(call(own.transaction)))

    @property
    def snapshot(self) -> ReadTransaction:
        """Snapshot reads: they see the same data as other reads of the transaction, but cause no conflicts."""
        return ReadTransaction(self.transaction.snapshot, self._thread)

    def exists(self, key: Key) -> bool:
        """Return whether a key exists, without fetching its value."""
        return self._thread.run(self.transaction.exists(key))

    def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """Return the values of ``keys`` in the same order; ``default`` for each missing key."""
        keys = keys_of(for_this_run(self.transaction.client, keys, "keys"))
        return self._thread.run(self.transaction.get_many(keys, default))

    def keys(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> list[Any]:
        """Return the keys that `items` selects, without fetching values."""
        return self._thread.run(
            self.transaction.keys(start, begin=begin, end=end, prefix=prefix, limit=limit, reverse=reverse)
        )

    def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """Count the keys that `items` selects."""
        return self._thread.run(self.transaction.count(start, begin=begin, end=end, prefix=prefix))

    def set_if_absent(self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None) -> bool:
        """Set a key only if it does not exist, and return whether it was set. Reads the key, so it can conflict."""
        return self._run_step(lambda tr: tr.set_if_absent(key, value, ttl=ttl, lease=lease))

    def compare_and_set(
        self,
        key: Key,
        expected: Any,
        value: Any,
        *,
        ttl: Seconds | None = None,
        lease: HasId | None = None,
        keep_ttl: bool = False,
    ) -> bool:
        """
        Set a key if its value equals ``expected``, and return whether it did. Reads the key, so it can conflict.

        ``expected=None`` requires that the key does not exist. ``value=None`` deletes the key.
        """
        return self._run_step(
            lambda tr: tr.compare_and_set(key, expected, value, ttl=ttl, lease=lease, keep_ttl=keep_ttl)
        )

    def remove(self, key: Key) -> bool:
        """Delete a key, and return whether it existed. Reads the key, so it can conflict."""
        return self._run_step(lambda tr: tr.remove(key))

    def set(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None, keep_ttl: bool = False
    ) -> None:
        """Set the value of a key at the commit. The options are those of `Database.set`."""
        self.transaction.set(key, value, ttl=ttl, lease=lease, keep_ttl=keep_ttl)

    def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: HasId | None = None) -> None:
        """Set several keys at the commit. If one pair cannot be encoded, none is set."""
        self.transaction.set_many(pairs, ttl=ttl, lease=lease)

    def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> None:
        """Store a value under a new key made of ``start`` and a `Versionstamp`, which the commit assigns."""
        self.transaction.set_versionstamped_key(start, value, ttl=ttl)

    def delete(self, key: Key) -> None:
        """Delete a key at the commit. A missing key is not an error."""
        self.transaction.delete(key)

    def delete_many(self, keys: Iterable[Key]) -> None:
        """Delete several keys at the commit."""
        self.transaction.delete_many(keys)

    def expire(self, key: Key, ttl: Seconds) -> None:
        """Make a key expire ``ttl`` seconds after the commit, if the key exists then."""
        self.transaction.expire(key, ttl)

    def persist(self, key: Key) -> None:
        """Remove a key's TTL or lease at the commit, so that the key never expires."""
        self.transaction.persist(key)

    def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> None:
        """
        Add ``amount`` to an integer value at the commit, without reading the key.

        A missing key counts as 0, and expires after ``ttl`` seconds. An existing key keeps its TTL or lease. `get`
        returns the new value, but that read can conflict.

        If an increment fails, the whole commit fails.
        """
        self.transaction.increment(key, amount, ttl=ttl)

    def add(self, key: Key, amount: int = 1) -> None:
        """The same as `increment`."""
        self.transaction.add(key, amount)

    def clear(self, start: Key = (), *, begin: Bound = ..., end: Bound = ..., prefix: Bound = ...) -> None:
        """Delete all keys that `items` selects at the commit. Refuses a bound that is None or empty."""
        self.transaction.clear(start, begin=begin, end=end, prefix=prefix)

    def cancel(self) -> None:
        """Cancel the transaction: none of its writes is committed."""
        self.transaction.cancel()
