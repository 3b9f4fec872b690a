"""
Where to send a call: the monitor that gives facts to the core, and carries its choices out.

The monitor asks nodes for their status, keeps one timer, and ends the connections that the core gives up. Every choice
is only a hint: each node takes every call, and forwards what it must. It judges no node itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import math
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client._base import times
from kvorum_client._base.retry import Deadline
from kvorum_client._connections.dialling import Monitor
from kvorum_client._connections.watching import Placement
from kvorum_client._nodes import witnesses
from kvorum_client._nodes.agreement import Agreement
from kvorum_client._nodes.identity import Identity
from kvorum_client._nodes.topology import Topology, Use
from kvorum_client.errors import CertificateRefusedError, KvorumError, UnavailableError
from kvorum_client.results import node_status
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Sequence
    from random import Random

    from kvorum_client._connections.connection import Connection
    from kvorum_client._connections.pool import NodePool
    from kvorum_client._connections.watching import WatchConnection
    from kvorum_client._nodes.address import Address
    from kvorum_client._nodes.survey import Survey
    from kvorum_client.results import NodeStatus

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


class SeveralClustersError(UnavailableError):
    """The given addresses lead to different clusters. No further attempt can help until an operator acts."""


class _Quorum(NamedTuple):
    """The leader and its witnesses, each with its mark."""

    leader: NodePool
    witnesses: tuple[tuple[NodePool, bytes], ...]
    marks: bytes


class LeaderTracker:
    """Chooses the node for each attempt. One per client."""

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        new_pool: Callable[[Address, Monitor], NodePool],
        ask_status: Callable[[str], Awaitable[NodeStatus]],
        random: Random,
        refresh_s: float,
        discovery_interval_s: float,
        silence_s: float,
        strategy: Strategy = Strategy.LEADER,
        on_leader: Callable[[str], None] | None = None,
    ) -> None:
        self._new_pool = new_pool
        self._monitor = Monitor(self.greeted, self.look_around, self.reconsider, self.note_history)
        self._ask_status = ask_status
        self._random = random
        self.strategy = strategy
        self._turn = 0
        self._last: NodePool | None = None
        self._on_leader = on_leader
        self._announced: str | None = None
        self._silence_s = silence_s
        """As long may a node take to answer a call; one that was heard later than that is there, if slow."""
        self.configured: tuple[str, ...] = tuple(dict.fromkeys(endpoint.strip() for endpoint in endpoints))
        spread = strategy != Strategy.LEADER
        self.topology = Topology(
            self.configured, random, refresh_s=refresh_s, interval_s=discovery_interval_s, spread=spread
        )
        self.pools = {name: new_pool(address, self._monitor) for name, address in self.topology.addresses.items()}
        self.cluster_version: int | None = None
        """As a node of the cluster told it last; None before any has answered."""
        self.history = ""
        """The point of the store's history that a node has named last."""
        self.placements = {at_leader: Placement(random) for at_leader in (False, True)}
        """The connections of watches, by whether the watches want the leader."""
        self._identity = Identity()
        self._agreement = Agreement(self.configured)
        self.holds_calls = False
        """Whether calls for data must pass `await_agreement`."""
        self._agreement_known = asyncio.Event()
        """Clear while calls are held, and further answers may change that."""
        self.leader: str | None = None
        """The core's target. This and the next three are its latest choices, kept for the calls of any thread."""
        self._target: NodePool | None = None
        self._tiers = [[*self.pools.values()]]
        self._believed_until = 0.0
        self.quorum: _Quorum | None = None
        """Whom a blocking caller can ask at once; None until `seek_witnesses`."""
        self._wants_witnesses = self._dials_witnesses = False
        self._at_leader: NodePool | None = None
        """The target, while it leads."""
        self._questions: dict[str, asyncio.Task[None]] = {}
        self._timer: asyncio.Handle | None = None
        self._due = math.inf
        """When the timer fires. The timer cannot say: for a time that has come, uvloop gives a plain handle."""
        self._is_calm = False
        """Whether the last choices were made in calm, and no fact has come since."""
        self._decided = asyncio.Event()
        """Clear while calls that want the leader had better wait for the round."""
        self._closed = False

    # --- facts ----------------------------------------------------------------------------------------------------

    def greeted(self, status: NodeStatus) -> str:
        """Take in what a node says of itself; gives why it must not be used, if so."""
        now = asyncio.get_running_loop().time()
        if status.endpoint in self.configured:
            was_divided = bool(self._agreement.objection)
            self._agreement.heard(status, now)
            self._follow_given([*self._agreement.claims.values()] if was_divided else [status], now)
        elif objection := self._identity.objection(status):
            return objection
        else:
            self._take_in(status, now)
        self.reconsider()
        return ""

    def _unanswered(self, pool: NodePool, *, has_dialled: bool) -> None:
        """A question has failed. Only a dial shows that no node is there: an old connection may just be dead."""
        if self.holds_calls and pool.address.given:
            pool.hang_up()  # its node has to say again where it belongs
        if has_dialled:
            was_divided = bool(self._agreement.objection)
            self._agreement.failed(pool.endpoint)
            claims = [*self._agreement.claims.values()] if was_divided else []
            self._follow_given(claims, asyncio.get_running_loop().time())

    def _follow_given(self, statuses: list[NodeStatus], now: float) -> None:
        """Take in what was said at given addresses, unless they lead to different clusters."""
        self._hold_calls(now)
        for status in () if self._agreement.objection else statuses:
            if self._identity.learn(status):
                # Another cluster answers there: every discovered node has to show again where it belongs.
                self.topology.replaced()
                for pool in self.pools.values():
                    if not pool.address.given:
                        pool.hang_up()
            self._take_in(status, now)

    def _take_in(self, status: NodeStatus, now: float) -> None:
        self.cluster_version = status.cluster_version
        self.topology.told(status, now)

    def _hold_calls(self, now: float) -> None:
        """Close or open the way for calls. Those in other threads take the event loop while it is closed."""
        until = self._agreement.holds_until
        self.holds_calls = now < until and not self._closed
        if self.holds_calls:
            self._believed_until = -math.inf
            self._wake_by(until)
        if self.holds_calls and self._agreement.awaited:
            self._agreement_known.clear()
        else:
            self._agreement_known.set()

    def note_history(self, point: str | None) -> None:
        """Keep the latest point, not the highest: after a revert, a greeting comes before any version is read."""
        self.history = point or ""

    def lead_by(self, endpoint: str) -> None:
        """A refusal names the leader, perhaps at an endpoint that was not configured."""
        if not self._learn(endpoint):
            return
        address, now = self.pools[endpoint].address, asyncio.get_running_loop().time()
        address.needed(now)
        address.end_shun(now)
        if self.topology.hinted(endpoint, now):
            self._step()

    def doubt(self, endpoint: str) -> None:
        """A call or a watch was refused or lost at this endpoint."""
        if self.topology.refused(endpoint):
            self._step()

    def refused_login(self, endpoint: str, *, is_anonymous: bool) -> bool:
        """A node knew no user at this endpoint; whether the next attempt goes elsewhere."""
        leaves = self.topology.refused_login(endpoint, asyncio.get_running_loop().time(), is_anonymous=is_anonymous)
        if leaves:
            self._step()
        return leaves

    def seek_witnesses(self, *, may_dial: bool = False) -> None:
        """A blocking caller has made the leader's round, although witnesses could have spared it."""
        self._wants_witnesses, self._dials_witnesses = True, may_dial
        self._step()

    def dismiss(self, witness: NodePool, *, has_new_mark: bool) -> None:
        """A witness has failed. A new mark tells of an election, so all nodes are asked."""
        witness.address.dismissed_at = now = asyncio.get_running_loop().time()
        if has_new_mark:
            self.topology.look(now, troubled=False)
        self._step()

    def look_around(self) -> None:
        """Ask the nodes what is wrong, because one of them is silent; nobody waits for it."""
        if self.topology.look(asyncio.get_running_loop().time(), troubled=True):
            self.reconsider()

    def note_busy(self, until: float) -> None:
        """The cluster is overloaded: its silence is excused until this time."""
        self.topology.overloaded(until)

    def keep_up(self) -> None:
        """Ask who leads and who the members are, if the last answer is old; nobody waits for it."""
        now = asyncio.get_running_loop().time()
        if now >= self._believed_until and self.topology.keep_up(self._gather()):
            self._step()

    def keep_probing(self) -> None:
        """A watch waits, and cannot tell a node that hangs from one without news."""
        self._wake_by(asyncio.get_running_loop().time() + times.LIVELY_PROBE_S)

    def reconsider(self) -> None:
        """Have the core choose again in a moment, because a fact has changed."""
        self._is_calm = False
        self._wake_by(asyncio.get_running_loop().time())

    # --- choosing -------------------------------------------------------------------------------------------------

    def known_leader(self, deadline: Deadline) -> NodePool | None:
        """The leader, if there is no doubt about it: what `choose` gives then, without its cost."""
        now, pool = deadline.loop.time(), self._target
        if pool is None or now >= self._believed_until or now >= deadline.at:
            return None
        return pool if pool.address.rest_until <= now else None

    def ready(self, now: float, *, prefer_leader: bool) -> NodePool | None:
        """What `choose` would give, if that needs no asking and has an idle line. Any thread may call this."""
        if now >= self._believed_until:
            return None
        if prefer_leader:
            pool = self._target
            return pool if pool is not None and pool.address.rest_until <= now else None
        turn, rested = self._turn, [pool for pool in self._tiers[0] if pool.address.rest_until <= now]
        if rested and (pool := self._pick(rested)).lines.idle:
            return pool
        self._turn = turn
        return None

    async def choose(self, avoid: Collection[str], deadline: Deadline, *, prefer_leader: bool) -> NodePool:
        """
        Pick the node for the next attempt: the leader if wanted and known, else one of the best others.

        It may take time to find out who leads, but not more than the deadline leaves.
        """
        self._catch_up()
        self.keep_up()  # to know all nodes, also when those that it was given are gone
        if prefer_leader:
            await self._await_target(deadline)
            if self.leader is not None and self.leader not in avoid:
                return self.pools[self.leader]
        return self._pick(self._untried(avoid) or self._tiers[0])

    async def await_agreement(self, deadline: Deadline) -> None:
        """Wait for the answers that show whether the given addresses lead to one cluster. Raises if they do not."""
        if self._agreement.objection and self._agreement_known.is_set():
            self._agreement.ask_again()
            self._step()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, deadline.remaining)):
                await self._agreement_known.wait()
        if objection := self._agreement.objection:
            raise SeveralClustersError(objection)
        if self.holds_calls and deadline.remaining <= 0:
            text = f"it is not known yet which cluster answers at {', '.join(sorted(self._agreement.awaited))}"
            raise UnavailableError(text)

    async def _await_target(self, deadline: Deadline) -> None:
        if not self._decided.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, deadline.remaining)):
                    await self._decided.wait()

    def _untried(self, avoid: Collection[str]) -> list[NodePool]:
        """The best pools but for these."""
        return next(filter(None, ([pool for pool in tier if pool.endpoint not in avoid] for tier in self._tiers)), [])

    def _pick(self, pools: list[NodePool]) -> NodePool:
        strategy = self.strategy
        if strategy is Strategy.ROUND_ROBIN:
            self._turn += 1
            return pools[self._turn % len(pools)]
        if strategy is Strategy.NEAREST and self._random.random() >= PROBES:
            return min(pools, key=lambda pool: pool.address.latency_s)
        if strategy is Strategy.STICKY and self._last in pools:
            return self._last
        self._last = chosen = self._random.choice(pools)
        return chosen

    def all_tried(self, avoid: Collection[str]) -> bool:
        """Whether no node is left but these. If so, the other members are asked, for the attempts after the pause."""
        self._catch_up()
        if self._untried(avoid):
            return False
        reached = [endpoint for endpoint, pool in self.pools.items() if pool.has_reached]
        now = asyncio.get_running_loop().time()
        spares = self.topology.spares(now, reached)
        self.take_spares(spares)
        for endpoint in self.pools.keys() & spares:
            self.pools[endpoint].address.end_shun(now)
        self.reconsider()
        return True

    def shares_cluster(self, other: LeaderTracker) -> bool:
        """Whether both have last heard of the same cluster."""
        return self._identity.cluster_id is not None and self._identity.cluster_id == other._identity.cluster_id

    def take_from(self, other: LeaderTracker) -> None:
        """Know the members that a tracker on another loop knows: the given addresses may be gone."""
        self._identity = copy.copy(other._identity)
        self.take_spares([*other.topology.members.values()])

    def take_spares(self, endpoints: Collection[str]) -> None:
        """Take in addresses of members. A call goes to such an address only after a node has answered there."""
        for endpoint in endpoints:
            if self._learn(endpoint):
                self.pools[endpoint].address.needed(asyncio.get_running_loop().time())

    def _learn(self, endpoint: str) -> bool:
        """Have a pool for an endpoint, perhaps a new one; False if there cannot be one."""
        if endpoint not in self.pools and len(self.pools) < len(self.configured) + LEARNED_ENDPOINTS_MAX:
            with contextlib.suppress(ValueError):
                split_endpoint(endpoint)
                self.pools[endpoint] = self._new_pool(self.topology.discovered(endpoint), self._monitor)
        return endpoint in self.pools

    # --- carrying choices out ---------------------------------------------------------------------------------------

    def _gather(self) -> float:
        """Tell the core what calls have noted, and when each connection was heard. Gives the time."""
        now = asyncio.get_running_loop().time()
        self.topology.catch_up(now)
        for endpoint, pool in self.pools.items():
            for connection in pool.all_connections:
                if connection.greeted:
                    self.topology.heard(endpoint, connection.node_id, connection.heard_at)
        return now

    def _catch_up(self) -> None:
        """Take a step that is due, before a call acts on the last one."""
        if self._due <= asyncio.get_running_loop().time():
            self._step(is_timed=True)

    def _step(self, *, is_timed: bool = False) -> None:
        """Give the core the latest facts, and do what it chooses. A watch's reply only puts off the next probe."""
        if self._timer is not None:
            self.topology.lateness.note(self._due, asyncio.get_running_loop().time())
            self._timer.cancel()
            self._timer, self._due = None, math.inf
        if self._closed:
            return
        now = self._gather()
        watches = [watch for pool in self.pools.values() for watch in pool.watches if watch.is_watched]
        watched = {watch.node_id for watch in watches if watch.node_id is not None}
        self._is_calm &= is_timed
        if self._is_calm and (due := self.topology.calm_until(now, watched)) > now:
            self._wake_by(due)
        else:
            self._choose(now, watches, watched)

    def _choose(self, now: float, watches: list[WatchConnection], watched: set[int]) -> None:
        topology = self.topology
        self.take_spares(topology.wanted(now, watched - self._probe(watches, now)))
        for endpoint in topology.questions(now, watched, self._agreement.awaited if self.holds_calls else ()):
            self._questions[endpoint] = asyncio.create_task(self._ask(endpoint), name=f"kvorum client asks {endpoint}")
        self._publish(now)
        if self._wants_witnesses:
            self._choose_witnesses(now)
        self._close_left_behind(now)
        for pool in self.pools.values():
            self._leave(pool, now)
        self._is_calm = topology.calm_until(now, watched) > now
        self._wake_by(topology.wake_at(now, watched))
        self._announce()

    def _probe(self, watches: list[WatchConnection], now: float) -> set[int]:
        """Send the probes that are due on the shared connections of watches; gives the nodes that have one."""
        shared = {each.node_id: each for each in watches if each.node_id is not None}
        for node_id in self.topology.probes(now, shared):
            shared[node_id].greet().add_done_callback(partial(self._probed, shared[node_id]))
        return {*shared}

    def _probed(self, connection: WatchConnection, reply: asyncio.Future[Any]) -> None:
        if reply.exception() is None and reply.result().success and not connection.closed.done():
            status, now = node_status(connection.endpoint, reply.result()), asyncio.get_running_loop().time()
            if not self._identity.objection(status):
                self.note_history(reply.result().history)
                self.topology.probe_told(status, now)
                self.reconsider()

    def _publish(self, now: float) -> None:
        topology = self.topology
        topology.decide(now)
        self._hold_calls(now)
        self.leader, self._believed_until = topology.target, -math.inf if self.holds_calls else topology.trusted_until
        self._target = self.pools.get(self.leader or "")
        for endpoint in topology.needless(now):
            if endpoint not in self._questions and self.pools[endpoint].forget():
                del self.pools[endpoint], topology.addresses[endpoint]
        self._tiers = [[self.pools[endpoint] for endpoint in tier] for tier in topology.tiers(now)]
        if self.leader is None and topology.awaits_answers(now):
            self._decided.clear()
        else:
            self._decided.set()

    def _choose_witnesses(self, now: float) -> None:
        choice = witnesses.choose(self.topology, now)
        self._dial_for_witnesses(choice.wanted)
        chosen = tuple((self.pools[endpoint], mark.encode()) for endpoint, mark in choice.marks.items())
        marks = b"".join(mark for _, mark in chosen)
        self.quorum = _Quorum(self._target, chosen, marks) if self._target is not None and chosen else None

    def _dial_for_witnesses(self, endpoints: list[str]) -> None:
        """If the target has no spare room, the other nodes behind its balancer are not worth a handshake."""
        if self._dials_witnesses and self._target is not None and self._target.address.has_spare_room:
            for endpoint in endpoints:
                if endpoint not in self.pools and self._learn(endpoint):
                    self.pools[endpoint].address.gives_way = True

    def _close_left_behind(self, now: float) -> None:
        """When the calls move to the leader, each other address keeps one connection. A shunned address keeps none."""
        former, self._at_leader = self._at_leader, self._target if self.topology.leads else None
        have_moved = self._at_leader not in {None, former} and self.strategy is Strategy.LEADER
        for pool in self.pools.values():
            if now < pool.address.shunned_until:
                pool.release(pool.all_connections)
            elif have_moved and pool is not self._target:
                pool.shrink()

    def _announce(self) -> None:
        if self.topology.leads and self.leader and self.leader != self._announced and len(self.pools) > 1:
            self._announced = self.leader
            if self._on_leader is not None:
                self._on_leader(self.leader)

    def _leave(self, pool: NodePool, now: float) -> None:
        """Have the calls, watches and dials go elsewhere that the core gives up."""
        topology = self.topology
        leaves = partial(topology.leaves, pool.endpoint, now=now)
        if topology.leaves_dials(pool.endpoint, pool.redials, now):
            pool.leave_dials(now)
        for watch in pool.watches:
            misplaced = watch.placed_for is not None and topology.misses_leader(watch.placed_for, watch.node_id)
            if misplaced or leaves(watch.node_id, Use.WATCH):
                watch.abort()
        for connection in pool.asked:
            if leaves(connection.node_id, _use_of(connection)):
                if connection.node_id != pool.address.node_id:  # other connections lead to another node
                    connection.retire()
                if connection.in_flight:
                    connection.give_up()

    def _wake_by(self, due: float) -> None:
        if not self._closed and due < self._due:
            if self._timer is not None:
                self._timer.cancel()
            loop = asyncio.get_running_loop()
            self._due = max(due, loop.time())
            self._timer = loop.call_at(self._due, partial(self._step, is_timed=True))

    async def _ask(self, endpoint: str) -> None:
        answered, pool = False, self.pools[endpoint]
        has_dialled = not pool.connections
        try:
            await self._hear_status(pool)
            answered = True
        except KvorumError:
            self._unanswered(pool, has_dialled=has_dialled)
        finally:
            del self._questions[endpoint]
            self.topology.ended(endpoint, asyncio.get_running_loop().time(), answered=answered)
            self.reconsider()

    async def _hear_status(self, pool: NodePool) -> None:
        """The greeting of a new connection is an answer too."""
        if pool.connections:
            await pool.settle()
        elif await pool.open(Deadline(times.QUESTION_S)) or await pool.await_greeting():
            return
        self.greeted(await self._ask_status(pool.endpoint))
        pool.address.replies -= 1  # this call was not the program's

    def abort(self) -> list[asyncio.Future[None]]:
        """End the questions and every connection; gives what is done when they are gone."""
        self._closed, self.holds_calls = True, False
        self._decided.set()
        self._agreement_known.set()
        if self._timer is not None:
            self._timer.cancel()
        ending = [each for pool in self.pools.values() for each in pool.abort()]
        ending += [each for placement in self.placements.values() for each in placement.abort()]
        return [*ending, *(task for task in self._questions.values() if task.cancel())]

    # --- why calls fail ---------------------------------------------------------------------------------------------

    @property
    def heard_at(self) -> float:
        """When any node answered last, on the loop's clock."""
        return max(pool.address.answered_at for pool in self.pools.values())

    def cause(self, problem: KvorumError | None) -> KvorumError | None:
        """The error of a last attempt. If that reached no node, a refused certificate elsewhere says more."""
        if problem is not None and (problem.code is not None or type(problem) is not UnavailableError):
            return problem
        pool = next((pool for pool in self.pools.values() if pool.address.refusal), None)
        if pool is None or any(each.connections for each in self.pools.values()):
            return problem
        return CertificateRefusedError(str(pool.address.refusal), endpoint=pool.endpoint)

    async def look(self) -> Survey | None:
        """Ask all nodes now, and wait for them."""
        self.topology.look(asyncio.get_running_loop().time(), troubled=False)
        self._step()
        if self._questions:
            await asyncio.wait(self._questions.values())
        return self.survey

    @property
    def survey(self) -> Survey | None:
        """What all nodes said when they were asked last; None before that."""
        return self.topology.survey(self._gather(), self._silence_s)


def _use_of(connection: Connection) -> Use:
    if not connection.is_silent:
        return Use.CALLS
    return Use.UPLOAD if connection.is_uploading else Use.SILENT_CALLS
