"""The course of one history with witnesses: first its episodes, then random calls under the faults of `nemesis`."""

from __future__ import annotations

import asyncio
import itertools
import random
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from kvorum_client._calls import witnesses
from kvorum_sim import nemesis
from kvorum_sim.blocking.host import simulated_system
from kvorum_sim.cache.judge import Judge
from kvorum_sim.cache.programs import Record
from kvorum_sim.cache.story import GAP_S, OF_MESSAGES, OF_NODES, SETTLED_S, TRIES
from kvorum_sim.linearizability import check
from kvorum_sim.members import settle_members
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import heal, is_upgraded
from kvorum_sim.sockets import SERVICE
from kvorum_sim.witnesses.callers import Caller
from kvorum_sim.witnesses.episodes import EPISODES
from kvorum_sim.witnesses.lookout import watched_callers, watched_nodes
from kvorum_sim.witnesses.stage import MissedError, Stage
from kvorum_sim.world import seat

if TYPE_CHECKING:
    from kvorum_sim.world import World

KINDS: Final = tuple(EPISODES)
"""The faults that only these histories have."""
OF_MEMBERS: Final = ("churn", "restored disk", "lost disk")
EPISODES_DRAWN: Final = 4
ROUNDS_BEFORE_DIAL: Final = 2
"""Simulated programs make few calls, so they look for witnesses early."""
CALM_S: Final = 1.5
"""Random calls begin so long before the faults."""


def drawn_kinds(seed: int) -> tuple[str, ...]:
    """Some episodes, and a fault each of nodes, of messages and of members."""
    chance = random.Random(f"witnesses {seed}")
    return (*chance.sample(KINDS, EPISODES_DRAWN), *map(chance.choice, (OF_NODES, OF_MESSAGES, OF_MEMBERS)))


def voters_min(kinds: tuple[str, ...]) -> int:
    """How many voters the episodes among these kinds need."""
    return max((EPISODES[kind].voters_min for kind in kinds if kind in EPISODES), default=0)


class Story:
    """One history, in which each of these kinds of fault happens ``rounds`` times."""

    def __init__(self, world: World, kinds: tuple[str, ...], rounds: int) -> None:
        self._world, self._kinds, self._rounds = world, kinds, rounds
        self._record = Record(world)
        self._numbers = itertools.count(1)

    async def play(self) -> str:
        """Play and check everything; returns why the history is inconclusive, or an empty string."""
        world = self._world
        borrowed = [kind for kind in self._kinds if kind not in EPISODES]
        with simulated_system(), watched_nodes(world), watched_callers(world):
            world.start_all()
            await world.until(lambda: is_upgraded(world), within_s=5, what="the newest cluster version")
            await self._settle()
            for kind in [kind for kind in self._kinds if kind in EPISODES] * self._rounds:
                await self._bring_about(kind)
            spared_in_episodes = world.probes[Probe.ROUND_SPARED]
            if borrowed:
                await self._call_at_random(borrowed)
        self._judge()
        if borrowed and world.probes[Probe.ROUND_SPARED] == spared_in_episodes:
            return "no caller has found witnesses by itself"
        return self._missed_faults()

    def _missed_faults(self) -> str:
        missing = [kind for kind in self._kinds if not self._world.faults[kind]]
        return f"not all planned faults took effect: {', '.join(missing)}" if missing else ""

    async def _bring_about(self, kind: str) -> None:
        for _ in range(TRIES):
            took_effect = await self._play_episode(kind)
            await self._settle()
            if took_effect:
                self._world.faults[kind] += 1
                return

    async def _play_episode(self, kind: str) -> bool:
        world, episode = self._world, EPISODES[kind]
        before, stage = world.probes.copy(), Stage(self._record, self._numbers)
        world.remark(f"fault: {kind}; node {stage.leader} leads, heir {stage.heir}, defector {stage.defector}")
        try:
            await episode.play(stage)
        except MissedError:
            return False
        finally:
            await stage.close()
        return all(world.probes[probe] > before[probe] for probe in episode.probes)

    async def _call_at_random(self, kinds: list[str]) -> None:
        """These callers choose their own witnesses. One knows all addresses, and the other only a balancer."""
        known = [seat(node_id).client_endpoint for node_id in self._world.node_ids]
        callers = [Caller(self._record, next(self._numbers), endpoints) for endpoints in (known, [f"{SERVICE}:9090"])]
        with patch.object(witnesses, "ROUNDS_BEFORE_DIAL", ROUNDS_BEFORE_DIAL):
            await asyncio.gather(self._strike(kinds), *(caller.run() for caller in callers))
        await self._settle()

    async def _strike(self, kinds: list[str]) -> None:
        await asyncio.sleep(CALM_S)
        await asyncio.gather(*(nemesis.play(self._world, kind, self._rounds, GAP_S) for kind in kinds))
        self._record.stopping = True

    async def _settle(self) -> None:
        world = self._world
        await heal(world)
        await settle_members(world)
        await world.until(self._is_whole, within_s=SETTLED_S, what="all nodes to agree")

    def _is_whole(self) -> bool:
        world = self._world
        is_linked = all(itertools.starmap(world.network.is_linked, itertools.permutations(world.node_ids, 2)))
        return is_linked and world.converged() and not any(each.consensus.standing.doubted for each in world.alive)

    def _judge(self) -> None:
        world = self._world
        world.inspector.recheck(world.alive)
        if not (verdict := check(world.history)):
            world.violated(verdict.explanation)
        for finding in Judge(self._record.calls, self._record.told).findings():
            world.violated(finding)
