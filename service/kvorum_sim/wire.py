"""The delays between simulated nodes, and the cuts between them."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum.core.ids import NodeId
    from kvorum_sim.loop import VirtualLoop


class Wire:
    """
    The part of a simulated network that sockets and streams share.

    Args:
        loop: Gives the time.
        seed: Draws the delays.
    """

    def __init__(self, loop: VirtualLoop, *, seed: int) -> None:
        self.loop = loop
        self.chance = random.Random(f"network {seed}")
        self.delay_s_min = 0.0001
        self.delay_s_max = 0.0010
        self.bytes_per_s = 500e6
        self.slow_s: dict[NodeId, float] = {}
        """What a sickness adds to each frame from or to a node."""
        self.frames_delivered = 0
        self._cuts: dict[tuple[NodeId, NodeId], float] = {}
        """Directions that are cut, with the time of each cut."""

    def delay(self) -> float:
        """Draw the time that one passage takes, in seconds."""
        return self.delay_s_min + (self.delay_s_max - self.delay_s_min) * self.chance.random()

    def is_cut(self, sender: NodeId, receiver: NodeId) -> bool:
        """Whether nothing passes in this direction."""
        return (sender, receiver) in self._cuts

    def passes(self, one: NodeId, other: NodeId) -> bool:
        """Whether two nodes can talk both ways."""
        return not self.is_cut(one, other) and not self.is_cut(other, one)
