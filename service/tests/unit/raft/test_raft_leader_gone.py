"""Elections after the links have reported that the leader is gone. The timeout never passes here."""

import pytest

from kvorum.core.machine import PeerGone, Proposed, Remind, Reminded, Role, Ticked
from kvorum.raft.messages import VoteRequest
from kvorum_sim.cores.world import World

pytestmark = pytest.mark.parametrize("algorithm", ["raft", "paxos"])

GONE = PeerGone(0, 0.001)


def deliver(world, deaf=None):
    """Deliver all letters, in order."""
    while world.letters:
        letter = world.letters.pop(0)
        if letter.to != deaf and world.nodes[letter.to].machine is not None:
            world.deliver(letter)


def led_by_0(algorithm, voters=3, learners=0):
    world = World(voters, learners, algorithm=algorithm)
    world.auto_persist = True
    for _ in range(3):
        world.tick(0, 0.02)
    deliver(world)
    assert world.leader().node_id == 0
    return world


def reminder(effects):
    """The time until the next turn; None if there is none."""
    return next((effect.after_s for effect in effects if isinstance(effect, Remind)), None)


def crashed(world):
    """End the leader and tell all others; when each wants its first turn."""
    world.crash(0)
    return [reminder(world.feed(node_id, GONE)) for node_id in list(world.nodes)[1:]]


def elections(world):
    return sum(node.core.statistics()["elections_stood_total"] for node in list(world.nodes.values())[1:])


def test_voters_take_turns_and_the_first_one_wins(algorithm):
    """A learner has no turn, and a turn that comes after the election does nothing."""
    world = led_by_0(algorithm, 5, learners=1)
    assert crashed(world) == pytest.approx([0.002, 0.010, 0.018, 0.026, None])
    world.feed(1, Reminded())
    deliver(world)
    assert world.nodes[1].core.may_serve
    assert [world.feed(node_id, Reminded()) for node_id in (2, 3, 4, 5)] == [[]] * 4


@pytest.mark.parametrize(("exchange_s", "wait_s"), [(0.02, 0.05), (30, 0.125)])
def test_turns_follow_the_measured_times_up_to_a_heartbeat(algorithm, exchange_s, wait_s):
    """The second voter waits for a turn and a quarter; one stalled sync does not make that long."""
    assert reminder(led_by_0(algorithm).feed(2, PeerGone(0, exchange_s))) == pytest.approx(wait_s)


@pytest.mark.parametrize(("voters", "misled"), [(3, [1]), (5, [1, 2])])
def test_minority_deposes_nobody_and_stops_asking(algorithm, voters, misled):
    """The others still hear the leader and refuse, so no term rises."""
    world = led_by_0(algorithm, voters)
    term = world.leader().term
    for node_id in misled:
        world.feed(node_id, GONE)
    for _ in range(8):
        for node_id in misled:
            last = world.feed(node_id, Reminded())
        deliver(world)
    assert last == []
    assert {node.core.term for node in world.nodes.values()} == {term}
    assert world.nodes[0].core.role == Role.LEADER


def test_leader_that_is_heard_again_is_protected_again(algorithm):
    """Two followers that lose the leader at different times are no majority."""
    world = led_by_0(algorithm)
    world.feed(2, GONE)
    world.feed(0, Proposed([b"x"], 0))
    deliver(world)
    assert world.feed(2, Reminded()) == []
    world.feed(1, GONE)
    world.feed(1, Reminded())
    deliver(world)
    assert elections(world) == 0


def test_follower_that_is_gone_changes_nothing(algorithm):
    """Neither on the leader nor on another follower."""
    world = led_by_0(algorithm)
    assert world.feed(0, PeerGone(2, 0.001)) == world.feed(1, PeerGone(2, 0.001)) == []


@pytest.mark.parametrize("lagging", [1, 2, None])
def test_two_that_ask_at_once_hold_one_election(algorithm, lagging):
    """The one with the longer log wins it, and else the one with the lower id."""
    world = led_by_0(algorithm)
    world.feed(0, Proposed([b"x"], 0))
    deliver(world, deaf=lagging)
    crashed(world)
    for node_id in (1, 2):
        world.feed(node_id, Reminded())
    deliver(world)
    assert world.leader().node_id == (2 if lagging == 1 else 1)
    assert elections(world) == 1


@pytest.mark.parametrize("lagging", [1, 2, None])
def test_sick_voter_stands_only_if_the_healthy_one_cannot_win(algorithm, lagging):
    """Node 1 is sick. With Paxos a node that lags can win too."""
    world = led_by_0(algorithm)
    world.feed(0, Proposed([b"x"], 0))
    deliver(world, deaf=lagging)
    world.feed(1, Ticked(world.nodes[1].now, world.drawn, defers=True))
    assert crashed(world)[0] is None
    world.feed(2, Reminded())
    deliver(world)
    assert world.leader().node_id == (1 if (algorithm, lagging) == ("raft", 2) else 2)
    assert elections(world) == 1


def test_voter_that_hears_the_news_late_stands_itself(algorithm):
    """It has refused the first candidate, whose next turn need not be awaited."""
    world = led_by_0(algorithm)
    world.crash(0)
    for node_id in (1, 2):
        world.feed(node_id, GONE)
        world.feed(node_id, Reminded())
        deliver(world)
    assert world.nodes[2].core.may_serve


def test_slow_disk_causes_no_second_election(algorithm):
    """Turns pass while the votes wait for their syncs."""
    world = led_by_0(algorithm)
    crashed(world)
    world.auto_persist = False
    for _ in range(3):
        for node_id in (1, 2):
            world.feed(node_id, Reminded())
            deliver(world)
    world.auto_persist = True
    for node_id in (1, 2):
        world.persist(node_id)
    deliver(world)
    assert world.nodes[1].core.may_serve
    assert elections(world) == 1


def test_split_vote_is_repeated_in_the_next_turn(algorithm):
    """Two candidates do not hear each other's PreVote, and each gets one of the two other votes."""
    world = led_by_0(algorithm, 5)
    crashed(world)
    for node_id in (1, 2):
        world.feed(node_id, Reminded())
    while any(letter.message.prevote for letter in world.letters):
        letter = next(letter for letter in world.letters if letter.message.prevote)
        world.letters.remove(letter)
        if letter.to != 0 and {letter.sender, letter.to} != {1, 2}:
            world.deliver(letter)
    assert [type(letter.message) for letter in world.letters] == [VoteRequest] * 8
    world.letters.sort(key=lambda letter: letter.to != letter.sender + 2)
    deliver(world)
    if algorithm == "raft":  # with Paxos the higher ballot has won
        assert world.leader() is None
        world.feed(1, Reminded())
        deliver(world)
    assert world.leader().may_serve
