"""Histories in which copies differ or are damaged, and the teeth of their judge."""

from itertools import islice

import pytest

from kvorum_sim import scans
from kvorum_sim.campaign import SEEDS, chosen_seeds
from kvorum_sim.copies import episodes, story
from kvorum_sim.probes import CopyProbe
from kvorum_sim.scenario import Scenario, examine
from kvorum_sim.seeded_bugs.copies import BUGS

ALGORITHMS = ["raft", "paxos"]
REACHED = {
    episodes.LOST_KEY: (5, CopyProbe.UNSOUND_LEADER),
    episodes.BESIDE_OUTVOTED: (5, CopyProbe.REFUSED_FOR_DAMAGE),
    episodes.BESIDE_DAMAGED: (5, CopyProbe.REFUSED_FOR_DAMAGE),
    episodes.IN_DISPUTE: (6, CopyProbe.REFUSED_IN_DISPUTE),
    episodes.SECOND_LOSS: (2, CopyProbe.SEAT_KEPT),
    episodes.CALLED: (1, CopyProbe.CALL_REFUSED),
}
"""By episode: a quick seed, and what its history reaches."""
FINDINGS = {
    "outvoted node stays sound": "a snapshot has taken",
    "outvoted node only steps aside": "no order of the operations is legal",
    "open connections outlast the verdict": "no order of the operations is legal",
    "changes count only votes": "the last sound copy",
    "outvoted node sends a snapshot": "a snapshot has taken",
    "changes ignore a dispute": "the last sound copy",
    "empty directory takes the last sound seat": "the last sound copy",
    "lost file ends the verdict": "has forgotten that it is outvoted",
    "sound node is outvoted": "is outvoted, although its data is sound",
}


def counted(seed, kind, algorithm):
    verdict = examine(seed, (kind,), algorithm=algorithm)
    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"
    return verdict


@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("episode", episodes.EPISODES)
def test_sound_copy_outlasts_the_episode(episode, algorithm):
    """In the end, every node serves every key."""
    seed, probe = REACHED[episode]
    probes = counted(seed, episode, algorithm).probes

    assert probes[probe]
    assert probes[CopyProbe.HEALED]


@pytest.mark.extended
@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("seed", range(12))
def test_sound_copy_outlasts_other_faults(seed, algorithm):
    """The seed draws the episode and the faults."""
    assert counted(seed, story.ANY, algorithm).faults[story.drawn_kinds(seed)[0]]


def test_sound_copy_that_needs_a_snapshot_is_kept_in_a_dispute():
    """It cannot lead, so the operator cannot rebuild the others from it."""
    probes = counted(0, episodes.IN_DISPUTE, "raft").probes

    assert probes[CopyProbe.REFUSED_IN_DISPUTE]
    assert CopyProbe.HEALED not in probes


def test_same_seed_gives_the_same_history():
    """The scan reads no real clock, and begins no real thread."""
    first, again = (counted(5, episodes.BESIDE_OUTVOTED, "raft") for _ in range(2))

    assert first.trace == again.trace


@pytest.mark.extended
@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("name", FINDINGS)
def test_seeded_bug_is_found(name, algorithm):
    """The check that is meant for the bug finds it."""
    (bug,) = (bug for bug in BUGS if bug.name == f"copies: {name}")
    with bug.seeded():
        reasons = (examine(seed, bug.kinds, algorithm=algorithm, short=True).reason for seed in range(30))
        assert any(FINDINGS[name] in reason for reason in reasons)


def test_ordinary_histories_have_no_scan():
    """Seeded bugs rely on those histories."""
    drawn = [Scenario.drawn(seed) for seed in islice(chosen_seeds(0), SEEDS)]

    assert not any(each.bounds.scan_interval_s or scans.SCANS in each.kinds for each in drawn)
