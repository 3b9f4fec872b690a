"""An isolated test run: each URL leads to a subspace of one database in memory. Only test runners begin that."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from importlib import import_module
from typing import Any, Final

from kvorum_client.database.opening import owned
from kvorum_client.database.opening.embedded import open_shared_memory
from kvorum_client.database.opening.url import VARIABLE, Address, parse
from kvorum_client.database.watches import mirror_feed

is_on = False
whole = ""
"""The URL of the database in memory, with the keys of all other URLs."""
real: Final[list[Address]] = []
"""The places that a test has asked for."""
_owner = 0


class _Heirloom:
    """`multiprocessing` pickles it for each process that it spawns, such as the live server of Channels."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _join, (whole, real)


def _join(url: str, places: list[Address]) -> _Heirloom:
    global is_on, whole
    if not is_on and any(not each.caller.closed for each in owned.clients):
        msg = "a database was opened before the tests were isolated: open it later, as in models.py or ready()"
        raise RuntimeError(msg)
    is_on, whole, real[:] = True, url, places
    return _Heirloom()


def begin() -> None:
    """Give this process a database of its own until it ends. The processes of `multiprocessing` share it."""
    global _owner
    if _owner != os.getpid():
        inherited = import_module("multiprocessing").current_process()._config  # noqa: SLF001 - its only such place
        inherited["kvorum"], _owner = _join(open_shared_memory(), real), os.getpid()


def _place(address: Address) -> str:
    return address.directory or ",".join(sorted(address.endpoints))


def redirected(url: str | None) -> Address:
    """Where a URL leads. Tests need no KVORUM_URL."""
    address = parse(url or os.environ.get(VARIABLE) or "kvorum://unnamed")
    if _place(address) in {"", *map(_place, real), (memory := parse(whole)).directory}:
        return address
    return replace(memory, path=(_place(address), *address.path), values=address.values)


async def refresh_mirrors() -> None:
    """Have this loop's mirrors of databases in this process take in all writes."""
    feed: Any
    for feed in [*mirror_feed.running]:
        is_here = isinstance(feed, mirror_feed.Feed) and feed.loop is asyncio.get_running_loop()
        if is_here and not feed.caller.closed and hasattr(feed.caller, "_node"):
            await feed.refresh()
