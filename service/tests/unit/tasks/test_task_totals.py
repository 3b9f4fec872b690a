"""What is known of each task, and the errors of earlier attempts."""

from __future__ import annotations

import json
from functools import partial

import pytest

import kvorum
from kvorum_client.tasks._stored import purging, steps
from kvorum_client.tasks._stored.records import Options, Outcome
from kvorum_client.tasks._stored.store import PAGE, encode
from kvorum_client.tasks.inspection import Inspection


def run(app, step, **arguments):
    db = app.connection.db
    return app.connection.run(db.client.run(partial(step, Inspection(db.space, db.codec), **arguments)))


@pytest.mark.extended
def test_totals_add_up_to_those_of_the_queue_and_end_with_it(kvorum_tasks, monkeypatch):
    """A name may be longer than a key, and a queue may have more totals than one commit deletes."""
    monkeypatch.setattr(purging, "FORGOTTEN", 7)
    app, names = kvorum.Tasks("memory:"), ["x" * 20_000, *map(str, range(70))]
    for name in names:
        task = app.task(name=name, attempts=2)(lambda number: 1 / number)
        task.enqueue(0), task.enqueue(1), task.enqueue(2).cancel()
    app.queue("other").pause()
    kvorum_tasks.run(app)
    found, stats = run(app, Inspection.totals, queue="default"), app.queue().stats()
    assert [(each["done"], each["cancelled"], each["failures"]) for each in found.values()] == [(1, 1, 2)] * 71
    assert (stats.done, stats.cancelled, stats.failures) == (71, 71, 142)
    assert run(app, Inspection.queues) == ["default", "other"]
    first, rest = run(app, Inspection.count, queue="default", state="dead", limit=70)
    second, end = run(app, Inspection.count, queue="default", state="dead", after=rest, limit=1)
    assert (first + second, end) == (dict.fromkeys(found, 1), None)

    app.queue().purge("dead")
    assert run(app, Inspection.totals, queue="default") == found
    app.queue().delete()
    assert (run(app, Inspection.totals, queue="default"), run(app, Inspection.queues)) == ({}, ["other"])


def test_job_keeps_its_first_error_and_the_latest_four(kvorum_tasks):
    """Also after a retry by hand, and when it is done."""
    app, calls = kvorum.Tasks("memory:"), iter(range(1, 10))

    @app.task(attempts=4)
    def flaky():
        if (call := next(calls)) < 8:
            raise ValueError(call)

    job = flaky.enqueue()
    assert (job.info().errors, job.info().run_s) == ([], None)
    kvorum_tasks.run(app)
    job.retry()
    kvorum_tasks.run(app)
    info = job.info()
    assert [(each.number, each.error.splitlines()[-1]) for each in info.errors] == [
        (number, f"ValueError: {number}") for number in (1, 4, 5, 6, 7)
    ]
    assert (info.state, info.errors[-1].error) == ("done", info.error)
    assert all(info.enqueued_at <= each.at <= info.finished_at for each in info.errors)


def test_failure_that_an_older_worker_stored_has_no_time_of_another(kvorum_tasks):
    """Such a worker writes `error` and `failures`, and keeps the other fields."""
    app = kvorum.Tasks("memory:")
    job = app.task(name="fail", attempts=1)(lambda: 1 / 0).enqueue()
    kvorum_tasks.run(app)
    key = ("kvorum.tasks", "job", job.id)
    app.db.set(key, app.db.get(key) | {"error": "older", "failures": 2})
    job.retry()
    kvorum_tasks.run(app)
    assert [(each.number, each.at is None) for each in job.info().errors] == [(2, True), (3, False)]


@pytest.mark.parametrize("character", ["x", "😀"])
async def test_page_of_jobs_with_the_longest_errors_fits_into_one_commit(character):
    """A waiting job is stored twice."""
    async with kvorum.connect_async("memory:") as db:
        app = kvorum.Tasks(db)
        job = await app.task(name="fail")(lambda _: None).using(meta={"a": "x" * 900}).aenqueue("x" * 900)
        store, outcome = app.store, Outcome("failed", error=character * 9000, after=0)
        record = await db.client.run(partial(store.record, job_id=job.id))
        async with db.client.transaction() as tr:
            for _ in range(9):
                record = steps.claimed(json.loads(encode(record)), Options(attempts=99), "worker", 1)
                record = steps.ended(store, tr, record, outcome)
            store.move(tr, [(None, record | {"id": str(number)}) for number in range(PAGE)])
        assert len((await app.job("0").ainfo()).errors) == 5
        assert len(encode(record)) < 14_000
