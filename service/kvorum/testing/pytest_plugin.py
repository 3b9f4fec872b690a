"""
Fixtures for the tests of programs that use kvorum; pytest finds them by itself once kvorum is installed.

Each test gets a database or cluster of its own, so no key, lease, lock or watch reaches the next one.
"""

from __future__ import annotations

import sys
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


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the setting ``kvorum_tests``."""
    parser.addini("kvorum_tests", "isolated: each URL of kvorum leads to memory; eager: jobs also run at their enqueue")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Isolate the run before pytest-django or a ``conftest.py`` imports the program."""
    if mode := early_config.getini("kvorum_tests"):
        if mode not in {"isolated", "eager"}:
            msg = f"kvorum_tests must be isolated or eager, not {mode!r}"
            raise pytest.UsageError(msg)
        from kvorum_client.tasks import _at_once  # noqa: PLC0415 - loads the client

        _at_once.isolate(eager=mode == "eager")


def pytest_collection_finish(session: pytest.Session) -> None:
    """Begin the eager mode, once the program is imported."""
    if session.config.getini("kvorum_tests") == "eager":
        sys.modules["kvorum_client.tasks._at_once"].begin()


class ClusterOfTest:
    """A three-node cluster on this machine, which the fixture ``kvorum_cluster`` provides."""

    def __init__(self, cluster: LocalCluster, db: kvorum.Database) -> None:
        self.cluster = cluster
        """The `LocalCluster`, whose nodes can be killed, paused, resumed and started one by one."""
        self.db = db
        """A database that is connected to all nodes."""

    @property
    def url(self) -> str:
        """The URL of the cluster, for code that opens its own connection."""
        return self.cluster.url

    def leader(self) -> LocalNode:
        """Wait until a node is the leader, and return that node."""
        return self.cluster.leader()

    def kill_leader(self) -> LocalNode:
        """Kill the leader with SIGKILL, and return its node. The node's ``start`` restarts it."""
        node = self.leader()
        node.kill()
        return node


@pytest.fixture
def kvorum_db() -> Iterator[kvorum.Database]:
    """An empty in-memory `kvorum.Database`."""
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def kvorum_backends() -> Iterator[Callable[[str | None], kvorum.Database]]:
    """Redirect each URL of a framework back end to an empty in-memory database. Call it with a URL to get that one."""
    from kvorum_client.backends.connection import in_memory, shared_database  # noqa: PLC0415 - loads the client

    with in_memory():
        yield shared_database


@pytest.fixture
def kvorum_tasks(kvorum_backends: object) -> EagerWorker:  # noqa: ARG001 - for its effect
    """
    An `EagerWorker`: ``kvorum_tasks.run(app)`` runs the app's jobs inside the test.

    Each `kvorum.Tasks` that has a URL gets an empty in-memory database instead.
    """
    from kvorum_client.tasks.eager import EagerWorker  # noqa: PLC0415 - loads the client

    return EagerWorker()


try:
    from pytest_asyncio import fixture as _async_fixture
except ImportError:
    _async_fixture = pytest.fixture  # type: ignore[assignment]


@_async_fixture
async def kvorum_async_db() -> AsyncIterator[kvorum.AsyncDatabase]:
    """An empty in-memory `kvorum.AsyncDatabase`, for tests that pytest-asyncio or AnyIO runs."""
    async with kvorum.connect_async("memory:") as db:
        yield db


@pytest.fixture
def kvorum_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfTest]:
    """A running cluster of three real nodes, which is stopped after the test."""
    from kvorum_client.backends.connection import unisolated  # noqa: PLC0415 - loads the client

    with LocalCluster(tmp_path_factory.mktemp("kvorum")) as nodes:
        nodes.start()
        nodes.leader()
        with unisolated(nodes.url), kvorum.connect(f"{nodes.url}?timeout={START_S}") as db:
            yield ClusterOfTest(nodes, db)
