"""
Where the watches of one client start, so that no change falls between a watch and a read that follows it.

Calls wait until the cluster has named the version of a start. After that, a read that a lagging node could answer is
made linearizable, once on each connection: from then on the node at its other end is known to have caught up.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import asyncio

    from kvorum_client._connections.connection import Connection

LOCAL_LEVELS: Final = frozenset({"local", "eventual", "stale"})
_MAY_LAG: Final = LOCAL_LEVELS | {"leader", ""}
"""A leader may have been deposed, and a node's default may be any level."""


class Starts:
    """Tracks the versions at which one client's watches start, so that no later read is answered from before them."""

    def __init__(self) -> None:
        self.pending: list[asyncio.Task[Any]] = []
        """Calls under way that ask for the version of a start."""
        self.count = 0
        """Watches that have started."""
        self._version = 0
        """The highest at which one did."""

    def add(self, version: int) -> None:
        """A watch starts at this version."""
        self.count += 1
        self._version = max(self._version, version)

    def expect(self, start: asyncio.Task[Any]) -> None:
        """A watch will start at the version that this call of getReadVersion gives."""
        self.pending.append(start)
        start.add_done_callback(self._started)

    def _started(self, start: asyncio.Task[Any]) -> None:
        self.pending.remove(start)
        if not start.cancelled() and start.exception() is None:  # else the watch raises it
            self.add(start.result().read_version)

    def may_lag(self, connection: Connection, fields: dict[str, object]) -> bool:
        """Whether this request could be answered from before a start, by a node that has not shown otherwise since."""
        if "consistency" not in fields or connection.applied_index >= self._version:
            return False
        return str(fields["consistency"] or "").lower() in _MAY_LAG
