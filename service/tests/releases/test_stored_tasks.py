"""The stored format of tasks is pinned."""

from __future__ import annotations

import asyncio
import json

from kvorum_client.tasks._attempt.running import run_job
from kvorum_client.tasks._parent.engine import Engine
from kvorum_client.toolkit import Bridge
from tests.releases import stored_tasks

PINNED = json.loads((stored_tasks.FIXTURES / "tasks-1.json").read_text())


class Threads:
    slots = 2

    def __init__(self, app):
        self.app = app

    async def run(self, claim):
        return await asyncio.to_thread(run_job, self.app, claim)


def work(app, handles):
    """Run a worker until these jobs have their results."""
    bridge = Bridge(app.db)

    async def worked():
        engine = Engine(app, bridge.db, Threads(app))
        running = asyncio.create_task(engine.run())
        try:
            return [await job.aresult(60) for job in handles]
        finally:
            engine.stop()
            await running

    return bridge.call(worked())


def without_additions(stored):
    """A value without the fields that came after 0.4.0, whose workers keep them unread."""
    if not stored.startswith('{"'):
        return stored
    added = {"call", "failed", "run_us", "gaps"}
    kept = {name: value for name, value in json.loads(stored).items() if name not in added}
    return json.dumps(kept, separators=(",", ":"))


def test_tasks_are_written_as_they_are_pinned(kvorum_db):
    """A change must stay readable for the workers of the last release, or raise the format."""
    written = stored_tasks.write(kvorum_db)
    totals = "\x02count\x00\x02default\x00\x02task\x00"
    assert {key: without_additions(value) for key, value in written.items() if totals not in key} == PINNED


def test_pinned_tasks_open_whole(kvorum_db):
    """They come without leases and times to live, as from an import."""
    app = stored_tasks.program(kvorum_db)
    for key, value in PINNED.items():
        app.connection.run(kvorum_db.db.client.set(key.encode("latin-1"), value.encode("latin-1")))
    done, dead, cancelled, running, waiting, delayed, paused = (app.job(f"{number:028}") for number in range(1, 8))
    assert app.queue().stats()[:8] == (1, 1, 1, 1, 1, 1, 1, False)
    assert (done.result(), dead.info().error_type) == (stored_tasks.LARGE, "builtins.KeyError")
    assert app.tasks["echo"].using(key=("order", 7)).enqueue("again").id == waiting.id
    assert cancelled.retry()
    assert work(app, [cancelled, running, waiting, delayed]) == ["cancelled", "running", "waiting", "delayed"]
    assert (running.info().attempts, waiting.info().meta, paused.info().state) == (2, {"by": "me"}, "waiting")
