"""
The pytest plugin that freezes pytest's workers at random moments, as a crowded machine does.

    make test TESTS=--freeze-seed=1

The nodes and programs that a test has started go on meanwhile.
"""

from __future__ import annotations

import contextlib
import os
import random
import signal
import threading
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from xdist.workermanage import WorkerController

FREEZE_S = 1.2
"""Longer than the default election timeout, and than every limit of one second."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Without a seed, nothing is frozen."""
    parser.addoption("--freeze-seed", type=int, help=f"freeze each worker for {FREEZE_S} s at random moments")
    parser.addoption("--freeze-gap", type=float, default=3.0, help="mean seconds between two freezes (default: 3)")


def pytest_configure(config: pytest.Config) -> None:
    """The main process freezes its workers, because a frozen process cannot resume itself."""
    seed = config.getoption("freeze_seed")
    if seed is None or hasattr(config, "workerinput"):
        return
    if not config.getoption("numprocesses", default=None):
        msg = "--freeze-seed freezes pytest's workers: add --numprocesses=1 or more"
        raise pytest.UsageError(msg)
    config.pluginmanager.register(Freezer(seed, config.getoption("freeze_gap")))


class Freezer:
    """Has a thread for each worker, from the worker's first test to the end of the run."""

    def __init__(self, seed: int, gap_s: float) -> None:
        self._seed = seed
        self._gap_s = gap_s
        self._ended = threading.Event()
        self._freezes = 0

    def pytest_xdist_node_collection_finished(self, node: WorkerController) -> None:
        gaps = random.Random(f"{self._seed} {node.gateway.id}")
        pid = node.gateway._rinfo().pid
        threading.Thread(target=self._freeze_repeatedly, args=(pid, gaps)).start()

    def _freeze_repeatedly(self, pid: int, gaps: random.Random) -> None:
        with contextlib.suppress(ProcessLookupError):  # the worker has ended
            while not self._ended.wait(gaps.uniform(0, 2 * self._gap_s)):
                os.kill(pid, signal.SIGSTOP)
                self._freezes += 1
                self._ended.wait(FREEZE_S)
                os.kill(pid, signal.SIGCONT)

    @pytest.hookimpl(tryfirst=True)  # before xdist waits for the workers
    def pytest_sessionfinish(self) -> None:
        self._ended.set()

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.line(f"{self._freezes} freezes of {FREEZE_S} s, with --freeze-seed={self._seed}")
