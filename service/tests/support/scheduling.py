"""
The pytest plugin that decides how many workers run the tests, and which tests each worker gets.

Tests with processes often wait, and the other tests only compute. Both kinds run side by side, so that no core is idle:
most workers take tests from the front of the list, where those with processes stand, and a few take them from its end.
The workers meet among the short tests in the middle, so that no worker ends alone.
"""

from __future__ import annotations

import contextlib
import gc
import math
import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

WORKERS_PER_CORE = 3
WORKERS_PER_CORE_OF = {"short": 1, "basic": 2}
"""These suites wait less, and each worker must first collect them."""
WORKERS_MAX = 16
"""So many get ports of their own."""
BYTES_PER_WORKER = 2**30
"""With its nodes."""
COMPUTING_EVERY = 6
"""One of so many workers takes its tests from the end."""
CGROUP = Path("/sys/fs/cgroup")


@pytest.hookimpl(optionalhook=True, tryfirst=True)  # xdist answers too
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """As many as the cores and the memory of this process allow, also in a container."""
    cores, memory = len(os.sched_getaffinity(0)), os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    with contextlib.suppress(OSError, ValueError):  # "max" is no limit
        quota, period = map(int, (CGROUP / "cpu.max").read_text().split())
        cores = min(cores, math.ceil(quota / period))
    with contextlib.suppress(OSError, ValueError):
        memory = min(memory, int((CGROUP / "memory.max").read_text()))
    per_core = WORKERS_PER_CORE_OF.get(config.getoption("suite"), WORKERS_PER_CORE)
    return max(1, min(cores * per_core, memory // BYTES_PER_WORKER, WORKERS_MAX))


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> object:
    """With `--dist=loadgroup`, some workers take their tests from the end."""
    from xdist.scheduler import LoadGroupScheduling  # noqa: PLC0415 - the environments for frameworks lack it

    class FromBothEnds(LoadGroupScheduling):
        def _assign_work_unit(self, node: object) -> None:
            # After each test, xdist walks all that the worker was ever given. So forget what is done.
            given = self.assigned_work.get(node, {})
            for done in [group for group, tests in given.items() if all(tests.values())]:
                del given[done]
            if self.nodes.index(node) % COMPUTING_EVERY == 1:
                self.workqueue.move_to_end(next(reversed(self.workqueue)), last=False)
            super()._assign_work_unit(node)

    if config.option.dist != "loadgroup":
        return None
    config.option.loadscopereorder = False
    return FromBothEnds(config, log)


def _has_fixture_of_module(item: pytest.Item) -> bool:
    used = item._fixtureinfo.name2fixturedefs.values()
    return any(each.scope == "module" for definitions in used for each in definitions)


def _group(items: list[pytest.Item]) -> None:
    """One worker gets the tests that share something: a file's fixtures, or the fork servers of earlier releases."""
    sharing = {item.path for item in items if _has_fixture_of_module(item)}
    for item in items:
        if item.path.parent.name == "releases":
            item.add_marker(pytest.mark.xdist_group("releases"))
        elif item.path in sharing and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


def _place(item: pytest.Item) -> list[bool]:
    folder, has = item.path.parent.name, item.get_closest_marker
    if folder == "releases" or has("process") or has("needs"):
        return [False, folder != "releases", not has("xdist_group")]
    return [True, folder in {"sim", "crash"} or bool(has("slow")), bool(has("xdist_group"))]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Tests with processes, short tests, long computations. Groups stand at the ends; otherwise the order is random."""
    yield
    if config.getoption("loadgroup", default=False):
        _group(items)
        items.sort(key=_place)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Let one garbage collection walk the million objects of modules and tests, and spare all others."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


class CollectFromBothEnds:
    """Every second worker begins with the last file. So in a fresh clone, each compiles only half of the files."""

    def __init__(self, worker: str) -> None:
        self._is_backward = int(worker.removeprefix("gw")) % 2 == 1

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self, collector: pytest.Collector) -> Generator[None, pytest.CollectReport, object]:
        report = yield
        if self._is_backward and isinstance(collector, pytest.Directory):
            report.result.reverse()
        return report

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> Generator[None]:
        """All workers need the same order."""
        items.sort(key=lambda item: item.nodeid.partition("::")[0])
        yield


def pytest_configure(config: pytest.Config) -> None:
    """A plugin that is registered so late sorts before pytest-randomly shuffles."""
    if hasattr(config, "workerinput") and config.getoption("suite") == "short":
        config.pluginmanager.register(CollectFromBothEnds(config.workerinput["workerid"]))
