"""What `.ci/release` records and says, in a repository whose parts do next to nothing."""

import os
import re
import shutil
import subprocess

import pytest

from cluster.release import ROOT

pytestmark = pytest.mark.needs("git")

MAKEFILE = """
Makefile: ;
%:
\t@test $@ != "$$BROKEN"
\t@test $@ != "$$WRITING" || touch forgotten
"""


class Checkout:
    """A repository with the real script. `BROKEN` names a target that fails, and `WRITING` one that leaves a file."""

    def __init__(self, folder):
        self.folder = folder
        (folder / ".ci").mkdir(parents=True)
        shutil.copy(ROOT / ".ci/release", folder / ".ci")
        shutil.copy(ROOT / ".ci/e2e", folder / ".ci")
        for name in ("packages", "run", "tools"):
            (folder / ".ci" / name).write_text("#!/bin/sh\nnewest=python\n")
            (folder / ".ci" / name).chmod(0o755)
        (folder / "Makefile").write_text(MAKEFILE)
        (folder / ".gitignore").write_text("build/\n")
        self.run("git", "init")
        self.commit()

    def run(self, *command, **variables):
        shell = {"PATH": os.environ["PATH"], "HOME": str(self.folder.parent)} | variables
        return subprocess.run(command, cwd=self.folder, env=shell, capture_output=True, text=True, check=False)

    def commit(self):
        self.run("git", "add", ".")
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        self.run("git", *author, "commit", "--allow-empty", "--message=next").check_returncode()

    def check(self, *parts, **variables):
        """The exit status, and the parts after each verdict on the commit."""
        done = self.run(".ci/release", *parts, **variables)
        return done.returncode, dict(re.findall(r"^([a-z ]+) on [0-9a-f]+:? ?(.*)$", done.stdout, re.MULTILINE))


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path / "checkout")


def test_calls_add_up_for_one_commit(checkout):
    """The check can be spread over calls, and a new commit begins again."""
    first, *others = checkout.run(".ci/release", "--list").stdout.split()

    assert checkout.check(first) == (0, {"not yet run": " ".join(others)})
    assert checkout.check(*others, KUBECONFIG="unread") == (0, {"every part has passed": ""})
    checkout.commit()
    assert checkout.check(first) == (0, {"not yet run": " ".join(others)})


def test_second_run_hides_no_failure(checkout):
    """The later parts still run, and the commit keeps its failure."""
    assert checkout.check(BROKEN="crash", KUBECONFIG="unread") == (1, {"failed": "crash"})
    assert checkout.check("crash") == (0, {"failed": "crash"})


def test_scenarios_fail_without_a_cluster(checkout):
    """A part that did not run has not passed."""
    assert checkout.check() == (1, {"failed": "kubernetes"})


def test_changed_checkout_gets_no_result(checkout):
    """That holds for a change during a part, and for one before the start."""
    assert checkout.check("crash", WRITING="crash") == (2, {})
    assert checkout.check("abuse") == (2, {})
    assert not list(checkout.folder.glob("build/release/*/results"))
