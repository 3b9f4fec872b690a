"""
Fixtures for the tests of programs that use kvorum; pytest finds them by itself once kvorum is installed.

``kvorum_db`` is a database in memory, empty for each test. ``kvorum_cluster`` is three real nodes, to be broken.
Whatever is heavy is imported inside the fixtures: every run of pytest loads this module.
"""

from __future__ import annotations

import json
import time
from http.client import HTTPConnection, HTTPException
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from kvorum.cli.local_cluster import LocalCluster, LocalNode
    from kvorum_client.database import Database

START_S = 60.0


class ClusterOfTest:
    """Three nodes on this machine."""

    def __init__(self, cluster: LocalCluster, db: Database) -> None:
        self.cluster = cluster
        """Its nodes, which can be killed, paused, resumed and started one by one."""
        self.db = db
        """Connected to all of them."""

    @property
    def url(self) -> str:
        """For programs that connect by themselves."""
        return f"kvorum://{','.join(self.cluster.endpoints)}"

    def leader(self) -> LocalNode:
        """The node that leads; waits while there is none."""
        end = time.monotonic() + START_S
        while time.monotonic() < end:
            for node in self.cluster.nodes:
                if node.running and _leads(node):
                    return node
            if not any(node.running for node in self.cluster.nodes):
                raise RuntimeError(self._with_logs("all nodes have ended"))
            time.sleep(0.05)
        raise TimeoutError(self._with_logs(f"no leader within {START_S:.0f} s"))

    def _with_logs(self, problem: str) -> str:
        return "\n".join([problem, *(node.tail() for node in self.cluster.nodes)])

    def kill_leader(self) -> LocalNode:
        """Kill the leader as a power failure would; ``start`` of what this returns brings it back."""
        node = self.leader()
        node.kill()
        return node


def _leads(node: LocalNode) -> bool:
    host, _, port = node.http_endpoint.rpartition(":")
    connection = HTTPConnection(host, int(port), timeout=5)
    try:
        connection.request("GET", "/status")
        return bool(json.load(connection.getresponse())["role"] == "leader")
    except (OSError, HTTPException, ValueError):
        return False
    finally:
        connection.close()


@pytest.fixture(scope="session")
def _kvorum_in_memory() -> Iterator[Database]:
    """One database for the whole run: a new one takes longer than most tests."""
    import kvorum

    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def kvorum_db(_kvorum_in_memory: Database) -> Iterator[Database]:
    """A `kvorum.Database` in memory that is empty."""
    yield _kvorum_in_memory
    _kvorum_in_memory.clear()


@pytest.fixture
def kvorum_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfTest]:
    """Three real nodes that serve; they end with the test."""
    import kvorum
    from kvorum.cli.local_cluster import LocalCluster

    directory: Path = tmp_path_factory.mktemp("kvorum")
    with LocalCluster(directory) as nodes:
        nodes.start()
        with kvorum.connect(f"kvorum://{','.join(nodes.endpoints)}?timeout={START_S}") as db:
            cluster = ClusterOfTest(nodes, db)
            cluster.leader()
            yield cluster
