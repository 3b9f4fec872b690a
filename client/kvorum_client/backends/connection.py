"""The database of a back end, whose logic is written once, as coroutines; see `toolkit`."""

from __future__ import annotations

import contextlib
import logging
import os
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar, cast

from kvorum_client._toolkit import Resolved, cache_calls, isolation
from kvorum_client.backends._places import holds_database, settled, text_of
from kvorum_client.backends.values import Values
from kvorum_client.database import AsyncDatabase, Database, connect
from kvorum_client.toolkit import Bridge, values_of

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator

T = TypeVar("T")

Source: TypeAlias = str | Database | AsyncDatabase | None
"""A URL or an open database; None is the URL in KVORUM_URL."""

_log: Final = logging.getLogger("kvorum")
_databases: Final[dict[str | None, Database]] = {}
_pinned: Final[set[str | None]] = set()
_meanings: Final[dict[str, Resolved]] = {}
"""What each URL meant when it was first given: the process may change its directory before the first call."""
_stand_ins: Final[list[dict[str | None, Database]]] = []
"""Inside of `in_memory`: what is used instead of `_databases`."""


def shared_database(url: str | None) -> Database:
    """One database for each URL, open until the process ends: frameworks make a back end for each thread or request."""
    databases = _stand_ins[-1] if _stand_ins else _databases
    if (database := databases.get(url)) is None:
        opened = connect(_in_memory_like(url) if _stand_ins and not isolation.is_on else _settle(url))
        if (database := databases.setdefault(url, opened)) is not opened:
            opened.close()
    return database


def _meaning_of(url: str | None) -> str | None:
    return _meanings.get(text_of(url), url)


def _settle(name: str | None) -> str | None:
    """The URL to open for a shared database. From now on, the name keeps the place that is chosen here."""
    meaning = _meaning_of(name)
    if not isinstance(meaning, Resolved) or isolation.is_on or name in _databases:
        return meaning
    meaning = _meanings[text_of(name)] = settled(meaning, is_setting=name not in _pinned)
    directory, first = meaning.address.directory, _meanings.get(meaning, meaning).address.directory
    if holds_database(first) and not holds_database(directory):
        text = "creating a database in %s, although the same relative URL has named the one in %s before"
        _log.warning(text, directory, first)
    return meaning


def _note(url: str | None) -> str | None:
    """Keep the present meaning of a URL. Returns the URL, or a new name if its text has another meaning already."""
    text = text_of(url)
    try:
        meaning = Resolved(text)
    except ValueError as problem:  # the first call raises it; tests need no valid URL
        if url and not _stand_ins:
            _log.warning("a back end will fail at its first call: %s", str(problem))
        return url
    if _meanings.setdefault(text, meaning).address == meaning.address:
        return url
    _meanings[name := f"{text} # {os.getcwd()}"] = meaning  # noqa: PTH109 - a string
    return name


def _in_memory_like(url: str | None) -> str:
    """A stand-in takes the values that the URL's database takes. Tests need no valid URL."""
    try:
        return f"memory:?values={values_of(url)}"
    except ValueError:
        return "memory:"


@contextlib.contextmanager
def in_memory() -> Iterator[None]:
    """Give each URL an empty database in memory with its ``values=``, also for back ends that exist already."""
    if isolation.is_on:  # databases and mirrors that modules hold stay open
        with connect(isolation.whole) as whole:
            whole.clear()
            Bridge(whole).run(cache_calls(whole.db.client).write({"cache": b"", "type": "CLEAR", "keys": []}))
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
    _stand_ins.append({})
    try:
        yield
    finally:
        for database in _stand_ins.pop().values():
            database.close()


def open_urls() -> set[str | None]:
    """The URLs that have a shared database."""
    return {*_databases}


def close_shared(url: str | None) -> None:
    """Close the shared database of a URL, unless a back end has pinned it; the next call opens it again."""
    if url not in _pinned and (database := _databases.pop(url, None)) is not None:
        _meanings.pop(text_of(url), None)
        database.close()


class Connection:
    """Runs logic for any thread and any event loop; with an `AsyncDatabase`, only for the loop of that."""

    def __init__(self, source: Source, *, pinned: bool = True) -> None:
        """Unless it is ``pinned``, `close_shared` may close the database."""
        self.source = source
        self._name = source if isinstance(source, str) else None
        """Of its shared database. A setting, such as KVORUM_URL or a cache's URL, has one meaning in a process."""
        if source is None or isinstance(source, str):
            if pinned and source:
                self._name = _note(source)
            elif not isinstance(_meaning_of(source), Resolved):
                _note(source)
            if pinned:
                _pinned.add(self._name)
        self._bridged: tuple[Database, Bridge] | None = None
        self._values: dict[tuple[str, ...], tuple[AsyncDatabase, Values]] = {}

    @property
    def _bridge(self) -> Bridge | None:
        """Looked up for each call, because tests exchange the database of a URL."""
        source = self.source
        if isinstance(source, AsyncDatabase):
            return None
        if source is None or isinstance(source, str):
            database = shared_database(source if _stand_ins else self._name)
        else:
            database = source
        if self._bridged is None or self._bridged[0] is not database:
            self._bridged = database, Bridge(database)
        return self._bridged[1]

    @property
    def _url(self) -> str | None:
        """Opens the same database again, from any working directory."""
        return _settle(self._name) if self.source is None or isinstance(self.source, str) else None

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

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic for a blocking caller."""
        if (bridge := self._bridge) is None:
            work.close()
            msg = "with connect_async only the async methods work: give a URL, or what connect gives, to have both"
            raise TypeError(msg)
        return bridge.run(work)

    async def arun(self, work: Coroutine[Any, Any, T]) -> T:
        """Run logic for an async caller."""
        if (bridge := self._bridge) is None:
            return await work
        return await bridge.arun(work)
