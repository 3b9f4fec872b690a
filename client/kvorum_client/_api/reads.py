"""The reads of `KvorumClient`: keys and ranges, at a consistency level or with an age."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from kvorum_client._base.arguments import (
    as_bytes,
    as_keys,
    as_range,
    check_family,
    check_seconds,
)
from kvorum_client._calls.batches import key_pages, look_up, times_left
from kvorum_client._calls.starts import LOCAL_LEVELS
from kvorum_client._transactions.reader import means_unknown_family
from kvorum_client.errors import InvalidRequestError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

    from kvorum_client._base.arguments import Data
    from kvorum_client._calls.batches import Ask
    from kvorum_client._calls.calls import Caller
    from kvorum_client._calls.moments import Moments
    from kvorum_client.results import KeyValue

PAGE_PAIRS: Final = 10_000
"""Pairs asked for at once by an unlimited range; the server's size limit usually cuts earlier."""

AGE_MAX_S: Final = 60.0
"""Oldest answer that can be asked for: nodes keep versions for five minutes, unless they are told otherwise."""


type Scanned[T] = tuple[list[T], bytes | None]
"""The keys or pairs of a reply; and the bound at which it has stopped, or None if it has the whole span."""


class Scan[T](Protocol):
    """Makes one request for a span. Unless ``anew`` is true, the reply is from the snapshot of the one before."""

    async def __call__(
        self, span: tuple[bytes, bytes], limit: int | None, *, reverse: bool, anew: bool
    ) -> Scanned[T]: ...


class Reads:
    """The read methods of `KvorumClient`."""

    caller: Caller
    _moments: Moments
    _consistency: str | None
    _max_age_s: float | None

    async def get(
        self,
        key: Data,
        *,
        family: str | None = None,
        consistency: str | None = None,
        max_age_s: float | None = None,
        timeout_s: float | None = None,
    ) -> bytes | None:
        """
        Return the value of a key, or None if the key does not exist.

        Args:
            key: The key, of 1 to 10,240 bytes.
            family: The column family; None is the default family.
            consistency: The consistency level, overriding the client's.
            max_age_s: Seconds by which the value may be stale; an alternative to ``consistency``. The value is never
                older than what this client has already read or written. Most such reads involve only one node.
            timeout_s: Seconds for this call, overriding the client's timeout.
        """
        key = as_bytes("key", key)
        check_family(family)
        age_s = self._age(consistency, max_age_s)
        if age_s is not None:
            return await self._get_aged(key, family, age_s, timeout_s)
        level = consistency or self._consistency
        reply = await self.caller.call(
            "get",
            {"key": key, "column_family": family, "consistency": level},
            timeout_s=timeout_s,
            prefer_leader=_wants_leader(level),
        )
        return binary(reply.value) if reply.found else None

    async def _get_aged(self, key: bytes, family: str | None, age_s: float, timeout_s: float | None) -> bytes | None:
        fields: dict[str, object] = {"key": key, "column_family": family}
        try:
            reply = await self._moments.read("snapshotGet", fields, age_s, timeout_s)
        except InvalidRequestError as problem:
            if means_unknown_family(problem, family):
                return None
            raise
        return binary(reply.value) if reply.found else None

    def _age(self, consistency: str | None, max_age_s: float | None) -> float | None:
        """How old an answer may be; None if a level decides."""
        if consistency is None:
            return self._max_age_s if max_age_s is None else checked_age(max_age_s)
        if max_age_s is not None:
            text = "consistency and max_age_s exclude each other"
            raise InvalidRequestError(text)
        return None

    async def get_read_version(self, *, consistency: str | None = None, timeout_s: float | None = None) -> int:
        """Return a version that shows, by default, everything acknowledged before the call."""
        level = consistency or self._consistency
        reply = await self.caller.read_version(level, timeout_s=timeout_s, prefer_leader=_wants_leader(level))
        return int(reply.read_version)

    async def ping(self, *, timeout_s: float | None = None) -> None:
        """Return once a leader and a majority have answered; raises what a read would if the cluster serves nobody."""
        await self.get_read_version(consistency="read_index", timeout_s=timeout_s)

    # --- many keys, and keys without their values -------------------------------------------------------------------

    async def get_many(
        self,
        keys: Iterable[Data],
        *,
        family: str | None = None,
        consistency: str | None = None,
        timeout_s: float | None = None,
    ) -> list[bytes | None]:
        """Return the value or None for each key, from one snapshot. Takes one request per 1,000 keys or 8 MiB."""
        ask, fields = self._reader(family, consistency, timeout_s)
        return [found.value for found in await look_up(ask, as_keys(keys), fields)]

    async def exists(
        self, key: Data, *, family: str | None = None, consistency: str | None = None, timeout_s: float | None = None
    ) -> bool:
        """Return whether a key exists, without fetching its value."""
        ask, fields = self._reader(family, consistency, timeout_s)
        (found,) = await look_up(ask, as_keys([key]), fields | {"keys_only": True})
        return bool(found.found)

    async def ttl(
        self, key: Data, *, family: str | None = None, consistency: str | None = None, timeout_s: float | None = None
    ) -> float | None:
        """
        Return the remaining time to live (TTL) of a key, in seconds.

        Returns ``math.inf`` for a key without expiry, and None for a missing key. For a key that is attached to a
        lease, returns the full TTL of the lease.
        """
        ask, fields = self._reader(family, consistency, timeout_s)
        return (await times_left(ask, as_keys([key]), fields))[0]

    async def get_keys(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
        consistency: str | None = None,
        timeout_s: float | None = None,
    ) -> list[bytes]:
        """Return the keys with begin <= key < end, from one snapshot. Takes one request per 10,000 keys or 256 KiB."""
        ask, fields = self._reader(family, consistency, timeout_s)
        pages = key_pages(ask, fields | _bounds(begin, end, limit, reverse=reverse), limit, one_moment=True)
        return [key async for page in pages for key in page.keys]

    def scan_keys(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
        consistency: str | None = None,
        timeout_s: float | None = None,
    ) -> AsyncIterator[bytes]:
        """Iterate over the keys with begin <= key < end. Reads one page at a time, each from its own snapshot."""
        pages = self.scan_key_pages(
            begin, end, limit=limit, reverse=reverse, family=family, consistency=consistency, timeout_s=timeout_s
        )
        return (key async for page in pages for key in page)

    def scan_key_pages(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
        consistency: str | None = None,
        timeout_s: float | None = None,
    ) -> AsyncIterator[list[bytes]]:
        """Iterate over the keys with begin <= key < end in pages: one list for each reply."""
        ask, fields = self._reader(family, consistency, timeout_s)
        pages = key_pages(ask, fields | _bounds(begin, end, limit, reverse=reverse), limit, one_moment=False)
        return (page.keys async for page in pages)

    async def count(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        family: str | None = None,
        consistency: str | None = None,
        timeout_s: float | None = None,
    ) -> int:
        """Count the keys with begin <= key < end. The node scans the keys, but does not send them."""
        return await self._counter(family, consistency, timeout_s)(begin, end)

    def _counter(
        self, family: str | None = None, consistency: str | None = None, timeout_s: float | None = None
    ) -> Callable[[Data, Data | None], Awaitable[int]]:
        """A `count` for several ranges, all from one snapshot."""
        ask, fields = self._reader(family, consistency, timeout_s)

        async def count(begin: Data, end: Data | None) -> int:
            nonlocal fields
            request = fields | _bounds(begin, end) | {"count_only": True}
            pages = [page async for page in key_pages(ask, request, None, one_moment=True)]
            fields = {"column_family": family, "read_version": pages[0].read_version}
            return sum(page.count for page in pages)

        return count

    def _reader(
        self, family: str | None, consistency: str | None, timeout_s: float | None
    ) -> tuple[Ask, dict[str, object]]:
        """How these reads are asked, and their common fields. A client with ``max_age_s`` must not go back in time."""
        check_family(family)
        level = consistency or (self._consistency if self._max_age_s is None else "read_index")
        ask = partial(self.caller.call, timeout_s=timeout_s, prefer_leader=_wants_leader(level))
        return ask, {"column_family": family, "consistency": level}

    # --- ranges -----------------------------------------------------------------------------------------------------

    async def get_range(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
        consistency: str | None = None,
        max_age_s: float | None = None,
        timeout_s: float | None = None,
    ) -> list[KeyValue]:
        """
        Return the key-value pairs with begin <= key < end, ascending, or descending with ``reverse``.

        A result above about 8 MiB is read in pages, each from its own snapshot. For a single snapshot, read in a
        transaction or pass ``max_age_s`` (see `get`). ``end=None`` stands for the byte ``ff``, so it excludes keys that
        begin with that byte.
        """
        request = self._range_request(begin, end, limit, reverse=reverse, family=family, consistency=consistency)
        age_s = self._age(consistency, max_age_s)
        return [pair async for page in self._pages(request, limit, age_s, timeout_s) for pair in page]

    def scan(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
        consistency: str | None = None,
        max_age_s: float | None = None,
    ) -> AsyncIterator[KeyValue]:
        """Iterate over the key-value pairs that `get_range` returns, with one page in memory at a time."""
        pages = self.scan_pages(
            begin, end, limit=limit, reverse=reverse, family=family, consistency=consistency, max_age_s=max_age_s
        )
        return (pair async for page in pages for pair in page)

    def scan_pages(
        self,
        begin: Data = b"",
        end: Data | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        family: str | None = None,
        consistency: str | None = None,
        max_age_s: float | None = None,
    ) -> AsyncIterator[list[KeyValue]]:
        """Iterate over the key-value pairs that `get_range` returns in pages: one list for each reply."""
        # The arguments are checked at once, not when the first page is wanted.
        request = self._range_request(begin, end, limit, reverse=reverse, family=family, consistency=consistency)
        return self._pages(request, limit, self._age(consistency, max_age_s))

    def _scanner(self, max_age_s: float | None, *, one_moment: bool = False) -> Scan[KeyValue]:
        """A `Scan` of pairs. With an age or ``one_moment``, all replies are from one snapshot."""
        age_s = self._age(None, max_age_s)
        version: object = None

        async def scan(span: tuple[bytes, bytes], limit: int | None, *, reverse: bool, anew: bool) -> Scanned[KeyValue]:
            nonlocal version
            request: dict[str, object] = {
                "begin_key": span[0],
                "end_key": span[1],
                "end_or_equal": False,
                "reverse": reverse or None,
                "column_family": None,
                "consistency": self._consistency,
                "limit": min(limit or PAGE_PAIRS, PAGE_PAIRS),
            }
            if version is not None and (one_moment or age_s is not None or not anew):
                request["read_version"] = version
            if age_s is None and "read_version" not in request:
                reply = await self.caller.call("getRange", request, prefer_leader=_wants_leader(self._consistency))
                version = reply.read_version
            else:
                reply = await self._aged_page(request, age_s or 0, None)
                version = request["read_version"]
            return reply.key_values, _edge(reply, reverse=reverse)

        return scan

    def _key_scanner(self) -> Scan[bytes]:
        """A `Scan` of keys."""
        ask, newest = self._reader(None, None, None)
        same = newest

        async def scan(span: tuple[bytes, bytes], limit: int | None, *, reverse: bool, anew: bool) -> Scanned[bytes]:
            nonlocal same
            request = _bounds(*span, reverse=reverse) | {"limit": min(limit or 0, (1 << 31) - 1)}
            reply = await ask("getKeys", request | (newest if anew else same))
            same = {"read_version": reply.read_version}
            return reply.keys, _edge(reply, reverse=reverse)

        return scan

    def _range_request(
        self,
        begin: Data,
        end: Data | None,
        limit: int | None,
        *,
        reverse: bool,
        family: str | None,
        consistency: str | None,
    ) -> dict[str, object]:
        """Check the arguments and give the fields of the request for the first page, but for its limit."""
        begin, end = as_range(begin, end, limit)
        check_family(family)
        return {
            "begin_key": begin,
            "end_key": end,
            "end_or_equal": False,
            "reverse": reverse or None,
            "column_family": family,
            "consistency": consistency or self._consistency,
        }

    async def _pages(
        self, request: dict[str, object], left: int | None, age_s: float | None, timeout_s: float | None = None
    ) -> AsyncIterator[list[KeyValue]]:
        """Fetch page by page until ``left`` pairs have come, or all."""
        prefer_leader = _wants_leader(cast("str | None", request["consistency"]))
        while left is None or left > 0:
            request["limit"] = PAGE_PAIRS if left is None else min(left, PAGE_PAIRS)
            if age_s is None:
                reply = await self.caller.call("getRange", request, timeout_s=timeout_s, prefer_leader=prefer_leader)
            else:
                reply = await self._aged_page(request, age_s, timeout_s)
                if reply is None:
                    return
            page = reply.key_values
            if left is not None:
                left -= len(page)
            yield page
            if not reply.has_more:
                return
            following = binary(reply.next_key)
            request |= {"end_key": following, "end_or_equal": True} if request["reverse"] else {"begin_key": following}

    async def _aged_page(self, request: dict[str, object], age_s: float, timeout_s: float | None) -> Any:
        """One page at the version of the first one; None if the family did not exist then."""
        request.pop("consistency", None)
        if "read_version" in request:
            return await self.caller.call("snapshotGetRange", request, timeout_s=timeout_s)
        try:
            return await self._moments.read("snapshotGetRange", request, age_s, timeout_s)
        except InvalidRequestError as problem:
            if means_unknown_family(problem, cast("str | None", request["column_family"])):
                return None
            raise


def _bounds(begin: Data, end: Data | None, limit: int | None = None, *, reverse: bool = False) -> dict[str, object]:
    begin, end = as_range(begin, end, limit)
    return {"begin_key": begin, "end_key": end, "reverse": bool(reverse)}


def _edge(reply: Any, *, reverse: bool) -> bytes | None:
    return binary(reply.next_key) + (b"\0" if reverse else b"") if reply.has_more else None


def checked_age(max_age_s: float | None) -> float | None:
    """The same number, if an answer can be that old."""
    if max_age_s is None:
        return None
    check_seconds("max_age_s", max_age_s)
    if not 0 <= max_age_s <= AGE_MAX_S:
        text = f"max_age_s must be 0 to {AGE_MAX_S:g} seconds, not {max_age_s}"
        raise InvalidRequestError(text)
    return max_age_s


def _wants_leader(level: str | None) -> bool:
    return level is None or level.lower() not in LOCAL_LEVELS


def binary(value: object) -> bytes:
    """A field of a reply, for the type checker."""
    assert isinstance(value, bytes), "a binary field arrives as bytes"
    return value
