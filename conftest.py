"""What holds for every folder of tests."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

TOOLS = Path(__file__).parent / "build/tools/bin"
"""Where .ci/tools installs programs. The machine's own come first."""
MEMORY = Path("/dev/shm")  # noqa: S108 - pytest makes a folder of its own there
MEMORY_BYTES_MIN = 8 * 2**30
USERS_OWN = re.compile(r"HELM_|KUBERNETES_|KVORUM_(?!E2E|TEST_|BENCH_|MODEL_EXAMPLES|REWRITE_SCRIPTS)")


def pytest_configure() -> None:
    """Set up the environment that all tests and their programs inherit."""
    _hide_the_users_clusters()
    _keep_files_in_memory()
    _reach_loopback_without_a_proxy()
    for name in ("COLUMNS", "LINES"):  # the size of the user's terminal, on which no test prints
        os.environ.pop(name, None)
    os.environ.setdefault("GOGC", "400")  # Helm and promtool otherwise spend a quarter of their time on garbage
    os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}{os.pathsep}{TOOLS}"


def _hide_the_users_clusters() -> None:
    """No test finds the user's Kubernetes or kvorum. Only the scenarios of `make e2e` keep KUBECONFIG."""
    for name in list(filter(USERS_OWN.match, os.environ)):
        del os.environ[name]
    if os.environ.get("KVORUM_E2E") != "1":
        # A directory is an error to Helm and kubectl. With an empty or missing file they would try localhost:8080.
        os.environ["KUBECONFIG"] = str(Path(__file__).parent)


def _reach_loopback_without_a_proxy() -> None:
    """For urllib, obstore and Helm in tests. kvorum's commands need no such help, which test_cluster_check shows."""
    others = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    if others != "*":
        loopback = f"localhost,127.0.0.1,::1,{others}".rstrip(",")
        os.environ.update(no_proxy=loopback, NO_PROXY=loopback)


def _keep_files_in_memory() -> None:
    """
    Keep the files of tests in memory if there is room: a disk would spend most of the run on their syncs.

    No test of a real file system cuts the power, so none can tell. TMPDIR or --basetemp choose another place.
    """
    if "TMPDIR" in os.environ or not os.access(MEMORY, os.W_OK) or os.statvfs(MEMORY).f_flag & os.ST_NOEXEC:
        return
    if shutil.disk_usage(MEMORY).free >= MEMORY_BYTES_MIN:
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(MEMORY))
