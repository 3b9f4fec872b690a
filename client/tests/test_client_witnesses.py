"""Which followers a blocking caller asks, and which addresses it dials for that."""

from dataclasses import asdict
from random import Random

import pytest

from kvorum_client import Member, NodeStatus
from kvorum_client._nodes.topology import Topology
from kvorum_client._nodes.witnesses import choose

A, B, C, D, E = OWN = ("a:1", "b:1", "c:1", "d:1", "e:1")
SERVICE = "service:1"


def said(node_id, at=None, *, size=3, voters=5, is_old=False, aside=False):
    """The status of a node at an address, by default its own. Node 0 leads."""
    members = tuple(Member(n, own, None, n < voters, 20) for n, own in enumerate(OWN[:size]))
    role = "follower" if node_id else "leader"
    status = NodeStatus(at or OWN[node_id], node_id, role, 1, 0, A, 9, 9, 0, members, "", 1, aside=aside)
    object.__setattr__(status, "_witness_mark", None if is_old else f"mark {node_id}")
    return status


def knowing(*statuses):
    topology = Topology([each.endpoint for each in statuses], Random(1), refresh_s=5, interval_s=0.1)
    for status in statuses:
        topology.told(status, 0)
    topology.decide(0)
    return topology


CASES = {
    "three voters": ([said(0), said(1), said(2)], [B], []),
    "five voters": ([said(n, size=5) for n in range(5)], [B, C], []),
    "a single node": ([said(0, size=1)], [], []),
    "a Service that leads to a follower": ([said(2, SERVICE)], [], [A]),
    "the same, after the leader was dialled": ([said(2, SERVICE), said(0)], [SERVICE], []),
    "a Service that leads to the leader": ([said(0, SERVICE)], [], [B, C]),
    "two ways to one follower": ([said(0, size=5), said(1, size=5), said(1, SERVICE, size=5)], [], [C, D, E]),
    "a learner": ([said(0, size=4, voters=3), said(3, size=4, voters=3)], [], [B, C]),
    "a sick follower": ([said(0), said(1, aside=True), said(2)], [C], []),
    "an old follower": ([said(0), said(1, is_old=True), said(2)], [C], []),
    "an old leader": ([said(0, is_old=True), said(1), said(2)], [], []),
    "old nodes behind a Service": ([said(1, SERVICE, is_old=True)], [], []),
}


@pytest.mark.parametrize(("statuses", "witnesses", "dialled"), CASES.values(), ids=CASES)
def test_as_few_followers_as_a_quorum_needs(statuses, witnesses, dialled):
    """Nothing is dialled that cannot help. Programs spread over the followers."""
    topology = knowing(*statuses)
    choices = [choose(topology, 0) for _ in range(20)]

    assert {tuple(choice.marks) for choice in choices} == {tuple(witnesses)}
    assert sorted({address for choice in choices for address in choice.wanted}) == dialled
    assert all(len(choice.wanted) <= 1 for choice in choices)


def test_dismissed_witness_returns_only_in_need_and_with_a_new_status():
    """So a frozen follower costs one wait."""
    topology = knowing(said(0), said(1), said(2))
    topology.addresses[B].dismissed_at = 1
    assert choose(topology, 1).marks == {C: "mark 2"}
    topology.addresses[C].dismissed_at = 2
    assert choose(topology, 2) == ({}, [])
    topology.told(said(1), 3)
    topology.told(said(2), 3)
    assert choose(topology, 3).marks == {B: "mark 1"}


def test_overloaded_cluster_gets_no_dial_for_a_witness():
    """Handshakes would add to its load."""
    topology = knowing(said(0, SERVICE))
    topology.overloaded(until=2)

    assert [len(choose(topology, now).wanted) for now in (1, 2)] == [0, 1]


def test_mark_is_not_printed_with_a_status():
    """`kvorum status --json` shows the fields."""
    assert "mark 0" not in f"{said(0)} {asdict(said(0))}"
