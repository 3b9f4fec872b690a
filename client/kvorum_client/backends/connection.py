"""The database of a back end, whose logic is written once, as coroutines; see `toolkit`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

from kvorum_client._base.cleaning_up import finish
from kvorum_client._sharing.databases import (
    close_shared,
    name_of,
    open_urls,
    shared_database,
    stand_ins,
    url_to_open,
)
from kvorum_client._sharing.for_tests import in_memory, unisolated
from kvorum_client.backends.values import Values
from kvorum_client.database import AsyncDatabase, Database
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from collections.abc import Coroutine

__all__ = ["Connection", "Source", "close_shared", "in_memory", "open_urls", "shared_database", "unisolated"]


type Source = str | Database | AsyncDatabase | None
"""A URL or an open database; None is the URL in KVORUM_URL."""


class Connection:
    """Runs logic for any thread and any event loop; with an `AsyncDatabase`, only for the loop of that."""

    def __init__(self, source: Source, *, pinned: bool = True) -> None:
        """Unless it is ``pinned``, `close_shared` may close the database."""
        self.source = source
        self._name = name_of(source, pinned=pinned) if source is None or isinstance(source, str) else None
        self._bridged: tuple[Database, Bridge] | None = None
        self._values: dict[tuple[str, ...], tuple[AsyncDatabase, Values]] = {}

    @property
    def _bridge(self) -> Bridge | None:
        """Looked up for each call, because tests exchange the database of a URL."""
        source = self.source
        if isinstance(source, AsyncDatabase):
            return None
        if source is None or isinstance(source, str):
            database = shared_database(source if stand_ins else self._name)
        else:
            database = source
        if self._bridged is None or self._bridged[0] is not database:
            self._bridged = database, Bridge(database)
        return self._bridged[1]

    @property
    def url(self) -> str | None:
        """Opens the same database again, from any working directory."""
        return url_to_open(self._name) if self.source is None or isinstance(self.source, str) else None

    @property
    def db(self) -> AsyncDatabase:
        """For the logic; the first use opens it."""
        bridge = self._bridge
        return cast("AsyncDatabase", self.source) if bridge is None else bridge.db

    @property
    def blocking(self) -> Database:
        """The same for code without asyncio."""
        if self._bridge is None or self._bridged is None:
            msg = "this needs a URL, or what connect gives; not what connect_async gives"
            raise TypeError(msg)
        return self._bridged[0]

    def open(self) -> None:
        """Open the database now, so that a wrong source is refused where it is given."""
        _ = self.db

    def values(self, *path: str) -> Values:
        """The values in a subspace."""
        db, known = self.db, self._values.get(path)
        if known is None or known[0] is not db:
            known = self._values[path] = db, Values(db / path)
        return known[1]

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic for a blocking caller."""
        if (bridge := self._bridge) is None:
            work.close()
            msg = "with connect_async only the async methods work: give a URL, or what connect gives, to have both"
            raise TypeError(msg)
        return bridge.run(work)

    async def arun[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic for an async caller."""
        if (bridge := self._bridge) is None:
            return await work
        return await bridge.arun(work)

    async def clean_up(self, work: Coroutine[Any, Any, None]) -> None:
        """Like `arun`, but the work goes on if the caller is cancelled."""
        loop = asyncio.get_running_loop() if (bridge := self._bridge) is None else bridge.thread.loop
        await finish(asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop)))
