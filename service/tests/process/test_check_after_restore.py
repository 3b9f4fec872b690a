"""``kvorum check`` on a restored cluster, whose other nodes have yet to join."""

from __future__ import annotations

import json

import pytest

import kvorum as library
from kvorum.testing import wait_for
from tests.support.harness import kvorum
from tests.support.patience import PatientCluster

pytestmark = pytest.mark.process


@pytest.mark.extended
def test_sole_voter_of_several_members_is_not_good(tmp_path):
    """All writes are on one disk until a second node votes; from then on a learner is no fault."""
    library.connect(f"file:{tmp_path}/old").close()
    file = str(tmp_path / "file")
    assert kvorum("snapshot", "save", file, "--from-directory", f"{tmp_path}/old/node_0").returncode == 0
    with PatientCluster(tmp_path / "new") as cluster:
        first, second, _ = cluster.nodes
        assert kvorum("snapshot", "restore", file, *first.arguments[:6]).returncode == 0
        first.start()
        cluster.leader()
        check = ("check", "-e", first.endpoint, "--timeout", "2")

        shown, document = kvorum(*check), json.loads(kvorum(*check, "-o", "json").stdout)
        assert (shown.returncode, document["ok"]) == (1, False)
        assert "on one disk" in shown.stdout
        assert all(node["problems"] for node in document["nodes"][1:])

        second.start()
        good = "\ngood: 2 voters of 3 members checked\n"
        wait_for(lambda: kvorum(*check).stdout.endswith(good), "second voter", [first, second], 120)
