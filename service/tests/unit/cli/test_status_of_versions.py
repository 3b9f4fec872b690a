"""What `kvorum status` says of the cluster version when the nodes' pages differ."""

from __future__ import annotations

from kvorum.cli.status_pages import cluster_version


def test_empty_node_does_not_lower_the_version():
    """After the loss of two disks, version 1 would promise that an earlier release can still run."""
    pages = {"a": {"cluster_version": 1}, "b": {"cluster_version": 6}}
    assert cluster_version(pages, None) == ["cluster version 6"]


def test_leader_of_an_earlier_release_is_named_as_holding_it_back():
    """It knows no higher version, so only the others can tell."""
    pages = {"a": {"cluster_version": 5}, "b": {"cluster_version": 5, "cluster_version_held_back_by": {"0": "old"}}}
    assert cluster_version(pages, "a") == ["cluster version 5", "it is held back by node 0: old"]
