"""The course of one history: an episode, the operator's repair, and reads of every key through every node."""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING, Final

from kvorum.cluster.changes import Action
from kvorum.core.damage import Condition
from kvorum_sim.copies.episodes import BESIDE_DAMAGED, EPISODES, LOST_KEY
from kvorum_sim.copies.keys import BUSY, KEPT
from kvorum_sim.copies.stage import SETTLED_S, Stage
from kvorum_sim.linearizability import Outcome, check
from kvorum_sim.probes import CopyProbe
from kvorum_sim.restarts import is_upgraded, supervise

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.core.ids import NodeId
    from kvorum_sim.world import World

ANY: Final = "sound copies"
"""Stands for the episode and the faults that the seed draws."""

KINDS: Final = (ANY, *EPISODES)

FAULTS: Final = ("crash", "power cut", "pause", "partition", "one-way cut", "broken link", "loss", "transfer")
"""The kinds of `nemesis` that may happen beside an episode."""

PAUSE_S: Final = 0.2
"""The mean pause of the client."""

PATIENCE_S: Final = 2.0
"""After each step of the repair, the operator lets nodes catch up."""

TRIES: Final = 5
_JUDGE_CLIENT: Final = 99


def drawn_kinds(seed: int) -> tuple[str, ...]:
    """An episode, and up to two kinds of fault."""
    chance = random.Random(f"copies {seed}")
    episode = chance.choice((*EPISODES, LOST_KEY, LOST_KEY, BESIDE_DAMAGED))
    return episode, *chance.sample(FAULTS, chance.choice((0, 1, 2, 2)))


async def set_stage(world: World, faults: Sequence[str] = ()) -> Stage:
    """Start a cluster, and write the kept keys."""
    supervise(world)
    world.start_all()
    await world.until(lambda: world.converged() and is_upgraded(world), within_s=SETTLED_S, what="a cluster")
    writes = await asyncio.gather(*(world.set(number, 0, key, key) for number, key in enumerate(KEPT)))
    if any(write.outcome != Outcome.OK for write in writes):
        world.violated("a fresh cluster does not take its first writes")
    await world.until(world.converged, within_s=SETTLED_S, what="all nodes to have the kept keys")
    for node_id in world.node_ids:
        world.engine(node_id).flush()  # the judge does not read the logs
    return Stage(world, faults)


class Story:
    """One history, with the first episode among these kinds."""

    def __init__(self, world: World, kinds: tuple[str, ...]) -> None:
        self._world = world
        self._episode = next(kind for kind in kinds if kind in EPISODES)
        self._faults = [kind for kind in kinds if kind not in KINDS]
        self._is_stopping = False

    async def play(self) -> str:
        """Play and check everything; returns why the history is inconclusive, or an empty string."""
        world = self._world
        stage = await set_stage(world, self._faults)
        client = asyncio.ensure_future(self._client(stage))
        await EPISODES[self._episode](stage)
        world.faults[self._episode] += 1
        is_repaired = await _repair(stage)
        self._is_stopping = True
        await client
        if is_repaired:
            await _judge_end(stage)
        if not (verdict := check(world.history)):
            world.violated(verdict.explanation)
        return ""

    async def _client(self, stage: Stage) -> None:
        """Reads no kept key: until a scan has outvoted it, an unsound node gives the answers that it has."""
        world, chance = self._world, stage.chance
        while not self._is_stopping:
            await asyncio.sleep(chance.expovariate(1 / PAUSE_S))
            node_id = chance.choice(world.node_ids)
            await (stage.write(0, node_id) if chance.random() < 0.7 else world.get(0, node_id, chance.choice(BUSY)))


async def _repair(stage: Stage) -> bool:
    """Rebuild the unsound nodes from a sound one, as the manual says. Returns False if no copy is whole, by right."""
    world, judge = stage.world, stage.judge
    end = world.now() + 2 * SETTLED_S
    while not (judge.has_given_up or world.losses.may_have_majority):
        if not stage.unsound and world.converged():
            return True
        if world.now() > end:
            if _sound_copies_lack_writes(stage):
                return False
            world.violated(f"the cluster does not heal; unsound: {stage.unsound}, voters: {world.members().voters}")
        await _take_next_step(stage)
        await stage.wait(world.converged, PATIENCE_S)
        await asyncio.sleep(PAUSE_S)
    return False


def _sound_copies_lack_writes(stage: Stage) -> bool:
    """In a dispute, each sound voter is behind the leader's log. Only a snapshot that lacks a key has the rest."""
    world = stage.world
    leader = world.leader()
    if stage.judge.is_decided or leader is None or not world.losses.affect(world.engine(leader.node_id)):
        return False
    machines = {process.node_id: process.consensus.standing.machine for process in world.alive}
    leading, sound = machines[leader.node_id], [machines.get(node_id) for node_id in stage.judge.sound_voters()]
    if leading is None or not sound:
        return False
    return all(each is not None and each.last_index < leading.base_index for each in sound)


async def _take_next_step(stage: Stage) -> None:
    world, sound = stage.world, stage.judge.sound_voters()
    for node_id in world.node_ids:
        _clear_seat(stage, node_id)
    unsound = [node_id for node_id in stage.unsound if node_id in world.members().voters]
    if not (unsound and sound):
        return
    if (leader := world.leader()) is not None and leader.node_id in sound:
        await stage.rebuild(unsound[0])
    else:
        await stage.ask(Action.TRANSFER, stage.chance.choice(sound))


def _clear_seat(stage: Stage, node_id: NodeId) -> None:
    """A change may have taken effect after its answer. End a removed node, and give a replaced one an empty disk."""
    world = stage.world
    member, disk = world.members().member(node_id), world.disk(node_id)
    if member is None:
        world.retire(node_id)
    elif not member.voter and member.incarnation != disk.incarnation and disk.cluster_id is not None:
        stage.stop(node_id)
        world.wipe(node_id)
        stage.start(node_id)


async def _judge_end(stage: Stage) -> None:
    world = stage.world

    def all_are_sound() -> bool:
        return world.converged() and all(process.damage.condition == Condition.SOUND for process in world.alive)

    await world.until(all_are_sound, within_s=SETTLED_S, what="all nodes to run without a mark")
    if not any([await stage.write(_JUDGE_CLIENT, world.node_ids[0]) == Outcome.OK for _ in range(TRIES)]):
        world.violated(f"a healthy cluster takes no write: {dict(world.refusals)}")
    await asyncio.gather(*(_read_everything(world, node_id) for node_id in world.node_ids))
    await stage.settle()
    world.check_equal_states()
    world.probes[CopyProbe.HEALED] += 1


async def _read_everything(world: World, node_id: NodeId) -> None:
    """The check of linearizability judges the values."""
    for key in (*KEPT, *BUSY):
        for _ in range(TRIES):
            if (await world.get(_JUDGE_CLIENT + 1 + node_id, node_id, key)).outcome == Outcome.OK:
                break
        else:
            world.violated(f"node {node_id} does not serve {key!r} in a healthy cluster: {dict(world.refusals)}")
