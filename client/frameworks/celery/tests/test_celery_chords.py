"""Chords. Most tests report the ends of parts as a worker would, and look at what the broker has got."""

import contextlib
import itertools
import secrets
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery import Celery, chord, group, states
from celery.app.task import Context
from celery.exceptions import ChordError
from kombu.exceptions import OperationalError

from kvorum_client.celery import _backend, _chords
from kvorum_client.celery._urls import database


def part():
    """Workers know the task of a chord's parts."""


class Stage:
    """An application without workers, and one chord of it at a time."""

    def __init__(self, url, **settings):
        self.app, self.db = Celery("chords", set_as_current=False), database(url)
        self.app.conf.update({"broker_url": url, "result_backend": url} | settings)
        self.backend = self.app.backend
        self.app.task(name="part", shared=False)(part)
        self.begin()

    def begin(self, size=None, callback=None):
        self.group, self.queue = secrets.token_hex(4), secrets.token_hex(4)
        self.callback = (callback or self.app.signature("callback")).set(queue=self.queue)
        self.result = self.callback.freeze()
        if size is not None:
            self.backend.set_chord_size(self.group, size)

    def request(self, n, **more):
        fields = {"id": f"{self.group}-{n}", "group": self.group, "group_index": n, "chord": self.callback}
        return Context({"task": "part", **fields, **more})

    def done(self, n, value=None, **more):
        request = self.request(n, **more)
        self.backend.mark_as_done(request.id, n if value is None else value, request)

    def take_over(self):
        """What a worker's sweeper does."""
        for *_, name in self.db.keys(("chord", "due")):
            _chords.Chord(self.backend, self.db, name).fire()

    def sent(self):
        """Takes the callback's messages, and gives their arguments."""
        found = []
        with self.app.connection_for_read() as connection:
            queue = self.app.amqp.queues[self.queue](connection.default_channel)
            queue.declare()
            while message := queue.get(no_ack=True, accept=["application/json", "application/x-python-serialize"]):
                found.append(message.payload[0])
        return found


@pytest.fixture
def stage(url):
    return Stage(url)


def test_each_part_counts_once(stage):
    """Repeated parts, retries and a state that a task sets itself don't count. Nor does a repeated size."""
    stage.begin(3)
    for n in (2, 0, 2, 0):
        stage.done(n)
    stage.backend.set_chord_size(stage.group, 3)
    request = stage.request(1)
    stage.backend.mark_as_retry(request.id, KeyError(), request=request)
    stage.backend.store_result(request.id, None, states.REVOKED, request=request)
    assert stage.sent() == []
    stage.done(1)
    assert stage.db.count("chord") == 0
    for n in range(3):
        stage.done(n)
    assert stage.sent() == [[[0, 1, 2]]]


def test_the_size_may_come_last(url):
    """The stored callback has an argument that only the second serializer can write."""
    stage = Stage(url, accept_content=["json", "pickle"])
    stage.begin(callback=stage.app.signature("callback", [{7}], serializer="pickle"))
    stage.done(0)
    stage.done(1)
    stage.backend.set_chord_size(stage.group, 2)
    assert stage.sent() == [([0, 1], {7})]


def test_a_chord_outlasts_its_results(url):
    """It keeps the values itself, also those that are ignored."""
    stage = Stage(url, result_expires=0.1)
    stage.begin(2)
    stage.done(0)
    assert min(map(stage.db.ttl, stage.db.keys("chord"))) > 29 * 86_400
    stage.backend.forget(stage.request(0).id)
    stage.done(1, ignore_result=True)
    assert stage.sent() == [[[0, 1]]]


def test_parts_that_end_together_fire_once(stage):
    """In sixteen threads."""
    stage.begin(100)
    with ThreadPoolExecutor(16) as pool:
        [*pool.map(stage.done, range(100))]
    assert stage.sent() == [[[*range(100)]]]
    assert stage.db.count("chord") == 0


@pytest.mark.parametrize("immutable", [True, False])
def test_results_may_exceed_a_transaction_but_not_a_message(stage, immutable):
    """A callback that takes no results is sent. The other one fails."""
    stage.begin(4, stage.app.signature("callback", immutable=immutable))
    for n in range(4):
        stage.done(n, "x" * 3_000_000, ignore_result=True)
    assert stage.sent() == ([[]] if immutable else [])
    assert ("TooLargeError" in str(stage.result.result)) != immutable
    assert stage.db.count("chord") == 0


@pytest.mark.parametrize("how", ["failure", "revoked"])
def test_a_part_that_fails_fails_the_callback(stage, how):
    """As on Redis, when the other parts have ended."""
    stage.begin(2)
    request = stage.request(0)
    getattr(stage.backend, f"mark_as_{how}")(request.id, KeyError("no") if how == "failure" else "no", request=request)
    assert stage.result.state == states.PENDING
    stage.done(1)
    with pytest.raises(ChordError, match=f"Dependency {request.id} raised .*no"):
        stage.result.get(60)
    assert (stage.sent(), stage.db.count("chord")) == ([], 0)


class Crash(BaseException):
    pass


def crashes(work, step):
    """Whether `work` got as far as the step, which is a line of the back end. It ends there."""
    lines = set()

    def trace(frame, event, _):
        if frame.f_code.co_filename not in {_chords.__file__, _backend.__file__}:
            return None
        if event == "line" and frame.f_code.co_name in {"_write", "count", "on_chord_part_return", "fire", "_send"}:
            lines.add((frame.f_code, frame.f_lineno))
            if len(lines) > step:
                raise Crash
        return trace

    before, token = sys.gettrace(), _chords.once.set(None)
    sys.settrace(trace)
    try:
        with contextlib.suppress(Crash):
            work()
            return False
        return True
    finally:
        sys.settrace(before)
        _chords.once.reset(token)


@pytest.mark.parametrize("broker", ["kvorum", "another database", "memory://"])
def test_the_callback_survives_a_crash_at_every_step(url, broker):
    """A part is run again only if it has no result. Only a broker of another make may get the callback twice."""
    brokers = {"kvorum": url, "another database": url.replace("?", "-other?")}
    stage, counts = Stage(url, broker_url=brokers.get(broker, broker)), set()
    for step in itertools.count():
        stage.begin(1)
        if not crashes(lambda: stage.done(0), step):
            break
        if stage.backend.get_state(stage.request(0).id) == states.PENDING:
            stage.done(0)
        stage.take_over()
        counts.add(len(stage.sent()))
        assert stage.db.count("chord") == 0
    assert step > 15
    assert counts == ({1} if broker in brokers else {1, 2})


def test_the_failure_of_a_chord_survives_a_crash_at_every_step(stage):
    """The part is reported again only if it has no state."""
    for step in itertools.count():
        stage.begin(1)

        def fail():
            stage.backend.mark_as_failure(stage.request(0).id, KeyError(), request=stage.request(0))

        if not crashes(fail, step):
            break
        if stage.backend.get_state(stage.request(0).id) == states.PENDING:
            fail()
        stage.take_over()
        assert isinstance(stage.result.result, ChordError)
    assert step > 15


def test_a_callback_waits_for_its_broker_but_does_not_kill_every_worker(stage, monkeypatch):
    """Tries in an outage don't count as deaths."""

    def send_task(*_, **__):
        raise problem

    monkeypatch.setattr(stage.app, "send_task", send_task)
    problem = OperationalError()
    stage.begin(1)
    stage.done(0)
    for _ in range(_chords.DEATHS_MAX + 1):
        stage.take_over()
    problem = Crash()
    for _ in range(_chords.DEATHS_MAX):
        with pytest.raises(Crash):
            stage.take_over()
    assert stage.result.state == states.PENDING
    stage.take_over()
    assert "workers have died" in str(stage.result.result)


def test_a_sender_that_has_stalled_sends_nothing(url, monkeypatch):
    """Another has deleted the chord meanwhile, so the results are incomplete. This broker would not drop them."""
    stage, values = Stage(url, broker_url="memory://"), _chords.Chord._values
    monkeypatch.setattr(_chords.Chord, "_values", lambda self: stage.db.clear("chord") or values(self))
    stage.begin(1)
    stage.done(0)
    assert stage.sent() == []


def test_another_application_leaves_a_chord_alone(url, stage):
    """It would send the callback by its own routes, to its own broker."""
    stage.done(0, task="unknown here")
    stage.backend.set_chord_size(stage.group, 1)
    assert (stage.sent(), stage.db.count(("chord", "due"))) == ([], 1)


CANVASES = """
from celery import group

@app.task(bind=True)
def replaced(self, n):
    return self.replace(group(add.s(n, 1), add.s(1, n)))

@app.task(bind=True)
def adds(self, n):
    self.add_to_chord(add.s(n, 1))
    return n

@app.task(bind=True)
def retried(self, n):
    if not self.request.retries:
        raise self.retry(countdown=0)
    return n

@app.task
def fails():
    raise KeyError("part")
"""


def test_canvases_on_a_worker(url, make_site):
    """Replaced, added, retried and nested parts. A failed chord raises its part's exception, as on Redis."""
    site = make_site(url, CANVASES)
    site.worker("threads")
    task = site.task

    def joined(*parts):
        return chord(parts, task("mark"), app=site.app).delay().get(60)

    assert joined(task("replaced", 1), task("retried", 3)) == [[2, 2], 3]
    assert sorted(joined(task("adds", 1), task("add", 3, 0))) == [1, 2, 3]
    inner = chord([task("add", 1, 0)], group(task("total"), task("mark"), app=site.app), app=site.app)
    assert joined(task("add", 0, 0), inner) == [0, [1, [1]]]
    with pytest.raises(KeyError, match="part"):
        joined(task("add", 1, 2), task("fails"))


DIES = """
import functools
from kvorum_client.celery import _chords

_chords.SWEEP_S = 0.1
if os.environ.get("DIES"):
    _chords.Database.lock = functools.partialmethod(_chords.Database.lock, ttl=2)

@signals.before_task_publish.connect
def die(**_):
    if os.environ.get("DIES"):
        os.kill(os.getpid(), 9)
"""


def test_another_worker_sends_the_callback_of_a_killed_one(url, make_site):
    """The parts are acknowledged early. The dead worker's lock has to run out."""
    site = make_site(url, DIES)
    doomed = site.worker(environment={"DIES": "yes"})
    result = chord([site.task("mark", "a"), site.task("mark", "b")], site.task("mark"), app=site.app).delay()
    assert doomed.wait(60) == -9
    site.worker()
    assert result.get(60) == ["a", "b"]
    assert site.notes("begin").count("['a', 'b']") == 1
