"""Tasks in every state, as a release has stored them. Run it to write the file of a new format."""

from __future__ import annotations

import json
from pathlib import Path
from unittest.mock import patch

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client.tasks._stored import steps
from kvorum_client.tasks._stored.store import FORMAT
from kvorum_client.tasks.eager import EagerWorker

FIXTURES = Path(__file__).parents[1] / "fixtures"
LARGE = "x" * 1001


def program(db):
    """The tasks that the stored jobs are for."""
    app = kvorum.Tasks(db)
    echo = app.task(name="echo")(lambda value: value)
    app.task(name="limited", limit=1)(lambda value: value)
    app.schedule("hourly", echo, every=3600, args=["scheduled"])
    return app


def write(db):
    """Returns all keys and values, each byte as one character; the same at each call."""
    app, ids = program(db), (f"{number:028}" for number in range(1, 99))
    echo, limited, store, client = app.tasks["echo"], app.tasks["limited"], app.store, db.db.client

    @app.task(name="broken", attempts=1)
    def broken():
        raise KeyError

    async def claim(tr):
        record = await store.record(tr, running.id)
        store.move(tr, [(record, claimed := steps.claimed(record, limited.options, "worker", 1))])
        tr.set(steps.slot_key(store, claimed), b"true")
        about = {"name": "host:1", "queues": ["default"], "slots": 1, "started_at": job_clock.wall()}
        steps.sign(store, tr, "worker", await client.grant_lease(600), about)
        await app.schedules["hourly"].tick(store, tr)

    with (
        patch.object(job_clock, "wall", lambda: 1_700_000_000.5),
        patch.object(job_clock, "new_id", lambda: next(ids)),
        patch("kvorum_client.tasks.running.describe", lambda _: "KeyError"),
    ):
        echo.enqueue(LARGE)
        broken.enqueue()
        EagerWorker().run(app)
        echo.enqueue("cancelled").cancel()
        running = limited.enqueue("running")
        app.connection.run(client.run(claim))
        echo.using(key=("order", 7), priority=3, meta={"by": "me"}).enqueue(value="waiting")
        echo.using(delay=60).enqueue("delayed")
        echo.using(queue="paused").enqueue("paused")
        app.queue("paused").pause()
    return {key.decode("latin-1"): value.decode("latin-1") for key, value in app.connection.run(client.get_range())}


if __name__ == "__main__":
    with kvorum.connect("memory:") as database, (FIXTURES / f"tasks-{FORMAT}.json").open("x") as file:
        file.write(json.dumps(write(database), indent=0) + "\n")
