"""An isolated test run: each URL leads to a subspace of one database in memory. Only test runners begin that."""

from __future__ import annotations

import asyncio
import functools
import os
from dataclasses import replace
from typing import Any, Final

from kvorum_client.database._aio import mirror_feed, owned
from kvorum_client.database._aio.embedded import open_embedded
from kvorum_client.database._aio.url import VARIABLE, Address, parse

is_on = False
real: Final[list[Address]] = []
"""The places that a test has asked for."""


def begin() -> None:
    """Isolate this process until it ends."""
    global is_on  # noqa: PLW0603 - a fact about the process
    if not is_on and any(not each._caller.closed for each in owned._clients):  # noqa: SLF001 - of this package
        msg = "a database was opened before the tests were isolated: open it later, as in models.py or ready()"
        raise RuntimeError(msg)
    is_on = True


@functools.cache
def _node() -> Any:
    return open_embedded(None)


def whole() -> str:
    """The URL of the database in memory, with the keys of all other URLs."""
    return f"{_node().directory.as_uri()}?exclusive=true"


def _place(address: Address) -> str:
    return address.directory or ",".join(sorted(address.endpoints))


def redirected(url: str | None) -> Address:
    """Where a URL leads. Tests need no KVORUM_URL."""
    address = parse(url or os.environ.get(VARIABLE) or "kvorum://unnamed")
    if _place(address) in {"", *map(_place, real), (memory := parse(whole())).directory}:
        return address
    return replace(memory, path=(_place(address), *address.path), values=address.values)


async def refresh_mirrors() -> None:
    """Have this loop's mirrors of the database in memory take in all writes."""
    feed: Any
    for feed in [*mirror_feed._running]:  # noqa: SLF001 - of this package
        is_here = isinstance(feed, mirror_feed.Feed) and feed.loop is asyncio.get_running_loop()
        if is_here and not feed.caller.closed and getattr(feed.caller, "_node", None) is _node():
            await feed.refresh()
