"""The course of one history of programs: outages one after the other, while leases are revoked and a clock jumps."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from kvorum.core.codec import encode_operation
from kvorum.core.operations import GrantLease
from kvorum.statemachine.expiry import expiry
from kvorum_sim import nemesis
from kvorum_sim.linearizability import Outcome
from kvorum_sim.model import Reference
from kvorum_sim.probes import Probe
from kvorum_sim.programs.copies import Copies
from kvorum_sim.programs.counters import Counters
from kvorum_sim.programs.guests import DUE_KEYS_MAX, Guests
from kvorum_sim.programs.holders import Holders
from kvorum_sim.programs.sessions import ENDED_S, Sessions
from kvorum_sim.programs.tasks import TaskWorkers
from kvorum_sim.programs.workers import Workers
from kvorum_sim.restarts import is_upgraded, restart

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.world import World

OF_TASKS: Final = "killed worker"
"""A history with this fault has tasks instead of a queue."""
BACKLOG: Final = "backlog"
"""A history with this fault deletes expired keys slowly, and has `Guests`."""
OUTAGES: Final = ("downtime", "lost majority", "frozen cluster", "slow syncs")
KINDS: Final = (*OUTAGES, "revoked lease", OF_TASKS, BACKLOG)
"""The faults that only these histories have."""
BORROWED: Final = ("crash", "pause", "partition", "transfer", "client cut", "client reset", "torn reply")
"""Faults of `nemesis` that they have too, beside ``clock jump``."""
MEANWHILE: Final = ("revoked lease", "clock jump", OF_TASKS, BACKLOG)

ROUNDS: Final = 2
"""How often each other kind of fault happens."""
OUTAGES_S: Final = (3.0, 5.0, 7.0)
SLOW_SYNC_S: Final = 0.75
WRITERS: Final = 25
"""During slow syncs each of them writes in its turn, ten times a second in all, however long a write takes."""


class Story:
    """One history, in which each of these kinds of fault happens ``rounds`` times, or all the time."""

    def __init__(self, world: World, kinds: tuple[str, ...], rounds: int) -> None:
        self._world = world
        self._kinds = kinds
        self._rounds = rounds
        self._holders = Holders(world)
        self._sessions = Sessions(world)
        self._copies = Copies(world)
        self._counters = Counters(world)
        revoking = "revoked lease" in kinds
        self._workers = TaskWorkers(world, revoking=revoking) if OF_TASKS in kinds else Workers(world)
        self._guests = [Guests(world)] if BACKLOG in kinds else []
        self._outages: list[tuple[float, float]] = []
        self._calm_since = 0.0
        self._striking = True
        self._strikes: dict[str, Callable[[], Awaitable[bool]]] = {
            "downtime": self._downtime,
            "lost majority": self._lost_majority,
            "frozen cluster": self._frozen_cluster,
            "slow syncs": self._slow_syncs,
            "revoked lease": self._holders.revoke,
        }
        if isinstance(self._workers, TaskWorkers):
            self._strikes[OF_TASKS] = self._workers.strike
        for guests in self._guests:
            self._strikes[BACKLOG] = guests.strike

    async def play(self) -> str:
        """Play and check everything; returns why the history is inconclusive, or an empty string."""
        with patch.object(expiry, "DUE_KEYS_MAX", DUE_KEYS_MAX if self._guests else expiry.DUE_KEYS_MAX):
            return await self._play()

    async def _play(self) -> str:
        world = self._world
        world.start_all()
        await world.until(lambda: is_upgraded(world), within_s=5, what="the newest cluster version")
        with patch.object(logging.getLogger("kvorum"), "handle", lambda _: None):  # a failed task would undo `disabled`
            programs = self._holders, self._sessions, self._copies, self._counters, self._workers, *self._guests
            await asyncio.gather(*(each.run() for each in programs), self._direct())
        await world.until(world.converged, within_s=ENDED_S, what="all nodes to agree")
        world.check_equal_states()
        world.inspector.recheck(world.alive)
        reference = Reference(world.records)
        self._holders.judge(reference, self._outages)
        self._sessions.judge(reference)
        self._copies.judge(reference)
        self._counters.judge(reference)
        for program in (self._workers, *self._guests):
            program.judge(reference)
        missing = [kind for kind in self._kinds if not world.faults[kind]]
        return f"not all planned faults took effect: {', '.join(missing)}" if missing else ""

    async def _direct(self) -> None:
        world = self._world
        await asyncio.gather(self._in_turn(), *(self._meanwhile(kind) for kind in self._kinds if kind in MEANWHILE))
        self._sessions.stopping = self._counters.stopping = True
        for guests in self._guests:
            guests.stopping = True
        await asyncio.gather(self._holders.finish(), self._workers.finish())

        def ended() -> bool:
            return not any(each.executor.lifetimes.leases or each.executor.lifetimes.deadlines for each in world.alive)

        # A grant whose reply was lost may have left the long lease of a job's later attempt behind.
        ttls_ms = [lease.ttl_ms for each in world.alive for lease in each.executor.lifetimes.leases.values()]
        within_s = ENDED_S + max(ttls_ms, default=0) / 1000
        await world.until(ended, within_s=within_s, what="the end of all leases and of all keys with a time to live")
        await asyncio.gather(self._copies.finish(), *(guests.finish() for guests in self._guests))

    async def _strike(self, kind: str) -> None:
        world = self._world
        world.remark(f"fault: {kind}")
        if await (self._strikes[kind]() if kind in self._strikes else nemesis.ALL_KINDS[kind](world)):
            world.faults[kind] += 1

    async def _meanwhile(self, kind: str) -> None:
        while self._striking:
            await self._strike(kind)
            await asyncio.sleep(self._world.chance.uniform(0.1, 4.0 if kind == "clock jump" else 1.5))

    async def _in_turn(self) -> None:
        """Cause one fault after the other. After most of them, whatever is due must happen."""
        world = self._world
        kinds = [kind for kind in self._kinds if kind not in MEANWHILE] * self._rounds
        world.chance.shuffle(kinds)
        for kind in kinds:
            await asyncio.sleep(world.chance.uniform(1.0, 3.0))
            await self._strike(kind)
            if world.chance.random() < 0.7:
                await asyncio.gather(self._holders.until_locks_are_taken(), self._sessions.until_due_keys_end())
            await world.until(world.converged, within_s=ENDED_S, what="all nodes to agree")
            self._calm_since = world.now()
        await asyncio.sleep(1.0 if kinds else 6.0 * self._rounds)
        self._striking = False

    # --- outages ---

    async def _downtime(self) -> bool:
        """Stop all nodes."""
        return await self._outage(list(self._world.node_ids), pause=False)

    async def _frozen_cluster(self) -> bool:
        """Pause all nodes, as a host does that moves its virtual machines."""
        return await self._outage(list(self._world.node_ids), pause=True)

    async def _lost_majority(self) -> bool:
        """Stop or pause a majority of the nodes, with or without the leader."""
        world = self._world
        nodes = world.chance.sample(world.node_ids, len(world.node_ids) // 2 + 1)
        return await self._outage(nodes, pause=world.chance.random() < 0.5)

    async def _outage(self, nodes: list[NodeId], *, pause: bool) -> bool:
        world, began, wrong = self._world, self._world.now(), self._world.wrong_clock
        leader = world.leader()
        if wrong is not None and leader is not None and (jump_ms := world.disk(wrong).wall_jump_ms):
            world.probes[Probe.WRONG_LEADER if leader.node_id == wrong else Probe.WRONG_FOLLOWER] += 1
            world.probes[Probe.CLOCK_AHEAD if jump_ms > 0 else Probe.CLOCK_BEHIND] += 1
        for node_id in nodes:
            if pause:
                world.pause(node_id)
            else:
                world.crash(node_id, power=world.chance.random() < 0.5)
        await asyncio.sleep(world.chance.choice(OUTAGES_S))
        self._outages.append((began, world.now()))
        world.chance.shuffle(nodes)
        # A wrong clock among the first that come back may make keys end late; so may an earlier fault beside it.
        whole = len(nodes) == len(world.node_ids)
        last = [wrong] if wrong is not None and whole and world.chance.random() < 0.5 else []
        if wrong is None or last:
            written_after = 0.0 if wrong is None else self._calm_since
            self._sessions.outage_ends(began, written_after=written_after, locally=whole and not pause)
        await asyncio.gather(*(self._come_back(node_id) for node_id in world.node_ids if node_id not in last))
        for node_id in last:
            await self._come_back(node_id)
        return True

    async def _come_back(self, node_id: NodeId) -> None:
        world = self._world
        await asyncio.sleep(world.chance.choice((0, 0.3, 1.0)) * world.chance.random())
        process = world.process(node_id)
        if process is None:
            restart(world, node_id)
        elif process.paused:
            world.resume(node_id, process.disk.boots)
        await self._sessions.read_first(node_id)

    async def _slow_syncs(self) -> bool:
        """Make the disks of all nodes slow under a stream of writes: leases and keys must end nevertheless."""
        world = self._world
        leader = world.leader()
        if leader is None:
            return False
        outcome, grant = await world.write(leader.node_id, "grant", encode_operation(GrantLease(1000)))
        if outcome != Outcome.OK or grant is None:
            return False
        disks = [(each.disk.log, each.disk.log.sync_delay_s) for each in world.alive]
        for disk, _ in disks:
            disk.sync_delay_s = SLOW_SYNC_S
        end = world.now() + ENDED_S

        async def write(number: int) -> None:
            await asyncio.sleep(number / 10)
            while grant.index in leader.executor.lifetimes.leases and world.now() < end:
                await asyncio.gather(world.set(number, leader.node_id, b"traffic", b""), asyncio.sleep(WRITERS / 10))

        await asyncio.gather(*map(write, range(WRITERS)))
        if grant.index in leader.executor.lifetimes.leases:
            world.violated(f"a lease of 1 s that nobody renews outlives {ENDED_S} s of slow syncs")
        await self._sessions.until_due_keys_end()
        for disk, usual_s in disks:
            disk.sync_delay_s = usual_s
        return True
