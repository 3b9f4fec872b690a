"""A store for py-key-value, in which FastMCP keeps session state, OAuth clients and cached responses."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from kvorum_client.backends.connection import Connection, Source
from kvorum_client.backends.extras import extra

with extra("key-value"):
    from key_value.aio.stores.base import (
        BaseDestroyCollectionStore,
        BaseDestroyStore,
        BaseEnumerateCollectionsStore,
        BaseEnumerateKeysStore,
    )

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from key_value.aio.stores.base import ManagedEntry

    from kvorum_client.backends.values import Name, Values

__all__ = ["KvorumStore"]


class KvorumStore(BaseEnumerateKeysStore, BaseEnumerateCollectionsStore, BaseDestroyCollectionStore, BaseDestroyStore):
    """
    A py-key-value store, which keeps collections of JSON objects in kvorum.

    Args:
        db: A URL or an open database; by default the URL in KVORUM_URL.
        default_collection: The collection for calls that name none.
    """

    def __init__(self, db: Source = None, *, default_collection: str | None = None) -> None:
        self._connection = Connection(db)
        self._connection.open()
        self._run = self._connection.arun
        super().__init__(default_collection=default_collection, stable_api=True)

    @property
    def _values(self) -> Values:
        return self._connection.values("key-value")

    def _entry(self, found: bytes | None) -> ManagedEntry | None:
        return None if found is None else self._serialization_adapter.load_json(found.decode())

    async def _get_managed_entry(self, *, collection: str, key: str) -> ManagedEntry | None:
        return self._entry(await self._run(self._values.get((collection, key))))

    async def _get_managed_entries(self, *, collection: str, keys: Sequence[str]) -> list[ManagedEntry | None]:
        return [*map(self._entry, await self._run(self._values.get_many([(collection, key) for key in keys])))]

    async def _put_managed_entry(self, *, collection: str, key: str, managed_entry: ManagedEntry) -> None:
        await self._put_managed_entries(
            collection=collection, keys=[key], managed_entries=[managed_entry], expires_at=managed_entry.expires_at
        )

    async def _put_managed_entries(
        self,
        *,
        collection: str,
        keys: Sequence[str],
        managed_entries: Sequence[ManagedEntry],
        expires_at: datetime | None,
        **_: Any,
    ) -> None:
        dump = self._serialization_adapter.dump_json
        pairs = zip(keys, managed_entries, strict=True)
        values: dict[Name, bytes] = {(collection, key): dump(entry).encode() for key, entry in pairs}
        await self._run(self._values.set_many(values, math.inf if expires_at is None else expires_at.timestamp()))

    async def _delete_managed_entry(self, *, key: str, collection: str) -> bool:
        return bool(await self._delete_managed_entries(keys=[key], collection=collection))

    async def _delete_managed_entries(self, *, keys: Sequence[str], collection: str) -> int:
        return await self._run(self._values.remove_many([(collection, key) for key in keys]))

    async def _get_collection_keys(self, *, collection: str, limit: int | None = None) -> list[str]:
        found = await self._run(self._values.db.run(lambda tr: self._values.keys(tr, (collection,), limit=limit)))
        return [key for _, key in found]

    async def _get_collection_names(self, *, limit: int | None = None) -> list[str]:
        return await self._run(self._values.children((), limit))

    async def _delete_collection(self, *, collection: str) -> bool:
        existed = bool(await self._get_collection_keys(collection=collection, limit=1))
        await self._run(self._values.clear((collection,)))
        return existed

    async def _delete_store(self) -> bool:
        await self._run(self._values.clear())
        return True
