"""
Puts one node together: only here do adapters meet the rooms that use them.

Order of start: data directory, storage, log, HTTP, links and consensus, client port. Clients may connect before there
is a leader; their requests wait for one within their deadline. Order of stop: report unready, hand leadership over,
close the client port, leave the cluster if this pod was scaled away, stop consensus, close the storage.
"""

from __future__ import annotations

import asyncio
import random
import secrets
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

import kvorum
from kvorum.app.administration.last_backup import BackupRecord, restored_from
from kvorum.app.administration.log_feed import LogFeed
from kvorum.app.administration.overview import Overview
from kvorum.app.capacity.headroom import Headroom
from kvorum.app.capacity.quota import StoreQuota
from kvorum.app.capacity.volume import VolumeWatch
from kvorum.app.descriptors import clients_max, http_max, raise_limit
from kvorum.app.directory import open_directory
from kvorum.app.encryption import Encryption, credentials_of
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
from kvorum.app.rooms import connect_rooms
from kvorum.cache.metrics import cache_metrics
from kvorum.cluster.birth import Listed
from kvorum.cluster.place import check_place
from kvorum.config._ports import check_ports
from kvorum.consensus.base import frames
from kvorum.consensus.base.applier import FLUSH_BYTES, head_start
from kvorum.consensus.base.settings import ConsensusSettings, Dependencies, RetentionSettings, TimeSettings
from kvorum.consensus.driver.entrance import check_log_fits
from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.consensus.metrics import consensus_metrics
from kvorum.core.algorithms import ALGORITHMS, AlgorithmSettings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import NEWEST
from kvorum.core.errors import OutOfSpaceError, StartupError, StorageFailedError
from kvorum.core.life import FIRST_INDEX_MAX, first_index
from kvorum.integrity.damage import Damage, with_advice
from kvorum.integrity.hashing import StateHasher
from kvorum.kubernetes.api import KubernetesApi
from kvorum.kubernetes.credentials import CredentialsApi
from kvorum.kubernetes.keys import Keys
from kvorum.kubernetes.reviews import Reviews
from kvorum.kubernetes.scaler import Scaler
from kvorum.observe.metrics import render
from kvorum.observe.pauses import CollectorPauses
from kvorum.peers.tcp import TcpPeerLinks
from kvorum.restore._inspection import Contents, inspect_directory
from kvorum.routing.manager import RoutingSettings
from kvorum.security.access import proof_of_account
from kvorum.security.service_accounts import KEYS_FILE, ServiceAccounts
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.storage._peer_notes import PeerNotesFile
from kvorum.storage.engines import open_engine
from kvorum.storage.free_space import FreeSpace
from kvorum.storage.staging import StagedStores
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import pinned
from kvorum.thrift.metrics import edge_metrics
from kvorum.thrift.server import ThriftServer
from kvorum.thrift.settings import ThriftSettings
from kvorum_idl._clock import machine_ns, monotonic

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.app.administration.access import AccessAdministration
    from kvorum.app.administration.declared_access import DeclaredAccess
    from kvorum.config.settings import Settings
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import EngineStatistics, StorageEngine
    from kvorum.integrity.scan import Scan
    from kvorum.kubernetes.credentials import Follower
    from kvorum.observe.http import ObserveServer, Pages
    from kvorum.restore.at_startup import Restoring

STOP_GRACE_S = 5.0
"""How long a stopping node answers what is under way: well inside Kubernetes' default grace of 30 s."""


ALONE_WAIT_S = 2.0
ALONE_POLL_S = 0.005
"""A standalone node waits this long for its own election before it opens the client port, and looks this often."""

LAST_SWEEP_S: Final = 0.25
"""How long an embedded node that closes may go on removing old versions."""

SPACE_LOOK_S: Final = 0.25
"""How often the free space is checked; a check costs a few microseconds."""

STORE_RESUME_S: Final = 60.0
"""RocksDB resumes within seconds once there is space again. If it has not after this long, only a restart helps."""


def first_configuration(settings: Settings) -> Configuration:
    """The members that the configuration file lists, in the same order on every node; for a pod, the pod alone."""
    if settings.pod is not None:
        return Configuration.of([settings.pod.member(settings.node_id)])
    peers = settings.peer_endpoints or ("",)
    endpoints = zip(settings.client_endpoints, peers, strict=True)
    return Configuration.of(Member(i, client, peer) for i, (client, peer) in enumerate(endpoints))


class Node:
    """Everything one process runs. `start` once, `stop` once."""

    _declared: DeclaredAccess | None = None
    _restoring: Restoring | None = None
    _scan: Scan | None = None
    _store_stuck_since: float | None = None
    is_awaited = False
    """Whether another process waits to take the directory over; then closing leaves the tidying to it."""

    def __init__(
        self,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        fail: Callable[[BaseException], None],
        *,
        logger: structlog.typing.FilteringBoundLogger | None = None,
        descriptors: int | None = None,
        embedded: bool = False,
        wall_ms: Callable[[], int] | None = None,
        needs_ports: bool = False,
    ) -> None:
        """
        Open the data directory, the storage and the log; nothing listens yet.

        Args:
            settings: The node's configuration.
            loop: The loop everything runs on.
            fail: Ends the process after a fatal error; may be called from any thread.
            logger: Where to log; by default structlog's logger of the process.
            descriptors: The limit on open files; by default that of the process is raised as far as allowed.
            embedded: Whether it runs inside the program that uses it: then the machine's clock decides what has ended.
            wall_ms: The date; by default the machine's.
            needs_ports: Whether to refuse at once if a port is taken.

        Raises:
            StartupError: The data directory cannot be used.
            OutOfSpaceError: The disk is full. Nothing stays open; try again when there is space.
            StorageFailedError: What it holds is damaged; the text says where and what to do.
        """
        self.settings = settings
        self._loop = loop
        self._fail = fail
        self._logger = logger or structlog.get_logger("kvorum")
        self._embedded = embedded
        self._needs_ports = needs_ports
        self._wall_ms = wall_ms or _machine_ms
        self.space = FreeSpace(settings.data_directory, settings.database.reserve_bytes)
        self._headroom = Headroom(settings, self.space, embedded=embedded)
        self._file_sizes = self._headroom.sizes()
        self.descriptors = descriptors or raise_limit()  # before the store opens, which takes a share of them
        with ExitStack() as undo:
            self._open_files(undo)
            undo.pop_all()
        self._connect_parts()
        self._volume = VolumeWatch(self.space, self._headroom, self.quota, self.consensus, self.log, self._logger)
        self.encryption = Encryption.of(settings, self.server, self.links)
        self.pauses = CollectorPauses()
        self._backups = BackupRecord(self.executor, self.consensus.standing, self.log)
        self.consensus.cutter.archived_index = self._backups.archived_index
        self._overview = Overview(self.consensus, self.server.edge, self.status, self._sizes, self.cache.leader.caches)
        self.server.edge.overview = self._overview.text
        self.server.edge.store_full = self._volume.full_by
        self._warning = ALGORITHMS[settings.consensus.algorithm].warning
        self.started = False
        """Whether the ports are open. The log may still be replayed: readiness tells."""
        self.http: ObserveServer | None = None
        self._followers: list[Follower] = []
        self._flushing: asyncio.Future[None] | None = None
        self._space_timer: asyncio.TimerHandle | None = None

    def _connect_parts(self) -> None:
        """Make what stands between the files and the ports."""
        settings, loop = self.settings, self._loop
        peers = dict(enumerate(settings.peer_endpoints))
        self.links = (
            TcpPeerLinks(
                settings.node_id,
                settings.peer_port or 0,
                peers,
                chance=random.Random(),
                hosts=settings.deployment.listen,
            )
            if settings.multi_node
            else None
        )
        self.scaler: Scaler | None = None
        if settings.pod is not None:
            api = KubernetesApi(settings.pod.namespace, settings.pod.statefulset) if settings.discovery.api else None
            self.scaler = Scaler(settings, settings.pod, api, loop, monotonic, random.Random())
            self.scaler.is_certificate_unusable = self._is_certificate_unusable
        self._peer_notes = PeerNotesFile(self.directory, self._logger)
        self.scheduler = Scheduler(monotonic, loop.call_soon)
        self.consensus, self.cluster, self.routing, self.cache = connect_rooms(
            _consensus_settings(settings, self._file_sizes.retain_bytes, embedded=self._embedded),
            self._dependencies(),
            self.executor,
            _routing_settings(settings),
            self._listed(),
            _first_index,
            unpatched_ms=_machine_ms if self._embedded else None,
        )
        self.consensus.upkeep.scale = self._file_sizes.tuning.scale
        self.server = ThriftServer(
            self.routing,
            self.executor,
            _thrift_settings(settings, self.descriptors, self._logger),
            self.scheduler,
            wall=lambda: self._wall_ms() / 1000,
            engine_statistics=self._store_statistics,
            on_defect=self._defect,
            logger=self._logger,
        )
        self.server.edge.cache = self.cache
        self.consensus.health.on_aside = self.server.step_aside
        self._damage = Damage(settings, self.directory, self.consensus, self._logger)

    def _open_files(self, undo: ExitStack) -> None:
        """Open data directory, store and log; ``undo`` closes them again if a later one fails."""
        settings = self.settings
        self.directory = open_directory(settings)
        undo.callback(self.directory.close)
        self.directory.use_algorithm(settings.consensus.algorithm)
        if self.directory.cluster_id is None:
            self.directory.clear()
        engine = settings.database.engine
        self.directory.use_engine(engine)
        contents = inspect_directory(self.directory)
        self._check_start(contents)
        self.directory.tidy()
        tuning = replace(self._file_sizes.tuning, is_awaited=lambda: self.is_awaited)
        self.stores = StagedStores(self.directory, lambda path: open_engine(engine, path, tuning))
        undo.callback(self.stores.close)
        self.quota = StoreQuota(settings.quota)
        self.executor = KvStoreExecutor(self.stores.engine)
        self._log_calls = pinned(self.directory.pin)
        self.log = SegmentedLog.open(
            self.directory.log_path,
            # All nodes write the same: with segments of one size they would all stop for a new file in the same moment.
            segment_bytes=int(self._file_sizes.segment_bytes * (1 - head_start(settings.node_id) / 8)),
            run_on_loop=lambda report: self._loop.call_soon_threadsafe(self.server.flush_after, report),
            fail=self._fail,
            system=self._log_calls,
            installed=self.directory.installed,
            expendable_index=self.executor.applied_index if self._headroom.on else 0,
            recovery=contents.recovery,
        )
        undo.callback(self.log.close)
        self.directory.visit.hand_over()
        if self.directory.installed is not None:
            self.directory.set_store(self.directory.state_path, None)
        if self.directory.joining:
            # An earlier release was interrupted while it joined. Without a log it has promised nothing, and can start
            # over.
            self.directory.set_cluster_id(self.directory.cluster_id if self.log.recovered.configurations else None)

    def _check_start(self, contents: Contents) -> None:
        """Raise StartupError before a file changes, if a later step would refuse to start."""
        settings, directory = self.settings, self.directory
        credentials_of(settings)
        own = first_configuration(settings).member(settings.node_id)
        for _, members in reversed(contents.log.configurations):  # the advice must fit the newest members
            check_place(members, directory.incarnation, settings.node_id, own, listed=settings.multi_node)
        has_cluster = directory.cluster_id is not None and not directory.joining
        check_log_fits(contents.log, contents.applied_index, has_cluster=has_cluster)
        if self._needs_ports:
            check_ports(settings)

    @property
    def engine(self) -> StorageEngine:
        """The engine of the current store; installing a snapshot replaces it."""
        return self.stores.engine

    def _store_statistics(self) -> EngineStatistics:
        """The engine's statistics, with the number of keys that clients see."""
        figures = self.engine.statistics()
        keys = figures.keys
        with self._damage.tolerated():
            keys = self.executor.estimate_live_keys(figures.keys)
        return replace(figures, keys=keys)

    def _status_of_data(self) -> dict[str, object]:
        """Where the data has come from, and whether it is sound."""
        origin: dict[str, object] = {}
        with self._damage.tolerated():
            origin = restored_from(self.stores.engine, self.consensus.standing.cluster_id)
        return origin | self._damage.status() | (self._scan.status() if self._scan is not None else {})

    def _sizes(self) -> dict[str, int]:
        stored = self.engine.files().bytes
        return {"bytes": stored, "quota_bytes": self.quota.limit_bytes, "free_bytes": self.space.free_bytes}

    def _listed(self) -> Listed:
        if self.scaler is not None:
            listed = self.scaler.listed
        else:
            members = first_configuration(self.settings)
            listed = Listed(members, members.birth_id(), without=frozenset(self.settings.form_without))
        listed.closed = self.settings.cluster.form_closed
        return listed

    def _dependencies(self) -> Dependencies:
        return Dependencies(
            loop=self._loop,
            clock=monotonic,
            wall_ms=self._wall_ms,
            randomness=random.Random(),
            log=self.log,
            links=self.links,
            state=self.executor,
            flush=self._flush_engine,
            incarnation=self.directory.incarnation,
            cluster_id=self.directory.cluster_id,
            on_entered=self.directory.set_cluster_id,
            on_removed=self.directory.set_removed,
            doubted=self.directory.doubted,
            on_doubted=self.directory.set_doubted,
            peer_notes=self._peer_notes.read(),
            write_peer_notes=self._peer_notes.write,
            logger=self._logger,
            scheduler=self.scheduler,
            staging=self.stores,
            cpu_s=time.process_time,
        )

    async def start(self, *, listen: bool = True, pages: Pages | None = None) -> None:
        """
        Join the cluster and open the ports.

        Args:
            listen: False for a node inside somebody's program: clients are given to `server` by hand.
            pages: What else the HTTP port serves.

        Raises:
            StartupError: A port is taken, or the directory does not fit the cluster.
        """
        if self._warning:
            self._logger.warning(self._warning, algorithm=self.settings.consensus.algorithm)
        # Safety: before the HTTP port opens, whose callers need rights too.
        self.server.attach(self._loop)
        if self.settings.http_port is not None:
            self.pauses.watch()
            # Imported late: a standalone node without HTTP must not pay for it.
            from kvorum.app.administration.admin import Administration, http_callers  # noqa: PLC0415
            from kvorum.observe.http import ObserveServer  # noqa: PLC0415

            access, feed = self._administer_access(), LogFeed(self.consensus, self.log, self._backups, self._damage)
            self.http = ObserveServer(
                self.settings.deployment.listen,
                self.settings.http_port,
                metrics=self.metrics,
                live=lambda: True,  # an answer at all proves that the event loop runs
                ready=self.consensus.status.readiness,
                started=lambda: self.started,
                status=self.status,
                state_hash=self._state_hasher().at,
                admin=Administration(
                    self.cluster, self.consensus, access, self._wanted, self.settings.consensus.algorithm, feed
                ),
                callers=http_callers(self.settings, access),
                connections_max=http_max(self.descriptors),
                entrance=(lambda accept: accept) if self.encryption is None else self.encryption.http_entrance,
                pages=pages,
            )
            await self.http.start()
        elif self.settings.access.file is not None or self.settings.cluster.form_closed:
            self._administer_access()
        self._plan_scans()
        self._watch_space()
        if self.encryption is not None:
            self.encryption.watch(self._loop)
        self._offer_backup()
        self.cluster.start()
        if self.links is None:
            # A single node elects itself within milliseconds; then its first client need not wait (contract section
            # 11).
            await self._until_current()
        if listen:
            await self.server.start()
        else:
            self.server.enforcement.end()  # whoever runs this program has the files as well
        if self.scaler is not None:
            self.scaler.start(self.cluster, self.consensus, self.directory, self._fail)
        self._recognise_pods()
        self.started = True

    def _state_hasher(self) -> StateHasher:
        return StateHasher(self.executor, self.consensus.applier, self.scheduler, self._defect, self._damage.notice)

    def _plan_scans(self) -> None:
        interval_s, handlers = self.settings.scan.interval_seconds, self.cluster.peers.handlers
        if self._embedded or not interval_s:
            handlers[frames.SCAN] = lambda _peer, _note: None  # its peers may scan
            return
        from kvorum.integrity.scan import FILE, Scan  # noqa: PLC0415 - an embedded node must not pay for them
        from kvorum.integrity.scan_reader import Reader  # noqa: PLC0415

        reader, file = Reader(self, self._damage, self._logger), self.directory.pin.route(self.directory.path / FILE)
        self._scan = Scan(interval_s, self.consensus, reader, file, self._wall_ms, self._logger)
        handlers[frames.SCAN] = self._scan.note_received
        if self.scaler is not None:
            self._scan.on_difference = partial(self.scaler.events.add, "ReplicasDiffer", warning=True)

    def _offer_backup(self) -> None:
        if self.settings.restore.source is not None:
            from kvorum.restore.at_startup import Restoring  # noqa: PLC0415 - other nodes must not pay for it
            from kvorum.restore.ignored_moment import warn_if_ignored  # noqa: PLC0415

            events = self.scaler.events if self.scaler is not None else None
            warn_if_ignored(self.settings.restore, self.consensus.standing, self.stores, events)
            self.cluster.birth.listed.backup = self._restoring = Restoring(
                self.settings, first_configuration(self.settings), self.stores, self.consensus, events
            )

    async def _until_current(self) -> None:
        """Wait a moment; embedded, as long as it gets on with its log or with keys that ran out: calls would fail."""
        end, applied = self._loop.time() + ALONE_WAIT_S, self.executor.applied_index
        while not self._is_current() and self._loop.time() < end:
            await asyncio.sleep(ALONE_POLL_S)
            if self._embedded and self.executor.applied_index > applied:
                end, applied = self._loop.time() + ALONE_WAIT_S, self.executor.applied_index

    def _is_current(self) -> bool:
        """Raises the cluster version first: a short program would end before the periodic check."""
        if not self.consensus.standing.may_serve or self.cluster.membership.versions.rise():
            return False
        return self.consensus.timekeeper.is_current(monotonic())

    def _administer_access(self) -> AccessAdministration:
        from kvorum.app.administration.access import AccessAdministration  # noqa: PLC0415 - an embedded node must not pay for them
        from kvorum.app.administration.declared_access import DeclaredAccess  # noqa: PLC0415

        access = AccessAdministration(self.server.edge, self.executor, self.consensus, self.routing)
        self._declared = DeclaredAccess(self.settings, access, lambda: self.consensus.standing.may_serve)
        self._followers.append(self._declared)
        return access

    def _recognise_pods(self) -> None:
        discovery, access = self.settings.discovery, self.settings.access
        pod = self.settings.pod if discovery.api else None
        if pod is None and not access.key_sources:
            return
        file = self.directory.pin.route(self.directory.path / KEYS_FILE)
        reviewed = pod is not None and discovery.review_tokens
        accounts = ServiceAccounts(
            discovery.audience, file, reviewed=reviewed, issuers=access.issuers, sources=access.key_sources
        )
        self.server.edge.service_accounts = accounts
        self.server.edge.access.tester = proof_of_account(discovery.service_account or "")
        self._followers.append(Keys(None if pod is None else CredentialsApi(pod.namespace), accounts))
        if pod is not None and reviewed:
            self._followers.append(Reviews(CredentialsApi(pod.namespace), accounts))

    async def stop(self) -> None:
        """Finish running requests within the grace period, then close everything; the store needs no flush."""
        self.consensus.standing.stops_soon = True
        await self.cluster.membership.handover.hand_over(self.scaler.heir() if self.scaler is not None else None)
        if self.scaler is not None:
            await asyncio.sleep(self.settings.discovery.drain_seconds)  # until Services know that this pod is unready
        await self.server.stop(STOP_GRACE_S)
        if self.scaler is not None:
            # Only after the last reply to a client, because the cluster may remove this node now.
            await self.scaler.stopping()
            await self.scaler.stop()
        for follower in self._followers:
            await follower.stop()
        if self._restoring is not None:
            await self._restoring.stop()
        await self.consensus.stop(STOP_GRACE_S)
        self.cluster.peers.promises.note()
        await self._peer_notes.close()
        if self._space_timer is not None:
            self._space_timer.cancel()
        if self.encryption is not None:
            self.encryption.stop()
        if self.http is not None:
            await self.http.stop()
        self.pauses.leave()
        await self._until_files_rest()
        self._close_store()

    async def _until_files_rest(self) -> None:
        if self._scan is not None:
            await self._scan.stop()
        if self._flushing is not None:
            await asyncio.wait([self._flushing])

    def halt(self) -> None:
        """Close the files at once, as the process is about to end: what was acknowledged is in the log."""
        self.consensus.halt()
        if self._space_timer is not None:
            self._space_timer.cancel()
        try:
            self.log.halt()  # Safety: its thread must not write once another process can open the directory
        finally:
            self._close_store()

    def _close_store(self) -> None:
        with closing(self.directory), self._damage.tolerated(), closing(self.stores):
            self.check_directory()
            if self._embedded and not self.is_awaited and self.consensus.standing.may_serve:
                self.consensus.upkeep.finish(LAST_SWEEP_S)

    def check_directory(self) -> None:
        """Raise `DirectoryLostError` if the data directory was deleted, moved or replaced; from any thread."""
        self.directory.pin.check()
        self._log_calls.check()

    def metrics(self) -> bytes:
        """What `GET /metrics` answers, in Prometheus text format (docs/operations/metrics.md)."""
        return render(
            [
                lambda: identity_metrics(self.consensus, self.directory.incarnation),
                lambda: read_metrics(self.settings.reads.consistency_level),
                self.pauses.metrics,
                lambda: consensus_metrics(self.consensus),
                self.cluster.metrics,
                lambda: log_metrics(self.log),
                lambda: store_metrics(
                    self.engine, self.executor, self.quota, self.consensus.upkeep, self._limits_used()
                ),
                lambda: reserve_metrics(self.consensus.proposals.reserve),
                lambda: lease_metrics(self.executor.lifetimes, self.consensus.renewals.renewed_total),
                lambda: cache_metrics(self.cache.leader.caches, named=self._metrics_show_names()),
                lambda: volume_metrics(self.directory.path),
                self._backups.metrics,
                self._damage.metrics,
                lambda: self._scan.metrics() if self._scan is not None else (),
                lambda: edge_metrics(self.server),
                lambda: self._declared.metrics() if self._declared is not None else (),
                lambda: link_metrics(self.links) if self.links is not None else (),
                lambda: self.encryption.metrics() if self.encryption is not None else (),
                lambda: self.scaler.metrics() if self.scaler is not None else (),
            ]
        )

    def _limits_used(self) -> dict[str, float]:
        connections = self.server.connection_count / self.server.settings.connections_max
        return {**self.executor.limits_used(), "connections": connections}

    def _metrics_show_names(self) -> bool:
        """`/metrics` needs no token, and the name of a cache counts as a key."""
        names = self.settings.http.queue_names
        return names == "always" or (names == "open" and not self.server.edge.access.closed)

    def status(self) -> dict[str, object]:
        """What `GET /status` answers: what `kvorum status` shows, for this node."""
        report = self.consensus.status.report()
        return {
            "node_id": report.node_id,
            "version": kvorum.__version__,
            "cluster_id": (self.consensus.standing.cluster_id or b"").hex(),
            "cluster_version": self.consensus.standing.cluster_version,
            "algorithm": self.settings.consensus.algorithm,
            "engine": self.directory.engine,
            "read_consistency": self.settings.reads.consistency_level,
            **({"warning": self._warning} if self._warning else {}),
            "incarnation": f"{self.directory.incarnation:016x}",
            "role": report.role,
            "membership": self.consensus.standing.membership,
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
                "open": self.server.connection_count,
                "limit": self.server.settings.connections_max,
                "set_by": self.server.settings.connections_set_by,
            },
            "certificate_unusable": self._is_certificate_unusable(),
            "checks": dict(self.consensus.status.readiness()),
            "stopping": self.consensus.standing.stops_soon,
            **self._backups.status(),
            **self._status_of_data(),
            **self.cluster.status(),
            **(self._restoring.status() if self._restoring is not None else {}),
            **({"access": self._declared.status()} if self._declared is not None else {}),
            **(
                {"advice": self.consensus.standing.advice}
                if self.consensus.standing.advice and report.leader_id is None
                else {}
            ),
            **({"kubernetes": self.scaler.status()} if self.scaler is not None else {}),
        }

    def _is_certificate_unusable(self) -> bool:
        return self.encryption is not None and self.encryption.credentials.is_bad

    def _wanted(self, node_id: NodeId) -> bool:
        """Whether the StatefulSet would add a removed member again at once."""
        return self.scaler is not None and self.scaler.wants(node_id)

    def _flush_engine(self, done: Callable[[], None]) -> None:
        """Flush in a thread (rocksdict's flush releases the interpreter lock), then tell the applier on the loop."""

        def finished(flushed: asyncio.Future[None]) -> None:
            error = flushed.exception()
            if error is None:
                done()
            elif isinstance(error, OutOfSpaceError):
                self.consensus.applier.flush_refused()
            elif self._damage.notice(error):
                self.consensus.applier.flush_failed(error)
            else:
                self._fail(error)

        self._flushing = self._loop.run_in_executor(None, self.engine.flush)
        self._flushing.add_done_callback(finished)

    def _watch_space(self) -> None:
        """Report whether the disk reserve is intact; end the process if the log is gone or the store stays stopped."""
        try:
            self.check_directory()
        except StorageFailedError as error:
            self._fail(error)
            return
        self._volume.look()
        self._damage.look()
        if self._scan is not None:
            self._scan.look()
        self._overview.look()
        now = self._loop.time()
        if self.consensus.applier.has_space or not self.space.ample:
            self._store_stuck_since = None
        elif self._store_stuck_since is None:
            self._store_stuck_since = now
        elif now - self._store_stuck_since > STORE_RESUME_S:
            msg = (
                f"the store in {self.directory.state_path} stopped on a full disk and has not resumed although there "
                "is space again. Start the node again: nothing is lost, because the log holds what the store lacks. "
                "Check whether a disk quota applies"
            )
            self._fail(StorageFailedError(msg))
        self._space_timer = self._loop.call_later(SPACE_LOOK_S, self._watch_space)

    def _defect(self, error: BaseException) -> None:
        """End the node after a disk failure or a broken invariant. Any other defect has only failed one request."""
        if self._damage.notice(error) and not self.consensus.standing.is_sole_voter:
            return  # its peers may need its vote
        if isinstance(error, (StorageFailedError, AssertionError)):
            self.end(error)

    def notice_damage(self, error: BaseException) -> bool:
        """Whether damage has caused the error of a read. If so, the store is marked."""
        return self._damage.notice(error)

    def end(self, error: BaseException) -> None:
        """End the node. If damage is the cause, the next start knows it."""
        self._damage.notice(error)
        self._fail(with_advice(error, self.settings))


def _machine_ms() -> int:
    return machine_ns() // 1_000_000


def _first_index() -> Index:
    """The first log index of a cluster that this node forms now."""
    now_ms = _machine_ms()
    index = first_index(now_ms, secrets.randbelow)
    if index > FIRST_INDEX_MAX:
        msg = (
            f"the clock of this machine says {now_ms} ms since 1970: a cluster that is formed now would run out of "
            "versions. Correct the clock, then start this node again"
        )
        raise StartupError(msg)
    return index


def _consensus_settings(settings: Settings, retain_bytes: int, *, embedded: bool) -> ConsensusSettings:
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
        ),
        time=TimeSettings(count_downtime=counts_downtime, machine_clock=embedded and counts_downtime),
        retain_entries=settings.wal.retain_entries,
        retain_bytes=retain_bytes,
        # The log is cut only after a flush.
        flush_bytes=max(1, FLUSH_BYTES * retain_bytes // settings.wal.retain_bytes),
        version=kvorum.__version__,
        cluster_version_max=min(NEWEST, cluster.version_max or NEWEST),
    )


def _routing_settings(settings: Settings) -> RoutingSettings:
    return RoutingSettings(
        consistency_level=settings.reads.consistency_level,
        allow_stale_reads=settings.reads.allow_stale_reads,
        max_staleness_s=settings.reads.max_staleness_ms / 1000,
        follower_writes=settings.routing.follower_writes,
        leader_wait_s=settings.leader_wait_s,
        future_version_wait_s=settings.future_version_wait_s,
        cache_bytes=settings.cache.max_bytes,
    )


def _thrift_settings(
    settings: Settings, descriptors: int, logger: structlog.typing.FilteringBoundLogger
) -> ThriftSettings:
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
