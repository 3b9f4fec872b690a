"""Requests about several keys, as client and transaction both make them: commits, getMany and getKeys."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base import reserve
from kvorum_client._connections.wire import struct_type
from kvorum_client.errors import InvalidRequestError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence

    from kvorum_client._calls.calls import Caller

type Ask = Callable[[str, dict[str, object]], Awaitable[Any]]
"""Makes a call, given by its method and its fields."""

PAGE_KEYS: Final = 1000
"""Keys that one getMany takes."""


def operation(kind: str, key: bytes, value: bytes | None, family: str | None, **more: object) -> object:
    """One step of a commit."""
    made: object = struct_type("Operation")(kind, key, value, family, **more)
    return made


async def commit(
    caller: Caller, fields: dict[str, object], timeout_s: float | None, *, retry_unknown: bool = False
) -> Any:
    """Send a commit; a node that does not know one of its operations is too old, and the error says so."""
    if part := reserve.part.get():
        fields["reserve"] = part
    try:
        return await caller.call("atomicCommit", fields, timeout_s=timeout_s, retry_unknown=retry_unknown)
    except InvalidRequestError as problem:
        if problem.code != "INVALID_OPERATION" or "unknown operation type" not in str(problem):
            raise
        text = f"{problem.endpoint} runs a release that does not have this call; upgrade all members. Nothing was done"
        raise InvalidRequestError(text, code=problem.code, endpoint=problem.endpoint) from problem


async def look_up(ask: Ask, keys: Sequence[bytes], fields: Mapping[str, object]) -> list[Any]:
    """A struct ``Found`` for each key, all at the version of the first reply."""
    results: list[Any] = []
    while len(results) < len(keys):
        reply = await ask("getMany", {**fields, "keys": keys[len(results) : len(results) + PAGE_KEYS]})
        results += reply.results
        fields = _at(fields, reply.read_version)
    return results


async def times_left(ask: Ask, keys: Sequence[bytes], fields: Mapping[str, object]) -> list[float | None]:
    """Seconds that each key has left. Each page is of the newest version, since history has no lifetimes."""
    found: list[Any] = []
    fields = {**fields, "keys_only": True, "with_ttl": True}
    for first in range(0, len(keys), PAGE_KEYS):
        found += await look_up(ask, keys[first : first + PAGE_KEYS], fields)
    return [(math.inf if each.ttl_ms is None else each.ttl_ms / 1000) if each.found else None for each in found]


async def key_pages(ask: Ask, fields: dict[str, object], left: int | None, *, one_moment: bool) -> AsyncIterator[Any]:
    """The replies of getKeys, until ``left`` keys have come, or all."""
    while left is None or left > 0:
        reply = await ask("getKeys", fields | {"limit": min(left or 0, (1 << 31) - 1)})
        yield reply
        if not reply.has_more:
            return
        if left is not None:
            left -= reply.count
        if one_moment:
            fields = _at(fields, reply.read_version)
        rest = {"end_key": reply.next_key + b"\x00"} if fields.get("reverse") else {"begin_key": reply.next_key}
        fields = fields | rest


def _at(fields: Mapping[str, object], version: int) -> dict[str, object]:
    return {name: value for name, value in fields.items() if name != "consistency"} | {"read_version": version}
