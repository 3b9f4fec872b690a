"""What `.ci/release` records and says, in a repository whose parts do next to nothing."""

import os
import re
import shutil
import subprocess
from functools import partial

import pytest

from cluster.release import ROOT

pytestmark = pytest.mark.needs("git")

FIRST = ["sick", "false-alarms", "fleet"]
MAKEFILE = """
Makefile: ;
%:
\t@echo $@ $(SIM_FIRST) $(SIM_SEEDS) $(FIGURES) $(TESTS)
\t@test $@ != "$$BROKEN"
\t@test $@ != "$$WRITING" || touch forgotten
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
    """A repository with the real script. `BROKEN` names a target that fails, and `WRITING` one that leaves a file."""

    def __init__(self, folder):
        self.folder = folder
        (folder / ".ci").mkdir(parents=True)
        for name in ("release", "due", "readers", "e2e"):
            shutil.copy(ROOT / ".ci" / name, folder / ".ci")
        for name in ("packages", "run", "tools"):
            (folder / ".ci" / name).write_text("#!/bin/sh\nnewest=python\n")
            (folder / ".ci" / name).chmod(0o755)
        (folder / "Makefile").write_text(MAKEFILE)
        (folder / ".gitignore").write_text("build/\n")
        self.run("git", "init")
        self.commit({"service/kvorum/__init__.py": '__version__ = "0.9.0"'})
        self.commit({"service/tests/releases/released.py": self.run("git", "rev-parse", "HEAD").stdout})

    def run(self, *command, **variables):
        shell = {"PATH": os.environ["PATH"], "HOME": str(self.folder.parent)} | variables
        return subprocess.run(command, cwd=self.folder, env=shell, capture_output=True, text=True, check=False)

    def commit(self, files):
        """Returns the commit, as the results name it."""
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)
        self.run("git", "add", ".")
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        self.run("git", *author, "commit", "--allow-empty", "--message=next").check_returncode()
        return self.run("git", "rev-parse", "--short=10", "HEAD").stdout.strip()

    def check(self, *parts, **variables):
        """The exit status, and the parts that have run."""
        done = self.run(".ci/release", *parts, **{"KUBECONFIG": "unread"} | variables)
        return done.returncode, re.findall(r"^(?:passed|FAILED) (\S+)", done.stdout, re.MULTILINE)

    def parts_that_are(self, state):
        return re.findall(rf"^(\S+) +{state}", self.run(".ci/release", "--status").stdout, re.MULTILINE)

    def retested(self, commit, target):
        """The test files that the part `edits` gave to a target of make."""
        (log,) = self.folder.glob(f"build/release/*/edits-{commit}-*.log")
        (call,) = re.findall(rf"^{target} .*", log.read_text(), re.MULTILINE)
        return set(re.findall(r"test_(\w+)\.py", call))

    def simulated(self):
        """The first seed and the number of histories."""
        return tuple(map(int, re.search(r": sim (\d+) (\d+)", self.run(".ci/release", "raft").stdout).groups()))


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path / "checkout")


def test_calls_add_up_and_run_nothing_twice(checkout):
    """No edit is untested when the suites have met the same commit."""
    first, *others, _edits = checkout.run(".ci/release", "--list").stdout.split()

    assert checkout.check(first) == (0, ["sick"])
    assert checkout.check("--status") == (1, [])
    assert checkout.check() == (0, others)
    assert checkout.check() == checkout.check("--status") == (0, [])


def test_repair_repeats_only_the_parts_that_it_can_affect(checkout):
    """The other parts keep the commit on which they passed."""
    first = checkout.commit({})
    _, parts = checkout.check()

    repair = checkout.commit({"helm/kvorum/values.yaml": "", "service/kvorum/raft/DESIGN.md": ""})
    assert checkout.check() == (0, ["extended", "kubernetes", "large", "ci", "edits"])
    assert checkout.parts_that_are(f"passed on {repair}") == ["extended", "kubernetes", "large", "ci"]

    checkout.commit({"client/kvorum_client/celery/_channel.py": ""})
    assert checkout.parts_that_are(f"passed on {first}") == [*FIRST, "raft", "paxos", "crash", "guards", "figures"]

    checkout.commit({"service/kvorum/storage/new.py": ""})
    assert checkout.parts_that_are("passed on") == ["guards", "figures"]

    checkout.commit({"e2e/bench/prices.json": ""})
    assert checkout.parts_that_are("due") == parts


READERS = {
    "client/frameworks/celery/tests/test_by_name.py": 'read("docs/guide.md")',
    "service/tests/process/test_by_pattern.py": 'DOCS.glob("*.md")',
    "service/tests/process/test_by_helper.py": "from tests.support import pages",
    "service/tests/support/pages.py": 'read(DOCS / "guide.md")',
    "e2e/chart/tests/conftest.py": "from tests.support.pages import read",
    "e2e/chart/tests/test_by_fixture.py": "",
    "client/tests/test_other_page.py": 'read("docs/other.md")',
    "e2e/tests/test_scenario.py": "@pytest.mark.smoke",
}


def test_page_repeats_only_its_readers(checkout):
    """A failure keeps them due, and a pass settles them."""
    checkout.commit(READERS)
    checkout.check()

    checkout.commit({"docs/guide.md": ""})
    assert int(re.search(r"(\d+) minutes", checkout.run(".ci/release", "--status").stdout)[1]) <= 10
    assert checkout.check(BROKEN="test-all") == (1, ["edits"])

    second_try = checkout.commit({})
    assert checkout.check() == (0, ["edits"])
    assert checkout.retested(second_try, "test-all") == {"by_pattern", "by_helper", "by_fixture"}
    assert checkout.retested(second_try, "celery") == {"by_name"}

    other = checkout.commit({"docs/other.md": ""})
    assert checkout.check() == (0, ["edits"])
    assert checkout.retested(other, "test-all") == {"by_pattern", "other_page"}


def test_test_file_repeats_itself_and_the_seeded_bugs(checkout):
    """A smoke scenario needs its cluster, and a helper can break any test."""
    checkout.commit(READERS)
    checkout.check()

    edit = checkout.commit({"client/tests/test_other_page.py": ""})
    assert checkout.check() == (0, ["teeth", "edits"])
    assert checkout.retested(edit, "test-all") == checkout.retested(edit, "oldest") == {"other_page"}

    checkout.commit({"e2e/tests/test_scenario.py": "@pytest.mark.smoke\n"})
    assert checkout.parts_that_are("due") == ["kubernetes", "edits"]

    checkout.commit({"service/tests/support/pages.py": ""})
    assert {"oldest", "newest", "extended", "ci"} <= {*checkout.parts_that_are("due")}


def test_publishing_the_figures_does_not_repeat_their_benchmarks(checkout):
    """A change of their options or of a benchmark does."""
    published = ["README.md", "docs/performance.md", "docs/programs.svg", "e2e/bench/README.md", "e2e/bench/guards.py"]

    for method in (".ci/figures", "e2e/bench/steady.py"):
        checkout.check("figures")
        checkout.commit(dict.fromkeys(published, method))
        assert checkout.parts_that_are("passed on") == ["figures"]

        checkout.commit({method: ""})
        assert checkout.parts_that_are("passed on") == []


@pytest.fixture
def figures(checkout):
    """Runs the real `.ci/figures`. `BROKEN` names a benchmark or etcd, and `BUSY` a benchmark on a busy machine."""
    shutil.copy(ROOT / ".ci/figures", checkout.folder / ".ci")
    folder = checkout.folder / "build/peers/python/bin"
    folder.mkdir(parents=True)
    scripts = dict.fromkeys(["micromamba", "redis-server", "sleep", "sync"], "")
    scripts |= {"python": BENCHMARK, "etcd": '[[ $BROKEN != etcd ]] && echo "etcd Version: 3.7.4"'}
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/bash\n{script}\n")
        (folder / name).chmod(0o755)
    return partial(checkout.run, ".ci/figures", PATH=f"{folder}:{os.environ['PATH']}")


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


def test_second_run_hides_no_failure(checkout):
    """The later parts still run, and the commit keeps its failure. The next commit must pass the part itself."""
    assert checkout.check(BROKEN="crash")[0] == 1
    assert checkout.check("crash") == (0, ["crash"])
    assert checkout.check() == (1, [])
    assert checkout.parts_that_are("failed") == ["crash"]

    checkout.commit({})
    assert checkout.check() == (0, ["crash"])


def test_each_release_has_new_seeds_and_changed_consensus_gets_more(checkout):
    """A repair meets the same seeds again. Once the long run has passed, only a change of consensus repeats it."""
    first, few = checkout.simulated()

    checkout.commit({"service/kvorum/paxos/machine.py": ""})
    checkout.check("raft", BROKEN="sim")
    checkout.commit({"service/kvorum/storage/repair.py": ""})
    assert checkout.simulated() == (first, 2000)

    checkout.commit({"service/kvorum/storage/repair.py": "another"})
    assert checkout.simulated() == (first, few) == (first, 450)

    checkout.commit({"service/kvorum/raft/repair.py": ""})
    assert checkout.simulated() == (first, 2000)

    checkout.commit({"service/kvorum/__init__.py": '__version__ = "0.9.1-rc.1"'})
    assert checkout.simulated()[0] == first + 100_000


def test_check_does_not_begin_without_a_cluster(checkout):
    """Otherwise that part would fail after hours, and stay failed for the commit."""
    assert checkout.check(KUBECONFIG="") == (2, [])
    assert checkout.check("crash", KUBECONFIG="") == (0, ["crash"])


def test_callers_options_narrow_no_part(checkout):
    """Neither those of the environment nor those of `make release-check`."""
    done = checkout.run(".ci/release", "paxos", SIM_SEEDS="1", FIGURES="tasks", MAKEFLAGS="SIM_SEEDS=2")

    assert re.search(r": sim \d+\n", done.stdout)


def test_variable_names_the_tool_that_starts_a_cluster(checkout):
    """The cluster is ended after a failure too."""
    tool = checkout.folder.parent / "the tool"
    tool.write_text('#!/bin/sh\necho $1 >>"$HOME/calls"\ntest $1 != status\n')
    tool.chmod(0o755)

    assert checkout.run(".ci/e2e", KVORUM_E2E_CLUSTER_TOOL=str(tool), BROKEN="e2e").returncode
    assert tool.with_name("calls").read_text().split() == ["status", "up", "env", "down"]


def test_changed_checkout_gets_no_result(checkout):
    """That holds for a change during a part, and for one before the start."""
    assert checkout.check("crash", WRITING="crash")[0] == 2
    assert checkout.check("abuse") == (2, [])
    assert checkout.parts_that_are("passed on") == []
