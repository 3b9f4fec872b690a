"""The backups that an earlier release saved under a prefix: a compressed one, and a later one that is encrypted."""

from __future__ import annotations

import json
import shutil

import pytest
from pyrage import x25519

from tests.releases.old_data import command, has_its_users, is_whole, standalone
from tests.releases.released import FIXTURES, since

pytestmark = pytest.mark.parametrize("release", since("0.3.0"), ids=str)


@pytest.fixture
def backups(release, tmp_path, monkeypatch):
    """A copy of their folder; commands and clients get the secret key and the admin token."""
    expected = release.expected("cluster")
    (tmp_path / "key.txt").write_text(expected["identity"])
    monkeypatch.setenv("KVORUM_IDENTITY", str(tmp_path / "key.txt"))
    monkeypatch.setenv("KVORUM_TOKEN", expected["tokens"]["admin"])
    return shutil.copytree(FIXTURES / release.name / "backups", tmp_path / "backups")


def answer(*arguments: str) -> dict:
    return json.loads(command(*arguments, "-o", "json"))


def test_backups_are_listed_and_proved(backups) -> None:
    """Their names say what their manifests say, and their rows have the hash that the old node computed."""
    listed = answer("snapshot", "list", f"{backups}/")["backups"]

    assert [each["encrypted"] for each in listed] == [False, True]
    for each in listed:
        proved = answer("snapshot", "prove", each["file"])
        assert (proved["cluster_id"], proved["index"]) == (each["cluster_id"], each["index"])


@pytest.mark.essential
async def test_newest_backup_is_restored_whole(release, backups, make_cluster, monkeypatch) -> None:
    """By its prefix alone."""
    cluster, expected = make_cluster(1), release.expected("cluster")
    node = standalone(cluster, cluster.folder / "restored")

    restored = answer("snapshot", "restore", f"{backups}/", *node.arguments[:4], "--keep-expired")

    assert restored["from"].endswith(".age")
    node.start()
    await is_whole(f"kvorum://{node.endpoint}", release, expected)
    await has_its_users(node, expected, monkeypatch)


def test_export_from_a_backup_has_the_keys_of_the_old_export(release, backups) -> None:
    """The first line and the TTLs differ by the moment between the two."""

    def keys(export: str) -> list[dict]:
        return [line | {"ttl": "ttl" in line} for line in map(json.loads, export.splitlines()[1:])]

    export = command("export", "--backup", f"{backups}/", "--subspace", "shop")

    assert keys(export) == keys((FIXTURES / release.name / "shop.jsonl").read_text())


def test_retention_counts_the_backups_from_before_the_upgrade(release, backups, tmp_path) -> None:
    """They are of the same cluster as the directory, so the older one goes."""
    release.extract("cluster", tmp_path)
    _, newer = sorted(backups.iterdir())
    (directory,) = tmp_path.glob("data/**/node_0")
    key = x25519.Identity.from_str(release.expected("cluster")["identity"].strip())
    flags = ("--from-directory", str(directory), "--keep", "2", "--encrypt-to", str(key.to_public()))

    saved = answer("snapshot", "save", f"{backups}/", *flags)

    assert {str(file) for file in backups.iterdir()} == {str(newer), saved["file"]}
