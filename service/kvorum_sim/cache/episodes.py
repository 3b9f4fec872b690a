"""
The hard situations of the memory cache, which random faults seldom bring about.

Each episode has programs and keys of its own, and returns whether the nodes have met its situation. Other faults go on
meanwhile, so any call may fail.
"""

from __future__ import annotations

import asyncio
import itertools
from typing import TYPE_CHECKING, Final

from kvorum.core.machine import TransferAsked
from kvorum_sim.cache.programs import Program
from kvorum_sim.probes import Probe
from kvorum_sim.sockets import SERVICE

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.cache.calls import Call
    from kvorum_sim.cache.programs import Record

ELECTION_S: Final = 3.0
"""How long an episode waits for a leader."""
PATIENCE_S: Final = 0.5
HELD_S: Final = (0.3, 0.8, 2.5)
"""How long a request or a reply is held back. The longest time outlasts two epochs."""
READS_APART_S: Final = 0.1
READS_AT_THE_DEPOSED: Final = 6
STRICT_AFTER_A_SWITCH: Final = 2
"""A client makes so many reads strict after another node has answered."""
DEAF_S: Final = (0.3, 0.8)
"""How long a deposed leader does not hear of its heir. After the shorter time, its clients still wait."""


class Episodes:
    """Those of one history."""

    def __init__(self, record: Record) -> None:
        assert record.world.clients is not None, "a world with an edge"
        self._record, self._world = record, record.world
        self._sockets, self._chance = record.world.clients.sockets, record.world.chance
        self._numbers = itertools.count()
        self._programs: list[Program] = []
        self._strikes = {
            "deposed leader": self._deposed_leader,
            "returning leader": self._returning_leader,
            "late write": self._late_write,
            "lost reply": self._lost_reply,
            "late reply": self._late_reply,
            "reply lost with its leader": self._reply_lost_with_its_leader,
        }

    async def play(self, kind: str) -> bool:
        """Play one episode; returns whether it took effect."""
        if not await self._waited_for(lambda: self._leader() is not None):
            return False
        leader = self._leader()
        assert leader is not None
        self._world.remark(f"fault: {kind}; node {leader} leads")
        took_effect = await self._strikes[kind](leader)
        while self._programs:
            await self._programs.pop().client.close()
        return took_effect

    # --- episodes ---

    async def _deposed_leader(self, old: NodeId) -> bool:
        """The leader hands over, and hears nothing more. So it goes on serving beside its heir."""
        world, heir = self._world, self._follower(old)
        before = world.probes[Probe.CACHE_DEPOSED_READ], world.probes[Probe.CACHE_DEPOSED_WRITE]
        writer, deleter, rover, reader = map(self._program_at, (heir, old, old, old))
        read, deleted, roved = self._key(), self._key(), self._key()
        await asyncio.gather(writer.call("SET", read), deleter.call("SET", deleted), rover.call("SET", roved))
        for _ in range(STRICT_AFTER_A_SWITCH):
            await asyncio.gather(reader.call("plain read", read), rover.call("plain read", roved))
        others = [node_id for node_id in world.node_ids if node_id != old]
        self._hand_over(old, heir)
        for other in others:
            world.cut(other, old)
        await self._waited_for(lambda: self._leader() != old)
        calls = asyncio.gather(
            self._read_at_the_deposed(writer, reader, read),
            self._delete_at_the_deposed(writer, deleter, deleted),
            self._go_back(writer, rover, roved, heir),
        )
        await asyncio.sleep(self._chance.choice(DEAF_S))
        for other in others:
            world.heal(other, old)
        await calls
        return (
            world.probes[Probe.CACHE_DEPOSED_READ] > before[0] and world.probes[Probe.CACHE_DEPOSED_WRITE] > before[1]
        )

    async def _read_at_the_deposed(self, writer: Program, reader: Program, key: bytes) -> None:
        await writer.call(self._chance.choice(("SET", "DELETE")), key)
        for _ in range(READS_AT_THE_DEPOSED):
            await reader.call("plain read", key, READS_APART_S)
            await asyncio.sleep(READS_APART_S)
        await reader.call("strict read", key, READS_APART_S)

    async def _delete_at_the_deposed(self, writer: Program, deleter: Program, key: bytes) -> None:
        await writer.call("SET", key)
        await asyncio.gather(deleter.call("DELETE", key, PATIENCE_S), deleter.call("strict read", key, PATIENCE_S))
        await writer.call("strict read", key)

    async def _go_back(self, writer: Program, rover: Program, key: bytes, heir: NodeId) -> None:
        """A balancer moves a program to the heir, where it learns of a newer value, and then back."""
        old = self._sockets.tunnels[rover.place]
        self._move(rover, heir)
        match self._chance.choice(("writes", "reads", "is told")):
            case "writes":
                await rover.call("SET", key)
            case "reads":
                await writer.call("SET", key)
                await rover.call("plain read", key)
            case _:
                await writer.tell(await writer.call("SET", key))
                await rover.ask()
        for _ in range(self._chance.choice((0, STRICT_AFTER_A_SWITCH))):
            await rover.call("plain read", key)
        self._move(rover, old)
        await rover.call("plain read", key, PATIENCE_S)

    async def _returning_leader(self, first: NodeId) -> bool:
        """A key is deleted under another leader. Then the first one leads again, without a restart."""
        before, heir = self._world.probes[Probe.CACHE_LED_AGAIN], self._follower(first)
        program, key = self._program_at(self._chance.choice(self._world.node_ids)), self._key()
        await program.call("SET", key)
        self._hand_over(first, heir)
        await self._waited_for(lambda: self._leader() == heir)
        await program.call(self._chance.choice(("DELETE", "CLEAR")), key)
        self._hand_over(heir, first)
        await self._waited_for(lambda: self._leader() == first)
        await program.call("strict read", key)
        return self._world.probes[Probe.CACHE_LED_AGAIN] > before

    async def _late_write(self, leader: NodeId) -> bool:
        """Sets are given up, and arrive after the same program's delete: at the same leader, or at the next one."""
        chance, probes = self._chance, self._world.probes
        refusals = Probe.CACHE_EXCLUDED, Probe.CACHE_OTHER_EPOCH, Probe.CACHE_EPOCH_ENDED
        program, key, held_s = self._program_at(chance.choice(self._world.node_ids)), self._key(), chance.choice(HELD_S)
        await program.call("SET", key)
        self._sockets.hold(program.place, held_s)
        arrival = asyncio.ensure_future(asyncio.sleep(held_s))
        # A second set takes another client id. It also makes the client open a connection that is not held.
        second_set = asyncio.ensure_future(self._set_soon(program, key))
        await program.call("SET", key, patience_s=2 * READS_APART_S)
        await program.call("DELETE", key)
        if chance.random() < 0.5:
            self._hand_over(leader, self._follower(leader))
            await self._waited_for(lambda: self._leader() not in (leader, None))
            await program.call("SET", key)  # a late copy of the delete would hide the late sets
        before = sum(probes[probe] for probe in refusals)
        await asyncio.gather(arrival, second_set)
        await asyncio.sleep(READS_APART_S)
        await program.call("strict read", key)
        return sum(probes[probe] for probe in refusals) > before

    async def _set_soon(self, program: Program, key: bytes) -> None:
        await asyncio.sleep(READS_APART_S / 10)
        await program.call("SET", key, READS_APART_S)

    async def _lost_reply(self, _: NodeId) -> bool:
        """An increment and an add are done, but their replies never come. So the client repeats them."""
        node_id, before = self._chance.choice(self._world.node_ids), self._world.probes[Probe.CACHE_REPEATED]
        program = self._program_at(node_id)
        await asyncio.gather(program.call("SET", self._key()), program.call("SET", self._key()))

        async def lose_replies() -> None:
            self._sockets.cut(node_id, program.place)
            await asyncio.sleep(self._chance.choice(HELD_S))
            self._sockets.reset(program.place)
            self._sockets.heal(node_id, program.place)

        await asyncio.gather(lose_replies(), program.call("INCREMENT_OR_ADD"), program.call("ADD"))
        return self._world.probes[Probe.CACHE_REPEATED] > before

    async def _late_reply(self, leader: NodeId) -> bool:
        """While a thread waits for the reply to its set, another program reads the value and deletes it."""
        node_id, key = self._chance.choice(self._world.node_ids), self._key()
        writer, other = self._program_at(node_id, blocks=True), self._program_at(leader)
        before = self._world.probes[Probe.CACHE_LATE_SET]
        write = await self._begin_unanswered(writer, "SET", key)
        was_read = await self._read_and_remove(other, key)
        self._sockets.heal(node_id, writer.place)
        await write
        await other.call("strict read", key)
        return was_read and self._world.probes[Probe.CACHE_LATE_SET] > before

    async def _reply_lost_with_its_leader(self, old: NodeId) -> bool:
        """Another program sees a set, an add and an increment. Their clients repeat them at the next leader."""
        heir, before = self._follower(old), self._world.probes[Probe.CACHE_OTHER_EPOCH]
        setter, adder, counter, other = map(self._program_at, (old, old, old, heir))
        keys = set_key, added_key = self._key(), self._key()
        writes = await asyncio.gather(
            self._begin_unanswered(setter, "SET", set_key),
            self._begin_unanswered(adder, "ADD", added_key),
            self._begin_unanswered(counter, "INCREMENT_OR_ADD"),
        )
        were_read = await asyncio.gather(*(self._read_and_remove(other, key) for key in keys))
        await other.call("INCREMENT_OR_ADD")
        self._hand_over(old, heir)
        await self._waited_for(lambda: self._leader() == heir)
        if self._chance.random() < 0.5:
            await other.call("SET", set_key)
        for writer in (setter, adder, counter):
            self._move(writer, heir)
            self._sockets.heal(old, writer.place)
        await asyncio.gather(*writes)
        await asyncio.gather(other.call("INCREMENT_OR_ADD"), *(other.call("strict read", key) for key in keys))
        return any(were_read) and self._world.probes[Probe.CACHE_OTHER_EPOCH] > before

    # --- their steps ---

    async def _begin_unanswered(self, writer: Program, kind: str, key: bytes = b"") -> asyncio.Future[Call]:
        """Cut the way back from the writer's node, and send a write. Whatever the writer sends next is late."""
        await writer.call("SET", self._key())
        await asyncio.sleep(READS_APART_S)
        await writer.call("SET", self._key())  # now the client knows its node and the epoch, and has a line
        self._sockets.cut(self._sockets.tunnels[writer.place], writer.place)
        write = asyncio.ensure_future(writer.call(kind, key))
        await asyncio.sleep(READS_APART_S / 10)
        self._sockets.hold(writer.place, PATIENCE_S)
        await asyncio.sleep(READS_APART_S)
        return write

    async def _read_and_remove(self, program: Program, key: bytes) -> bool:
        """Returns whether the read has found a value."""
        read = await program.call("plain read", key)
        await program.call(self._chance.choice(("DELETE", "DELETE", "CLEAR")), key)
        return read.result is not None

    def _key(self) -> bytes:
        return b"key %d" % next(self._numbers)

    def _program_at(self, node_id: NodeId, *, blocks: bool | None = None) -> Program:
        """A new program that reaches only this node."""
        place = f"program {next(self._numbers)}"
        self._sockets.tunnels[place] = node_id
        self._programs.append(Program(self._record, place, [f"{SERVICE}:9090"], blocks=blocks))
        return self._programs[-1]

    def _move(self, program: Program, node_id: NodeId) -> None:
        self._sockets.tunnels[program.place] = node_id
        self._sockets.reset(program.place)

    def _leader(self) -> NodeId | None:
        leader = self._world.leader()
        return None if leader is None else leader.node_id

    def _follower(self, leader: NodeId) -> NodeId:
        return self._chance.choice([node_id for node_id in self._world.node_ids if node_id != leader])

    def _hand_over(self, leader: NodeId, heir: NodeId) -> None:
        """Ask for it, unless another fault is in the way."""
        process = self._world.process(leader)
        if process is None or process.paused or not process.consensus.standing.may_serve:
            return
        machine = process.consensus.standing.machine
        if machine is not None and machine.transferring_to is None:
            process.consensus.manager.feed(TransferAsked(heir))

    async def _waited_for(self, condition: Callable[[], bool]) -> bool:
        end = self._world.now() + ELECTION_S
        while not condition() and self._world.now() < end:  # noqa: ASYNC110 - polls virtual time
            await asyncio.sleep(0.005)
        return condition()
