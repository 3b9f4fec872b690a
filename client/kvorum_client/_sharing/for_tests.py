"""Exchanges the shared databases for the length of a program's test."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from kvorum_client._sharing.databases import stand_ins
from kvorum_client.database import connect, isolation
from kvorum_client.database.opening.url import Resolved
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def in_memory() -> Iterator[None]:
    """Give each URL an empty database in memory with its ``values=``, also for back ends that exist already."""
    if isolation.is_on:  # databases and mirrors that modules hold stay open
        with connect(isolation.whole) as whole:
            whole.clear()
            Bridge(whole).run(whole.db.client.cache.write({"cache": b"", "type": "CLEAR", "keys": []}))
            Bridge(whole).call(isolation.refresh_mirrors())
    with contextlib.nullcontext() if isolation.is_on else _exchanged():
        yield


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
