"""
Where to send a call: the nodes a client knows, and which of them it believes to lead.

Belief comes from getStatus, refreshed when a call finds it wrong or after a while. It is only a hint: every node takes
every call and forwards what it must.

The members are followed as well, so that a client finds the cluster when all nodes it was given have been replaced, one
after the other. `identity` says which of them are really of its cluster.
"""

from __future__ import annotations

import asyncio
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from kvorum_client.connection import LOOK_S
from kvorum_client.errors import KvorumError
from kvorum_client.identity import Identity
from kvorum_client.survey import Survey, knowledge

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
    from random import Random

    from kvorum_client.pool import NodePool
    from kvorum_client.results import NodeStatus
    from kvorum_client.retry import Deadline

LEARNED_ENDPOINTS_MAX: Final = 16
"""Endpoints taken over from hints and member lists; members come and go, so the list must not grow for ever."""


class Strategy(StrEnum):
    """Which node is asked where the leader need not be."""

    LEADER = "leader"
    """The leader, which needs no message more to answer a linearizable read."""
    ROUND_ROBIN = "round_robin"
    """Each in turn: reads are shared among all nodes."""
    NEAREST = "nearest"
    """The one that has answered fastest lately."""
    STICKY = "sticky"
    """Always the same one, until it fails."""


PROBES: Final = 0.02
"""Share of reads with which `Strategy.NEAREST` finds out whether another node has become faster."""


class LeaderTracker:
    """Chooses the node for each attempt. One per client."""

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        make_pool: Callable[[str, bool], NodePool],
        ask_status: Callable[[str], Awaitable[NodeStatus]],
        random: Random,
        refresh_s: float,
        discovery_interval_s: float,
        silence_s: float,
        strategy: Strategy = Strategy.LEADER,
        on_leader: Callable[[str], None] | None = None,
    ) -> None:
        self._make_pool = make_pool
        self._ask_status = ask_status
        self._random = random
        self._refresh_s = refresh_s
        self._discovery_interval_s = discovery_interval_s
        self.strategy = strategy
        self._turn = 0
        self._last: NodePool | None = None
        self._on_leader = on_leader
        self._told: str | None = None
        """The leader of whom the application was told last."""
        self._silence_s = silence_s
        """As long may a node take to answer a call; one that was heard later than that is there, if slow."""
        self.configured: tuple[str, ...] = tuple(dict.fromkeys(endpoint.strip() for endpoint in endpoints))
        self.pools: dict[str, NodePool] = {endpoint: make_pool(endpoint, False) for endpoint in self.configured}
        self.leader: str | None = None
        """Endpoint believed to lead; None if nothing is known."""
        self.survey: Survey | None = None
        """What all nodes said when they were asked last."""
        self.cluster_version: int | None = None
        """As a node of the cluster told it last; 0 from releases before 0.3.0, None before any has answered."""
        self._identity = Identity()
        self._spares: tuple[str, ...] = ()
        """Members that a node named last. Asked only when nobody else is left: their names may not resolve here."""
        self._believed_until = 0.0
        self._discovery: asyncio.Task[None] | None = None
        self._discover_after = 0.0
        self._look_after = 0.0

    # --- what calls teach -----------------------------------------------------------------------------------------

    def greeted(self, status: NodeStatus) -> str:
        """Take in what a node says of itself; gives why it must not be used, if so."""
        now = asyncio.get_running_loop().time()
        if status.endpoint not in self.configured:
            if not (objection := self._identity.objection(status, now)):
                self.cluster_version = status.cluster_version
            return objection
        self.cluster_version = status.cluster_version
        if self._identity.learn(status, now):
            # Another cluster answers at the given addresses: every discovered node has to show again where it belongs.
            self._discover_after = 0.0
            for pool in self.pools.values():
                if pool.discovered:
                    pool.hang_up()
                    self.doubt(pool.endpoint)
        return ""

    def lead_by(self, endpoint: str) -> None:
        """Believe that an endpoint leads, perhaps one that was not configured."""
        if not self._learn(endpoint):
            return
        self.leader = endpoint
        if self._on_leader is not None and endpoint != self._told:
            self._told = endpoint
            self._on_leader(endpoint)
        self._believed_until = asyncio.get_running_loop().time() + self._refresh_s

    def _learn(self, endpoint: str) -> bool:
        """Have a pool for an endpoint, perhaps a new one; False if there cannot be one."""
        if endpoint in self.pools:
            return True
        learned = [known for known in self.pools if known not in self.configured]
        if len(learned) >= LEARNED_ENDPOINTS_MAX:
            return False
        try:
            self.pools[endpoint] = self._make_pool(endpoint, True)
        except ValueError:
            return False
        return True

    def _follow(self, status: NodeStatus) -> None:
        """Take over the members that a node names, and forget learned endpoints that are none any more."""
        self._identity.follow(status, asyncio.get_running_loop().time())
        self._spares = tuple(member.kv_endpoint for member in status.members)[:LEARNED_ENDPOINTS_MAX]
        if self.strategy is not Strategy.LEADER:
            for endpoint in self._spares:
                self._learn(endpoint)
        for endpoint, pool in [*self.pools.items()]:
            if endpoint not in (*self.configured, *self._spares, self.leader) and pool.forget():
                del self.pools[endpoint]

    def doubt(self, endpoint: str) -> None:
        """Stop believing that this endpoint leads; another one may already be believed."""
        if self.leader == endpoint:
            self.leader = None
            self._believed_until = 0.0

    # --- choosing -------------------------------------------------------------------------------------------------

    def known_leader(self, deadline: Deadline) -> NodePool | None:
        """The leader, if there is no doubt about it: what `choose` gives then, without its cost."""
        now = deadline.loop.time()
        if self.leader is None or now >= self._believed_until or now >= deadline.at:
            return None
        pool = self.pools[self.leader]
        return pool if pool.rest_until <= now else None

    def ready(self, now: float, *, prefer_leader: bool) -> NodePool | None:
        """What `choose` would give, if that needs no asking and has an idle line. Any thread may call this."""
        if now >= self._believed_until:
            return None
        if prefer_leader:
            pool = self.pools.get(self.leader or "")
            return pool if pool is not None and pool.rest_until <= now else None
        turn, rested = self._turn, [pool for pool in [*self.pools.values()] if pool.rest_until <= now]
        if rested and (pool := self._pick(rested)).lines.idle:
            return pool
        self._turn = turn
        return None

    async def choose(self, avoid: Collection[str], deadline: Deadline, *, prefer_leader: bool) -> NodePool:
        """
        Pick the node for the next attempt: the leader if wanted and known, else one that is not resting.

        It may take time to find out who leads, but not more than the deadline leaves.
        """
        if prefer_leader:
            await self._freshen(deadline)
            if self.leader is not None and self.leader not in avoid and self.pools[self.leader].rest_s <= 0:
                return self.pools[self.leader]
        else:
            self.keep_up()  # to know all nodes, also when those that it was given are gone
        candidates = self._untried(avoid) or list(self.pools.values())
        rested = [pool for pool in candidates if pool.rest_s <= 0] or self.take_spares()
        if rested:
            return self._pick(rested)
        return min(candidates, key=lambda pool: pool.rest_s)

    def _untried(self, avoid: Collection[str]) -> list[NodePool]:
        """A discovered node that rests is not worth waiting for: it may be out of reach, or of another cluster."""
        pools = self.pools.values()
        return [pool for pool in pools if pool.endpoint not in avoid and not (pool.discovered and pool.rest_s > 0)]

    def all_tried(self, avoid: Collection[str]) -> bool:
        """Whether no node is left but these; the spares are taken in first."""
        return not self._untried(avoid) and not self.take_spares()

    @property
    def heard_at(self) -> float:
        """When any node answered last, on the loop's clock."""
        return max(pool.heard_at for pool in self.pools.values())

    def keep_up(self) -> None:
        """Ask who the members are if the last answer is old; nobody waits for it."""
        now = asyncio.get_running_loop().time()
        if now >= self._believed_until:
            self._begin_discovery(now)

    def look_around(self) -> None:
        """Ask the nodes who leads now, because one of them is silent; nobody waits for it."""
        now = asyncio.get_running_loop().time()
        if len(self.pools) > 1 and now >= self._look_after:
            self._look_after = now + LOOK_S
            self._begin_discovery(now)

    def _pick(self, pools: list[NodePool]) -> NodePool:
        strategy = self.strategy
        if strategy is Strategy.ROUND_ROBIN:
            self._turn += 1
            return pools[self._turn % len(pools)]
        if strategy is Strategy.NEAREST and self._random.random() >= PROBES:
            return min(pools, key=lambda pool: pool.latency_s)
        if strategy is Strategy.STICKY and self._last in pools:
            return self._last
        self._last = chosen = self._random.choice(pools)
        return chosen

    def take_spares(self) -> list[NodePool]:
        """Take in the members that were named while somebody still answered; the new ones."""
        spares, self._spares = self._spares, ()
        return [self.pools[spare] for spare in spares if spare not in self.pools and self._learn(spare)]

    async def _freshen(self, deadline: Deadline) -> None:
        now = asyncio.get_running_loop().time()
        if len(self.pools) == 1:
            # It may be a Service's name, so it is neither left for the leader nor asked who leads; but who else is
            # there must be known before it falls silent.
            self.leader = next(iter(self.pools))
            if now >= self._believed_until:
                self._begin_discovery(now)
            return
        if self.leader is not None and self.pools[self.leader].rest_s > 0:
            self.leader = None
        if self.leader is not None and now < self._believed_until:
            return
        self._begin_discovery(now)
        if self._discovery is not None and self.leader is None:
            await asyncio.wait((self._discovery,), timeout=max(0.0, deadline.remaining))

    async def look(self) -> Survey | None:
        """Ask all nodes now, or wait for the round that is under way."""
        self._begin_discovery(asyncio.get_running_loop().time())
        if self._discovery is not None:
            await asyncio.wait((self._discovery,))
        return self.survey

    def _begin_discovery(self, now: float) -> None:
        if self._discovery is None and now >= self._discover_after:
            self._discover_after = now + self._discovery_interval_s
            # An old belief is renewed while other calls still follow it.
            self._believed_until = now + self._refresh_s
            self._discovery = asyncio.create_task(self._discover(), name="kvorum client leader discovery")
            self._discovery.add_done_callback(self._discovered)

    def _discovered(self, task: asyncio.Task[None]) -> None:
        self._discovery = None
        if not task.cancelled() and (problem := task.exception()) is not None:
            raise problem

    async def _discover(self) -> None:
        """Ask every node that is not resting; believe the leader of the highest term that was named."""
        resting = [endpoint for endpoint, pool in self.pools.items() if pool.rest_s > 0]
        tasks = {
            endpoint: asyncio.create_task(self._status_or_none(endpoint), name=f"ask {endpoint}")
            for endpoint in self.pools
            if endpoint not in resting or self.pools[endpoint].is_silent
        }
        best: tuple[int, bool] = (-1, False)
        leader: str | None = None
        answers: list[NodeStatus] = []
        try:
            for answered in asyncio.as_completed(tasks.values()):
                status = await answered
                if status is None:
                    continue
                if status.endpoint in self.configured:
                    self.greeted(status)  # it may have joined its cluster only after the connection was opened
                answers.append(status)
                leads = status.role == "leader"
                named = status.endpoint if leads else status.leader_endpoint
                if named and (status.term, leads) > best and not self._rests(named):
                    best, leader = (status.term, leads), named
                # A node that hangs must not hold up the others' answer.
                if best[1] and len(answers) * 2 > len(self.pools):
                    break
            if leader is not None and best[1] and len(self.pools) > 1:
                self.lead_by(leader)
                await self._leave_hung(tasks)
            silent = {endpoint for endpoint in resting if self.pools[endpoint].unreachable}
            silent |= {
                endpoint
                for endpoint, task in tasks.items()
                if task.done() and task.result() is None and self._is_silent(self.pools[endpoint])
            }
            self.survey = Survey(
                at=asyncio.get_running_loop().time(),
                answers=tuple(answers),
                silent=tuple(endpoint for endpoint in self.configured if endpoint in silent),
                complete=len(answers) + len(silent) == len(self.pools),
            )
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)
        if leader is not None and len(self.pools) > 1:
            self.lead_by(leader)
        if told := [status for status in answers if status.members]:
            self._follow(max(told, key=knowledge))

    async def _leave_hung(self, asked: Mapping[str, asyncio.Task[NodeStatus | None]]) -> None:
        """
        Another node leads: have calls go there that wait for nodes which hang.

        A node that is only busy says its status within `LOOK_S`; it keeps its calls.
        """
        silent = {endpoint: task for endpoint, task in asked.items() if self.pools[endpoint].is_silent}
        if silent:
            await asyncio.wait(silent.values(), timeout=LOOK_S)
        for endpoint, task in silent.items():
            if (not task.done() or task.result() is None) and endpoint in self.pools:
                self.pools[endpoint].give_up_silent()

    def _is_silent(self, pool: NodePool) -> bool:
        """Whether a node that did not answer just now is not there; else it was only too slow."""
        return pool.unreachable or asyncio.get_running_loop().time() - pool.heard_at > self._silence_s

    def _rests(self, endpoint: str) -> bool:
        pool = self.pools.get(endpoint)
        return pool is not None and pool.rest_s > 0

    async def _status_or_none(self, endpoint: str) -> NodeStatus | None:
        try:
            return await self._ask_status(endpoint)
        except KvorumError:
            return None

    def abort(self) -> list[asyncio.Future[None]]:
        """End the discovery and every connection; gives what is done when they are gone."""
        ending = [each for pool in self.pools.values() for each in pool.abort()]
        return [*ending, self._discovery] if self._discovery is not None and self._discovery.cancel() else ending
