"""
The pytest plugin for what a machine may lack: it skips the tests that need a missing tool, and counts them.

A test or a file says `pytest.mark.needs("helm")`; a fixture calls `require("helm")`.
"""

from __future__ import annotations

import re
import socket
from collections import Counter
from importlib.util import find_spec
from shutil import which
from typing import NoReturn

import pytest

CONDA = "bash .ci/tools, which needs micromamba"
PROGRAMS = {
    "age": "apt install age",
    "cc": "apt install gcc libc6-dev",
    "chromium": "apt install chromium-headless-shell",
    "docker-registry": "apt install docker-registry",
    "etcd": "apt install etcd-server",
    "etcdctl": "apt install etcd-client",
    "git": "apt install git",
    "go": "install Go 1.27, or run .ci/languages, which needs micromamba",
    "helm": CONDA,
    "nginx": "apt install nginx, and put /usr/sbin on the PATH",
    "node": "apt install nodejs",
    "npm": "apt install npm",
    "prometheus": "apt install prometheus",
    "promtool": "apt install prometheus",
    "redis-server": "apt install redis-server",
    "skopeo": "apt install skopeo",
    "strace": "apt install strace",
    "thrift": "apt install thrift-compiler",
    "weed": CONDA,
    "zstd": "apt install zstd",
}
MODULES = {"aiorocksdb": "make aiorocksdb", "raftos": "make raftos"}
TITLES = {"cc": "a C compiler", "helm": "Helm", "weed": "SeaweedFS"}
LOOPBACKS = ["127.0.0.1", pytest.param("::1", marks=pytest.mark.needs("IPv6"))]

_MISSING = re.compile(r"missing: (.+)")


def as_params(names) -> list:
    """Parameters of a test; each needs the module of its name, if that module is optional."""
    return [pytest.param(name, marks=[pytest.mark.needs(name)] if name in MODULES else []) for name in names]


def skip_without(tool: str, remedy: str) -> NoReturn:
    """Skip the test, and count it for a tool that the test itself has found missing."""
    pytest.skip(_reason(tool, remedy))


def _reason(tool: str, remedy: str) -> str:
    return f"missing: {' '.join(tool.split())}. To get it: {remedy}"


def _has_ipv6() -> bool:
    """A container often has sockets of that family, but not even the loopback address."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def _remedy(tool: str) -> str | None:
    """None if the tool is there."""
    if tool == "IPv6":
        return None if _has_ipv6() else "give the loopback interface the address ::1"
    if tool in MODULES:
        return None if find_spec(tool) else MODULES[tool]
    remedy = PROGRAMS[tool]
    return None if which(tool) else remedy


def require(*tools: str) -> None:
    """Skip the test unless this machine has all of these."""
    if reasons := [_reason(TITLES.get(tool, tool), remedy) for tool in tools if (remedy := _remedy(tool))]:
        pytest.skip("\n".join(reasons))


def pytest_addoption(parser: pytest.Parser) -> None:
    """CI installs every tool, so there a skip means that something is no longer tested."""
    parser.addoption("--allowed-skips", metavar="REGEX", default="", help="fail each skip with another reason")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "needs(*tools): skipped and counted if a tool of support/tools.py is missing")


def pytest_runtest_setup(item: pytest.Item) -> None:
    require(*dict.fromkeys(tool for mark in item.iter_markers("needs") for tool in mark.args))


def _judged(report, config: pytest.Config):
    if report.skipped and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        report.missing = _MISSING.findall(reason)  # pytest-xdist sends such attributes along
        if not all(re.search(config.getoption("allowed_skips"), line) for line in report.missing or [reason]):
            report.outcome, report.longrepr = "failed", f"not in --allowed-skips: {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    """Judge the skip of a test."""
    return _judged((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Judge the skip of a whole file."""
    return _judged((yield), collector.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter):
    """The last section of a run."""
    yield
    reports = [report for kind in ("skipped", "failed", "error") for report in terminalreporter.stats.get(kind, ())]
    if costs := Counter(line for report in reports for line in getattr(report, "missing", ())):
        terminalreporter.section("missing tools", yellow=True)
        for line, tests in costs.most_common():
            terminalreporter.line(f"{tests} {'test needs' if tests == 1 else 'tests need'} {line}")
