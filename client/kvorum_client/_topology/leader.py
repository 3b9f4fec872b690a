"""
Where to send a call: the nodes a client knows, and which of them it believes to lead.

Belief comes from getStatus, refreshed when a call finds it wrong or after a while. It is only a hint: every node takes
every call and forwards what it must.

The members are followed as well, so that a client finds the cluster when all nodes it was given have been replaced, one
after the other. `identity` says which of them are really of its cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from kvorum_client._connections.connection import LOOK_S
from kvorum_client._topology.identity import Identity
from kvorum_client._topology.survey import Survey, knowledge
from kvorum_client.errors import CertificateRefusedError, KvorumError, UnavailableError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
    from random import Random

    from kvorum_client._base.retry import Deadline
    from kvorum_client._connections.pool import NodePool
    from kvorum_client.results import NodeStatus

LEARNED_ENDPOINTS_MAX: Final = 16
"""Endpoints taken over from hints and member lists; members come and go, so the list must not grow for ever."""


PROBE_S: Final = 1.0
"""So often a node is asked for its status, if watches wait there and nothing else is heard of it."""

DEPOSED_S: Final = 0.2
"""Time that a silent leader has for its status once another one leads. Any other node has a status call's time."""

ASK_AGAIN_S: Final = 0.025
ASK_AGAIN_SHARE: Final = 0.125
"""Waiting for an election, a round asks again after `ASK_AGAIN_S`, or after this share of the time without a leader."""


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
        self._latest: str | None = None
        """The leader that was believed last, also if it is in doubt now."""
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
        self._found = asyncio.Event()
        """Set when the round under way has found a leader, or has ended."""
        self._sought_since: float | None = None
        """When the first of the rounds began that have found no leader."""
        self._probe_timer: asyncio.TimerHandle | None = None
        self._probes: dict[str, asyncio.Task[None]] = {}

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
        if endpoint != self._latest:
            self._latest = endpoint
            if self._on_leader is not None:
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
        if prefer_leader:  # a dial to a machine that is gone would outlast the election
            rested = [pool for pool in rested if not pool.has_failed] or rested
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

    def cause(self, problem: KvorumError | None) -> KvorumError | None:
        """The error of a last attempt. If that reached no node, a refused certificate elsewhere says more."""
        if problem is not None and (problem.code is not None or type(problem) is not UnavailableError):
            return problem
        pool = self._refusing()
        if pool is None or any(each.connections for each in self.pools.values()):
            return problem
        return CertificateRefusedError(str(pool.refusal), endpoint=pool.endpoint)

    def _refusing(self) -> NodePool | None:
        return next((pool for pool in self.pools.values() if pool.refusal), None)

    def keep_up(self) -> None:
        """Ask who the members are if the last answer is old; nobody waits for it."""
        now = asyncio.get_running_loop().time()
        if now >= self._believed_until:
            self._begin_discovery(now)

    def look_around(self) -> None:
        """Ask the nodes who leads now, because one of them is silent; nobody waits for it."""
        now = asyncio.get_running_loop().time()
        if len(self.pools) > 1 and now >= self._look_after and self._discovery is None:
            self._look_after = now + LOOK_S
            self._begin_discovery(now)

    def keep_probing(self) -> None:
        """A watch waits, and cannot tell a node that hangs from one without news. One timer serves all watches."""
        if self._probe_timer is None and len(self.pools) > 1:
            self._probe_timer = asyncio.get_running_loop().call_later(PROBE_S, self._begin_probes)

    def _begin_probes(self) -> None:
        self._probe_timer = None
        for endpoint, pool in self.pools.items():
            if pool.watches:
                self.keep_probing()
                if pool.is_silent and endpoint not in self._probes:
                    self._probes[endpoint] = asyncio.create_task(self._probe(endpoint), name=f"probe {endpoint}")

    async def _probe(self, endpoint: str) -> None:
        try:
            if await self._status_or_none(endpoint) is None:
                self.look_around()
        finally:
            del self._probes[endpoint]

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
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, deadline.remaining)):
                    await self._found.wait()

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
            self._found.clear()
            self._discovery = asyncio.create_task(self._discover(), name="kvorum client leader discovery")
            self._discovery.add_done_callback(self._discovered)

    def _discovered(self, task: asyncio.Task[None]) -> None:
        self._discovery = None
        self._found.set()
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
        begun, believed = asyncio.get_running_loop().time(), self._latest
        if self._sought_since is None:
            self._sought_since = begun
        try:
            answers = await self._answers(tasks, self._sought_since)
            leader, leads = self._named(answers)
            if leads:
                self._sought_since = None
            if leader is not None and len(self.pools) > 1:
                self.lead_by(leader)
                self._found.set()
                if leads:
                    await self._leave_hung(tasks, None if believed == leader else believed, begun)
            content_s = min(map(self._content_s, answers), default=0.0)
            self._look_after = max(self._look_after, asyncio.get_running_loop().time() + content_s)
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
                refusal=refusing.refusal if (refusing := self._refusing()) else None,
            )
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)
        if told := [status for status in answers if status.members]:
            self._follow(max(told, key=knowledge))

    async def _answers(self, tasks: dict[str, asyncio.Task[NodeStatus | None]], since: float) -> list[NodeStatus]:
        """
        Wait until a majority has answered and one of them leads, or until every node has answered or failed.

        While a node keeps the round waiting, the others may elect a leader. So those that answered are asked again.
        """
        loop = asyncio.get_running_loop()
        answers: dict[str, NodeStatus] = {}
        unheard, again_at = {*tasks}, math.inf
        while unheard and not (len(answers) * 2 > len(self.pools) and self._named(answers.values())[1]):
            under_way = [task for task in tasks.values() if not task.done()]
            await asyncio.wait(under_way, timeout=min(again_at - loop.time(), 60), return_when=asyncio.FIRST_COMPLETED)
            now = loop.time()
            for endpoint, task in tasks.items():
                if not task.done():
                    continue
                unheard.discard(endpoint)
                if (status := task.result()) is not None and status is not answers.get(endpoint):
                    if endpoint in self.configured:
                        self.greeted(status)  # it may have joined its cluster only after the connection was opened
                    answers[endpoint] = status
                    pause_s = max(ASK_AGAIN_S, (now - since) * ASK_AGAIN_SHARE, self._content_s(status))
                    again_at = min(again_at, now + pause_s)
            if now >= again_at:
                again_at = math.inf
                for endpoint in answers:
                    if tasks[endpoint].done() and not self._named(answers.values())[1]:
                        tasks[endpoint] = asyncio.create_task(self._status_or_none(endpoint), name=f"ask {endpoint}")
        return [*answers.values()]

    def _content_s(self, status: NodeStatus) -> float:
        """How long a node that still hears our leader will not want another one. A busy leader causes few questions."""
        heard = [member.last_contact_ms for member in status.members if member.kv_endpoint == self.leader]
        return LOOK_S - heard[0] / 1000 if heard and heard[0] is not None else 0.0

    def _named(self, answers: Iterable[NodeStatus]) -> tuple[str | None, bool]:
        """The leader of the highest term, and whether it says so itself."""
        best, leader = (-1, False), None
        for status in answers:
            leads = status.role == "leader"
            named = status.endpoint if leads else status.leader_endpoint
            if named and (status.term, leads) > best and not self._rests(named):
                best, leader = (status.term, leads), named
        return leader, best[1]

    async def _leave_hung(
        self, asked: Mapping[str, asyncio.Task[NodeStatus | None]], deposed: str | None, begun: float
    ) -> None:
        """
        Another node leads: have calls and watches go there that wait for nodes which hang.

        A node that is only busy says its status in time; it keeps its calls.
        """
        loop = asyncio.get_running_loop()
        silent = [endpoint for endpoint in asked if endpoint != self.leader and self.pools[endpoint].is_silent]
        for endpoint in sorted(silent, key=lambda endpoint: endpoint != deposed):
            task = asked[endpoint]
            await asyncio.wait((task,), timeout=begun + DEPOSED_S - loop.time() if endpoint == deposed else None)
            if not task.done() or task.result() is None:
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
        if self._probe_timer is not None:
            self._probe_timer.cancel()
        ending = [each for pool in self.pools.values() for each in pool.abort()]
        return [*ending, *(task for task in (self._discovery, *self._probes.values()) if task and task.cancel())]
