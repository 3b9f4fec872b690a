"""
The pytest plugin that records what each test costs, if the variable KVORUM_TEST_TIMES names a file.

Each test adds a line: its CPU seconds, its seconds on the clock, and its name. The CPU time includes the processes that
the test has started. A shared fixture counts for the first test that uses it.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

FILE = os.environ.get("KVORUM_TEST_TIMES")
TIME_FIELDS = slice(11, 15)
"""In /proc/PID/stat, after the program's name: user and system time of the process, and of its ended children."""


def cpu_seconds(pid: int) -> float:
    """The CPU time of a process and all its descendants, whether they still run or have ended."""
    process = Path("/proc", str(pid))
    try:
        fields = (process / "stat").read_bytes().rpartition(b")")[2].split()
        children = [child for file in process.glob("task/*/children") for child in _read(file).split()]
    except OSError:
        return 0.0  # the process has just ended
    own = sum(map(int, fields[TIME_FIELDS])) / os.sysconf("SC_CLK_TCK")
    return own + sum(cpu_seconds(int(child)) for child in children)


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""  # the thread has just ended


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Measure a test with its set-up and teardown."""
    if not FILE:
        return (yield)
    cpu_before, began = cpu_seconds(os.getpid()), time.monotonic()
    outcome = yield
    cpu, elapsed = cpu_seconds(os.getpid()) - cpu_before, time.monotonic() - began
    path = item.config.rootpath / FILE
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a", encoding="utf-8") as file:
        file.write(f"{cpu:.2f}\t{elapsed:.2f}\t{item.nodeid}\n")
    return outcome
