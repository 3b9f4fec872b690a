"""Connections that only save their clients time. Such a connection gives way to any other (contract section 3.11)."""

from __future__ import annotations

from typing import Any, Final

OFFERED_SHARE: Final = 0.5
"""A node has spare room while at most this share of its table is in use."""

RECLAIMED_SHARE: Final = 0.75
"""From this share on, each new connection replaces one that gives way. The warnings of a full table begin above it."""


class SpareRoom:
    """That of one table of connections."""

    def __init__(self, table: dict[Any, None], connections_max: int) -> None:
        self._table = table
        self._offered_up_to = int(OFFERED_SHARE * connections_max)
        self._reclaimed_from = int(RECLAIMED_SHARE * connections_max)
        self._giving_way: dict[Any, None] = {}

    @property
    def is_offered(self) -> bool:
        """Whether clients may add connections that give way."""
        return len(self._table) <= self._offered_up_to

    def add(self, connection: object) -> None:
        """A client has said that this connection gives way."""
        if connection in self._table:
            self._giving_way[connection] = None

    def forget(self, connection: object) -> None:
        """A connection has left the table."""
        self._giving_way.pop(connection, None)

    def reclaim(self) -> bool:
        """Close the youngest connection that gives way, if a new connection needs the room; whether one was closed."""
        if not self._giving_way or len(self._table) < self._reclaimed_from:
            return False
        connection, _ = self._giving_way.popitem()
        self._table.pop(connection, None)
        connection.abort()
        return True
