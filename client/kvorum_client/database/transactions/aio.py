"""`AsyncTransaction`: what the function that `AsyncDatabase.run` runs reads and writes with."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client._transactions.scoped_view import ScopedView
from kvorum_client.database.transactions.iterators import for_this_run
from kvorum_client.database.transactions.pending import to_await, writes_if_awaited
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
from kvorum_client.database.values.given import bounds_to_clear, keys_of, lifetime, pairs_of, to_be_stamped, ttl_of
from kvorum_client.database.values.pages import Page
from kvorum_client.database.values.selection import Selection, scan_of
from kvorum_client.database.values.swap import Swap

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client._transactions.scopes import Scope
    from kvorum_client._transactions.transaction import SnapshotReads
    from kvorum_client._transactions.transaction import Transaction as ClientTransaction
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.database.values.given import Bound, HasId, Pairs, Seconds
    from kvorum_client.subspace import Key, Subspace


class AsyncReadTransaction:
    """The read methods of a transaction. Reads can cause conflicts, except those made through ``tr.snapshot``."""

    _whole: AsyncTransaction
    """For a snapshot, its transaction. A call with several reads takes its turn there."""

    def __init__(self, reads: ClientTransaction | SnapshotReads, space: Subspace, codec: Codec) -> None:
        self._reads = reads
        self.space = space
        self.codec = codec

    @to_await
    async def get(self, key: Key, default: Any = None) -> Any:
        """Return the value of a key, or ``default`` if the key does not exist."""
        found = await self._reads.get(self.space.pack(key))
        return default if found is None else decode_value(self.codec, key, found)

    @to_await
    async def items(
        self,
        start: Key = (),
        *,
        begin: Key = None,
        end: Key = None,
        prefix: Key = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> list[tuple[Any, Any]]:
        """Return the (key, value) pairs that `AsyncDatabase.items` selects, in key order."""
        selection = Selection(self.space, start, begin, end, prefix)
        pairs = await selection.listed(scan_of(self._reads.get_range), limit=limit, reverse=reverse)
        return [*decode_page(self.space, self.codec, pairs, start)]

    @to_await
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
    ) -> Page[tuple[Any, Any]]:
        """Return a page of the pairs that `items` selects, as `AsyncDatabase.page` does."""
        selection = Selection(self.space, start, begin, end, prefix)
        pairs, cursor = await selection.page(scan_of(self._reads.get_range), limit, after, reverse=reverse)
        return Page([*decode_page(self.space, self.codec, pairs, start)], cursor)


class AsyncTransaction(AsyncReadTransaction):
    """
    One attempt of a transaction, which `AsyncDatabase.run` passes to its function.

    All reads see one snapshot, plus the transaction's own writes. All writes take effect atomically at the commit.
    """

    def __init__(
        self, transaction: ClientTransaction, space: Subspace, codec: Codec, writes: list[Any] | None = None
    ) -> None:
        super().__init__(transaction, space, codec)
        self.client = transaction
        """The underlying byte-level transaction, for operations that this class lacks."""
        self._writes = [] if writes is None else writes

    def __truediv__(self, part: Key) -> AsyncTransaction:
        """Return a view of this transaction for the subspace of the keys that begin with ``part``."""
        return AsyncTransaction(self.client, self.space / part, self.codec, self._writes)

    def with_codec(self, codec: Codec | str) -> AsyncTransaction:
        """Return a view of this transaction with another codec: a `Codec`, or a built-in one's name."""
        return AsyncTransaction(self.client, self.space, as_codec(codec), self._writes)

    def _within(self, scope: Scope | None) -> AsyncTransaction:
        """Return a view of this transaction that works in a scope, whichever thread uses it."""
        return AsyncTransaction(ScopedView(self.client, scope), self.space, self.codec, self._writes)

    @property
    def snapshot(self) -> AsyncReadTransaction:
        """Snapshot reads: they see the same data as other reads of the transaction, but cause no conflicts."""
        view = AsyncReadTransaction(self.client.snapshot, self.space, self.codec)
        view._whole = self  # noqa: SLF001 - of its base class
        return view

    @to_await
    async def exists(self, key: Key) -> bool:
        """Return whether a key exists, without fetching its value."""
        return await self.client.exists(self.space.pack(key))

    @to_await
    async def get_many(self, keys: Iterable[Key], default: Any = None) -> list[Any]:
        """Return the values of ``keys`` in the same order; ``default`` for each missing key."""
        keys = keys_of(for_this_run(self.client, keys, "keys"))
        return decode_values(self.codec, keys, await self.client.get_many(map(self.space.pack, keys)), default)

    @to_await
    async def keys(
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
        selection = Selection(self.space, start, begin, end, prefix)
        keys = await selection.listed(scan_of(self.client.get_keys), limit=limit, reverse=reverse)
        return [*decode_keys(self.space, keys, start)]

    @to_await
    async def count(self, start: Key = (), *, begin: Key = None, end: Key = None, prefix: Key = None) -> int:
        """Count the keys that `items` selects."""
        return await Selection(self.space, start, begin, end, prefix).count(self.client.count)

    @writes_if_awaited
    async def set_if_absent(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None
    ) -> bool:
        """Set a key only if it does not exist, and return whether it was set. Reads the key, so it can conflict."""
        packed, encoded, ends = self.space.pack(key), encode_value(self.codec, key, value), lifetime(ttl, lease)
        if await self.client.get(packed) is not None:
            return False
        self.client.set(packed, encoded, **ends)
        return True

    @writes_if_awaited
    async def compare_and_set(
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
        ends = lifetime(ttl, lease, keep_ttl=keep_ttl)
        return await Swap(self.space, self.codec, key, expected, value, ends).within(self.client)

    @writes_if_awaited
    async def remove(self, key: Key) -> bool:
        """Delete a key, and return whether it existed. Reads the key, so it can conflict."""
        found = await self.exists(key)
        self.delete(key)
        return found

    def set(
        self, key: Key, value: Any, *, ttl: Seconds | None = None, lease: HasId | None = None, keep_ttl: bool = False
    ) -> None:
        """Set the value of a key at the commit. The options are those of `AsyncDatabase.set`."""
        if ttl is None and lease is None and not keep_ttl:
            self.client._set_plain(self.space.pack(key), encode_value(self.codec, key, value))  # noqa: SLF001 - encoded here
            return
        ends = lifetime(ttl, lease, keep_ttl=keep_ttl)
        self.client.set(self.space.pack(key), encode_value(self.codec, key, value), **ends)

    def set_many(self, pairs: Pairs, *, ttl: Seconds | None = None, lease: HasId | None = None) -> None:
        """Set several keys at the commit. If one pair cannot be encoded, none is set."""
        pairs = for_this_run(self.client, pairs, "pairs")
        ends = lifetime(ttl, lease)
        _set_all(self.client, encode_pairs(self.space, self.codec, pairs_of(pairs)), ends)

    def set_versionstamped_key(self, start: Key, value: Any, *, ttl: Seconds | None = None) -> None:
        """Store a value under a new key made of ``start`` and a `Versionstamp`, which the commit assigns."""
        stem, encoded = to_be_stamped(self.space, start), encode_value(self.codec, start, value)
        self.client.set_versionstamped_key(stem, encoded, ttl_s=None if ttl is None else ttl_of(ttl))

    def delete(self, key: Key) -> None:
        """Delete a key at the commit. A missing key is not an error."""
        self.client.delete(self.space.pack(key))

    def delete_many(self, keys: Iterable[Key]) -> None:
        """Delete several keys at the commit."""
        _delete_all(self.client, self.space, for_this_run(self.client, keys, "keys"))

    def expire(self, key: Key, ttl: Seconds) -> None:
        """Make a key expire ``ttl`` seconds after the commit, if the key exists then."""
        self.client.expire(self.space.pack(key), ttl_of(ttl))

    def persist(self, key: Key) -> None:
        """Remove a key's TTL or lease at the commit, so that the key never expires."""
        self.client.expire(self.space.pack(key), None)

    def increment(self, key: Key, amount: int = 1, *, ttl: Seconds | None = None) -> None:
        """
        Add ``amount`` to an integer value at the commit, without reading the key.

        A missing key counts as 0, and expires after ``ttl`` seconds. An existing key keeps its TTL or lease. `get`
        returns the new value, but that read can conflict.

        If an increment fails, the whole commit fails.
        """
        must_count(self.codec)
        self.client.increment(self.space.pack(key), amount, **lifetime(ttl, None))

    def add(self, key: Key, amount: int = 1) -> None:
        """The same as `increment`."""
        self.increment(key, amount)

    def clear(self, start: Key = (), *, begin: Bound = ..., end: Bound = ..., prefix: Bound = ...) -> None:
        """Delete all keys that `items` selects at the commit. Refuses a bound that is None or empty."""
        spans = Selection(self.space, start, **bounds_to_clear(begin=begin, end=end, prefix=prefix)).spans()
        self.client._write_all("CLEAR_RANGE", [*spans])  # noqa: SLF001 - packed here

    def cancel(self) -> None:
        """Cancel the transaction: none of its writes is committed."""
        self.client.cancel()


def _delete_all(transaction: ClientTransaction, space: Subspace, keys: Iterable[Key]) -> None:
    """Delete keys; none, if one cannot be packed."""
    pairs = [(space.pack(key), None) for key in keys_of(keys)]
    transaction._write_all("delete", pairs)  # noqa: SLF001 - packed here


def _set_all(transaction: ClientTransaction, pairs: list[tuple[bytes, bytes]], ends: dict[str, Any]) -> None:
    """Write encoded pairs; ``ends`` is what `lifetime` gives."""
    transaction._write_all("set", pairs, **ends)  # noqa: SLF001 - encoded here
