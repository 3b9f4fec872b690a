"""
Compares the consensus algorithms by what their cores send, without disks, processes or load.

::

    PYTHONPATH=service:client python -m kvorum_sim.cores.compare

prints the figures. A message takes one step of virtual time, and so does a sync.
"""

from __future__ import annotations

import random
import statistics
import sys
from typing import Final, NamedTuple

from kvorum.core.machine import Proposed
from kvorum_sim.cores.world import MACHINES, World

STEP_S: Final = 0.005
STEPS_MAX: Final = 4000
WRITES: Final = 100
RUNS: Final = 300


class Failover(NamedTuple):
    """What happened after the leader was lost."""

    milliseconds: float
    """Until the next one had committed its first entry."""
    messages: int
    """Sent by both other nodes until then."""


class Trial:
    """Three nodes of one algorithm, and the number of messages that they have sent."""

    def __init__(self, algorithm: str, seed: int) -> None:
        self.random = random.Random(seed)
        self.world = World(3, algorithm=algorithm)
        self.sent = 0
        self.cut: set[int] = set()
        self.until_led()

    def step(self) -> None:
        """Let a step of time pass: nodes tick, disks sync, and what was sent before arrives."""
        world = self.world
        letters, world.letters = world.letters, []
        for node_id, node in world.nodes.items():
            if node.machine is not None:
                world.drawn = self.random.random()
                world.tick(node_id, STEP_S)
                world.persist(node_id)
        for letter in letters:
            if not self.cut & {letter.sender, letter.to}:
                world.deliver(letter)
        self.sent += len(world.letters)

    def until_led(self) -> int:
        """Go on until a leader may serve; the number of steps."""
        for steps in range(STEPS_MAX):
            leader = self.world.leader()
            if leader is not None and leader.may_serve:
                return steps
            self.step()
        msg = "nobody was elected"
        raise AssertionError(msg)

    def write(self) -> None:
        """One write, until all nodes that can be reached have applied it."""
        leader = self.world.leader()
        assert leader is not None
        self.world.feed(leader.node_id, Proposed([b"value"], 0))
        reached = [node for node in self.world.nodes.values() if node.node_id not in self.cut]
        while any(len(node.applied) < leader.last_index for node in reached):
            self.step()

    def fail_over(self, *, lagging: bool) -> Failover:
        """Lose the leader; with ``lagging`` one of the others had missed the last write."""
        leader = self.world.leader()
        assert leader is not None
        if lagging:
            self.cut = {next(node_id for node_id in self.world.nodes if node_id != leader.node_id)}
        self.write()
        self.cut = set()
        self.world.letters.clear()
        self.world.crash(leader.node_id)
        before = self.sent
        return Failover(self.until_led() * STEP_S * 1000, self.sent - before)


def messages_per_write(algorithm: str) -> float:
    """Messages that a single write costs, heartbeats aside."""
    trial = Trial(algorithm, 0)
    while trial.world.letters:
        trial.step()
    kinds = ("AppendRequest", "AppendReply", "CommitNotice")
    count = 0
    for _ in range(WRITES):
        leader = trial.world.leader()
        assert leader is not None
        trial.world.feed(leader.node_id, Proposed([b"value"], 0))
        while any(len(node.applied) < leader.last_index for node in trial.world.nodes.values()):
            count += sum(type(letter.message).__name__ in kinds for letter in trial.world.letters)
            trial.step()
    return count / WRITES


def table() -> str:
    """One column per algorithm."""
    rows: dict[str, list[str]] = {}
    for algorithm in MACHINES:
        rows.setdefault("messages per write", []).append(f"{messages_per_write(algorithm):.0f}")
        for lagging in (False, True):
            found = [Trial(algorithm, seed).fail_over(lagging=lagging) for seed in range(RUNS)]
            times = sorted(each.milliseconds for each in found)
            what = "leader lost, and one of the others lags" if lagging else "leader lost"
            rows.setdefault(f"{what}: median until the next one serves", []).append(
                f"{statistics.median(times):.0f} ms"
            )
            rows.setdefault(f"{what}: slowest of a hundred", []).append(f"{times[-RUNS // 100]:.0f} ms")
            messages = statistics.median(each.messages for each in found)
            rows.setdefault(f"{what}: messages until then", []).append(f"{messages:.0f}")
    head = f"| | {' | '.join(MACHINES)} |\n|---|{'---|' * len(MACHINES)}\n"
    return head + "".join(f"| {name} | {' | '.join(cells)} |\n" for name, cells in rows.items())


if __name__ == "__main__":
    sys.stdout.write(table())
