"""What a node says of itself: its status page, its metrics and its sizes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, cast

import kvorum
from kvorum.app.administration.last_backup import BackupRecord, restored_from
from kvorum.app.metrics import (
    identity_metrics,
    lease_metrics,
    link_metrics,
    log_metrics,
    read_metrics,
    reserve_metrics,
    store_metrics,
    volume_metrics,
)
from kvorum.cache.metrics import cache_metrics
from kvorum.consensus.metrics import consensus_metrics
from kvorum.core.algorithms import ALGORITHMS
from kvorum.observe.metrics import render
from kvorum.status.page import page_of_report
from kvorum.thrift.metrics import edge_metrics

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.app.administration.declared_access import DeclaredAccess
    from kvorum.app.encryption import Encryption
    from kvorum.cache.service import CacheService
    from kvorum.cluster.cluster import Cluster
    from kvorum.config.settings import Settings
    from kvorum.consensus.consensus import Consensus
    from kvorum.integrity.damage import Damage
    from kvorum.integrity.scan import Scan
    from kvorum.kubernetes.scaler import Scaler
    from kvorum.observe.pauses import CollectorPauses
    from kvorum.peers.tcp import TcpPeerLinks
    from kvorum.rebuild.rebuilder import Rebuilder
    from kvorum.restore.at_startup import Restoring
    from kvorum.space.watch import SpaceWatch
    from kvorum.statemachine.executor import KvStoreExecutor
    from kvorum.status.page import AccessPart, Page, Space
    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.wal.segmented_log import SegmentedLog
    from kvorum.thrift.server import ThriftServer


class Parts(Protocol):
    """The parts of a node that have something to report."""

    settings: Settings
    directory: DataDirectory
    stores: StagedStores
    executor: KvStoreExecutor
    log: SegmentedLog
    space: SpaceWatch
    consensus: Consensus
    cluster: Cluster
    cache: CacheService
    server: ThriftServer
    pauses: CollectorPauses
    backups: BackupRecord
    damage: Damage
    scan: Scan | None
    rebuilder: Rebuilder | None
    links: TcpPeerLinks | None
    scaler: Scaler | None
    encryption: Encryption | None
    declared: DeclaredAccess | None
    restoring: Restoring | None


class _Reporting(Protocol):
    def status(self) -> Mapping[str, object]:
        """Some fields of the page."""


def metrics(node: Parts) -> bytes:
    """What `GET /metrics` answers, in Prometheus text format (docs/operations/metrics.md)."""
    return render(
        [
            lambda: identity_metrics(node.consensus, node.directory.incarnation),
            lambda: read_metrics(node.settings.reads.consistency_level),
            node.pauses.metrics,
            lambda: consensus_metrics(node.consensus),
            node.cluster.metrics,
            lambda: log_metrics(node.log),
            lambda: store_metrics(
                node.stores.engine,
                node.executor,
                node.space.plan.quota_bytes,
                node.consensus.upkeep,
                _limits_used(node),
            ),
            lambda: reserve_metrics(node.consensus.proposals.reserve),
            lambda: lease_metrics(node.executor.lifetimes, node.consensus.renewals.renewed_total),
            lambda: cache_metrics(node.cache.leader.caches, named=_metrics_show_names(node)),
            lambda: volume_metrics(node.directory.path),
            node.backups.metrics,
            node.damage.metrics,
            lambda: node.rebuilder.metrics() if node.rebuilder is not None else (),
            lambda: node.scan.metrics() if node.scan is not None else (),
            lambda: edge_metrics(node.server),
            lambda: node.declared.metrics() if node.declared is not None else (),
            lambda: link_metrics(node.links) if node.links is not None else (),
            lambda: node.encryption.metrics() if node.encryption is not None else (),
            lambda: node.scaler.metrics() if node.scaler is not None else (),
        ]
    )


def _limits_used(node: Parts) -> dict[str, float]:
    connections = node.server.connection_count / node.server.settings.connections_max
    return {**node.executor.limits_used(), "connections": connections}


def _metrics_show_names(node: Parts) -> bool:
    """`/metrics` needs no token, and the name of a cache counts as a key."""
    names = node.settings.http.queue_names
    return names == "always" or (names == "open" and not node.server.edge.access.closed)


def status(node: Parts) -> Page:
    """What `GET /status` answers."""
    standing, server = node.consensus.standing, node.server
    page: Page = {
        **page_of_report(node.consensus.status.report()),
        "version": kvorum.__version__,
        "cluster_version": standing.cluster_version,
        "algorithm": node.settings.consensus.algorithm,
        "engine": node.directory.engine,
        "read_consistency": node.settings.reads.consistency_level,
        "incarnation": f"{node.directory.incarnation:016x}",
        "membership": standing.membership,
        "connections": {
            "open": server.connection_count,
            "limit": server.settings.connections_max,
            "set_by": server.settings.connections_set_by,
        },
        "limits_used": node.executor.limits_used(),
        "space": _space(node),
        "checks": dict(node.consensus.status.readiness()),
        "stopping": standing.stops_soon,
        **findings(node),
        **_of_parts(node.backups, node.cluster, node.restoring),
    }
    with node.damage.tolerated():
        page |= cast("Page", restored_from(node.stores.engine, standing.cluster_id))
    if warning := ALGORITHMS[node.settings.consensus.algorithm].warning:
        page["warning"] = warning
    if not standing.has_space and node.space.lacks_inodes():
        page["lacks_inodes"] = True
    if standing.advice and page["leader_id"] is None:
        page["advice"] = standing.advice
    if node.declared is not None:
        page["access"] = cast("AccessPart", node.declared.status())
    if node.scaler is not None:
        page["kubernetes"] = node.scaler.status()
    return page


def findings(node: Parts) -> Page:
    """The part of the page that says whether the node's data and its certificates are sound."""
    page = _of_parts(node.damage, node.scan, node.rebuilder)
    page["certificate_unusable"] = node.encryption is not None and node.encryption.credentials.is_bad
    if node.encryption is not None:
        expires = node.encryption.credentials.expires
        page["certificates_expire_ms"] = {file: int(moment * 1000) for file, moment in expires.items()}
    return page


def _of_parts(*parts: _Reporting | None) -> Page:
    return cast("Page", {name: value for part in parts if part is not None for name, value in part.status().items()})


def _space(node: Parts) -> Space:
    reserve, disk = node.consensus.proposals.reserve, node.space.gauge.disks().directory
    return {
        "store_bytes": node.stores.engine.statistics().bytes_on_disk,
        "quota_bytes": node.space.plan.quota_bytes,
        "reserve_bytes": reserve.size_bytes,
        "reserve_left_bytes": reserve.left_bytes,
        "volume_bytes": disk.total_bytes,
        "volume_free_bytes": disk.free_bytes,
    }


def sizes(node: Parts) -> dict[str, int]:
    """The size of the store, and the room that it has. Held files count as free, or caches would shrink for them."""
    figures = node.stores.engine.statistics()
    # Measured anew: files that were just released must not be missing from both figures.
    free_bytes = node.space.gauge.disks().store.free_bytes + figures.held_bytes
    return {"bytes": figures.bytes_on_disk, "quota_bytes": node.space.plan.quota_bytes, "free_bytes": free_bytes}
