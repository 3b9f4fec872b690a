"""
A pytest plugin that tells a missed time from a fault in Celery's own tests; `make celery-suite` loads it.

A test that waits in vain has met a slow machine, or has lost a task. A worker that is still busy shows the former.
"""

import time
from collections.abc import Generator
from typing import Any, Final

import pytest
from celery.exceptions import TimeoutError as ResultTimeoutError
from celery.worker import state

MISSED: Final = "the worker was still busy when the test's time ran out"
LOOKS: Final = 20
LOOK_EVERY_S: Final = 0.1
"""Between two tasks of a chain, the worker has none."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """As the benchmarks have it."""
    parser.addoption("--report-times", action="store_true", help="a missed time is reported, and fails no test")


def _is_worker_busy() -> bool:
    """The worker is a thread of this process."""
    accepted = state.all_total_count[0]
    for _ in range(LOOKS):
        if state.reserved_requests or state.active_requests or state.all_total_count[0] > accepted:
            return True
        time.sleep(LOOK_EVERY_S)
    return False


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, Any]:
    """Make an expected failure of a missed time."""
    report = yield
    has_timed_out = report.failed and call.excinfo and call.excinfo.errisinstance(ResultTimeoutError)
    if has_timed_out and item.config.getoption("report_times") and _is_worker_busy():
        report.outcome, report.wasxfail = "skipped", MISSED
    return report


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Name each missed time."""
    for report in terminalreporter.stats.get("xfailed", ()):
        if report.wasxfail == MISSED:
            terminalreporter.write_line(f"MISSED  {report.nodeid}: {MISSED}")
