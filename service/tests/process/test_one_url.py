"""A member that is restarted without its data and its list of nodes is a database of its own, at a listed address."""

from __future__ import annotations

import pytest

from kvorum import KvorumError, connect
from kvorum.testing import LocalCluster, NodeProcess, wait_for
from tests.support.harness import kvorum

pytestmark = pytest.mark.process


def test_programs_and_commands_leave_the_empty_node_alone(tmp_path):
    """A blocking program that ran before gets a refusal, and goes on once that node is stopped."""
    with LocalCluster(tmp_path) as cluster:
        cluster.start()
        lost = cluster.leader()
        empty = NodeProcess(
            lost.port, ["--port", str(lost.port), "--db-path", str(tmp_path / "empty")], tmp_path / "out"
        )
        with connect(f"{cluster.url}?timeout=60") as db, connect(f"kvorum://{lost.endpoint}?timeout=60") as alone:
            db.set("order", "paid")
            lost.kill()
            empty.start()

            def refusal():
                try:
                    db.set("new", 1)
                    assert db.get("order") == "paid"
                except KvorumError as problem:
                    return str(problem)
                return None

            try:
                assert alone.get("order") is None
                said = wait_for(refusal, "refusal", [empty], 60)
                assert all(each in said for each in ("different clusters", *cluster.endpoints))
                kvorum("set", "--url", cluster.url, "new", "1")
                assert alone.get("new") is None
            finally:
                empty.kill()
            assert db.get("order") == "paid"
