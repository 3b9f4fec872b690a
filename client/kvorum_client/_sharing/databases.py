"""One open database for each URL. Its *name* is the URL, unless a relative URL has several meanings."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, cast

from kvorum_client._sharing import relative_paths
from kvorum_client.database import Database, connect, isolation
from kvorum_client.database.opening.url import Resolved
from kvorum_client.subspace import Subspace
from kvorum_client.toolkit import values_of

if TYPE_CHECKING:
    from kvorum_client.database.opening.owned import OwnedClient

_log: Final = logging.getLogger("kvorum")
_databases: Final[dict[str | None, Database]] = {}
_pinned: Final[set[str | None]] = set()
stand_ins: Final[list[dict[str | None, Database]]] = []
"""What tests use instead of `_databases`. A stand-in is known by its URL, and not by a name."""


def name_of(url: str | None, *, pinned: bool) -> str | None:
    """
    Keep the present meaning of a URL, and return the name of its database. `close_shared` leaves a ``pinned`` one open.

    A setting, such as KVORUM_URL or a cache's URL, has one meaning in a process.
    """
    name = url
    try:
        if pinned and url:
            name = relative_paths.note(url)
        elif not isinstance(relative_paths.meaning_of(url), Resolved):
            relative_paths.note(url)
    except ValueError as problem:  # the first call raises it; tests need no valid URL
        if url is not None and not stand_ins:
            _log.warning("a back end will fail at its first call: %s", str(problem))
    if pinned:
        _pinned.add(name)
    return name


def url_to_open(name: str | None) -> str | None:
    """The URL that opens a shared database from any working directory."""
    if isolation.is_on or name in _databases:
        return relative_paths.meaning_of(name)
    return relative_paths.settle(name, is_setting=name not in _pinned)


def shared_database(url: str | None) -> Database:
    """One database for each URL, open until the process ends: frameworks make a back end for each thread or request."""
    databases = stand_ins[-1] if stand_ins else _databases
    if (database := databases.get(url)) is None:
        opened = _stand_in(url) if stand_ins and not isolation.is_on else connect(url_to_open(url))
        if (database := databases.setdefault(url, opened)) is not opened:
            opened.close()
    return database


def _stand_in(url: str | None) -> Database:
    """A test's stand-ins are subspaces of one store. Each takes the values of its URL, which need not be valid."""
    store = sibling_of(others[0]) if (others := [*stand_ins[-1].values()]) else connect("memory:")
    store.db.space = Subspace((relative_paths.text_of(url),))
    try:
        return store.with_codec(values_of(url))
    except ValueError:
        return store.with_codec("json")


def sibling_of(database: Database) -> Database:
    """For tests: the same keys and codec, over connections of their own."""
    sibling = database.with_codec(database.db.codec)
    sibling.db.client = cast("OwnedClient", database.db.client).sibling()
    return sibling


def only_url() -> str | None:
    """The URL of the program's tasks and back ends. If they have several, None stands for KVORUM_URL."""
    return next(iter(_pinned)) if len(_pinned) == 1 else None


def open_urls() -> set[str | None]:
    """The URLs that have a shared database."""
    return {*_databases}


def close_shared(url: str | None) -> None:
    """Close the shared database of a URL, unless a back end has pinned it; the next call opens it again."""
    if url not in _pinned and (database := _databases.pop(url, None)) is not None:
        relative_paths.forget(url)
        database.close()
