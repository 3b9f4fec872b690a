"""Opens the real `AsyncDatabase` on simulated sockets, and says when its keys changed."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database.aio import AsyncDatabase
from kvorum_client.database.values.codecs import codec_named
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from kvorum.core.ids import Index
    from kvorum_client.subspace import Key
    from kvorum_sim.model import Reference
    from kvorum_sim.world import World

SPACE: Final = Subspace(("app",))
CODEC: Final = codec_named("json")
TIMEOUT_S: Final = 4.0
"""Of one call. Shorter than the default, so that short outages outlast it."""


def open_database(world: World, place: str, start: int = 0, **options: Any) -> AsyncDatabase:
    """The database of the program at a place in the network; ``start`` counts its restarts."""
    assert world.clients is not None, "a world with an edge"
    endpoints = [f"node-{node_id}:9090" for node_id in world.node_ids]
    seed = f"{world.seed} {place} start {start}"
    client = world.clients.new_client(place, endpoints, seed, timeout_s=TIMEOUT_S, attempt_timeout_s=1.5, **options)
    return AsyncDatabase(client, SPACE, CODEC)


def versions(reference: Reference, key: Key) -> list[Index]:
    """The versions at which a key was written or deleted."""
    packed = SPACE.pack(key)
    return [version for version, _, _ in reference.changes(packed, packed + b"\x00", 0, NEVER)]


def time_of(world: World, version: Index) -> float:
    """When a version was first applied."""
    return world.first_applied.get(version, math.inf)


NEVER: Final = 2**64
"""Above every version."""
