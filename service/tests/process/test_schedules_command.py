"""``kvorum schedules``, and what a node exports about stored schedules."""

from __future__ import annotations

import asyncio
import json
import re
import time
from unittest.mock import patch

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from tests.process.console_page import started
from tests.support import harness
from tests.support.waiting import eventually

pytestmark = pytest.mark.process


async def test_late_schedule_among_many_is_exported_found_and_paused(make_cluster):
    """There are more of them than the metrics have room for. What is not there gives exit code 3."""
    _, node = await started(make_cluster, nodes=1)

    async def run(*arguments, code=0):
        done = await asyncio.to_thread(harness.kvorum, "schedules", *arguments, "--url", f"kvorum://{node.endpoint}")
        assert done.returncode == code, done.stderr
        return done.stdout

    async def exported(*, late):
        page = (await asyncio.to_thread(node.http, "/metrics"))[1]
        times = re.findall(r'(?m)^kvorum_schedule_next_run_timestamp_seconds{.*schedule="(.*?)".*} (.*)', page)
        return [(name, float(at) < time.time() - 180) for name, at in times] == [("*", late)]

    async def fill(tr):
        for number in range(250):
            await app.aset_schedule(f"report/{number}", app.named("report"), every=100 * 86_400, tr=tr)

    async with kvorum.connect_async(f"kvorum://{node.endpoint}?timeout=60") as db:
        app = kvorum.Tasks(db)
        await db.run(fill)
        with patch.object(job_clock, "wall", lambda: time.time() - 1000):
            await app.aset_schedule("stuck", app.named("report"), every=60)
        await eventually(lambda: exported(late=True), "one series, which is late", pause=0.1)
        assert [each["name"] for each in json.loads(await run("list", "--late", "--output", "json"))] == ["stuck"]
        await run("pause", "stuck")
        await eventually(lambda: exported(late=False), "the paused one is not late", pause=0.1)
        assert await run("list", "s") == "stuck\tstored\treport\tdefault\tevery 60 s\tpaused\n"
        assert (await app.job((await run("run", "stuck")).strip()).ainfo()).state == "waiting"
        await run("resume", "stuck")
        assert not (await app.alist_schedules("s"))[0].paused
        await run("delete", "stuck")
        await run("pause", "stuck", code=3)
