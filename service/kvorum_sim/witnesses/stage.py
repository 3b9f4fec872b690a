"""
The steps that episodes share.

The rule must be safe with any choice of witnesses, however old the client's list of members is. So an episode chooses
the witnesses of its callers. All else is the client's own code.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from itertools import product
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from kvorum.cluster.changes import Action, Change
from kvorum.core.machine import TransferAsked
from kvorum_client._nodes import witnesses as choosing
from kvorum_sim.witnesses.callers import STORE_READS, Caller, store
from kvorum_sim.world import seat

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from kvorum.core.ids import NodeId
    from kvorum_client._nodes.topology import Topology
    from kvorum_sim.cache.programs import Record
    from kvorum_sim.process import Process

DELAY_S: Final = 0.0005
"""The network is quick, because a deposed leader soon steps down."""
MOMENT_S: Final = 10 * DELAY_S
"""Enough for a few round trips."""
WAIT_S: Final = 8.0
PATIENCE_S: Final = 0.15
"""Of a call that may hang. It outlasts the wait on a line."""


class MissedError(Exception):
    """The episode has not brought its situation about."""


class Stage:
    """The roles, callers and faults of one episode. It begins with a healthy cluster."""

    def __init__(self, record: Record, numbers: Iterator[int]) -> None:
        self.record, self.world = record, record.world
        world, leader = self.world, self.world.leader()
        assert world.clients is not None
        assert leader is not None
        self.sockets = world.clients.sockets
        self.leader = leader.node_id
        self.followers = [node_id for node_id in world.node_ids if node_id != self.leader]
        world.chance.shuffle(self.followers)
        quorum = world.members().quorum
        self.majority = self.followers[:quorum]
        self.loyal = self.followers[quorum:]
        """These never hear of the heir. With the leader they lack one vote."""
        self.heir, self.defector = self.majority[:2]
        self.witnesses = sorted([*self.loyal, self.defector])
        self.key = b"key %d" % next(numbers)
        self.faults = ExitStack()
        """Ends them when it is closed."""
        self.faults.enter_context(patch.object(world.network, "delay_s_max", DELAY_S))
        self._numbers = numbers
        self._callers: list[Caller] = []
        self._choices: dict[Topology, choosing.Choice] = {}
        self._own_choice = choosing.choose
        self.faults.enter_context(patch.object(choosing, "choose", self._choose))

    async def close(self) -> None:
        """End the faults and the callers."""
        self.faults.close()
        for caller in self._callers:
            await caller.client.close()

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition, or raise `MissedError`."""
        end = self.world.now() + WAIT_S
        while not condition():
            if self.world.now() > end:
                raise MissedError
            await asyncio.sleep(DELAY_S)

    # --- nodes ---

    def process(self, node_id: NodeId) -> Process:
        """That of a node which runs."""
        process = self.world.process(node_id)
        assert process is not None
        return process

    def mark(self, node_id: NodeId) -> str:
        """What a node would tell a client now."""
        witnesses = self.process(node_id).routing.witnesses
        assert witnesses is not None
        return witnesses.own_mark().decode()

    def add_node(self) -> NodeId:
        """Start a new node, and ask the leader to add it."""
        new = seat(self.world.add_node())
        self.process(self.leader).change(
            Change(Action.ADD, new.node_id, new.client_endpoint, new.peer_endpoint), WAIT_S
        )
        return new.node_id

    def cut(self, senders: Iterable[NodeId], receivers: Iterable[NodeId]) -> None:
        """Cut the network in one direction."""
        for pair in product(senders, receivers):
            self.world.cut(*pair)
            self.faults.callback(self.world.heal, *pair)

    async def hand_over(self) -> None:
        """Let the heir lead."""
        if self.world.leader() is not self.process(self.leader):
            raise MissedError
        self.process(self.leader).consensus.manager.feed(TransferAsked(self.heir))
        await self.until(lambda: self.world.leader() is self.process(self.heir))

    async def depose(self) -> None:
        """The majority elects the heir and changes the key in the store. The other nodes hear nothing of that."""
        machine = self.process(self.leader).consensus.standing.machine
        assert machine is not None
        await self.until(lambda: machine.matches().get(self.heir) == machine.last_index)
        self.cut(self.majority, [node_id for node_id in self.world.node_ids if node_id not in self.majority])
        await self.hand_over()
        await store(self.record, self.heir, self.key)

    # --- callers ---

    def _choose(self, topology: Topology, now: float) -> choosing.Choice:
        return self._choices.get(topology) or self._own_choice(topology, now)

    async def caller(self, target: NodeId, witnesses: Sequence[NodeId] = ()) -> Caller:
        """A new caller that reaches only these nodes."""
        reached = [target, *witnesses]
        caller = Caller(self.record, next(self._numbers), (seat(node_id).client_endpoint for node_id in reached))
        self._callers.append(caller)
        for node_id in self.world.node_ids:
            if node_id not in reached:
                self.sockets.cut(caller.place, node_id)
        caller.nodes.look_around()
        await asyncio.sleep(MOMENT_S)
        await self.appoint(caller, witnesses)
        return caller

    async def appoint(self, caller: Caller, witnesses: Sequence[NodeId]) -> None:
        """From now on the caller names the present marks of these nodes."""
        marks = {seat(node_id).client_endpoint: self.mark(node_id) or "none" for node_id in witnesses}
        self._choices[caller.nodes.topology] = choosing.Choice(marks, [])
        caller.nodes.seek_witnesses()
        await caller.lend_lines()

    async def readers(self, witnesses: Sequence[NodeId]) -> list[Caller]:
        """A new caller at the leader for each kind of read."""
        return await asyncio.gather(*(self.caller(self.leader, witnesses) for _ in STORE_READS))

    async def writer(self) -> Caller:
        """A new caller at the leader that has set the key in the cache, and so knows the epoch."""
        caller = await self.caller(self.leader, self.witnesses)
        await caller.call("SET", self.key)
        return caller

    async def read(self, readers: Sequence[Caller]) -> None:
        """Read the key in the store, in each way at once."""
        ways = zip(readers, STORE_READS, strict=True)
        await asyncio.gather(*(reader.read(method, [self.key], PATIENCE_S) for reader, method in ways))

    def hold_answers(self, node_id: NodeId, callers: Iterable[Caller], seconds: float) -> None:
        """What the node sends to these callers arrives only after this time."""
        for caller in callers:
            self.sockets.cut(node_id, caller.place)
            self.world.loop.call_later(seconds, self.sockets.heal, node_id, caller.place)
