"""Data directories, `file:` databases and snapshots that earlier releases wrote open whole, and go on."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest

from kvorum.core.cluster_version import NEWEST
from kvorum_client import KvorumClient
from tests.releases import fences, program, shop
from tests.releases.old_data import command, has_its_users, is_whole, keeping_ttls, standalone
from tests.releases.released import EARLIER, as_further_data, named, since
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.releases.released import Release
    from tests.support.harness import Node

each_release = pytest.mark.parametrize("release", EARLIER, ids=str)
first_and_last_in_ci = pytest.mark.parametrize("release", as_further_data(EARLIER))


@pytest.fixture
def unpack(monkeypatch):
    """Puts old data into a folder's `data`, and returns what the release read in it; clients get its admin token."""

    def unpacked(release: Release, kind: str, folder: Path) -> dict:
        expected = release.extract(kind, folder)
        if expected.get("tokens"):
            monkeypatch.setenv("KVORUM_TOKEN", expected["tokens"]["admin"])
        return expected

    return unpacked


async def has_risen(node: Node) -> None:
    async def so() -> bool:
        assert node.running, node.last_words
        return (await asyncio.to_thread(node.page)).get("cluster_version") == NEWEST

    await eventually(so, "the newest cluster version")


@pytest.mark.essential
@each_release
async def test_directory_of_a_killed_node_opens_whole(release, unpack, make_cluster, monkeypatch) -> None:
    """Half of it is in the store, half only in the log. It also survives a kill at the new cluster version."""
    cluster = make_cluster(1)
    expected = unpack(release, "standalone", cluster.folder)
    node = standalone(cluster, cluster.data_directory(0))
    node.environment |= keeping_ttls(release)
    node.start()
    await has_risen(node)
    async with KvorumClient([node.endpoint]) as client:
        async with client.watch(b"key/", from_version=expected["version_before_changes"]) as history:
            changes = [await anext(history) for _ in range(2)]
        assert [(change.key, change.value) for change in changes] == [(b"key/00", b"second 0"), (b"key/01", None)]
    node.kill()
    node.start()
    await is_whole(f"kvorum://{node.endpoint}", release, expected)
    await has_its_users(node, expected, monkeypatch)


@first_and_last_in_ci
async def test_directories_of_a_cluster_open_whole_at_new_addresses(release, unpack, make_cluster, monkeypatch) -> None:
    """All three were killed at once. Afterwards they hold the same data."""
    cluster = make_cluster()
    expected = unpack(release, "cluster", cluster.folder)
    # The old addresses are stored in the data, and another test's node may listen at one of them.
    command("member", "relocate", "--config", str(cluster.config), "--force")
    for node in cluster.nodes:
        node.environment = keeping_ttls(release)
    cluster.start()
    await is_whole(f"kvorum://{cluster.nodes[1].endpoint}", release, expected)
    await has_its_users(cluster.nodes[2], expected, monkeypatch)
    await has_risen(cluster.nodes[0])
    await cluster.same_state()


@pytest.mark.parametrize("release", since("0.6.0"), ids=str)
async def test_old_fences_still_exclude_their_writes(release, unpack, make_cluster) -> None:
    """One fence is in the store, the other only in the log. The writes have no token, so access is opened first."""
    cluster = make_cluster(1)
    unpack(release, "standalone", cluster.folder)
    node = standalone(cluster, cluster.data_directory(0))
    node.start()
    await has_risen(node)
    command("access", "open", "--endpoints", node.endpoint)

    for client in (fences.IN_STORE, fences.IN_LOG):
        await fences.excludes(node, client)


@first_and_last_in_ci
async def test_snapshot_is_restored_whole(release, unpack, make_cluster, monkeypatch) -> None:
    """It is older than the longest TTL, so its keys are kept on request."""
    cluster = make_cluster(1)
    expected = unpack(release, "cluster", cluster.folder)
    file, directory = cluster.folder / "data" / "backup.snapshot", cluster.folder / "restored"
    node = standalone(cluster, directory)
    flags = ["--db-path", str(directory), "--port", str(node.port), "--keep-expired"]
    command("snapshot", "restore", str(file), *flags)
    node.start()
    await is_whole(f"kvorum://{node.endpoint}", release, expected)
    await has_its_users(node, expected, monkeypatch)


async def test_restore_counts_the_time_since_an_old_snapshot(unpack, make_cluster) -> None:
    """Without --keep-expired, not even the first read finds a key whose TTL ran out since; the others are there."""
    cluster = make_cluster(1)
    expected = unpack(named("0.2.0"), "standalone", cluster.folder)["contents"]["items"]
    node = standalone(cluster, cluster.folder / "restored")
    command("snapshot", "restore", str(cluster.folder / "data" / "backup.snapshot"), *node.arguments[:4])
    node.start()
    async with program.opened(f"kvorum://{node.endpoint}", "0.2.0") as (_, db):
        found = {repr(key): value async for key, value in db.items()}

    assert expected.pop("'session'") == "lasts a year"
    assert found == expected


async def test_time_since_an_old_node_was_killed_counts(unpack, make_cluster) -> None:
    """With the default settings, the keys whose TTL ran out since are gone. Leases get their whole TTL again."""
    cluster = make_cluster(1)
    expected = unpack(named("0.3.0"), "standalone", cluster.folder)["shop"]
    node = standalone(cluster, cluster.data_directory(0))
    node.start()
    async with shop.opened(f"kvorum://{node.endpoint}") as db:
        found = await shop.contents(db / "shop")

    assert found == expected | {"values": expected["values"] | dict.fromkeys(expected["with a TTL"]), "with a TTL": []}


@pytest.mark.essential
@pytest.mark.parametrize("release", since("0.2.0"), ids=str)
async def test_file_database_of_a_program_that_died_opens_whole(release, unpack, tmp_path, monkeypatch) -> None:
    """The program held a lock. The time before the upgrade ends nothing, at the first opening or the second."""
    expected = unpack(release, "file", tmp_path)
    for name, value in keeping_ttls(release).items():
        monkeypatch.setenv(name, value)
    async with program.opened(f"file:{tmp_path}/data", release.name) as (client, db):
        assert await program.contents(client, db) == expected["contents"]
    await is_whole(f"file:{tmp_path}/data", release, expected)


@each_release
def test_old_data_holds_every_feature_of_its_release(release) -> None:
    """The comparisons above would also pass on empty data."""
    for kind in ("standalone", "cluster") if release is named("0.1.0") else ("standalone", "cluster", "file"):
        expected = release.expected(kind)
        found = expected["contents"]
        assert found["default"]["b'key/03'"] == "b'second 3'"
        assert found["accounts"] == {"b'ana'": "b'70'", "b'bo'": "b'30'"}
        assert len(found["stamps"]) == 1
        if release.is_since("0.2.0"):
            assert found["items"]["'visits'"] == 42
            assert (len(found["leases"]), len(found["locks"])) == ((6, 3) if release.is_since("0.3.0") else (3, 1))
            assert kind == "file" or set(expected["tokens"]) == {"ana", "admin"}
        if release.is_since("0.3.0"):
            found = expected["shop"]
            assert [*found["values"].values()] == [10, 2, 3, None, 7, "second"]
            assert found["with a TTL"] == ["kept", "expiring", "counted"]
            assert found["cbor"] == {name: repr(value) for name, value in shop.VALUES.items()}
            assert (found["counts"], found["leader"][0], len(found["permits"])) == (
                [2, 2, 1, 1, 1, 1],
                "10.0.0.7:8000",
                1,
            )
