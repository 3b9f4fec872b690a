"""What the commands of a release run and say, in a checkout whose other targets do next to nothing."""

import os
import re
import shutil
import subprocess
from functools import partial

import pytest

from cluster.release import ROOT

MAKE = """#!/bin/bash
echo "$* $SIM_SEEDS$TESTS$MAKEFLAGS" | xargs >>calls
[[ $1 != "$SLOW" ]] || echo "MISSED  a write at most 1 s: 1.1"
[[ $1 != "$BROKEN" ]]
"""
BENCHMARK = """
[[ $3 == bench ]] || exit 0
name=$4 result=${!#}
case $name in
    "$BROKEN") exit 2 ;;
    "$BUSY") echo '{"publishable": false}' >"$result" ;;
    *) echo '{"publishable": true}' >"$result" ;;
esac
"""


class Checkout:
    """The real scripts with a stand-in for make. `BROKEN` names a target that fails, and `SLOW` one that is late."""

    def __init__(self, folder):
        self.folder = folder
        for name in (".ci/run", ".ci/e2e", ".ci/figures", "Makefile"):
            self.write(name, (ROOT / name).read_text())
        for name in (".ci/packages", ".ci/tools", ".ci/languages", ".venv/bin/python", "bin/actionlint"):
            self.write(name, "#!/bin/sh\n")
        self.write("bin/make", MAKE)
        self.write("service/kvorum/__init__.py", '__version__ = "0.9.0"\n')
        self.path = f"{folder}/bin:{os.environ['PATH']}"

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)
        (self.folder / name).chmod(0o755)

    def run(self, *command, **variables):
        shell = {"PATH": self.path, "HOME": str(self.folder.parent)} | variables
        return subprocess.run(command, cwd=self.folder, env=shell, capture_output=True, text=True, check=False)

    def make(self, *arguments, **variables):
        """Calls the real make. Afterwards, `calls` has the arguments of the stand-in's calls."""
        self.write("calls", "")
        done = self.run(shutil.which("make"), *arguments, **{"KUBECONFIG": "unread"} | variables)
        self.calls = [call for call in (self.folder / "calls").read_text().splitlines() if call != "install"]
        return done


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path / "checkout")


def parts_of(done):
    return re.findall(r"^=== part_(\S+) begins", done.stdout, re.MULTILINE)


def test_each_part_belongs_to_one_of_the_two_commands(checkout):
    """A second call remembers nothing of the first."""
    trials, check, again = map(checkout.make, ("release-trials", "release-check", "release-check"))

    assert (trials.returncode, check.returncode) == (0, 0), check.stderr
    assert parts_of(trials) == ["sick", "fleet", "large-store", "teeth", "abuse", "celery-suite", "website"]
    assert sorted(parts_of(trials) + parts_of(check)) == sorted(checkout.run(".ci/run", "--list").stdout.split())
    assert parts_of(again) == parts_of(check)


def test_missed_time_is_reported_and_repeats_nothing(checkout):
    """Each trial that has limits on time is asked to report them."""
    done = checkout.make("release-trials", SLOW="fleet")

    assert done.returncode == 0
    assert re.findall("=== missed.*", done.stdout) == ["=== missed a time in fleet: a write at most 1 s: 1.1"]
    assert len(checkout.calls) == len(parts_of(done))
    assert [call for call in checkout.calls if "--report-times" not in call] == ["raftos teeth"]


@pytest.mark.parametrize(
    ("command", "target", "part"),
    [
        ("release-trials", "sick", "sick"),
        ("release-check", "django", "django"),
        ("release-check", "test", "test"),
        ("release-check", "old-tests", "previous"),
        ("release-check", "crash", "crash"),
    ],
)
def test_fault_fails_the_command_and_stops_no_other_part(checkout, command, target, part):
    """A missed time of the same part does not hide the fault."""
    done = checkout.make(command, BROKEN=target, SLOW=target)

    assert done.returncode
    assert re.search("=== failed: (.*)", done.stderr)[1].replace("part_", "") == part
    assert parts_of(done) == parts_of(checkout.make(command))


@pytest.mark.parametrize(("command", "parts"), [("release-trials", "abuse"), ("release-check", "prices crash")])
def test_single_parts_can_be_named(checkout, command, parts):
    """A wrong name runs nothing."""
    assert parts_of(checkout.make(command, f"PARTS={parts}")) == parts.split()
    assert checkout.make(command, f"PARTS={parts} wrong").returncode
    assert checkout.calls == []


def test_each_release_has_new_seeds(checkout):
    """A pre-release counts as its release."""
    checkout.make("release-check", "PARTS=raft power")
    assert sorted(checkout.calls) == ["power-loss POWER=--seed 90000000", "sim SIM_FIRST=90000000"]

    checkout.write("service/kvorum/__init__.py", '__version__ = "0.9.1-rc.1"\n')
    checkout.make("release-check", "PARTS=paxos")
    assert checkout.calls == ["sim SIM_FIRST=90100000 ALGORITHM=paxos"]


def test_check_does_not_begin_without_a_cluster(checkout):
    """Otherwise that part would fail after an hour."""
    assert checkout.make("release-check", KUBECONFIG="").returncode
    assert checkout.calls == []
    assert checkout.make("release-check", "PARTS=crash", KUBECONFIG="").returncode == 0


def test_callers_options_narrow_no_part(checkout):
    """Neither those of the environment nor those of the command line."""
    checkout.make("release-check", "PARTS=crash", "TESTS=-x", SIM_SEEDS="1")

    assert checkout.calls == ["crash"]


def test_variable_names_the_tool_that_starts_a_cluster(checkout):
    """The cluster is ended after a failure too."""
    tool = checkout.folder.parent / "the tool"
    tool.write_text('#!/bin/sh\necho $1 >>"$HOME/calls"\ntest $1 != status\n')
    tool.chmod(0o755)

    assert checkout.run(".ci/e2e", KVORUM_E2E_CLUSTER_TOOL=str(tool), BROKEN="e2e").returncode
    assert tool.with_name("calls").read_text().split() == ["status", "up", "env", "down"]


@pytest.fixture
def figures(checkout):
    """Runs the real `.ci/figures`. `BROKEN` names a benchmark or etcd, and `BUSY` a benchmark on a busy machine."""
    folder = checkout.folder / "build/peers/python/bin"
    folder.mkdir(parents=True)
    scripts = dict.fromkeys(["micromamba", "redis-server", "sleep", "sync"], "")
    scripts |= {"python": BENCHMARK, "etcd": '[[ $BROKEN != etcd ]] && echo "etcd Version: 3.7.4"'}
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/bash\n{script}\n")
        (folder / name).chmod(0o755)
    return partial(checkout.run, ".ci/figures", PATH=f"{folder}:{checkout.path}")


def test_failed_benchmark_does_not_stop_the_others(figures):
    """The result of an earlier run does not pass for that of the failed one."""
    assert figures().returncode == 0

    done = figures(BROKEN="steady", BUSY="tasks")

    assert done.returncode == 1
    assert done.stdout.endswith("beside etcd 3.7.4; failed: steady; not publishable: steady tasks\n")


def test_figures_are_not_measured_without_etcd(figures):
    """Two benchmarks would pass without a comparison."""
    done = figures(BROKEN="etcd")

    assert done.returncode == 1
    assert "begins" not in done.stdout
