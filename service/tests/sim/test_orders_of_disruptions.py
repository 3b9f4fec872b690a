"""No order of scaling, rollouts and drains costs the quorum: real consensus and scalers, on virtual time."""

from __future__ import annotations

import asyncio
import random
from itertools import permutations

import pytest

from tests.sim.pods import StatefulSet
from tests.support.worlds import held, written

LOOK_S = 0.1
SYNC_S = 0.5
"""How often the controller of the rollout and `kubectl drain` look."""
MIN_READY_S = 5.0
START_S = (2.0, 15.0)
"""From a pod's creation until its process runs."""
PROBES_S = 6.0
"""A pod is unready after its probe has failed for so long."""
WAIT_S_MAX = 60.0
"""Time for a few restarts, and well below the time after which a pod gives up waiting."""
GAPS_S = (0.0, 1.0, 3.0, 4.0, 7.0, 15.0)
"""Between two commands. The second then meets a pod that serves, drains, decides, is gone, or starts."""


class Kubernetes(StatefulSet):
    """Adds what happens beside scaling: pods take time to start, rollouts replace them, and drains evict them."""

    def __init__(self, seed, replicas):
        super().__init__(seed, nodes=5, replicas=replicas)
        self.chance = random.Random(f"orders {seed}")
        self.outdated = set()
        self._starting = {}
        self._passed_at = {}

    def _run(self, ordinal):
        if ordinal not in self._starting:
            self._starting[ordinal] = self.world.loop.call_later(self.chance.uniform(*START_S), self._begin, ordinal)

    def _begin(self, ordinal):
        del self._starting[ordinal]
        if ordinal in self.wanted:
            self.outdated.discard(ordinal)
            self._passed_at.pop(ordinal, None)
            super()._run(ordinal)

    def _is_ready(self, process):
        if super()._is_ready(process):
            self._passed_at[process.node_id] = self.world.now()
        return self.world.now() - self._passed_at.get(process.node_id, float("-inf")) < PROBES_S

    def serving(self):
        return {ordinal for ordinal in self.present if self.pod_state(ordinal).serves}

    async def roll_out(self):
        """From the highest ordinal down. The controller looks neither at lower pods, nor at unwanted ones."""
        self.outdated = set(self.present)
        ready_since = {}
        while self.outdated & self.wanted:
            now = self.world.now()
            ready_since = {ordinal: ready_since.get(ordinal, now) for ordinal in self.serving()}
            for ordinal in sorted(self.wanted, reverse=True):
                if ordinal in self.outdated and ordinal in self.present:
                    self.stop(ordinal)
                if now - ready_since.get(ordinal, now) < MIN_READY_S or ordinal in self.outdated:
                    break
            await asyncio.sleep(SYNC_S)

    async def drain(self, ordinal):
        """Evict a pod as soon as the chart's budget allows: when it is unready, or all wanted pods are ready."""
        while ordinal in self.serving() and not self.wanted <= self.serving():
            await asyncio.sleep(SYNC_S)
        if ordinal in self.present:
            self.stop(ordinal)

    async def rescale(self, replicas):
        self.scale(replicas)

    async def watch_quorum(self):
        """Fail as soon as the newest configuration has no majority of processes, or a pod's turn does not come."""
        while True:
            running = {process.node_id for process in self.world.alive}
            machines = filter(None, (process.consensus.standing.machine for process in self.world.alive))
            newest = max(machines, key=lambda machine: (machine.term_at(machine.last_index), machine.last_index))
            voters = set(newest.configuration.voters)
            assert 2 * len(voters & running) > len(voters), f"of the voters {voters}, only {voters & running} run"
            waits_s = [self.world.now() - deleted_at for deleted_at in self._deleted_at.values()]
            assert max(waits_s, default=0) < WAIT_S_MAX, f"pods wait for each other: {self._deleted_at}"
            await asyncio.sleep(LOOK_S)


def play(pods, commands):
    """Give the commands, each after a gap. The quorum holds all the time, and the wanted pods end up with the data."""

    async def operate():
        given = []
        for command, *arguments in commands:
            given.append(asyncio.ensure_future(getattr(pods, command)(*arguments)))
            await asyncio.sleep(pods.chance.choice(GAPS_S))
        await asyncio.gather(*given)
        await pods.world.until(
            lambda: pods.members() == pods.serving() == pods.present == pods.wanted, within_s=120, what="rest"
        )

    async def story():
        pods.reconcile()
        await pods.world.until(lambda: pods.serving() == pods.wanted, within_s=90, what="all are ready")
        data = await written(pods.world, 0, 3, b"a")
        tasks = [asyncio.ensure_future(pods.watch_quorum()), asyncio.ensure_future(operate())]
        done, pending = await asyncio.wait(tasks, timeout=600, return_when=asyncio.FIRST_COMPLETED)
        for task in pending:
            task.cancel()
        done.pop().result()
        assert len(data) == 3
        await held(pods.world, 0, data)

    pods.world.run(story())


def orders():
    """Every order of a rollout, the drain of a pod, and a change of the size."""
    for start, end, drained in ((5, 3, 0), (5, 3, 3), (5, 3, 4), (5, 4, 0), (4, 3, 0), (3, 5, 0)):
        marks = () if (start, end, drained) == (5, 3, 0) else pytest.mark.slow
        for order in permutations([("roll_out",), ("drain", drained), ("rescale", end)]):
            name = f"from {start}: " + ", ".join(" ".join(map(str, command)) for command in order)
            yield pytest.param(start, order, name, id=name, marks=marks)


@pytest.mark.extended(after=3)
@pytest.mark.parametrize(("start", "order", "name"), list(orders()))
def test_no_order_of_three_commands_costs_the_quorum(start, order, name) -> None:
    """The name seeds the gaps between the commands, and the time that each pod takes to start."""
    play(Kubernetes(random.Random(name).getrandbits(32), start), order)


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_scale_down_that_is_taken_back_leaves_no_pod_waiting(seed) -> None:
    """The two leavers turn into restarts, or come back empty."""
    play(Kubernetes(seed, 5), [("rescale", 3), ("rescale", 5)])


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(4))
def test_no_run_of_commands_costs_the_quorum(seed) -> None:
    """Eight commands at random, so that sizes are also taken back halfway."""
    chance = random.Random(seed)
    kinds = (
        lambda: ("roll_out",),
        lambda: ("drain", chance.randrange(5)),
        lambda: ("rescale", chance.randint(3, 5)),
    )
    play(Kubernetes(seed, 5), [chance.choice(kinds)() for _ in range(8)])
