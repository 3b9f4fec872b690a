"""What belongs to one process says what to pass to another process instead."""

from __future__ import annotations

import copy
import pickle

import pytest

import kvorum
from kvorum_client import KvorumClient

URL = "kvorum://127.0.0.1:1/shop"
FORMER_ERRORS = (TypeError, AttributeError, pickle.PicklingError)


def refusal(thing):
    """The text of the error, as another process would get it."""
    with pytest.raises(TypeError) as raised:
        pickle.dumps(thing)
    assert all(isinstance(raised.value, kind) for kind in FORMER_ERRORS)
    return str(pickle.loads(pickle.dumps(raised.value)))


def double(number):
    return 2 * number


def parts_of(app):
    task = app.task(name="double")(double)
    return [app, task, task.using(delay=1), task.enqueue, app.named("other"), app.job("a"), app.queue()]


@pytest.mark.parametrize("url", [URL, "memory:", "file:{}"])
def test_database_and_what_uses_it_say_to_pass_the_url(url, tmp_path):
    """Their shallow copies are still made."""
    with kvorum.connect(url.format(tmp_path)) as db:
        for thing in (db, db / "user", db.db, db.db.client, db.lock("a"), kvorum.Queue(db, "q")):
            assert "pass the URL, and connect in that process" in refusal(thing)
        assert copy.copy(db).db is db.db


def test_watch_lease_and_transaction_say_to_pass_the_url():
    """Each reaches the client in another way."""
    with kvorum.connect("memory:") as db, db.watch("k") as changes, db.lease(60) as lease:
        assert all("pass the URL" in text for text in (refusal(changes), refusal(lease), db.run(refusal)))


@pytest.mark.parametrize("is_used", [False, True])
def test_tasks_and_handles_say_to_pass_a_name_or_an_id(is_used):
    """Before and after the app has opened its database."""
    with kvorum.connect("memory:") as db:
        app = kvorum.Tasks(db if is_used else URL)
        parts = parts_of(app)
        if is_used:
            parts.append(app.tasks["double"].enqueue(1))

        assert all("task.name to app.named, job.id to app.job" in refusal(each) for each in parts)


def test_what_has_no_connection_yet_can_be_copied_deeply():
    """Frameworks do that to their settings."""
    for thing in (*parts_of(kvorum.Tasks(URL)), kvorum.connect_async(URL), KvorumClient(["127.0.0.1:1"])):
        assert type(copy.deepcopy(thing)) is type(thing)
