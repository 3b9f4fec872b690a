"""Backups of several clusters under one prefix: which is the newest, and when nobody can tell."""

from __future__ import annotations

import json

import pytest

import kvorum
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.source import NoBackupError, find_backup
from tests.support.snapshot_command import run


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


@pytest.mark.slow
def test_cluster_formed_empty_by_mistake_is_not_restored(save, tmp_path):
    """Its save warns and deletes nothing of the other cluster; the refusal names the newest backup of both."""
    (good, _), (empty, warning) = save("real"), save("mistake")
    refused = run("restore", f"{tmp_path}/b/", "-d", tmp_path / "new")
    assert (refused.exit_code, (tmp_path / "new").exists()) == (1, False)
    for text in (warning, refused.stderr):
        assert all(name.rpartition("/")[2] in text for name in (good, empty))
    assert run("restore", good, "-d", tmp_path / "new").exit_code == 0


@pytest.mark.slow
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


def restore(tmp_path, source, name, *flags):
    assert run("restore", source, "-d", tmp_path / name / "node_0", *flags).exit_code == 0


def save_directory(tmp_path, name, prefix, *flags):
    return run("save", f"{tmp_path}/{prefix}/", "--from-directory", tmp_path / name / "node_0", *flags)


@pytest.mark.slow
def test_copy_at_other_addresses_never_changes_what_is_restored(save, tmp_path):
    """Nor does a copy of the copy, at the first copy's addresses. Both may save elsewhere."""
    original, _ = save("real")
    for name, source in (("drill", "b"), ("again", "own"), ("third", "own")):
        restore(tmp_path, f"{tmp_path}/{source}/", name, "--port", 9290)
        refused = save_directory(tmp_path, name, "b")
        assert (refused.exit_code, "--take-over" in refused.stderr) == (1, True)
        assert [str(file) for file in (tmp_path / "b").iterdir()] == [original]
        assert save_directory(tmp_path, name, "own").exit_code == 0


@pytest.mark.slow
def test_cluster_that_has_moved_takes_the_prefix_over_once(save, tmp_path):
    """Then it is the original: restored at its addresses it goes on, and at the former ones it is a copy."""
    original, _ = save("real")
    restore(tmp_path, original, "moved", "--port", 9290)
    assert save_directory(tmp_path, "moved", "b", "--take-over").exit_code == 0
    assert find_backup(f"{tmp_path}/b/").name != original
    restore(tmp_path, f"{tmp_path}/b/", "successor", "--port", 9290)
    restore(tmp_path, f"{tmp_path}/b/", "drill")
    assert [save_directory(tmp_path, name, "b").exit_code for name in ("drill", "successor")] == [1, 0]
