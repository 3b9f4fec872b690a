"""
Gathers the facts for the judge, and carries out its verdict (consensus/DESIGN.md#sick-nodes).

A node asks its peers for their vitals only while it has a doubt, so a healthy cluster sends nothing. Each question
carries the own vitals. These frames pass the silence of a full or hung disk, because they promise nothing.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.consensus.base import frames
from kvorum.consensus.sickness.judge import HEALTHY, Facts, Judge, Verdict, Vitals
from kvorum.consensus.sickness.waits import FLOOR_S, Meter, Sample
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.machine import TransferAsked
from kvorum.core.status import Sickness
from kvorum.space.usage import Fullness
from kvorum.status.sickness import CAUSES

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.settings import ConsensusSettings, Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.base.status import Status
    from kvorum.consensus.driver.manager import ConsensusManager
    from kvorum.consensus.loop.ticker import Ticker
    from kvorum.core.ids import NodeId

ASK_S: Final = 0.1
"""Between two questions of a node that has a doubt."""

DOUBT_S: Final = 0.3
"""How long a doubt outlasts its cause."""

MISSED_HEARTBEATS: Final = 2.5
"""Leader and follower begin to ask when they have not heard each other for this long."""

CUT_S: Final = 0.4
HANG_S: Final = 0.5
"""A peer that answers no question for this long is out of reach; a wait this long is a hang."""

HEIR_S: Final = 0.3
"""How long a former leader waits for the name of the next one before it sends its clients away."""

DEAF_TIMEOUTS: Final = 0.85
"""A leader that hears nobody names an heir after this part of the election timeout, just before it steps down."""

SPARED_S: Final = 5.0
"""A damaged node gets ready after this time without a healthy majority. After a start, it must first hear its peers."""

_WHY: Final = {
    **CAUSES,
    Sickness.DISK: "the disk of this node does not answer in time",
}


class Parts(Protocol):
    """What `Health` needs of a node's consensus."""

    settings: ConsensusSettings
    standing: Standing
    contacts: Contacts
    status: Status
    manager: ConsensusManager
    applier: Applier
    ticker: Ticker


class Health:
    """The health monitor: gathers facts for the judge, and acts on its verdict. Only a node with peers runs it."""

    def __init__(self, consensus: Parts, dependencies: Dependencies) -> None:
        self._consensus = consensus
        self._standing, self._contacts = consensus.standing, consensus.contacts
        self._dependencies = dependencies
        self._clock = dependencies.clock
        timings = consensus.settings.timings
        self._timeout_s, self._missed_s = timings.election_timeout_s, MISSED_HEARTBEATS * timings.heartbeat_s
        self._scale = max(1.0, self._timeout_s)
        """A longer election timeout asks for more patience here too."""
        self._meter = Meter(self._clock(), HANG_S * self._scale)
        self._judge = Judge()
        self._unanswered_s: dict[NodeId, float] = {}
        self._answered_question: dict[NodeId, float] = {}
        """When this node asked the last question that each peer has answered."""
        self._doubt_until = self._ask_at = self._led_at = -inf
        self._transfer_until: float | None = None
        self._has_abdicated_in = 0
        self.transfers = {"done": 0, "failed": 0}
        self.on_aside: Callable[[Callable[[], Refusal] | None], None] = lambda _: None
        """Called with what to answer clients when this node steps aside, and with None when it is back."""

    def needs_ticks(self, now: float) -> bool:
        """Whether the loop has just stood still: the long ticks of a node at rest would miss most of that."""
        return now - self._meter.stood_at < DOUBT_S

    def tick(self, now: float) -> None:
        """Measure; with a doubt, also ask and judge."""
        consensus, standing, meter = self._consensus, self._standing, self._meter
        if (machine := standing.machine) is None or standing.removed:
            return
        applier, dependencies = consensus.applier, self._dependencies
        sample = Sample(
            dependencies.cpu_s(),
            applier.histogram.sum_s + dependencies.scheduler.reading_s,
            *consensus.manager.syncs,
            machine.commit_index,
            machine.last_index,
            standing.applied_index,
            applier.stalled,
        )
        if standing.is_leader:
            self._led_at = now
        step_s = meter.look(now, consensus.ticker.late_s, sample)
        if self._has_news() or meter.waits or self._misses_somebody(now):
            self._doubt_until = now + DOUBT_S
        if now >= self._doubt_until:
            self._unanswered_s.clear()
            return
        self._await_answers(now, step_s)
        self._carry_out(now, self._judge.judge(now, self._facts(now)))
        self._spare_if_damaged(now)
        if now >= self._ask_at:
            self._ask(now)

    def _has_news(self) -> bool:
        standing = self._standing
        return standing.verdict is not HEALTHY or standing.is_damaged or standing.rebuilds

    def _spare_if_damaged(self, now: float) -> None:
        """Keep a damaged node unready while it stands aside, or has just started and cannot know yet."""
        standing, consensus = self._standing, self._consensus
        has_just_started = consensus.manager.leader_changes_total == 0
        could_step_aside = len(self._others()) >= standing.members.quorum
        if standing.is_damaged and (standing.verdict.aside or (has_just_started and could_step_aside)):
            standing.spared_until = now + SPARED_S

    def _await_answers(self, now: float, step_s: float) -> None:
        has_had_leader = self._consensus.manager.leader_changes_total > 0
        if self._standing.installing or not has_had_leader:
            self._meter.follows_from = now
        if has_had_leader:  # a node that has just started waits for its peers
            self._unanswered_s = {peer: self._unanswered_s.get(peer, 0.0) + step_s for peer in self._others()}

    def leader_known(self) -> None:
        """Have the judge see the beginning of a term."""
        self._doubt_until = self._clock() + DOUBT_S

    def link_up(self, peer: NodeId) -> None:
        """A handshake is an answer too, and the peer may complete a swifter quorum."""
        self._unanswered_s.pop(peer, None)
        self._look_at_links()

    def _others(self) -> list[NodeId]:
        return [voter for voter in self._standing.members.voters if voter != self._standing.node_id]

    def _age_s(self, peer: NodeId, now: float) -> float:
        age_s = self._contacts.age_s(peer, now)
        return inf if age_s is None else age_s

    def _misses_somebody(self, now: float) -> bool:
        if self._standing.is_leader:
            return any(self._age_s(peer, now) > self._missed_s for peer in self._contacts.greetings)
        return now - self._contacts.leader_heard > self._missed_s or not self._standing.is_participating

    # --- what nodes tell each other ---

    def _ask(self, now: float) -> None:
        self._ask_at = now + ASK_S
        self._tell(list(self._contacts.greetings), frames.VITALS, now)

    def _tell(self, peers: list[NodeId], kind: int, stamp: float) -> None:
        standing, links, now = self._standing, self._dependencies.links, self._clock()
        assert links is not None
        is_behind = self._consensus.status.apply_lag() > self._consensus.settings.outstanding_max
        is_unfit = is_behind or standing.serves_nobody or standing.doubted or standing.stops_soon
        can_lead = standing.is_participating and not is_unfit
        leader = standing.leader
        if leader is not None and not standing.is_leader:
            silent_s = max(now - self._contacts.leader_heard, self._unanswered_s.get(leader, 0.0))
            leader = leader if silent_s < self._missed_s + self._meter.distance_s(leader) else None
        waits, verdict = self._meter.told(now), standing.verdict[:3]
        parts = frames.encode_vitals(
            stamp, Vitals(waits, *verdict, can_lead, leader, standing.is_damaged, standing.rebuilds)
        )
        for peer in peers:
            links.send(peer, kind, parts, urgent=True)

    def frame_received(self, peer: NodeId, kind: int, payload: bytes) -> None:
        """A member asks for this node's vitals, or answers."""
        now, (stamp, vitals) = self._clock(), frames.decode_vitals(payload)
        self._contacts.vitals[peer] = now, vitals
        if kind == frames.VITALS:
            self._tell([peer], frames.VITALS_REPLY, stamp)
            # A leader may miss this node, which cannot know that otherwise. Slow links may be slow here too.
            if peer == self._standing.leader or vitals.waits[Sickness.NETWORK] > FLOOR_S:
                self._doubt_until = now + DOUBT_S
        elif stamp <= now:
            self._unanswered_s.pop(peer, None)
            self._answered_question[peer] = stamp
            self.round_trip(peer, now - stamp)

    def damaged(self) -> set[NodeId]:
        """The members that say so now, perhaps this node too."""
        own = {self._standing.node_id} if self._standing.is_damaged else set()
        return own | {peer for peer, told in self._recent_vitals().items() if told.is_damaged}

    def serving_nobody(self) -> set[NodeId]:
        """The damaged members that are stuck, outvoted or far behind, perhaps this node too."""
        own = {self._standing.node_id} if self._standing.serves_nobody else set()
        return own | {peer for peer, told in self._recent_vitals().items() if told.is_damaged and not told.can_lead}

    def rebuilding(self) -> set[NodeId]:
        """The peers that build a new store."""
        return {peer for peer, told in self._recent_vitals().items() if told.rebuilds}

    def _recent_vitals(self) -> dict[NodeId, Vitals]:
        contacts, now = self._contacts, self._clock()
        return {peer: told for peer in contacts.vitals if (told := contacts.told(peer, now)) is not None}

    def ask_for_damage(self, since: float = -inf) -> frozenset[NodeId]:
        """
        Ask the peers for a while. Returns the members of which `damaged` is certain: their processes have just told.

        A peer that has just started counts for the quorum before it has told of its damage. With ``since``, a peer
        must also have answered a question that was asked after that time.
        """
        now = self._clock()
        self._doubt_until = now + DOUBT_S
        have_told = (peer for peer, (told_at, _) in self._contacts.vitals.items() if now - told_at < CUT_S)
        answered = (peer for peer in have_told if self._answered_question.get(peer, -inf) >= since)
        return frozenset((self._standing.node_id, *answered))

    def round_trip(self, peer: NodeId, trip_s: float) -> None:
        """A peer has answered a question after this time."""
        if (greeting := self._contacts.greetings.get(peer)) is not None:
            self._meter.round_trip(self._clock(), peer, greeting.process, trip_s)
            self._look_at_links()

    def _look_at_links(self) -> None:
        self._meter.look_at_links(filter(self._answers, self._others()), self._standing.members.quorum)

    # --- the facts ---

    def _is_lost(self, peer: NodeId, more_s: float = 0.0) -> bool:
        """Whether a peer has left questions unanswered for long, and for so much more."""
        return self._unanswered_s.get(peer, 0.0) >= CUT_S * self._scale + 2 * self._meter.distance_s(peer) + more_s

    def _misses_leader(self, peer: NodeId, leader: NodeId | None) -> bool:
        """Whether a peer has named a leader long after that one last answered here."""
        # A leader that is heard but hears nobody: the peer may not have noticed yet.
        is_heard = self._clock() - self._contacts.leader_heard < self._missed_s
        # Over slow links, the peer hears the leader's last words late, and its own words come late too.
        news_age_s = self._unanswered_s.get(peer, 0.0) + self._meter.delay_s(peer)
        return leader is not None and self._is_lost(leader, news_age_s + is_heard * self._missed_s)

    def _answers(self, peer: NodeId) -> bool:
        """Whether a peer is in reach, or has not been asked for long yet."""
        return peer in self._contacts.greetings and not self._is_lost(peer)

    def _peers(self, now: float) -> dict[NodeId, Vitals]:
        """The voters that answer."""
        voters = filter(self._answers, self._others())
        return {peer: vitals for peer in voters if (vitals := self._contacts.told(peer, now)) is not None}

    def _is_cut_off(self, peers: dict[NodeId, Vitals]) -> bool:
        """Whether this node misses a quorum or a leader that others hear, while the others may be a majority."""
        standing, contacts, others = self._standing, self._contacts, self._others()
        lost = [peer for peer in others if self._is_lost(peer)]
        is_missed = any(told.leader in lost and self._misses_leader(peer, told.leader) for peer, told in peers.items())
        quorum = standing.members.quorum
        # A cut that lasts ends the connections, as the end of the other processes would.
        gone = set() if standing.verdict.sickness == Sickness.NETWORK else contacts.gone
        may_be_majority = len((contacts.reports.keys() & others) - gone) >= quorum
        return may_be_majority and (is_missed or len(standing.members.voters) - len(lost) < quorum)

    def _facts(self, now: float) -> Facts:
        standing, peers = self._standing, self._peers(now)
        is_cut_off = self._is_cut_off(peers)
        failures = (
            (Sickness.FULL, not standing.has_space),
            (Sickness.DISK, standing.log_hangs),
            (Sickness.NETWORK, is_cut_off and not standing.is_leader),  # a leader steps down by itself
            (Sickness.DAMAGED, standing.is_damaged),
        )
        failure = next((reason for reason, applies in failures if applies), None)
        slow, quorum = self._meter.slow(now, leads=standing.is_leader), standing.members.quorum
        awaits_heir = now - self._led_at < HEIR_S and self._other_leader(now) is None
        return Facts(
            quorum,
            peers,
            slow,
            failure,
            is_cut_off,
            standing.is_leader,
            awaits_heir,
            self._caught_up(),
            standing.serves_nobody,
        )

    def _other_leader(self, now: float) -> NodeId | None:
        """Who leads instead of this node. A silent node knows it only from its peers."""
        leaders = (self._standing.leader, *(vitals.leader for vitals in self._peers(now).values()))
        return next((leader for leader in leaders if leader not in (None, self._standing.node_id)), None)

    def _caught_up(self) -> list[NodeId]:
        machine = self._standing.machine
        assert machine is not None
        matches, least = machine.matches(), machine.commit_index - self._consensus.settings.outstanding_max
        if self._standing.is_damaged:
            least = max(least, machine.base_index)  # this node could not send a snapshot to its heir
        return sorted((peer for peer in self._others() if matches.get(peer, -inf) >= least), key=lambda p: -matches[p])

    def heir(self) -> NodeId | None:
        """For a leader that leaves while a peer is sick or rebuilds: the voter that should take over."""
        rebuilding = self.rebuilding()
        peers = [peer for peer in self._caught_up() if self._answers(peer) and peer not in rebuilding]
        has_to_choose = rebuilding or any(self._unfitness(peer)[1] for peer in peers)
        return min(peers, key=self._unfitness, default=None) if has_to_choose else None

    def _unfitness(self, peer: NodeId) -> tuple[bool, bool]:
        """Whether a peer cannot lead, and whether it is sick. A healthy peer has usually told nothing."""
        told = self._contacts.told(peer, self._clock())
        return (False, False) if told is None else (not told.can_lead, told.sickness is not None)

    # --- the verdict ---

    def _carry_out(self, now: float, verdict: Verdict) -> None:
        standing, before = self._standing, self._standing.verdict
        if verdict is not HEALTHY and not (self._consensus.settings.steps_aside or standing.is_damaged):
            verdict = Verdict(verdict.sickness, verdict.ails)
        standing.verdict = verdict
        if verdict[:3] != before[:3]:
            self._ask_at = now
        if (verdict.sickness, verdict.aside) != (before.sickness, before.aside):
            self._log(now, verdict)
        if verdict.aside != before.aside:
            self.on_aside(self._refusal if verdict.aside else None)
        if verdict.heir is not None:
            self._ask(now)  # the heir must know why it leads
            self._transfer(TransferAsked(verdict.heir))
        self._watch_office(now)

    def _log(self, now: float, verdict: Verdict) -> None:
        logger = self._dependencies.logger
        if verdict.sickness is None:
            logger.info("this node is healthy again")
            return
        waits = {"own": self._meter.figures(now)} | {str(peer): told.waits for peer, told in self._peers(now).items()}
        waits_ms = {who: round(1000 * each.get(verdict.sickness, 0)) for who, each in waits.items()}
        text = f"this node is sick: {self._why(verdict.sickness)}"
        logger.warning(text, sickness=verdict.sickness, aside=verdict.aside, waits_ms=waits_ms)

    def _why(self, sickness: str) -> str:
        if sickness != Sickness.FULL:
            return _WHY[sickness]
        state, _ = self._standing.shortage()
        return f"the disk of this node {state}"

    def _refusal(self) -> Refusal:
        text = f"this node has stepped aside: {self._why(self._standing.verdict.sickness or '')}; use another node"
        leader = self._other_leader(self._clock())
        member = None if leader is None else self._standing.members.member(leader)
        return Refusal(ErrorCode.UNAVAILABLE, text, *((member.node_id, member.client_endpoint) if member else ()))

    def _transfer(self, wish: TransferAsked) -> None:
        self._dependencies.logger.warning("this node is sick and hands leadership over", heir=wish.target)
        self._transfer_until = self._clock() + 2 * self._timeout_s
        self._consensus.manager.feed(wish)

    def _watch_office(self, now: float) -> None:
        """Count how a transfer ends, and have a leader leave that hears nobody: its heartbeats may still arrive."""
        if self._transfer_until is not None:
            is_done = self._other_leader(now) is not None
            if is_done or now >= self._transfer_until:
                self.transfers["done" if is_done else "failed"] += 1
                self._transfer_until = None
        silent_s = min((self._age_s(peer, now) for peer in self._others()), default=0.0)
        if silent_s > DEAF_TIMEOUTS * self._timeout_s and self._is_cut_off({}):
            self._abdicate(self._caught_up())

    def before_silence(self) -> None:
        """This leader's disk is full or hangs, so it will hear no answer: name an heir if the others can serve."""
        facts, reports = self._facts(self._clock()), self._contacts.reports
        roomy = [peer for peer in facts.caught_up if peer in reports and reports[peer].fullness != Fullness.FULL]
        able = [peer for peer in roomy if self._answers(peer) and not facts.peers.get(peer, HEALTHY).ails]
        if len(able) >= facts.quorum:
            self._abdicate(sorted(able, key=self._unfitness))

    def _abdicate(self, able: list[NodeId]) -> None:
        """Leadership is about to end anyway: spare the others their election timeout."""
        standing = self._standing
        if able and self._consensus.settings.steps_aside and self._has_abdicated_in != standing.term:
            self._has_abdicated_in = standing.term
            self._transfer(TransferAsked(able[0], at_once=True))
