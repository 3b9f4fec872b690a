"""``kvorum schedules``, and what a node exports about stored schedules."""

from __future__ import annotations

import asyncio
import json
import time
from unittest.mock import patch

import pytest

import kvorum
from kvorum_client.recipes import jobs
from tests.process.console_page import started
from tests.process.test_queue_metrics import OMITTED, connect, scrape
from tests.support import harness

pytestmark = pytest.mark.process


async def test_late_schedule_among_many_is_exported_found_and_paused(make_cluster):
    """There are more of them than the metrics have room for. What is not there gives exit code 3."""
    _, node = await started(make_cluster, nodes=1)

    async def run(*arguments, code=0):
        done = await asyncio.to_thread(harness.kvorum, "schedules", *arguments, "--url", f"kvorum://{node.endpoint}")
        assert done.returncode == code, done.stderr
        return done.stdout

    def is_late(page):
        times = page.by("kvorum_schedule_next_run_timestamp_seconds", "schedule")
        return times["*"] < time.time() - 180 if [*times] == ["*"] else None

    async def fill(tr):
        for number in range(250):
            await app.aset_schedule(f"report/{number}", app.named("report"), every=3600, tr=tr)

    async with connect(node) as db:
        app = kvorum.Tasks(db)
        await db.run(fill)
        with patch.object(jobs, "wall", lambda: time.time() - 1000):
            await app.aset_schedule("stuck", app.named("report"), every=60)
        assert (await scrape(node, is_late)).by(OMITTED, "reason") == {"limit": 0, "unreadable": 0}
        assert [each["name"] for each in json.loads(await run("list", "--late", "--output", "json"))] == ["stuck"]
        await run("pause", "stuck")
        await scrape(node, lambda page: is_late(page) is False)
        assert await run("list", "s") == "stuck\tstored\treport\tdefault\tevery 60 s\tpaused\n"
        assert (await app.job((await run("run", "stuck")).strip()).ainfo()).state == "waiting"
        await run("resume", "stuck")
        assert not (await app.alist_schedules("s"))[0].paused
        await run("delete", "stuck")
        await run("pause", "stuck", code=3)
