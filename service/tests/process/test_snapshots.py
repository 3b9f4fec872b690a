"""
Snapshots between nodes and in files.

A follower that is far behind catches up by one, while clients go on writing; the log stays short. A file becomes a
cluster whose versions are its own, and is never older than it says.
"""

from __future__ import annotations

import asyncio
import os
from http.client import HTTPConnection
from typing import IO, TYPE_CHECKING, cast

import pytest

from kvorum.backup.chunks import read_chunks
from kvorum.backup.destination import Destination
from tests.support.fork_server import kvorum_with
from tests.support.harness import Cluster, Writers, kvorum, restore, save
from tests.support.waiting import eventually
from tests.support.wire import atomic_set, get, get_read_version, set_key

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.harness import Node

ENTRIES = int(os.environ.get("KVORUM_TEST_BEHIND_ENTRIES", "6000"))
"""How far behind the follower falls."""
CLIENTS = 6
VALUE = b"v" * 800
"""So large that a few thousand entries fill a segment beyond what a log retains."""
WINDOW = 48
"""Writes that one connection has under way while the log is filled."""
SHORT_LOG = "[wal]\nsegment_bytes = 1048576\nretain_entries = 1000\n"


def with_short_logs(make_cluster: Callable[..., Cluster]) -> Cluster:
    """A log is cut behind what the store has flushed, so these nodes flush often."""
    cluster = make_cluster(settings=SHORT_LOG)
    for node in cluster.nodes:
        node.program = kvorum_with("kvorum.app.room_settings", FLUSH_BYTES=1 << 19)
    return cluster


async def fill(node: Node, entries: int) -> None:
    """Write so many entries through a node, with many calls under way."""

    async def write(client: int) -> None:
        async with await node.connect() as connection:
            for start in range(0, entries // CLIENTS, WINDOW):
                calls = [
                    connection.submit(set_key(b"fill/%d/%06d" % (client, start + at), VALUE)) for at in range(WINDOW)
                ]
                replies = await asyncio.gather(*calls)
                assert all(reply.ok for reply in replies), next(reply for reply in replies if not reply.ok)

    await asyncio.gather(*(write(client) for client in range(CLIENTS)))


async def test_follower_far_behind_catches_up_by_snapshot_while_writes_go_on(
    make_cluster: Callable[..., Cluster],
) -> None:
    """The leader's log no longer reaches back to it; its state becomes equal, and no write fails meanwhile."""
    cluster = with_short_logs(make_cluster)
    leader = await cluster.serve()
    follower = (await cluster.followers())[0]
    last_before = (await asyncio.to_thread(follower.metrics))["kvorum_raft_last_index"]
    follower.kill()

    await fill(leader, ENTRIES)
    await eventually(lambda: leader.metrics()["kvorum_wal_first_index"] > last_before, "the log is cut", pause=0.5)

    async def caught_up() -> bool:
        figures = await asyncio.to_thread(follower.metrics)
        behind = await asyncio.to_thread(leader.metrics)
        applied = figures["kvorum_raft_applied_index"]
        return applied > last_before + ENTRIES and behind["kvorum_raft_applied_index"] - applied < 1000

    async with Writers([leader], 4, b"meanwhile") as writers:
        follower.start()
        await eventually(caught_up, "the follower is level with the leader", pause=0.5)
    assert writers.outcomes.acknowledged
    assert not writers.outcomes.refused | writers.outcomes.unknown
    figures = await asyncio.to_thread(follower.metrics)
    assert figures['kvorum_snapshot_bytes_total{direction="received"}'] > 0
    assert figures['kvorum_snapshots_total{action="installed"}'] >= 1
    for step in ("receive", "install"):
        assert figures[f'kvorum_snapshot_duration_seconds_count{{op="{step}"}}'] >= 1, step
    await cluster.same_state()
    assert (await follower.call(get(b"fill/0/000007", "local"))).value is not None

    # What was installed is what the next process finds, and it takes part from there.
    follower.kill()
    follower.start()
    async with Writers(cluster.nodes) as writers:
        await writers.acknowledged(200)
        outcomes = await writers.finish()
    await cluster.holds(outcomes.acknowledged)
    assert not list(cluster.data_directory(cluster.nodes.index(follower)).glob("state"))


@pytest.mark.extended
async def test_wiped_logs_are_not_needed_to_restart_the_whole_cluster(make_cluster: Callable[..., Cluster]) -> None:
    """All nodes killed after their logs were cut: they come back with everything that was acknowledged."""
    cluster = with_short_logs(make_cluster)
    leader = await cluster.serve()
    first = leader.metrics()["kvorum_raft_last_index"]
    await fill(leader, 3000)

    async def cut() -> bool:
        figures = [await asyncio.to_thread(node.metrics) for node in cluster.nodes]
        return all(one["kvorum_wal_first_index"] > first for one in figures)

    await eventually(cut, "every node has cut its log", pause=0.5)
    async with Writers(cluster.nodes) as writers:
        await writers.acknowledged(200)
        cluster.kill()
        outcomes = await writers.finish()
    await cluster.serve()
    await cluster.holds(outcomes.acknowledged)


async def test_snapshot_restored_twice_makes_clusters_that_refuse_each_others_transactions(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """A transaction begun in one cannot commit in the other, over a write that it has not seen."""
    source = make_cluster(1)
    node = await source.serve()
    await node.call(set_key(b"k", b"before"))
    file = tmp_path / "one.snapshot"
    await save(file, "-e", node.endpoint)
    begun_before = (await node.call(get_read_version())).number(1)

    nodes = [await restore(file, make_cluster(1)) for _ in range(2)]
    begun = [(await node.call(get_read_version())).number(1) for node in nodes]
    for node in nodes:
        assert (await node.call(get(b"k"))).value == b"before"
        assert (await node.call(set_key(b"k", b"acknowledged"))).ok
    for node, foreign in zip(nodes, reversed(begun), strict=True):
        for version in (foreign, begun_before):
            commit = await node.call(atomic_set([(b"k", b"lost update")], read_version=version, read=[b"k"]))
            assert commit.code in {"CONFLICT", "FUTURE_VERSION"}, commit
        assert (await node.call(get(b"k"))).value == b"acknowledged"
    low, high = sorted(begun)
    assert low + 100_000 < high < 2**53


async def test_snapshot_of_a_follower_that_is_behind_waits_for_what_was_acknowledged(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """A node that slept while others wrote finds the request before their writes, and still exports them."""
    cluster = make_cluster()
    leader = await cluster.serve()
    follower = (await cluster.followers())[0]
    follower.pause()
    async with Writers([leader]) as writers:
        await writers.acknowledged(1000)
        await writers.finish()
    acknowledged = (await leader.call(get_read_version())).number(1)

    connection = HTTPConnection("127.0.0.1", follower.port - 1000, timeout=60)
    connection.request("GET", "/snapshot")
    follower.resume()
    response = await asyncio.to_thread(connection.getresponse)
    assert response.status == 200, response.read()
    chunks = read_chunks(cast("IO[bytes]", response))
    summary = (await asyncio.to_thread(Destination(str(tmp_path / "one.snapshot")).write, chunks)).summary
    connection.close()
    assert summary.manifest.index >= acknowledged


async def test_snapshot_of_a_node_without_a_quorum_is_refused_unless_a_stale_one_is_asked_for(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """The last node does not pass off its state as that of the cluster; who asks for it by name gets it."""
    cluster = make_cluster(patient=False)
    last = await cluster.serve()
    assert (await last.call(set_key(b"k", b"v"))).ok
    for node in await cluster.followers():
        node.pause()
    file = tmp_path / "last.snapshot"

    refused = await asyncio.to_thread(kvorum, "snapshot", "save", str(file), "-e", last.endpoint)
    assert refused.returncode == 4
    assert "no majority confirms" in refused.stderr
    assert "lost for good, stop this node and save its directory" in refused.stderr
    assert "may lack acknowledged writes: kvorum snapshot save --stale" in refused.stderr
    assert not file.exists()

    saved = await asyncio.to_thread(kvorum, "snapshot", "save", str(file), "--stale", "-e", last.endpoint)
    assert saved.returncode == 0, saved.stderr
    assert f"is what 127.0.0.1:{last.port - 1000} alone had" in saved.stdout
    node = await restore(file, make_cluster(1))
    assert (await node.call(get(b"k"))).value == b"v"


@pytest.mark.essential
async def test_snapshot_of_the_directory_of_a_killed_node_holds_every_acknowledged_write(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Most of them are in the log alone; the directory itself goes on as if nobody had looked."""
    cluster = make_cluster(1)
    node = await cluster.serve()
    file = tmp_path / "left.snapshot"
    directory = str(cluster.data_directory(0))
    async with Writers([node]) as writers:
        await writers.acknowledged(2000)
        in_use = await asyncio.to_thread(kvorum, "snapshot", "save", str(file), "--from-directory", directory)
        node.kill()
        outcomes = await writers.finish()
    assert in_use.returncode == 1
    assert f"in use by process {node.pid}" in in_use.stderr

    await save(file, "--from-directory", directory)
    restored = make_cluster(1)
    await restore(file, restored)
    await restored.holds(outcomes.acknowledged)
    await cluster.serve()
    await cluster.holds(outcomes.acknowledged)
