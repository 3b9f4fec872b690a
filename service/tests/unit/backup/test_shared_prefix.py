"""Backups of several clusters under one prefix: which is the newest, and when nobody can tell."""

from __future__ import annotations

import json

import pytest

import kvorum
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.source import NoBackupError, find_backup
from tests.unit.backup.test_backup_files import run


@pytest.fixture
def save(tmp_path):
    """Writes a key to the database of this name, and saves it under the prefix."""

    def saved(name):
        with kvorum.connect(f"file:{tmp_path}/{name}") as db:
            db.set(name, 1)
        done = run("save", f"{tmp_path}/b/", "--from-directory", tmp_path / name / "node_0", "--keep", 1, "-o", "json")
        assert done.exit_code == 0
        return json.loads(done.stdout)["file"], done.stderr

    return saved


def test_cluster_formed_empty_by_mistake_is_not_restored(save, tmp_path):
    """Its save warns and deletes nothing of the other cluster; the refusal names the newest backup of both."""
    (good, _), (empty, warning) = save("real"), save("mistake")
    refused = run("restore", f"{tmp_path}/b/", "-d", tmp_path / "new")
    assert (refused.exit_code, (tmp_path / "new").exists()) == (1, False)
    for text in (warning, refused.stderr):
        assert all(name.rpartition("/")[2] in text for name in (good, empty))
    assert run("restore", good, "-d", tmp_path / "new").exit_code == 0


def test_chain_of_restores_needs_no_choice(save, tmp_path):
    """Also if the backups of a cluster in its middle are gone."""
    saves = [save("0")]
    for name in "123":
        assert run("restore", f"{tmp_path}/b/", "-d", tmp_path / name / "node_0").exit_code == 0
        saves.append(save(name))
    assert [warning for _, warning in saves] == [""] * 4
    for file, _ in saves[1:3]:
        (tmp_path / file).unlink()
    assert run("prove", f"{tmp_path}/b/").exit_code == 0
    with kvorum.connect(f"file:{tmp_path}/3") as db:
        assert (find_backup(f"{tmp_path}/b/").name, list(db.keys())) == (saves[3][0], list("0123"))


@pytest.mark.parametrize("days", ["aba", "abab", "abca"])
def test_relatives_that_saved_side_by_side_are_a_choice(days, tmp_path):
    """As after a trial restore that kept the schedule. It is no empty prefix, which could allow an empty cluster."""
    for day, cluster in enumerate(days, 1):
        origin = "" if cluster == "a" else f"-from-{'a' * 32}"
        (tmp_path / f"kvorum-2030010{day}T000000Z-{cluster * 32}-{day}{origin}.snapshot.zst").touch()
    with pytest.raises(SnapshotFileError, match="side by side") as raised:
        find_backup(f"{tmp_path}/")
    assert not isinstance(raised.value, NoBackupError)
