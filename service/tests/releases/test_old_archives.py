"""A prefix that an earlier release archived into restores as it did, and both releases can take turns on one."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest
from pyrage import x25519

import kvorum
from tests.releases.old_archives import archiving, exported
from tests.releases.old_data import command, standalone
from tests.releases.released import PREVIOUS, TODAY, as_further_data, output, since

WITH_ARCHIVES = since("0.4.0")
each_release = pytest.mark.parametrize("release", WITH_ARCHIVES, ids=str)
first_and_last_in_ci = pytest.mark.parametrize("release", as_further_data(WITH_ARCHIVES))


@pytest.fixture
def prefix(release, tmp_path, monkeypatch):
    """It has a cluster, and one that was restored from it to the moment before a mistake. Commands get the key."""
    (tmp_path / "key").write_text(release.extract("archive", tmp_path)["identity"])
    monkeypatch.setenv("KVORUM_IDENTITY", str(tmp_path / "key"))
    return f"{tmp_path}/data/backups/"


def shop_in(prefix, *flags):
    return exported(command("export", "--backup", prefix, "--subspace", "shop", *flags))


def listed(prefix):
    return json.loads(command("snapshot", "list", prefix, "-o", "json").replace(prefix, ""))


@pytest.mark.parametrize("name", ["plain", "encrypted", "second backup", "mistake", "restored"])
@first_and_last_in_ci
def test_each_moment_has_the_keys_that_were_read_then(release, prefix, name) -> None:
    """By its version, and by its time, which means the cluster that ran then."""
    then = release.expected("archive")["moments"][name]
    time = datetime.fromtimestamp(then["time_ms"] / 1000, UTC).isoformat(timespec="milliseconds")

    assert shop_in(prefix, "--at-version", str(then["version"])) == then["keys"]
    assert shop_in(prefix, "--at", time) == then["keys"]


@each_release
def test_list_has_the_backups_and_spans_that_it_had(release, prefix) -> None:
    """It may say more about each."""
    found = listed(prefix)

    for part, before in release.expected("archive")["listed"].items():
        assert [{name: now[name] for name in then} for then, now in zip(before, found[part], strict=True)] == before


@each_release
def test_prefix_alone_restores_the_end_of_the_restored_cluster(release, prefix, make_cluster) -> None:
    """Not that of the cluster with the mistake."""
    cluster = make_cluster(1)
    node = standalone(cluster, cluster.folder / "restored")

    command("snapshot", "restore", prefix, *node.arguments[:4])

    node.start()
    with kvorum.connect(f"kvorum://{node.endpoint}/shop?timeout=120") as db:
        found = [{"key": key, "value": value} for key, value in db.items()]
    assert found == release.expected("archive")["moments"]["end"]["keys"]


@first_and_last_in_ci
def test_retention_keeps_what_the_old_archiver_promised(release, prefix, tmp_path) -> None:
    """It ran with --keep-for, so a save with --keep 1 deletes none of its moments."""
    before, then = set((tmp_path / "data/backups").rglob("*")), release.expected("archive")["moments"]["restored"]
    key = x25519.Identity.from_str(release.expected("archive")["identity"].strip())
    flags = ("--from-directory", str(tmp_path / "data/node_0"), "--keep", "1", "--encrypt-to", str(key.to_public()))

    command("snapshot", "save", prefix, *flags)

    assert before < set((tmp_path / "data/backups").rglob("*"))
    assert shop_in(prefix, "--at-version", str(then["version"])) == then["keys"]


@pytest.mark.parametrize(("old", "pinned"), [("archiver", False), ("archiver", True), ("node", True)])
def test_archivers_of_two_releases_go_on_with_one_prefix(old, pinned, make_cluster, tmp_path) -> None:
    """The archiver is upgraded after the node, or before it and rolled back. With a pin, both releases restore."""
    cluster, prefix = make_cluster(1), f"{tmp_path}/backups/"
    node = standalone(cluster, cluster.data_directory(0))
    node.program, *archivers = (
        (TODAY.program, PREVIOUS, TODAY) if old == "archiver" else (PREVIOUS.program, TODAY, PREVIOUS)
    )
    if pinned:
        node.environment["KVORUM_CLUSTER__VERSION_MAX"] = str(PREVIOUS.cluster_version)
    node.start()
    with kvorum.connect(f"kvorum://{node.endpoint}/shop?timeout=120") as db:
        for archiver in archivers:
            db.set(f"before {archiver}", 1)
            with archiving(archiver, node, prefix, "--keep-for", "7d"):
                db.set(f"beside {archiver}", 2)
        wanted = [{"key": key, "value": value} for key, value in db.items()]

    assert shop_in(prefix) == wanted
    if pinned:
        assert exported(output([*PREVIOUS.program, "export", "--backup", prefix, "--subspace", "shop"])) == wanted
    assert len(listed(prefix)["windows"]) == 1
