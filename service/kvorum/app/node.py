"""
Puts one node together: only here do adapters meet the rooms that use them.

Order of start: data directory, storage, log, HTTP, links and consensus, client port. Clients may connect before there
is a leader; their requests wait for one within their deadline. Order of stop: wait until another pod can serve, report
unready, hand leadership over, close the client port, leave the cluster if this pod was scaled away, stop consensus,
close the storage.
"""

from __future__ import annotations

import asyncio
import random
import secrets
import time
from contextlib import closing
from dataclasses import replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final, cast

import structlog

from kvorum.app import reports
from kvorum.app.administration.last_backup import BackupRecord
from kvorum.app.administration.log_feed import LogFeed
from kvorum.app.administration.overview import Overview
from kvorum.app.descriptors import http_max, raise_limit
from kvorum.app.encryption import Encryption
from kvorum.app.files import NodeFiles
from kvorum.app.no_files import NoFiles
from kvorum.app.room_settings import consensus_settings, first_configuration, routing_settings, thrift_settings
from kvorum.app.rooms import Rooms, connect_rooms
from kvorum.cluster.birth import Listed
from kvorum.config.exposure import UNPROVEN_PEERS, takes_unproven_peers
from kvorum.consensus.base import frames
from kvorum.consensus.base.settings import Dependencies
from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.errors import OutOfSpaceError, StartupError, StorageFailedError
from kvorum.core.life import FIRST_INDEX_MAX, first_index
from kvorum.integrity.damage import Damage, with_advice
from kvorum.integrity.hashing import StateHasher
from kvorum.kubernetes.api import KubernetesApi
from kvorum.kubernetes.credentials import CredentialsApi
from kvorum.kubernetes.keys import Keys
from kvorum.kubernetes.reviews import Reviews
from kvorum.kubernetes.scaler import Scaler
from kvorum.observe.pauses import CollectorPauses
from kvorum.peers.tcp import TcpPeerLinks
from kvorum.security.access import proof_of_account
from kvorum.security.service_accounts import ServiceAccounts
from kvorum.space.watch import LOOK_S
from kvorum.status.advice import advise_on_damage, advise_on_fatal_damage
from kvorum.storage import layout
from kvorum.storage.rocksdb import must_not_be_stopped
from kvorum.thrift.server import ThriftServer
from kvorum_idl.clock import machine_ns, monotonic

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.app.administration.access import AccessAdministration
    from kvorum.app.administration.declared_access import DeclaredAccess
    from kvorum.config.settings import Settings
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import EngineStatistics, StorageEngine
    from kvorum.integrity.comparison import Comparison
    from kvorum.integrity.scan import Scan
    from kvorum.kubernetes.credentials import Follower
    from kvorum.observe.http import ObserveServer, Pages
    from kvorum.rebuild.rebuilder import Rebuilder
    from kvorum.rebuild.rejoiner import Rejoiner
    from kvorum.restore.at_startup import Restoring
    from kvorum.storage.engines import Engine

STOP_GRACE_S = 5.0
"""How long a stopping node answers what is under way: well inside Kubernetes' default grace of 30 s."""


ALONE_WAIT_S = 2.0
ALONE_POLL_S = 0.001
"""A standalone node waits this long for its own election before it opens the client port, and looks this often."""

LAST_SWEEP_S: Final = 0.25
"""How long an embedded node that closes may go on removing old versions."""

STORE_RESUME_S: Final = 60.0
"""RocksDB resumes within seconds once there is space again. If it has not after this long, only a restart helps."""


class Node:
    """Everything one process runs. `start` once, `stop` once."""

    def __init__(
        self,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        fail: Callable[[BaseException], None],
        *,
        logger: structlog.typing.FilteringBoundLogger | None = None,
        descriptors: int | None = None,
        embedded: bool = False,
        in_memory: bool = False,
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
            in_memory: Whether an embedded node has no files, and loses everything when it stops.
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
        self._wall_ms = wall_ms or _machine_ms
        self.is_awaited = False
        """Whether another process waits to take the directory over; then closing leaves the tidying to it."""
        self.descriptors = descriptors or raise_limit()  # before the store opens, which takes a share of them
        self.files = files = self._open_files(in_memory=in_memory, needs_ports=needs_ports)
        self.directory, self.stores, self.executor, self.log = files.directory, files.stores, files.executor, files.log
        self.space = files.space
        self.links = self._make_links()
        self.scaler = self._make_scaler()
        self.scheduler = Scheduler(monotonic, loop.call_soon)
        advice = advise_on_damage(settings)
        self.damage = Damage(files.marks, advice, self._logger)
        dependencies = self._dependencies()
        self.consensus, self.cluster, self.routing, self.cache = self._make_rooms(dependencies)
        self.server: ThriftServer = self._make_server()
        self.encryption = Encryption.of(settings, self.server, self.links)
        self.pauses = CollectorPauses()
        self.backups = BackupRecord(self.executor, self.consensus.standing, self.log)
        status, sizes = partial(reports.status, self), partial(reports.sizes, self)
        http = {"port": settings.http_port, "tls": self.encryption is not None}
        self._overview = Overview(self.consensus, self.server.edge, status, sizes, self.cache.leader.caches, http)
        self._connect_parts()
        self.started = False
        """Whether the ports are open. The log may still be replayed: readiness tells."""
        self.http: ObserveServer | None = None
        self.declared: DeclaredAccess | None = None
        self.restoring: Restoring | None = None
        self.scan: Scan | None = None
        self._comparison = self._make_comparison(dependencies)
        self.rebuilder = None if embedded else self._make_rebuilder(dependencies)
        self.discarded = asyncio.Event()
        """Set once this node has given its data up. Whoever runs the node then stops it, and opens a new one."""
        self._rejoiner = self._make_rejoiner()
        self._followers: list[Follower] = []
        self._flushing: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._store_stuck_since: float | None = None

    def _open_files(self, *, in_memory: bool, needs_ports: bool) -> NodeFiles:
        def run_on_loop(report: Callable[[], None]) -> None:
            self._loop.call_soon_threadsafe(self.server.flush_after, report)

        if in_memory:
            return cast("NodeFiles", NoFiles(self.settings, self._logger, run_on_loop))
        return NodeFiles(
            self.settings,
            self._logger,
            embedded=self._embedded,
            run_on_loop=run_on_loop,
            fail=self._fail,
            is_awaited=lambda: self.is_awaited,
            needs_ports=needs_ports,
        )

    def _make_links(self) -> TcpPeerLinks | None:
        settings = self.settings
        if not settings.multi_node:
            return None
        peers, hosts = dict(enumerate(settings.peer_endpoints)), settings.deployment.listen
        return TcpPeerLinks(settings.node_id, settings.peer_port or 0, peers, chance=random.Random(), hosts=hosts)

    def _make_scaler(self) -> Scaler | None:
        settings = self.settings
        if settings.pod is None:
            return None
        api = KubernetesApi(settings.pod.namespace, settings.pod.statefulset) if settings.discovery.api else None
        scaler = Scaler(settings, settings.pod, api, self._loop, monotonic, random.Random())
        scaler.findings = partial(reports.findings, self)
        return scaler

    def _make_rooms(self, dependencies: Dependencies) -> Rooms:
        return connect_rooms(
            consensus_settings(self.settings, self.files.sizes.retain_bytes, embedded=self._embedded),
            dependencies,
            self.executor,
            routing_settings(self.settings),
            self._listed(),
            _first_index,
            unpatched_ms=_machine_ms if self._embedded else None,
        )

    def _make_server(self) -> ThriftServer:
        return ThriftServer(
            self.routing,
            self.executor,
            thrift_settings(self.settings, self.descriptors, self._logger),
            self.scheduler,
            wall=lambda: self._wall_ms() / 1000,
            engine_statistics=self._store_statistics,
            on_defect=self._defect,
            report_if_damage=self.damage.report_if_damage,
            logger=self._logger,
        )

    def _make_comparison(self, dependencies: Dependencies) -> Comparison | None:
        if self.links is None:
            return None
        from kvorum.integrity.comparison import Comparison  # noqa: PLC0415 - an embedded node must not pay for it

        return Comparison(self.consensus, self.cluster, dependencies, self._hasher)

    def _make_rebuilder(self, dependencies: Dependencies) -> Rebuilder:
        from kvorum.rebuild.rebuilder import Rebuilder  # noqa: PLC0415 - an embedded node must not pay for them
        from kvorum.rebuild.site import NodeSite  # noqa: PLC0415

        site = NodeSite(
            self.directory,
            self.stores,
            self.log,
            findings=lambda: self.damage.findings,
            next_store_may_take_bytes=lambda: self.space.plan.next_store_may_take_bytes,
            announce=self._announce,
        )
        is_automatic = self.settings.cluster.rebuild_damaged
        rebuilder = Rebuilder(self.consensus, self.cluster, dependencies, site, is_automatic=is_automatic)
        if self.scaler is not None:
            self.scaler.on_blocked = rebuilder.hurry
        return rebuilder

    def _make_rejoiner(self) -> Rejoiner | None:
        if self.rebuilder is None or not self.settings.cluster.rebuild_damaged:
            return None
        from kvorum.rebuild.rejoiner import Rejoiner  # noqa: PLC0415 - an embedded node must not pay for it

        return Rejoiner(self.consensus, self.cluster, self.rebuilder, self._logger, self._discard)

    def _discard(self) -> None:
        self.directory.discard()
        self._announce("NodeRejoins", "has filled its volume, so it discards its data and copies the leader's")
        self.discarded.set()

    def _announce(self, reason: str, text: str) -> None:
        if self.scaler is not None and self.settings.pod is not None:
            self.scaler.events.add(reason, f"{self.settings.pod.name} {text}", warning=True)

    def _connect_parts(self) -> None:
        """Give each part what was made after it."""
        consensus, edge = self.consensus, self.server.edge
        self.damage.attach(consensus)
        consensus.health.on_aside = self.server.step_aside
        consensus.cutter.archived_index = self.backups.archived_index
        edge.cache = self.cache
        edge.meter.applying_s = lambda: consensus.applier.histogram.sum_s
        edge.overview = self._overview.text
        edge.store_full = lambda: self.space.plan.full_by

    @property
    def engine(self) -> StorageEngine:
        """The engine of the current store; installing a snapshot replaces it."""
        return self.stores.engine

    def _store_statistics(self) -> EngineStatistics:
        """The engine's statistics, with the number of keys that clients see."""
        figures = self.engine.statistics()
        keys = figures.keys
        with self.damage.tolerated():
            keys = self.executor.estimate_live_keys(figures.keys)
        return replace(figures, keys=keys)

    def _listed(self) -> Listed:
        if self.scaler is not None:
            listed = self.scaler.listed
        else:
            members = first_configuration(self.settings)
            listed = Listed(members, members.birth_id(), without=frozenset(self.settings.form_without))
        listed.closed = self.settings.forms_closed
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
            peer_notes=self.files.peer_notes.read(),
            write_peer_notes=self.files.peer_notes.write,
            logger=self._logger,
            scheduler=self.scheduler,
            staging=self.stores,
            damage=self.damage,
            space=self.space,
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
        if warning := ALGORITHMS[self.settings.consensus.algorithm].warning:
            self._logger.warning(warning, algorithm=self.settings.consensus.algorithm)
        # Safety: before the HTTP port opens, whose callers need rights too.
        self.server.attach(self._loop)
        if self.settings.http_port is not None:
            self.pauses.watch()
            # Imported late: a standalone node without HTTP must not pay for it.
            from kvorum.app.administration.admin import Administration, http_callers  # noqa: PLC0415
            from kvorum.app.administration.reclaim import Reclaimer  # noqa: PLC0415
            from kvorum.observe.http import ObserveServer  # noqa: PLC0415

            access, feed = self._administer_access(), LogFeed(self.consensus, self.log, self.backups)
            hasher, algorithm = self._hasher, self.settings.consensus.algorithm
            reclaimer = Reclaimer(self.consensus, self.executor, hasher, self.stores)
            self.http = ObserveServer(
                self.settings.deployment.listen,
                self.settings.http_port,
                metrics=partial(reports.metrics, self),
                live=lambda: True,  # an answer at all proves that the event loop runs
                ready=self.consensus.status.readiness,
                started=lambda: self.started,
                status=partial(reports.status, self),
                state_hash=hasher.at,
                hash_progress=hasher.progress,
                admin=Administration(
                    self.cluster, self.consensus, access, self._wanted, algorithm, feed, reclaimer, self.rebuilder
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
        self._tick()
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

    @cached_property
    def _hasher(self) -> StateHasher:
        return StateHasher(
            self.executor,
            self.consensus.applier,
            self.scheduler,
            self._defect,
            self.damage.report_if_damage,
            lambda: cast("Engine", self.engine).table_ends(),
            lambda: cast("Engine", self.executor.engine).uncached_snapshot(),  # the block cache is for clients
        )

    def _plan_scans(self) -> None:
        interval_s, handlers = self.settings.scan.interval_seconds, self.cluster.peers.handlers
        if self._embedded or not interval_s:
            handlers[frames.SCAN] = lambda _peer, _note: None  # its peers may scan
            return
        from kvorum.integrity.scan_node import create_scan  # noqa: PLC0415 - an embedded node must not pay for it

        self.scan = create_scan(self, interval_s, self._wall_ms, self._logger)
        handlers[frames.SCAN] = self.scan.note_received
        self.cluster.membership.differences = self.scan.differences
        if self._comparison is not None:
            self._comparison.on_difference = self.scan.hurry

    def _offer_backup(self) -> None:
        if self.settings.restore.source is not None:
            from kvorum.restore.at_startup import Restoring  # noqa: PLC0415 - other nodes must not pay for it
            from kvorum.restore.ignored_moment import warn_if_ignored  # noqa: PLC0415

            events = self.scaler.events if self.scaler is not None else None
            warn_if_ignored(self.settings.restore, self.consensus.standing, self.stores, events)
            self.cluster.birth.listed.backup = self.restoring = Restoring(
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
        """Hurries the election and the rise of the cluster version: a short program must not wait for their timers."""
        standing = self.consensus.standing
        if standing.machine is not None and not standing.is_leader:
            self.consensus.ticker.hurry(0.0)
        if not standing.may_serve or self.cluster.membership.versions.rise():
            return False
        return self.consensus.timekeeper.is_current(monotonic())

    def _administer_access(self) -> AccessAdministration:
        from kvorum.app.administration.access import AccessAdministration  # noqa: PLC0415 - an embedded node must not pay for them
        from kvorum.app.administration.declared_access import DeclaredAccess  # noqa: PLC0415

        may_close = not takes_unproven_peers(self.settings)
        access = AccessAdministration(
            self.server.edge, self.executor, self.consensus, self.routing, may_close=may_close
        )
        self.declared = DeclaredAccess(self.settings, access, lambda: self.consensus.standing.may_serve)
        self._followers.append(self.declared)
        return access

    def _recognise_pods(self) -> None:
        discovery, access = self.settings.discovery, self.settings.access
        pod = self.settings.pod if discovery.api else None
        if pod is None and not access.key_sources:
            return
        file = self.directory.pin.route(self.directory.path / layout.SERVICE_ACCOUNT_KEYS)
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
        if self.scaler is not None:
            await self.scaler.serve_on()
        self.consensus.standing.stops_soon = True
        if self._rejoiner is not None:
            await self._rejoiner.stop()
        if self.rebuilder is not None:
            await self.rebuilder.stop()
        await self.cluster.membership.handover.hand_over(self.scaler.heir() if self.scaler is not None else None)
        if self.scaler is not None:
            await asyncio.sleep(self.settings.discovery.drain_seconds)  # until Services know that this pod is unready
        await self.server.stop(STOP_GRACE_S)
        await self._stop_followers()
        await self.consensus.stop(STOP_GRACE_S)
        self.cluster.peers.promises.note()
        await self.files.peer_notes.close()
        if self._timer is not None:
            self._timer.cancel()
        if self.encryption is not None:
            self.encryption.stop()
        if self.http is not None:
            await self.http.stop()
        self.pauses.leave()
        await self._until_files_rest()
        self._close_store()

    async def _stop_followers(self) -> None:
        """Stop the parts that follow Kubernetes, a file or a backup."""
        if self.scaler is not None:
            # Only after the last reply to a client, because the cluster may remove this node now.
            await self.scaler.stopping()
            await self.scaler.stop()
        for follower in self._followers:
            await follower.stop()
        if self.restoring is not None:
            await self.restoring.stop()

    async def _until_files_rest(self) -> None:
        if self._comparison is not None:
            await self._comparison.stop()
        await self.damage.stop()
        if self.scan is not None:
            await self.scan.stop()
        if self._flushing is not None:
            await asyncio.wait([self._flushing])

    def halt(self) -> None:
        """Close the files at once, as the process is about to end: what was acknowledged is in the log."""
        self.consensus.halt()
        if self._timer is not None:
            self._timer.cancel()
        try:
            self.log.halt()  # Safety: its thread must not write once another process can open the directory
        finally:
            self._close_store()

    def _close_store(self) -> None:
        with closing(self.directory), self.damage.tolerated(), closing(self.stores):
            self.files.check()
            if self._embedded and not self.is_awaited and self.consensus.standing.may_serve:
                self.consensus.upkeep.finish(LAST_SWEEP_S)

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
            elif self.damage.report_if_damage(error):
                self.consensus.applier.flush_failed(error)
            else:
                self._fail(error)

        self._flushing = self._loop.run_in_executor(None, self.engine.flush)
        self._flushing.add_done_callback(finished)

    def _tick(self) -> None:
        """Drive the parts that have no timer of their own. End the process if it must not go on."""
        try:
            self.files.check()
        except StorageFailedError as error:
            self._fail(error)
            return
        if self.executor.access.closed and takes_unproven_peers(self.settings):
            self._fail(StartupError(UNPROVEN_PEERS))
            return
        self.consensus.look_at_space()
        self._look_for_failed_compaction()
        self.damage.tick()
        if self.scan is not None:
            self.scan.look()
        self._overview.look()
        self._end_if_store_stays_stopped()
        self._timer = self._loop.call_later(LOOK_S, self._tick)

    def _look_for_failed_compaction(self) -> None:
        """RocksDB reports such a failure only to the next write, which an idle node would wait for."""
        try:
            must_not_be_stopped(self.engine)
        except StorageFailedError as error:
            if self.damage.report_if_damage(error) and self.damage.gains_by_giving_up:
                self.consensus.applier.flush_now()  # it fails too, and the applier acts on that

    def _end_if_store_stays_stopped(self) -> None:
        now = self._loop.time()
        if self.consensus.applier.has_space or not self.space.plan.is_ample or self.space.lacks_inodes():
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

    def _defect(self, error: BaseException) -> None:
        """End the node after a disk failure or a broken invariant. Any other defect has only failed one request."""
        if self.damage.report_if_damage(error) and not self.consensus.standing.is_sole_voter:
            return  # its peers may need its vote
        if isinstance(error, (StorageFailedError, AssertionError)):
            self.end(error)

    def end(self, error: BaseException) -> None:
        """End the node. If damage is the cause, the next start knows it."""
        self.damage.report_if_damage(error)
        self._fail(with_advice(error, advise_on_fatal_damage(self.settings.pod, self.settings.node_id)))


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
