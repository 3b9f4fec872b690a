"""The database of a back end, whose logic is written once, as coroutines; see `recipes.bridge`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from kvorum_client.database import AsyncDatabase, Database, connect
from kvorum_client.recipes.bridge import Bridge

if TYPE_CHECKING:
    from collections.abc import Coroutine

T = TypeVar("T")

Source: TypeAlias = str | Database | AsyncDatabase | None
"""A URL or an open database; None is the URL in KVORUM_URL."""

_databases: Final[dict[str | None, Database]] = {}


def shared_database(url: str | None) -> Database:
    """One database for each URL, open until the process ends: frameworks make a back end for each thread or request."""
    if url not in _databases:
        opened = connect(url)
        if _databases.setdefault(url, opened) is not opened:
            opened.close()
    return _databases[url]


class Connection:
    """Runs logic for any thread and any event loop; with an `AsyncDatabase`, only for the loop of that."""

    def __init__(self, source: Source) -> None:
        self._bridge: Bridge | None = None
        if isinstance(source, AsyncDatabase):
            self.db = source
        else:
            self._bridge = Bridge(shared_database(source) if source is None or isinstance(source, str) else source)
            self.db = self._bridge.db

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic for a blocking caller."""
        if self._bridge is None:
            work.close()
            msg = "with connect_async only the async methods work: give a URL, or what connect gives, to have both"
            raise TypeError(msg)
        return self._bridge.run(work)

    async def arun(self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic for an async caller."""
        if self._bridge is None:
            return await work
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._bridge.thread.loop))
