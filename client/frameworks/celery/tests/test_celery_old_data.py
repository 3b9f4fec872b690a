"""Today's Celery goes on with the `file:` database in which a release's worker and caller were killed."""

import json

import pytest
from kombu import Connection, Exchange, Queue

import kvorum
from kvorum.testing import wait_for
from kvorum_client._sharing.databases import _databases
from tests.releases.old_data import keeping_ttls
from tests.releases.released import since

TASKS = """
@app.task(name="add")
def noted_add(a, b):
    note(f"add {a} {b}")
    return a + b

@app.task(name="total")
def plain_total(values):
    return sum(values)

@app.task(name="hang")
def hang():
    return "run again"
"""


@pytest.fixture(params=since("0.7.0"), ids=str)
def ids(request, tmp_path, monkeypatch):
    """The ids of the release's tasks, by the names in celery_shop.py. Its TTLs and its worker's lease are in force."""
    for name, value in keeping_ttls(request.param).items():
        monkeypatch.setenv(name, value)
    return request.param.extract("celery", tmp_path)


@pytest.fixture
def url(ids, tmp_path):
    """The test's own process holds the database, so no other process outlives the test."""
    with kvorum.connect(f"file:{tmp_path}/data?timeout=60"):
        yield f"kvorum+file://{tmp_path}/data?timeout=60"
        for each in [each for each in _databases if str(tmp_path) in str(each)]:
            _databases.pop(each).close()


def test_results_are_read_and_unfinished_work_is_finished(ids, url, make_site):
    """The dead worker's messages return. The dead letter stays aside until an operator puts it back."""
    site = make_site(url, TASKS)
    results = {name: site.app.AsyncResult(task_id) for name, task_id in ids.items()}
    assert results["done"].get(60) == 3
    assert isinstance(results["failed"].get(60, propagate=False), TypeError)
    assert site.app.GroupResult.restore(ids["group"], backend=site.app.backend).get(60) == [2, 4]
    assert results["running"].state == "STARTED"

    site.worker("solo", "--queues=celery,later,ranked,poison")

    expected = {"first": 1, "second": 2, "finished chord": 10, "half a chord": 26, "running": "run again"}
    assert {name: results[name].get(60) for name in expected} == expected
    assert [each for each in site.notes("add") if each != "7 8"] == ["1 0", "2 0"]
    with site.app.connection_for_read() as connection:
        far = wait_for(lambda: connection.default_channel.basic_get("far", no_ack=True), "message", site.processes)
    assert (far.headers["id"], far.headers["eta"]) == (ids["far"], "2100-01-01T00:00:00+00:00")
    assert json.loads(far.body)[0] == [0, 0]

    assert results["dead letter"].state == "PENDING"
    retry = ["queue", "retry", "poison", "--all", "--celery", "--url", url.removeprefix("kvorum+")]
    assert site.run("-m", "kvorum", *retry).stdout == "1 put back\n"
    assert results["dead letter"].get(60) == 18


@pytest.mark.parametrize("ids", since("0.8.0"), ids=str, indirect=True)
def test_reply_in_parts_is_whole_and_a_deleted_binding_is_not_restored(url):
    """As during a rollout, a sender still knows the binding that the release has deleted."""
    with Connection(url) as connection:
        channel = connection.default_channel
        replies = Queue("replies", Exchange("replies"), "replies", auto_delete=True, channel=channel)
        replies.declare()
        assert replies.get(no_ack=True).payload == "tea " * 2**20

        channel.exchange_declare("given up")
        channel.state.binding_declare("given up", "given up", "given up", None)
        connection.Producer().publish("late", "given up", exchange="given up")
        assert channel.basic_get("given up") is None
