"""
A user's program with tasks, for releases from 0.4.0 on: python mailer.py STEP [ARGUMENT...].

KVORUM_URL names the database, with CBOR values. `kvorum worker mailer:app` runs the jobs.
"""

# ruff: noqa: T201

import json
import os
import sys
import time
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import kvorum

YEAR_S = 366 * 86_400
STATES = ("waiting", "delayed", "running", "done", "dead", "cancelled")
LARGE = "an argument and a result with keys of their own " * 4000
CBOR = [b"\x00\xff", Decimal("19.90"), UUID(int=4), datetime(2020, 1, 2, 3, 4, 5, 6, UTC), {1: 2**70}]


def tasks_of(source=None):
    """With MAILER_TROUBLE set, `fragile` fails and `export` hangs."""
    app = kvorum.Tasks(source)

    @app.task(name="echo", keep=YEAR_S)
    def echo(value):
        return value

    @app.task(name="fragile", attempts=2, backoff=3600, final=KeyError)
    async def fragile(error):
        if "MAILER_TROUBLE" in os.environ:
            message = "no relay"
            raise {"KeyError": KeyError, "OSError": OSError}[error](message)
        return "sent"

    @app.task(name="export", limit=1)
    def export(number):
        time.sleep(3600 * ("MAILER_TROUBLE" in os.environ))
        return number

    @app.task(name="relay", limit=1)
    def relay(tr, queues):
        """Notes which release ran it, and passes itself on to the next queue."""
        tr.set("relayed by", [*(tr.get("relayed by") or []), kvorum.__version__])
        if queues:
            relay.using(tr=tr, queue=queues[0]).enqueue(queues[1:])

    app.schedule("hourly", echo.using(queue="reports"), every=3600, args=["hourly"])
    app.schedule("nightly", echo.using(queue="reports"), cron="30 2 * * *", args=["nightly"], timezone="Europe/Oslo")
    return app


app = tasks_of()


def contents(app):
    """What can be seen without a change, as JSON values. Jobs are named by their meta data."""
    fields = ["id", "task", "queue", "priority", "state", "attempts", "error_type"]
    fields += ["enqueued_at", "due_at", "started_at", "finished_at"]
    found = {"jobs": {}, "queues": {}}
    for queue in map(app.queue, ("default", "paused")):
        found["queues"][queue.name] = [*queue.stats()]
        for listed in (job for state in STATES for job in queue.jobs(state)):
            job = app.job(listed.id).info()
            values = repr([job.arguments, job.result]).replace(LARGE, "LARGE")
            error = job.error and job.error.splitlines()[-1]
            found["jobs"][job.meta["name"]] = {name: getattr(job, name) for name in fields}
            found["jobs"][job.meta["name"]] |= {"values": values, "error": error}
    return found


def enqueue(name, task, value, **options):
    return app.tasks[task].using(meta={"name": name}, **options).enqueue(value)


def begin():
    """Beside a worker in trouble: jobs that end, fail and hang, and one that waits for the limit."""
    enqueue("large", "echo", LARGE).result(120)
    enqueue("cbor", "echo", CBOR).result(120)
    for job, state in (
        (enqueue("dead", "fragile", "KeyError"), "dead"),
        (enqueue("failed once", "fragile", "OSError"), "delayed"),
        (enqueue("running", "export", 1), "running"),
    ):
        while job.info().state != state:
            time.sleep(0.05)
    enqueue("limited", "export", 2)
    time.sleep(1)  # for the worker to note that it has begun the one, and to pass over the other


def crash():
    """After the death of the worker: jobs that no worker has seen."""
    enqueue("cancelled", "echo", "cancelled").cancel()
    enqueue("keyed", "echo", "keyed", key=("order", 7), priority=3)
    enqueue("large and waiting", "echo", [LARGE, CBOR], priority=-3)
    enqueue("delayed", "echo", "delayed", delay=86_400)
    enqueue("paused", "echo", "paused", queue="paused")
    app.queue("paused").pause()
    show()
    os._exit(0)


def show():
    print(json.dumps(contents(app)), flush=True)


def relay(*queues):
    app.tasks["relay"].using(queue=queues[0]).enqueue(queues[1:])


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
