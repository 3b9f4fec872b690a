"""Translates the configuration into the settings that each room takes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import kvorum
from kvorum.app.descriptors import clients_max
from kvorum.consensus.base.applier import FLUSH_BYTES
from kvorum.consensus.base.settings import ConsensusSettings, RetentionSettings, TimeSettings
from kvorum.core.algorithms import AlgorithmSettings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import NEWEST
from kvorum.routing.manager import RoutingSettings
from kvorum.storage.rocksdb import EngineTuning
from kvorum.thrift.settings import ThriftSettings

if TYPE_CHECKING:
    import structlog

    from kvorum.config.settings import Settings
    from kvorum.space.sizes import Sizes
    from kvorum.space.watch import Space


def first_configuration(settings: Settings) -> Configuration:
    """The members that the configuration file lists, in the same order on every node; for a pod, the pod alone."""
    if settings.pod is not None:
        return Configuration.of([settings.pod.member(settings.node_id)])
    peers = settings.peer_endpoints or ("",)
    endpoints = zip(settings.client_endpoints, peers, strict=True)
    return Configuration.of(Member(i, client, peer) for i, (client, peer) in enumerate(endpoints))


def consensus_settings(settings: Settings, retain_bytes: int, *, embedded: bool) -> ConsensusSettings:
    """``retain_bytes`` is how much log the volume allows, which may be less than is configured."""
    consensus, cluster, counts_downtime = settings.consensus, settings.cluster, settings.expiry.count_downtime
    return ConsensusSettings(
        node_id=settings.node_id,
        configuration=first_configuration(settings),
        algorithm=consensus.algorithm,
        timings=AlgorithmSettings(
            election_timeout_s=consensus.election_timeout_ms / 1000,
            heartbeat_s=settings.heartbeat_interval_ms / 1000,
            max_batch_entries=consensus.max_batch_size,
        ),
        leader_wait_s=settings.leader_wait_s,
        outstanding_max=consensus.max_outstanding_proposals,
        node_timeout_s=cluster.node_timeout_ms / 1000,
        health_check_interval_s=cluster.health_check_interval_ms / 1000,
        steps_aside=cluster.step_aside,
        retention=RetentionSettings(
            retention_s=settings.mvcc.retention_seconds,
            session_idle_s=settings.sessions.idle_timeout_seconds,
            sessions_max=settings.sessions.max_sessions,
            erase_after_s=settings.mvcc.erase_after_seconds,
            sweeps_in_spare_time=not embedded,
        ),
        time=TimeSettings(count_downtime=counts_downtime, machine_clock=embedded and counts_downtime),
        retain_entries=settings.wal.retain_entries,
        retain_bytes=retain_bytes,
        # The log is cut only after a flush.
        flush_bytes=max(1, FLUSH_BYTES * retain_bytes // settings.wal.retain_bytes),
        version=kvorum.__version__,
        cluster_version_max=min(NEWEST, cluster.version_max or NEWEST),
    )


def engine_tuning(settings: Settings, sizes: Sizes, space: Space) -> EngineTuning:
    """The store's files fit the volume, and its compactions follow the latest plan."""
    return EngineTuning(
        write_buffer_size_mb=sizes.write_buffer_size_mb,
        max_write_buffer_number=settings.rocksdb.max_write_buffer_number,
        block_cache_size_mb=settings.rocksdb.block_cache_size_mb,
        space_plan=lambda: space.plan,
        scale=sizes.file_scale,
    )


def routing_settings(settings: Settings) -> RoutingSettings:
    """How reads and writes are passed on."""
    return RoutingSettings(
        consistency_level=settings.reads.consistency_level,
        allow_stale_reads=settings.reads.allow_stale_reads,
        max_staleness_s=settings.reads.max_staleness_ms / 1000,
        follower_writes=settings.routing.follower_writes,
        leader_wait_s=settings.leader_wait_s,
        future_version_wait_s=settings.future_version_wait_s,
        cache_bytes=settings.cache.max_bytes,
    )


def thrift_settings(
    settings: Settings, descriptors: int, logger: structlog.typing.FilteringBoundLogger
) -> ThriftSettings:
    """Warns if the limit on open files allows fewer clients than are configured."""
    limits = settings.limits
    connections_max = clients_max(limits.max_connections, descriptors)
    lacks_files = connections_max < limits.max_connections
    if lacks_files:
        logger.warning(
            "fewer clients than configured can connect: raise the limit on open files (ulimit -n)",
            connections=connections_max,
            configured=limits.max_connections,
            open_files=descriptors,
        )
    return ThriftSettings(
        port=settings.client_port,
        hosts=settings.deployment.listen,
        request_timeout_s=settings.request_timeout_s,
        leader_wait_s=settings.leader_wait_s,
        key_bytes_max=limits.max_key_bytes,
        value_bytes_max=limits.max_value_bytes,
        transaction_bytes_max=limits.max_transaction_bytes,
        transaction_operations_max=limits.max_transaction_operations,
        conflict_items_max=limits.max_conflict_items,
        message_bytes_max=limits.max_message_bytes,
        response_bytes_max=limits.max_response_bytes,
        connections_max=connections_max,
        connections_set_by="ulimit -n" if lacks_files else "[limits] max_connections",
        faults_enabled=settings.faults.enabled,
        tls_required=settings.tls.required,
    )
