"""A range of keys at a version that history still has, and the commits that have changed it since."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._calls.batches import PAGE_KEYS, key_pages, look_up
from kvorum_client._calls.watch import watch_request
from kvorum_client._transactions.reader import means_unknown_family
from kvorum_client.errors import InvalidRequestError, UnavailableError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from kvorum_client._api.client import KvorumClient

WAIT_MS: Final = 100
"""For a node that is behind the one that named a version."""

SMALLER: Final = 10
"""If no node can give a page, the following pages are smaller by this factor."""

UNKNOWN: Final = -1.0
"""The time to live of a key that was deleted since, if the node cannot tell whether it had one, or a lease."""


class Row(NamedTuple):
    """A key with its value and what it ends with."""

    key: bytes
    value: bytes
    ttl_s: float | None = math.inf
    """Seconds that it has left; 0 if it has run out; None if it belongs to a lease; or `UNKNOWN`."""


def _ttl_s(found: Any) -> float | None:
    if found.ttl_ms is None:
        return math.inf
    return None if found.lease_id else UNKNOWN if found.ttl_ms < 0 else found.ttl_ms / 1000


def _ttls_of(page: Any) -> dict[bytes, float | None]:
    """Keys without a lease or a time to live are missing."""
    return {page.key_values[each.index][0]: _ttl_s(each) for each in page.lifetimes}


class Past:
    """Reads a range of keys at a version that history still has, and the commits that have changed it since."""

    def __init__(self, client: KvorumClient, begin: bytes, end: bytes, family: str | None, version: int) -> None:
        self._call = client.caller.call
        self._range = {"begin_key": begin, "end_key": end, "column_family": family}
        self._watched = [(begin, end, family)]
        self._family = family
        self._version = self._followed = version
        self._page_keys = PAGE_KEYS
        self._expired: set[bytes] = set()
        self.unknown = 0
        """Rows of `pages` with `UNKNOWN`."""

    async def events(self, until: int) -> AsyncIterator[Any]:
        """The structs ``WatchEvent`` that were not given yet, up to a version at least."""
        wait_s = 0.0
        while self._followed < until:
            reply = await self._call("watch", watch_request(self._watched, self._followed, wait_s))
            wait_s = WAIT_MS / 1000 if reply.resume_version == self._followed else 0
            self._followed = reply.resume_version
            for event in reply.events:
                yield event

    async def pages(self) -> AsyncIterator[list[Row]]:
        """All rows in order. Each has what is left of its time to live when the page is read."""
        fields: dict[str, object] = {**self._range, "read_version": self._version, "with_lifetimes": True}
        while True:
            try:
                page = await self._page(fields)
            except InvalidRequestError as problem:
                if means_unknown_family(problem, self._family):
                    return
                raise
            if not page.key_values:
                return
            ttls = _ttls_of(page)
            if unknown := [key for key, ttl_s in ttls.items() if ttl_s == UNKNOWN]:
                ttls |= await self._ttls_now(unknown)
            self.unknown += sum(ttl_s == UNKNOWN for ttl_s in ttls.values())
            yield [Row(key, value, ttls.get(key, math.inf)) for key, value in page.key_values]
            if not page.has_more:
                return
            fields["begin_key"] = page.next_key

    async def _page(self, fields: dict[str, object]) -> Any:
        """One node gives a whole page. If all nodes are damaged within it, they may still give its parts."""
        while True:
            try:
                return await self._call("snapshotGetRange", fields | {"limit": self._page_keys})
            except UnavailableError as problem:
                if problem.code != "INTERNAL" or self._page_keys == 1:
                    raise
                self._page_keys = max(1, self._page_keys // SMALLER)

    async def rows(self, keys: Sequence[bytes]) -> AsyncIterator[list[Row]]:
        """Like `pages`, for these keys; one that is missing has no time to live, like one of a lease."""
        fields = {"column_family": self._family, "read_version": self._version, "with_ttl": True}
        for first in range(0, len(keys), PAGE_KEYS):
            page = keys[first : first + PAGE_KEYS]
            results = zip(page, await look_up(self._call, page, fields), strict=True)
            rows = [Row(key, each.value, _ttl_s(each)) if each.found else Row(key, b"", None) for key, each in results]
            self.unknown += sum(row.ttl_s == UNKNOWN for row in rows)
            yield rows

    async def lifetimes(self) -> AsyncIterator[tuple[bytes, float | None]]:
        """All keys in order, each with its `Row.ttl_s`. It reads no value."""
        fields: dict[str, object] = {**self._range, "read_version": self._version}
        try:
            async for page in key_pages(self._call, fields, None, one_moment=True):
                for first in range(0, len(page.keys), PAGE_KEYS):
                    ttls = await self._ttls_then(page.keys[first : first + PAGE_KEYS])
                    for pair in ttls.items():
                        yield pair
        except InvalidRequestError as problem:
            if not means_unknown_family(problem, self._family):
                raise

    async def _look_up(self, keys: list[bytes], **when: object) -> Any:
        fields = {"keys": keys, "column_family": self._family, "keys_only": True, "with_ttl": True}
        return await self._call("getMany", fields | when)

    async def _ttls_then(self, keys: list[bytes]) -> dict[bytes, float | None]:
        reply = await self._look_up(keys, read_version=self._version)
        return dict(zip(keys, map(_ttl_s, reply.results), strict=True))

    async def _ttls_now(self, keys: list[bytes]) -> dict[bytes, float | None]:
        """The nearest thing: what the keys end with now, and 0 for those that history has seen expire."""
        now = await self._look_up(keys, consistency="read_index")
        if not all(found.found for found in now.results):
            self._expired |= {
                each.key async for each in self.events(now.read_version) if each.expired and each.key >= keys[0]
            }
        return {
            key: _ttl_s(found) if found.found else 0 if key in self._expired else UNKNOWN
            for key, found in zip(keys, now.results, strict=True)
        }
