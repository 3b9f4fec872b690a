"""From the URLs in Celery's settings to databases."""

from __future__ import annotations

import functools
import re
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._toolkit import Resolved
from kvorum_client.backends.connection import Connection

if TYPE_CHECKING:
    from kvorum_client.database import Database

SUBSPACE: Final = "kvorum.celery"


def checked(url: str) -> str:
    """The URL for `kvorum.connect`. Opens nothing, but fixes what its relative paths mean. Raises ValueError."""
    url = url.removeprefix("kvorum+")
    _connection(url)
    return url


def broker_url(client: Any) -> str:
    """The checked URL of a kombu connection."""
    return checked(client.hostname)


def database(url: str) -> Database:
    """Celery's subspace, with bytes as values. A process has one for each URL, and never closes it."""
    return _subspace(_connection(checked(url)).blocking)


def shown(url: str) -> str:
    """The URL without secrets."""
    return re.sub(r"//.*@", "//", url.partition("?")[0])


@functools.cache
def _connection(url: str) -> Connection:
    Resolved(url)
    return Connection(url)


@functools.cache
def _subspace(whole: Database) -> Database:
    return (whole / SUBSPACE).with_codec("bytes")
