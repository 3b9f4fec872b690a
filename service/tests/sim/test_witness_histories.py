"""Histories of callers that ask the leader and its followers at once: no value is old, and the checks can fail."""

from itertools import count, islice

import pytest

from kvorum_sim.campaign import SEEDS, chosen_seeds
from kvorum_sim.probes import OF_WITNESSES, missing
from kvorum_sim.scenario import Scenario, examine, totals
from kvorum_sim.seeded_bugs.witnesses import BUGS
from kvorum_sim.witnesses import story

RANDOM_CALLS = ("stalled leader", "late leader", "void write", "partition")


def seeds_with(voters):
    """The seeds that draw so many voters, unless an episode needs more."""
    return (seed for seed in count() if Scenario.drawn(seed, RANDOM_CALLS).nodes == voters)


@pytest.mark.parametrize(
    ("algorithm", "voters"),
    [
        ("raft", 3),
        pytest.param("paxos", 3, marks=pytest.mark.extended),
        pytest.param("raft", 5, marks=pytest.mark.extended),
        pytest.param("paxos", 5, marks=pytest.mark.extended),
    ],
)
@pytest.mark.parametrize("kind", story.KINDS)
def test_episode_gives_no_old_value(kind, algorithm, voters):
    """The situation comes about, and costs no promise."""
    verdict = examine(next(seeds_with(voters)), (kind,), algorithm=algorithm, short=True)

    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"


def test_callers_find_witnesses_and_meet_every_outcome():
    """Further seeds are played only if the first one misses an outcome."""
    verdicts = []
    for seed in islice(seeds_with(5), 10):
        verdicts.append(examine(seed, RANDOM_CALLS, algorithm="paxos", short=True))
        if not (unreached := missing(totals(verdicts)["probes"], OF_WITNESSES)):
            break

    assert unreached == []
    assert [verdict.replay for verdict in verdicts if verdict.verdict == "failed"] == []


@pytest.mark.extended
def test_history_with_witnesses_of_the_same_seed_is_identical():
    """Threads and the lines that they lose draw on nothing but the seed."""
    assert examine(1, RANDOM_CALLS).trace == examine(1, RANDOM_CALLS).trace


def test_history_without_witnessed_calls_does_not_count(monkeypatch):
    """The usual round would pass every check."""
    monkeypatch.setattr("kvorum_client._calls.witnesses.Witnesses.round_for", lambda *_: None)
    monkeypatch.setattr(story, "TRIES", 1)

    assert examine(1, ("silent witness",), short=True).verdict == "inconclusive"


def test_usual_campaign_has_histories_with_witnesses():
    """It plays them without being asked to, with both sizes."""
    drawn = map(Scenario.drawn, islice(chosen_seeds(0), SEEDS))

    assert {each.nodes for each in drawn if each.witnesses} == {3, 5}


@pytest.mark.parametrize("algorithm", ["raft", pytest.param("paxos", marks=pytest.mark.extended)])
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_bug_of_the_rule_gives_a_caller_an_old_value(bug, algorithm, monkeypatch):
    """No probe and no assertion of the product counts here, only a result."""
    monkeypatch.setattr(story, "TRIES", 1)
    with bug.seeded():
        reasons = (examine(seed, bug.kinds, algorithm=algorithm, short=True).reason for seed in range(1, 40))
        assert any("no order of the operations is legal" in each or "has the older value" in each for each in reasons)
