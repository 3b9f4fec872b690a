"""What `kvorum status` says of the cluster version and the read consistency when the nodes' pages differ."""

from __future__ import annotations

from kvorum.cli.status_pages import cluster_version, read_consistency


def test_empty_node_does_not_lower_the_version():
    """After the loss of two disks, version 1 would promise that an earlier release can still run."""
    pages = {"a": {"cluster_version": 1}, "b": {"cluster_version": 6}}
    assert cluster_version(pages, None) == ["cluster version 6"]


def test_leader_of_an_earlier_release_is_named_as_holding_it_back():
    """It knows no higher version, so only the others can tell."""
    pages = {"a": {"cluster_version": 5}, "b": {"cluster_version": 5, "cluster_version_held_back_by": {"0": "old"}}}
    assert cluster_version(pages, "a") == ["cluster version 5", "it is held back by node 0: old"]


def test_read_consistency_is_named_for_each_node_during_a_rollout():
    """One node may answer at two addresses."""
    old, new = {"node_id": 0, "read_consistency": "linearizable"}, {"node_id": 1, "read_consistency": "local"}
    assert read_consistency({}) == []
    said = "read consistency linearizable on node 0, local on node 1"
    assert read_consistency({"all": new, "a": old, "b": new}) == [said]
