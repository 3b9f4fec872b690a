"""A range of keys at a version that history still has, and the commits that have changed it since."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client.batches import PAGE_KEYS
from kvorum_client.errors import InvalidRequestError
from kvorum_client.transaction import means_unknown_family
from kvorum_client.wire import new_struct

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from kvorum_client.client import KvorumClient

WAIT_MS: Final = 100
"""For a node that is behind the one that named a version."""


class Row(NamedTuple):
    """A key with its value and what it ends with."""

    key: bytes
    value: bytes
    ttl_s: float | None = math.inf
    """Seconds that it has left; 0 if it has run out; None if it belongs to a lease."""


class Past:
    """See the module text."""

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes, family: str | None, version: int) -> None:
        self._call = client._caller.call  # noqa: SLF001 - of this package
        self._range = {"begin_key": begin, "end_key": end, "column_family": family}
        self._family = family
        self._version = self._followed = version
        self.gone = 0
        """Keys of `pages` that were deleted since. History has no times to live, so they have none."""

    async def events(self, until: int) -> AsyncIterator[Any]:
        """The structs ``WatchEvent`` that were not given yet, up to a version at least."""
        ranges = [new_struct("WatchRange", **self._range)]
        wait_ms = 0
        while self._followed < until:
            reply = await self._call("watch", {"ranges": ranges, "from_version": self._followed, "timeout_ms": wait_ms})
            wait_ms = WAIT_MS if reply.resume_version == self._followed else 0
            self._followed = reply.resume_version
            for event in reply.events:
                yield event

    async def pages(self) -> AsyncIterator[list[Row]]:
        """All rows in order. Each has the time to live that its key has when the page is read."""
        fields: dict[str, object] = {**self._range, "read_version": self._version, "limit": PAGE_KEYS}
        lifetimes = {"column_family": self._family, "keys_only": True, "with_ttl": True, "consistency": "read_index"}
        expired: set[bytes] = set()
        while True:
            try:
                page = await self._call("snapshotGetRange", fields)
            except InvalidRequestError as problem:
                if means_unknown_family(problem, self._family):
                    return
                raise
            if not page.key_values:
                return
            now = await self._call("getMany", {**lifetimes, "keys": [key for key, _ in page.key_values]})
            if not all(found.found for found in now.results):
                first = page.key_values[0].key
                expired |= {
                    each.key async for each in self.events(now.read_version) if each.expired and each.key >= first
                }
            rows = []
            for (key, value), found in zip(page.key_values, now.results, strict=True):
                ttl_s = math.inf if found.ttl_ms is None else None if found.lease_id else found.ttl_ms / 1000
                rows.append(Row(key, value, 0 if not found.found and key in expired else ttl_s))
                self.gone += not found.found and key not in expired
                expired.discard(key)
            yield rows
            if not page.has_more:
                return
            fields["begin_key"] = page.next_key
