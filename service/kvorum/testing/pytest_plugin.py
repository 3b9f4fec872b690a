"""
Fixtures for the tests of programs that use kvorum; pytest finds them by itself once kvorum is installed.

Each test gets a database or cluster of its own, so no key, lease, lock or watch reaches the next one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

import kvorum
from kvorum.testing.cluster import LocalCluster, LocalNode
from kvorum.testing.process import START_S

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from kvorum_client.tasks.eager import EagerWorker

__all__ = [
    "START_S",
    "ClusterOfTest",
    "kvorum_async_db",
    "kvorum_backends",
    "kvorum_cluster",
    "kvorum_db",
    "kvorum_tasks",
]


class ClusterOfTest:
    """Three nodes on this machine."""

    def __init__(self, cluster: LocalCluster, db: kvorum.Database) -> None:
        self.cluster = cluster
        """Its nodes, which can be killed, paused, resumed and started one by one."""
        self.db = db
        """Connected to all of them."""

    @property
    def url(self) -> str:
        """For programs that connect by themselves."""
        return self.cluster.url

    def leader(self) -> LocalNode:
        """The node that leads; waits while there is none."""
        return self.cluster.leader()

    def kill_leader(self) -> LocalNode:
        """Kill the leader as a power failure would; ``start`` of what this returns brings it back."""
        node = self.leader()
        node.kill()
        return node


@pytest.fixture
def kvorum_db() -> Iterator[kvorum.Database]:
    """A `kvorum.Database` in memory that is empty."""
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def kvorum_backends() -> Iterator[Callable[[str | None], kvorum.Database]]:
    """Each URL of a framework's back end leads to an empty database in memory; this function gives that of a URL."""
    from kvorum_client.backends.connection import in_memory, shared_database  # noqa: PLC0415 - loads the client

    with in_memory():
        yield shared_database


@pytest.fixture
def kvorum_tasks(kvorum_backends: object) -> EagerWorker:  # noqa: ARG001 - for its effect
    """Each `kvorum.Tasks` with a URL has an empty database in memory; ``kvorum_tasks.run(app)`` runs its jobs here."""
    from kvorum_client.tasks.eager import EagerWorker  # noqa: PLC0415 - loads the client

    return EagerWorker()


try:
    from pytest_asyncio import fixture as _async_fixture
except ImportError:
    _async_fixture = pytest.fixture  # type: ignore[assignment]


@_async_fixture
async def kvorum_async_db() -> AsyncIterator[kvorum.AsyncDatabase]:
    """A `kvorum.AsyncDatabase` in memory that is empty; for tests that pytest-asyncio or AnyIO runs."""
    async with kvorum.connect_async("memory:") as db:
        yield db


@pytest.fixture
def kvorum_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfTest]:
    """Three real nodes that serve; they end with the test."""
    with LocalCluster(tmp_path_factory.mktemp("kvorum")) as nodes:
        nodes.start()
        nodes.leader()
        with kvorum.connect(f"{nodes.url}?timeout={START_S}") as db:
            yield ClusterOfTest(nodes, db)
