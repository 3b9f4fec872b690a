"""What `kvorum status` says of the cluster version and the read consistency when the nodes' pages differ."""

from __future__ import annotations

from kvorum.cli.status_facts import describe_read_consistency, version_lines


def test_empty_node_does_not_lower_the_version():
    """After the loss of two disks, version 1 would promise that an earlier release can still run."""
    assert [*version_lines([{"cluster_version": 1}, {"cluster_version": 6}])] == ["cluster version 6"]


def test_leader_of_an_earlier_release_is_named_as_holding_it_back():
    """It knows no higher version, so only the others can tell."""
    pages = [{"cluster_version": 5}, {"cluster_version": 5, "cluster_version_held_back_by": {"0": "old"}}]
    assert [*version_lines(pages)] == ["cluster version 5", "it is held back by node 0: old"]


def test_read_consistency_is_named_for_each_node_during_a_rollout():
    """One node may answer at two addresses."""
    old, new = {"node_id": 0, "read_consistency": "linearizable"}, {"node_id": 1, "read_consistency": "local"}
    assert describe_read_consistency([new, old, new]) == "read consistency linearizable on node 0, local on node 1"
