"""Joins the partial pages with which a node answers a range that has many keys to skip (contract section 3.3)."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

RANGE_READS: Final = {"getRange": "snapshotGetRange", "snapshotGetRange": "snapshotGetRange", "getKeys": "getKeys"}
"""The methods that read a range, each with the method that reads on at a version."""

PAGE_BYTES: Final = 8 * 1024 * 1024
"""Keys and values that make a page full."""


async def whole_page(ask: Callable[[str, dict[str, Any]], Awaitable[Any]], method: str, fields: dict[str, Any]) -> Any:
    """Read one page from one snapshot, in as many requests as the node wants. Only the last page can be empty."""
    fields = fields | {"partial": True}
    page = await ask(method, fields)
    while page.partial and (room := _room(page, fields.get("limit"))) > 0:
        rest = fields | {"limit": 0 if room == math.inf else room}
        rest.pop("consistency", None)
        if fields.get("read_version") is None:
            rest["read_version"] = page.read_version
        if fields.get("reverse"):
            rest["end_key"] = page.next_key + b"\0"
            rest.pop("end_or_equal", None)
        else:
            rest["begin_key"] = page.next_key
        _extend(page, await ask(RANGE_READS[method], rest))
    return page


def _room(page: Any, limit: int | None) -> float:
    """How many more keys a page takes."""
    if hasattr(page, "keys"):
        count, size = page.count, sum(map(len, page.keys)) + sum(page.sizes or ())
    else:
        count, size = len(page.key_values), sum(len(key) + len(value) for key, value in page.key_values)
    return (limit or math.inf) - count if size < PAGE_BYTES else 0


def _extend(page: Any, rest: Any) -> None:
    page.has_more, page.next_key, page.partial = rest.has_more, rest.next_key, rest.partial
    for lifetime in getattr(rest, "lifetimes", None) or ():
        lifetime.index += len(page.key_values)
    for name in ("key_values", "lifetimes", "keys", "sizes", "count"):
        if more := getattr(rest, name, None):
            setattr(page, name, getattr(page, name) + more)
