"""
A user's program with workflows and stored schedules, for releases from 0.5.0 on: python orders.py STEP.

KVORUM_URL names the database. `kvorum worker orders:app` runs the jobs.
"""

# ruff: noqa: T201

import json
import os
import sys
import time
from contextvars import ContextVar
from datetime import UTC, datetime

import kvorum

YEAR_S = 366 * 86_400
FAR = datetime(2200, 1, 1, tzinfo=UTC)
STATES = ("waiting", "delayed", "running", "done", "dead", "cancelled")
LARGE = "a result with a key of its own " * 100
TROUBLE = "ORDERS_TROUBLE" in os.environ
"""If set, `charge` fails, and `pack` and `poll` hang."""

customer = ContextVar("customer", default=None)


def tasks_of(source=None):
    app = kvorum.Tasks(source)
    app.carry(customer)

    @app.task(name="echo", keep=YEAR_S)
    def echo(value):
        return value

    @app.task(name="pack", keep=YEAR_S)
    def pack(parcels):
        kvorum.report_progress({"packed": 1 if TROUBLE else parcels, "of": parcels})
        time.sleep(3600 * TROUBLE)
        return parcels

    @app.task(name="charge", attempts=3, backoff=0.01, keep=YEAR_S)
    def charge():
        if TROUBLE:
            message = f"refused at attempt {kvorum.current_job().attempts}"
            raise OSError(message)
        return "charged"

    @app.task(name="ship", keep=YEAR_S)
    def ship():
        return [customer.get(), *kvorum.current_job().results]

    @app.task(name="poll", keep=YEAR_S)
    def poll(page):
        if page == 1:
            poll.using(key="feed", meta={"name": "successor"}).enqueue(2)
        time.sleep(3600 * TROUBLE)
        return page

    @app.on_failure(name="alert")
    def alert(tr, job):
        tr.add(("alerts", job.meta["name"]))

    app.schedule("declared", echo.using(queue="reports"), every=86_400, args=["declared"])
    return app


app = tasks_of()


def contents(app):
    """What can be seen without a change, as JSON values. It has the jobs that are named by their meta data."""
    fields = ["id", "task", "state", "attempts", "after", "context", "progress", "error_message", "errors"]
    fields += ["due_at", "expires_at", "run_s", "result"]
    jobs = [app.job(job.id).info() for state in STATES for job in app.queue().jobs(state)]
    found = {
        "jobs": {job.meta["name"]: {name: getattr(job, name) for name in fields} for job in jobs if job.meta},
        "schedules": {each.name: each[:9] for each in app.list_schedules()},
        "alerts": alerts(app),
    }
    return json.loads(json.dumps(found).replace(LARGE, "LARGE"))


def alerts(app):
    return {name: count for (_, name), count in app.db.items("alerts")}


def named(name, task, **options):
    return app.tasks[task].using(meta={"name": name}, **options)


def wait_until(condition):
    while not condition():
        time.sleep(0.05)


def begin():
    """Beside a worker in trouble: followers of jobs that end, fail and hang, and schedules that have fired."""
    customer.set("ana")
    parts = [named("small", "echo").enqueue(1), named("large", "echo").enqueue(LARGE)]
    parts.append(named("packing", "pack").enqueue(3))
    named("follower", "ship", after=parts).enqueue()
    charge = named("dead", "charge").enqueue()
    named("follower of the dead", "ship", after=[charge]).enqueue()
    named("abandoned", "pack").enqueue(5)
    named("polling", "poll", key="feed").enqueue(1)

    echo = app.tasks["echo"].using(queue="reports")
    app.set_schedule("stored", echo, cron="30 2 * * *", timezone="Europe/Oslo", args=["stored"])
    app.set_schedule("skipped", echo.using(delay=86_400), every=1, args=["skipped"])
    app.set_schedule("paused", echo, every=3600, args=["paused"])
    app.pause_schedule("paused")
    app.set_schedule("deleted", app.tasks["echo"], every=1, args=["deleted"])

    wait_until(lambda: len(alerts(app)) == 2 and "successor" in contents(app)["jobs"])
    wait_until(lambda: sum(bool(job["progress"]) for job in contents(app)["jobs"].values()) == 2)
    time.sleep(5)  # for the schedules to fire and to be skipped, and for a review of the follower


def crash():
    """After the death of the worker: changes that no worker has seen."""
    app.job(contents(app)["jobs"]["abandoned"]["id"]).cancel()
    named("expired", "echo", expires=86_400).enqueue("too late")
    with kvorum.connect() as other:  # another connection is probed
        other.run(lambda tr: named("in time", "echo", expires=FAR, tr=tr).enqueue("in time"))
    doomed = named("cancelled", "echo").enqueue(0)
    named("follower of the cancelled", "ship", after=[doomed]).enqueue()
    doomed.cancel()
    late = named("cancelled too late", "echo", expires=0.001).enqueue(0)
    time.sleep(0.01)
    kvorum.Tasks(app.db.with_codec("bytes")).job(late.id).cancel()  # as the command does: the hook's job has `json`
    app.delete_schedule("deleted")
    app.pause_schedule("declared")
    print(json.dumps(contents(app)), flush=True)
    os._exit(0)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
