"""The plugin by which `old_tests.py` leaves out tests of a release, and learns the outcomes of the others."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

PLAN, OUTCOMES = "plan.json", "outcomes.jsonl"
"""Files in the directory where pytest runs."""
LISTED_TIMEOUT_S = 30
"""For a known difference, which may be a wait that never ends."""

_outcomes = Path(OUTCOMES).absolute()  # tests change the directory


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """A file without a chosen test is not imported."""
    plan = json.loads((config.rootpath / PLAN).read_text())
    return str(collection_path) in plan["paths"] or None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    plan = json.loads((config.rootpath / PLAN).read_text())
    chosen, others = [], []
    for item in items:
        name = item.nodeid.partition("[")[0].split("::")[1]
        (others if name in plan["names"].get(str(item.path), ()) else chosen).append(item)
        if item.nodeid in plan["listed"]:
            item.add_marker(pytest.mark.timeout(LISTED_TIMEOUT_S, func_only=True), append=False)
    config.hook.pytest_deselected(items=others)
    items[:] = chosen


def _note(report: pytest.CollectReport | pytest.TestReport) -> None:
    with _outcomes.open("a") as file:
        print(json.dumps([report.nodeid, report.outcome]), file=file)


def pytest_collectreport(report: pytest.CollectReport) -> None:
    """A file that cannot be imported counts as one test that has failed."""
    if report.failed:
        _note(report)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "call" or not report.passed:
        _note(report)
