"""The one decision about joining and leaving: a table of situations, and rules that hold in every one."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.kubernetes._turns import PodState
from kvorum.kubernetes.decision import (
    FRESH_S,
    GONE,
    OBSERVATIONS_MIN,
    PATIENCE_S,
    Absence,
    Intent,
    ScaleState,
    Seat,
    Situation,
    Step,
    decide,
    unreachable_quorum,
    watch_absences,
)

WANT_1, WANT_2, WANT_3, WANT_5 = Intent(1), Intent(2), Intent(3), Intent(5)
LONG_GONE = Absence(0.0, 90.0, 30)


def voters(*node_ids):
    return tuple(Seat(node_id) for node_id in node_ids)


def lost(node_id, **changes):
    """A member whose pod is gone."""
    return Seat(node_id, **{"reachable": False, "caught_up": False, "pod_absent": True, **changes})


LEADER = Situation(
    own=0, leads=True, leader_known=True, intent=WANT_3, intent_age_s=0.1, seats=voters(0, 1, 2), remove_after_s=60.0
)
FOLLOWER = replace(LEADER, own=2, leads=False)
LEAVER = replace(FOLLOWER, stopping_s=1.0, intent=WANT_1)
SHRUNK = replace(LEADER, seats=(*voters(0, 1), lost(2)), intent=WANT_2, absences={2: LONG_GONE})
SERVES, STARTS = PodState(serves=True), PodState()
EARLIER, OWN, LATER = (PodState(deleted_at=second) for second in (1, 2, 3))


def stopping(intent, *pods):
    """Node 2 is stopped. It hears all voters, whose pods are in these states."""
    seats = tuple(Seat(node_id, pod=pod) for node_id, pod in enumerate(pods))
    return replace(FOLLOWER, stopping_s=1.0, intent=intent, seats=seats)


TABLE = [
    # taking turns
    ("a restart waits for a pod that starts", stopping(WANT_3, SERVES, STARTS, OWN), Step.WAIT),
    ("a restart waits for a pod that was deleted earlier", stopping(WANT_3, SERVES, EARLIER, OWN), Step.WAIT),
    ("a restart goes before a pod that was deleted later", stopping(WANT_3, SERVES, LATER, OWN), Step.STOP),
    ("in the same second the higher ordinal goes first", stopping(WANT_3, SERVES, OWN, OWN), Step.STOP),
    ("a container that is stopped alone goes last", stopping(WANT_3, SERVES, LATER, SERVES), Step.WAIT),
    ("five voters spare two", stopping(WANT_5, SERVES, SERVES, OWN, SERVES, STARTS), Step.STOP),
    ("a restart does not wait if no pod serves", stopping(WANT_3, STARTS, EARLIER, OWN), Step.STOP),
    ("a restart counts on the voters that it hears if no pod is read", stopping(WANT_3, None, None, None), Step.STOP),
    (
        "a restart waits for a silent voter if no pod is read",
        replace(FOLLOWER, stopping_s=1.0, seats=(*voters(0, 2), lost(1))),
        Step.WAIT,
    ),
    (
        "a restart does not wait without a leader",
        replace(stopping(WANT_3, SERVES, STARTS, OWN), leader_known=False),
        Step.STOP,
    ),
    ("a leader that waits hands over", replace(stopping(WANT_3, SERVES, STARTS, OWN), leads=True), Step.HAND_OVER),
    ("a leaver waits for a pod that the others will need", stopping(WANT_2, SERVES, EARLIER, OWN), Step.WAIT),
    (
        "a stopping node has an unwanted, silent voter removed at once",
        replace(FOLLOWER, stopping_s=1.0, seats=(*voters(0, 1, 2), lost(3, pod_absent=None))),
        Step.REMOVE,
    ),
    # told to stop
    ("a wanted pod that is stopped restarts", replace(FOLLOWER, stopping_s=1.0), Step.STOP),
    ("a pod above the new size leaves", LEAVER, Step.LEAVE),
    ("a pod below ordinals.start leaves", replace(LEAVER, own=0, intent=Intent(3, first_ordinal=1)), Step.LEAVE),
    ("a pod inside a shifted range restarts", replace(LEAVER, intent=Intent(1, first_ordinal=2)), Step.STOP),
    ("a pod of a StatefulSet that is being deleted stops", replace(LEAVER, intent=Intent(1, deleting=True)), Step.STOP),
    ("a pod of a StatefulSet that is gone (404) stops", replace(LEAVER, intent=GONE), Step.STOP),
    ("a pod of a cluster scaled to 0 stops", replace(LEAVER, intent=Intent(0)), Step.STOP),
    ("a stopped pod asks again while the API does not answer", replace(LEAVER, intent=None), Step.WAIT),
    (
        "a stopped pod takes silence of the API for a restart",
        replace(LEAVER, intent=None, stopping_s=PATIENCE_S),
        Step.STOP,
    ),
    ("a stopped pod that may not ask does not ask again", replace(LEAVER, intent=None, may_ask=False), Step.STOP),
    ("a stopped pod that may not ask any more restarts", replace(LEAVER, intent_age_s=9.0, may_ask=False), Step.STOP),
    ("a leaver goes on though it may not ask any more", replace(LEAVER, may_ask=False), Step.LEAVE),
    ("a size read before the signal does not count", replace(LEAVER, intent_age_s=1.5), Step.WAIT),
    (
        "a size read before the signal is a restart in the end",
        replace(LEAVER, intent_age_s=PATIENCE_S + 2, stopping_s=PATIENCE_S + 1),
        Step.STOP,
    ),
    ("a leaver goes on though the API falls silent", replace(LEAVER, stopping_s=60.0, intent_age_s=50.0), Step.LEAVE),
    ("undo: a leaver that is wanted again restarts", replace(LEAVER, stopping_s=30.0, intent=WANT_3), Step.STOP),
    (
        "a size that the controller has not seen yet counts",
        replace(LEAVER, intent=Intent(1, settled=False)),
        Step.LEAVE,
    ),
    ("a node without a seat has nothing to leave", replace(LEAVER, seats=voters(0, 1)), Step.STOP),
    ("a node that was never born has nothing to leave", replace(LEAVER, seats=()), Step.STOP),
    ("with auto_leave off a surplus pod only stops", replace(LEAVER, auto_leave=False), Step.STOP),
    ("a mounted file lets nobody leave", replace(LEAVER, intent=Intent(1, binding=False)), Step.STOP),
    ("a learner leaves as well", replace(LEAVER, seats=(*voters(0, 1), Seat(2, voter=False))), Step.LEAVE),
    ("nobody leaves while no wanted pod is a member", replace(LEAVER, intent=Intent(3, first_ordinal=3)), Step.WAIT),
    ("a leaver asks though it knows no leader", replace(LEAVER, leader_known=False), Step.LEAVE),
    ("a surplus leader hands over and leaves", replace(LEAVER, leads=True), Step.LEAVE),
    (
        "a surplus leader without an heir stays a while",
        replace(LEAVER, leads=True, seats=(Seat(0, reachable=False), *voters(1, 2))),
        Step.WAIT,
    ),
    (
        "a surplus leader waits for its heir to catch up",
        replace(LEAVER, leads=True, seats=(Seat(0, caught_up=False), *voters(1, 2))),
        Step.WAIT,
    ),
    (
        "a surplus leader does not hand over to a learner",
        replace(LEAVER, leads=True, seats=(Seat(0, voter=False), *voters(1, 2))),
        Step.WAIT,
    ),
    (
        "a surplus leader takes its heirs in first",
        replace(LEAVER, leads=True, intent=Intent(1, first_ordinal=3), unjoined=frozenset({3})),
        Step.ADD,
    ),
    # leading
    ("three wanted and three there", LEADER, Step.WAIT),
    (
        "a wanted node that has not joined is taken in",
        replace(LEADER, intent=WANT_5, unjoined=frozenset({3})),
        Step.ADD,
    ),
    (
        "of two that have not joined the lower comes first",
        replace(LEADER, intent=WANT_5, unjoined=frozenset({4, 3})),
        Step.ADD,
    ),
    ("a node that has not joined but is not wanted stays out", replace(LEADER, unjoined=frozenset({3})), Step.WAIT),
    ("a wiped directory in a seat is not added again", replace(LEADER, unjoined=frozenset({2})), Step.WAIT),
    (
        "with auto_join off nobody is taken in",
        replace(LEADER, seats=voters(0, 1), unjoined={2}, auto_join=False),
        Step.WAIT,
    ),
    ("a mounted file takes members in", replace(LEADER, intent=Intent(5, binding=False), unjoined={3}), Step.ADD),
    ("a stale size takes nobody in", replace(LEADER, intent=WANT_5, intent_age_s=FRESH_S + 1, unjoined={3}), Step.WAIT),
    ("an open change comes first", replace(LEADER, intent=WANT_5, unjoined={3}, change_open=True), Step.WAIT),
    ("a follower takes nobody in", replace(FOLLOWER, intent=WANT_5, unjoined={3}), Step.WAIT),
    ("a size never read takes nobody in", replace(LEADER, intent=None, unjoined={3}), Step.WAIT),
    ("a StatefulSet that is gone takes nobody in", replace(LEADER, intent=GONE, unjoined={3}), Step.WAIT),
    (
        "a StatefulSet that ends takes nobody in",
        replace(LEADER, intent=Intent(5, deleting=True), unjoined={3}),
        Step.WAIT,
    ),
    (
        "a retained directory that was set aside comes as an empty one and is taken in",
        replace(LEADER, seats=voters(0, 1), unjoined={2}),
        Step.ADD,
    ),
    (
        "a learner that is stuck does not keep others out",
        replace(
            LEADER, intent=Intent(5), seats=(*voters(0, 1, 2), Seat(3, voter=False, caught_up=False)), unjoined={4}
        ),
        Step.ADD,
    ),
    (
        "a learner that is stuck is not removed",
        replace(LEADER, intent=Intent(4), seats=(*voters(0, 1, 2), lost(3, voter=False)), absences={3: LONG_GONE}),
        Step.WAIT,
    ),
    ("a surplus member whose pod is long gone is removed", SHRUNK, Step.REMOVE),
    (
        "a surplus learner whose pod is long gone is removed",
        replace(SHRUNK, seats=(*voters(0, 1), lost(2, voter=False))),
        Step.REMOVE,
    ),
    ("a surplus member that answers is kept", replace(SHRUNK, seats=voters(0, 1, 2)), Step.WAIT),
    (
        "a surplus member that answers without a pod is kept",
        replace(SHRUNK, seats=(*voters(0, 1), Seat(2, pod_absent=True))),
        Step.WAIT,
    ),
    (
        "a silent surplus member whose pod is there is kept",
        replace(SHRUNK, seats=(*voters(0, 1), lost(2, pod_absent=False))),
        Step.WAIT,
    ),
    (
        "a silent surplus member nobody knows the pod of is kept",
        replace(SHRUNK, seats=(*voters(0, 1), lost(2, pod_absent=None))),
        Step.WAIT,
    ),
    ("a member absent for a moment is kept", replace(SHRUNK, absences={2: Absence(0.0, 59.0, 30)}), Step.WAIT),
    ("a member seen absent twice is kept", replace(SHRUNK, absences={2: Absence(0.0, 90.0, 2)}), Step.WAIT),
    ("a member never seen absent is kept", replace(SHRUNK, absences={}), Step.WAIT),
    ("a stale size removes nobody", replace(SHRUNK, intent_age_s=FRESH_S + 1), Step.WAIT),
    (
        "a size that the controller has not seen removes nobody",
        replace(SHRUNK, intent=Intent(2, settled=False)),
        Step.WAIT,
    ),
    ("scaled to 0 removes nobody", replace(SHRUNK, intent=Intent(0)), Step.WAIT),
    ("a StatefulSet that is being deleted removes nobody", replace(SHRUNK, intent=Intent(2, deleting=True)), Step.WAIT),
    ("a StatefulSet that is gone removes nobody", replace(SHRUNK, intent=GONE), Step.WAIT),
    ("a mounted file removes nobody", replace(SHRUNK, intent=Intent(2, binding=False)), Step.WAIT),
    ("with auto_leave off nobody is removed", replace(SHRUNK, auto_leave=False), Step.WAIT),
    ("while a change is open nobody is removed", replace(SHRUNK, change_open=True), Step.WAIT),
    ("a follower removes nobody", replace(SHRUNK, leads=False), Step.WAIT),
    ("a wanted member that is long gone is never removed", replace(SHRUNK, intent=WANT_3), Step.WAIT),
    (
        "a removal that would leave no quorum is not made",
        replace(SHRUNK, seats=(Seat(0), Seat(1, reachable=False), lost(2))),
        Step.WAIT,
    ),
    (
        "of two surplus members the higher goes first",
        replace(
            SHRUNK,
            intent=WANT_3,
            seats=(*voters(0, 1, 2), lost(3), lost(4)),
            absences={3: LONG_GONE, 4: LONG_GONE},
        ),
        Step.REMOVE,
    ),
    (
        "a surplus leader removes others, not itself",
        replace(SHRUNK, own=3, intent=WANT_3, seats=(*voters(0, 1, 2, 3), lost(4)), absences={4: LONG_GONE}),
        Step.REMOVE,
    ),
    ("a surplus leader that nobody stops stays", replace(LEADER, own=2, intent=WANT_2), Step.WAIT),
    (
        "whoever is wanted comes before whoever goes",
        replace(SHRUNK, seats=(Seat(0), Seat(2), lost(3)), own=0, unjoined={1}),
        Step.ADD,
    ),
]


@pytest.mark.parametrize(("situation", "step"), [row[1:] for row in TABLE], ids=[row[0] for row in TABLE])
def test_each_situation_has_one_answer(situation, step) -> None:
    """The row's situation leads to the row's decision, with a known state and a reason in words."""
    decision = decide(situation)

    assert decision.step == step, decision
    assert decision.state in ScaleState
    assert len(decision.reason) > 10


@pytest.mark.parametrize(
    ("situation", "state"),
    [
        (LEADER, ScaleState.STEADY),
        (replace(LEADER, intent=WANT_5), ScaleState.GROWING),
        (replace(LEADER, seats=(*voters(0, 1), Seat(2, voter=False))), ScaleState.CATCHING_UP),
        (replace(LEADER, intent=WANT_2), ScaleState.SHRINKING),
        (replace(SHRUNK, change_open=True), ScaleState.SHRINKING),
        (replace(SHRUNK, seats=(Seat(0), Seat(1, reachable=False), lost(2))), ScaleState.BLOCKED),
        (replace(LEADER, intent=Intent(0)), ScaleState.HIBERNATING),
        (replace(LEADER, intent=GONE), ScaleState.ENDING),
        (replace(LEADER, intent=None), ScaleState.UNKNOWN),
        (FOLLOWER, ScaleState.FOLLOWING),
        (replace(FOLLOWER, intent=WANT_1, own=0, leader_known=False), ScaleState.NO_QUORUM),
        (replace(FOLLOWER, leader_known=False), ScaleState.FOLLOWING),
        (LEAVER, ScaleState.LEAVING),
    ],
)
def test_each_standing_has_a_state_of_its_own(situation, state) -> None:
    """What the metric shows is the word for where the cluster stands."""
    assert state == decide(situation).state


def test_lower_node_is_added_and_higher_one_removed_first() -> None:
    """Growing goes up and shrinking goes down, as the StatefulSet controller does."""
    grown = decide(replace(LEADER, intent=WANT_5, unjoined=frozenset({4, 3})))
    shrunk = decide(
        replace(
            SHRUNK, intent=WANT_1, seats=(*voters(0, 1, 2), lost(3), lost(4)), absences=dict.fromkeys((3, 4), LONG_GONE)
        )
    )

    assert grown.step == Step.ADD
    assert shrunk.step == Step.REMOVE
    assert (3, 4) == (grown.node_id, shrunk.node_id)


DAMAGED = Seat(0, damaged=True, pod=PodState(uid="unready"))


@pytest.mark.parametrize(
    ("damaged", "other_pod", "missing"),
    [
        pytest.param(DAMAGED, SERVES, (), id="answers"),
        pytest.param(DAMAGED, LATER, (), id="first in line"),
        pytest.param(DAMAGED, EARLIER, (1,), id="second in line"),
        pytest.param(replace(DAMAGED, reachable=False), SERVES, (0,), id="silent"),
        pytest.param(replace(DAMAGED, pod=replace(EARLIER, uid="unready")), SERVES, (0,), id="stops first"),
        pytest.param(replace(DAMAGED, pod=PodState()), SERVES, (0,), id="deleted by force"),
    ],
)
def test_damaged_voter_counts_while_it_answers_and_its_pod_stays(damaged, other_pod, missing) -> None:
    """Node 2 restarts."""
    seats = (damaged, Seat(1, pod=other_pod), Seat(2, pod=OWN))
    decision = decide(replace(LEAVER, intent=Intent(3), seats=seats))
    assert (decision.step, decision.missing) == (Step.WAIT if missing else Step.STOP, missing)


def test_leader_prefers_an_undamaged_heir() -> None:
    """Also if the damaged voter has started last."""
    seats = (replace(DAMAGED, uptime_s=1), *voters(1, 2))
    assert decide(replace(LEAVER, leads=True, intent=Intent(3), seats=seats)).node_id == 1


def test_leader_hands_over_to_a_voter_that_stays() -> None:
    """Leadership goes at once to where it can stay: not to the next one that leaves."""
    decision = decide(replace(LEAVER, leads=True, intent=WANT_2, seats=(Seat(0, reachable=False), *voters(1, 2))))

    assert decision.step == Step.LEAVE
    assert decision.node_id == 1


def test_without_api_a_surplus_member_is_named_with_the_command() -> None:
    """Who may not ask the API tells the operator what to type."""
    decision = decide(replace(SHRUNK, intent=Intent(2, binding=False)))

    assert "kvorum member remove 2" in decision.reason


@pytest.mark.parametrize(
    ("intent", "seats", "said"),
    [
        (WANT_1, voters(0, 1, 2), "scale to at least 2: of 3 voters only 1 may run, 2 are needed"),
        (WANT_2, voters(0, 1, 2, 3, 4), "scale to at least 3"),
        (WANT_2, voters(0, 1, 2), None),
        (Intent(0), voters(0, 1, 2), None),
        (Intent(1, first_ordinal=1), voters(0, 1, 2), "scale to at least 2"),
        (Intent(1, first_ordinal=2), voters(0, 1, 2), "lower spec.ordinals.start to 0"),
        (WANT_1, (*voters(0), Seat(1, voter=False), Seat(2, voter=False)), None),
        (WANT_1, (), None),
    ],
)
def test_a_size_below_the_quorum_says_how_far_to_scale_up(intent, seats, said) -> None:
    """After 3 to 0 to 1 no quorum can run: the text names the smallest size at which one can."""
    text = unreachable_quorum(intent, seats)

    assert text is None if said is None else said in (text or "")


# --- absences ---


def _watched(*looks):
    absences = {}
    for now, seat in looks:
        absences = watch_absences(absences, (Seat(0), seat), WANT_2, now)
    return absences


def test_absence_lasts_from_the_first_look_to_the_last() -> None:
    """Looks that agree add up."""
    assert {2: Absence(0.0, 4.0, 3)} == _watched((0.0, lost(2)), (2.0, lost(2)), (4.0, lost(2)))


@pytest.mark.parametrize("seen", [Seat(2), lost(2, reachable=True), lost(2, pod_absent=False)])
def test_absence_ends_when_the_member_or_its_pod_is_seen(seen) -> None:
    """One look at which it is there, and the count begins anew."""
    assert {2: Absence(4.0, 4.0, 1)} == _watched((0.0, lost(2)), (2.0, seen), (4.0, lost(2)))


def test_absence_is_not_counted_while_nobody_can_say() -> None:
    """A look without an answer adds nothing and, alone, breaks nothing."""
    looks = _watched((0.0, lost(2)), (2.0, lost(2, pod_absent=None)), (4.0, lost(2)))

    assert {2: Absence(0.0, 4.0, 2)} == looks


def test_absence_broken_in_between_begins_anew() -> None:
    """Two looks too far apart say nothing about the time between them."""
    late = FRESH_S + 1

    assert {2: Absence(late, late, 1)} == _watched((0.0, lost(2)), (late, lost(2)))
    assert {} == _watched((0.0, lost(2)), (late, lost(2, pod_absent=None)))


@pytest.mark.parametrize("intent", [WANT_3, GONE, None])
def test_absence_is_not_counted_for_who_may_be_wanted(intent) -> None:
    """Without a size that excludes the member nothing is held against it."""
    assert {} == watch_absences({2: LONG_GONE}, (lost(2),), intent, 91.0)


# --- in every situation ---

seats_strategy = st.lists(
    st.builds(
        Seat,
        node_id=st.integers(0, 7),
        voter=st.booleans(),
        reachable=st.booleans(),
        caught_up=st.booleans(),
        pod_absent=st.sampled_from([True, False, None]),
    ),
    max_size=7,
    unique_by=lambda seat: seat.node_id,
).map(tuple)
intents = st.one_of(
    st.none(),
    st.just(GONE),
    st.builds(
        Intent,
        replicas=st.integers(0, 7),
        first_ordinal=st.integers(0, 2),
        deleting=st.booleans(),
        settled=st.booleans(),
        binding=st.booleans(),
    ),
)
situations = st.builds(
    Situation,
    own=st.integers(0, 7),
    leads=st.booleans(),
    leader_known=st.booleans(),
    intent=intents,
    intent_age_s=st.floats(0, 20),
    seats=seats_strategy,
    may_ask=st.booleans(),
    stopping_s=st.one_of(st.none(), st.floats(0, 20)),
    unjoined=st.frozensets(st.integers(0, 8)),
    change_open=st.booleans(),
    absences=st.dictionaries(
        st.integers(0, 7), st.builds(Absence, st.just(0.0), st.floats(0, 120), st.integers(1, 6)), max_size=8
    ),
    auto_join=st.booleans(),
    auto_leave=st.booleans(),
    remove_after_s=st.just(60.0),
)
likely = st.builds(
    replace,
    situations,
    intent=st.builds(Intent, replicas=st.integers(1, 4)),
    intent_age_s=st.floats(0, 2),
    leads=st.just(value=True),
    change_open=st.just(value=False),
    auto_leave=st.just(value=True),
)


@pytest.mark.slow
@settings(max_examples=600, deadline=None)
@given(st.one_of(situations, likely))
def test_no_situation_leads_to_harm(s) -> None:
    """Nobody who is wanted, answers, or may come back loses a seat; no quorum is given away; one step at a time."""
    decision = decide(s)

    if decision.step in (Step.STOP, Step.LEAVE):
        assert s.stopping_s is not None
    if decision.step in (Step.LEAVE, Step.REMOVE, Step.ADD):
        assert s.intent is not None
        assert s.intent.replicas > 0
        assert not s.intent.deleting
    if decision.step == Step.LEAVE:
        assert not s.intent.wants(s.own)
        assert s.intent.binding
        assert s.auto_leave
        assert s.intent_age_s <= s.stopping_s
        assert s.has_seat(s.own)
        assert s.leads == (decision.node_id is not None)
        assert any(s.intent.wants(seat.node_id) for seat in s.seats)
        assert decision.node_id is None or s.intent.wants(decision.node_id)
    if decision.step == Step.REMOVE:
        seat = next(seat for seat in s.seats if seat.node_id == decision.node_id)
        assert decision.node_id != s.own
        assert not s.intent.wants(decision.node_id)
        assert s.intent.settled
        assert s.intent.binding
        assert s.auto_leave
        assert s.intent_age_s <= FRESH_S
        assert not seat.reachable
    if decision.step == Step.REMOVE and s.stopping_s is None:  # a stopping node only asks, and the leader counts
        assert s.leads
        assert not s.change_open
        assert seat.pod_absent is True
        assert s.absences[decision.node_id].last - s.absences[decision.node_id].since >= s.remove_after_s
        assert s.absences[decision.node_id].observations >= OBSERVATIONS_MIN
        left = [other for other in s.seats if other.voter and other.node_id != decision.node_id]
        assert not seat.voter or 2 * sum(other.reachable for other in left) > len(left)
    if decision.step == Step.ADD:
        assert s.leads
        assert not s.change_open
        assert s.auto_join
        assert decision.node_id in s.unjoined
        assert s.intent.wants(decision.node_id)
        assert not s.has_seat(decision.node_id)
