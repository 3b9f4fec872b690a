"""Metrics of adapters, which no other room describes; `reports.metrics` puts all metrics together."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from kvorum.observe.metrics import Metric, counter, gauge, histogram

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from kvorum.consensus.consensus import Consensus
    from kvorum.consensus.upkeep.upkeep import Upkeep
    from kvorum.core.ids import Incarnation
    from kvorum.core.ports import StorageEngine
    from kvorum.observe.metrics import Sample
    from kvorum.peers.tcp import TcpPeerLinks
    from kvorum.space.reserve import Reserve
    from kvorum.statemachine.executor import KvStoreExecutor
    from kvorum.statemachine.expiry.expiry import Lifetimes
    from kvorum.storage.wal.segmented_log import SegmentedLog


def identity_metrics(consensus: Consensus, incarnation: Incarnation) -> Iterable[Metric]:
    """Who this node is."""
    own = consensus.standing.members.member(consensus.standing.node_id)
    labels = {
        "node_id": str(consensus.standing.node_id),
        "member_id": f"{incarnation:016x}",
        "member_name": own.client_endpoint if own is not None else "",
        "cluster_id": (consensus.standing.cluster_id or b"").hex(),
    }
    yield Metric("kvorum_node_info", "gauge", "Always 1; the labels say which node this is.", [(labels, 1)])


def read_metrics(level: str) -> Iterable[Metric]:
    """The setting ``reads.consistency_level``."""
    text = "Always 1; the label is the consistency of reads that don't choose a level."
    yield Metric("kvorum_read_consistency_info", "gauge", text, [({"level": level}, 1)])


def log_metrics(log: SegmentedLog) -> Iterable[Metric]:
    """The consensus log on disk."""
    figures = log.statistics()
    yield histogram("kvorum_wal_fsync_duration_seconds", "Time to sync one group.", log.fsync_histogram)
    yield counter("kvorum_wal_append_bytes_total", "Bytes appended to the log.", figures["appended_bytes"])
    yield gauge("kvorum_wal_queued_appends", "Appends that wait for the log's thread.", figures["queued_appends"])
    yield gauge("kvorum_wal_segments", "Segment files of the log.", figures["segments"])
    yield gauge("kvorum_wal_size_bytes", "Bytes the log holds.", figures["size_bytes"])
    yield gauge("kvorum_wal_first_index", "First entry the log holds.", figures["first_index"])


def store_metrics(
    engine: StorageEngine,
    executor: KvStoreExecutor,
    quota_bytes: int,
    upkeep: Upkeep,
    limits_used: Mapping[str, float],
) -> Iterable[Metric]:
    """The store: RocksDB, and what the state machine keeps in it."""
    figures = engine.statistics()
    yield gauge("kvorum_backend_size_bytes", "Bytes of the store on disk, without held files.", figures.bytes_on_disk)
    yield gauge(
        "kvorum_backend_held_bytes",
        "Bytes of replaced files that a reader, such as a backup, still holds. They don't count towards the quota.",
        figures.held_bytes,
    )
    yield gauge(
        "kvorum_backend_quota_bytes",
        "The store's quota. A store of this size is full. 0 without a quota.",
        quota_bytes,
    )
    yield gauge("kvorum_backend_keys", "Rows of the store, estimated.", figures.keys)
    yield gauge(
        "kvorum_backend_compaction_pending_bytes",
        "Bytes RocksDB still has to rewrite, estimated.",
        figures.compaction_pending_bytes,
    )
    yield gauge("kvorum_backend_garbage_bytes", "Bytes on disk that nobody can read, estimated.", upkeep.garbage_bytes)
    yield Metric(
        "kvorum_backend_written_bytes_total",
        "counter",
        "Bytes that RocksDB has written to disk. `cause` is `flush` or `compaction`.",
        [({"cause": "flush"}, figures.flushed_bytes), ({"cause": "compaction"}, figures.compacted_bytes)],
    )
    yield counter("kvorum_backend_sweeps_total", "Sweeps that began; a compaction follows each.", upkeep.sweeps_total)
    yield gauge("kvorum_backend_revision", "Version of the last write that took effect.", executor.last_commit_version)
    state = executor.statistics()
    yield gauge("kvorum_backend_compacted_revision", "Oldest readable version.", state.low_watermark)
    yield counter("kvorum_backend_swept_rows_total", "Rows of expired versions that were deleted.", state.rows_swept)
    yield Metric(
        "kvorum_limit_used_ratio",
        "gauge",
        (
            "Used part of a limit that clients share, from 0 to 1. `limit` is `connections` (of this node), `leases` "
            "(200,000), `families` (100,000) or `clears` (in five minutes, 1,000 deletions of ranges with "
            "more than 1,000 keys)."
        ),
        [({"limit": name}, share) for name, share in limits_used.items()],
    )
    yield gauge("kvorum_sessions", "Clients whose latest writes are remembered.", state.sessions)
    yield counter(
        "kvorum_dedup_hits_total", "Repeated writes that were answered with their first outcome.", state.retries
    )


def lease_metrics(lifetimes: Lifetimes, renewed_total: int) -> Iterable[Metric]:
    """Leases, and keys that expire."""
    yield gauge("kvorum_leases", "Leases that are alive.", len(lifetimes.leases))
    yield counter("kvorum_leases_ended_total", "Leases that expired or were revoked.", lifetimes.leases_ended_total)
    text = "Renewals by this node's clients that were acknowledged."
    yield counter("kvorum_lease_renewals_total", text, renewed_total)
    text = "Keys with a TTL of their own. A key that was written again still counts until its former TTL is over."
    yield gauge("kvorum_keys_with_deadline", text, lifetimes.deadlines)
    text = "Keys that expired, by their TTL or with their lease."
    yield counter("kvorum_keys_expired_total", text, lifetimes.keys_expired_total)


def reserve_metrics(reserve: Reserve) -> Iterable[Metric]:
    """What a full store still takes."""
    yield gauge(
        "kvorum_backend_reserve_bytes",
        "By how much sessions and workers may grow the store once it is full. Workers get a further quarter.",
        reserve.size_bytes,
    )
    yield gauge(
        "kvorum_backend_reserve_left_bytes",
        "What is left of the reserve. Only the leader uses its reserve.",
        reserve.left_bytes,
    )


def volume_metrics(path: Path) -> Iterable[Metric]:
    """The volume that holds the data directory."""
    volume = os.statvfs(path)
    yield gauge(
        "kvorum_volume_free_bytes",
        "Bytes that the node may still use. Space that is reserved for the superuser does not count.",
        volume.f_bavail * volume.f_frsize,
    )
    yield gauge("kvorum_volume_size_bytes", "Bytes of the data directory's volume.", volume.f_blocks * volume.f_frsize)


def link_metrics(links: TcpPeerLinks) -> Iterable[Metric]:
    """The links to the peers."""
    peers = links.statistics()

    def by_peer(key: str) -> list[Sample]:
        return [({"peer": str(peer)}, figures[key]) for peer, figures in peers.items()]

    yield Metric("kvorum_peer_link_up", "gauge", "1 while the connection to a peer is up.", by_peer("up"))
    yield Metric("kvorum_peer_sent_bytes_total", "counter", "Bytes sent to a peer.", by_peer("bytes_sent"))
    yield Metric(
        "kvorum_peer_received_bytes_total", "counter", "Bytes received from a peer.", by_peer("bytes_received")
    )
    yield Metric(
        "kvorum_peer_send_failures_total",
        "counter",
        "Frames that could not be sent to a peer.",
        by_peer("frames_refused"),
    )
    yield Metric(
        "kvorum_peer_dial_failures_total", "counter", "Failed attempts to connect to a peer.", by_peer("dials_failed")
    )
    yield Metric(
        "kvorum_peer_links_lost_total", "counter", "Connections to a peer that were lost.", by_peer("links_lost")
    )
    yield Metric(
        "kvorum_peer_dns_failures_total",
        "counter",
        (
            "Failed attempts to connect because the peer's name was not found. `reason` is `unknown_name`, "
            "`try_again` or `other`."
        ),
        [
            ({"peer": str(peer), "reason": reason}, count)
            for peer, reasons in links.dns_failures().items()
            for reason, count in reasons.items()
        ],
    )
    trips = [({"peer": str(peer)}, trip) for peer, trip in links.round_trips().items()]
    yield Metric("kvorum_peer_round_trip_seconds", "histogram", "Round trip of a ping to a peer.", list(trips))
