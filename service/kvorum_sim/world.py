"""
A simulated cluster in one thread, with its nodes, disks, network and clients.

During a run the world checks everything that must always hold (`inspector`). It also records what clients saw, which
`linearizability` and `model` check at the end.
"""

from __future__ import annotations

import asyncio
import gc
import math
import random
import zlib
from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NoReturn
from unittest.mock import patch

from kvorum.cluster.birth import Listed
from kvorum.core.cluster import Configuration, Member
from kvorum.core.codec import encode_delete, encode_set
from kvorum.core.errors import ErrorCode, StorageFailedError
from kvorum.core.life import first_index
from kvorum.core.machine import Role
from kvorum.core.operations import Consistency
from kvorum_client.database.locks import aio
from kvorum_sim.calls import DEADLINE_SLACK_S, Call, Violation
from kvorum_sim.disk import LogDisk
from kvorum_sim.edge import Clients
from kvorum_sim.genesis import GenesisRecord
from kvorum_sim.inspector import Inspector
from kvorum_sim.linearizability import Kind, Operation, Outcome
from kvorum_sim.loop import VirtualLoop
from kvorum_sim.losses import Losses
from kvorum_sim.marks import names_verdict
from kvorum_sim.memory_engine import MemoryEngine
from kvorum_sim.network import SimulatedNetwork
from kvorum_sim.node_disk import Copy, Disk
from kvorum_sim.probes import CopyProbe, Probe
from kvorum_sim.process import Bounds, Process

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Sequence

    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.machine import Effect, Event, Machine, Send
    from kvorum_sim.disk import Shadow
    from kvorum_sim.volume import StoreFolder

__all__ = ["REQUEST_TIMEOUT_S", "Violation", "World"]


REQUEST_TIMEOUT_S: Final = 10.0
"""Deadline of a client's call, as the service's default."""

_PROBES_OF_EVENTS: Final = {
    "a sync of the log hangs": Probe.SYNC_HANGS,
    "the data of this node were restored": Probe.COPY_DOUBTED,
    "the damaged store takes no more writes": Probe.STUCK,
    "a read error has passed": Probe.READ_ERROR_PASSED,
    "NodeRebuilt": Probe.REBUILT,
    "RebuildFailed": Probe.REBUILD_FAILED,
}
"""By the beginning of a log line."""


def _probe_of(event: str) -> str | None:
    return next((probe for beginning, probe in _PROBES_OF_EVENTS.items() if event.startswith(beginning)), None)


def seat(node_id: NodeId) -> Member:
    """A member as a configuration file lists it."""
    return Member(node_id, f"node-{node_id}:9090", f"node-{node_id}:7090")


class World:
    """
    A cluster with the nodes 0 to ``nodes - 1``, all with empty disks.

    Args:
        seed: Decides everything that is random.
        nodes: Number of nodes.
        bounds: Settings of all nodes.
        pods: Whether the nodes are pods of a StatefulSet, with a genesis record.
        edge: Whether clients connect through the Thrift edge.
    """

    sparing = False
    """While this is true, no other fault may begin."""
    strikes = 0
    """How many faults are under way."""
    wrong_clock: NodeId | None = None
    """The one node whose wall clock jumps: kvorum believes a time that a majority attests."""
    supervisor: Callable[[NodeId], None] | None = None
    """Hears of each node whose process has ended because of damage."""

    def __init__(
        self, seed: int, *, nodes: int = 3, bounds: Bounds | None = None, pods: bool = False, edge: bool = False
    ) -> None:
        self.seed = seed
        self.pods = pods
        self.bounds = bounds or Bounds()
        self.loop = VirtualLoop(seed)
        self.network = SimulatedNetwork(self.loop, seed=seed)
        self.chance = random.Random(f"world {seed}")
        self.losses = Losses()
        self.genesis = GenesisRecord(self.chance)
        # Each world has a network of random speed, because some bugs show only on slow or only on fast networks.
        self.network.delay_s_max = self.chance.choice((0.0005, 0.002, 0.01, 0.03))
        self.history: list[Operation] = []
        self.refusals: Counter[tuple[str, str]] = Counter()
        """Refused calls, by error code and message."""
        self.outcomes: Counter[str] = Counter()
        """Number of calls by outcome."""
        self.elections = 0
        self.crashes = 0
        self.faults: Counter[str] = Counter()
        """Faults that took effect, by kind."""
        self.probes: Counter[str] = Counter()
        self.clients = Clients(self.loop, self.network, seed, self.probes, self.violated) if edge else None
        """The connections of clients, if they use the Thrift edge."""
        self.records: dict[Index, Entry] = {}
        """Every entry that was ever applied."""
        self.first_applied: dict[Index, float] = {}
        """When a node applied it for the first time."""
        self._inspectors: dict[bytes | None, Inspector] = {}
        """One for each cluster that formed. Only one cluster may ever elect a leader."""
        self._joined: dict[NodeId, Inspector] = {}
        """By the cluster of a node's machine, which still hears of links while the node enters another one."""
        self.loss = 0.0
        """Share of the messages between machines that are lost."""
        self.duplication = 0.0
        """Share of them that arrive twice."""
        self.lateness = 0.0
        """Share of them that are delayed, so that later ones overtake them."""
        self.expected_failures: set[NodeId] = set()
        """Nodes whose disk was told to fail."""
        self.refused: set[NodeId] = set()
        """Nodes that don't start because their log is damaged."""
        self._cuts: Counter[tuple[NodeId, NodeId]] = Counter()
        self.changing = False
        """Whether a fault is changing the members; others wait."""
        self.leaving: set[NodeId] = set()
        """Nodes that are being removed."""
        self.gone: set[NodeId] = set()
        """Nodes that were removed for good."""
        first = Configuration.of(seat(i) for i in range(nodes))
        self._files: dict[NodeId, Configuration] = dict.fromkeys(range(nodes), first)
        """The list of nodes in each node's configuration file."""
        self._processes: dict[NodeId, Process] = {}
        self._disks = {node_id: self._empty_disk(node_id) for node_id in range(nodes)}
        self._lost: dict[NodeId, list[tuple[int, Shadow]]] = {}
        self._restored: set[NodeId] = set()
        self._applied: dict[Index, int] = {}
        """CRC of the record at each index; all nodes must apply the same one."""
        self._call_count = 0
        self._calls: dict[NodeId, set[Call]] = {node_id: set() for node_id in range(nodes)}

    # --- running ---

    def run[T](self, story: Coroutine[object, object, T]) -> T:
        """Run a coroutine to its end, then end all tasks."""
        # Little of a history is garbage before its end, and no finalizer may run at a moment that no seed decides.
        gc.disable()
        try:
            # The name of the real process would change the bytes of a history.
            with patch.object(aio, "holder_name", lambda: "a simulated program"):
                return self.loop.run_until_complete(story)
        finally:
            gc.enable()
            self.loop.abandon()

    def now(self) -> float:
        """Virtual seconds."""
        return self.loop.now

    async def until(self, condition: Callable[[], bool], *, within_s: float, what: str) -> None:
        """
        Wait for a condition.

        Raises:
            Violation: It did not become true in time.
        """
        end = self.now() + within_s
        while not condition():
            if self.now() > end:
                msg = f"seed {self.seed}: not within {within_s} s: {what}"
                raise Violation(msg)
            await asyncio.sleep(0.005)

    # --- nodes ---

    @property
    def node_ids(self) -> tuple[NodeId, ...]:
        """All nodes that were not removed, running or not."""
        return tuple(sorted(self._disks.keys() - self.gone))

    @property
    def alive(self) -> list[Process]:
        """The running processes, by node id."""
        return list(self._processes.values())

    def process(self, node_id: NodeId) -> Process | None:
        """The running process of a node, or None."""
        return self._processes.get(node_id)

    def disk(self, node_id: NodeId) -> Disk:
        """The disk of a node."""
        process = self._processes.get(node_id)
        return self._disks[node_id] if process is None else process.disk

    def engine(self, node_id: NodeId) -> MemoryEngine:
        """The current store of a node."""
        process = self._processes.get(node_id)
        return self._disks[node_id].engine if process is None else process.staging.engine

    def folder(self, node_id: NodeId) -> StoreFolder:
        """The directory of that store."""
        return self.engine(node_id).folder

    def leader(self) -> Process | None:
        """The leader that serves clients; if several think so, the one with the highest term."""
        leaders = [process for process in self.alive if process.consensus.standing.may_serve]
        return max(leaders, key=lambda process: process.consensus.standing.term, default=None)

    def start(self, node_id: NodeId, *, elsewhere: bool = False) -> Process:
        """
        Start a node with its present disk.

        Args:
            node_id: Which one.
            elsewhere: Use another endpoint than before, as with a copy of its directory on another machine.

        Raises:
            StorageFailedError: Its log is damaged.
            StartupError: Its directory belongs to another endpoint.
        """
        assert node_id not in self._processes, f"node {node_id} runs already"
        self.loop.trace(f"start {node_id}")
        listed = self._listed(node_id)
        if elsewhere:
            moved = replace(seat(node_id), peer_endpoint="elsewhere:7090")
            listed.members = Configuration.of(
                moved if member.node_id == node_id else member for member in listed.members.members
            )
        process = Process(
            node_id,
            listed,
            self._disks[node_id],
            loop=self.loop,
            network=self.network,
            witness=self,
            seed=f"world {self.seed}",
            bounds=self.bounds,
            first_index=self.first_index,
            clients=self.clients,
        )
        self._processes = dict(sorted((self._processes | {node_id: process}).items()))
        shadow = process.disk.log.shadow
        self.probes[Probe.UNTOLD_GROUP] += shadow.untold
        shadow.untold = 0
        if process.log.recovered.torn_bytes:
            self.probes[Probe.TORN_TAIL] += 1
        if process.executor.applied_index < process.log.recovered.last_index:
            self.probes[Probe.REPLAY] += 1
        process.start()
        if self.pods:
            self.genesis.serve(process)
        return process

    def start_all(self) -> None:
        """Start every node with its present disk."""
        for node_id in self.node_ids:
            self.start(node_id)

    def _empty_disk(self, node_id: NodeId) -> Disk:
        log = LogDisk.drawn(random.Random(f"disk {self.seed} {node_id}"))
        return Disk(log, MemoryEngine(), self.chance.getrandbits(64) | 1)

    def _listed(self, node_id: NodeId) -> Listed:
        members = self._files[node_id]
        return Listed(members, members.birth_id(), has_record=self.pods)

    def first_index(self) -> Index:
        """
        Draw the first index of a new cluster.

        It may be lower than that of an earlier one, because a part is random.
        """
        return first_index(round(1000 * self.now()), self.chance.randrange)

    @property
    def inspector(self) -> Inspector:
        """The inspector of the cluster that has elected a leader."""
        return next((i for i in self._inspectors.values() if i.has_led), None) or self._inspector(None)

    def _inspector(self, cluster_id: bytes | None) -> Inspector:
        if cluster_id not in self._inspectors:
            self._inspectors[cluster_id] = Inspector(self, self.violated)
        return self._inspectors[cluster_id]

    def add_node(self) -> NodeId:
        """Start a new node with an empty disk; it waits until the cluster adds it."""
        node_id = max(self._disks) + 1
        self._disks[node_id] = self._empty_disk(node_id)
        self._calls[node_id] = set()
        self._files[node_id] = Configuration.of(seat(other) for other in self.node_ids)
        self.start(node_id)
        return node_id

    def retire(self, node_id: NodeId) -> None:
        """End a removed node for good."""
        if node_id in self._processes:
            self.crash(node_id)
        self.gone.add(node_id)

    def wipe(self, node_id: NodeId) -> int:
        """Replace the disk of a node that is down by an empty one; returns the new incarnation."""
        assert node_id not in self._processes, f"node {node_id} runs"
        disk = self._disks[node_id]
        self._lost.setdefault(node_id, []).append((disk.incarnation, disk.log.shadow))
        disk.log.wipe()
        incarnation = self.chance.getrandbits(64) | 1
        self._disks[node_id] = Disk(disk.log, MemoryEngine(), incarnation, boots=disk.boots)
        self.loop.trace(f"wipe {node_id}")
        return incarnation

    def exchange_disk(self, node_id: NodeId, other: Disk | None = None) -> Disk:
        """Give a node that is down another disk, by default an empty one. Returns its former disk, unharmed."""
        assert node_id not in self._processes, f"node {node_id} runs"
        former = self._disks[node_id]
        self._lost.setdefault(node_id, []).append((former.incarnation, former.log.shadow))
        self._disks[node_id] = replace(other or self._empty_disk(node_id), boots=former.boots)
        self.loop.trace(f"exchange {node_id}")
        return former

    def restore(self, node_id: NodeId, copy: Copy) -> None:
        """Replace the disk of a node that is down by an older copy."""
        assert node_id not in self._processes, f"node {node_id} runs"
        disk = self._disks[node_id]
        self._lost.setdefault(node_id, []).append((disk.incarnation, disk.log.shadow))
        disk.restore(copy)
        self._restored.add(node_id)
        self.inspector.forget(disk.incarnation)
        self.loop.trace(f"restore {node_id}")

    def members(self, cluster_id: bytes | None = None) -> Configuration:
        """The newest committed configuration, of the cluster with this id or of the one that has elected a leader."""
        inspector = self.inspector if cluster_id is None else self._inspector(cluster_id)
        return inspector.configurations[-1][1]

    def crash(self, node_id: NodeId, *, power: bool = False) -> None:
        """
        Kill a node.

        Args:
            node_id: Which one.
            power: The machine keeps its power, so written data survives even if it wasn't synced.
        """
        process = self._processes.pop(node_id)
        self.loop.trace(f"crash {node_id}")
        if process.log.statistics()["segments"] > process.disk.boots:
            self.probes[Probe.SEGMENT_BEGUN] += 1
        self.crashes += 1
        if self.clients is not None and process.server is not None:
            self.clients.crash(process, power=power)
        self._disks[node_id] = process.crash(power=power)
        calls, self._calls[node_id] = self._calls[node_id], set()
        for call in sorted(calls, key=lambda call: call.number):
            call.lost()

    def pause(self, node_id: NodeId) -> None:
        """Pause a node; everything sent to it waits."""
        process = self._processes[node_id]
        assert not process.paused, f"{process!r} is paused already"
        self.loop.trace(f"pause {node_id}")
        process.loop.paused = True
        for other in self.node_ids:
            if other != node_id:
                self.cut(node_id, other)
                self.cut(other, node_id)

    def resume(self, node_id: NodeId, boots: int) -> None:
        """End the pause, if it is still the same process."""
        for other in self.node_ids:
            if other != node_id:
                self.heal(node_id, other)
                self.heal(other, node_id)
        process = self._processes.get(node_id)
        if process is not None and process.disk.boots == boots and process.paused:
            self.loop.trace(f"resume {node_id}")
            process.loop.resume()

    def cut(self, sender: NodeId, receiver: NodeId) -> None:
        """Cut the network in one direction, until `heal` was called as often as `cut`."""
        self._cuts[sender, receiver] += 1
        self.network.cut(sender, receiver)

    def heal(self, sender: NodeId, receiver: NodeId) -> None:
        """Undo one `cut`."""
        self._cuts[sender, receiver] -= 1
        if self._cuts[sender, receiver] <= 0:
            del self._cuts[sender, receiver]
            self.network.heal(sender, receiver)

    # --- clients ---

    async def get(self, client: int, node_id: NodeId, key: bytes, level: str = Consistency.READ_INDEX) -> Operation:
        """Read a key through a node and note what came of it."""
        invoked = self.now()
        outcome, call = await self.read(node_id, f"get {key!r}", lambda process: process.executor.get(b"", key), level)
        result = None if call is None else call.result
        return self.note(Operation(client, key, Kind.GET, None, result, invoked, self.now(), outcome))

    async def set(self, client: int, node_id: NodeId, key: bytes, value: bytes) -> Operation:
        """Write a key through a node and note what came of it."""
        return await self._write(client, node_id, Kind.SET, key, value, encode_set(b"", key, value))

    async def delete(self, client: int, node_id: NodeId, key: bytes) -> Operation:
        """Delete a key through a node and note what came of it."""
        return await self._write(client, node_id, Kind.DELETE, key, None, encode_delete(b"", key))

    async def _write(
        self, client: int, node_id: NodeId, kind: str, key: bytes, value: bytes | None, body: bytes
    ) -> Operation:
        invoked = self.now()
        outcome, _ = await self.write(node_id, f"{kind} {key!r}", body)
        returned = math.inf if outcome == Outcome.UNKNOWN else self.now()
        return self.note(Operation(client, key, kind, value, None, invoked, returned, outcome))

    async def read(
        self, node_id: NodeId, what: str, look: Callable[[Process], Any], level: str = Consistency.READ_INDEX
    ) -> tuple[str, Call | None]:
        """Read the newest state through a node; returns the outcome, and the call if the node was up."""

        def begin(process: Process, call: Call) -> None:
            clock = process.clock()
            if process.routing.read(level, call, clock, clock + REQUEST_TIMEOUT_S):
                call.serve()

        return await self._ask(node_id, what, begin, look)

    async def read_at(
        self, node_id: NodeId, what: str, version: Index, look: Callable[[Process], Any]
    ) -> tuple[str, Call | None]:
        """Read the state at a version through a node."""

        def begin(process: Process, call: Call) -> None:
            clock = process.clock()
            if process.routing.read_at(version, call, clock, clock + REQUEST_TIMEOUT_S):
                call.serve()

        return await self._ask(node_id, what, begin, look)

    async def write(self, node_id: NodeId, what: str, body: bytes, reserve: int = 0) -> tuple[str, Call | None]:
        """Write through a node."""

        def begin(process: Process, call: Call) -> None:
            clock, call.reserve = process.clock(), reserve
            process.routing.write(body, call, clock, clock + REQUEST_TIMEOUT_S)

        return await self._ask(node_id, what, begin, None)

    async def renew(self, node_id: NodeId, lease_id: Index) -> tuple[str, Call | None]:
        """Renew a lease through a node."""

        def begin(process: Process, call: Call) -> None:
            clock = process.clock()
            process.routing.renew(lease_id, call, clock, clock + REQUEST_TIMEOUT_S)

        return await self._ask(node_id, f"renew {lease_id}", begin, None)

    async def _ask(
        self,
        node_id: NodeId,
        what: str,
        begin: Callable[[Process, Call], None],
        look: Callable[[Process], Any] | None,
    ) -> tuple[str, Call | None]:
        process = self._processes.get(node_id)
        if process is None:
            # The node is down, so the call certainly had no effect.
            await asyncio.sleep(self.network.delay())
            self.outcomes["unreachable"] += 1
            return Outcome.FAILED, None
        self._call_count += 1
        bound = None if look is None else (lambda: look(process))
        call = Call(self._call_count, process, what, self.loop.create_future(), bound)
        self._calls[node_id].add(call)

        def take() -> None:
            call.taken = self.now()
            begin(process, call)

        process.loop.now_or_held(take)
        outcome = await self._decision(call)
        self.outcomes[outcome] += 1
        self.loop.trace(f"{call!r} {outcome} {call.index} {call.result!r}")
        return outcome, call

    async def _decision(self, call: Call) -> str:
        """
        Wait for the outcome of a call.

        Raises:
            Violation: There was no answer in time.
        """
        end = self.now() + REQUEST_TIMEOUT_S + DEADLINE_SLACK_S
        while True:
            try:
                async with asyncio.timeout_at(end):
                    outcome = await asyncio.shield(call.decision)
                break
            except TimeoutError:
                # A paused process receives the call after the pause; its deadline counts from then.
                due = max(call.taken + REQUEST_TIMEOUT_S, call.process.loop.resumed_at)
                if not call.process.paused and self.now() > due + DEADLINE_SLACK_S:
                    self.violated(f"{call!r} is undecided {DEADLINE_SLACK_S} s after its deadline")
                end = self.now() + DEADLINE_SLACK_S
        self._calls[call.process.node_id].discard(call)
        if call.refusal is not None:
            self.refusals[call.refusal.code, call.refusal.text] += 1
            self.loop.trace(f"{call!r} {call.refusal!r}")
            if call.refusal.code == ErrorCode.CONFLICT:
                self.probes[Probe.CONFLICT] += 1
            elif call.refusal.code == ErrorCode.UNAVAILABLE:
                self.probes[Probe.NO_LEADER] += 1
        if outcome == Outcome.UNKNOWN:
            self.probes[Probe.WRITE_UNKNOWN] += 1
        return outcome

    def note(self, operation: Operation) -> Operation:
        """Add an operation to the history."""
        self.loop.trace(str(operation))
        self.history.append(operation)
        return operation

    def remark(self, text: str) -> None:
        """Add a line to the trace; a replay prints it."""
        self.loop.trace(text)

    # --- process.Witness ---

    def shadows(self, member: Member) -> list[Shadow]:
        """What is durable on a member's disk, or was until the disk was lost."""
        disk = self._disks.get(member.node_id)
        kept = [] if disk is None else [(disk.incarnation, disk.log.shadow)]
        kept += self._lost.get(member.node_id, [])
        return [shadow for incarnation, shadow in kept if member.incarnation in {0, incarnation}]

    def joined(self, process: Process, machine: Machine) -> None:
        """A machine has started."""
        inspector = self._joined[process.node_id] = self._inspector(process.consensus.standing.cluster_id)
        inspector.joined(process, machine)

    def handled(self, process: Process, machine: Machine, event: Event, effects: list[Effect]) -> None:
        """Check everything after an event."""
        del effects
        self._joined[process.node_id].handled(process, machine, event)
        if len(self._inspectors) > 1 and sum(inspector.has_led for inspector in self._inspectors.values()) > 1:
            self.violated(f"two clusters live side by side; {process!r} leads or follows the second one")

    def sending(self, process: Process, send: Send) -> None:
        """Check that everything a message promises is durable."""
        self._inspector(process.consensus.standing.cluster_id).sending(process, send)

    def hashed(self, process: Process, index: Index, digest: str) -> None:
        """Check that all nodes have the same state at the same index, apart from planted losses."""
        if not self.losses.affect(process.staging.engine):
            self.inspector.hashed(process, index, digest)

    def outvoted(self, process: Process) -> None:
        """Check that the store which bears the verdict really differs."""
        engine = process.staging.engine
        self.probes[CopyProbe.OUTVOTED] += 1
        if names_verdict(engine.folder.mark) and not self.losses.justify_verdict(engine):
            self.violated(f"{process!r} is outvoted, although its data is sound")

    def fate(self, process: Process, peer: NodeId) -> tuple[float, ...]:
        """Decide whether a message is lost, delayed or repeated."""
        del process, peer
        if not (self.loss or self.duplication or self.lateness):
            return (0.0,)
        draw = self.chance.random
        if draw() < self.loss:
            return ()
        first = self.chance.expovariate(20) if draw() < self.lateness else 0.0
        return (first, self.chance.expovariate(5)) if draw() < self.duplication else (first,)

    def failed(self, process: Process, error: StorageFailedError) -> None:
        """A disk failed, which must have been planned: end the process, as a real one would."""
        node_id = process.node_id
        if node_id not in self.expected_failures:
            self.violated(f"{process!r} ends although its disk is well: {error}")
        self.expected_failures.discard(node_id)
        self.probes[Probe.DISK_FAILED] += 1
        if self._processes.get(node_id) is process:
            self.crash(node_id, power=self.chance.random() < 0.5)

    def exited(self, process: Process, error: BaseException) -> None:
        """End a process that has met damage, and tell the supervisor."""
        if not process.disk.volume.failures:
            self.violated(f"{process!r} ends although none of its reads has failed: {error}")
        if process.alive:
            self.remark(f"{process!r} exits: {error}")
            self.probes[Probe.DAMAGE_EXIT] += 1
            self.crash(process.node_id, power=True)
            if self.supervisor is not None:
                self.supervisor(process.node_id)

    def applying(self, process: Process, entries: Sequence[Entry]) -> None:
        """Check that all nodes apply the same record at each index, and that it is durable on their own disk."""
        if not process.alive:
            self.violated(f"{process!r} applies after its crash")
        expected = process.executor.applied_index + 1
        for entry in entries:
            if entry.index != expected:
                self.violated(f"{process!r} applies {entry!r} where index {expected} comes next")
            expected += 1
            digest = zlib.crc32(entry.record)
            if self._applied.setdefault(entry.index, digest) != digest:
                self.violated(f"{process!r} applies {entry!r}, but another node applied something else there")
            if self.records.setdefault(entry.index, entry) is entry:
                self.first_applied[entry.index] = self.now()
        last = entries[-1]
        if process.disk.log.shadow.term_at(last.index) != last.term and not process.disk.log.lying:
            self.violated(f"{process!r} applies {last!r}, which is not durable there")
        self.inspector.applied(process, list(entries))

    def said(self, process: Process, event: str, fields: dict[str, object]) -> None:
        """Add the log lines of all nodes to the trace; some of them count as probes or violations."""
        self.loop.trace(f"{process!r} {event} {sorted(fields.items())!r}")
        if event == "leadership changed" and fields["role"] == Role.LEADER:
            self.elections += 1
        elif event.startswith("disk full"):
            self.probes[Probe.STORE_FULL if fields["met_by"] == "store" else Probe.DISK_FULL] += 1
        elif probe := _probe_of(event):
            self.probes[probe] += 1
        elif event.startswith("a peer runs on an older copy"):
            self._check_suspicion(process, fields["peer"])
        elif event.startswith("peer sent what"):
            # There are no forged frames here, so the node has refused a valid one.
            self.violated(f"{process!r} refuses a frame of node {fields['peer']}: {fields['error']}")

    def _check_suspicion(self, process: Process, peer: object) -> None:
        """A wrong suspicion would make a healthy cluster wait for all its voters."""
        if peer not in self._restored:
            self.violated(f"{process!r} takes node {peer} for an older copy, although that disk was never restored")

    def violated(self, what: str) -> NoReturn:
        """
        End the run.

        Raises:
            Violation: Always.
        """
        msg = f"seed {self.seed}, {self.now():.6f} s: {what}"
        raise Violation(msg)

    # --- at the end ---

    def converged(self) -> bool:
        """Whether all nodes run, follow one leader and have applied the whole log."""
        leader = self.leader()
        if leader is None or len(self.alive) < len(self.node_ids):
            return False
        machine = leader.consensus.standing.machine
        assert machine is not None
        if machine.configuration.voters != self.node_ids:
            return False
        return all(
            process.consensus.standing.term == leader.consensus.standing.term
            and process.executor.applied_index == machine.last_index == machine.commit_index
            and process.consensus.standing.machine is not None
            and process.consensus.standing.machine.commit_index == machine.commit_index
            for process in self.alive
        )

    def idle(self) -> bool:
        """Whether no call waits for an answer, also between nodes."""
        return not any(
            process.consensus.proposals.pending_count or process.consensus.reads.pending_count for process in self.alive
        )

    def check_equal_states(self) -> None:
        """
        Compare the logical state of all nodes.

        Raises:
            Violation: They differ.
        """
        hashes = {process.node_id: process.state_hash() for process in self.alive}
        if len(set(hashes.values())) != 1:
            self.violated(f"the states of the nodes differ: {hashes}")
