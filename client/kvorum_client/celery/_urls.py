"""From the URLs in Celery's settings to databases."""

from __future__ import annotations

import functools
import os
import re
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._sharing.databases import name_of, shared_database, stand_ins, url_to_open
from kvorum_client._sharing.relative_paths import absolute_url
from kvorum_client.celery.stored import SUBSPACE
from kvorum_client.database.opening.url import Resolved
from kvorum_client.toolkit import check_url
from kvorum_kombu import shown

if TYPE_CHECKING:
    from kvorum_client.database import Database

__all__ = ["SUBSPACE", "broker_url", "checked", "database", "for_other_process", "shown"]

_ONE_URL: Final = "give Celery one URL of kvorum, with commas between its hosts and no ';': kvorum://host1,host2/app"


def checked(url: str | None, **tls_settings: object) -> str:
    """
    The URL for `kvorum.connect`; None is the URL in KVORUM_URL. Opens nothing, but fixes what relative paths mean.

    Raises:
        ValueError: The URL cannot be understood, or lacks the TLS that one of Celery's ``tls_settings`` asks for.
    """
    is_given = bool(url)
    url = re.sub(r"^kvorums?\+", "", url or os.environ.get("KVORUM_URL", ""))
    if ";" in url:
        raise ValueError(_ONE_URL)
    if url.startswith("file:") and not re.search(r"[?&](own|exclusive)=", url):
        url += "&own=false" if "?" in url else "?own=false"  # a busy task would hold up all the other processes
    _must_be_understood(url, is_setting=is_given)
    for name, value in tls_settings.items():
        if value and url.lower().startswith("kvorum://"):
            msg = f"{name} asks for TLS, but kvorum:// has none: write kvorums://, or remove {name}"
            raise ValueError(msg)
    return url


def _must_be_understood(url: str, *, is_setting: bool) -> None:
    """The URLs that a refusal offers must suit their place. Only KVORUM_URL takes them without a prefix."""
    try:
        _name(url)
    except ValueError as problem:
        if is_setting:
            problem.args = (re.sub(r" (file|memory):(//)?", r" kvorum+\1://", str(problem)),)
        raise


def broker_url(client: Any) -> str:
    """The checked URL of a kombu connection."""
    if client.alt:  # kombu would try these in turn, without their paths
        raise ValueError(_ONE_URL)
    return checked(client.hostname, broker_use_ssl=client.ssl)


def database(url: str | None) -> Database:
    """Celery's subspace, with bytes as values. A process has one for each URL, and never closes it."""
    url = checked(url)
    return _subspace(shared_database(url if stand_ins else _name(url)))


def for_other_process(url: str) -> str:
    """A checked URL with absolute paths: a task may have changed the working directory."""
    meaning = url_to_open(_name(url))
    return absolute_url(meaning) if isinstance(meaning, Resolved) else url


@functools.cache
def _name(url: str) -> str | None:
    check_url(url)
    return name_of(url, pinned=True)


@functools.lru_cache(maxsize=64)  # each test with `kvorum_backends` has another database
def _subspace(whole: Database) -> Database:
    return (whole / SUBSPACE).with_codec("bytes")
