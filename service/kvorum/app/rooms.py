"""Connects the rooms between a node's disk and its clients; `node` and the simulator's processes both use this."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from kvorum.cache.caches import Caches
from kvorum.cache.service import CacheService
from kvorum.cluster.cluster import Cluster
from kvorum.cluster.witnesses import Witnesses
from kvorum.consensus.consensus import Consensus
from kvorum.routing.manager import RoutingManager

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.cluster.birth import Listed
    from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
    from kvorum.core.ids import Index
    from kvorum.routing.manager import RoutingSettings
    from kvorum.statemachine.executor import KvStoreExecutor


class Rooms(NamedTuple):
    """Connected, but not started."""

    consensus: Consensus
    cluster: Cluster
    routing: RoutingManager
    cache: CacheService


def connect_rooms(
    settings: ConsensusSettings,
    dependencies: Dependencies,
    executor: KvStoreExecutor,
    routing: RoutingSettings,
    listed: Listed,
    first_index: Callable[[], Index],
    *,
    unpatched_ms: Callable[[], int] | None = None,
) -> Rooms:
    """
    Create the rooms of one node.

    Args:
        settings: Of consensus.
        dependencies: The outside world: disk, network, time and chance.
        executor: The state machine, which is also one of the dependencies.
        routing: Settings of routing.
        listed: The nodes that may form a cluster.
        first_index: Draws the first log index of a cluster that this node forms.
        unpatched_ms: The machine's date, for an embedded node, whose own date follows a test's clock. The cache needs
            the machine's, because each of its requests brings the test's date along.
    """
    consensus = Consensus(settings, dependencies)
    cluster = Cluster(
        consensus,
        dependencies.links,
        listed,
        first_index=first_index,
        randomness=dependencies.randomness,
        logger=dependencies.logger,
    )
    witnesses = Witnesses(consensus, cluster.peers.trusted)
    cache = CacheService(
        consensus,
        replace(dependencies, wall_ms=unpatched_ms or dependencies.wall_ms),
        Caches(routing.cache_bytes, is_embedded=unpatched_ms is not None),
        redirects=routing.follower_writes == "redirect",
        witnesses=witnesses,
    )
    cluster.peers.handlers |= cache.handlers
    consensus.after_tick.append(cache.tick)
    manager = RoutingManager(routing, consensus, executor, dependencies.clock, witnesses)
    return Rooms(consensus, cluster, manager, cache)
