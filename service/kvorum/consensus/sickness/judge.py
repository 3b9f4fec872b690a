"""
Decides whether this node is sick, steps aside and hands over (consensus/DESIGN.md#sick-nodes).

Facts go in and a verdict comes out: there is no clock and no I/O here.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.status import Sickness

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from kvorum.core.ids import NodeId

RATIO: Final = 4
"""A node is slower than a peer if it waits this many times as long."""

_RATIOS: Final = {Sickness.STORE: RATIO**2}
"""The leader's store does more than the others, because it serves the reads."""

HOLD_S: Final = 6.0
HOLD_S_MAX: Final = 48.0
"""A node stays sick for this long after its last symptom. Each relapse doubles the time."""

RELAPSE_S: Final = 60.0
"""A sickness that comes back within this time is a relapse."""

RETRY_S: Final = 4.0
"""Pause after a transfer. It doubles with each attempt, because a failed one holds writes up."""

AT_ONCE_S: Final = 5.0
"""An heir that gets its predecessor's sickness this soon has it from the leader's load."""

PATIENCE_S: Final = 60.0
"""How long such an heir leads on. The time doubles with each round."""

ROUNDS_S: Final = 3600.0
"""A node forgets its transfers after this time without one."""


class Vitals(NamedTuple):
    """What a node tells its peers."""

    waits: Mapping[str, float]
    """By reason: how long its work has had to wait lately, in seconds."""
    sickness: str | None = None
    ails: bool = False
    """It has symptoms now; a node stays sick for a while without them."""
    aside: bool = False
    can_lead: bool = True
    leader: NodeId | None = None
    """The leader, if it is in touch with one."""
    is_damaged: bool = False
    """Also while another sickness comes first."""
    rebuilds: bool = False


@dataclass(frozen=True, slots=True)
class Facts:
    """What a node knows at one moment."""

    quorum: int
    peers: Mapping[NodeId, Vitals]
    """The other voters that answer."""
    slow: Mapping[str, float] = field(default_factory=dict)
    """The own waits that are long and have lasted, by reason."""
    failure: str | None = None
    """Why this node cannot serve at all; that needs no comparison."""
    is_cut_off: bool = False
    """It does not reach voters that may be a healthy majority."""
    leads: bool = False
    awaits_heir: bool = False
    """It led a moment ago, and cannot tell clients yet where to go."""
    caught_up: Sequence[NodeId] = ()
    """On a leader: the voters that hold what is committed, the longest log first."""
    is_stuck: bool = False
    """It cannot apply entries, or is outvoted. So any other node serves better."""


class Verdict(NamedTuple):
    """The first three fields are those of `Vitals`."""

    sickness: str | None = None
    ails: bool = False
    aside: bool = False
    heir: NodeId | None = None
    """Hand leadership to this node now."""
    defers: bool = False
    """In an election, let a healthy peer stand first."""


HEALTHY: Final = Verdict()


def _swifter(facts: Facts, reason: str) -> list[NodeId]:
    """The peers without symptoms that wait much less than this node for one reason."""
    bound_s = facts.slow.get(reason, inf) / _RATIOS.get(reason, RATIO)
    return [peer for peer, told in facts.peers.items() if not told.ails and told.waits.get(reason, 0) < bound_s]


def _symptom(facts: Facts) -> str | None:
    """The first reason for which this node is slower than half of its peers."""
    needed = max(1, len(facts.peers) / 2)
    return facts.failure or next((reason for reason in facts.slow if len(_swifter(facts, reason)) >= needed), None)


def _somebody_serves(facts: Facts) -> bool:
    """Whether clients have another node to go to. A peer that is stopping still votes, but takes no clients."""
    return any(told.can_lead and not told.ails for told in facts.peers.values())


def _heirs(facts: Facts, among: Sequence[NodeId]) -> list[NodeId]:
    """Return the peers in ``among`` that can take over the leadership, the best first."""
    able = [peer for peer in facts.caught_up if peer in among and facts.peers[peer].can_lead]
    return sorted(able, key=lambda peer: facts.peers[peer].sickness is not None)


class Judge:
    """Remembers earlier verdicts, so that neither a sickness nor leadership goes back and forth."""

    def __init__(self) -> None:
        self._sickness: str | None = None
        self._is_aside = False
        self._was_outpaced = False
        """A majority was swifter at some time of this sickness."""
        self._hold_s = HOLD_S
        self._sick_until = -inf
        self._attempts = 0
        """Transfers during this sickness."""
        self._rounds = 0
        """Sicknesses with a transfer."""
        self._transferred_at = self._transfer_from = -inf
        self._patient_until: dict[str, float] = {}
        """By reason: how long this node leads on with a sickness that came with leadership."""
        self._leads_on_until = -inf
        """The same for the present sickness, by the reason with which it began."""
        self._office: tuple[float, set[str | None]] | None = None
        """Since when this node leads, and the sicknesses that its peers had then."""

    def judge(self, now: float, facts: Facts) -> Verdict:
        """Call it a few times a second, and at once when this node has begun to lead."""
        self._note_office(now, facts)
        if facts.failure == Sickness.DAMAGED:
            return self._judge_damaged(now, facts)
        return self._judge_symptoms(now, facts)

    def _judge_symptoms(self, now: float, facts: Facts) -> Verdict:
        symptom = _symptom(facts)
        if symptom is not None:
            self._note_symptom(now, symptom)
            self._was_outpaced |= facts.is_cut_off or len(_swifter(facts, symptom)) >= facts.quorum
        elif now >= self._sick_until:
            self._sickness = None
        self._is_aside = self._steps_aside(facts, symptom)
        if self._sickness is None:
            return HEALTHY
        healthy, ails = _swifter(facts, self._sickness), symptom is not None
        if not facts.leads:
            defers = any(facts.peers[peer].sickness is None for peer in healthy)
            return Verdict(self._sickness, ails, self._is_aside, defers=defers)
        is_due = ails and len(healthy) >= facts.quorum and now >= max(self._transfer_from, self._leads_on_until)
        return Verdict(self._sickness, ails, heir=self._transfer(now, _heirs(facts, healthy)) if is_due else None)

    def _judge_damaged(self, now: float, facts: Facts) -> Verdict:
        """One healthy peer is enough to hand over to: only an undamaged leader can fill an empty volume."""
        healthy = _swifter(facts, Sickness.DAMAGED)
        better = list(facts.peers) if facts.is_stuck else healthy
        if facts.leads:
            heir = self._transfer(now, _heirs(facts, better)) if now >= self._transfer_from else None
            return Verdict(Sickness.DAMAGED, ails=True, heir=heir)
        self._attempts, self._transfer_from = 0, -inf
        is_spared = facts.is_stuck or (len(healthy) >= facts.quorum and _somebody_serves(facts))
        return Verdict(Sickness.DAMAGED, ails=True, aside=is_spared and not facts.awaits_heir, defers=bool(better))

    def _steps_aside(self, facts: Facts, symptom: str | None) -> bool:
        """Whether a majority is better off than this node. Once it is aside, a peer's slow moment changes nothing."""
        if self._sickness is None or facts.leads or not self._was_outpaced:
            return False
        if facts.is_cut_off:
            return True
        better = self._count_better(facts, symptom)
        return better >= facts.quorum and _somebody_serves(facts) and not facts.awaits_heir

    def _count_better(self, facts: Facts, symptom: str | None) -> int:
        if symptom is None:
            return sum(told.sickness is None for told in facts.peers.values())
        if self._is_aside:
            return sum(not told.ails for told in facts.peers.values())
        return len(_swifter(facts, symptom))

    def _note_office(self, now: float, facts: Facts) -> None:
        if not facts.leads:
            self._office = None
        elif self._office is None:
            self._office = now, {told.sickness for told in facts.peers.values()}

    def _note_symptom(self, now: float, symptom: str) -> None:
        if self._sickness is None:
            is_relapse = now - self._sick_until < RELAPSE_S
            self._hold_s = min(2 * self._hold_s, HOLD_S_MAX) if is_relapse else HOLD_S
            self._attempts, self._was_outpaced = 0, False
            self._rounds *= now - self._transferred_at < ROUNDS_S
            until = max(self._patient_until.get(symptom, -inf), now + self._patience_s(now, symptom))
            self._leads_on_until = self._patient_until[symptom] = until
        self._sickness, self._sick_until = symptom, now + self._hold_s

    def _patience_s(self, now: float, symptom: str) -> float:
        """How long to lead on with a sickness that may have come with leadership: the next heir would get it too."""
        since, inherited = self._office or (-inf, set())
        rounds = self._rounds + (now - since < AT_ONCE_S)
        return PATIENCE_S * 2.0 ** (rounds - 1) if rounds and symptom in inherited and now - since < PATIENCE_S else 0

    def _transfer(self, now: float, able: Sequence[NodeId]) -> NodeId | None:
        """Choose the heir; each attempt tries the next one."""
        if not able:
            return None
        heir = able[self._attempts % len(able)]
        self._transferred_at, self._transfer_from = now, now + RETRY_S * 2**self._attempts
        self._rounds += not self._attempts
        self._attempts += 1
        return heir
