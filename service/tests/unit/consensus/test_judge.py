"""Who is sick, steps aside and hands over: tables of facts and verdicts."""

from dataclasses import replace

import pytest

from kvorum.consensus.base import frames
from kvorum.consensus.sickness.judge import HEALTHY, Facts, Judge, Vitals
from kvorum.core.errors import RemoteError
from kvorum.core.status import Sickness


def peer(sickness=None, *, ails=False, can_lead=True, **waits):
    return Vitals(dict.fromkeys(Sickness.ALL, 0.0) | waits, sickness, ails, can_lead=can_lead)


WELL, SLOW = peer(), peer(disk=0.2)
AILING, RECOVERING = peer("cpu", ails=True), peer("disk")
STOPPING = peer(can_lead=False)
DISK = {"disk": 0.2}


def facts(*peers, slow=DISK, quorum=2, **more):
    """Of node 0; its peers are 1, 2 and so on."""
    told = dict(enumerate(peers, 1))
    return Facts(quorum, told, slow, **{"caught_up": list(told)} | more)


DAMAGED = peer("damaged", ails=True)


def damaged(*peers, **more):
    return facts(*peers, slow={}, failure="damaged", **more)


CASES = {
    "damaged beside a healthy majority": (damaged(WELL, WELL), "damaged", True, 1),
    "two damaged nodes": (damaged(DAMAGED, WELL), "damaged", False, 2),
    "damaged, and a peer is down": (damaged(WELL), "damaged", False, 1),
    "damaged, and a peer stops": (damaged(STOPPING, WELL), "damaged", True, 2),
    "damaged, and all peers stop": (damaged(STOPPING, STOPPING), "damaged", False, None),
    "slow, and all peers stop": (facts(STOPPING, STOPPING), "disk", False, None),
    "all damaged": (damaged(DAMAGED, DAMAGED), "damaged", False, None),
    "stuck beside a damaged peer": (damaged(DAMAGED, is_stuck=True), "damaged", True, 1),
    "healthy": (facts(WELL, WELL, slow={}), None, False, None),
    "one slow disk": (facts(WELL, WELL), "disk", True, 1),
    "slow everywhere": (facts(SLOW, SLOW), None, False, None),
    "three times as slow": (facts(*[peer(disk=0.07)] * 2), None, False, None),
    "five times as slow": (facts(*[peer(disk=0.04)] * 2), "disk", True, 1),
    "two slow of three": (facts(SLOW, WELL), "disk", False, None),
    "two different sicknesses": (facts(AILING, WELL), "disk", False, None),
    "one of the last two": (facts(WELL), "disk", False, None),
    "nobody to compare with": (facts(), None, False, None),
    "a store that serves more": (facts(*[peer(store=0.01)] * 2, slow={"store": 0.06}), None, False, None),
    "starved": (facts(*[peer(cpu=0.001)] * 2, slow={"cpu": 0.06}), "cpu", True, 1),
    "two sick of five": (facts(AILING, WELL, WELL, WELL, quorum=3), "disk", True, 2),
    "three sick of five": (facts(AILING, SLOW, WELL, WELL, quorum=3), "disk", False, None),
    "one swift of five": (facts(SLOW, SLOW, SLOW, WELL, quorum=3), None, False, None),
    "an heir that was never sick comes first": (facts(peer("cpu"), WELL), "disk", True, 2),
    "an heir has caught up": (facts(WELL, WELL, caught_up=[2]), "disk", True, 2),
    "an heir can lead": (facts(peer(can_lead=False), WELL), "disk", True, 2),
    "no heir": (facts(WELL, WELL, caught_up=[]), "disk", True, None),
    "full": (facts(WELL, WELL, slow={}, failure="full"), "full", True, 1),
    "full everywhere": (facts(*[peer("full", ails=True)] * 2, slow={}, failure="full"), "full", False, None),
    "cut off": (facts(slow={}, failure="network", is_cut_off=True), "network", True, None),
    "no leader to name yet": (facts(WELL, WELL, awaits_heir=True), "disk", False, 1),
}


@pytest.mark.parametrize(("given", "sickness", "aside", "heir"), CASES.values(), ids=CASES)
def test_first_verdict(given, sickness, aside, heir):
    """A follower steps aside. A leader hands over, and serves until it has."""
    follower, leader = Judge().judge(0, given), Judge().judge(0, replace(given, leads=True))

    assert (follower.sickness, follower.aside, follower.heir) == (sickness, aside, None)
    assert (leader.sickness, leader.aside, leader.heir) == (sickness, False, heir)


SICK, CURED = facts(WELL, WELL), facts(WELL, WELL, slow={})

COURSES = {
    "returns by itself": [(0, SICK, True), (5.9, CURED, True), (6, CURED, False)],
    "a relapse lasts longer": [
        (0, SICK, True),
        (7, CURED, False),
        (8, SICK, True),
        (19, CURED, True),
        (20, CURED, False),
    ],
    "a late one does not": [(0, SICK, True), (7, CURED, False), (99, SICK, True), (105, CURED, False)],
    "returns when it is needed": [(0, SICK, True), (1, facts(WELL), False), (2, SICK, True)],
    "stays through a peer's slow moment": [(0, SICK, True), (1, facts(SLOW, WELL), True)],
    "of nodes that recover together none stays": [(0, SICK, True), (1, facts(RECOVERING, RECOVERING, slow={}), False)],
    "the end of a symptom sends nobody away": [(0, facts(SLOW, WELL), False), (1, facts(SLOW, SLOW), False)],
    "nor does it after an earlier sickness": [
        (0, SICK, True),
        (7, CURED, False),
        (8, facts(SLOW, WELL), False),
        (9, CURED, False),
    ],
    "a leader that has handed over rests": [(0, replace(SICK, leads=True), False), (1, CURED, True)],
    "so does a node that was cut off": [(0, CASES["cut off"][0], True), (1, CURED, True)],
}


@pytest.mark.parametrize("course", COURSES.values(), ids=COURSES)
def test_course_of_a_sickness(course):
    """Each step is a time, the facts, and whether the node is aside."""
    judge = Judge()

    assert [judge.judge(now, given).aside for now, given, _ in course] == [aside for _, _, aside in course]


@pytest.mark.parametrize(("peers", "defers"), [((WELL,), True), ((RECOVERING,), False), ((SLOW, SLOW), False)])
def test_sick_node_defers_only_to_a_healthy_one(peers, defers):
    """Also when the leader has ended, and the node is needed for a majority."""
    assert Judge().judge(0, facts(*peers)).defers == defers


def transfers(judge, given, seconds):
    """When a leader with these facts hands over, and to whom."""
    verdicts = {now: judge.judge(now, replace(given, leads=True)) for now in seconds}
    return [(now, verdict.heir) for now, verdict in verdicts.items() if verdict.heir is not None]


def test_failed_transfers_become_rare_and_try_each_heir():
    """Each of them holds writes up for an election timeout."""
    assert transfers(Judge(), SICK, range(100)) == [(0, 1), (4, 2), (12, 1), (28, 2), (60, 1)]


def test_leader_whose_symptoms_are_over_stays():
    """It had no majority to hand over to while it had them."""
    judge = Judge()

    assert transfers(judge, facts(WELL), [0]) + transfers(judge, CURED, range(1, 10)) == []


@pytest.mark.parametrize(
    ("predecessor", "sick_from", "first"),
    [(RECOVERING, 1, 61), (RECOVERING, 10, 10), (peer("cpu"), 1, 1), (WELL, 1, 1)],
)
def test_heir_with_the_same_sickness_at_once_leads_on(predecessor, sick_from, first):
    """A later sickness, or another one, is its own."""
    judge = Judge()
    assert judge.judge(0, facts(predecessor, WELL, slow={}, leads=True)) == HEALTHY

    assert transfers(judge, SICK, range(sick_from, 100))[0] == (first, 1)


@pytest.mark.parametrize(("inherited", "first"), [("disk", 61), ("cpu", 20)])
def test_heir_that_has_recovered_is_patient_only_with_the_inherited_sickness(inherited, first):
    """It gets a slow disk 20 s into its office."""
    judge = Judge()
    verdict = judge.judge(1, facts(peer(inherited), WELL, slow={inherited: 0.2}, leads=True))
    assert (verdict.sickness, verdict.heir) == (inherited, None)
    assert judge.judge(10, facts(WELL, WELL, slow={}, leads=True)) == HEALTHY

    assert transfers(judge, SICK, range(20, 100))[0][0] == first


@pytest.mark.parametrize("onset_s", [1, 10])
def test_sickness_that_follows_the_leader_moves_it_ever_more_rarely(onset_s):
    """Three judges for an hour; whoever leads is slow after a while."""
    judges, verdicts = [Judge() for _ in range(3)], [HEALTHY] * 3
    leader, moves = 0, [0]
    for now in range(3600):
        for node, judge in enumerate(judges):
            told = {n: peer(each.sickness, ails=each.ails) for n, each in enumerate(verdicts) if n != node}
            slow = DISK if node == leader and now >= moves[-1] + onset_s else {}
            verdicts[node] = judge.judge(now, Facts(2, told, slow, leads=node == leader, caught_up=list(told)))
        if verdicts[leader].heir is not None:
            leader = verdicts[leader].heir
            moves.append(now + 1)

    assert sum(now < 60 for now in moves[1:]) <= 3
    assert sum(now > 1800 for now in moves) <= 2


def test_vitals_survive_their_frame():
    """Bytes of a later release are skipped, and a frame that is cut short or names no sickness is refused."""
    vitals = peer("store", ails=True, store=0.25)._replace(aside=True, leader=0)
    payload = b"".join(frames.encode_vitals(12.5, vitals))

    assert frames.decode_vitals(payload + b"later") == (12.5, vitals)
    for bad in (payload[:-1], payload[:9] + b"\xff" + payload[10:]):
        with pytest.raises(RemoteError):
            frames.decode_vitals(bad)


def test_damage_travels_as_a_sickness_that_earlier_releases_know():
    """They would drop a frame with an unknown number, and ignore an unknown flag."""
    (frame,), (known,) = (frames.encode_vitals(1.0, told) for told in (DAMAGED, peer("store", ails=True)))

    assert frames.decode_vitals(frame) == (1.0, DAMAGED._replace(is_damaged=True))
    assert [one ^ other for one, other in zip(frame, known, strict=True) if one != other] == [8]
