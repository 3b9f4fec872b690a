"""`Transaction`: the same as `AsyncTransaction` for code without asyncio."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, TypeVar

from kvorum_client.database._aio.given import keys_of

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterable

    from kvorum_client.database._aio.aio_transaction import AsyncReadTransaction, AsyncTransaction
    from kvorum_client.database._aio.codecs import Codec
    from kvorum_client.database._aio.given import HasId, Pairs, Seconds
    from kvorum_client.database._blocking.loop_thread import LoopThread
    from kvorum_client.subspace import Key

T = TypeVar("T")


class OneAtATime:
    """Runs the coroutines of one transaction, which several threads may use."""

    def __init__(self, loop_thread: LoopThread) -> None:
        self._loop_thread = loop_thread
        self._lock = threading.RLock()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """See `LoopThread.run`."""
        with self._lock:
            return self._loop_thread.run(work)


class ReadTransaction:
    """The reads of a transaction. It depends on what they show, unless they are those of its ``snapshot``."""

    def __init__(self, reads: AsyncReadTransaction, thread: OneAtATime | LoopThread) -> None:
        self._reads = reads
        self._thread = thread

    def get(self, key: Key, default: Any = None) -> Any:
        """Value of a key; ``default`` if there is none."""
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
        """Keys that begin with ``start``, and their values, in order; see `Database.items`."""
        return self._thread.run(
            self._reads.items(start, begin=begin, end=end, prefix=prefix, limit=limit, reverse=reverse)
        )


class Transaction(ReadTransaction):
    """One attempt of a transaction; each name means what it does in `AsyncTransaction`."""

    def __init__(self, transaction: AsyncTransaction, thread: OneAtATime | LoopThread) -> None:
        super().__init__(transaction, thread)
        self.transaction = transaction

    def __truediv__(self, part: Key) -> Transaction:
        """The same transaction for the subspace whose keys begin like this."""
        return Transaction(self.transaction / part, self._thread)

    def with_codec(self, codec: Codec | str) -> Transaction:
        """The same transaction with other values; see `Database.with_codec`."""
        return Transaction(self.transaction.with_codec(codec), self._thread)

    @property
    def snapshot(self) -> ReadTransaction:
        """The same reads, of the same moment, but the transaction commits also if others change what they show."""
        return ReadTransaction(self.transaction.snapshot, self._thread)

    def exists(self, key: Key) -> bool:
        """Whether there is such a key; its value is not fetched."""
        return self._thread.run(self.transaction.exists(key))

    def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """The values of a list of keys, in its order; ``default`` for each that is missing."""
        return self._thread.run(self.transaction.get_many(keys_of(keys), default))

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
        """The keys of `items`; their values are not fetched."""
        return self._thread.run(
            self.transaction.keys(start, begin=begin, end=end, prefix=prefix, limit=limit, reverse=reverse)
        )

    def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """How many keys `items` would give."""
        return self._thread.run(self.transaction.count(start, begin=begin, end=end, prefix=prefix))

    def set_if_absent(self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None) -> bool:
        """Like `set`, unless there is such a key; returns whether it wrote. This reads the key."""
        return self._thread.run(self.transaction.set_if_absent(key, value, ttl=ttl, lease=lease))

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
        """See `Database.compare_and_set`. This reads the key."""
        swap = self.transaction.compare_and_set(key, expected, value, ttl=ttl, lease=lease, keep_ttl=keep_ttl)
        return self._thread.run(swap)

    def remove(self, key: Key) -> bool:
        """Like `delete`; returns whether the key was there. This reads the key."""
        return self._thread.run(self.transaction.remove(key))

    def set(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None, keep_ttl: bool = False
    ) -> None:
        """Write a key; see `Database.set`."""
        self.transaction.set(key, value, ttl=ttl, lease=lease, keep_ttl=keep_ttl)

    def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: HasId | None = None) -> None:
        """Write several keys; none of them if one cannot be encoded."""
        self.transaction.set_many(pairs, ttl=ttl, lease=lease)

    def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> None:
        """Write a new key below ``start``; see `Database.set_versionstamped_key`. Only the commit decides it."""
        self.transaction.set_versionstamped_key(start, value, ttl=ttl)

    def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        self.transaction.delete(key)

    def delete_many(self, keys: Iterable[Key]) -> None:
        """Remove several keys."""
        self.transaction.delete_many(keys)

    def expire(self, key: Key, ttl: Seconds) -> None:
        """Have a key end this long after the commit, if there is such a key then."""
        self.transaction.expire(key, ttl)

    def persist(self, key: Key) -> None:
        """Take a key's time or lease away at the commit."""
        self.transaction.persist(key)

    def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> None:
        """
        Have the commit do `Database.increment`, up to 30 times; it fails as a whole if one of them does.

        The sum is not known before, unless `get` reads it; only then does the transaction depend on the key.
        """
        self.transaction.increment(key, amount, ttl=ttl)

    def add(self, key: Key, amount: int = 1) -> None:
        """Add to an integer: no other transaction has to start again because of this."""
        self.transaction.add(key, amount)

    def clear(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> None:
        """Delete all keys that `items` would give."""
        self.transaction.clear(start, begin=begin, end=end, prefix=prefix)

    def cancel(self) -> None:
        """Write nothing."""
        self.transaction.cancel()
