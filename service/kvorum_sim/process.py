"""
One simulated process: the real code of a node, in memory and on virtual time.

A crash ends it between two callbacks. What survives is its `Disk`: the log keeps what was synced; the storage engine
keeps what was flushed, and perhaps some of the writes after that. During a pause none of its callbacks run; afterwards
all that are due run at once.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final, NoReturn, Protocol, cast

from kvorum.app.rooms import connect_rooms
from kvorum.consensus.base import frames
from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.core.algorithms import DEFAULT
from kvorum.core.cluster_version import FLOOR, NEWEST
from kvorum.core.damage import Condition, DamagedDataError
from kvorum.core.entries import entry_bytes
from kvorum.core.errors import OutOfSpaceError, RemoteError, StorageFailedError
from kvorum.integrity.comparison import Comparison
from kvorum.integrity.damage import Damage
from kvorum.integrity.hashing import StateHasher
from kvorum.rebuild.rejoiner import Rejoiner
from kvorum.routing.manager import RoutingSettings
from kvorum.space.plan import Plan
from kvorum.space.watch import LOOK_S, Endless
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.sessions.journal import JournalBounds
from kvorum_sim.disk import SimulatedLog
from kvorum_sim.marks import SimulatedMarks, judge_mark
from kvorum_sim.memory_staging import MemoryStaging
from kvorum_sim.process_loop import ProcessLoop
from kvorum_sim.rebuild_judge import JudgedRebuilder
from kvorum_sim.rebuild_site import SimulatedSite
from kvorum_sim.scan_site import start_scan
from kvorum_sim.small_site import SmallSite, SmallVolume
from kvorum_sim.steps import Step

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Sequence

    import structlog

    from kvorum.cluster.birth import Listed
    from kvorum.cluster.changes import Change, Outcome
    from kvorum.core.entries import Entry
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Incarnation, Index, NodeId
    from kvorum.core.machine import Effect, Event, Machine, Send
    from kvorum.core.operations import Applied
    from kvorum.core.peer_note import PeerNote
    from kvorum.core.ports import Greeting, PeerHandler, RecoveredLog
    from kvorum.integrity.scan import Scan
    from kvorum.statemachine.upkeep.transfer import Import
    from kvorum.thrift.server import ThriftServer
    from kvorum_sim.loop import VirtualLoop
    from kvorum_sim.memory_engine import MemoryEngine
    from kvorum_sim.network import SimulatedNetwork
    from kvorum_sim.node_disk import Disk

WALL_START_MS = 1_700_000_000_000
"""The wall clock at the start of a simulation."""

WALL_SKEW_MS: Final = 50
"""A wall clock that is right may be off by this much."""

STOP_GRACE_S: Final = 5.0
"""As `app.node`'s."""

HASH_SPACING: Final = 64
"""The states of all nodes are compared at every multiple of this index."""

SLOW_SLICE_S: Final = 0.2
"""How long a slow voter takes for a slice of its hash."""

SCAN_FILE_LOST: Final = 0.3
"""Share of the power failures that leave the file of the scan empty, unless it is synced."""


class Witness(Protocol):
    """Is told what the processes do, and checks it (`world.World`)."""

    def applying(self, process: Process, entries: Sequence[Entry]) -> None:
        """A process is about to apply these entries."""
        ...

    def said(self, process: Process, event: str, fields: dict[str, object]) -> None:
        """A process logged something."""
        ...

    def joined(self, process: Process, machine: Machine) -> None:
        """The Raft machine of a process has started."""
        ...

    def handled(self, process: Process, machine: Machine, event: Event, effects: list[Effect]) -> None:
        """A machine handled one event."""
        ...

    def sending(self, process: Process, send: Send) -> None:
        """A process is about to send a message."""
        ...

    def hashed(self, process: Process, index: Index, digest: str) -> None:
        """The state of a process at an index has this hash."""
        ...

    def outvoted(self, process: Process) -> None:
        """A process has begun to count as outvoted."""
        ...

    def fate(self, process: Process, peer: NodeId) -> tuple[float, ...]:
        """The delay in seconds of each copy of a message between machines; none if the message is lost."""
        ...

    def failed(self, process: Process, error: StorageFailedError) -> None:
        """A process ends because its disk failed."""
        ...

    def exited(self, process: Process, error: BaseException) -> None:
        """A process ends because of damage."""
        ...

    def violated(self, what: str) -> NoReturn:
        """End the run."""
        ...


class Edge(Protocol):
    """Connects clients to processes (`edge.Clients`)."""

    def serve(self, process: Process) -> ThriftServer:
        """Let a process accept clients."""
        ...

    def close(self, node_id: NodeId) -> None:
        """Let a process accept no more clients."""
        ...


_JOURNAL_BOUNDS: Final = (JournalBounds(2, 12, 4), JournalBounds(), JournalBounds(1, 40, 16))
"""Nodes write the rows of sessions at different times, or never in short runs. This must not change any result."""


class _WatchedExecutor(KvStoreExecutor):
    """The real executor; tells the witness of every entry before it is applied."""

    def __init__(self, engine: MemoryEngine, process: Process, witness: Witness) -> None:
        super().__init__(engine, _JOURNAL_BOUNDS[process.node_id % len(_JOURNAL_BOUNDS)])
        self._process = process
        self._witness = witness

    def apply(self, entries: Sequence[Entry]) -> Iterator[list[Applied | Refusal | None] | None]:
        self._witness.applying(self._process, entries)
        disk = self._process.disk
        if seconds := disk.slow_store_s + disk.apply_s_per_byte * entry_bytes(entries):
            self._process.loop.block(seconds)
        return super().apply(entries)

    def take_over(self, other: KvStoreExecutor) -> None:
        self._process.rebuilder.judge_switch(partial(super().take_over, other))
        self._witness.hashed(self._process, *self._process.state_hash())


class _Hasher(StateHasher):
    """The real hasher, which `Disk.reads_slowly` keeps from its last slice."""

    def __init__(self, process: Process) -> None:
        super().__init__(process.executor, process.consensus.applier, process.scheduler, process.request_failed)
        self._disk = process.disk

    async def slices_at(self, wanted: Index) -> AsyncGenerator[tuple[Index, str] | None]:
        async with aclosing(super().slices_at(wanted)) as slices:
            async for found in slices:
                while found is not None and self._disk.reads_slowly:
                    await asyncio.sleep(SLOW_SLICE_S)
                    yield None
                yield found


def _watch_copy(process: Process) -> None:
    """Put the process's barrier between the rows of a snapshot and its end."""
    snapshots = process.consensus.snapshots
    store = snapshots._store  # noqa: SLF001 - the only door of chunks

    async def watched_store(incoming: Import, chunk: bytes) -> None:
        await store(incoming, chunk)
        if incoming.check.rows:
            await process.staging.barrier.cross(Step.COPY)

    snapshots._store = watched_store  # type: ignore[method-assign] # noqa: SLF001


def _watch_manager(process: Process, witness: Witness) -> None:
    """Tell the witness of every event of the machine and every message it sends."""
    manager, standing = process.consensus.manager, process.consensus.standing
    start_machine, transmit = manager.start_machine, manager._transmit  # noqa: SLF001 - the only door of messages

    def start(recovered: RecoveredLog) -> None:
        start_machine(recovered)
        machine = standing.machine
        assert machine is not None
        witness.joined(process, machine)
        handle = machine.handle

        def watched(event: Event) -> list[Effect]:
            effects = handle(event)
            witness.handled(process, machine, event, effects)
            return effects

        machine.handle = watched  # type: ignore[method-assign]

    def watched_transmit(send: Send) -> None:
        if standing.is_participating:
            witness.sending(process, send)
        transmit(send)

    manager.start_machine = start  # type: ignore[method-assign]
    manager._transmit = watched_transmit  # type: ignore[method-assign] # noqa: SLF001


class _WatchedHandler:
    """Receives from the network: messages between machines may be lost, late or repeated."""

    def __init__(self, handler: PeerHandler, process: Process, witness: Witness) -> None:
        self._handler = handler
        self._process = process
        self._witness = witness

    def greet(self) -> Greeting:
        greeting = self._handler.greet()
        return replace(greeting, applies=FLOOR, allows=FLOOR) if self._process.earlier else greeting

    def admit(self, greeting: Greeting, *, stream: bool = False) -> str | None:
        return self._handler.admit(greeting, stream=stream)

    def turned_away(self, peer: NodeId, reason: str) -> None:
        self._process.loop.now_or_held(self._handler.turned_away, peer, reason)

    def link_up(self, peer: NodeId, greeting: Greeting) -> None:
        self._process.loop.now_or_held(self._handler.link_up, peer, greeting)

    def link_down(self, peer: NodeId, reason: str) -> None:
        self._process.loop.now_or_held(self._handler.link_down, peer, reason)

    def peer_gone(self, peer: NodeId, round_trip_s: float) -> None:
        self._process.loop.now_or_held(self._handler.peer_gone, peer, round_trip_s)

    def frame_received(self, peer: NodeId, incarnation: Incarnation, kind: int, payload: bytes) -> None:
        loop, handler = self._process.loop, self._handler.frame_received
        if kind != frames.MACHINE:
            loop.now_or_held(handler, peer, incarnation, kind, payload)
            return
        for delay in self._witness.fate(self._process, peer):
            if delay:
                loop.call_later(delay, handler, peer, incarnation, kind, payload)
            elif loop.alive and not loop.paused and not loop.blocked:
                loop.call_now(handler, peer, incarnation, kind, payload)
            else:
                loop.now_or_held(handler, peer, incarnation, kind, payload)

    async def serve_stream(self, peer: NodeId, incarnation: Incarnation, request: bytes) -> AsyncIterator[bytes]:
        items = cast("AsyncGenerator[bytes]", self._handler.serve_stream(peer, incarnation, request))
        try:
            async with aclosing(items):
                async for item in items:
                    yield item
        except Exception as error:
            if not self._process.loop.ends_process(error):
                raise
            msg = "connection reset by the peer"
            raise RemoteError(msg) from error


class _Logger:
    """A logger that passes log lines to the witness."""

    def __init__(self, process: Process, witness: Witness) -> None:
        self._process = process
        self._witness = witness

    def debug(self, event: str, **fields: object) -> None:
        self._witness.said(self._process, event, fields)

    info = warning = error = debug


@dataclass(frozen=True, slots=True)
class Bounds:
    """Settings that make rare situations frequent."""

    retain_entries: int = 10_000
    retain_bytes: int = 256 * 1024 * 1024
    flush_entries: int = 50_000
    algorithm: str = DEFAULT
    """The consensus algorithm of all nodes."""
    earlier: frozenset[NodeId] = frozenset()
    """Nodes whose first process runs the previous release, which knows up to `FLOOR`; later ones run this release."""
    rebuild_damaged: bool = False
    scan_interval_s: float = 0.0
    """0 turns the scan off."""
    volume: SmallVolume | None = None
    """Without one, the disks have no end. With one, the real rules replace ``retain_bytes``."""


class Process:
    """One process of one node, from start to crash."""

    scan: Scan | None = None
    small_site: SmallSite | None = None
    has_discarded = False
    """Whether it has given its data up. A story then wipes its disk, and starts it again."""
    _is_outvoted = False

    def __init__(
        self,
        node_id: NodeId,
        listed: Listed,
        disk: Disk,
        *,
        loop: VirtualLoop,
        network: SimulatedNetwork,
        witness: Witness,
        seed: str,
        bounds: Bounds,
        first_index: Callable[[], Index],
        clients: Edge | None = None,
    ) -> None:
        """
        Create a node on its disk; `start` starts it.

        Raises:
            StorageFailedError: The log is damaged.
        """
        disk.boots += 1
        if disk.cluster_id is None:
            disk.clear()
        disk.engine.folder.volume = disk.log.files.volume = disk.volume
        chance = random.Random(f"{seed} node {node_id} boot {disk.boots}")
        self.node_id = node_id
        self.disk = disk
        self.loop, self._time = ProcessLoop(loop), loop
        self._network = network
        self._chance = chance
        self._witness = witness
        self.earlier = node_id in bounds.earlier and disk.boots == 1
        # Clocks of different nodes start at different values, so that comparing them fails.
        self._clock_offset = chance.uniform(0, 1e6)
        self.logger = cast("structlog.typing.FilteringBoundLogger", _Logger(self, witness))
        self.staging, self.scheduler = MemoryStaging(disk.engine), Scheduler(self.clock, self.loop.call_soon)
        if bounds.volume is not None:
            self.small_site = SmallSite(bounds.volume.of(node_id), disk.log, self.staging, loop.time, self.logger)
        self.executor = _WatchedExecutor(disk.engine, self, witness)
        self.log = SimulatedLog.boot(disk.log, self.loop, lambda error: witness.failed(self, error), disk.installed)
        disk.installed = None
        self.links = network.links(node_id, [member.node_id for member in listed.members.members])
        self._watch_links(witness)
        self.damage = Damage(SimulatedMarks(self.staging, self.log, disk.log.files), "replace its disk", self.logger)
        dependencies = self._dependencies(chance)
        self.consensus, self.cluster, self.routing, self.cache = connect_rooms(
            self._settings(listed, bounds),
            dependencies,
            self.executor,
            RoutingSettings(),
            listed,
            first_index,
        )
        self._attach_damage()
        self.comparison = Comparison(self.consensus, self.cluster, dependencies, _Hasher(self))
        self.site = SimulatedSite(self)
        self.rebuilder = JudgedRebuilder(self, dependencies, self.site, is_automatic=bounds.rebuild_damaged)
        _watch_manager(self, witness)
        _watch_copy(self)
        self._clients, self._scan_interval_s = clients, bounds.scan_interval_s
        self.server: ThriftServer | None = None
        """Its Thrift edge, once it listens; None if the clients of this run call the routing directly."""

    def _settings(self, listed: Listed, bounds: Bounds) -> ConsensusSettings:
        settings = ConsensusSettings(
            node_id=self.node_id,
            configuration=listed.members,
            algorithm=bounds.algorithm,
            retain_entries=bounds.retain_entries,
            retain_bytes=bounds.retain_bytes,
            flush_entries=bounds.flush_entries,
            cluster_version_max=FLOOR if self.earlier else NEWEST,
        )
        return settings if self.small_site is None else self.small_site.fitted(settings)

    def _attach_damage(self) -> None:
        self.damage.attach(self.consensus)
        self.consensus.after_tick.append(self._tick_damage)
        self.loop.ends_process = self._ends_for_damage

    def _watch_links(self, witness: Witness) -> None:
        start = self.links.start
        self.links.start = lambda handler: start(  # type: ignore[method-assign]
            cast("PeerHandler", _WatchedHandler(handler, self, witness))
        )

    def _dependencies(self, chance: random.Random) -> Dependencies:
        disk = self.disk
        self._wall_offset_ms = chance.randrange(-WALL_SKEW_MS, WALL_SKEW_MS)
        return Dependencies(
            loop=self.loop,
            clock=self.clock,
            wall_ms=self.wall_ms,
            randomness=chance,
            log=self.log,
            links=self.links,
            state=self.executor,
            flush=self._flush,
            incarnation=disk.incarnation,
            cluster_id=disk.cluster_id,
            on_entered=self._entered,
            on_removed=self._removed,
            doubted=disk.doubted,
            on_doubted=self._doubted,
            peer_notes=disk.peer_notes,
            write_peer_notes=self._noted,
            logger=self.logger,
            scheduler=self.scheduler,
            staging=self.staging,
            damage=self.damage,
            # On a disk without an end, no bound of the log would hold beside a snapshot.
            space=self.small_site.watch if self.small_site else Endless(Plan(log_for_snapshot_bytes=0)),
        )

    def __repr__(self) -> str:
        return f"node {self.node_id} (boot {self.disk.boots})"

    @property
    def alive(self) -> bool:
        """Whether this process runs."""
        return self.loop.alive

    @property
    def paused(self) -> bool:
        """Whether it is paused."""
        return self.loop.paused

    def clock(self) -> float:
        """Monotonic seconds of this machine. A call that blocks the loop has taken its time when it returns."""
        return (self.loop.blocked_until if self.loop.blocked else self._time.now) + self._clock_offset

    def wall_ms(self) -> int:
        """The wall clock of this machine."""
        return WALL_START_MS + int(self._time.now * 1000) + self._wall_offset_ms + self.disk.wall_jump_ms

    def start(self) -> None:
        """Join the cluster and accept clients."""
        if self._scan_interval_s:
            self.scan = start_scan(self, self._scan_interval_s)
            self.comparison.on_difference = self.scan.hurry
        if self.small_site is not None:
            self._look_at_space()
            self.rejoiner = Rejoiner(self.consensus, self.cluster, self.rebuilder, self.logger, self._discard)
        self.cluster.start()
        if self._clients is not None:
            self.server = self._clients.serve(self)
        self._hash_later()

    def _discard(self) -> None:
        self.has_discarded = True

    def _look_at_space(self) -> None:
        self.consensus.look_at_space()
        self.loop.call_later(LOOK_S, self._look_at_space)

    def change(self, change: Change, timeout_s: float) -> asyncio.Task[Outcome]:
        """Ask this node to change the members, as an operator does."""
        return self.loop.create_task(self.cluster.change(change, timeout_s))

    def stop(self) -> asyncio.Task[None]:
        """Begin a planned stop. Call `crash` when it is done."""
        return self.loop.create_task(self._stop())

    async def _stop(self) -> None:
        """Stop in the same order as `app.node`."""
        self.consensus.standing.stops_soon = True
        await self.rebuilder.stop()
        await self.cluster.membership.handover.hand_over()
        if self.server is not None and self._clients is not None:
            self._clients.close(self.node_id)
            await self.server.stop(STOP_GRACE_S)
        await self.consensus.stop(STOP_GRACE_S)

    def crash(self, *, power: bool) -> Disk:
        """End the process; returns the disk for the next one. With ``power`` the page cache survives."""
        assert self.alive, f"{self!r} crashed already"
        self.loop.alive = False
        self._network.crash(self.node_id, power=power)
        self.loop.end_tasks()
        chance, disk = self._chance, self.disk
        if power:
            disk.log.files.kill()
        else:
            disk.log.files.cut_power()
            if disk.scan_file and not disk.is_scan_file_synced and chance.random() < SCAN_FILE_LOST:
                disk.scan_file = b""
        # Of what was written but not flushed, nothing, a little or nearly all survives.
        engine = self.staging.engine.crashed(chance.choice((0, chance.randrange(10), chance.randrange(1000))))
        return replace(disk, engine=engine, installed=self.staging.installed)

    def violated(self, what: str) -> None:
        """End the run, because this process has broken a rule."""
        self._witness.violated(f"{self!r} {what}")

    def state_hash(self) -> tuple[Index, str]:
        """Applied index and hash of the logical content."""
        with self.disk.volume.spared():
            return next(found for found in self.executor.state_hash() if found is not None)

    def request_failed(self, error: BaseException) -> None:
        """As in `app.node`, damage fails only the request if peers may need this vote. Other errors end the run."""
        if not self.damage.report_if_damage(error):
            self._time.fail(error)
        elif self.consensus.standing.is_sole_voter:
            self._ends_for_damage(error)

    def _ends_for_damage(self, error: BaseException) -> bool:
        """End as `app.node` does, if the error is damage or asks for the restart of a stuck node."""
        asks_for_restart = isinstance(error, StorageFailedError) and self.damage.condition == Condition.STUCK
        if not (self.damage.report_if_damage(error) or asks_for_restart):
            return False
        self.loop.paused = True  # until the crash, which must come between two callbacks
        self._time.call_soon(self._witness.exited, self, error)
        return True

    def _tick_damage(self, _now: float) -> None:
        self.damage.tick()
        if wrong := judge_mark(self.damage, self.staging.engine.folder):
            self._witness.violated(f"{self!r} {wrong}")
        was_outvoted, self._is_outvoted = self._is_outvoted, self.damage.is_outvoted
        if self._is_outvoted and not was_outvoted:
            self._witness.outvoted(self)

    def _hash_later(self) -> None:
        target = (self.executor.applied_index // HASH_SPACING + 1) * HASH_SPACING

        def reached() -> None:
            self._witness.hashed(self, *self.state_hash())
            self._hash_later()

        self.consensus.applier.stop_at(target, reached)

    def _flush(self, done: Callable[[], None]) -> None:
        # The flush doesn't cover what is written while it runs.
        engine, begun = self.staging.engine, self.staging.engine.written_batches

        def finished() -> None:
            try:
                engine.flush(begun)
            except OutOfSpaceError:
                self.consensus.applier.flush_refused()
            except DamagedDataError as error:
                self.consensus.applier.flush_failed(error)
            else:
                done()

        self.loop.call_later(self._chance.uniform(0.001, 0.05), finished)

    def _entered(self, cluster_id: bytes | None) -> None:
        assert cluster_id is None or self.disk.cluster_id is None, "a directory keeps its cluster id"
        self.disk.cluster_id = cluster_id

    def _doubted(self, doubted: bool) -> None:  # noqa: FBT001 - a callback of one argument
        self.disk.doubted = doubted

    def _noted(self, notes: tuple[PeerNote, ...]) -> None:
        self.disk.peer_notes = notes

    def _removed(self) -> None:
        self.disk.removed = True
