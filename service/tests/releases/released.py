"""The earlier releases, unpacked from git, and how to run their nodes, commands and clients."""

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
    commit: str | None
    """None is the working tree."""
    cluster_version: int | None

    @property
    def tree(self) -> Path:
        """Its source, kept in build/releases. Skips the test in a clone that lacks the commit."""
        if self.commit is None:
            return ROOT
        tree = ROOT / "build" / "releases" / self.commit
        if not tree.exists():
            self._unpack(tree)
        return tree

    def _unpack(self, tree: Path) -> None:
        parts = ["client", "service/kvorum", "helm", ":!client/tests"]
        require("git")
        git = subprocess.run(["git", "archive", self.commit, *parts], cwd=ROOT, capture_output=True, check=False)
        if git.returncode:
            skip_without("the history of earlier releases", "use a git clone, and git fetch --unshallow")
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
        return KVORUM if self.commit is None else [*self.python, "-m", "kvorum"]

    def code(self, text: str, *arguments: object) -> list[str]:
        """The command that runs Python code with it. It shares a fork server with `program`."""
        return [*self.program[:-2], "-c", text, *map(str, arguments)]

    def script(self, name: str, *arguments: object) -> list[str]:
        """The command that runs a script of this folder with it."""
        return self.code(RUN_FILE, HERE / name, *arguments)

    @property
    def has_recipes(self) -> bool:
        """Also back ends, exports, and backups under a prefix."""
        return self not in (FIRST, SECOND)

    @property
    def has_tasks(self) -> bool:
        """Also the log archive."""
        return self not in (FIRST, SECOND, THIRD)

    @property
    def has_workflows(self) -> bool:
        """Also stored schedules, hooks, progress and jobs that expire."""
        return self not in (FIRST, SECOND, THIRD, FOURTH)

    @property
    def has_starts(self) -> bool:
        """Also the places of workers, a job's own timeout, and the gaps of schedules."""
        return self not in (FIRST, SECOND, THIRD, FOURTH, FIFTH)

    @property
    def has_celery(self) -> bool:
        """Also the ledgers of caches, and the topics of websockets."""
        return self not in (FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH)

    @property
    def has_notes(self) -> bool:
        """The files `peers.json`, `scan` and `DAMAGED`."""
        return self not in EARLIER[: EARLIER.index(TENTH)]

    @property
    def has_findings(self) -> bool:
        """The file `rebuilt`, fields in `DAMAGED`, and a position and the names of stores in `scan`."""
        return self not in EARLIER[: EARLIER.index(ELEVENTH)]

    @property
    def has_verdicts(self) -> bool:
        """The mark of a node that a majority has outvoted. Pickles of its values are recorded too."""
        return self not in EARLIER[: EARLIER.index(TWELFTH)]

    @property
    def has_fences(self) -> bool:
        """On nodes; up to 0.12.0, a `file:` database stays at cluster version 8."""
        return self.cluster_version >= 9

    def expected(self, kind: str) -> dict:
        """What it read in one kind of its data."""
        return json.loads((FIXTURES / self.name / "expected.json").read_text())[kind]

    def extract(self, kind: str, folder: Path) -> dict:
        """Puts one kind of its data into a folder's `data`, and returns what it read in that."""
        with tarfile.open(FIXTURES / self.name / f"{kind}.tar.xz") as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.2 has none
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


FIRST = Release("0.1.0", "68851957e1615b10471d7ec93d46cd6be315b238", 1)
SECOND = Release("0.2.0", "fff783d8b40dadbe8b7e3adea6b794319281b152", 5)
THIRD = Release("0.3.0", "c43a29866b51cde0144fb3b49752e3dbf0aaa906", 8)
FOURTH = Release("0.4.0", "95b1a683612bd086caf984f9365ebace1d35c255", 8)
FIFTH = Release("0.5.0", "5649c85628442c83db3b011142deb52b1ec87ab7", 8)
SIXTH = Release("0.6.0", "6c1f05f8ad36e4b0f5af1fa44d1d86dcfc369df5", 9)
SEVENTH = Release("0.7.0", "a1b5df21febd3efd171edd9a0421261765f2f736", 9)
EIGHTH = Release("0.8.0", "4256482a5a147be3cf24c780c67390a25ab9852c", 9)
NINTH = Release("0.9.0", "01061f46410f4c727eba7dc8ba272f8b39a775ca", 9)
TENTH = Release("0.10.0", "0be07fa2b73dc8a12594facecf7409cdcfab27e2", 9)
ELEVENTH = Release("0.11.0", "0dc4918f6293a8ba79dcfcbe0f2829fc0e518bc3", 9)
TWELFTH = Release("0.12.0", "970520fd630391a94fb48177937d04ca561fda7f", 9)
EARLIER = (FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH, EIGHTH, NINTH, TENTH, ELEVENTH, TWELFTH)
PREVIOUS = EARLIER[-1]
TODAY = Release(kvorum.__version__, None, None)


def as_programs(releases):
    """Parameters of a test that runs these releases. CI runs the last release and today's code, and no older one."""
    recent = (EARLIER[-1], TODAY)
    return [pytest.param(each, id=each.name, marks=() if each in recent else pytest.mark.extended) for each in releases]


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
