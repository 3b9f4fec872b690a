"""How full the volumes of a cluster are, and what follows for its writes (docs/design.md#full-disks)."""

from __future__ import annotations

from enum import IntEnum
from math import inf
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable


class Fullness(IntEnum):
    """Of one node's volume. Nodes report it to each other; earlier releases always seem roomy."""

    ROOMY = 0
    NEARLY_FULL = 1
    FULL = 2
    """Only the headroom is left."""


def writable_bytes(own: Fullness, own_bytes: float, others: Iterable[Fullness], quorum: int) -> float:
    """
    The bytes of writes that a leader may take. The roomiest quorum decides, so that one full volume stops no cluster.

    Args:
        own: Of the leader's volume.
        own_bytes: What fits there. Replicas grow equally, and the reports of the others come too late for a burst.
        others: Of the other voters that the leader can reach.
        quorum: How many voters a commit needs.
    """
    deciding = sorted((own, *others))[:quorum][-1]
    if deciding == Fullness.FULL:
        return 0
    return inf if deciding == Fullness.ROOMY < own else own_bytes
