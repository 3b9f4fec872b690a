"""
Which node gets a call, which nodes are asked for their status, and which are left. Pure: facts go in, choices come out.

An *address* is what the client dials. A *node* is what answers there, and is known by its id. The address of a Service
or a load balancer leads to any node. So a status is kept for its node, and a failed dial for its address.

A *question* asks one address for a status. A *round* asks all addresses. A *probe* asks one node at which watches wait.
Times are seconds on the loop's clock. What concerns one address alone is in `address`.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from kvorum_client._base import times
from kvorum_client._nodes.address import REDIALS_MAX, Address, Lateness
from kvorum_client._nodes.survey import Survey, knowledge

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator
    from random import Random

    from kvorum_client.results import NodeStatus

WORK_CALLS: Final = 6
"""A program is at work for `REFRESH_S` after it has made so many calls, or heard of two changes, within that time."""

ASK_AGAIN_SHARE: Final = 0.125
"""Waiting for an election, a round asks again after this share of the time without a leader."""


class Fault(Enum):
    """Why a node should not be used."""

    SILENT = auto()
    ASIDE = auto()
    LEADERLESS = auto()
    REPLACED = auto()
    """Another node has a leader of a later term."""
    CUT_OFF = auto()
    """A follower and its leader don't hear each other, or a leader hears no majority."""
    LAGGING = auto()


class Use(Enum):
    """What a connection does."""

    CALLS = auto()
    """Nothing, or calls that are being answered."""
    SILENT_CALLS = auto()
    UPLOAD = auto()
    """A large request that may still be on its way, so that its silence says nothing."""
    WATCH = auto()
    DIAL = auto()


@dataclass(slots=True)
class Node:
    """What the client knows of one node, through whichever address."""

    status: NodeStatus
    status_at: float
    heard_at: float = -math.inf
    unheard_since: float = math.inf
    owed: int = 0
    """An index that was committed at `owed_at`, and that the node is expected to apply."""
    owed_at: float = -math.inf
    behind: bool = False
    recheck_at: float = math.inf
    """When to probe it early: after an election, or because a round waits for it or has found it behind."""
    probed_at: float = -math.inf
    lively_until: float = -math.inf


class Topology:
    """
    One client's view of its cluster.

    Args:
        given: The addresses that the client was given.
        refresh_s: Time between rounds while all is well.
        interval_s: Least time between rounds.
        spread: Whether reads go to all members, so that their addresses are needed from the start.
    """

    def __init__(
        self, given: Collection[str], random: Random, *, refresh_s: float, interval_s: float, spread: bool = False
    ) -> None:
        self.refresh_s, self.interval_s, self._spread = refresh_s, interval_s, spread
        self.random, self.lateness = random, Lateness()
        self.addresses = {each: Address(each, True, random, self.lateness, has_rivals=len(given) > 1) for each in given}
        self.nodes: dict[int | None, Node] = {}
        """By their ids. None stands for a node that has not greeted, and has no entry."""
        self.members: dict[int, str] = {}
        """The own address of each member. It may not be reachable from here."""
        self.target: str | None = None
        """The address for calls that want the leader: the leader's, or else that of a node which forwards to it."""
        self.leads = False
        """Whether the target is believed to be the leader itself."""
        self.wants_leader = False
        """Whether a watch or the cache has asked for the leader itself. No other node can forward a watch."""
        self._usual_s = 0.0
        """How long the fastest address takes to answer. A distant client must wait that much longer for every node."""
        self._excuse_s = 0.0
        """The longest excuse of any address."""
        self._term = 0
        """The latest in which a leader has said that it leads."""
        self._elected_at = -math.inf
        """When a node last told of a term that was new to the client."""
        self._hint: str | None = None
        self._hinted_at = self._round_at = -math.inf
        self._troubled = False
        """Whether the latest round began because something had gone wrong."""
        self._settled = False
        """Whether the target is as good as it can be."""
        self._sought_since = math.inf
        self._works_until = self._changed_at = self._counted_at = -math.inf
        self._calls = 0
        """How many were answered since `_counted_at`."""
        self._spared_at = -math.inf
        """When an idle program last went without a round."""
        self._busy_until = -math.inf
        """Until then, overload explains a silence. A round would only add questions and handshakes to the load."""
        self._members_at = math.inf
        """When the list of members has grown old."""
        self._names_nodes = len(given) > 1
        """Whether the given addresses are those of nodes. The one address of a Service follows the members itself."""
        self._wants_members = False
        """Whether an idle program has made a call since the last status."""

    # --- facts ------------------------------------------------------------------------------------------------------

    def told(self, status: NodeStatus, now: float) -> None:
        """A node of the cluster has said its status, as a greeting or as an answer."""
        address = self.addresses[status.endpoint]
        address.node_id, address.doubted, address.answered_at = status.node_id, False, now
        address.failures, address.rest_until = 0, 0.0
        self.probe_told(status, now)

    def probe_told(self, status: NodeStatus, now: float) -> None:
        """A node has said its status on a connection of watches. The calls to that address may reach another node."""
        self._note_election(status.term, now)
        node = self.nodes.setdefault(status.node_id, Node(status, now))
        node.status, node.status_at, node.recheck_at = status, now, math.inf
        node.behind = status.applied_index < node.owed and now >= node.owed_at + times.LAG_S
        self.heard(status.endpoint, status.node_id, now)
        if status.members and knowledge(status) >= max(knowledge(each) for each in self._statuses(now)):
            self._set_members({member.node_id: member.kv_endpoint for member in status.members})
        self._members_at, self._wants_members = now + times.REFRESH_S, False
        if status.role == "leader" and status.term > self._term:
            if self._term:  # what the others said during the election must not count against them
                self._begin_round(now, troubled=True)
            self._term, node.unheard_since = status.term, math.inf
        self._note_debts(now)

    def _set_members(self, members: dict[int, str]) -> None:
        self.members = members
        for endpoint, address in self.addresses.items():
            only = (node_id for node_id, own in members.items() if own == endpoint or len(members) == 1)
            address.only_node = next(only, None)
            self._names_nodes |= address.given and endpoint in members.values()

    def discovered(self, endpoint: str) -> Address:
        """A node has named a new address."""
        self.addresses[endpoint] = Address(endpoint, False, self.random, self.lateness)
        self._set_members(self.members)
        return self.addresses[endpoint]

    def _note_election(self, term: int, now: float) -> None:
        if term > max((node.status.term for node in self.nodes.values()), default=term):
            self._elected_at = now
            for node in self.nodes.values():
                node.recheck_at = now

    def _note_debts(self, now: float) -> None:
        """Have the nodes that have just spoken owe the highest index that is known to be committed."""
        committed = max(status.commit_index for status in self._statuses(now))
        for node in self.nodes.values():
            if now < node.status_at + times.STATUS_OVERDUE_S and node.owed <= node.status.applied_index < committed:
                node.owed, node.owed_at = committed, now
                if now < self._round_at + times.STATUS_OVERDUE_S:
                    node.recheck_at = now + times.LIVELY_PROBE_S

    def heard(self, endpoint: str, node_id: int | None, at: float) -> None:
        """Bytes came through an address at this time, from this node if that is known."""
        address = self.addresses[endpoint]
        ends: list[Address | Node] = [address, self.nodes.get(node_id) or address]
        for each in ends:
            each.heard_at = max(each.heard_at, at)
            if at >= each.unheard_since:
                each.unheard_since = math.inf

    def ended(self, endpoint: str, now: float, *, answered: bool) -> None:
        """A question has ended."""
        address = self.addresses[endpoint]
        address.asking, address.answers, address.ended_at = False, answered, now
        if answered:
            address.took_s = min(now - address.asked_at, times.MOVE_CALLS_S)
            self._usual_s = min(each.took_s for each in self.addresses.values() if each.answers)
        if self._hint == endpoint and address.asked_at >= self._hinted_at:
            self._hint = None

    def refused(self, endpoint: str) -> bool:
        """A call or a watch was refused or lost at an address; whether that is news. Many calls fail together."""
        address = self.addresses.get(endpoint)
        if address is None or (address.doubted and self._hint != endpoint):
            return False
        address.doubted, self._hint = True, None if self._hint == endpoint else self._hint
        return True

    def refused_login(self, endpoint: str, now: float, *, is_anonymous: bool) -> bool:
        """A node knew no user here; whether to return to the given addresses, where a tunnel may add the login."""
        address = self.addresses.get(endpoint)
        may_be_tunnels = self._may_add_login(is_anonymous=is_anonymous)
        if address is None or not may_be_tunnels:
            return False
        if address.given:
            self._limit_shuns(now)
            return False
        if is_anonymous and not self._is_served_directly():  # no renewed credentials can change the answer
            address.shunned_until = math.inf
        elif may_be_tunnels & {*self._usable(now)}:
            address.shun(now)
        return now < address.shunned_until

    def _may_add_login(self, *, is_anonymous: bool) -> set[str]:
        """The given addresses at which the program may have more rights than at the members' own addresses."""
        given = {name for name, each in self.addresses.items() if each.given} - {*self.members.values()}
        return {name for name in given if not (is_anonymous and self.addresses[name].adds_no_login)}

    def _is_served_directly(self) -> bool:
        """Whether the program has shown that it can work without a tunnel's login."""
        return any(address.has_served and not address.given for address in self.addresses.values())

    def _limit_shuns(self, now: float) -> None:
        """A given address refuses the login too, so the other addresses may have been no worse."""
        for address in self.addresses.values():
            if address.shunned_until == math.inf:
                address.shunned_until = now + times.SHUN.first_s

    def hinted(self, endpoint: str, now: float) -> bool:
        """A refusal has named the leader, which counts until that address is asked; whether it is news."""
        is_news, self._hint, self._hinted_at = self._hint != endpoint, endpoint, now
        return is_news

    def changed(self, node_id: int | None, now: float) -> None:
        """A watch has heard of a change from a node."""
        if now < self._changed_at + times.REFRESH_S:
            self._works_until = now + times.REFRESH_S
        if now < self._changed_at + times.LIVELY_PROBE_S and (node := self.nodes.get(node_id)):
            node.lively_until = now + 2 * times.LIVELY_PROBE_S
        self._changed_at = now

    def placed(self, node_id: int | None, now: float) -> None:
        """A watch begins to wait at a node. If a change came a moment ago, the program takes turns, as with a lock."""
        if now < self._changed_at + times.QUESTION_S and (node := self.nodes.get(node_id)):
            node.lively_until = now + 2 * times.LIVELY_PROBE_S

    def overloaded(self, until: float) -> None:
        """Until this time, bear the cluster's silence and open no further connections for calls."""
        self._busy_until = until
        for address in self.addresses.values():
            address.paced_until = max(address.paced_until, until)

    def catch_up(self, now: float) -> None:
        """Take in what calls and dials have noted at the addresses."""
        self._excuse_s = max(address.excuse_s(now) for address in self.addresses.values())
        for endpoint, address in self.addresses.items():
            self.heard(endpoint, None, address.answered_at)
            self._calls, address.replies = self._calls + address.replies, 0
        works = self._calls >= WORK_CALLS
        if works:
            self._works_until = now + times.REFRESH_S
        if works or now >= self._counted_at + times.REFRESH_S:
            self._calls, self._counted_at = 0, now

    def replaced(self) -> None:
        """Another cluster answers at the given addresses."""
        self.nodes, self._hint, self._term, self._round_at = {}, None, 0, -math.inf
        self._set_members({})
        for address in self.addresses.values():
            address.node_id = None

    def keep_up(self, now: float) -> bool:
        """A round is due. Begin it, unless the program is idle and all is well; whether anything has changed."""
        is_idle = now >= self._works_until and now < self._round_at + times.IDLE_S
        if (is_idle or now < self._busy_until) and self._is_all_well(now):
            self._spared_at, self._wants_members = now, True
            return True
        return self.look(now, troubled=False)

    def _is_all_well(self, now: float) -> bool:
        if not self._settled or any(each.doubted and not each.failures for each in self.addresses.values()):
            return False
        return bool(self._statuses(now))

    def look(self, now: float, *, troubled: bool) -> bool:
        """Begin a round, unless the last one is too recent; whether one has begun."""
        gap_s = (
            times.SUSPECT_S
            if troubled and self._settled and self._troubled
            else max(self.interval_s, self._pause_s(now))
        )
        if now < self._round_at + gap_s or (now < self._busy_until and self._is_all_well(now)):
            return False
        self._begin_round(now, troubled=troubled)
        return True

    def _begin_round(self, now: float, *, troubled: bool) -> None:
        self._round_at, self._troubled = now, troubled
        for node in self.nodes.values() if troubled else ():
            node.unheard_since, node.recheck_at = min(node.unheard_since, now), now

    # --- judging nodes ----------------------------------------------------------------------------------------------

    def _waited_s(self, asked: Address | Node, now: float) -> float:
        """How long a node or an address has been silent beyond the usual; minus infinity if no answer is awaited."""
        return now - asked.unheard_since - self._usual_s - self._excuse_s

    def _is_silent(self, asked: Address | Node, now: float) -> bool:
        return (
            self._waited_s(asked, now) >= times.MOVE_CALLS_S
            and now >= asked.heard_at + times.SUSPECT_S + times.MOVE_CALLS_S
        )

    def _statuses(self, now: float) -> list[NodeStatus]:
        """The latest status of each node that has not fallen silent since."""
        return [node.status for node in self.nodes.values() if not self._is_silent(node, now)]

    def faults(self, node_id: int, now: float) -> list[Fault]:
        """Why a known node should not be used. A node without a fault is *fit*."""
        node, statuses = self.nodes[node_id], self._statuses(now)
        status = node.status
        faults = {
            Fault.SILENT: self._is_silent(node, now),
            Fault.ASIDE: status.aside,
            Fault.LEADERLESS: not _leader_of(status),
            Fault.REPLACED: any(_leader_of(other) and other.term > status.term for other in statuses),
            Fault.CUT_OFF: _is_cut_off(status, statuses),
            Fault.LAGGING: node.behind and any(other.applied_index >= node.owed for other in statuses),
        }
        return [fault for fault, holds in faults.items() if holds]

    def _usable(self, now: float) -> list[str]:
        """The addresses for which a call may wait. A discovered one must have answered: its name may lead nowhere."""
        return [
            endpoint
            for endpoint, address in self.addresses.items()
            if address.given or address.node_id is not None
            if not address.failures and now >= address.shunned_until and not self._is_silent(address, now)
        ]

    def fit(self, now: float) -> dict[str, NodeStatus]:
        """The usable addresses that lead to fit nodes, the members' own first."""
        fit = {}
        for endpoint in sorted(self._usable(now), key=lambda each: self.addresses[each].only_node is None):
            address = self.addresses[endpoint]
            if address.node_id is not None and not address.doubted and not self.faults(address.node_id, now):
                fit[endpoint] = self.nodes[address.node_id].status
        return fit

    def answers(self) -> dict[str, NodeStatus]:
        """The status at each address that answered its latest question."""
        return {
            endpoint: self.nodes[address.node_id].status
            for endpoint, address in self.addresses.items()
            if address.answers and not address.failures and address.node_id is not None
        }

    def survey(self, now: float, attempt_s: float) -> Survey | None:
        """What all nodes said when they were asked last; None before that. A call's attempt may take so long."""
        answers, at = self.answers(), max(address.ended_at for address in self.addresses.values())
        if at == -math.inf:
            return None
        away = [name for name, each in self.addresses.items() if name not in answers and each.is_away(now, attempt_s)]
        return Survey(
            at=at,
            answers=tuple(answers.values()),
            silent=tuple(endpoint for endpoint in away if self.addresses[endpoint].given),
            complete=len(answers) + len(away) == len(self.addresses),
            refusal=self._refusal(),
        )

    def _refusal(self) -> str | None:
        """Why nodes that are there take no connection of this client."""
        for address in self.addresses.values():
            if address.refusal:
                return address.refusal
        crowded = ", ".join(endpoint for endpoint, address in self.addresses.items() if address.is_crowded)
        return f"too many connections at {crowded}" if crowded else None

    def _named(self, now: float) -> list[str]:
        """The leader's address, once for each usable address whose node names it in the latest term."""
        said = [self.nodes.get(self.addresses[endpoint].node_id) for endpoint in self._usable(now)]
        named = [(node.status.term, node.status.leader_endpoint) for node in said if node]
        latest = max((term for term, leader in named if leader), default=0)
        return [leader for term, leader in named if leader and term == latest]

    # --- where calls go ---------------------------------------------------------------------------------------------

    def decide(self, now: float) -> None:
        """Choose the target anew."""
        fit, usable, named = self.fit(now), self._usable(now), self._named(now)
        leaders = [self._hint] if self._hint in usable else _leaders(fit)
        self.leads = bool(leaders)
        if leaders or len(usable) == 1:
            self.target = (leaders or usable)[0]
        elif self.target not in fit:
            self.target = None if self.awaits_answers(now) else max(fit, key=named.count, default=None)
        self._settle(now, settled=self.leads or (self.target in fit and not self._may_reach(named, now)))

    def _may_reach(self, endpoints: list[str], now: float) -> bool:
        return any(now >= self.addresses[each].shunned_until for each in self.addresses.keys() & endpoints)

    def _settle(self, now: float, *, settled: bool) -> None:
        self._settled = settled
        self._sought_since = math.inf if settled and not self._is_asking() else min(self._sought_since, now)

    def _is_asking(self) -> bool:
        return any(address.asking for address in self.addresses.values())

    def awaits_answers(self, now: float) -> bool:
        """Whether a call without a target had better wait for the round than try any node."""
        awaited = [each for each in self.addresses.values() if each.asking and not self._is_silent(each, now)]
        if len(self.addresses) == 1 or not awaited:
            return False
        return now < self._round_at + times.STATUS_OVERDUE_S or (
            not self.answers() and any(address.given for address in awaited)
        )

    @property
    def trusted_until(self) -> float:
        """When the next round is due. Without the leader that is soon at first, and then ever later."""
        if self._settled:
            return max(self._round_at, self._spared_at) + self.refresh_s
        return self._round_at + min(self.refresh_s, max(self.interval_s, (self._round_at - self._sought_since) / 2))

    def tiers(self, now: float) -> list[list[str]]:
        """The addresses for what any node can do, in groups of equal ones, the best group first."""
        usable = self._usable(now) or [endpoint for endpoint, address in self.addresses.items() if address.given]
        ranks = {endpoint: self._rank(endpoint, usable, now) for endpoint in usable}
        return [[each for each in usable if ranks[each] == rank] for rank in sorted({*ranks.values()})]

    def _rank(self, endpoint: str, usable: list[str], now: float) -> tuple[float | bool, ...]:
        """Lower is better. An address that may lead anywhere comes after its node's own address."""
        address = self.addresses[endpoint]
        node_id = address.node_id
        # A watch that leaves a silent node must not dial that node again at another address.
        is_left = self._waited_s(self.nodes.get(node_id, address), now) >= times.MOVE_WATCHES_S
        return (
            max(address.rest_until, now),
            address.doubted or (node_id is not None and bool(self.faults(node_id, now))),
            is_left or self._waited_s(address, now) >= times.STATUS_OVERDUE_S,
            node_id is not None and self.members.get(node_id) in {*usable} - {endpoint},
        )

    def leaves(self, endpoint: str, node_id: int | None, use: Use, now: float) -> bool:
        """Whether a connection is given up. That needs a fit node elsewhere, which has answered when it was asked."""
        if not self._is_lost(self.addresses[endpoint], self.nodes.get(node_id), use, now):
            return False
        others = [self.addresses[other] for other, status in self.fit(now).items() if status.node_id != node_id]
        return any(other.unheard_since == math.inf for other in others)

    def leaves_dials(self, endpoint: str, redials: int, now: float) -> bool:
        """Whether the dials to an address are given up. A balancer may have led all of them to one silent node."""
        node_id = self.addresses[endpoint].only_node
        if self.leaves(endpoint, node_id, Use.DIAL, now):
            return True
        is_exhausted = node_id is None and redials >= REDIALS_MAX
        if not is_exhausted:
            return False
        others = [self.addresses[other] for other in self.fit(now)]
        return any(other.only_node is not None and other.unheard_since == math.inf for other in others)

    def misses_leader(self, placed_for: str, node_id: int | None) -> bool:
        """Whether a watch that wants the leader should move: it was placed for another target, and is at a follower."""
        leader = self.addresses[self.target or ""].only_node if self.leads and placed_for != self.target else None
        return None not in {leader, node_id} and leader != node_id

    def _is_lost(self, address: Address, node: Node | None, use: Use, now: float) -> bool:
        ends = (address, node or address)
        waited_s = max(self._waited_s(end, now) for end in ends)
        if self._has_lost_patience(ends, use, waited_s, now):
            return True
        if node is None:
            return use is Use.SILENT_CALLS  # not even its greeting was answered
        if waited_s < times.STATUS_OVERDUE_S and (waited_s > -math.inf or node.status_at < self._elected_at):
            return False  # its next status may clear it
        return any(fault is not Fault.SILENT for fault in self.faults(node.status.node_id, now))

    def _has_lost_patience(self, ends: Iterable[Address | Node], use: Use, waited_s: float, now: float) -> bool:
        if use in {Use.WATCH, Use.DIAL}:
            return waited_s >= times.MOVE_WATCHES_S
        return use is not Use.UPLOAD and any(self._is_silent(end, now) for end in ends)

    # --- what is asked ----------------------------------------------------------------------------------------------

    def wanted(self, now: float, watched: Collection[int]) -> list[str]:
        """
        The addresses that the client needs beside those that it was given, if watches wait at these nodes.

        An address that serves is not left: it may be a proxy that the program is meant to use.
        """
        if not self._spread and any(self._may_recover(each, now) for each in self.addresses.values()):
            return self._named(now) if self.wants_leader else []
        return self._lacking(now, watched)

    def _lacking(self, now: float, watched: Collection[int]) -> list[str]:
        named, fit = self._named(now), self.fit(now)
        swift = {
            each: status
            for each, status in fit.items()
            if self._waited_s(self.addresses[each], now) < times.STATUS_OVERDUE_S
        }
        if self._spread or not swift:
            return [*named, *self.members.values()]
        unreached = {*watched} - {status.node_id for status in fit.values()}
        wanted = [own for node_id, own in self.members.items() if node_id in unreached]
        return [*wanted, *named] if self._needs_leader(named, fit, swift, now) else wanted

    def _may_recover(self, address: Address, now: float) -> bool:
        """Whether an address is about to show if it serves. After a failover, further dials would slow all others."""
        return now < address.rush_until or (
            self._is_outdated(address) and self._waited_s(address, now) < times.STATUS_OVERDUE_S
        )

    def spares(self, now: float, reached: Collection[str]) -> list[str]:
        """The addresses for a call that has tried all. In a rush, it must be lost at one that has reached no node."""
        rushed = [name for name, each in self.addresses.items() if now < each.rush_until]
        waits = any(name in reached or not self.addresses[name].doubted for name in rushed)
        return [] if waits else [*self.members.values()]

    def _is_outdated(self, address: Address) -> bool:
        """Whether the last status at a working address is older than the news of an election."""
        node = self.nodes.get(address.node_id)
        return node is not None and node.status_at < self._elected_at and not address.failures

    def _needs_leader(
        self, named: list[str], fit: dict[str, NodeStatus], swift: dict[str, NodeStatus], now: float
    ) -> bool:
        """Whether the leader's own address is needed, although some fit nodes answer in time."""
        optional = sum(self.addresses[endpoint].gives_way for endpoint in self._usable(now))
        agreed = len(named) - optional > 1 and not _leaders(fit)
        return agreed or (self._troubled and not _leaders(swift)) or (self.wants_leader and len(self.members) > 1)

    def needless(self, now: float) -> list[str]:
        """The discovered addresses that belong to no member any more."""
        needed = {*self.members.values(), *self._named(now), self._hint, self.target}
        return [
            each
            for each, address in self.addresses.items()
            if self.members and not address.given and each not in needed
        ]

    def probes(self, now: float, watched: Collection[int]) -> list[int]:
        """Which of these nodes to probe now. From now on they count as probed."""
        due = [node_id for node_id in watched if now >= self._probe_at(node_id)]
        for node in map(self.nodes.__getitem__, due):
            node.probed_at, node.recheck_at, node.unheard_since = now, math.inf, min(node.unheard_since, now)
        return due

    def questions(self, now: float, watched: Collection[int], urgent: Collection[str] = ()) -> list[str]:
        """The addresses to ask now, if watches wait at these nodes. ``urgent`` ones get no rest. All count as asked."""
        probed = {self._way_to(node_id) for node_id in self.probes(now, watched)} | {self._asked_for_members(now)}
        if any(self._is_suspect(node_id, now) for node_id in watched):
            self.look(now, troubled=True)
        asked = []
        for endpoint, address in self.addresses.items():
            is_due = address.ask_after <= now and (endpoint in probed or self._is_due(address, now))
            if not address.asking and (is_due or endpoint in urgent):
                asked.append(endpoint)
                address.asking, address.asked_at = True, now
                address.unheard_since = min(address.unheard_since, now)
        return asked

    def _members_due(self) -> float:
        """When one node is asked for the members, because no round or probe has told them."""
        return max(self._members_at, self._busy_until) if self._names_nodes or self._wants_members else math.inf

    def _asked_for_members(self, now: float) -> str | None:
        """The addresses take turns. If one fails, the next is asked; if none is left, the client waits again."""
        if now < self._members_due() or self._is_asking():
            return None
        untried = [each for each in self._usable(now) if self.addresses[each].asked_at < self._members_at]
        if len(untried) < 2:
            self._members_at, self._wants_members = now + times.REFRESH_S, False
        turns = {name: (max(each.ask_after, now), each.ended_at) for name, each in self.addresses.items()}
        return min(untried or turns, key=turns.__getitem__)

    def _is_due(self, address: Address, now: float) -> bool:
        """Whether an address is asked: when it is new or outdated, once in a round, and again during an election."""
        if address.is_unexplored() or (self._is_outdated(address) and address.asked_at < self._elected_at):
            return True
        if now >= self._round_at + times.QUESTION_S:
            return False
        return address.asked_at < self._round_at or now >= self._again_at(address, now)

    def _again_at(self, address: Address, now: float) -> float:
        """When a round asks again, while a silent node keeps it waiting and no leader has answered."""
        node = self.nodes.get(address.node_id)
        confirmed = self.leads and self.addresses[self.target or ""].unheard_since == math.inf
        if confirmed or node is None or not (address.answers and self._is_asking()):
            return math.inf
        # A node that still hears its leader wants no other one yet. So a busy leader causes few questions.
        content_s = times.SUSPECT_S - _unheard_s(node.status, node.status.leader_id, default=times.SUSPECT_S)
        return address.ended_at + max(self._pause_s(now), content_s)

    def _pause_s(self, now: float) -> float:
        return min(times.QUESTION_S, max(times.ELECTION_POLL_S, (now - self._sought_since) * ASK_AGAIN_SHARE))

    def _probe_at(self, node_id: int) -> float:
        """When a node with watches is asked next. That is of no use if there is no other node."""
        node = self.nodes.get(node_id)
        if node is None or max(len(self.members), len(self.nodes)) < 2:
            return math.inf
        last = max(node.heard_at, node.probed_at)
        quiet_s = times.QUESTION_S if last < self._works_until else times.IDLE_PROBE_S
        return min(node.recheck_at, last + (times.LIVELY_PROBE_S if last < node.lively_until else quiet_s))

    def _way_to(self, node_id: int) -> str | None:
        """The address that is most likely to lead to a node."""
        own = self.members.get(node_id)
        ways = [each for each, address in self.addresses.items() if address.node_id == node_id]
        return own if own in ways or not ways else ways[0]

    def _is_suspect(self, node_id: int, now: float) -> bool:
        """Whether a probe since the last round is overdue, or has shown something wrong."""
        node = self.nodes.get(node_id)
        if node is None or node.probed_at <= self._round_at:
            return False
        if node.unheard_since < math.inf:
            return self._waited_s(node, now) >= times.STATUS_OVERDUE_S
        return node.behind or bool(self.faults(node_id, now))

    def calm_until(self, now: float, watched: Collection[int]) -> float:
        """If all is well and no answer is awaited: `wake_at`, before which only a new fact changes a choice."""
        doubts = [node.behind or node.unheard_since < math.inf for node in self.nodes.values()]
        for at in self.addresses.values():
            doubts += [at.asking, at.failures > 0, at.doubted, at.unheard_since < math.inf]
        return self.wake_at(now, watched) if self._settled and not any(doubts) else -math.inf

    def wake_at(self, now: float, watched: Collection[int]) -> float:
        """When a choice may change without a new fact."""
        awaited = any(node.unheard_since < math.inf and not self._is_silent(node, now) for node in self.nodes.values())
        if awaited or self._is_asking():
            moments = [*self._turning_points(now), *map(self._probe_at, watched), now + times.STATUS_OVERDUE_S]
            return max(now + times.ELECTION_POLL_S, min(each for each in moments if each >= now) + 0.001)
        rested = [address.ask_after for address in self.addresses.values() if address.is_unexplored()]
        return min([*map(self._probe_at, watched), *rested, self._members_due()])

    def _turning_points(self, now: float) -> Iterator[float]:
        """The times at which missing answers begin to mean more, or another question may be asked."""
        ends: list[Address | Node] = [*self.addresses.values(), *self.nodes.values()]
        for end in ends:
            since = end.unheard_since + self._usual_s + self._excuse_s
            yield from (since + each for each in (times.STATUS_OVERDUE_S, times.MOVE_WATCHES_S, times.MOVE_CALLS_S))
            yield end.heard_at + times.SUSPECT_S + times.MOVE_CALLS_S
        for address in self.addresses.values():
            yield from (address.rest_until, self._again_at(address, now))
        yield from (self._round_at + each for each in (self.interval_s, times.STATUS_OVERDUE_S, times.SUSPECT_S))


def _leaders(statuses: dict[str, NodeStatus]) -> list[str]:
    return [endpoint for endpoint, status in statuses.items() if status.role == "leader"]


def _leader_of(status: NodeStatus) -> str | None:
    return status.endpoint if status.role == "leader" else status.leader_endpoint


def _unheard_s(status: NodeStatus, node_id: int | None, default: float = 0.0) -> float:
    """How long a node has not heard another member."""
    ages = (member.last_contact_ms for member in status.members if member.node_id == node_id != status.node_id)
    age_ms = next(ages, None)
    return default if age_ms is None else age_ms / 1000


def _is_cut_off(status: NodeStatus, others: Iterable[NodeStatus]) -> bool:
    """See `Fault.CUT_OFF`."""
    if status.role == "leader":
        unheard = [_unheard_s(status, member.node_id) >= times.SUSPECT_S for member in status.members if member.voter]
        return 2 * sum(unheard) >= len(unheard) > 0
    leaders = [other for other in others if other.role == "leader" and other.term >= status.term]
    by_leader_s = max((_unheard_s(leader, status.node_id) for leader in leaders), default=0.0)
    return max(_unheard_s(status, status.leader_id), by_leader_s) >= times.SUSPECT_S
