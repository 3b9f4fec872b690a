"""raftos elects, replicates and commits while nothing goes wrong, and refuses what it cannot do."""

from __future__ import annotations

from collections import deque
from importlib import import_module

import pytest

from kvorum.core.algorithms import AlgorithmSettings
from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, HardState
from kvorum.core.errors import RemoteError, StartupError
from kvorum.core.machine import Apply, Persist, Persisted, Proposed, ReadAsked, Received, Send, ServeReads, Ticked
from kvorum.core.ports import RecoveredLog
from tests.support.seeds import clock_start

pytestmark = pytest.mark.needs("raftos")

BASE = 1000
MEMBERS = Configuration.of(Member(i, f"client:{i}", f"peer:{i}") for i in range(3))


def create_machine(*arguments, **options):
    return import_module("kvorum.consensus.driver.raftos_machine").create_machine(*arguments, **options)


class World:
    """Three nodes, links that lose nothing, and disks that are done at once."""

    def __init__(self) -> None:
        recovered = RecoveredLog(HardState(1), BASE, 1, BASE, (), ((BASE, MEMBERS),))
        settings = AlgorithmSettings()
        self.now = clock_start()
        self.machines = {
            i: create_machine(i, recovered, None, settings, applied_index=BASE, now=self.now, incarnation=1)
            for i in range(3)
        }
        self.applied: dict[int, list[Entry]] = {i: [] for i in range(3)}
        self.reads: list[int] = []
        self._events = deque()

    def feed(self, node: int, event: object) -> None:
        self._events.append((node, event))
        while self._events:
            at, event = self._events.popleft()
            if at not in self.machines:
                continue
            machine = self.machines[at]
            for effect in machine.handle(event):
                if isinstance(effect, Persist):
                    self._events.append((at, Persisted(effect.ticket)))
                elif isinstance(effect, Send):
                    message = machine.decode(b"".join(machine.encode(effect.message)))
                    self._events.append((effect.to, Received(at, message)))
                elif isinstance(effect, Apply):
                    self.applied[at] += effect.batch.entries
                elif isinstance(effect, ServeReads):
                    self.reads.append(effect.index)

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self.now < end:
            self.now += 0.02
            for node in list(self.machines):
                self.feed(node, Ticked(self.now, 0.5))

    def leader(self) -> int:
        for _ in range(60):
            leading = [i for i, machine in self.machines.items() if machine.may_serve]
            if leading:
                return leading[0]
            self.run(1.0)
        pytest.fail("nobody leads")

    def payloads(self, node: int) -> list[bytes]:
        return [entry.payload for entry in self.applied[node] if entry.payload]


async def test_raftos_elects_replicates_and_goes_on_after_a_failover() -> None:
    """All nodes apply the same entries in the same order, also those that a dead leader had not committed."""
    world = World()
    first = world.leader()
    world.feed(first, Proposed([b"%d" % n for n in range(50)], 1))
    world.run(1.0)
    assert all(world.payloads(node) == [b"%d" % n for n in range(50)] for node in range(3))

    del world.machines[first]
    second = world.leader()
    world.feed(second, Proposed([b"after"], 2))
    world.run(1.0)
    assert [world.payloads(node)[-1] for node in world.machines] == [b"after"] * 2
    for node in world.machines:
        assert [entry.index for entry in world.applied[node]] == list(
            range(BASE + 1, BASE + 1 + len(world.applied[node]))
        )

    world.feed(second, ReadAsked(1))
    assert world.reads == [world.machines[second].commit_index]


async def test_raftos_refuses_what_it_cannot_do() -> None:
    """A cluster of one, changes of the members, snapshots, and messages of others."""
    alone = RecoveredLog(HardState(1), BASE, 1, BASE, (), ((BASE, Configuration.of([MEMBERS.members[0]])),))
    with pytest.raises(StartupError, match="at least three nodes"):
        create_machine(0, alone, None, AlgorithmSettings(), applied_index=BASE, now=0.0, incarnation=1)
    machine = World().machines[0]
    assert "cannot change the members" in machine.change_refused()
    assert not machine.accepts_snapshot(BASE + 9, 9)
    for payload in (b"", b"\xc1", b"\x80", b"\x82\xa4type\x01\xa4term\x01"):
        with pytest.raises(RemoteError):
            machine.decode(payload)
    machine.handle(Received(1, {"type": "nonsense", "term": 1}))
    assert machine.handle(Received(1, {"type": "append_entries", "term": 1})) == []
