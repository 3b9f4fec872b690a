"""The situations in which a single condition of the rule keeps a caller from an old value."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple
from unittest.mock import AsyncMock, patch

from kvorum.cluster.changes import Action, Change
from kvorum_client._connections import line
from kvorum_sim.cache.episodes import STRICT_AFTER_A_SWITCH
from kvorum_sim.cache.judge import STALE_S
from kvorum_sim.members import REPORTED_S
from kvorum_sim.probes import Probe
from kvorum_sim.witnesses.callers import store
from kvorum_sim.witnesses.stage import MOMENT_S, PATIENCE_S, WAIT_S

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_sim.witnesses.stage import Stage

LATE_S: Final = 1.5 * line.PATIENCE_S
"""A reply that is held for so long is left to the caller's loop."""
SLOW_SYNC_S: Final = 0.1
HEARTBEAT_S: Final = 0.1


async def _defecting_witness(stage: Stage) -> None:
    """A witness has elected the heir. Some callers name its former mark, and some its new one."""
    with_former_marks, with_new_marks = await stage.readers(stage.witnesses), await stage.readers(stage.witnesses)
    await stage.depose()
    for reader in with_new_marks:
        await stage.appoint(reader, stage.witnesses)
    await asyncio.gather(stage.read(with_former_marks), stage.read(with_new_marks))


async def _silent_witness(stage: Stage) -> None:
    """The answers of the witness that knows the heir are lost."""
    readers = await stage.readers(stage.witnesses)
    await stage.depose()
    stage.hold_answers(stage.defector, readers, WAIT_S)
    await stage.read(readers)


async def _late_witness(stage: Stage) -> None:
    """A witness answers before it elects the heir, but the answer misses its call. Then comes the next call."""
    readers = await stage.readers(stage.witnesses)
    stage.hold_answers(stage.defector, readers, LATE_S)
    await stage.read(readers)
    await asyncio.gather(stage.depose(), asyncio.sleep(LATE_S))
    await asyncio.gather(*(reader.lend_lines() for reader in readers))
    await stage.read(readers)


async def _late_leader(stage: Stage) -> None:
    """The leader's replies come after the threads have stopped waiting: before it is deposed, and afterwards."""
    before, afterwards = await stage.readers(stage.witnesses), await stage.readers(stage.witnesses)
    stage.hold_answers(stage.leader, before, LATE_S)
    await stage.read(before)
    await stage.depose()
    stage.hold_answers(stage.leader, afterwards, LATE_S)
    await stage.read(afterwards)


async def _too_few_witnesses(stage: Stage) -> None:
    """Callers name one witness among five voters, as after the cluster has grown."""
    readers = await stage.readers(stage.loyal)
    await stage.depose()
    await stage.read(readers)


async def _learning_witness(stage: Stage) -> None:
    """A witness is a learner, so the heir is elected without it."""
    learner = stage.add_node()
    stage.world.leaving.add(learner)
    await stage.until(lambda: stage.mark(learner))
    stage.cut([learner], [stage.leader])  # or it would be promoted
    readers = await stage.readers([*stage.loyal, learner])
    await stage.depose()
    await stage.read(readers)


async def _copied_witness(stage: Stage, *, is_heard: bool = True) -> None:
    """A witness elects the heir, and forgets that on an older copy of its disk."""
    world, witness = stage.world, stage.defector
    world.crash(witness, power=True)
    copy = world.disk(witness).copy()
    world.start(witness)
    await stage.until(world.converged)
    await store(stage.record, stage.leader, stage.key)
    await asyncio.sleep(REPORTED_S)
    await _return_to_the_deposed(stage, lambda: world.restore(witness, copy), is_heard=is_heard)
    await _read_after_heartbeats(stage)


async def _copied_learner(stage: Stage, *, is_heard: bool = True) -> None:
    """The same with a copy from the time when the witness was a learner."""
    world, witness = stage.world, stage.defector
    world.crash(witness, power=True)
    world.wipe(witness)
    standing = world.start(witness).consensus.standing
    await stage.until(lambda: standing.membership == "learner" and standing.applied_index)
    await _copied_witness(stage, is_heard=is_heard)


async def _replaced_witness(stage: Stage) -> None:
    """A witness gets a new disk, elects the heir, and returns on its former disk."""
    world, witness = stage.world, stage.defector
    world.crash(witness, power=True)
    copy, former = world.disk(witness).copy(), world.disk(witness).incarnation
    incarnation = world.wipe(witness)
    world.start(witness)
    await stage.until(lambda: world.members().seats(witness, incarnation) and world.converged())
    stage.cut([witness], [stage.leader])  # a leader refuses another disk while it hears the present one
    await asyncio.sleep(stage.process(stage.leader).consensus.contacts.silent_s)

    def mount_former_disk() -> None:
        world.restore(witness, copy)
        world.disk(witness).incarnation = former

    await _return_to_the_deposed(stage, mount_former_disk)
    trusted = stage.process(stage.leader).cluster.peers.trusted
    await stage.until(lambda: trusted.get(witness) == stage.process(witness).consensus.nonce)
    stage.cut([witness], [stage.leader])  # or it would verify that it was replaced, and fall silent
    await _read_after_heartbeats(stage)
    world.crash(witness, power=True)
    world.wipe(witness)


async def _restarted_witness(stage: Stage) -> None:
    """A witness elects the heir, and restarts."""
    await _return_to_the_deposed(stage, lambda: None, is_heard=False)
    await _read_after_heartbeats(stage)


async def _return_to_the_deposed(stage: Stage, change_disk: Callable[[], object], *, is_heard: bool = True) -> None:
    """The next process of the witness hears only the deposed leader's side. That leader may hear only its greeting."""
    world, witness = stage.world, stage.defector
    await stage.depose()
    world.network.break_link(witness, stage.leader)
    world.network.heal(witness, stage.leader)
    world.crash(witness, power=True)
    change_disk()
    stage.cut([node_id for node_id in stage.majority if node_id != witness], [witness])
    returned = world.start(witness)
    greetings = stage.process(stage.leader).consensus.contacts.greetings
    if not is_heard:
        stage.faults.enter_context(patch.object(world.network, "rejected", {(witness, stage.leader)}))
        await stage.until(lambda: witness in greetings and greetings[witness].process == returned.consensus.nonce)
        stage.cut([witness], [stage.leader])


async def _read_after_heartbeats(stage: Stage) -> None:
    await asyncio.sleep(2 * HEARTBEAT_S)
    await stage.read(await stage.readers(stage.witnesses))


async def _leaving_leader(stage: Stage) -> None:
    """A leader of an even number of voters fails to hand over, and proposes its own removal."""
    world, leader = stage.world, stage.process(stage.leader)
    witnesses = [*stage.loyal, stage.add_node()]
    world.leaving.add(stage.leader)
    await stage.until(world.converged)
    readers = await stage.readers(witnesses)
    stage.faults.enter_context(patch.object(leader.cluster.membership.handover, "hand_over", AsyncMock()))
    leader.change(Change(Action.REMOVE, stage.leader), WAIT_S)
    await stage.until(lambda: stage.leader not in leader.consensus.standing.members.voters)
    stage.cut([*witnesses, stage.defector], [stage.leader])  # so the removal is not committed
    await stage.depose()
    await stage.read(readers)


async def _stalled_leader(stage: Stage) -> None:
    """A follower acknowledges a write that the leader's store has not taken yet."""
    readers = await stage.readers(stage.witnesses)
    stage.faults.enter_context(patch.object(stage.process(stage.leader).staging.engine, "stalled", new=True))
    await store(stage.record, stage.heir, stage.key)
    await stage.read(readers)


async def _new_leader(stage: Stage) -> None:
    """The leader acknowledges a write and ends. Its successor does not know yet that the write is committed."""
    world, former = stage.world, stage.leader
    for node_id in stage.followers:
        stage.faults.enter_context(patch.object(world.disk(node_id).log, "slow_s", SLOW_SYNC_S))
    await store(stage.record, former, stage.key)
    world.crash(former, power=True)
    standings = [process.consensus.standing for process in world.alive]
    await stage.until(lambda: all(standing.leader in stage.followers for standing in standings))
    stage.leader = next(standing.node_id for standing in standings if standing.is_leader)
    await stage.read(await stage.readers([node_id for node_id in stage.followers if node_id != stage.leader]))


async def _write_at_the_deposed(stage: Stage) -> None:
    """A deposed leader does a set and a delete, when its latest confirmation is too old for plain reads."""
    setter, deleter, reader = await stage.writer(), await stage.writer(), await stage.caller(stage.leader)
    for _ in range(STRICT_AFTER_A_SWITCH):
        await reader.call("plain read", stage.key)
    await stage.depose()
    at_heir = await stage.caller(stage.heir)
    await at_heir.call("SET", stage.key)
    await asyncio.sleep(STALE_S)
    await setter.call("SET", stage.key + b" too", MOMENT_S)
    await reader.call("plain read", stage.key, MOMENT_S)
    await deleter.call("DELETE", stage.key, PATIENCE_S)
    await at_heir.call("strict read", stage.key)


async def _void_write(stage: Stage) -> None:
    """A set is done, but void. Its value is read and deleted before the repetition reaches this leader or the next."""
    writer, other = await stage.writer(), await stage.caller(stage.leader)
    stage.hold_answers(stage.defector, [writer], WAIT_S)
    stage.hold_answers(stage.leader, [writer], 2 * MOMENT_S)
    write = asyncio.ensure_future(writer.call("SET", stage.key))
    await asyncio.sleep(MOMENT_S)
    stage.sockets.cut(writer.place, stage.leader)
    try:
        await other.call("plain read", stage.key)
        await other.call("DELETE", stage.key)
        if stage.world.chance.choice((True, False)):
            await stage.hand_over()
    finally:
        stage.sockets.heal(writer.place, stage.leader)
        await write
    await other.call("strict read", stage.key)


async def _overtaken_write(stage: Stage) -> None:
    """The witnesses confirm a write, which reaches the leader only after its heir has set the same key."""
    writer = await stage.writer()
    stage.sockets.cut(writer.place, stage.leader)
    write = asyncio.ensure_future(writer.call(stage.world.chance.choice(("SET", "DELETE")), stage.key))
    await asyncio.sleep(MOMENT_S)
    try:
        await stage.depose()
        at_heir = await stage.caller(stage.heir)
        await at_heir.call("SET", stage.key)
    finally:
        stage.sockets.heal(writer.place, stage.leader)
        await write
    await asyncio.gather(writer.call("plain read", stage.key, PATIENCE_S), at_heir.call("strict read", stage.key))


class Episode(NamedTuple):
    """One kind."""

    play: Callable[[Stage], Awaitable[None]]
    probes: tuple[str, ...]
    """It has taken effect if all of these have risen."""
    voters_min: int = 3


_CALLER_REFUSES: Final = (Probe.MARKS_AT_DEPOSED, Probe.VOID_READ)
_LEADER_REFUSES: Final = (Probe.MARKS_AT_DEPOSED, Probe.ROUND_KEPT)
_COPY_IS_NAMED: Final = (Probe.MARKS_AT_DEPOSED, Probe.COPY_DOUBTED)

EPISODES: Final = {
    "defecting witness": Episode(_defecting_witness, _CALLER_REFUSES),
    "silent witness": Episode(_silent_witness, _CALLER_REFUSES),
    "late witness": Episode(_late_witness, _CALLER_REFUSES),
    "late leader": Episode(_late_leader, _CALLER_REFUSES),
    "too few witnesses": Episode(_too_few_witnesses, _LEADER_REFUSES, voters_min=5),
    "learning witness": Episode(_learning_witness, _LEADER_REFUSES),
    "copied witness": Episode(_copied_witness, _COPY_IS_NAMED),
    "copy of a learner": Episode(_copied_learner, _COPY_IS_NAMED),
    "unheard copy": Episode(partial(_copied_witness, is_heard=False), _COPY_IS_NAMED),
    "unheard copy of a learner": Episode(partial(_copied_learner, is_heard=False), _COPY_IS_NAMED),
    "replaced witness": Episode(_replaced_witness, _LEADER_REFUSES),
    "restarted witness": Episode(_restarted_witness, _LEADER_REFUSES),
    "leaving leader": Episode(_leaving_leader, _LEADER_REFUSES),
    "stalled leader": Episode(_stalled_leader, (Probe.ROUND_KEPT,)),
    "new leader": Episode(_new_leader, (Probe.ROUND_KEPT,)),
    "write at the deposed": Episode(_write_at_the_deposed, (Probe.MARKS_AT_DEPOSED, Probe.VOID_WRITE)),
    "void write": Episode(_void_write, (Probe.ROUND_SPARED, Probe.VOID_WRITE)),
    "overtaken write": Episode(_overtaken_write, (Probe.MARKS_AT_DEPOSED, Probe.ROUND_SPARED)),
}
