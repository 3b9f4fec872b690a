"""What `kvorum status` says of the cluster version and the read consistency when the nodes' pages differ."""

from __future__ import annotations

from kvorum.admin.pages import page_of
from kvorum.cli.status_facts import describe_read_consistency, fact_lines, version_lines
from kvorum_client import NodeStatus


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


def test_pages_of_refused_releases_lack_fields():
    """Whoever skips a release by mistake needs this command to learn why the new node is refused."""
    new = {"cluster_version": 8, "algorithm": "raft", "engine": "rocksdict", "read_consistency": "local"}
    overview = {"step_s": 2, "checks": {}, "last_backup": None}
    overview |= dict.fromkeys(("closed", "closed_wanted", "access_problems"), False)
    old = page_of(NodeStatus("", 0, "leader", 3, 0, "kv-0:9090", 9, 9, 0, (), "0.3.0", 5), overview)
    pages = [old, {"node_id": 1, "scan": {"last_complete": None}}, {"node_id": 2, **new}]
    assert {"cluster version 8", "read consistency local"} <= {*fact_lines(pages)}
