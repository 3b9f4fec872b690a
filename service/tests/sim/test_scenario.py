"""Histories drawn from seeds: mixes of faults, judged; and the judges' own teeth."""

from __future__ import annotations

import random
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING

import pytest

from kvorum.storage.wal.sectors import SECTOR_BYTES
from kvorum_sim import nemesis, sick_nodes
from kvorum_sim.campaign import INCONCLUSIVE_FREE, PROBES_FROM, SEEDS, Campaign, chosen_seeds
from kvorum_sim.disk import LogDisk, Shadow
from kvorum_sim.filesystem import SimulatedFiles
from kvorum_sim.probes import FREQUENT, OF_WITNESSES, PROBES
from kvorum_sim.process import _WatchedExecutor
from kvorum_sim.scenario import DECIDED_MIN, Scenario, Verdict, examine

if TYPE_CHECKING:
    from collections.abc import Iterator

PROBLEM_FREE = ("counted", "inconclusive")
MIXED = (
    ("raft", 10_001),
    ("raft", 10_002),
    ("paxos", 10_020),
    ("paxos", 10_021),
    ("raft", 10_006),
    ("raft", 10_007),
    ("raft", 10_008),
    ("raft", 10_010),
    ("paxos", 10_010),
    ("paxos", 10_007),
)
"""A few seeds that have each part of a composition between them; `make sim` plays hundreds."""
THREE_NODES, FIVE_NODES = 9, 77
"""Seeds that keep few entries, so that a node that falls behind needs a snapshot."""
OF_FIVE = {"partition", "ring", "churn", "lost disk", "restored disk"}
"""Faults that have more to choose from among five nodes."""


@cache
def played(algorithm: str, seed: int) -> Verdict:
    """A short history of a seed's own faults; several tests look at it."""
    return examine(seed, algorithm=algorithm, short=True)


with_played = pytest.mark.xdist_group("played scenarios")
"""Tests that look at the same histories run in one process."""


@pytest.mark.essential(cases=2)
@pytest.mark.extended(after=4)
@pytest.mark.parametrize(("algorithm", "seed"), MIXED)
@with_played
def test_scenario_of_a_seed_breaks_no_invariant(algorithm: str, seed: int) -> None:
    """The seed's own mix of faults costs no promise; see the verdict for the replay command."""
    verdict = played(algorithm, seed)
    assert verdict.verdict in PROBLEM_FREE, f"{verdict.reason}\nreplay with: {verdict.replay}"


@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
def test_chosen_seeds_have_each_part_of_a_composition(algorithm: str) -> None:
    """If seeds come to mean something else, others must be chosen."""
    drawn = [Scenario.drawn(seed, short=True) for each, seed in MIXED if each == algorithm]

    assert {each.nodes for each in drawn} == {3, 5}
    assert {(each.edge, each.programs) for each in drawn} == {(False, False), (True, False), (True, True)}
    assert any(each.birth for each in drawn)
    assert any(each.bounds.earlier for each in drawn)
    assert [Scenario.drawn(seed).nodes for seed in (THREE_NODES, FIVE_NODES)] == [3, 5]


@pytest.mark.extended
@pytest.mark.parametrize("kind", sorted(nemesis.KINDS))
def test_every_kind_of_fault_takes_effect_and_breaks_nothing(kind: str) -> None:
    """Each kind alone, as often as planned: the history counts, so the fault was really there."""
    seed = FIVE_NODES if kind in OF_FIVE else THREE_NODES
    verdict = examine(seed, (kind,), short=True)
    assert "counted" == verdict.verdict, f"{verdict.reason}\nreplay with: {verdict.replay}"
    assert Scenario.drawn(seed, (kind,), short=True).faults == verdict.faults[kind]
    assert verdict.outcomes["ok"] + verdict.outcomes.get("failed", 0) >= DECIDED_MIN
    assert verdict.checks > 1_000


@pytest.mark.extended
@with_played
def test_scenario_same_seed_twice_gives_the_identical_run() -> None:
    """Equal seeds give equal traces to the last step; another seed gives another."""
    first, again, other = played("raft", 10_007), played.__wrapped__("raft", 10_007), played("raft", 10_002)
    assert first.trace == again.trace
    assert first.outcomes == again.outcomes
    assert first.trace != other.trace


# --- the judges have teeth -----------------------------------------------------------------------------------------


def findings(seeds: range, kinds: tuple[str, ...]) -> Iterator[str]:
    """Why each failed seed failed, in short histories first; nothing is played that nobody asks for."""
    verdicts = (examine(seed, kinds, short=short) for short in (True, False) for seed in seeds)
    return (verdict.reason for verdict in verdicts if verdict.verdict == "failed")


def test_disk_that_lies_is_noticed_by_what_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    """A message that relies on what is not synced yet is seen when it leaves, before any power cut."""
    drawn = LogDisk.drawn

    def lying(chance: random.Random) -> LogDisk:
        disk = drawn(chance)
        disk.lying = True
        return disk

    monkeypatch.setattr(LogDisk, "drawn", lying)
    assert any("before its ticket is durable" in reason for reason in findings(range(3), ("crash",)))


@pytest.mark.extended
def test_executor_that_forgets_a_key_is_noticed_by_the_reference(monkeypatch: pytest.MonkeyPatch) -> None:
    """A state machine that is wrong on all nodes alike is seen, because the reference replays the log itself."""
    get = _WatchedExecutor.get
    monkeypatch.setattr(
        _WatchedExecutor,
        "get",
        lambda self, family, key: None if key.endswith(b"7") else get(self, family, key),
    )
    assert any(findings(range(3), ("clock jump",)))


def test_log_that_loses_a_synced_group_is_noticed_at_the_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a restart finds is compared with what had been durable."""
    cut_power = SimulatedFiles.cut_power

    def forgetful(self: SimulatedFiles) -> None:
        cut_power(self)
        for file in self._live.values():
            end = len(bytes(file.live).rstrip(b"\0"))
            begin = max(0, end - 1) // SECTOR_BYTES * SECTOR_BYTES
            if begin:  # a whole sector: less would be seen as damage
                file.live[begin:] = bytes(len(file.live) - begin)

    monkeypatch.setattr(SimulatedFiles, "cut_power", forgetful)
    assert any("forgot" in reason for reason in findings(range(4), ("power cut",)))


def test_shadow_restart_without_a_durable_entry_is_refused() -> None:
    """The shadow says what is missing."""
    disk = LogDisk.drawn(random.Random(1))
    assert Shadow().term_at(1) == -1
    assert 0 == disk.shadow.last_index


# --- the campaign ----------------------------------------------------------------------------------------------------


def test_third_of_a_campaign_has_sick_nodes() -> None:
    """No seed comes twice, and the other kinds of history remain."""
    seeds = set(islice(chosen_seeds(5000), 90))
    drawn = [Scenario.drawn(seed) for seed in seeds]

    assert (90, 5000) == (len(seeds), min(seeds))
    assert 30 == sum(each.kinds[0] in sick_nodes.KINDS for each in drawn)
    assert all(any(getattr(each, kind) for each in drawn) for kind in ("programs", "cache", "birth"))


def test_campaign_run_with_failures_is_no_proof() -> None:
    """A failed history, a trace that differs and too few counted ones are each named."""
    campaign = Campaign(2)
    campaign.take(Verdict(100, "crash", 3, trace="a"))
    assert ["only 1 of 2 histories were counted"] == campaign.problems()
    campaign.take(Verdict(101, "crash", 3, trace="b"))
    assert [] == campaign.problems()
    campaign.take(Verdict(100, "crash", 3, trace="c"))
    campaign.take(Verdict(102, "crash", 3, "failed"))
    assert ["1 histories failed", "1 seeds were not repeatable"] == campaign.problems()
    report = campaign.report(100)
    assert [102] == [failure["seed"] for failure in report["failures"]]
    assert 2 == report["histories"]["counted"]


@pytest.mark.parametrize(
    ("histories", "reached", "passes"),
    [
        (SEEDS - 1, (), True),
        (SEEDS, FREQUENT[1:] + OF_WITNESSES, False),
        (SEEDS, FREQUENT, False),
        (SEEDS, FREQUENT + OF_WITNESSES, True),
        (PROBES_FROM, FREQUENT + OF_WITNESSES, False),
        (PROBES_FROM, PROBES, True),
    ],
)
def test_campaign_must_reach_the_more_states_the_longer_it_is(
    histories: int, reached: tuple[str, ...], *, passes: bool
) -> None:
    """The default run needs the frequent ones, a long one all."""
    campaign = Campaign(histories)
    campaign.verdicts = [Verdict(seed, "crash", 3, probes=dict.fromkeys(reached, 1)) for seed in range(histories)]

    assert passes == (not campaign.problems())


def test_campaign_whose_histories_do_not_count_ends_and_fails() -> None:
    """It has no time limit, so it must not go on for ever."""
    campaign = Campaign(SEEDS)
    for seed in range(INCONCLUSIVE_FREE + 1):
        assert not campaign.is_over
        campaign.take(Verdict(seed, "crash", 3, "inconclusive"))

    assert campaign.is_over
    assert f"{INCONCLUSIVE_FREE + 1} histories were inconclusive" in campaign.problems()
