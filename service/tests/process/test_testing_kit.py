"""`kvorum.testing` as the tests of other programs use it."""

from __future__ import annotations

import shutil
import signal

import pytest

import kvorum
from kvorum.core.cluster_version import NEWEST
from kvorum.testing import Certificates, LocalCluster

SLOW_LEADER = """
import runpy
from kvorum.cluster.membership import Membership

tick, since = Membership.tick, {}
def late(self, now):
    if self._standing.may_serve and now - since.setdefault("leads", now) > 0.5:
        tick(self, now)
Membership.tick = late
runpy.run_module("kvorum", run_name="__main__")
"""
"""A node that leads for half a second before it raises the cluster version or promotes a learner."""


@pytest.mark.extended
@pytest.mark.fresh_interpreter
def test_cluster_with_tls_is_asked_through_its_url_and_pages(tmp_path, monkeypatch):
    """The caller's settings do not reach a node, those given to it do; a killed leader comes back."""
    monkeypatch.setenv("KVORUM_CONSENSUS__ALGORITHM", "none of them")
    with LocalCluster(tmp_path / "a bü😀", size=1, certificates=Certificates(tmp_path)) as cluster:
        cluster.nodes[0].environment["KVORUM_LIMITS__MAX_VALUE_BYTES"] = "100"
        cluster.start()
        leader = cluster.leader()
        with kvorum.connect(cluster.url) as db:
            db.set("k", "v")
            with pytest.raises(kvorum.TooLargeError):
                db.set("k", "v" * 200)
            leader.kill()
            assert (leader.wait(), leader.pid, leader.leads()) == (-signal.SIGKILL, None, False)
            leader.start()
            assert cluster.leader().metrics()["kvorum_raft_is_leader"] == 1
            assert db.get("k") == "v"
        assert leader.status()["node_id"] == 0
        assert leader.resident_mib() > 10
        assert leader.cpu_seconds() > 0
    assert leader.wait() == 0


def test_wait_for_a_leader_ends_with_what_the_nodes_said(tmp_path):
    """At once if none of them could start."""
    with LocalCluster(tmp_path, settings="[consensus]\nelection_timeout_ms = 'soon'") as cluster:
        cluster.start()
        with pytest.raises(RuntimeError, match=r"(?s)all nodes have ended.*election_timeout_ms"):
            cluster.leader()
    with LocalCluster(tmp_path / "one of three") as cluster:
        cluster.nodes[1].start()
        with pytest.raises(TimeoutError, match=r"(?s)no leader within 0.2 s.*node_1.out"):
            cluster.leader(0.2)


def test_leader_is_given_once_the_cluster_has_settled(tmp_path):
    """After its birth, and after a node has lost its disk."""
    with LocalCluster(tmp_path) as cluster:
        for node in cluster.nodes:
            node.program = [*node.program[:-2], "-c", SLOW_LEADER]
        cluster.start()
        leader = cluster.leader()
        assert [node.status()["cluster_version"] for node in cluster.nodes] == [NEWEST] * 3

        lost = cluster.nodes[leader.node_id - 1]
        lost.kill()
        lost.wait()
        shutil.rmtree(lost.data_directory)
        cluster.start()
        cluster.leader()
        assert [node.status()["membership"] for node in cluster.nodes] == ["voter"] * 3
