"""
Runs the cores of a consensus algorithm from a seed, under faults.

Messages are lost, repeated and reordered, nodes crash, disks are slow, and the network breaks in parts.

On request, runs also cut logs, send snapshots, transfer leadership, change the members and lose whole disks.
"""

from __future__ import annotations

import random
from dataclasses import replace
from typing import TYPE_CHECKING

from kvorum.core.cluster import Configuration
from kvorum.core.machine import PeerGone, PeerReset, PeerWaits, Proposed, ReadAsked, Reminded, Role, TransferAsked
from kvorum.raft.machine import RaftMachine, RaftSettings
from kvorum.raft.membership import change_flaw
from kvorum_sim.cores.world import Letter, World, member
from kvorum_sim.loop import seeded_start

if TYPE_CHECKING:
    from kvorum_sim.cores.world import Snapshot

STEPS = 900
SETTLE_ROUNDS = 400
TICK_S = 0.02
SEATS = 6
FIRST_INCARNATION = 100


class Simulation:
    """Runs one world from one seed: random events first, then all faults end."""

    def __init__(self, seed: int, voters: int, *, churn: bool = False, algorithm: str = "raft") -> None:
        self.churn = churn
        self.snapshots: list[Snapshot] = []
        """Old snapshots, which may be offered late."""
        self.incarnations = FIRST_INCARNATION + SEATS
        self.counts = dict.fromkeys(("changes", "wipes", "joins", "installs", "transfers", "cuts", "late"), 0)
        self.random = random.Random(seed)
        settings = RaftSettings(
            election_timeout_s=0.3,
            heartbeat_s=0.04,
            max_batch_entries=self.random.choice((2, 4, 64)),
            append_bytes_max=self.random.choice((80, 200, 4096)),
            appends_in_flight_max=self.random.choice((1, 2, 8)),
            busy_from=0 if seed % 2 else 4,
        )
        learners = self.random.choice((0, 0, 1))
        self.world = World(voters, learners, settings, FIRST_INCARNATION if churn else 0, algorithm, seeded_start(seed))
        self.world.auto_confirm = self.random.random() < 0.5
        self.loss = self.random.choice((0.0, 0.05, 0.25))
        self.repetition = self.random.choice((0.0, 0.1))
        self.reordering = self.random.random() < 0.5
        self.crashes = self.random.choice((0.0, 0.01, 0.02))
        self.cut: set[tuple[int, int]] = set()
        self.frozen: set[int] = set()
        """Nodes whose timers don't run, but which still answer."""
        self.requests = 0
        self.values = 0

    def run(self) -> None:
        """
        Run random events, then end all faults.

        One leader must remain, and all nodes must have applied the same log.
        """
        for _ in range(STEPS):
            self._step()
        self._settle()

    def _step(self) -> None:
        world = self.world
        chance = self.random
        world.drawn = chance.random()
        node = chance.choice(list(world.nodes.values()))
        draw = chance.random()
        if self.churn and chance.random() < 0.06:
            self._administer()
            return
        if node.machine is None:
            if draw < 0.1:
                world.restart(node.node_id)
            return
        if draw < 0.30:
            for other in world.nodes:
                if other not in self.frozen:
                    world.tick(other, TICK_S)
        elif draw < 0.65:
            for _ in range(chance.randrange(1, 8)):
                self._deliver_one()
        elif draw < 0.80:
            world.persist(node.node_id, chance.choice((1, 2, None)))
        elif draw < 0.85:
            world.confirm(node.node_id)
            world.feed(node.node_id, Reminded() if draw < 0.84 else PeerWaits(self.values % SEATS))
        elif draw < 0.93:
            self._propose_or_read()
        elif draw < 0.95:
            node.durable_applied = chance.randint(node.durable_applied, len(node.applied))
            world.feed(node.node_id, PeerReset(chance.choice(list(world.nodes)), reachable=chance.random() < 0.5))
            if draw < 0.935 and node.machine.leader is not None:  # mostly a false report, which must be safe too
                world.feed(node.node_id, PeerGone(node.machine.leader, 0.001))
        elif draw < 0.97:
            self._repartition()
        elif draw < 0.97 + self.crashes:
            world.crash(node.node_id)

    def _deliver_one(self) -> None:
        letters = self.world.letters
        if not letters:
            return
        letter = letters.pop(self.random.randrange(len(letters)) if self.reordering else 0)
        if (letter.sender, letter.to) in self.cut or self.random.random() < self.loss:
            return
        if self.random.random() < self.repetition:
            letters.append(letter)
        self.world.deliver(letter)

    def _propose_or_read(self) -> None:
        cores = [node.machine for node in self.world.nodes.values() if node.machine is not None]
        leaders = [core for core in cores if core.role == Role.LEADER]
        if not leaders:
            return
        leader = self.random.choice(leaders)
        if self.random.random() < 0.5:
            if leader.transferring_to is not None:
                return
            count = self.random.randint(1, 6)
            self.values += count
            payloads = [b"%d" % (self.values - n) + bytes(self.random.randrange(60)) for n in range(count)]
            self.world.feed(leader.node_id, Proposed(payloads, self.values))
        else:
            asked = leader if self.random.random() < 0.9 else self.random.choice(cores)
            self.requests += 1
            self.world.feed(asked.node_id, ReadAsked(self.requests))

    # --- administration ---------------------------------------------------------------------------

    def _administer(self) -> None:
        """Do one random thing that operators, the cutting of the log or the loss of a disk cause."""
        world, chance = self.world, self.random
        leader = world.leader()
        draw = chance.random()
        if draw < 0.25:
            self._cut_a_log()
        elif draw < 0.5:
            if world.wanted:
                sender, to = chance.choice(world.wanted)
                self._send_snapshot(sender, to, fails=chance.random() < 0.2)
            elif self.snapshots:
                late = chance.choice(self.snapshots)
                self.counts["late"] += world.install(chance.choice(list(world.nodes)), late)
        elif draw < 0.57 and leader is not None:
            self.counts["transfers"] += 1
            world.feed(leader.node_id, TransferAsked(chance.choice((None, *world.nodes))))
        elif draw < 0.65:
            self._lose_a_disk()
        elif leader is not None and leader.change_refused() is None:
            self._change_members(leader)

    def _cut_a_log(self) -> None:
        up = [node for node in self.world.nodes.values() if node.machine is not None and node.applied]
        if up:
            node = self.random.choice(up)
            node_id, shown = node.node_id, len(node.applied)
            self.snapshots = [*self.snapshots[-3:], self.world.take_snapshot(node_id)]
            self.world.cut_log(node_id, self.random.randint(shown * 2 // 3, shown))
            self.counts["cuts"] += 1

    def _send_snapshot(self, sender: int, to: int, *, fails: bool) -> None:
        before = self.world.nodes[to].core.base_index if to in self.world.nodes and self.world.nodes[to].machine else -1
        self.world.stream(sender, to, fails=fails)
        node = self.world.nodes.get(to)
        if node is not None and node.machine is not None and before >= 0:
            self.counts["installs"] += node.core.base_index > before

    def _next_incarnation(self) -> int:
        self.incarnations += 1
        return self.incarnations

    def _lose_a_disk(self) -> None:
        """Replace the disk of a node by an empty one, if every configuration in use keeps a majority without it."""
        world = self.world
        victim = self.random.choice(list(world.nodes))
        for node in world.nodes.values():
            for _, configuration in node.disk.recovered_configurations()[-3:]:
                if not self._bears(configuration, victim):
                    return
            if node.machine is not None:
                for _, configuration in node.core.configurations[-3:]:
                    if not self._bears(configuration, victim):
                        return
        self.counts["wipes"] += 1
        world.join(victim, self._next_incarnation())

    def _bears(self, configuration: Configuration, victim: int) -> bool:
        nodes = self.world.nodes
        intact = [
            each.node_id
            for each in configuration.members
            if each.voter
            and each.node_id != victim
            and each.node_id in nodes
            and nodes[each.node_id].incarnation == each.incarnation
        ]
        return len(intact) >= configuration.quorum

    def _change_members(self, leader: RaftMachine) -> None:
        """Make a random change of one member that keeps a majority of intact voters."""
        world, chance = self.world, self.random
        current = leader.configuration
        members = {each.node_id: each for each in current.members}
        seat = chance.randrange(SEATS)
        each = members.get(seat)
        node = world.nodes.get(seat)
        if each is None:
            if node is None or chance.random() < 0.5:
                world.join(seat, self._next_incarnation())
                self.counts["joins"] += 1
            members[seat] = member(seat, voter=False, incarnation=world.nodes[seat].incarnation)
        elif node is not None and node.incarnation != each.incarnation:
            members[seat] = replace(each, voter=False, incarnation=node.incarnation)
        elif each.voter:
            if chance.random() < 0.6:
                del members[seat]
            else:
                members[seat] = replace(each, voter=False)
        elif leader.matches().get(seat, 0) >= leader.commit_index:
            members[seat] = replace(each, voter=True)
        following = Configuration.of(members.values())
        if following != current and change_flaw(current, following) is None and self._bears(following, -1):
            self.counts["changes"] += 1
            world.change(leader.node_id, following)

    def _heal_members(self) -> None:
        """Add members with an empty disk again as learners, and make learners that have caught up voters."""
        leader = self.world.leader()
        for sender, to in list(self.world.wanted):
            self._send_snapshot(sender, to, fails=False)
        if leader is None or leader.change_refused() is not None:
            return
        for each in leader.configuration.members:
            node = self.world.nodes[each.node_id]
            if node.incarnation != each.incarnation:
                healed = replace(each, voter=False, incarnation=node.incarnation)
            elif not each.voter and leader.matches().get(each.node_id, -1) == leader.commit_index:
                healed = replace(each, voter=True)
            else:
                continue
            others = [other for other in leader.configuration.members if other.node_id != each.node_id]
            self.world.change(leader.node_id, Configuration.of([*others, healed]))
            return

    def _repartition(self) -> None:
        nodes = list(self.world.nodes)
        self.cut = set()
        for _ in range(self.random.choice((0, 1, 2, 4))):
            self.cut.add((self.random.choice(nodes), self.random.choice(nodes)))
        self.frozen = {self.random.choice(nodes)} if self.random.random() < 0.3 else set()
        if self.random.random() < 0.4:
            leader = self.world.leader()
            alone = self.random.choice(nodes) if leader is None else leader.node_id
            self.frozen = {alone} if self.random.random() < 0.5 else self.frozen
            self.cut |= {(alone, other) for other in nodes} | {(other, alone) for other in nodes}

    def _settle(self) -> None:
        """End all faults and let time pass; old messages are delivered late."""
        world = self.world
        late: list[Letter] = world.letters[:20]
        for node in world.nodes.values():
            if node.machine is None:
                world.restart(node.node_id)
        for count in range(SETTLE_ROUNDS):
            for node_id in list(world.nodes):
                world.drawn = self.random.random()
                world.tick(node_id, TICK_S)
                world.persist(node_id)
                while world.nodes[node_id].unconfirmed:
                    world.confirm(node_id)
            if self.churn:
                self._heal_members()
            letters, world.letters = world.letters, []
            for letter in letters:
                world.deliver(letter)
            if count == SETTLE_ROUNDS // 2:
                for letter in late:
                    world.deliver(letter)
            if count > SETTLE_ROUNDS // 2 and self._is_settled():
                return
        states = {n: (m.core.role, m.core.term, m.core.commit_index, m.core.last_index) for n, m in world.nodes.items()}
        msg = f"not settled: {states}"
        raise AssertionError(msg)

    def _is_settled(self) -> bool:
        newest = self.world.leader()
        if newest is None:
            return False
        # A removed node may not know what happened later.
        members = [self.world.nodes[each.node_id] for each in newest.configuration.members]
        cores = [node.core for node in members]
        leaders = [core for core in cores if core.role == Role.LEADER]
        last = {core.last_index for core in cores}
        applied = {len(node.applied) for node in members}
        return (
            len(leaders) == 1
            and leaders[0].may_serve
            and applied == last
            and len(last) == 1
            and all(core.leader == leaders[0].node_id for core in cores)
            and leaders[0].uncommitted_bytes == 0
        )
