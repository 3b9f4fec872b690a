"""`Transaction`: the same as `AsyncTransaction` for code without asyncio."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client.database.aio_transaction import AsyncReadTransaction, AsyncTransaction
    from kvorum_client.database.codecs import Codec
    from kvorum_client.database.given import HasId, Pairs, Seconds
    from kvorum_client.database.loop_thread import LoopThread
    from kvorum_client.subspace import Key


class ReadTransaction:
    """The reads of a transaction. It depends on what they show, unless they are those of its ``snapshot``."""

    def __init__(self, reads: AsyncReadTransaction, thread: LoopThread) -> None:
        self._reads = reads
        self._thread = thread

    def get(self, key: Key, default: Any = None) -> Any:
        """Value of a key; ``default`` if there is none."""
        return self._thread.call(self._reads.get(key, default))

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
        return self._thread.call(
            self._reads.items(start, begin=begin, end=end, prefix=prefix, limit=limit, reverse=reverse)
        )


class Transaction(ReadTransaction):
    """One attempt of a transaction; each name means what it does in `AsyncTransaction`."""

    def __init__(self, transaction: AsyncTransaction, thread: LoopThread) -> None:
        super().__init__(transaction, thread)
        self.transaction = transaction

    def __truediv__(self, part: Key) -> Transaction:
        """The same transaction for the part whose keys begin like this."""
        return Transaction(self.transaction / part, self._thread)

    def with_codec(self, codec: Codec | str) -> Transaction:
        """The same transaction with other values; see `Database.with_codec`."""
        return Transaction(self.transaction.with_codec(codec), self._thread)

    @property
    def snapshot(self) -> ReadTransaction:
        """The same reads, of the same moment, but the transaction commits also if others change what they show."""
        return ReadTransaction(self.transaction.snapshot, self._thread)

    def set(self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None) -> None:
        """Write a key; see `Database.set`."""
        self.transaction.set(key, value, ttl=ttl, lease=lease)

    def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: HasId | None = None) -> None:
        """Write several keys; none of them if one cannot be encoded."""
        self.transaction.set_many(pairs, ttl=ttl, lease=lease)

    def set_versionstamped_key(self, start: Key, value: Any) -> None:
        """Write a new key below ``start``; see `Database.set_versionstamped_key`. Only the commit decides it."""
        self.transaction.set_versionstamped_key(start, value)

    def delete(self, key: Key) -> None:
        """Remove a key; a missing one is no error."""
        self.transaction.delete(key)

    def delete_many(self, keys: Iterable[Key]) -> None:
        """Remove several keys."""
        self.transaction.delete_many(keys)

    def add(self, key: Key, amount: int = 1) -> None:
        """Add to an integer: no other transaction has to start again because of this."""
        self.transaction.add(key, amount)

    def clear(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> None:
        """Delete all keys that `items` would give."""
        self.transaction.clear(start, begin=begin, end=end, prefix=prefix)

    def cancel(self) -> None:
        """Write nothing."""
        self.transaction.cancel()
