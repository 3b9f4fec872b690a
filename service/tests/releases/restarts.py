"""
A user's program whose jobs start again, for releases from 0.6.0 on: python restarts.py STEP.

KVORUM_URL names the database. `kvorum worker restarts:app` runs the jobs.
"""

# ruff: noqa: T201

import json
import os
import sys
import time
from datetime import UTC, datetime

import kvorum

YEAR_S = 366 * 86_400
STATES = ("waiting", "delayed", "running", "done", "dead", "cancelled")
TROUBLE = "RESTARTS_TROUBLE" in os.environ
"""If set, `settle` fails."""


def tasks_of(source=None):
    app = kvorum.Tasks(source)
    app.task(name="echo", keep=YEAR_S)(lambda value: value)
    app.task(name="hang", attempts=1)(lambda: time.sleep(3600))

    @app.task(name="settle", attempts=1, keep=YEAR_S)
    def settle(tr):
        """Its first transaction conflicts."""
        if tr.get("balance") is None:
            app.db.set("balance", 1)
        elif TROUBLE:
            raise OSError
        return kvorum.current_job().starts

    return app


app = tasks_of()


def stored(app):
    return (app.db / "kvorum.tasks").with_codec("bytes")


def places(app):
    """The crew and the worker of each place on the roster for chores."""
    return [[crew, worker] for _, crew, roster, _, worker in stored(app).keys("place") if roster == "chores"]


def expired(app):
    return int.from_bytes(stored(app).get(("count", "default", "expired"), b""), "little")


def contents(app):
    """What can be seen without a change, as JSON values."""
    fields = ["id", "state", "attempts", "starts", "interruptions"]
    jobs = [app.job(job.id).info().to_dict() for state in STATES for job in app.queue().jobs(state)]
    return {
        "jobs": {job["meta"]["name"]: {name: job[name] for name in fields} for job in jobs},
        "places": places(app),
        "expired": expired(app),
        "gaps": json.loads(stored(app).get(("stored", "hourly")))["gaps"],
    }


def named(name, task, **options):
    return app.tasks[task].using(meta={"name": name}, **options)


def begin():
    """Beside a worker in trouble: a job is interrupted and dies, and another expires."""
    job = named("retried", "settle").enqueue()
    named("expired", "echo", expires=datetime(2020, 1, 1, tzinfo=UTC)).enqueue("too late")
    while not (job.info().state == "dead" and expired(app) and places(app)):
        time.sleep(0.05)


def crash():
    """After the death of the worker: changes that no worker has seen."""
    (dead,) = app.queue().jobs("dead")
    app.job(dead.id).retry()
    named("expiring", "echo", expires=86_400).enqueue("too late")
    named("with a timeout", "hang", timeout=0.1).enqueue()
    app.set_schedule("hourly", app.tasks["echo"], every=3600, args=["hourly"])
    print(json.dumps(contents(app)), flush=True)
    os._exit(0)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
