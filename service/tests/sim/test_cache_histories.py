"""Histories of the memory cache: it never lies, it meets the hard situations, and the checks can fail."""

from functools import cache

import pytest

from kvorum_sim.cache import story
from kvorum_sim.campaign import SEEDS, Campaign
from kvorum_sim.probes import OF_CACHE, OF_WITNESSES, missing
from kvorum_sim.scenario import CACHE_EVERY, Scenario, Verdict, examine, totals
from kvorum_sim.seeded_bugs.cache import BUGS

HISTORIES = (
    ("raft", 2, ("deposed leader", "late write", "pause")),
    ("raft", 2, ("returning leader", "lost reply", "crash")),
    ("paxos", 3, ("deposed leader", "lost reply", "partition")),
    ("paxos", 2, ("returning leader", "late write", "torn reply")),
    ("raft", 1, ("lost reply",)),  # the outcome of an increment is forgotten before its client repeats it
    ("raft", 4, ("late write",)),  # a delete follows the cancel of a set in the same turn of the loop
    ("paxos", 2, ("reply lost with its leader", "late reply")),
)
FINDINGS = {
    "deposed leader acknowledges a delete": (0, "although call"),
    "plain read relies on an old confirmation": (5, "at least 0.25 s before"),
    "client goes back to an earlier leader": (2, "its program knew of that"),
    "entries survive into a later leadership": (0, "the read is strict"),
    "increment repeated after its outcome is forgotten": (1, "counts 2 times"),
    "cancelled set is noted too late": (4, "was given up), although"),
    "set with a late reply is begun anew": (0, "has the older value"),
    "set is done again by the next leader": (0, "has the older value"),
    "increment is done again by the next leader": (0, "counts under two leaders"),
    "every add wins": (0, "have both won"),
    "entries lost within a leadership": (0, "within one leadership"),
}
"""At least one bug for each check, with the seed to try first; `make teeth` tries all."""

with_played = pytest.mark.xdist_group("played caches")
"""Tests that look at the same histories run in one process."""


@cache
def played(algorithm, seed, kinds):
    """A short history; several tests look at it."""
    return examine(seed, kinds, algorithm=algorithm, short=True)


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize(("algorithm", "seed", "kinds"), HISTORIES)
@with_played
def test_memory_cache_never_lies(algorithm, seed, kinds):
    """The faults take effect and cost no promise; see the verdict for the replay command."""
    verdict = played(algorithm, seed, kinds)

    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"


@with_played
def test_cache_histories_meet_every_situation_that_their_checks_are_for():
    """Further seeds are played only if the usual ones miss a situation."""
    verdicts = []
    for history in (*HISTORIES, *(("raft", seed, story.EPISODES) for seed in range(20))):
        verdicts.append(played(*history))
        if not (unreached := missing(totals(verdicts)["probes"], OF_CACHE)):
            break

    assert unreached == []
    assert [verdict.replay for verdict in verdicts if verdict.verdict == "failed"] == []


@with_played
def test_cache_history_of_the_same_seed_is_identical():
    """Clients and leaders draw on nothing but the seed."""
    assert played(*HISTORIES[0]).trace == played.__wrapped__(*HISTORIES[0]).trace


def test_cache_history_without_its_hard_situation_does_not_count(monkeypatch):
    """Here no leader hands over, so none returns."""
    monkeypatch.setattr("kvorum_sim.cache.episodes.Episodes._hand_over", lambda *_: None)
    monkeypatch.setattr(story, "TRIES", 1)
    verdict = examine(2, ("returning leader",), short=True)

    assert (verdict.verdict, verdict.reason) == ("inconclusive", "not all planned faults took effect: returning leader")


def test_share_of_seeds_with_the_cache():
    """A campaign plays them without being asked to, and in time every kind of episode."""
    drawn = [each for each in map(Scenario.drawn, range(20 * CACHE_EVERY)) if each.cache and not each.witnesses]

    assert len(drawn) == 10
    assert {kind for each in drawn for kind in each.kinds} >= set(story.EPISODES)


@pytest.mark.parametrize("unreached", [(), OF_CACHE[:1]])
def test_campaign_of_the_cache_must_reach_its_situations(unreached):
    """It needs all probes of the cache and of witnesses, and no others."""
    campaign = Campaign(SEEDS, cache=True)
    probes = {probe: 1 for probe in OF_CACHE + OF_WITNESSES if probe not in unreached}
    campaign.verdicts = [Verdict(seed, "cache", 3, probes=probes) for seed in range(SEEDS)]

    assert campaign.problems() == [f"never reached: {probe}" for probe in unreached]


@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_the_cache_is_noticed_by_the_check_that_is_meant(name):
    """Some short history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == f"cache: {name}")
    first, finding = FINDINGS[name]
    with bug.seeded():
        assert any(finding in examine(seed, bug.kinds, short=True).reason for seed in range(first, first + 20))
