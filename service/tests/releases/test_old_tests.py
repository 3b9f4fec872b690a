"""Which tests `make old-tests` chooses, and when it fails."""

from __future__ import annotations

import subprocess

import pytest

from tests.releases.old_tests import complaints, only_grown
from tests.releases.public_tests import left_out, private_names

PINNED = {"kvorum.connect", "kvorum.testing.LocalCluster"}
FILE = """
import kvorum
from kvorum.raft.machine import Machine
from kvorum.testing import LocalCluster
from kvorum_client.backends.connection import Connection, _databases

CASES = [Machine]

def helper():
    return CASES

@pytest.fixture
def cleaned():
    yield kvorum.connect("memory:")
    _databases.clear()

@pytest.fixture
def inside():
    yield _databases
"""


@pytest.mark.parametrize(
    ("test", "is_private"),
    [
        ("(): kvorum.connect(), LocalCluster(), Connection()", False),
        ("(cleaned): cleaned.get(1)._asdict(), cleaned.__class__", False),
        ("(): patch('kvorum_client.watch.WAIT_S')", False),
        ("(): Machine()", True),
        ("(): helper()", True),
        ("(inside): pass", True),
        ("(cleaned): cleaned._client", True),
        ("(): from kvorum_client._base import times", True),
        ("(): patch('kvorum_client._calls.watch.WAIT_S')", True),
        ("(monkeypatch): monkeypatch.setattr(Connection, '_open', None)", True),
    ],
)
def test_test_is_private_by_what_it_reaches(test, is_private):
    """Through helpers, constants and fixtures, but not through a teardown."""
    assert ("test_it" in private_names(f"{FILE}\ndef test_it{test}", PINNED)) is is_private


def test_guides_and_files_with_public_tests_are_collected(tmp_path):
    """Other tests with processes, and the tests of the server's insides, are not."""
    public, private = f"{FILE}\ndef test_public(): pass\n", f"{FILE}\ndef test_private(): helper()\n"
    chosen = {
        "client/frameworks/tests/test_mixed.py": public + private,
        "service/tests/process/test_manual.py": private,
        "service/tests/unit/database/test_calls.py": public,
    }
    others = {
        "client/tests/test_insides.py": private,
        "service/tests/process/test_failover.py": public,
        "service/tests/unit/house/test_docs.py": "def test_links(): pass",
    }
    for name, source in (chosen | others | {"service/tests/unit/raft/conftest.py": FILE}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(source)

    found = left_out(tmp_path, PINNED)

    assert set(found["paths"]) == {str(tmp_path / name) for name in (*others, "service/tests/unit/raft")}
    assert found["names"][str(tmp_path / "client/frameworks/tests/test_mixed.py")] == ["test_private"]


@pytest.mark.parametrize(
    ("outcomes", "is_whole", "expected"),
    [
        ({"known": "failed", "other": "passed"}, True, []),
        ({"known": "failed", "other": "failed"}, True, ["differs, and is not listed: other"]),
        ({"known": "passed"}, False, ["is listed, and does not differ: known"]),
        ({"other": "passed"}, True, ["is listed, and does not differ: known"]),
        ({"other": "passed"}, False, []),
        ({"other": "skipped"}, False, ["no test has run"]),
    ],
)
def test_failures_must_be_exactly_the_listed_ones(outcomes, is_whole, expected):
    """A run of some tests is judged by those alone."""
    assert complaints(outcomes, {"known": "a reason"}, is_whole=is_whole) == expected


@pytest.mark.needs("git")
def test_files_that_have_only_gained_lines_are_not_repeated(tmp_path):
    """A changed or deleted file runs, and so does a guide's."""

    def commit(**files):
        for name, text in files.items():
            (tmp_path / f"test_{name}.py").write_text(text)
        for command in ("init", "add .", "-c user.name=test -c user.email=test@example.com commit --message=next"):
            subprocess.run(["git", *command.split()], cwd=tmp_path, check=True)

    commit(**dict.fromkeys(["same", "grown", "changed", "deleted"], "one\n"), guide='run("guide.md")')
    (tmp_path / "test_deleted.py").unlink()
    commit(grown="one\ntwo\n", changed="two\n")

    assert only_grown("HEAD~", "HEAD", tmp_path) == {"test_same.py", "test_grown.py"}
