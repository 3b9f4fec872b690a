"""``kvorum purge-results``, on results that Celery has written."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest
from celery import Celery
from celery.app.task import Context
from typer.testing import CliRunner

from kvorum.cli.commands import app as command
from kvorum_client.celery import old_results


def purge(url, *arguments, code=0):
    done = CliRunner().invoke(command, ["purge-results", "--url", url, "-o", "json", *arguments])
    assert done.exit_code == code, done.output
    return done.output if code else json.loads(done.stdout)


def backend(url, **settings):
    app = Celery("shop", backend=url, set_as_current=False)
    app.conf.update(result_accept_content=["json", "pickle"], **settings)
    return app.backend


@pytest.mark.parametrize(
    "settings",
    [{}, {"result_serializer": "pickle"}, {"result_compression": "gzip"}, {"result_compression": "bzip2"}],
    ids=str,
)
def test_only_old_results_of_ended_tasks_go(url, settings, monkeypatch):
    """A date in a task's own value does not make its result old."""
    monkeypatch.setattr(old_results, "PAGE", 2)
    results, now = backend(url, **settings), time.time()
    for name in ("a", "b", "c"):
        results.mark_as_done(name, name)
    results.store_result("running", None, "STARTED")
    later = datetime.fromtimestamp(now, UTC) + timedelta(hours=3)
    meta = results._get_result_meta({"date_done": "2001-01-01T00:00:00"}, "SUCCESS", None, None)
    results.set(results.get_key_for_task("new"), results.encode(meta | {"date_done": later.isoformat()}))

    assert purge(url, "--older-than", "1w") == {"deleted": 0, "newer": 4, "undated": 1}
    with monkeypatch.context() as moved:
        moved.setattr("kvorum.cli.purge_results.wall", later.timestamp)
        assert purge(url, "--older-than", "2h") == {"deleted": 3, "newer": 1, "undated": 1}

    states = [results.get_task_meta(name, cache=False)["status"] for name in ("a", "running", "new")]
    assert states == ["PENDING", "STARTED", "SUCCESS"]
    assert purge(url, "--all")["deleted"] == 2
    assert results.get_task_meta("new", cache=False)["status"] == "PENDING"


@pytest.mark.parametrize("age", ["--all", "--older-than=0s"])
def test_a_global_keyprefix_keeps_the_results_of_the_others(url, age):
    """Also those of a longer prefix that begins with it."""
    left = {
        prefix: backend(url, result_backend_transport_options={"global_keyprefix": prefix})
        for prefix in ("eu", "", "us:", "eu_west")
    }
    for results in left.values():
        results.mark_as_done("a", 1)

    for prefix in [*left]:
        assert purge(url, age, *(["--global-keyprefix", prefix] if prefix else []))["deleted"] == 1
        assert left.pop(prefix).get_task_meta("a", cache=False)["status"] == "PENDING"


def test_results_of_all_prefixes_go_only_on_request(url):
    """Another application may keep its results at the same URL."""
    for prefix in ("eu", "us"):
        backend(url, result_backend_transport_options={"global_keyprefix": prefix}).mark_as_done("a", 1)

    assert purge(url, "--all")["deleted"] == 0
    assert purge(url, "--all", "--all-prefixes")["deleted"] == 2


@pytest.mark.parametrize("age", ["--all", "--older-than=0s"])
def test_a_global_keyprefix_finds_the_names_of_each_celery(url, age):
    """After an upgrade of Celery, a store has both."""
    results = backend(url)
    done = results.encode(results._get_result_meta(1, "SUCCESS", None, None))
    for name in ("us:_celery-task-meta-old", "us:celery-task-meta-new"):
        results.set(name, done)

    assert purge(url, age, "--global-keyprefix", "us:")["deleted"] == 2


@pytest.mark.parametrize(
    "arguments", [(), ("--all", "--older-than", "1h"), ("--older-than", "5"), ("--older-than=-1h",)]
)
def test_an_unclear_age_deletes_nothing(url, arguments):
    """A number without a unit could mean seconds or days."""
    results = backend(url)
    results.mark_as_done("a", 1)

    assert "--older-than" in purge(url, *arguments, code=2)
    assert results.get_task_meta("a")["status"] == "SUCCESS"


def test_unread_results_of_rpc_go_and_the_callers_queue_still_works(url):
    """The task that waits in the broker stays."""
    with Celery("shop", broker=url, backend="rpc://", set_as_current=False) as app:
        call = app.send_task("shop.add")
        request = Context(reply_to=app.backend.oid, correlation_id=call.id)
        app.backend.store_result(call.id, "purged", "SUCCESS", request=request)

        assert purge(url, "--older-than", "1h") == {"deleted": 0, "newer": 1, "undated": 0}
        assert purge(url, "--all")["deleted"] == 1

        assert call.state == "PENDING"
        app.backend.store_result(call.id, "later", "SUCCESS", request=request)
        assert call.result == "later"
        assert app.control.purge() == 1
