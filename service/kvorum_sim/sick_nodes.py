"""
The course of one history of sick nodes: one episode after the other, each checked against the clock.

Nothing else goes wrong in these histories, and all healthy nodes are equally quick. So the checks can say who must
lead, who may step aside, and how long a call may take.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum.consensus.sickness.judge import PATIENCE_S
from kvorum_client._base.times import SUSPECT_S
from kvorum_sim import flood, sicknesses
from kvorum_sim.linearizability import Outcome, check
from kvorum_sim.probes import Probe
from kvorum_sim.restarts import is_upgraded, restart
from kvorum_sim.sick_programs import Programs
from kvorum_sim.sockets import SERVICE
from kvorum_sim.timed import BUSY_PAUSE_S, CALM_PAUSE_S, TimedClient

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from kvorum.core.ids import NodeId
    from kvorum.core.status import NodeReport
    from kvorum_sim.timed import Wait
    from kvorum_sim.world import World

KINDS: Final = (
    "sick leader",
    "sick follower",
    "sick minority",
    "slow majority",
    "slow everywhere",
    "last nodes",
    "flapping",
    "slow when leading",
    "flood",
)

SICK_S: Final = 6.0
PAUSE_S: Final = 1.0
"""The longest that a call or an event may take while a majority is healthy."""
LONG_PAUSE_S: Final = 2.0
"""The same if the sick node has fallen silent, or is sick and well by turns."""
SLOW_TRANSFER_S: Final = 4 * sicknesses.LINK_S
"""Two round trips over slow links. A sick follower may send a call to a sick leader that is just handing over."""
NOTICED_S: Final = dict.fromkeys(sicknesses.ALL, 2.0) | dict.fromkeys(sicknesses.SLOW, 3.0) | {"slow links": 4.0}
"""After this time the sick node has stepped aside, and calls and events are quick again."""
QUICK_S: Final = 0.09
"""Less than a write through a sick node takes."""
NEW_CLIENT_S: Final = 3.0
"""Of a new client whose first dials meet a silent node: its connect timeout, and a few more dials."""
FOLLOW_S: Final = 0.15
"""A lock's waiter that dials a silent leader has the lock so soon after the election, if that took the usual time."""
USUAL_ELECTION_S: Final = 0.9
"""After a later election, the waiter's dial may wait out its connect timeout."""
RETURN_S: Final = 120.0
"""A node that has recovered is back within this time."""
LOOK_S: Final = 0.1


class Story:
    """One history, with one episode of each of these kinds."""

    def __init__(self, world: World, kinds: tuple[str, ...]) -> None:
        self._world = world
        self._kinds = kinds
        self._chance = world.chance
        known = [f"node-{node_id}:9090" for node_id in world.node_ids]
        self._clients = [
            TimedClient(world, "the client with all addresses", known),
            TimedClient(world, "the client of the balancer", [f"{SERVICE}:9090"]),
        ]
        self._episode = ""
        self._may_step_aside: Collection[NodeId] = ()
        self._limits: list[tuple[str, float, float, float]] = []
        self._program_limits: list[tuple[str, list[Wait], float]] = []
        """An episode, the waits of its programs, and their limit."""
        self._over = False

    async def play(self) -> str:
        """Play and check everything. Such a history is never inconclusive, so this returns an empty string."""
        world = self._world
        world.network.delay_s_max = self._chance.choice((0.0005, 0.002))
        sync_s = self._chance.choice((0.0002, 0.001, 0.005))
        for node_id in world.node_ids:
            world.disk(node_id).log.sync_delay_s = sync_s
        world.start_all()
        await world.until(lambda: world.converged() and is_upgraded(world), within_s=5, what="a cluster")
        await asyncio.gather(self._direct(), self._look(), *(client.run() for client in self._clients))
        self._judge_waits()
        await world.until(world.converged, within_s=5, what="all nodes to agree")
        world.check_equal_states()
        world.inspector.recheck(world.alive)
        if not (verdict := check(world.history)):
            world.violated(verdict.explanation)
        return ""

    async def _direct(self) -> None:
        world = self._world
        for kind in self._chance.sample(self._kinds, len(self._kinds)):
            self._pace(BUSY_PAUSE_S)
            await asyncio.sleep(self._chance.uniform(1.5, 2.5))
            await getattr(self, "_" + kind.replace(" ", "_"))()
            world.faults[kind] += 1
            await self._recover()
        self._over = True
        for client in self._clients:
            client.stopping = True

    def _pace(self, pause_s: float) -> None:
        for client in self._clients:
            client.pause_s = pause_s

    # --- episodes ---

    async def _sick_leader(self) -> None:
        await self._minority([self._leader()], self._draw(sicknesses.ALL))

    async def _sick_follower(self) -> None:
        """Prefers a follower at which a watch waits."""
        watched = {client.watched_at for client in self._clients}
        follower = max(self._followers(), key=lambda node_id: f"node-{node_id}:9090" in watched)
        await self._minority([follower], self._draw(sicknesses.ALL))

    async def _sick_minority(self) -> None:
        """Of five nodes, the leader and one follower."""
        more = len(self._world.node_ids) // 2 - 1
        await self._minority(
            [self._leader(), *self._followers()[:more]], self._draw(sicknesses.SLOW | sicknesses.STUCK)
        )

    async def _minority(self, nodes: list[NodeId], sickness: str) -> None:
        """Leadership leaves the sick nodes once, and calls are soon as quick as before."""
        programs = Programs(self._world, nodes[0])
        await asyncio.gather(programs.run(), self._sicken_minority(nodes, sickness, programs))

    async def _sicken_minority(self, nodes: list[NodeId], sickness: str, programs: Programs) -> None:
        await programs.ready.wait()
        world, began, elections = self._world, self._world.now(), self._world.elections
        pause_s = LONG_PAUSE_S if sickness in sicknesses.SILENT else PAUSE_S
        if sickness == "slow links" and len(nodes) > 1:
            pause_s += SLOW_TRANSFER_S
        moves = int(self._leader() in nodes)
        self._begin(f"{sickness} at {nodes}", may_step_aside=nodes)

        async def judge() -> None:
            await asyncio.sleep(NOTICED_S[sickness])
            leader = world.leader()
            self._require(leader is not None and leader.node_id not in nodes, "no healthy node leads")
            if sickness not in sicknesses.SILENT:
                self._require(self._aside() == set(nodes), f"the nodes that have stepped aside are {self._aside()}")
                world.probes[Probe.STEPPED_ASIDE] += 1

        served = [self._still_serves(nodes[0])] if sickness in sicknesses.SLOW else []
        followed = [self._waiter_follows(nodes[0], programs)] if moves and sickness in sicknesses.ABSENT else []
        await asyncio.gather(self._suffer(nodes, sickness, SICK_S), judge(), *served, *followed)
        ended, programs.stopping = world.now(), True
        self._program_limits += [
            (self._episode, programs.first_reads, NEW_CLIENT_S if sickness in sicknesses.ABSENT else pause_s),
            (self._episode, programs.hand_overs, pause_s + FOLLOW_S),
        ]
        await self._recover()
        self._limit_waits(began - pause_s, world.now(), pause_s)
        self._limit_waits(began + NOTICED_S[sickness], ended, QUICK_S)
        self._limit_elections(elections, moves)

    async def _waiter_follows(self, former: NodeId, programs: Programs) -> None:
        """The lock is free already, so the hand-over takes hardly longer than the election."""
        world, began = self._world, self._world.now()

        def is_replaced() -> bool:
            return (leader := world.leader()) is not None and leader.node_id != former

        await world.until(is_replaced, within_s=SICK_S, what="another leader")
        if world.now() - began <= USUAL_ELECTION_S:
            # A client begins to ask only after `SUSPECT_S`.
            await asyncio.sleep(max(0, began + SUSPECT_S - world.now()) + FOLLOW_S)
            self._require(bool(programs.hand_overs), f"the waiter lacks the free lock {FOLLOW_S} s after the election")

    async def _still_serves(self, node_id: NodeId) -> None:
        """A slow node serves a client that can reach no other node, and one that never retries."""
        world = self._world
        assert world.clients is not None
        place = f"the client of port-forward {len(world.clients.sockets.tunnels)}"
        world.clients.sockets.tunnels[place] = node_id
        client = TimedClient(world, place, [f"{SERVICE}:9090"])
        client.pause_s = CALM_PAUSE_S / 2

        async def once() -> None:
            await asyncio.sleep(SICK_S / 3)
            written = await world.set(1, node_id, b"plain", place.encode())
            self._require(written.outcome == Outcome.OK, f"node {node_id} refuses a client that never retries")
            client.stopping = True

        await asyncio.sleep(self._chance.choice((0, SICK_S / 2)))
        await asyncio.gather(client.run(), once())
        longest = max(client.waits, key=lambda wait: wait.seconds)
        self._require(longest.seconds <= LONG_PAUSE_S, f"{longest.what} took {longest.seconds:.3f} s")

    async def _slow_majority(self) -> None:
        nodes = self._world.node_ids
        await self._no_healthy_majority([self._leader(), *self._followers()[: len(nodes) // 2]])

    async def _slow_everywhere(self) -> None:
        await self._no_healthy_majority(list(self._world.node_ids))

    async def _no_healthy_majority(self, nodes: list[NodeId]) -> None:
        """Nobody steps aside, and the leader stays."""
        sickness, elections = self._draw(sicknesses.SLOW), self._world.elections
        self._begin(f"{sickness} at {nodes}", may_step_aside=())
        await self._suffer(nodes, sickness, SICK_S)
        self._may_step_aside = (
            nodes if len(nodes) < len(self._world.node_ids) else ()
        )  # each counts as sick for a while
        await self._recover()
        self._limit_elections(elections, 0)

    async def _last_nodes(self) -> None:
        """A slow node has stepped aside when so many others end that it is needed. It must serve again."""
        world, sickness = self._world, self._draw(sicknesses.SLOW)
        sick, *others = self._chance.sample(world.node_ids, len(world.node_ids) // 2 + 1)
        self._begin(f"{sickness} at node {sick}, then the end of {others}", may_step_aside=[sick])

        async def end_others() -> None:
            await asyncio.sleep(NOTICED_S[sickness])
            for node_id in others:
                world.crash(node_id, power=self._chance.random() < 0.5)
            await asyncio.sleep(SICK_S / 2)
            self._require(not self._aside(), f"node {sick} stays aside although it is needed")
            began = world.now()
            await asyncio.sleep(SICK_S / 2)
            for client in self._clients:
                self._require(client.last_call > began, "the last nodes do not serve")

        await asyncio.gather(self._suffer([sick], sickness, NOTICED_S[sickness] + SICK_S), end_others())
        for node_id in others:
            restart(world, node_id)
        self._may_step_aside = [sick, *others]

    async def _flapping(self) -> None:
        """The leader is sick and well by turns. It loses the leadership at most once."""
        world, node_id, began, elections = self._world, self._leader(), self._world.now(), self._world.elections
        sickness, seconds = self._draw(sicknesses.SLOW | sicknesses.STUCK), self._chance.choice((0.3, 0.6, 1.2))
        self._begin(f"{sickness} at node {node_id}, on and off for {seconds} s each", may_step_aside=[node_id])
        while world.now() < began + SICK_S:
            await self._suffer([node_id], sickness, seconds)
            await asyncio.sleep(seconds)
        await self._recover()
        self._limit_waits(began, world.now(), LONG_PAUSE_S)
        self._limit_elections(elections, 1)

    async def _slow_when_leading(self) -> None:
        """Whichever node leads is slow, as under too much load. Leadership does not come round again."""
        world, began, elections = self._world, self._world.now(), self._world.elections
        sickness = self._draw(sicknesses.SLOW)
        self._begin(f"{sickness} at whichever node leads", may_step_aside=world.node_ids)
        while world.now() < began + 3 * SICK_S:
            leader = world.leader()
            await (asyncio.sleep(LOOK_S) if leader is None else self._suffer([leader.node_id], sickness, 0.3))
        self._limit_elections(elections, len(world.node_ids) - 1)
        if world.faults.total() + 1 < len(self._kinds):
            # The last heir would blame the load for the same sickness in the next episode.
            self._pace(CALM_PAUSE_S)
            await asyncio.sleep(PATIENCE_S)

    async def _flood(self) -> None:
        """A busy node is not a sick one."""
        began, elections = self._world.now(), self._world.elections
        self._begin("a flood", may_step_aside=())
        await flood.Flood(self._world).play()
        self._limit_waits(began, self._world.now(), flood.BYSTANDER_S)
        self._limit_elections(elections, 0)

    # --- their steps ---

    def _draw(self, among: Collection[str]) -> str:
        return self._chance.choice(list(among))

    def _leader(self) -> NodeId:
        leader = self._world.leader()
        if leader is None:
            self._world.violated(f"healthy nodes have no leader after {self._episode}")
        return leader.node_id

    def _followers(self) -> list[NodeId]:
        """In random order."""
        followers = [node_id for node_id in self._world.node_ids if node_id != self._leader()]
        return self._chance.sample(followers, len(followers))

    def _begin(self, episode: str, *, may_step_aside: Collection[NodeId]) -> None:
        self._episode, self._may_step_aside = episode, may_step_aside
        self._world.remark(f"fault: {episode}; node {self._leader()} leads")

    async def _suffer(self, nodes: list[NodeId], sickness: str, seconds: float) -> None:
        await asyncio.gather(*(sicknesses.ALL[sickness](self._world, node_id, seconds) for node_id in nodes))

    async def _recover(self) -> None:
        """Wait until every node is back by itself, and says that it is healthy."""
        world, end = self._world, self._world.now() + RETURN_S
        self._pace(CALM_PAUSE_S)
        while not world.converged() or any(each.sickness or each.aside for each in self._reports()):
            self._require(world.now() < end, f"not all nodes are back {RETURN_S} s after their recovery")
            await asyncio.sleep(LOOK_S)

    # --- checks ---

    def _reports(self) -> list[NodeReport]:
        return [process.routing.report() for process in self._world.alive]

    def _aside(self) -> set[NodeId]:
        return {report.node_id for report in self._reports() if report.aside}

    async def _look(self) -> None:
        while not self._over:
            wrong = self._aside().difference(self._may_step_aside)
            self._require(not wrong, f"{wrong} stepped aside, though healthy or without a healthy majority")
            await asyncio.sleep(LOOK_S)

    def _limit_waits(self, since: float, until: float, seconds: float) -> None:
        """Set a limit for the calls and events that began in this time. They are judged when all have ended."""
        self._limits.append((self._episode, since, until, seconds))

    def _judge_waits(self) -> None:
        waits = [wait for client in self._clients for wait in client.waits]
        for episode, since, until, seconds in self._limits:
            self._judge_each(episode, (wait for wait in waits if since <= wait.begun <= until), seconds)
        for limit in self._program_limits:
            self._judge_each(*limit)

    def _judge_each(self, episode: str, waits: Iterable[Wait], seconds: float) -> None:
        for wait in waits:
            if wait.seconds > seconds:
                at = wait.begun - self._world.loop.start
                self._world.violated(f"{episode}: {wait.what} at {at:.3f} s took {wait.seconds:.3f} s, not {seconds}")

    def _limit_elections(self, before: int, most: int) -> None:
        moves = self._world.elections - before
        self._require(moves <= most, f"leadership moved {moves} times, not {most} at most")

    def _require(self, holds: bool, otherwise: str) -> None:  # noqa: FBT001 - a condition
        if not holds:
            self._world.violated(f"{self._episode}: {otherwise}")
