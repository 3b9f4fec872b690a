"""The reads of `KvorumClient`: keys and ranges, at a consistency level or with an age."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client._base.arguments import (
    as_bytes,
    as_keys,
    as_range,
    check_family,
    check_seconds,
)
from kvorum_client._calls.batches import key_pages, look_up, times_left
from kvorum_client._calls.starts import LOCAL_LEVELS
from kvorum_client._transactions.transaction import means_unknown_family
from kvorum_client.errors import InvalidRequestError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

    from kvorum_client._base.arguments import Data
    from kvorum_client._calls.batches import Ask
    from kvorum_client._calls.calls import Caller
    from kvorum_client._calls.moments import Moments
    from kvorum_client.results import KeyValue

PAGE_PAIRS: Final = 10_000
"""Pairs asked for at once by an unlimited range; the server's size limit usually cuts earlier."""

AGE_MAX_S: Final = 60.0
"""Oldest answer that can be asked for: nodes keep versions for five minutes, unless they are told otherwise."""


class Reads:
    """See the module text."""

    _caller: Caller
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
        Value of a key, or None.

        Args:
            key: 1 to 10,240 bytes.
            family: Column family; None is the default one.
            consistency: Read level instead of the client's.
            max_age_s: Instead of a level: the answer shows whatever was acknowledged longer ago than this many
                seconds, and everything that this client has seen or written. So it never goes back in time, whichever
                node gives it, and most answers need only that one node.
            timeout_s: Time budget instead of the client's.
        """
        key = as_bytes("key", key)
        check_family(family)
        age_s = self._age(consistency, max_age_s)
        if age_s is not None:
            return await self._get_aged(key, family, age_s, timeout_s)
        level = consistency or self._consistency
        reply = await self._caller.call(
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
        reply = await self._caller.call(
            "getReadVersion", {"consistency": level}, timeout_s=timeout_s, prefer_leader=_wants_leader(level)
        )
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
        """Value or None for each key, all of one moment; one request for a thousand keys or 8 MiB."""
        ask, fields = self._reader(family, consistency, timeout_s)
        return [found.value for found in await look_up(ask, as_keys(keys), fields)]

    async def exists(
        self, key: Data, *, family: str | None = None, consistency: str | None = None, timeout_s: float | None = None
    ) -> bool:
        """Whether a key has a value, which is not fetched."""
        ask, fields = self._reader(family, consistency, timeout_s)
        (found,) = await look_up(ask, as_keys([key]), fields | {"keys_only": True})
        return bool(found.found)

    async def ttl(
        self, key: Data, *, family: str | None = None, consistency: str | None = None, timeout_s: float | None = None
    ) -> float | None:
        """Seconds that a key has left: None if there is no such key, ``math.inf`` if it stays, or all of its lease."""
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
        """The keys of `get_range`, all of one moment; one request for 10,000 of them or 256 KiB."""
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
        """Like `get_keys`, key by key, with one page in memory at a time; each page is of its own moment."""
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
        """Like `scan_keys`, with the keys of one reply at a time."""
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
        """How many keys `get_keys` would find; they are walked through on the node, and not sent."""
        ask, fields = self._reader(family, consistency, timeout_s)
        pages = key_pages(ask, fields | _bounds(begin, end) | {"count_only": True}, None, one_moment=True)
        return sum([page.count async for page in pages])

    def _reader(
        self, family: str | None, consistency: str | None, timeout_s: float | None
    ) -> tuple[Ask, dict[str, object]]:
        """How these reads are asked, and their common fields. A client with ``max_age_s`` must not go back in time."""
        check_family(family)
        level = consistency or (self._consistency if self._max_age_s is None else "read_index")
        ask = partial(self._caller.call, timeout_s=timeout_s, prefer_leader=_wants_leader(level))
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
        Pairs with begin <= key < end, ascending, or descending with ``reverse``.

        One reply holds at most about 8 MiB; a longer result is fetched in pages, each of its own moment. Where all
        must be of one moment, read in a transaction, or with ``max_age_s``, which means what it does in `get`.
        ``end`` None means ``ff``: keys that start with the byte ff lie after it.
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
        """Like `get_range`, pair by pair, with one page in memory at a time."""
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
        """Like `scan`, with the pairs of one reply at a time."""
        # The arguments are checked at once, not when the first page is wanted.
        request = self._range_request(begin, end, limit, reverse=reverse, family=family, consistency=consistency)
        return self._pages(request, limit, self._age(consistency, max_age_s))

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
                reply = await self._caller.call("getRange", request, timeout_s=timeout_s, prefer_leader=prefer_leader)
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
            return await self._caller.call("snapshotGetRange", request, timeout_s=timeout_s)
        try:
            return await self._moments.read("snapshotGetRange", request, age_s, timeout_s)
        except InvalidRequestError as problem:
            if means_unknown_family(problem, cast("str | None", request["column_family"])):
                return None
            raise


def _bounds(begin: Data, end: Data | None, limit: int | None = None, *, reverse: bool = False) -> dict[str, object]:
    begin, end = as_range(begin, end, limit)
    return {"begin_key": begin, "end_key": end, "reverse": bool(reverse)}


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
