"""Histories of sick nodes: every episode keeps its limits, and the checks can fail."""

import pytest

from kvorum_sim import sick_nodes, sicknesses
from kvorum_sim.scenario import SICK_EVERY, Scenario, examine
from kvorum_sim.seeded_bugs.sickness import BUGS

THREE_NODES, FIVE_NODES = 2, 1
"""Seeds."""
FROZEN_SEEDS = range(6)
FINDINGS = {
    "sick leader stays": "no healthy node leads",
    "sick node aside without a healthy majority": "stays aside although it is needed",
    "sick heir hands over at once": "leadership moved",
    "renewals wait behind a flood": "a renewal has waited",
}
"""`make teeth` tries all."""


def assert_clean(seed, kind, algorithm):
    """Play one episode."""
    verdict = examine(seed, (kind,), algorithm=algorithm)
    assert verdict.verdict == "counted", f"{verdict.reason}\nreplay with: {verdict.replay}"
    assert verdict.faults == {kind: 1}


@pytest.mark.extended(after=2)
@pytest.mark.parametrize(("algorithm", "seed"), [("raft", FIVE_NODES), ("paxos", THREE_NODES)])
@pytest.mark.parametrize("kind", sick_nodes.KINDS)
def test_every_episode_keeps_its_limits(kind, algorithm, seed):
    """With the sickness that the seed draws."""
    assert_clean(seed, kind, algorithm)


@pytest.mark.extended(after=2)
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("sickness", sicknesses.ALL)
def test_leadership_and_calls_leave_a_leader_with_any_sickness(sickness, monkeypatch):
    """Calls pause briefly, are then as quick as before, and the node returns by itself."""
    monkeypatch.setattr(sicknesses, "ALL", {sickness: sicknesses.ALL[sickness]})
    assert_clean(THREE_NODES, "sick leader", "raft")


@pytest.mark.extended
def test_history_does_not_depend_on_the_machine(monkeypatch):
    """A lock's value names its holder's host and process."""
    first = examine(THREE_NODES, ("sick leader",))
    monkeypatch.setattr("socket.gethostname", lambda: "h" * 63)
    assert examine(THREE_NODES, ("sick leader",)).trace == first.trace


@pytest.mark.extended
@pytest.mark.parametrize("seed", [pytest.param(1197, id="the leader ends"), pytest.param(1037, id="two nodes return")])
def test_healthy_node_stays_beside_a_peer_with_slow_links(seed, monkeypatch):
    """That peer's news are old, and it belongs to the swiftest quorum only while the others are gone."""
    monkeypatch.setattr(sick_nodes.Story, "_draw", lambda *_: "slow links")
    assert_clean(seed, "last nodes", "raft")


@pytest.fixture
def frozen(monkeypatch):
    monkeypatch.setattr(sick_nodes.Story, "_draw", lambda *_: "frozen")


@pytest.mark.extended
@pytest.mark.usefixtures("frozen")
@pytest.mark.parametrize("seed", FROZEN_SEEDS)
def test_new_clients_and_a_waiter_pass_a_frozen_leader(seed):
    """The seeds vary the time of the election, and the number of unlucky dials."""
    assert_clean(seed, "sick leader", "raft")


@pytest.mark.extended
@pytest.mark.usefixtures("frozen")
@pytest.mark.parametrize(
    ("name", "finding"),
    [
        ("new client rests at a silent node", "the first read of a new client"),
        ("waiter goes on dialling a frozen leader", "the waiter lacks the free lock"),
    ],
)
def test_bug_of_the_client_is_noticed_by_the_program_that_is_meant(name, finding):
    """Some history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    with bug.seeded():
        assert any(finding in examine(seed, ("sick leader",)).reason for seed in FROZEN_SEEDS)


def test_share_of_seeds_with_sick_nodes():
    """A campaign plays them without being asked to, and in time every kind of episode."""
    drawn = [set(Scenario.drawn(seed).kinds) & set(sick_nodes.KINDS) for seed in range(30 * SICK_EVERY)]

    assert sum(map(bool, drawn)) == 30
    assert set().union(*drawn) == set(sick_nodes.KINDS)
    assert [Scenario.drawn(seed).nodes for seed in (THREE_NODES, FIVE_NODES)] == [3, 5]


@pytest.mark.extended
@pytest.mark.parametrize("name", FINDINGS)
def test_bug_of_sick_nodes_is_noticed_by_the_check_that_is_meant(name):
    """Some history shows the bug, and says what is wrong."""
    (bug,) = (bug for bug in BUGS if bug.name == name)
    with bug.seeded():
        assert any(FINDINGS[name] in examine(seed, bug.kinds).reason for seed in range(THREE_NODES, 20))
