"""
Decides whether a stopping node leaves the cluster, and which nodes the leader adds or removes (kubernetes/DESIGN.md).

Kubernetes does not tell a pod why it is stopped. So the size of the StatefulSet is read, and everything that it does
not prove to be a scale-down counts as a restart. A wrong "restart" only costs time, because the leader removes the
member later; a wrong "leave" would cost a vote. Either way, the node waits until the quorum can spare it. Pure.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from kvorum.kubernetes._turns import awaited_by_leaver, awaited_by_restart

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.cluster.copies import Copies
    from kvorum.core.ids import NodeId
    from kvorum.kubernetes._turns import PodState

FRESH_S: Final = 10.0
"""A size that was read longer ago changes no membership. Observations further apart do not count as one absence."""

OBSERVATIONS_MIN: Final = 3
"""A silent member is removed only after it was found absent this many times in a row."""

PATIENCE_S: Final = 6.0
"""How long a stopping node tries to read the size; after that it counts as a restart."""

LEAVING_S: Final = 20.0
"""A pod waits for a rebuild or a comparison until so much time is left. All surplus pods must leave within that."""


class ScaleState(StrEnum):
    """How far the cluster is from its wanted size (docs/operations/metrics.md)."""

    STEADY = "steady"
    GROWING = "growing"  # wanted members have not joined yet
    CATCHING_UP = "catching_up"  # new members are still learners
    SHRINKING = "shrinking"  # some members are no longer wanted
    BLOCKED = "blocked"  # removing a member would leave no reachable quorum or no sound copy, or the members are fixed
    LEAVING = "leaving"  # this node is being removed
    HIBERNATING = "hibernating"  # scaled to 0: the members stay until the pods come back
    ENDING = "ending"  # the StatefulSet is being deleted, or is gone
    NO_QUORUM = "no_quorum"  # a quorum can never run, because too few of the voters are wanted
    FOLLOWING = "following"  # another node leads, and does the work
    UNKNOWN = "unknown"  # the wanted size could not be read, or not recently


@dataclass(frozen=True, slots=True)
class Intent:
    """How many members are wanted, as read from the StatefulSet."""

    replicas: int
    first_ordinal: int = 0
    deleting: bool = False
    settled: bool = True
    """Whether the StatefulSet controller has acted on this size."""
    uid: str = ""
    binding: bool = True
    """False if it was read from a mounted file, which may be old: members may then be added but not removed."""

    @property
    def counts(self) -> bool:
        """Whether it says which members are wanted. A set that is deleted or scaled to 0 does not."""
        return self.replicas > 0 and not self.deleting

    def wants(self, ordinal: NodeId) -> bool:
        """Whether a pod with this ordinal should be there."""
        return ordinal in self.ordinals()

    def ordinals(self) -> range:
        """Ordinals of the pods that should be there."""
        return range(self.first_ordinal, self.first_ordinal + self.replicas)


GONE: Final = Intent(0, deleting=True)
"""The API server says that there is no such StatefulSet."""


@dataclass(frozen=True, slots=True)
class Seat:
    """One member of the configuration in force, as this node knows it."""

    node_id: NodeId
    voter: bool = True
    reachable: bool = True
    """The member was heard just now."""
    caught_up: bool = True
    pod_absent: bool | None = None
    """None: not known."""
    uptime_s: float = float("inf")
    """Age of its process, as reported."""
    pod: PodState | None = None
    """None: not known. Only a stopping node reads it."""
    damaged: bool = False
    serves_nobody: bool = False
    rebuilds: bool = False

    @property
    def can_take_over(self) -> bool:
        """Whether it could lead now."""
        return self.voter and self.reachable and self.caught_up and not self.serves_nobody


@dataclass(frozen=True, slots=True)
class Absence:
    """How long a member has been surplus, silent and without a pod, at every check."""

    since: float
    last: float
    observations: int = 1


@dataclass(frozen=True, slots=True)
class Situation:
    """The input of `decide`."""

    own: NodeId
    leads: bool
    """This node leads and a quorum has confirmed it."""
    leader_known: bool
    intent: Intent | None
    """None: never read."""
    intent_age_s: float
    seats: tuple[Seat, ...]
    may_ask: bool = True
    """False if the API server refuses the request, so that asking again does not help."""
    stopping_s: float | None = None
    """Seconds since this node was told to stop; None if it was not."""
    unjoined: frozenset[NodeId] = frozenset()
    """Peers that hold no data."""
    change_open: bool = False
    """A change of the membership is not committed yet."""
    absences: Mapping[NodeId, Absence] = field(default_factory=dict)
    auto_join: bool = True
    auto_leave: bool = True
    remove_after_s: float = 60.0
    pod_gone: bool = False
    """The object of this node's own pod was removed or replaced."""
    fixed_by: str = ""
    """The consensus algorithm, if it cannot change the members."""
    copies: Copies | None = None
    is_comparing: bool = False
    """The voters still read their data for this leaving node."""
    time_left_s: float = float("inf")
    """Until a stopping node must end."""

    def has_seat(self, node_id: NodeId) -> bool:
        """Whether a node is a member."""
        return any(seat.node_id == node_id for seat in self.seats)


class Step(StrEnum):
    """What to do next."""

    WAIT = "wait"
    HAND_OVER = "hand_over"  # this node waits and serves no clients, so `Decision.node_id` is to lead
    STOP = "stop"  # this node may end now, and remains a member; a leader first hands over to `Decision.node_id`
    LEAVE = "leave"  # this node leaves the cluster; a leader first hands over to `Decision.node_id`
    ADD = "add"  # the leader adds a node, as a learner
    REMOVE = "remove"  # the leader removes a member whose pod will not come back; a stopping node may ask for that


@dataclass(frozen=True, slots=True)
class Decision:
    """The next step, and the reason for it."""

    state: ScaleState
    reason: str
    step: Step = Step.WAIT
    node_id: NodeId | None = None
    missing: tuple[NodeId, ...] = ()
    """The wanted voters for which a stopping node waits. Unwanted voters leave in turn, which is no trouble."""


def decide(situation: Situation) -> Decision:
    """Decide on one step. After each step the situation has changed, so decide again."""
    if situation.stopping_s is not None:
        return _stop(situation, situation.stopping_s)
    return _keep_members(situation) if situation.fixed_by else _lead(situation)


def find_surplus(intent: Intent | None, seats: Iterable[Seat]) -> list[Seat]:
    """Members that are not wanted, highest ordinal first, as the StatefulSet controller removes them."""
    if intent is None or not intent.counts:
        return []
    return sorted((seat for seat in seats if not intent.wants(seat.node_id)), key=lambda seat: -seat.node_id)


def find_heir(own: NodeId, intent: Intent | None, seats: Iterable[Seat]) -> NodeId | None:
    """
    The next leader when this node stops: a wanted voter that can be reached and has caught up.

    Of several, the one that started last: in a rollout it was restarted already, so leadership can stay there.
    A damaged voter comes late, because it would hand over again. One that rebuilds would drop its new store.
    """
    if intent is None or not intent.counts:
        return None
    wanted = [seat for seat in seats if seat.node_id != own and intent.wants(seat.node_id)]
    heirs = [seat for seat in wanted if seat.can_take_over]
    return min(heirs, key=lambda seat: (seat.rebuilds, seat.damaged, seat.uptime_s)).node_id if heirs else None


def watch_absences(
    before: Mapping[NodeId, Absence], seats: Iterable[Seat], intent: Intent | None, now: float
) -> dict[NodeId, Absence]:
    """
    Update which members are surplus, silent and without a pod.

    A member that is seen otherwise starts from zero. A check without an answer changes nothing, but two checks that are
    more than `FRESH_S` apart do not belong together.
    """
    after: dict[NodeId, Absence] = {}
    for seat in find_surplus(intent, seats):
        known = before.get(seat.node_id)
        if known is not None and now - known.last > FRESH_S:
            known = None
        if seat.reachable or seat.pod_absent is False:
            continue
        if seat.pod_absent:
            known = Absence(known.since, now, known.observations + 1) if known is not None else Absence(now, now)
        if known is not None:
            after[seat.node_id] = known
    return after


def unreachable_quorum(intent: Intent, seats: Iterable[Seat]) -> str | None:
    """Why a quorum of the voters can never run at this size; None if it can."""
    voters = sorted(seat.node_id for seat in seats if seat.voter)
    quorum = len(voters) // 2 + 1
    wanted = sum(map(intent.wants, voters))
    if not voters or not intent.replicas or wanted >= quorum:
        return None
    # Scaling brings only ordinals from the first one up; lower ones need another `ordinals.start`.
    having = [voter for voter in voters if voter >= intent.first_ordinal]
    if len(having) < quorum:
        way = f"lower spec.ordinals.start to {voters[0]}"
    else:
        way = f"scale to at least {having[quorum - 1] - intent.first_ordinal + 1}"
    return f"{way}: of {len(voters)} voters only {wanted} may run, {quorum} are needed"


def _at_rest(intent: Intent) -> Decision:
    """The decision for a set that is deleted or scaled to 0."""
    if intent.deleting:
        return Decision(ScaleState.ENDING, "the StatefulSet is deleted: every seat stays with its data")
    return Decision(ScaleState.HIBERNATING, "scaled to 0: every seat stays, for the cluster to come back as it was")


def _stop(s: Situation, stopping_s: float) -> Decision:
    """
    Decide between restart and leaving.

    Asked again until the removal is done, so that scaling up can still undo it.
    """
    intent = s.intent
    if not s.has_seat(s.own):
        return Decision(ScaleState.UNKNOWN, "this node holds no seat: there is nothing to leave", Step.STOP)
    if not s.auto_leave:
        return Decision(ScaleState.UNKNOWN, "auto_leave is off: the seat stays", Step.STOP)
    if intent is not None and not intent.binding:
        return Decision(ScaleState.UNKNOWN, "without the API a scale-down looks like a restart", Step.STOP)
    if intent is None or s.intent_age_s > stopping_s:
        if stopping_s < PATIENCE_S and s.may_ask:
            return Decision(ScaleState.UNKNOWN, "reading the size of the StatefulSet: a restart, or a scale-down?")
        return Decision(ScaleState.UNKNOWN, "the size of the StatefulSet cannot be read: taken as a restart", Step.STOP)
    return _stop_at_size(s, intent)


def _stop_at_size(s: Situation, intent: Intent) -> Decision:
    """The same, once the size has been read after the signal."""
    if s.pod_gone:
        heir = find_heir(s.own, intent, s.seats) if s.leads else None
        return Decision(ScaleState.UNKNOWN, "this pod is gone, and a successor needs its volume", Step.STOP, heir)
    if not intent.counts:
        return replace(_at_rest(intent), step=Step.STOP)
    if s.fixed_by:
        return _stop_as_member(s, intent)
    if intent.wants(s.own):
        return _clear_seat(s, intent) or _restart(s, intent)
    return _stay_for_data(s, intent) or _clear_seat(s, intent) or _leave(s, intent)


def _data_at_stake(s: Situation, intent: Intent) -> str | None:
    """
    Why the voters must not shrink to the wanted ones; None if they may.

    The whole scale-down counts, and not its next step: the StatefulSet stops all surplus pods, so each sound one stays.
    Without a wanted voter that answers, the rules for the quorum decide.
    """
    voters = {seat.node_id: seat for seat in s.seats if seat.voter}
    wanted = list(filter(intent.wants, voters))
    if s.copies is None or not any(voters[node_id].reachable for node_id in wanted):
        return None
    flaw = s.copies.flaw(voters, wanted)
    return flaw and f"at replicas={intent.replicas}, {flaw}. The surplus pods stay members"


def _stay_for_data(s: Situation, intent: Intent) -> Decision | None:
    """An unwanted voter runs on while the remaining ones need its data. If its time runs out, it stops as a member."""
    if not any(seat.node_id == s.own and seat.voter for seat in s.seats):
        return None
    if reason := _data_at_stake(s, intent):
        return Decision(ScaleState.BLOCKED, reason)
    if (work := _work_on_data(s, intent)) and s.time_left_s > LEAVING_S:
        return Decision(ScaleState.LEAVING, f"ordinal {s.own} is not wanted, but {work}")
    return None


def _work_on_data(s: Situation, intent: Intent) -> str | None:
    if rebuilding := [seat.node_id for seat in s.seats if seat.rebuilds and intent.wants(seat.node_id)]:
        return f"node {rebuilding[0]} is rebuilding"
    return "the voters first compare their data" if s.is_comparing else None


def _stop_as_member(s: Situation, intent: Intent) -> Decision:
    """Where the members are fixed, a pod that is scaled away stops as it does for a restart."""
    restart = _restart(s, intent)
    if intent.wants(s.own):
        return restart
    return replace(restart, state=ScaleState.BLOCKED, reason=_cannot_follow(s, intent))


def _keep_members(s: Situation) -> Decision:
    """Where the members are fixed, the leader reports any other size. Without a leader, every member does."""
    intent, voters = s.intent, {seat.node_id for seat in s.seats if seat.voter}
    reports = s.leads or (s.has_seat(s.own) and not s.leader_known)
    if reports and intent is not None and intent.counts and voters != set(intent.ordinals()):
        return Decision(ScaleState.BLOCKED, _cannot_follow(s, intent))
    return _lead(replace(s, change_open=False))  # such an algorithm refuses changes although none is open


def _cannot_follow(s: Situation, intent: Intent) -> str:
    voters = ", ".join(str(seat.node_id) for seat in s.seats if seat.voter)
    return (
        f"{s.fixed_by} cannot follow the StatefulSet to replicas={intent.replicas}: the voters stay nodes {voters}. "
        "Scale back, or install a new cluster"
    )


def _clear_seat(s: Situation, intent: Intent) -> Decision | None:
    """
    Have a voter removed that is unwanted and down, if there is one.

    It can't leave by itself, and it counts against the quorum that this node is about to weaken. So this can't wait
    for the leader's `_let_go`.
    """
    if not (s.leader_known and intent.settled) or s.intent_age_s > FRESH_S or _data_at_stake(s, intent):
        return None
    for seat in find_surplus(intent, s.seats):
        if seat.voter and not seat.reachable and seat.node_id != s.own:
            reason = f"node {seat.node_id} is not wanted and silent, and node {s.own} is about to stop"
            return Decision(ScaleState.SHRINKING, reason, Step.REMOVE, seat.node_id)
    return None


def _restart(s: Situation, intent: Intent) -> Decision:
    """Stop as a member, once the quorum can spare this node. One that has long heard no leader is in no quorum."""
    if s.leader_known and (awaited := awaited_by_restart(s.own, s.seats)):
        serving = [seat for seat in s.seats if seat.pod and seat.pod.serves]
        heir = find_heir(s.own, intent, serving) if s.leads else None
        step = Step.WAIT if heir is None else Step.HAND_OVER
        missing = tuple(filter(intent.wants, awaited))
        return Decision(ScaleState.STEADY, f"a restart, but {_needed_for(awaited)}", step, heir, missing)
    heir = find_heir(s.own, intent, s.seats) if s.leads else None
    return Decision(ScaleState.STEADY, f"a restart: ordinal {s.own} is wanted", Step.STOP, heir)


def _needed_for(awaited: Iterable[NodeId]) -> str:
    return f"the quorum needs this node while node {', '.join(map(str, awaited))} is down or stopping"


def _leave(s: Situation, intent: Intent) -> Decision:
    """Give up leadership and then the seat, once the remaining nodes can do without this one."""
    reason = f"scaled to {intent.replicas}: ordinal {s.own} is not wanted any more"
    if not s.leads:
        if not any(intent.wants(seat.node_id) for seat in s.seats):
            return Decision(
                ScaleState.LEAVING, "none of the wanted pods is a member yet: this node must first pass its data on"
            )
        if awaited := awaited_by_leaver(s.own, s.seats):
            missing = tuple(filter(intent.wants, awaited))
            return Decision(ScaleState.LEAVING, f"{reason}, but {_needed_for(awaited)}", missing=missing)
        return Decision(ScaleState.LEAVING, reason, Step.LEAVE)
    heir = find_heir(s.own, intent, s.seats)
    if heir is not None:
        return Decision(ScaleState.LEAVING, f"{reason}; node {heir} is to lead", Step.LEAVE, heir)
    # None of the remaining nodes can lead yet: this leader goes on working until one can.
    meanwhile = _lead(s)
    if meanwhile.step != Step.WAIT:
        return meanwhile
    return Decision(ScaleState.LEAVING, "no wanted voter can be reached and has caught up: nobody else could lead")


def _lead(s: Situation) -> Decision:
    """Add wanted members and remove surplus ones, one after the other."""
    intent = s.intent
    if intent is None:
        return Decision(ScaleState.UNKNOWN, "the size of the StatefulSet was never read")
    if not intent.counts:
        return _at_rest(intent)
    if not s.leads:
        return _follow(s, intent)
    if s.intent_age_s > FRESH_S:
        return Decision(ScaleState.UNKNOWN, f"the size of the StatefulSet was last read {s.intent_age_s:.0f} s ago")
    found = [_keep_or_let_go(seat, s, intent) for seat in find_surplus(intent, s.seats)] or [_fill(s, intent)]
    # Prefer a step that can be taken, then a problem that needs help.
    first = min(found, key=lambda one: (one.step != Step.REMOVE, one.state != ScaleState.BLOCKED))
    if s.change_open:
        return Decision(first.state, "a change of the membership is under way")
    came = _newcomer(s, intent)
    if came is not None and s.auto_join:
        return Decision(ScaleState.GROWING, f"node {came} is empty and wanted", Step.ADD, came)
    if came is not None and first.step != Step.REMOVE:
        return Decision(ScaleState.GROWING, f"node {came} is wanted, but auto_join is off: kvorum member add")
    return first


def _follow(s: Situation, intent: Intent) -> Decision:
    """A surplus leader that stays for its data has no clients and knows no new pods, so a follower acts for it."""
    if not s.leader_known:
        if hopeless := unreachable_quorum(intent, s.seats):
            return Decision(ScaleState.NO_QUORUM, hopeless)
    elif s.intent_age_s <= FRESH_S and (reason := _data_at_stake(s, intent)):
        came = _newcomer(s, intent)
        if s.auto_join and came is not None:
            return Decision(ScaleState.GROWING, f"node {came} is empty and wanted", Step.ADD, came)
        return Decision(ScaleState.BLOCKED, reason)
    return Decision(ScaleState.FOLLOWING, "the leader adds and removes members")


def _newcomer(s: Situation, intent: Intent) -> NodeId | None:
    return next((peer for peer in sorted(s.unjoined) if intent.wants(peer) and not s.has_seat(peer)), None)


def _keep_or_let_go(seat: Seat, s: Situation, intent: Intent) -> Decision:
    reason = _data_at_stake(s, intent) if seat.voter else None
    return _let_go(seat, s, intent) if reason is None else Decision(ScaleState.BLOCKED, reason)


def _let_go(seat: Seat, s: Situation, intent: Intent) -> Decision:
    """Remove a surplus member, or say why it stays for now."""
    absence = s.absences.get(seat.node_id, Absence(0.0, 0.0, 0))
    seconds = absence.last - absence.since
    others = [other for other in s.seats if other.voter and other.node_id != seat.node_id]
    up, quorum = sum(other.reachable for other in others), len(others) // 2 + 1
    state = ScaleState.SHRINKING
    if seat.node_id == s.own:
        why = "and leads: it leaves when its pod is stopped"
    elif not intent.binding:
        why = f"and only you can tell whether its pod comes back; if not: kvorum member remove {seat.node_id}"
    elif seat.reachable:
        why = "and still there: it leaves when its pod is stopped"
    elif not s.auto_leave:
        why = f"and silent, but auto_leave is off: kvorum member remove {seat.node_id}"
    elif seat.pod_absent is None:
        why = "and silent; whether its pod is there is not known"
    elif not seat.pod_absent:
        why = "and silent, but its pod is there still"
    elif not intent.settled:
        why = "and gone, but the StatefulSet controller has not seen the latest size yet"
    elif absence.observations < OBSERVATIONS_MIN or seconds < s.remove_after_s:
        why = f"and gone for {seconds:.0f} s; it is removed after {s.remove_after_s:.0f} s"
    elif seat.voter and up < quorum:
        state = ScaleState.BLOCKED
        why = f"and gone, but of the {len(others)} other voters only {up} can be reached and {quorum} are needed"
    else:
        why = "and silent, and its pod is gone"
        return Decision(state, f"node {seat.node_id} is not wanted {why}", Step.REMOVE, seat.node_id)
    return Decision(state, f"node {seat.node_id} is not wanted {why}")


def _fill(s: Situation, intent: Intent) -> Decision:
    """What is missing when there are no surplus members."""
    learners = [str(seat.node_id) for seat in s.seats if not seat.voter]
    if learners:
        return Decision(ScaleState.CATCHING_UP, f"node {', '.join(learners)} is catching up, and becomes a voter then")
    missing = [str(ordinal) for ordinal in intent.ordinals() if not s.has_seat(ordinal)]
    if missing:
        return Decision(ScaleState.GROWING, f"node {', '.join(missing)} has not joined yet")
    return Decision(ScaleState.STEADY, f"{intent.replicas} wanted, {intent.replicas} there")
