"""A node alone in its cluster, on virtual time and a simulated disk."""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING

import pytest
import structlog

from kvorum.cluster.birth import Listed
from kvorum.cluster.cluster import Cluster
from kvorum.consensus.base.settings import ConsensusSettings, Dependencies, TimeSettings
from kvorum.consensus.consensus import Consensus
from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.core.cluster import Configuration, Member
from kvorum.core.codec import encode_operation
from kvorum.core.entries import EntryKind
from kvorum.core.expiry import Expiry
from kvorum.core.machine import Role
from kvorum.core.operations import AtomicCommit, Consistency, Mutation, MutationKind, bound
from kvorum.routing.manager import RoutingManager, RoutingSettings
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.expiry.expiry import DEADLINE_PREFIX, DEADLINE_PREFIX_END, EXPIRES_PREFIX, EXPIRES_PREFIX_END
from kvorum_sim.disk import LogDisk, SimulatedLog
from kvorum_sim.memory_engine import MemoryEngine
from kvorum_sim.memory_staging import MemoryStaging
from tests.support.seeds import clock_start

if TYPE_CHECKING:
    from collections.abc import Callable


class SlowLoop:
    """A loop on which every turn takes a while; timers that are due run in the next turn."""

    def __init__(self, turn_s: float) -> None:
        self.now = clock_start()
        self.wall_s = 1_800_000_000.0 - self.now
        """How far the wall clock is ahead of `now`."""
        self.turn_s = turn_s
        self.booked: list[tuple[float, Callable[[], None]]] = []

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.booked.append((self.now, callback))

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        self.booked.append((self.now + delay_s, callback))

    def turn(self) -> None:
        """Run what is due."""
        self.now += self.turn_s
        due = [callback for when, callback in self.booked if when <= self.now]
        self.booked = [(when, callback) for when, callback in self.booked if when > self.now]
        for callback in due:
            callback()


def open_log(loop: SlowLoop, disk: LogDisk | None = None, kind: type[SimulatedLog] = SimulatedLog, **options):
    """The real log on a simulated disk, by default a new one."""
    return kind.boot(disk or LogDisk.drawn(random.Random(1)), loop, pytest.fail, **options)


def build(
    loop: SlowLoop, log: SimulatedLog | None = None, state: KvStoreExecutor | None = None, seed: int = 1, **settings
) -> Consensus:
    """A cluster of one on memory."""
    return Consensus(
        ConsensusSettings(node_id=0, configuration=Configuration.of([Member(0, "node:9090", "")]), **settings),
        Dependencies(
            loop=loop,
            clock=lambda: loop.now,
            wall_ms=lambda: int((loop.now + loop.wall_s) * 1000),
            randomness=random.Random(seed),
            log=log or open_log(loop),
            links=None,
            state=state or KvStoreExecutor(MemoryEngine()),
            flush=loop.call_soon,
            incarnation=1,
            cluster_id=None,
            on_entered=lambda _: None,
            logger=structlog.get_logger(),
            scheduler=Scheduler(lambda: loop.now, lambda callback: asyncio.get_running_loop().call_soon(callback)),
            staging=MemoryStaging(MemoryEngine()),
        ),
    )


def start(subject: Consensus) -> None:
    """Begin, and form the cluster of one if there is none yet."""
    listed = Listed(subject.standing.expected, bytes(16))
    cluster = Cluster(
        subject, None, listed, first_index=lambda: 1, randomness=random.Random(1), logger=structlog.get_logger()
    )
    cluster.start()


TURN_S = 0.01


class Waiter:
    """Whoever waits for a write or a renewal."""

    def __init__(self):
        self.index = self.outcome = self.ttl_ms = self.refusal = None

    def decided(self, index, outcome):
        self.index, self.outcome = index, outcome

    def renewed(self, ttl_ms):
        self.ttl_ms = ttl_ms

    def refused(self, refusal):
        self.refusal = refusal


class Alone:
    """A cluster of one on a clock that the test moves."""

    def __init__(self, **settings):
        self.loop = SlowLoop(TURN_S)
        self.disk = LogDisk.drawn(random.Random(1))
        self.subject = build(self.loop, open_log(self.loop, self.disk), **settings)
        start(self.subject)
        self.entries = []
        apply = self.subject.applier._state.apply

        def seen(entries):
            self.entries += entries
            return apply(entries)

        self.subject.applier._state.apply = seen
        self.run_until(lambda: self.subject.standing.may_serve)

    @property
    def state(self):
        return self.subject.applier._state

    def run(self, seconds):
        """Let time go on; what the leader then proposed."""
        before, end = len(self.entries), self.loop.now + seconds
        while self.loop.now < end:
            self.loop.turn()
        return [Expiry.decode(each.payload) for each in self.entries[before:] if each.kind == EntryKind.EXPIRY]

    def run_until(self, condition, seconds=100.0):
        """Let time go on until something holds; the seconds it took."""
        began = self.loop.now
        while not condition():
            assert self.loop.now - began < seconds
            self.loop.turn()
        return self.loop.now - began

    def lose_leadership(self):
        """And win it again, in a later term."""
        machine = self.subject.standing.machine
        machine.become_follower(machine.term + 1, None, "the test says so")
        assert machine.role != Role.LEADER
        self.run_until(lambda: self.subject.standing.may_serve)

    def write(self, operation):
        """Have an operation applied; its index."""
        waiter = Waiter()
        self.subject.proposals.propose(encode_operation(operation), waiter, self.loop.now, self.loop.now + 5)
        self.run_until(lambda: waiter.outcome is not None)
        return waiter.index

    def renew(self, lease_id):
        waiter = Waiter()
        self.subject.renewals.renew(lease_id, waiter, self.loop.now, self.loop.now + 5)
        self.run_until(lambda: waiter.ttl_ms or waiter.refusal)
        return waiter

    def bind(self, key, **binding):
        self.write(bound(Mutation(MutationKind.SET, b"", key, b"v"), **binding))


EMBEDDED = TimeSettings(machine_clock=True)


class Node(Alone):
    """One that has reached the newest cluster version, and can be down."""

    def __init__(self, **settings):
        super().__init__(**settings)
        self.routing = RoutingManager(RoutingSettings(), self.subject, self.state, lambda: self.loop.now)
        self.run(0.5)

    def down_for(self, seconds):
        """Only the wall clock sees this time; afterwards the node is elected, and has yet to serve."""
        machine = self.subject.standing.machine
        machine.become_follower(machine.term + 1, None, "the test says so")
        self.subject.standing.refresh()
        self.loop.wall_s += seconds
        took = self.run_until(lambda: self.subject.standing.is_leader)
        assert not self.subject.standing.may_serve
        self.loop.wall_s -= took

    def read(self, key, level=Consistency.READ_INDEX, look=None):
        """The value, or what ``look`` gives, at the first moment at which a read that is sent now may look."""
        seen = []
        reader = Waiter()
        reader.serve = lambda: seen.append((look or self.state.get)(b"", key))
        if self.routing.read(level, reader, self.loop.now, self.loop.now + 5):
            reader.serve()
        self.run_until(lambda: seen or reader.refusal)
        assert reader.refusal is None
        return seen[0]

    def commit(self, *mutations):
        return self.write(AtomicCommit(0, mutations, (), ()))

    def rows(self):
        view = self.state.view()
        return [*view.iterate(DEADLINE_PREFIX, DEADLINE_PREFIX_END), *view.iterate(EXPIRES_PREFIX, EXPIRES_PREFIX_END)]


def put(key, value=b"v", **binding):
    mutation = Mutation(MutationKind.SET, b"", key, value)
    return bound(mutation, **binding) if binding else mutation
