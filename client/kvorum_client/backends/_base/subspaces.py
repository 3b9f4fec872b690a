"""The subspaces of back ends, and what their keys are for, as ``kvorum space`` shows it."""

from __future__ import annotations

import re
from typing import Final

from kvorum_client._base import usage
from kvorum_client.backends._base.session_keys import DJANGO_CACHE, DJANGO_ENGINE, FLASK_CACHE
from kvorum_client.tuples import pack

CACHE: Final = "kvorum.cache"
DJANGO_LOCKS: Final = "django-locks"
CHANNELS: Final = "channels"
SOCKETIO: Final = "socketio"

_DJANGO_SESSION: Final = DJANGO_CACHE.pattern()
_FLASK_HOME: Final = pack((FLASK_CACHE.subspace,))
_FLASK_SESSIONS: Final = tuple(pack((kind, FLASK_CACHE.start)).removesuffix(b"\0") for kind in ("value", "chunks"))
_MESSAGE: Final = re.compile(rb"(?:\x02(?:[^\0]++|\0\xff)*+\0){2}\x02(?:topic|queue|members?|done|spent)\0(?!\xff)")
"""Three packed strings: the home, a prefix, and the kind of the key."""


def _of_django_cache(key: bytes) -> usage.Use:
    return usage.SESSIONS if _DJANGO_SESSION.search(key.decode("latin-1")) else usage.CACHES


def _of_flask_cache(key: bytes) -> usage.Use:
    after_prefix = key.find(0, len(_FLASK_HOME)) + 1
    return usage.SESSIONS if key.startswith(_FLASK_SESSIONS, after_prefix) else usage.CACHES


def _of_messages(key: bytes) -> usage.Use | None:
    """A program may well have a subspace "channels" of its own."""
    return usage.MESSAGES if _MESSAGE.match(key) else None


HOMES: Final = (
    usage.Home(CACHE, lambda _: usage.CACHES),
    usage.Home(DJANGO_CACHE.subspace, _of_django_cache),
    usage.Home(FLASK_CACHE.subspace, _of_flask_cache),
    usage.Home(DJANGO_ENGINE.subspace, lambda _: usage.SESSIONS),
    usage.Home(DJANGO_LOCKS, lambda _: usage.LOCKS),
    usage.Home(CHANNELS, _of_messages),
    usage.Home(SOCKETIO, _of_messages),
)
