"""What a node says of itself: its status page, its metrics and its sizes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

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
from kvorum.thrift.metrics import edge_metrics

if TYPE_CHECKING:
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

    def is_certificate_unusable(self) -> bool:
        """Whether the node's certificate cannot be used."""
        ...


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


def _inodes(node: Parts) -> dict[str, bool]:
    is_cause = not node.consensus.standing.has_space and node.space.lacks_inodes()
    return {"lacks_inodes": True} if is_cause else {}


def status(node: Parts) -> dict[str, object]:
    """What `GET /status` answers: what `kvorum status` shows, for this node."""
    warning = ALGORITHMS[node.settings.consensus.algorithm].warning
    report = node.consensus.status.report()
    return {
        "node_id": report.node_id,
        "version": kvorum.__version__,
        "cluster_id": (node.consensus.standing.cluster_id or b"").hex(),
        "cluster_version": node.consensus.standing.cluster_version,
        "algorithm": node.settings.consensus.algorithm,
        "engine": node.directory.engine,
        "read_consistency": node.settings.reads.consistency_level,
        **_inodes(node),
        **({"warning": warning} if warning else {}),
        "incarnation": f"{node.directory.incarnation:016x}",
        "role": report.role,
        "membership": node.consensus.standing.membership,
        "term": report.term,
        "leader_id": report.leader_id,
        "leader_endpoint": report.leader_endpoint,
        "commit_index": report.commit_index,
        "applied_index": report.applied_index,
        "uptime_seconds": int(report.uptime_s),
        "members": [
            {
                "node_id": member.node_id,
                "client_endpoint": member.client_endpoint,
                "voter": member.voter,
                "health": member.health,
                "sickness": member.sickness,
                "aside": member.aside,
                "is_leader": member.is_leader,
                "last_contact_s": member.last_contact_age_s,
            }
            for member in report.members
        ],
        "connections": {
            "open": node.server.connection_count,
            "limit": node.server.settings.connections_max,
            "set_by": node.server.settings.connections_set_by,
        },
        "certificate_unusable": node.is_certificate_unusable(),
        "checks": dict(node.consensus.status.readiness()),
        "stopping": node.consensus.standing.stops_soon,
        **node.backups.status(),
        **_status_of_data(node),
        **node.cluster.status(),
        **(node.restoring.status() if node.restoring is not None else {}),
        **({"access": node.declared.status()} if node.declared is not None else {}),
        **(
            {"advice": node.consensus.standing.advice}
            if node.consensus.standing.advice and report.leader_id is None
            else {}
        ),
        **({"kubernetes": node.scaler.status()} if node.scaler is not None else {}),
    }


def _status_of_data(node: Parts) -> dict[str, object]:
    """Where the data has come from, and whether it is sound."""
    status: dict[str, object] = {}
    with node.damage.tolerated():
        status = restored_from(node.stores.engine, node.consensus.standing.cluster_id)
    for part in (node.damage, node.scan, node.rebuilder):
        if part is not None:
            status |= part.status()
    return status


def sizes(node: Parts) -> dict[str, int]:
    """The size of the store, and the room that it has. Held files count as free, or caches would shrink for them."""
    figures = node.stores.engine.statistics()
    # Measured anew: files that were just released must not be missing from both figures.
    free_bytes = node.space.gauge.disks().store.free_bytes + figures.held_bytes
    return {"bytes": figures.bytes_on_disk, "quota_bytes": node.space.plan.quota_bytes, "free_bytes": free_bytes}
