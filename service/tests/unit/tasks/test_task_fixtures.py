"""The pytest fixtures share one store, take the values of the program's URL, and give each job its own context."""

import uuid
from contextvars import ContextVar

import pytest

import kvorum

CBOR = "kvorum://nowhere.invalid/shop?values=cbor"


@pytest.mark.parametrize("url", [CBOR, None])
def test_the_codec_is_that_of_the_url_or_of_the_variable(kvorum_tasks, kvorum_backends, monkeypatch, url):
    """For arguments, results and the program's own keys."""
    monkeypatch.setenv("KVORUM_URL", "memory:" if url else CBOR)
    app, order = kvorum.Tasks(url), uuid.uuid4()
    app.task(name="ship")(lambda tr, order: tr.set("order", order) or order.bytes).enqueue(order)
    assert [job.result for job in kvorum_tasks.run(app)] == [order.bytes]
    assert kvorum_backends(url).get("order") == order


def test_without_a_url_values_are_json(kvorum_backends, monkeypatch):
    """A program's tests need no KVORUM_URL."""
    monkeypatch.delenv("KVORUM_URL", raising=False)
    with pytest.raises(TypeError, match="values=cbor"):
        kvorum_backends(None).set("order", uuid.uuid4())


def test_a_declared_schedule_can_be_run_without_a_worker(kvorum_tasks):
    """With its arguments, and without overlap."""
    app = kvorum.Tasks(CBOR)
    app.schedule("nightly", app.task(name="double")(lambda number: 2 * number), every=86_400, args=[21])
    assert app.run_schedule("nightly").id == app.run_schedule("nightly").id
    assert [job.result for job in kvorum_tasks.run(app)] == [42]
    with pytest.raises(kvorum.ScheduleNotFoundError):
        app.run_schedule("weekly")


async def test_transactions_of_both_databases_enqueue_for_any_url(kvorum_db, kvorum_async_db, kvorum_tasks):
    """The keys of two URLs stay apart."""
    app, other = kvorum.Tasks(CBOR), kvorum.Tasks("kvorum://nowhere.invalid/other")
    count = app.task(name="count")(lambda: app.db.increment("count"))

    await kvorum_async_db.run(lambda tr: count.using(tr=tr).aenqueue())
    kvorum_db.run(lambda tr: count.using(tr=tr).enqueue())

    assert [job.result for job in await kvorum_tasks.arun(app)] == [1, 2]
    assert other.db.count() == 0


async def test_both_databases_have_the_same_keys(kvorum_db, kvorum_async_db):
    """Also without the other fixtures."""
    assert (kvorum_db.increment("count"), await kvorum_async_db.increment("count")) == (1, 2)


@pytest.mark.parametrize("kind", ["blocking", "async"])
@pytest.mark.parametrize("call", ["run", "arun"])
async def test_context_variables_pass_neither_into_a_job_nor_out_of_it(kvorum_tasks, call, kind):
    """Those of a start hook reach each job, as in a worker."""
    app, tenant, pool = kvorum.Tasks(CBOR), ContextVar("tenant", default="nobody"), ContextVar("pool")
    app.on_process_start(lambda: pool.set("open"))

    def look():
        seen = [tenant.get(), pool.get()]
        tenant.set("of a job")
        return seen

    async def alook():
        return look()

    task = app.task(name="look")(look if kind == "blocking" else alook)
    tenant.set("of the test")
    task.enqueue(), task.enqueue()

    jobs = kvorum_tasks.run(app) if call == "run" else await kvorum_tasks.arun(app)

    assert [job.result for job in jobs] == [["nobody", "open"]] * 2
    assert tenant.get() == "of the test"
