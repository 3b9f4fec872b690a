"""The data of all earlier releases, and how to run the nodes, commands and clients of the previous one."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path

import pytest

import kvorum
from tests.support import fork_server
from tests.support.harness import KVORUM
from tests.support.tools import require, skip_without

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
FIXTURES = HERE.parent / "fixtures"
RUN_FILE = "import runpy, sys; del sys.argv[0]; runpy.run_path(sys.argv[0], run_name='__main__')"


@dataclass(frozen=True)
class Release:
    """It runs with today's interpreter and libraries."""

    name: str
    cluster_version: int | None
    commit: str | None = None
    """Only the previous release has one, because no older one runs."""

    @property
    def tree(self) -> Path:
        """Its source, kept in build/releases. Skips the test in a clone that lacks the commit."""
        if self is TODAY:
            return ROOT
        assert self.commit is not None, f"only the data of {self} is kept"
        tree = ROOT / "build" / "releases" / self.commit
        if not tree.exists():
            self._unpack(tree)
        return tree

    def _unpack(self, tree: Path) -> None:
        parts = ["client", "service/kvorum", "helm", ":!client/tests"]
        require("git")
        git = subprocess.run(["git", "archive", self.commit, *parts], cwd=ROOT, capture_output=True, check=False)
        if git.returncode:
            skip_without("the history of the previous release", "use a git clone, and git fetch --unshallow")
        tree.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=tree.parent) as folder:
            draft = Path(folder, "tree")
            draft.mkdir()
            subprocess.run(["tar", "-x"], input=git.stdout, cwd=draft, check=True)
            try:
                draft.rename(tree)
            except OSError:
                assert tree.exists()  # another process of pytest was faster

    @property
    def python(self) -> list[str]:
        """An interpreter that imports this release, whatever the current directory holds."""
        path = os.pathsep.join(str(self.tree / part) for part in ("service", "client"))
        return ["env", "-u", "PYTHONDONTWRITEBYTECODE", f"PYTHONPATH={path}", sys.executable, "-P"]

    @property
    def program(self) -> list[str]:
        """Its `kvorum` command."""
        return KVORUM if self is TODAY else [*self.python, "-m", "kvorum"]

    def code(self, text: str, *arguments: object) -> list[str]:
        """The command that runs Python code with it. It shares a fork server with `program`."""
        return [*self.program[:-2], "-c", text, *map(str, arguments)]

    def script(self, name: str, *arguments: object) -> list[str]:
        """The command that runs a script of this folder with it."""
        return self.code(RUN_FILE, HERE / name, *arguments)

    def is_since(self, name: str) -> bool:
        """Whether it is that release, or a later one. The fixtures' README says since when each kind of data exists."""
        return EARLIER.index(self) >= EARLIER.index(named(name))

    def expected(self, kind: str) -> dict:
        """What it read in one kind of its data."""
        return json.loads((FIXTURES / self.name / "expected.json").read_text())[kind]

    def extract(self, kind: str, folder: Path) -> dict:
        """Puts one kind of its data into a folder's `data`, and returns what it read in that."""
        with tarfile.open(FIXTURES / self.name / f"{kind}.tar.xz") as archive:
            archive.extractall(folder)
        return self.expected(kind)

    def __str__(self) -> str:
        return self.name


def output(command: list[str], **environment: str) -> str:
    """What a command prints; it must succeed. It is forked unless the test has the marker `fresh_interpreter`."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("KVORUM_")}
    pipe = subprocess.PIPE
    with fork_server.spawn(command, env=inherited | environment, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            stdout, stderr = process.communicate(timeout=240)
        finally:
            process.kill()
    assert process.returncode == 0, stderr
    return stdout


PREVIOUS = Release("0.14.0", 11, "bca88375522dbde570ef1e9172924bf9a14649c1")
EARLIER = (
    Release("0.1.0", 1),
    Release("0.2.0", 5),
    Release("0.3.0", 8),
    Release("0.4.0", 8),
    Release("0.5.0", 8),
    Release("0.6.0", 9),
    Release("0.7.0", 9),
    Release("0.8.0", 9),
    Release("0.9.0", 9),
    Release("0.10.0", 9),
    Release("0.11.0", 9),
    Release("0.12.0", 9),
    Release("0.13.0", 10),
    PREVIOUS,
)
TODAY = Release(kvorum.__version__, None)


def named(name: str) -> Release:
    (release,) = (each for each in EARLIER if each.name == name)
    return release


def since(name: str) -> list[Release]:
    """That release, and the later ones."""
    return [each for each in EARLIER if each.is_since(name)]


def as_further_data(releases):
    """Parameters of a further test on data that CI opens anyway. CI runs the first and the last of these releases."""
    releases = list(releases)
    ends = (releases[0], releases[-1])
    return [pytest.param(each, id=each.name, marks=() if each in ends else pytest.mark.extended) for each in releases]


def alone(cluster, release):
    """The URL of a standalone node of a release."""
    (node,) = cluster.nodes
    node.program = release.program
    node.arguments = ["--db-path", str(cluster.data_directory(0)), "--port", str(node.port), "--log-dir", "logs"]
    node.start()
    return f"kvorum://{node.endpoint}"
