"""With a short retention, overwriting the same keys for ever needs bounded space, and old versions are refused."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
from typing import TYPE_CHECKING

import pytest

from tests.support.harness import kvorum
from tests.support.waiting import eventually
from tests.support.wire import get_read_version, get_status, set_key, snapshot_get

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster, Node

RETENTION_S = 2
RANDOM = random.Random(1)
KEYS = 500
VALUE_BYTES = 800
WRITES = 30_000
"""So many that what a pass removes fills a memtable and gets its file compacted: with half of it that was chance."""
SETTINGS = f"[mvcc]\nretention_seconds = {RETENTION_S}\n\n[rocksdb]\nwrite_buffer_size_mb = 1\n"


async def _overwrite(node: Node, writes: int) -> None:
    async with await node.connect() as connection:
        for first in range(0, writes, 500):
            values = [RANDOM.randbytes(VALUE_BYTES) for _ in range(500)]
            calls = [set_key(b"key-%d" % ((first + n) % KEYS), value) for n, value in enumerate(values)]
            replies = await asyncio.gather(*(connection.submit(call) for call in calls))
            assert all(reply.ok for reply in replies)


def _store_mib(cluster: Cluster, number: int) -> float:
    return sum(file.stat().st_size for file in cluster.data_directory(number).rglob("*.sst")) / 2**20


@pytest.mark.extended
async def test_overwritten_versions_leave_the_disk_of_every_node(make_cluster: Callable[..., Cluster]) -> None:
    """Thirty versions of each key were written; little more than the newest is left, on leader and followers alike."""
    cluster = make_cluster(settings=SETTINGS)
    leader = await cluster.serve()
    early = (await leader.call(get_read_version())).number(1)
    await _overwrite(leader, WRITES)
    # Both the newest-value space and the history hold a value of this size.
    written_mib = 2 * WRITES * VALUE_BYTES / 2**20

    async def swept() -> bool:
        # A few writes now and then, because a cluster in which nothing happens does not go on either.
        await _overwrite(leader, 500)
        return all(node.metrics()["kvorum_backend_swept_rows_total"] > WRITES / 2 for node in cluster.nodes)

    await eventually(swept, "a sweep on every node", pause=0.5)

    async def small() -> bool:
        return all(_store_mib(cluster, number) < written_mib / 4 for number in range(3))

    await eventually(small, "the space is given back")
    for node in cluster.nodes:
        assert (await node.call(snapshot_get(b"key-0", early))).fields[20] == b"TRANSACTION_TOO_OLD"
        assert (await node.call(get_status())).ok
    await cluster.same_state()


async def test_reclaim_removes_a_deleted_value_from_the_files_of_every_node(make_cluster) -> None:
    """Store and log; the command ends when the stores are done."""
    cluster = make_cluster(settings="[mvcc]\nretention_seconds = 1\n")
    leader = await cluster.serve()
    secret = random.Random(2).randbytes(64)
    for value in (secret, b"other"):
        assert (await leader.call(set_key(b"key", value))).ok

    async def past_retention() -> bool:
        figures = [node.metrics() for node in cluster.nodes]
        newest = max(each["kvorum_backend_revision"] for each in figures)
        return all(each["kvorum_backend_compacted_revision"] >= newest for each in figures)

    await eventually(past_retention, "the watermark has passed the writes")
    sweeps = [node.metrics()["kvorum_backend_sweeps_total"] for node in cluster.nodes]
    endpoints = ",".join(node.endpoint for node in cluster.nodes)
    done = await asyncio.to_thread(kvorum, "reclaim", "-e", endpoints, "-o", "json")

    assert done.returncode == 0, done.stderr
    assert [size > 0 for size in json.loads(done.stdout).values()] == [True] * 3
    for number, node in enumerate(cluster.nodes):
        figures = node.metrics()
        assert figures["kvorum_backend_sweeps_total"] > sweeps[number]
        assert figures['kvorum_backend_written_bytes_total{cause="compaction"}'] > 0
        assert not _holds(cluster, number, "*.sst", secret)

    async def logs_have_forgotten() -> bool:
        return not any(_holds(cluster, number, "log/*", secret) for number in range(3))

    await eventually(logs_have_forgotten, "the logs have dropped the value")
    (await cluster.followers())[0].kill()
    assert (await asyncio.to_thread(kvorum, "reclaim", "-e", endpoints)).returncode == 6


def _holds(cluster: Cluster, number: int, pattern: str, value: bytes) -> bool:
    for file in cluster.data_directory(number).rglob(pattern):
        with contextlib.suppress(FileNotFoundError), file.open("rb") as opened:
            if value in opened.read(1 << 20):
                return True
    return False
