"""
Fixtures for the tests of programs that use kvorum; pytest finds them by itself once kvorum is installed.

Each test gets a database or cluster of its own, so no key, lease, lock or watch reaches the next one.
"""

from __future__ import annotations

import re
import sys
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4
from weakref import WeakKeyDictionary

import pytest

import kvorum
from kvorum.testing._ignored_setting import MODES, files_in, first_line
from kvorum.testing.cluster import LocalCluster, LocalNode
from kvorum.testing.process import START_S
from kvorum_idl.extras import EXTRAS, advice, advice_for_node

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


@dataclass
class _Run:
    """What the plugin knows of one run of pytest."""

    mode: str = ""
    is_unset: bool = False
    notice: str = ""
    test_files: set[Path] = field(default_factory=set)
    context: Context = field(default_factory=Context)
    url: str | None = None


_runs: Final[WeakKeyDictionary[pytest.Config, _Run]] = WeakKeyDictionary()
"""Every release of pytest loads this plugin, and ``config.stash`` needs pytest 7."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the setting ``kvorum_tests``."""
    parser.addini("kvorum_tests", "isolated: each URL of kvorum leads to memory; eager: jobs also run at their enqueue")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Isolate the run before pytest-django or a ``conftest.py`` imports the program."""
    run = _runs[early_config] = _Run()
    mode = early_config.getini("kvorum_tests")
    names_its_file = hasattr(early_config, "inipath")  # since pytest 6.1
    if not mode and names_its_file and not _is_overridden(early_config):
        mode = _misplaced_mode(early_config)
    if mode and mode not in MODES:
        msg = f"kvorum_tests must be isolated or eager, not {mode!r}"
        if re.search(r"[\"'#;]", mode):
            msg += ": an ini file takes no quotes, and no comment behind a value"
        raise pytest.UsageError(msg)
    run.mode = mode
    if mode:
        from kvorum_client.tasks import at_once  # noqa: PLC0415 - loads the client

        at_once.isolate(eager=mode == "eager")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Isolate the run now, if only a ``conftest.py`` has loaded this plugin."""
    if config not in _runs:
        pytest_load_initial_conftests(config)


def _is_overridden(config: pytest.Config) -> bool:
    return any(each.startswith("kvorum_tests=") for each in config.known_args_namespace.override_ini or ())


def _misplaced_mode(config: pytest.Config) -> str:
    """The setting in a wrong section, or in a file beside the one that pytest reads. ``-c`` means one file alone."""
    used = config.inipath
    files = [used] if used else []
    if not config.known_args_namespace.inifilename:
        files += files_in([used.parent] if used else [config.rootpath, config.invocation_params.dir])
    line = first_line(files, used)
    if line is None:
        _runs[config].is_unset = True
        return ""
    if line.mode:
        advice = line.advice(used)
        _runs[config].notice = f"pytest ignores kvorum_tests in {line.file}, but kvorum has followed it. {advice}"
    return line.mode


def pytest_collection_finish(session: pytest.Session) -> None:
    """Note the program's context variables and its URL, and begin the eager mode, once the program is imported."""
    run, databases = _runs[session.config], sys.modules.get("kvorum_client._sharing.databases")
    run.context, run.url = copy_context(), databases.only_url() if databases else None
    if run.mode == "eager":
        sys.modules["kvorum_client.tasks.at_once"].begin()
    run.test_files = {getattr(item, "path", None) or Path(item.fspath) for item in session.items}  # fspath: pytest 6


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Tell of a setting that pytest has ignored. A warning would end a run with ``-W error`` that has always worked."""
    if notice := _runs[config].notice or _notice_of_other_files(config):
        terminalreporter.write_line(f"kvorum: {notice}", yellow=True)


def _notice_of_other_files(config: pytest.Config) -> str:
    """A run with a file of its own may want the real databases. So the setting of another file is not followed."""
    if not _runs[config].is_unset:
        return ""
    starts = [config.rootpath, config.invocation_params.dir]
    around = {parent for path in [*starts, *_runs[config].test_files] for parent in path.parents}
    line = first_line(files_in(sorted({*starts, *around}, reverse=True)))
    if line is None:
        return ""
    return (
        f"the tests were NOT isolated from real databases: pytest ignores kvorum_tests in {line.file}. "
        f"{line.advice(config.inipath)}. If the tests need real databases, leave the value empty there"
    )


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
def kvorum_db(request: pytest.FixtureRequest) -> Iterator[kvorum.Database]:
    """An empty in-memory `kvorum.Database`. Beside ``kvorum_tasks`` or ``kvorum_backends``, it is the program's."""
    from kvorum_client._sharing.databases import sibling_of  # noqa: PLC0415 - loads the client

    if lack := advice("kvorum_db", EXTRAS["memory"], "memory"):
        pytest.fail(lack, pytrace=False)
    run = _runs[request.config]
    if "kvorum_backends" in request.fixturenames:
        db = sibling_of(request.getfixturevalue("kvorum_backends")(run.url))
    else:  # an eager run has jobs without a fixture, and only a transaction of their store can enqueue them
        db = kvorum.connect(f"kvorum://{uuid4().hex}" if run.mode == "eager" else "memory:")
    with db:
        yield db


@pytest.fixture
def kvorum_backends() -> Iterator[Callable[[str | None], kvorum.Database]]:
    """Redirect each URL of a framework back end to an empty in-memory database. Call it with a URL to get that one."""
    from kvorum_client.backends.connection import in_memory, shared_database  # noqa: PLC0415 - loads the client

    with in_memory():
        yield shared_database


@pytest.fixture
def kvorum_tasks(kvorum_backends: object, request: pytest.FixtureRequest) -> EagerWorker:  # noqa: ARG001 - for its effect
    """
    An `EagerWorker`: ``kvorum_tasks.run(app)`` runs the app's jobs inside the test.

    Each `kvorum.Tasks` that has a URL gets an empty in-memory database instead.
    """
    from kvorum_client.tasks.eager import EagerWorker  # noqa: PLC0415 - loads the client

    return _runs[request.config].context.run(EagerWorker)


try:
    from pytest_asyncio import fixture as _async_fixture
except ImportError:
    _async_fixture = pytest.fixture  # type: ignore[assignment]


@_async_fixture
async def kvorum_async_db(kvorum_db: kvorum.Database) -> AsyncIterator[kvorum.AsyncDatabase]:
    """``kvorum_db`` as a `kvorum.AsyncDatabase`, for tests that pytest-asyncio or AnyIO runs."""
    from kvorum_client._sharing.databases import sibling_of  # noqa: PLC0415 - loads the client

    async with sibling_of(kvorum_db).db as db:
        yield db


@pytest.fixture
def kvorum_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterOfTest]:
    """A running cluster of three real nodes, which is stopped after the test."""
    from kvorum_client.backends.connection import unisolated  # noqa: PLC0415 - loads the client

    if lack := advice_for_node("kvorum_cluster"):
        pytest.fail(lack, pytrace=False)
    with LocalCluster(tmp_path_factory.mktemp("kvorum")) as nodes:
        nodes.start()
        nodes.leader()
        with unisolated(nodes.url), kvorum.connect(f"{nodes.url}?timeout={START_S}") as db:
            yield ClusterOfTest(nodes, db)
