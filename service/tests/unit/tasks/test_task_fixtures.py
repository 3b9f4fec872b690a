"""The pytest fixtures take the values that the program's URL takes."""

import uuid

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
