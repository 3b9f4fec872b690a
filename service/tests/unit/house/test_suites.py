"""Each test belongs to one suite, and CI or the release check runs that suite."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import dear, suites

ROOT = Path(__file__).resolve().parents[4]
TESTS = """
import pytest

def test_plain(): ...

@pytest.mark.slow
def test_slow(): ...

@pytest.mark.needs("helm")
def test_tool(): ...

@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("case", range(2))
@pytest.mark.process
def test_nodes(case): ...
"""

pytest_plugins = ("pytester",)


def output(*command):
    """Without the flags and variables of the make that runs this test."""
    inherited = {name: value for name, value in os.environ.items() if not re.match("MAKE|MFLAGS|PYTEST_", name)}
    return subprocess.run(command, cwd=ROOT, env=inherited, capture_output=True, text=True, check=True).stdout


def collected(target):
    lines = output("make", target, f"BIN={Path(sys.executable).parent}", "READY=", "TESTS=--collect-only -q")
    return [line for line in lines.splitlines() if "::" in line]


@pytest.mark.extended
def test_suites_are_the_whole_collection():
    """No test is in two suites, and none is in no suite."""
    short, rest, extended, whole = map(collected, ("test", "test-rest", "test-extended", "test-all"))

    assert all([short, rest, extended])
    assert sorted(short + rest + extended) == sorted(whole)


@pytest.mark.slow
def test_browser_tests_are_collected_without_playwright():
    """The environment with the oldest libraries lacks it."""
    program = "import sys, pytest; sys.modules['playwright'] = None; sys.exit(pytest.main())"
    files = sorted(ROOT.glob("service/tests/process/browser/test_*.py"))

    listing = output(sys.executable, "-c", program, "--collect-only", "-q", *files)

    assert all(f"{file.name}::" in listing for file in files)


@pytest.fixture
def project(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini(
        "[pytest]\naddopts = -p tests.support.suites --import-mode=importlib\n"
        "markers = slow\n  needs\n  process\n  essential\n  extended"
    )
    return pytester


def test_folder_and_markers_choose_the_suite(project):
    """The list of dear tests names none of these."""
    project.makepyfile(**{"service/tests/unit/test_a": TESTS, "service/tests/sim/test_b": TESTS})

    runs = (project.runpytest(f"--suite={name}", "--collect-only", "-q") for name in ("short", "long"))
    short, long = ({line for line in run.outlines if "::" in line} for run in runs)

    assert {name.removeprefix("service/tests/") for name in short} == {
        "unit/test_a.py::test_plain",
        "unit/test_a.py::test_nodes[0]",
        "sim/test_b.py::test_nodes[0]",
    }
    assert len(long - short) == len(long) == 7


def test_listed_test_leaves_the_short_suite_but_stays_in_ci(project, monkeypatch):
    """A listed file likewise. The list makes no test basic."""
    project.makepyfile(test_a=TESTS, test_b=TESTS)
    monkeypatch.setattr(suites, "DEAR", {"test_a.py::test_nodes", "test_a.py::test_slow", "test_b.py"})

    names = ("short", "long", "ci", "basic", "not-basic")
    runs = (project.runpytest(f"--suite={name}", "--collect-only", "-q") for name in names)
    short, long, in_ci, basic, others = ({line for line in run.outlines if "::" in line} for run in runs)

    assert short == {"test_a.py::test_plain"}
    assert basic == {f"test_{file}.py::test_{name}" for file in "ab" for name in ("plain", "nodes[0]")}
    assert sorted([*short, *long]) == sorted([*basic, *others]) == sorted(in_ci)
    assert len(in_ci) == 10


@pytest.mark.parametrize("slowness", [1, 10])
def test_list_names_the_dearest_tests_on_any_machine(slowness):
    """The cases of a test count together, and a kept test stays although it is dear."""
    costs = {"a.py::cheap": 1, "a.py::cases[1]@a": 9, "a.py::cases[2]@a": 9, "b.py::dear": 70, dear.KEPT[0]: 11}
    times = "".join(f"{cpu * slowness}\t0\t{test}\n" for test, cpu in costs.items())

    assert dear.dear_names(times) == ["a.py::cases", "b.py"]


@pytest.mark.extended
def test_short_suite_has_every_layer_and_the_kept_tests():
    """The list of dear tests must not take a whole folder of basic tests."""
    basic = output(sys.executable, "-m", "pytest", "--collect-only", "-q", "--suite=basic").splitlines()
    short = collected("test")

    folders = {Path(test.partition("::")[0]).parent for test in basic if "::" in test}
    assert {Path(test.partition("::")[0]).parent for test in short} == folders
    assert all(any(test.startswith(kept) for test in short) for kept in dear.KEPT)


def test_marker_leaves_a_test_or_its_later_cases_to_the_release_check(project):
    """CI runs all others."""
    marked = TESTS.replace("mark.slow", "mark.extended").replace("essential(cases=1)", "extended(after=1)")
    project.makepyfile(marked)

    runs = (project.runpytest(f"--suite={name}", "--collect-only", "-q") for name in ("ci", "extended"))
    in_ci, extended = ({line.partition("::")[2] for line in run.outlines if "::" in line} for run in runs)

    assert in_ci == {"test_plain", "test_tool", "test_nodes[0]"}
    assert extended == {"test_slow", "test_nodes[1]"}


@pytest.mark.parametrize(("old", "new"), [("cases=1", "1"), ("cases=1", "case=1"), ("parametrize", "needs")])
def test_wrong_use_of_the_marker_is_named(project, old, new):
    """It must not make all cases short."""
    project.makepyfile(TESTS.replace(old, new).replace("(case)", "(case=0)" if new == "needs" else "(case)"))

    project.runpytest("--suite=short").stderr.fnmatch_lines(["*test_nodes*essential(cases=N)*"])


def test_workflow_runs_all_suites():
    """Each of its jobs names a part that exists."""
    (matrix,) = re.findall(r"part: \[(.*)\]", (ROOT / ".github/workflows/ci.yml").read_text())
    of_each_change = re.findall(r"^(?:NARROW|WIDE)=\((.*)\)", (ROOT / ".ci/run").read_text(), re.MULTILINE)

    wanted = {*" ".join(of_each_change).split(), "test", "rest", "extended", "oldest", "languages"}
    assert wanted <= set(matrix.split(", ")) <= set(output(".ci/run", "--list").split())


def listed_by(target):
    return re.findall(r"^  make (\S+) +\w", output("make", "--no-print-directory", target), re.MULTILINE)


def test_help_shows_a_dozen_targets_and_leads_to_all():
    """Only the targets that install an environment for another target have no description."""
    targets = re.findall(r"^(?!install-)([a-z][a-z0-9-]*):", (ROOT / "Makefile").read_text(), re.MULTILINE)

    assert len(listed_by("help")) == 12
    assert {"demo", "install", "quick", "check", "test", "help-all"} <= set(listed_by("help"))
    assert listed_by("help-all") == targets
