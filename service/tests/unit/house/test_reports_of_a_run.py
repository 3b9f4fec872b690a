"""What a run of the tests says of missing tools and of failures."""

from __future__ import annotations

import os
import re
import socket
import subprocess
from pathlib import Path

import pytest

SERVICE = Path(__file__).resolve().parents[3]
SKIPPED = """
import pytest

@pytest.mark.skip(reason="needs a cluster")
def test_marked(): ...

@pytest.mark.needs("helm")
def test_chart(): ...
"""
LACKING = """
import pytest
from tests.support.tools import require

pytestmark = pytest.mark.needs("helm")

@pytest.fixture(scope="module")
def bucket():
    require("weed")

@pytest.mark.parametrize("case", range(2))
def test_backup(bucket, case): ...

@pytest.mark.needs("age", "zstd")
def test_encrypted(): ...
"""
FETCHING = """
import pytest
from tests.support import downloads

@pytest.mark.parametrize("case", range(2))
def test_package(monkeypatch, pytestconfig, case):
    monkeypatch.setattr(downloads, "FOLDER", pytestconfig.rootpath / "downloads")
    downloads.downloaded({!r})
"""
FAILING = """
import os, random, pytest
from tests.support.seeds import clock_start

@pytest.mark.xdist_group("some")
@pytest.mark.parametrize("text", ["it's $HOME @ [1]", "passes"])
def test_drawn(text):
    assert text == "passes", f"drew {random.random()} {clock_start()} {os.environ['KVORUM_TEST_SIZE']}."
"""

pytest_plugins = ("pytester",)


@pytest.fixture
def project(pytester, monkeypatch):
    """An empty one with the plugins under test."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTHONPATH", str(SERVICE))
    pytester.makeini("[pytest]\naddopts = -p tests.support.tools -p tests.support.seeds -p xdist -p randomly")
    return pytester


@pytest.mark.parametrize(
    ("allowed", "outcomes"),
    [
        ("", {"skipped": 3}),
        ("cluster", {"skipped": 1, "errors": 2}),
        ("Helm|absent", {"skipped": 2, "errors": 1}),
    ],
)
def test_skip_for_another_reason_fails(project, monkeypatch, allowed, outcomes):
    """Whether a marker, a missing tool or the whole file asks for it."""
    monkeypatch.setenv("PATH", str(project.path))
    project.makepyfile(test_some=SKIPPED, test_file="import pytest; pytest.importorskip('absent')")

    project.runpytest(f"--allowed-skips={allowed}", "--continue-on-collection-errors").assert_outcomes(**outcomes)


@pytest.mark.extended
def test_run_ends_with_each_missing_tool_and_its_cost(project, monkeypatch):
    """Over all processes. A tool that is there is not named."""
    monkeypatch.setenv("PATH", str(project.path))
    for name in ("helm", "zstd"):
        (project.path / name).touch(0o700)
    project.makepyfile(LACKING)

    lines = project.runpytest_subprocess("-n2", "-ra").outlines

    assert "missing tools" in lines[-4]
    assert lines[-3:-1] == [
        "2 tests need SeaweedFS. To get it: bash .ci/tools, which needs micromamba",
        "1 test needs age. To get it: apt install age",
    ]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("package", "cause"),
    [pytest.param("thrift", "ECONNREFUSED", marks=pytest.mark.needs("npm")), ("setuptools", "Connection refused")],
)
def test_package_that_cannot_be_fetched_costs_one_line(project, monkeypatch, package, cause):
    """The registry's port is closed."""
    project.makepyfile(FETCHING.format(package))
    for name in [name for name in os.environ if re.match("pip_|npm_|.*_proxy$", name, re.IGNORECASE)]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    with socket.socket() as registry:
        registry.bind(("127.0.0.1", 0))
        for name in ("npm_config_registry", "PIP_INDEX_URL"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{registry.getsockname()[1]}")

        done = project.runpytest_subprocess()

    done.assert_outcomes(skipped=2)
    assert re.search(f"2 tests need the package {package}, .* could not fetch .*{cause}", str(done.stdout))


@pytest.mark.extended
def test_printed_command_repeats_a_failure(project, monkeypatch):
    """Alone and from another shell, the test draws the same number and gets the same clock."""
    project.makepyfile(FAILING)
    with monkeypatch.context() as shell:
        shell.setenv("KVORUM_TEST_SIZE", "a b")
        first = project.runpytest_subprocess("-n1", "--dist=loadgroup", "--clock-seed=5")

    again = subprocess.run(["sh", "-c", first.outlines[-2]], capture_output=True, text=True, check=False).stdout

    assert "1 failed in" in again
    assert re.search(r"drew \d.*", again)[0] == re.search(r"drew \d.*", str(first.stdout))[0]
