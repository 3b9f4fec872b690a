"""Format 1, as docs/internals/formats/celery.md describes it. Every later release must read these bytes."""

import json
import time

import pytest
from celery.app.task import Context

import kvorum
from kvorum.testing import wait_for
from tests.support.stored_celery import stamp

ENVELOPE = (
    b'{"body": null, "content-encoding": "binary", "content-type": "application/data", "headers": {"task": "jobs.add"},'
    b' "properties": {"correlation_id": "t", "delivery_mode": 2,'
    b' "delivery_info": {"exchange": "shop", "routing_key": "a.b"}, "priority": 3}}\n'
)
CALLBACK = b'[null, "application/json", "utf-8"]\n{"task": "jobs.total", "args": [], "kwargs": {}, "options": {}}'
CHORD = ("chord", "chord-unlock-g")


def counter(number):
    return number.to_bytes(8, "little")


@pytest.fixture
def db(url):
    with kvorum.connect(f"{url}&values=bytes") as whole:
        yield whole / "kvorum.celery"


def test_broker_writes_format_1(site, db):
    """A binding, a waiting message, and the same message while it is held."""
    with site.app.connection_for_write() as connection:
        channel, began = connection.default_channel, time.time()
        channel.exchange_declare("shop", "topic")
        channel.queue_declare("q")
        channel.queue_bind("q", "shop", "a.b")
        options = {"content_type": "application/data", "headers": {"task": "jobs.add"}, "correlation_id": "t"}
        connection.Producer().publish(b"\xff\n", "a.b", exchange="shop", priority=3, **options)

        ((place, entry),) = db.items(("queue", "q", 1))
        body, at, *_ = json.loads(entry)
        assert place[:4] == ("queue", "q", 1, 3)
        assert began - 1 <= at <= time.time() + 1
        assert entry == b'["%s",%r,%d,null,0.0,"jobs.add","t",0,false,""]' % (body.encode(), at, len(ENVELOPE) + 2)
        assert dict(db.items()) == {
            "format": b"1",
            ("binding", "shop", "a.b", "q"): rb'["^a\\.b$", null]',
            ("body", body): ENVELOPE + b"\xff\n",
            ("count", "q", "held"): counter(0),
            ("count", "q", "waiting"): counter(1),
            ("queue", "q"): b"",
            place: entry,
        }

        assert channel.basic_get("q")
        ((held, same),) = db.items("held")
        assert (held[2:], same) == ((False, "q", 3, place[4]), entry)
        assert dict(db.items("consumer")) == {("consumer", held[1]): b"live", ("consumer", held[1], "alive"): b"[]"}


def test_broker_reads_format_1(site, db, node):
    """A waiting message, and one that a dead consumer holds."""
    entry = b'["%s",1800000000.5,250,null,0.0,"jobs.add","t",0,false,""]'
    db.set_many({"format": b"1", ("count", "q", "waiting"): counter(1), ("count", "q", "held"): counter(1)})
    db.set_many({("queue", "q", 1, 3, stamp(2)): entry % b"a", ("body", "a"): ENVELOPE + b"\xffwaiting"})
    db.set_many({("held", "c", False, "q", 3, stamp(1)): entry % b"b", ("body", "b"): ENVELOPE + b"\xffheld"})
    db.set(("consumer", "c"), b"live")

    with site.app.connection_for_read() as connection:
        found = [
            wait_for(lambda: connection.default_channel.basic_get("q", no_ack=True), "message", node.nodes)
            for _ in "ab"
        ]

    assert {each.body: each.headers.get("redelivered") for each in found} == {b"\xffwaiting": None, b"\xffheld": True}
    assert list(db.keys("body")) == []
    assert [value for _, value in db.items("count")] == [counter(0)] * 2


def finish(site, index, value):
    """End a part of the chord `g`, as a worker does."""
    request = Context(id=f"t{index}", group="g", group_index=index, chord=json.loads(CALLBACK.partition(b"\n")[2]))
    site.app.backend.mark_as_done(request.id, value, request)


HALF_A_CHORD = {
    (*CHORD, "size"): b"2",
    (*CHORD, "count"): counter(2**63 - 1),
    (*CHORD, "callback"): CALLBACK,
    (*CHORD, "part", 0, "t0"): b'{"status": "SUCCESS", "result": 5}',
}
RESULT = (
    b'{"status": "SUCCESS", "result": 5, "traceback": null, "children": [], "date_done": "2030-01-01T00:00:00",'
    b' "group_id": "g", "task_id": "t0"}'
)


def test_back_end_writes_format_1(site, db):
    """A chord of which one part has finished. The fields of a result are Celery's own."""
    site.app.backend.set_chord_size("g", 2)
    finish(site, 0, 5)

    stored = dict(db.items())
    assert stored.pop(("result", "celery-task-meta-t0")).startswith(b'{"status": "SUCCESS", "result": 5, ')
    assert stored == HALF_A_CHORD


def test_back_end_reads_format_1(site, db):
    """The last part sends the callback with the stored result of the first."""
    db.set_many(HALF_A_CHORD | {("result", "celery-task-meta-t0"): RESULT})

    finish(site, 1, 7)

    assert site.app.AsyncResult("t0").get(60) == 5
    with site.app.connection_for_read() as connection:
        message = connection.default_channel.basic_get("celery", no_ack=True)
    assert (message.headers["task"], json.loads(message.body)[0]) == ("jobs.total", [[5, 7]])
    assert list(db.keys("chord")) == []
