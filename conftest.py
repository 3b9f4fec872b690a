"""What holds for every folder of tests."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

    Report = pytest.TestReport | pytest.CollectReport

MEMORY = Path("/dev/shm")  # noqa: S108 - pytest makes a folder of its own there
MEMORY_BYTES_MIN = 8 * 2**30
USERS_OWN = re.compile(r"HELM_|KUBERNETES_|KVORUM_(?!E2E|TEST_|BENCH_|MODEL_EXAMPLES|REWRITE_SCRIPTS)")


def pytest_configure() -> None:
    """Set up the environment that all tests and their programs inherit."""
    _hide_the_users_clusters()
    _keep_files_in_memory()


def _hide_the_users_clusters() -> None:
    """No test finds the user's Kubernetes or kvorum. Only the scenarios of `make e2e` keep KUBECONFIG."""
    for name in list(filter(USERS_OWN.match, os.environ)):
        del os.environ[name]
    if os.environ.get("KVORUM_E2E") != "1":
        # A directory is an error to Helm and kubectl. With an empty or missing file they would try localhost:8080.
        os.environ["KUBECONFIG"] = str(Path(__file__).parent)


def _keep_files_in_memory() -> None:
    """
    Keep the files of tests in memory if there is room: a disk would spend most of the run on their syncs.

    No test of a real file system cuts the power, so none can tell. TMPDIR or --basetemp choose another place.
    """
    if "TMPDIR" in os.environ or not os.access(MEMORY, os.W_OK) or os.statvfs(MEMORY).f_flag & os.ST_NOEXEC:
        return
    if shutil.disk_usage(MEMORY).free >= MEMORY_BYTES_MIN:
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(MEMORY))


def pytest_addoption(parser: pytest.Parser) -> None:
    """CI installs every tool, so there a skip means that something is no longer tested."""
    parser.addoption("--allowed-skips", metavar="REGEX", default="", help="fail each skip with another reason")


def _judged(report: Report, config: pytest.Config) -> Report:
    if report.skipped and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        if not re.search(config.getoption("allowed_skips"), reason):
            report.outcome, report.longrepr = "failed", f"not in --allowed-skips: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Report, Report]:
    """Judge the skip of a test."""
    return _judged((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, Report, Report]:
    """Judge the skip of a whole file."""
    return _judged((yield), collector.config)
