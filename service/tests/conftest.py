"""Nodes are forked, each worker has its own ports, and coverage is measured where it is cheap."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
import structlog
from coverage import Coverage
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from kvorum.testing import Process, ports
from tests.support.scheduling import WORKERS_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

if "PYTEST_XDIST_WORKER" in os.environ:
    # This has begun to measure this process; the nodes that tests start are not measured.
    os.environ.pop("COVERAGE_PROCESS_START", None)
    # Every process of pytest has ports of its own, so that a node that restarts finds its port free. The other
    # ports of a node are a thousand and two thousand below its client port, so the last three digits decide.
    workers = min(int(os.environ["PYTEST_XDIST_WORKER_COUNT"]), WORKERS_MAX)
    worker = int(os.environ["PYTEST_XDIST_WORKER"].removeprefix("gw"))
    ports.PORTS = [port for port in ports.PORTS if port % 1000 % workers == worker % workers]

from tests.support import fork_server
from tests.support.forked_nodes import spawn

# Examples are seeded, and a busy machine is no defect of a test; also for other folders in the same run.
settings.register_profile("busy machine", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy machine")
# Hypothesis also draws the literals of imported modules: what tests import must not change its examples.
providers._get_local_constants = lambda: providers._local_constants

SEEDED = ("tests/sim/", "tests/crash/", "tests/unit/raft/test_raft_simulation.py")
"""Tests that run the same story with one seed after the other; measuring makes them take more than twice as long."""


@pytest.fixture(autouse=True)
def _log_as_at_start() -> None:
    """An embedded database of an earlier test has told this process to log warnings only."""
    structlog.reset_defaults()


@pytest.fixture(scope="session", autouse=True)
def _nodes_are_forked() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Process, "_spawn", spawn)
        yield


def pytest_runtest_setup(item: pytest.Item) -> None:
    fork_server.enabled = not item.get_closest_marker("fresh_interpreter")


def is_measured(item: pytest.Item) -> bool:
    """Of seeded tests the first case only: the others, and bugs put in on purpose, reach hardly a line more."""
    if not any(part in item.path.as_posix() for part in SEEDED):
        return True
    case = getattr(item, "callspec", None)
    return case is not None and not any(case.indices.values())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[object]:
    """Let coverage look away where it would cost most and tell least; without coverage nothing happens here."""
    coverage = Coverage.current()
    if coverage is None or is_measured(item):
        return (yield)
    coverage.stop()
    try:
        return (yield)
    finally:
        coverage.start()
