"""The course of one history of the memory cache: episodes one after the other, beside faults of `nemesis`."""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from kvorum.cache import outcomes
from kvorum_sim import nemesis
from kvorum_sim.blocking.host import simulated_system
from kvorum_sim.cache.episodes import Episodes
from kvorum_sim.cache.judge import Judge
from kvorum_sim.cache.lookout import lookout
from kvorum_sim.cache.programs import Program, Record
from kvorum_sim.linearizability import Outcome
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import heal, is_upgraded
from kvorum_sim.sockets import SERVICE

if TYPE_CHECKING:
    from kvorum_sim.world import World

ANY: Final = "memory cache"
"""As the only kind of fault, this leaves the choice to the seed."""
_CHANGE_THE_LEADER: Final = ("deposed leader", "returning leader", "reply lost with its leader")
_HOLD_A_MESSAGE: Final = ("late write", "lost reply", "late reply")
EPISODES: Final = (*_CHANGE_THE_LEADER, *_HOLD_A_MESSAGE)
KINDS: Final = (ANY, *EPISODES)
"""The faults that only these histories have."""
OF_NODES: Final = ("crash", "pause", "partition", "one-way cut", "ring", "transfer", "planned stop", "power cut")
OF_MESSAGES: Final = (
    "broken link",
    "loss",
    "duplication",
    "reordering",
    "slow network",
    "client cut",
    "client reset",
    "torn reply",
    "torn request",
)

ROUNDS: Final = 2
"""How often each kind of fault happens."""
TRIES: Final = 8
"""Of an episode, until it takes effect."""
GAP_S: Final = 1.5
CLIENTS_MAX: Final = (2, 4, outcomes.CLIENTS_MAX)
"""Of an epoch."""
ANSWERED_MIN: Final = 20
"""A history with fewer successful calls for each round is inconclusive."""
SETTLED_S: Final = 30.0
FINAL_TRIES: Final = 5


def drawn_kinds(seed: int) -> tuple[str, ...]:
    """An episode that changes the leader, one that holds a message back, and a fault each of nodes and of messages."""
    chance = random.Random(f"cache {seed}")
    return tuple(chance.choice(kinds) for kinds in (_CHANGE_THE_LEADER, _HOLD_A_MESSAGE, OF_NODES, OF_MESSAGES))


class Story:
    """One history, in which each of these kinds of fault happens ``rounds`` times."""

    def __init__(self, world: World, kinds: tuple[str, ...], rounds: int) -> None:
        assert world.clients is not None, "a world with an edge"
        self._world, self._kinds, self._rounds = world, kinds, rounds
        self._record = record = Record(world)
        self._episodes = Episodes(record)
        known = [f"node-{node_id}:9090" for node_id in world.node_ids]
        self._listener = Program(record, "the listener", known, blocks=False)
        self._at_one_node = []
        for node_id in world.node_ids:
            place = f"the program at node {node_id}"
            world.clients.sockets.tunnels[place] = node_id
            self._at_one_node.append(Program(record, place, [f"{SERVICE}:9090"]))
        self._programs = [
            Program(record, "the program with all addresses", known),
            Program(record, "the program of the balancer", [f"{SERVICE}:9090"]),
            *world.chance.sample(self._at_one_node, 2),
        ]

    async def play(self) -> str:
        """Play and check everything; returns why the history is inconclusive, or an empty string."""
        world = self._world
        with (
            simulated_system(),
            lookout(world),
            patch.object(outcomes, "CLIENTS_MAX", world.chance.choice(CLIENTS_MAX)),
        ):
            world.start_all()
            await world.until(lambda: is_upgraded(world), within_s=5, what="the newest cluster version")
            listening = asyncio.ensure_future(self._listener.listen())
            await asyncio.gather(self._direct(), *(program.run() for program in self._programs))
            await heal(world)
            await world.until(world.converged, within_s=SETTLED_S, what="all nodes to agree")
            await asyncio.gather(*map(self._is_served, self._at_one_node))
            if not listening.cancel():
                listening.result()
        world.inspector.recheck(world.alive)
        judge = Judge(self._record.calls, self._record.told)
        for finding in judge.findings():
            world.violated(finding)
        world.probes.update(judge.probes)
        return self._why_inconclusive()

    async def _direct(self) -> None:
        borrowed = [kind for kind in self._kinds if kind not in KINDS]
        faults = (nemesis.play(self._world, kind, self._rounds, GAP_S) for kind in borrowed)
        await asyncio.gather(self._in_turn(), *faults)
        self._record.stopping = True

    async def _in_turn(self) -> None:
        world = self._world
        kinds = [kind for kind in self._kinds if kind in EPISODES] * self._rounds
        world.chance.shuffle(kinds)
        for kind in kinds:
            for _ in range(TRIES):
                await asyncio.sleep(world.chance.uniform(0.1, 0.6))
                if await self._episodes.play(kind):
                    world.faults[kind] += 1
                    break

    async def _is_served(self, program: Program) -> None:
        """A cache that always fails would never lie. So each node must serve after the last fault."""
        key = program.place.encode()
        for _ in range(FINAL_TRIES):
            write = await program.call("SET", key)
            if write.is_ok and (await program.call("plain read", key)).result == write.number:
                return
        self._world.violated(f"a healthy cluster does not serve {program.place}: {dict(self._world.refusals)}")

    def _why_inconclusive(self) -> str:
        world = self._world
        if missing := [kind for kind in self._kinds if not world.faults[kind]]:
            return f"not all planned faults took effect: {', '.join(missing)}"
        if not world.probes[Probe.CACHE_FORWARDED]:
            return "no follower has forwarded a call"
        answered = world.outcomes[Outcome.OK]
        return f"only {answered} calls have succeeded" if answered < ANSWERED_MIN * self._rounds else ""
