"""Checks of the arguments that several recipes take."""

from __future__ import annotations

from kvorum_client.database import AsyncDatabase


def must_be(given: object, kind: type, rule: str) -> None:
    """Refuse an argument of another type."""
    if not isinstance(given, kind):
        msg = f"{rule}, not {type(given).__name__}"
        raise TypeError(msg)


def must_be_async(db: object) -> AsyncDatabase:
    """The database of an async recipe."""
    if not isinstance(db, AsyncDatabase):
        msg = f"this needs what connect_async gives, not {type(db).__name__}; with connect, take the name without Async"
        raise TypeError(msg)
    return db
