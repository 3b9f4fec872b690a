"""
kvorum: a transactional key-value store kept by consensus.

Programs begin with `connect`. Who wants to know how it works begins to read at `kvorum.core`, then `kvorum.app`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kvorum_client.database import *  # noqa: F403

__version__ = "0.3.0"
_FUNCTIONS = ("connect", "connect_async", "transactional")


def __getattr__(name: str) -> Any:
    """Bring the client when its first name is asked for: the server does not need it."""
    if name in _FUNCTIONS or name[0].isupper():
        from importlib import import_module  # noqa: PLC0415

        client = import_module("kvorum_client.database")
        if name in client.__all__:
            return getattr(client, name)
    msg = f"module 'kvorum' has no attribute {name!r}"
    raise AttributeError(msg)
