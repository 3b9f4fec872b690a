"""An operator grows a node without a list into a cluster, and follows what the commands advise."""

from __future__ import annotations

import json

import pytest

from kvorum import connect
from kvorum.testing import wait_for
from tests.support.harness import kvorum
from tests.support.patience import PatientCluster

pytestmark = pytest.mark.process


def run_without_a_list(cluster):
    """Leave one key in the directory of node 0."""
    node, listed = cluster.nodes[0], cluster.config.read_text()
    cluster.config.write_text("")
    node.arguments = [*node.arguments, "--port", str(node.port)]
    node.start()
    with connect(f"kvorum://{node.endpoint}?timeout=120") as db:
        db.set("only", "copy")
    node.kill()
    cluster.config.write_text(listed)


def test_advice_leads_from_a_single_node_to_a_cluster(tmp_path):
    """Node 1 never starts, and is removed. Node 2 joins with a list in which node 1 keeps its place."""
    with PatientCluster(tmp_path) as cluster:
        first, absent, new = cluster.nodes
        as_first = ("--config", str(cluster.config), "--node-id", "0")
        run_without_a_list(cluster)
        advice = kvorum("check-config", *as_first).stderr
        assert "kvorum member relocate" in advice
        assert "empty" not in advice
        assert kvorum("member", "relocate", *as_first).returncode == 0

        new.start()
        wait_for(lambda: new.status().get("waits_for"), "waiting node", [new])
        leaderless = kvorum("check", "-e", new.endpoint, "--timeout", "0.1")
        assert leaderless.returncode == 4
        assert f"{new.endpoint} waits for " in leaderless.stderr

        first.start()
        everybody = ("-e", ",".join(cluster.endpoints), "--timeout", "120")
        wait_for(first.leads, "leader", [first])
        checked = kvorum("check", *everybody, "-o", "json")
        assert checked.returncode == 0
        assert list(json.loads(checked.stdout)["not_checked"]) == [absent.endpoint, new.endpoint]
        assert f"{new.endpoint} was not checked: the node is not a member" in checked.stderr

        for change in (("add", absent.endpoint), ("add", new.endpoint), ("remove", "1")):
            assert "a removed node keeps its place" in kvorum("member", *change, *everybody).stderr
        wait_for(lambda: new.status()["membership"] == "voter", "second voter", [first, new])
        with connect(f"kvorum://{new.endpoint}?timeout=120") as db:
            assert db.get("only") == "copy"

        first.kill()
        cluster.config.write_text(cluster.config.read_text().replace(first.endpoint, "moved.example:9090"))
        advice = kvorum("check-config", *as_first, "--listen", "*").stderr
        assert "kvorum member replace 0" in advice, "it is no longer the only voter"
