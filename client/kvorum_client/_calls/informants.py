"""Notices when a client hears from another node than before, which may know of a newer leader."""

from __future__ import annotations


class Informants:
    """Any thread may use it."""

    __slots__ = ("latest", "switches")

    def __init__(self) -> None:
        self.latest: int | None = None
        """The node that has last shown data, or the outcome of a write."""
        self.switches = 0
        """Grows whenever that is another node."""

    def switch_to(self, node_id: int | None) -> None:
        """Call this if the node is not `latest`."""
        self.switches += 1
        self.latest = node_id
