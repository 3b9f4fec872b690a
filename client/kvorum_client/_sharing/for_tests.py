"""Exchanges the shared databases for the length of a program's test."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from kvorum_client._sharing.databases import open_urls, shared_database, stand_ins
from kvorum_client._sharing.relative_paths import text_of
from kvorum_client.database import connect, isolation
from kvorum_client.database.locks.place import LOCKS
from kvorum_client.database.opening import owned
from kvorum_client.database.opening.url import Resolved
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_client import KvorumClient


@contextlib.contextmanager
def in_memory() -> Iterator[None]:
    """Give each URL an empty database in memory with its ``values=``, also for back ends that exist already."""
    if isolation.is_on:  # databases and mirrors that modules hold stay open
        with connect(isolation.whole) as whole:
            for each in (whole, *(shared_database(url) for url in open_urls() if text_of(url).startswith("memory:"))):
                Bridge(each).run(_empty(each.db.client))
            _forget_versions()
            Bridge(whole).call(isolation.refresh_mirrors())
    with contextlib.nullcontext() if isolation.is_on else _exchanged():
        yield


def _forget_versions() -> None:
    """No read with ``max_age`` may show the test before."""
    for client in [*owned.clients]:
        for each in (client, *owned.lent.get(client, {}).values()):
            each.caller.news += 1


async def _empty(client: KvorumClient) -> None:
    async with client.transaction() as tr:
        for family in (None, LOCKS, "kvorum.rates", "kvorum.subscriptions"):  # the recipes lie above this package
            tr.clear_range(b"", None, family=family)
    await client.cache.write({"cache": b"", "type": "CLEAR", "keys": []})


@contextlib.contextmanager
def unisolated(url: str) -> Iterator[None]:
    """In an isolated test run, let back ends and calls of `connect` inside the block reach this URL's cluster."""
    isolation.real.append(Resolved(url).address)
    try:
        with _exchanged() if isolation.is_on else contextlib.nullcontext():
            yield
    finally:
        isolation.real.pop()


@contextlib.contextmanager
def _exchanged() -> Iterator[None]:
    stand_ins.append({})
    try:
        yield
    finally:
        for database in stand_ins.pop().values():
            database.close()
