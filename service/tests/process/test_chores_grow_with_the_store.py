"""An operator's chores on real nodes: their rows and bytes grow no faster than the store. RocksDB does the counting."""

import asyncio
import inspect
import random
import shutil
import sys
from collections import Counter
from functools import partial

import pytest

from kvorum_client import KvorumClient
from tests.support import counted_stores
from tests.support.counted_stores import ASK, GARBAGE_COUNTED_TO, OPEN_VIEWS, TICKERS, reports
from tests.support.fork_server import run
from tests.support.waiting import eventually

COUNTED = [sys.executable, "-c", inspect.getsource(counted_stores)]
SETTINGS = "[mvcc]\nretention_seconds = 1\n[scan]\ninterval_seconds = 0\n[http]\nqueue_metrics_max = 0\n"
"""Neither the scan nor the search for queues reads the store meanwhile."""
GROWTH = 8
"""The large store has so many times the keys of the small one."""
MARGINS = dict.fromkeys(TICKERS, 1.3) | {"bytes compacted": 2}
"""Each slice reads a few rows again, and a larger store has more flushed files to merge. A square would need 8."""
IDLE = {"rows": 5000, "bytes": 1_000_000}
"""More than the nodes read or write for themselves during a chore."""
COMMIT_BYTES = 100_000


async def write(pairs, transaction):
    for key, value in pairs.items():
        transaction.set(key, value)


class Site:
    """Three nodes, and their chores. Each chore returns the counts of the command's own process."""

    def __init__(self, cluster):
        self.cluster, self.file = cluster, cluster.folder / "backup"
        for node in cluster.nodes:
            node.program = COUNTED

    async def fill(self, keys, value_bytes):
        """Each key is written twice, so that `reclaim` has rows to remove."""
        await self.cluster.serve()
        chance, step = random.Random(0), max(1, COMMIT_BYTES // value_bytes)
        async with KvorumClient(self.cluster.endpoints, timeout_s=120) as client:
            for first in [*range(0, keys, step)] * 2:
                pairs = {
                    b"%08d" % number: chance.randbytes(value_bytes) for number in range(keys)[first : first + step]
                }
                await client.run(partial(write, pairs))
        loaded = max(node.metrics()["kvorum_backend_revision"] for node in self.cluster.nodes)

        async def is_idle():
            return all([(await self.counts(node))[GARBAGE_COUNTED_TO] >= loaded for node in self.cluster.nodes])

        await eventually(is_idle, "the load is past the retention, and the nodes have counted its garbage")

    async def report(self, node):
        told = len(reports(node.text))
        node.signal(ASK)
        await eventually(lambda: len(reports(node.text)) > told, f"the counts of {node}")
        return reports(node.text)[-1]

    async def counts(self, node):
        """RocksDB adds the reads of a view to its counts only when the view is dropped."""

        async def complete():
            counts = await self.report(node)
            return not counts[OPEN_VIEWS] and counts

        return await eventually(complete, f"{node} has dropped its views")

    async def measure(self, chore):
        """A node that the chore has started counts from its start."""
        before = {node.pid: await self.counts(node) for node in self.cluster.nodes}
        total = await chore()
        for node in self.cluster.nodes:
            total += await self.counts(node) - before.get(node.pid, Counter())
        return total

    async def command(self, *arguments):
        done = await asyncio.to_thread(run, [*COUNTED, *map(str, arguments)])
        assert done.returncode == 0, done.stderr
        return reports(done.stdout)[-1]

    async def online(self, *arguments):
        return await self.command(*arguments, "--endpoints", ",".join(self.cluster.endpoints))

    async def verify(self):
        return await self.online("verify")

    async def back_up(self):
        return await self.online("snapshot", "save", self.file)

    async def restore(self):
        flags = "--config", self.cluster.config, "--node-id", 0, "--db-path", self.cluster.folder / "restored"
        return await self.command("snapshot", "restore", self.file, "--force", *flags)

    async def refill(self):
        """Without its log, the leader must send a snapshot."""
        await self.online("wal", "compact")
        follower = (await self.cluster.followers())[0]
        follower.kill()
        shutil.rmtree(self.cluster.data_directory(self.cluster.nodes.index(follower)))
        follower.start()
        await eventually(lambda: follower.metrics().get('kvorum_snapshots_total{action="installed"}'), "a snapshot")
        return Counter()

    async def reclaim(self):
        return await self.online("reclaim")


async def counts_of_chores(cluster, keys, value_bytes):
    site = Site(cluster)
    await site.fill(keys, value_bytes)
    chores = site.verify, site.back_up, site.restore, site.reclaim, site.refill
    counts = {chore.__name__: await site.measure(chore) for chore in chores}
    cluster.kill()
    return counts


@pytest.mark.extended
@pytest.mark.parametrize(("keys", "value_bytes"), [(4000, 100), (8, 300_000)])
async def test_rows_and_bytes_of_each_chore_grow_no_faster_than_the_store(make_cluster, keys, value_bytes):
    """Each chore is seen to pass over the whole store."""
    small = await counts_of_chores(make_cluster(settings=SETTINGS), keys, value_bytes)
    large = await counts_of_chores(make_cluster(settings=SETTINGS), GROWTH * keys, value_bytes)

    too_many = []
    for chore, counts in large.items():
        assert counts["rows read"] + counts["rows written"] >= GROWTH * keys, chore
        for what, margin in MARGINS.items():
            if counts[what] > margin * GROWTH * small[chore][what] + IDLE[what.split()[0]]:
                too_many.append(f"{chore}: {what} grow from {small[chore][what]:,} to {counts[what]:,}")
    assert too_many == []
