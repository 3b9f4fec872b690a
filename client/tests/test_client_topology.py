"""The pure core that chooses nodes: tables of facts, and the choices that follow from them."""

from __future__ import annotations

import math
from dataclasses import replace
from random import Random

import pytest

from kvorum_client import Member, NodeStatus
from kvorum_client._nodes.address import REDIALS_MAX, Address, Lateness
from kvorum_client._nodes.topology import Fault, Topology, Use

A, B, C = OWN = ("a:1", "b:1", "c:1")
SERVICE = "service:1"


def said(node_id, at=None, *, leader=0, term=1, applied=10, commit=10, unheard=(), **more):
    """What a node says at an address, by default its own. It has not heard the members ``unheard`` for a second."""
    members = tuple(Member(n, own, None, True, 1000 if n in unheard else 20) for n, own in enumerate(OWN))
    role, named = "leader" if leader == node_id else "follower", None if leader is None else OWN[leader]
    status = NodeStatus(at or OWN[node_id], node_id, role, term, leader, named, commit, applied, 0, members, "", 1)
    return replace(status, **more)


def step(topology, now, watched=()):
    """Do what the monitor does, and give the questions."""
    for endpoint in topology.wanted(now, watched):
        if endpoint not in topology.addresses:
            topology.discovered(endpoint)
    asked = topology.questions(now, watched)
    topology.decide(now)
    return asked


def answer(topology, now, *statuses):
    for status in statuses:
        topology.told(status, now)
        topology.ended(status.endpoint, now, answered=True)
    topology.decide(now)


def after_round(topology, now, *statuses, troubled=True):
    """A round begins, and these answers come at once. The other addresses stay silent."""
    assert topology.look(now, troubled=troubled)
    step(topology, now)
    answer(topology, now, *statuses)
    return topology


def calm(given=OWN, statuses=None, **options):
    """A client that has asked its addresses at the time 0. Node 0 leads."""
    topology = Topology(given, Random(1), refresh_s=5, interval_s=0.1, **options)
    return after_round(topology, 0, *(statuses or map(said, range(3))), troubled=False)


ELECTED = [said(n, leader=1, term=2) for n in (1, 2)]


@pytest.mark.parametrize(
    ("statuses", "faults", "target"),
    [
        ([said(0), said(1), said(2)], {}, A),
        ([said(0), said(1, sickness="disk"), said(2)], {}, A),
        ([said(0), said(1, aside=True), said(2)], {1: Fault.ASIDE}, A),
        ([said(0), said(1, leader=None), said(2)], {1: Fault.LEADERLESS}, A),
        ([said(0), said(1, unheard=[0]), said(2)], {1: Fault.CUT_OFF}, A),
        ([said(0, unheard=[1]), said(1), said(2)], {1: Fault.CUT_OFF}, A),
        ([said(0), said(1, unheard=[2]), said(2, unheard=[1])], {}, A),
        ([said(0), said(1, leader=None, term=7), said(2)], {1: Fault.LEADERLESS}, A),
        ([said(0), said(1)], {2: Fault.SILENT}, A),
        ([*ELECTED, said(0)], {0: Fault.REPLACED}, B),
        ([said(1), said(2)], {0: Fault.SILENT}, B),
        ([said(0, unheard=[1, 2]), said(1), said(2)], dict.fromkeys(range(3), Fault.CUT_OFF), None),
    ],
    ids=[
        "all well",
        "sick but serving",
        "aside",
        "no leader",
        "deaf follower",
        "mute follower",
        "followers apart",
        "candidate with a high ballot",
        "frozen follower",
        "replaced leader answers",
        "leader out of reach",
        "isolated leader",
    ],
)
def test_round_shows_the_faults_and_the_target(statuses, faults, target):
    """A little less than a second after it began."""
    topology = after_round(calm(), 10, *statuses)
    topology.decide(10.9)

    assert {n: found[0] for n in range(3) if (found := topology.faults(n, 10.9))} == faults
    assert topology.target == target
    assert topology.tiers(10.9)[0] == ([OWN[n] for n in range(3) if n not in faults] or [*OWN])


@pytest.mark.parametrize(
    ("statuses", "use", "leaves_after_s"),
    [
        ([said(1), said(2)], Use.WATCH, 0.41),
        ([said(1), said(2)], Use.DIAL, 0.41),
        ([said(1), said(2)], Use.SILENT_CALLS, 0.71),
        ([said(1), said(2)], Use.UPLOAD, None),
        (ELECTED, Use.SILENT_CALLS, 0.21),
        (ELECTED, Use.UPLOAD, 0.21),
        ([said(0), said(1), said(2)], Use.SILENT_CALLS, None),
        ([], Use.SILENT_CALLS, None),
        ([said(1, leader=None), said(2, leader=None)], Use.WATCH, None),
        ([said(0, aside=True), said(1), said(2)], Use.CALLS, 0),
        ([said(n, aside=True) for n in range(3)], Use.CALLS, None),
    ],
)
def test_connection_leaves_node_0_only_for_a_better_node(statuses, use, leaves_after_s):
    """A busy node that says its status keeps its calls, and so does every node while no other one serves."""
    topology = after_round(calm(), 10, *statuses)
    if statuses is ELECTED:  # a new leader begins another round
        step(topology, 10)
        answer(topology, 10, *statuses)

    moments = (0, 0.19, 0.21, 0.39, 0.41, 0.69, 0.71, 5)
    assert next((after for after in moments if topology.leaves(A, 0, use, 10 + after)), None) == leaves_after_s


def test_leader_whose_replies_come_is_not_silent():
    """Its status may wait behind other work."""
    topology = after_round(calm(), 10, said(1), said(2))
    topology.heard(A, 0, 10.6)
    topology.decide(11)

    assert (topology.target, topology.faults(0, 11)) == (A, [])


def test_calls_return_to_the_leader_only_when_it_is_heard():
    """Neither the followers' word nor a hint brings them back."""
    topology = after_round(calm(), 10, said(1), said(2))
    for now in (11, 20, 30):
        topology.ended(A, now, answered=False)
        topology.hinted(A, now)
        assert after_round(topology, now, said(1), said(2), troubled=False).target == B

    answer(topology, 31, said(0))
    assert topology.target == A


def test_follower_is_asked_again_before_its_word_from_the_election_counts():
    """Otherwise every election would drive all watches to the leader."""
    topology = after_round(calm(), 10, said(1, leader=None), said(2, leader=None))
    answer(topology, 10.5, ELECTED[0])

    assert C in step(topology, 10.5)
    answer(topology, 10.5, ELECTED[0])
    assert not topology.leaves(C, 2, Use.WATCH, 10.51)


@pytest.mark.parametrize(
    ("own", "leaders", "lags"),
    [(10, 20, True), (19, 30, True), (20, 30, False), (10, 10, False)],
    ids=["stuck", "slow", "keeps up", "all are slow"],
)
def test_node_lags_if_it_has_not_applied_what_another_one_has(own, leaders, lags):
    """Index 20 was committed 0.3 s ago. Nodes of 0.5.0 say nothing else about their health."""
    topology = after_round(calm(), 10, said(1), said(0, commit=20), said(2, commit=20), troubled=False)
    assert step(topology, 10.31, [1]) == [B]
    answer(topology, 10.31, said(1, applied=own), said(0, applied=leaders, commit=30))

    assert topology.leaves(B, 1, Use.WATCH, 10.31) == lags


@pytest.mark.parametrize(
    ("status", "troubled", "wanted"),
    [
        (said(1, SERVICE), False, set()),
        (said(0, SERVICE), True, set()),
        (said(1, SERVICE), True, {A}),
        (said(1, SERVICE, aside=True), False, {*OWN}),
        (said(1, SERVICE, leader=None), False, {*OWN}),
        (None, False, {*OWN}),
    ],
    ids=["all well", "busy leader", "calls wait at a follower", "aside", "no leader", "silent"],
)
def test_members_own_addresses_are_used_only_in_need(status, troubled, wanted):
    """Until one of them has answered, the given address keeps the calls."""
    before = said(status.node_id if status else 1, SERVICE)
    topology = after_round(calm([SERVICE], [before]), 10, *filter(None, [status]), troubled=troubled)
    step(topology, 10.3)

    assert topology.addresses.keys() - {SERVICE} == wanted
    assert (topology.target, topology.tiers(10.3)) == (SERVICE, [[SERVICE]])


def test_connections_through_one_address_are_judged_by_their_nodes():
    """The address answers, because its other connections lead elsewhere."""
    topology = calm([SERVICE], [said(2, SERVICE), said(1, SERVICE)])
    after_round(topology, 10, said(1, SERVICE))

    assert [topology.leaves(SERVICE, n, Use.SILENT_CALLS, 10.8) for n in (1, 2, None)] == [False, True, True]


@pytest.mark.parametrize(
    ("gap_s", "probes"),
    [(6, [13]), (4, [11, 12, 13]), (0.05, [10.3, 10.6, 11.6, 12.6])],
    ids=["idle program", "quiet watch", "lively watch"],
)
def test_probes_come_sooner_only_when_a_lively_watch_falls_silent(gap_s, probes):
    """The last reply came at the time 10. The probes ask nobody else."""
    topology, asked_at = calm(), []
    answer(topology, 9, said(1))
    for now in (10 - gap_s, 10):
        topology.heard(B, 1, now)
        topology.changed(1, now)
    while (now := topology.wake_at(10, [1])) < 13.1:
        assert step(topology, now, [1]) == [B]
        answer(topology, now, said(1))
        asked_at.append(now)

    assert asked_at == pytest.approx(probes)


@pytest.mark.parametrize(
    ("now", "calls", "asks"), [(10, 5, False), (10, 6, True), (60, 0, True)], ids=["idle", "at work", "after a minute"]
)
def test_idle_program_goes_without_most_rounds(now, calls, asks):
    """Its calls go on trusting the leader, and one node tells it the members."""
    topology = calm(statuses=[said(n) for n in range(3)])
    topology.addresses[A].replies = calls
    topology.catch_up(now)
    topology.keep_up(now)

    assert step(topology, now) == ([*OWN] if asks else [A])
    assert topology.trusted_until == now + 5


@pytest.mark.parametrize(("turn_at", "probe_at"), [(9.5, 10.3), (1, 13)])
def test_waiter_that_has_just_had_its_turn_probes_soon(turn_at, probe_at):
    """So a frozen leader delays a busy lock no longer than the election."""
    topology = calm()
    answer(topology, 9, said(0))
    topology.changed(0, turn_at)
    topology.heard(A, 0, 10)
    topology.placed(0, 10)

    assert topology.wake_at(10, [0]) == pytest.approx(probe_at)


def test_given_address_that_has_failed_is_asked_once_more_without_a_call():
    """It may lead to another cluster now, while the members of the old one still answer."""
    topology = calm([SERVICE], [said(0, SERVICE)])
    service = topology.addresses[SERVICE]
    topology.heard(SERVICE, 0, 1)
    service.failures, service.rest_until = 1, 10.05
    assert step(topology, 10) == list(OWN)
    answer(topology, 10, *map(said, range(3)))

    assert topology.wake_at(10, ()) == 10.05
    assert step(topology, 10.05) == [SERVICE]
    topology.ended(SERVICE, 10.06, answered=False)
    service.rest_until = 10.2
    assert (topology.wake_at(10.06, ()), step(topology, 11)) == (float("inf"), [])


def test_nothing_is_asked_through_a_service_without_a_call_or_a_watch():
    """Nor is a single node probed, since its watches have nowhere else to go."""
    idle = calm([SERVICE], [said(0, SERVICE)])
    alone = calm([SERVICE], [said(0, SERVICE, members=said(0).members[:1])])

    assert step(idle, 100) == step(alone, 100, [0]) == []
    assert idle.wake_at(100, ()) == alone.wake_at(100, [0]) == math.inf


def asked_while_idle(topology, answering, until):
    """The questions of a program without calls, with their times. The addresses ``answering`` give their status."""
    asked, now = [], 0
    while (now := topology.wake_at(now, ())) < until:
        while questions := step(topology, now):
            asked += [(now, endpoint) for endpoint in questions]
            for endpoint in questions:
                if endpoint in answering:
                    answer(topology, now, said(OWN.index(endpoint)))
                else:
                    topology.ended(endpoint, now, answered=False)
    return asked


@pytest.mark.parametrize(
    ("given", "answering", "asked"),
    [
        (OWN, OWN, [(5, A), (10, B), (15, C)]),
        ([B], OWN, [(5, B), (10, B), (15, B)]),
        (OWN, [B, C], [(5, A), (5, B), (10, C), (15, B)]),
        (OWN, [], [(5, A), (5, B), (5, C), (10, A), (15, B)]),
    ],
    ids=["in turn", "one node's address", "one is silent", "all are silent"],
)
def test_client_that_was_given_nodes_asks_one_for_the_members(given, answering, asked):
    """Without any call. An outage does not make it ask more often."""
    topology = calm(given, [said(OWN.index(each)) for each in given])

    assert asked_while_idle(topology, answering, until=16) == asked


def test_call_through_a_service_asks_for_the_members_once():
    """The address may be another name of a node."""
    status = said(0, SERVICE)
    topology = calm([SERVICE], [status])
    topology.keep_up(20)
    assert step(topology, 20) == [SERVICE]

    answer(topology, 20, status)
    assert topology.wake_at(20, ()) == math.inf


def test_overloaded_cluster_is_not_asked_for_its_members():
    """The question might need a handshake."""
    topology = calm()
    topology.overloaded(7)

    assert asked_while_idle(topology, OWN, until=8) == [(7, A)]


@pytest.mark.parametrize(
    ("placed_for", "node_id", "moves"), [("", 1, True), (B, 1, True), (A, 1, False), ("", 0, False)]
)
def test_watch_that_wants_the_leader_moves_to_each_leader_once(placed_for, node_id, moves):
    """A leader that has refused it is not asked again and again."""
    assert calm().misses_leader(placed_for, node_id) == moves


@pytest.mark.parametrize(("now", "is_lost", "looks"), [(10, False, False), (10, True, True), (12, False, True)])
def test_silence_of_an_overloaded_cluster_is_borne_for_a_while(now, is_lost, looks):
    """A broken connection still begins a round at once."""
    topology = calm(statuses=[said(n) for n in range(3)])
    topology.overloaded(12)
    if is_lost:
        topology.refused(A)

    assert topology.look(now, troubled=True) == looks


@pytest.mark.parametrize(("answers", "wanted"), [([said(1, SERVICE, leader=2, term=2)], []), ([], [*OWN])])
def test_news_of_an_election_asks_the_open_connection_before_members_are_dialled(answers, wanted):
    """The news comes on the connection of watches. The last status at the address is only older, not wrong."""
    topology = calm([SERVICE], [said(1, SERVICE)])
    topology.probe_told(said(0, SERVICE, leader=2, term=2), 10)

    assert step(topology, 10) == [SERVICE]
    assert [*topology.addresses] == [SERVICE]
    answer(topology, 10.01, *answers)
    assert sorted({*topology.wanted(10.3, ())}) == wanted


def behind_one_address():
    """The calls are at node 1, and the watches at node 2."""
    topology = calm([SERVICE], [said(1, SERVICE)])
    topology.probe_told(said(2, SERVICE), 9.9)
    return topology


def test_round_probes_the_node_of_the_watches_before_it_counts_as_silent():
    """No question of the round reaches that node."""
    topology = after_round(behind_one_address(), 10, said(1, SERVICE))

    assert topology.probes(10, [2]) == [2]


@pytest.mark.parametrize(("status", "leaves"), [(said(2, SERVICE, leader=1, term=2), False), (said(2, SERVICE), True)])
def test_watches_leave_after_an_election_only_if_a_new_status_shows_a_fault(status, leaves):
    """A move costs a handshake."""
    topology = behind_one_address()
    answer(topology, 10, said(1, SERVICE, leader=0, term=2))
    assert not topology.leaves(SERVICE, 2, Use.WATCH, 10)
    assert topology.probes(10, [2]) == [2]

    topology.probe_told(status, 10.01)
    assert topology.leaves(SERVICE, 2, Use.WATCH, 10.01) == leaves


def test_late_timers_add_patience_for_a_while():
    """A program without processor time would otherwise take every node for silent."""
    lateness = Lateness()
    lateness.note(10, 10)
    assert lateness.delay_s(10) == 0

    lateness.note(10, 10.1)
    assert lateness.delay_s(10.1) > 0.5
    assert lateness.delay_s(14) < 0.01


@pytest.mark.parametrize("jump_s", [1, 600, 2e9, 1e300, -1, -600, -2e9])
def test_jump_of_the_clock_leaves_no_lateness_behind(jump_s):
    """A timer fires beyond the jump, and the next one after the clock has returned."""
    lateness = Lateness()
    lateness.note(100, 100 + jump_s)
    assert 0 <= lateness.delay_s(100 + jump_s) <= 2
    assert lateness.delay_s(100) == 0

    lateness.note(100, 100)
    assert lateness.delay_s(100 + abs(jump_s)) == 0


@pytest.mark.parametrize(
    ("facts", "dials", "after_s"),
    [
        ({}, {}, 0.25),
        ({}, {"accepted": True}, 0.25),
        ({}, {"accepted": True, "reached": True}, 1.5),
        ({}, {"under_way": 3}, None),
        ({"only_node": 1}, {}, 0.25),
        ({"only_node": 1}, {"accepted": True}, 1.5),
        ({"only_node": 1, "answered_at": 0}, {}, None),
        ({"handshake_s": 0.2, "paced_until": 11}, {}, 0.8),
        ({"handshake_s": 0.2, "paced_until": 9}, {}, 0.25),
        ({"rush_until": 11}, {}, 1.5),
    ],
)
def test_dial_is_joined_only_if_another_may_get_further(facts, dials, after_s):
    """Later where handshakes are slow, and never where the address has led to its only node."""
    address = Address(SERVICE, True, Random(1), Lateness(), **facts)
    dials = {"accepted": False, "reached": False, "under_way": 0} | dials

    moments = (0.2, 0.25, 0.7, 0.8, 1.4, 1.5, 60)
    assert next((each for each in moments if address.redials(each, 10, **dials)), None) == after_s


def test_watch_that_leaves_a_silent_node_avoids_its_other_address():
    """That address was asked later than the probe, so its own answer is not overdue yet."""
    topology = calm([SERVICE, *OWN], [said(2, SERVICE), *map(said, range(3))])
    assert topology.probes(100, [2]) == [2]
    after_round(topology, 100.35, said(0), said(1))

    assert topology.leaves(SERVICE, 2, Use.WATCH, 100.5)
    assert topology.tiers(100.5)[0] == [A, B]


@pytest.mark.parametrize(
    ("own", "redials", "leaves"), [([A], REDIALS_MAX, True), ([A], REDIALS_MAX - 1, False), ([], REDIALS_MAX, False)]
)
def test_dials_through_a_balancer_end_when_no_further_one_may_follow(own, redials, leaves):
    """The balancer still answers on an older connection. The dials end only if a member's own address serves."""
    topology = calm([SERVICE, *own], [said(1, SERVICE), *(said(0) for _ in own)])

    assert topology.leaves_dials(SERVICE, redials, 1) == leaves


def test_slow_dials_through_a_balancer_go_on_while_the_members_address_is_silent():
    """The member still counts as fit, because its answer is not overdue yet."""
    topology = calm([SERVICE, A], [said(1, SERVICE), said(0)])
    after_round(topology, 100, said(1, SERVICE))

    assert A in topology.fit(100.1)
    assert not topology.leaves_dials(SERVICE, REDIALS_MAX, 100.1)
