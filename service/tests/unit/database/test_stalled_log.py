"""A log that stalls holds up neither the client's loop nor a queue's worker."""

from __future__ import annotations

import contextvars
import logging
import os
import threading
import time

import pytest

import kvorum
from kvorum_client._base import log_thread
from kvorum_client.database.opening.loop_thread import loop_thread
from kvorum_client.tasks._logging import failures, logs
from kvorum_client.tasks._stored import steps
from tests.support.waiting import PATIENCE_S

log = logging.getLogger("kvorum")
request = contextvars.ContextVar("request", default=None)


class Stalled(logging.Handler):
    def __init__(self):
        super().__init__()
        self.lines, self.records, self.blocked, self.go = [], [], threading.Event(), threading.Event()

    def emit(self, record):
        self.blocked.set()
        self.go.wait(PATIENCE_S)
        self.records.append(record)
        self.lines.append((record.getMessage(), request.get()))

    def resume(self):
        self.go.set()
        assert log_thread.flush()


@pytest.fixture
def stalled(monkeypatch):
    monkeypatch.setattr(log_thread, "FLUSH_S", PATIENCE_S)
    monkeypatch.setattr(log_thread, "PATIENCE_S", 0.01)
    log.addHandler(handler := Stalled())
    yield handler
    handler.resume()
    log.removeHandler(handler)


async def warn(*numbers):
    for number in numbers:
        request.set(number)
        log.warning("line %d", number)


def test_lines_keep_order_and_context_and_the_lost_ones_are_counted(stalled, monkeypatch):
    """A worker's last words are never lost."""
    monkeypatch.setattr(log_thread, "LINES_MAX", 3)
    with log_thread.patient(0):
        log.warning("first")
        assert stalled.blocked.wait(PATIENCE_S)
        loop_thread().call(warn(*range(10)))
        log_thread.say("the end")
    stalled.resume()

    assert stalled.lines == [
        ("first", None),
        *((f"line {number}", number) for number in range(3)),
        ("the log has stalled, and 7 lines were dropped", None),
        ("the end", None),
    ]


def test_lines_and_failures_keep_their_time(stalled):
    """The record of a failure is made only once the error tracker has heard of it."""
    make = logging.getLogRecordFactory()
    job = {"id": "7", "task": "t", "queue": "q", "attempts": 1, "attempts_max": 1}
    try:
        logs.name_jobs()
        with log_thread.patient(0):
            log.warning("first")
            failures.log_failure(job, steps.LAPSED._replace(final=True))
        assert stalled.blocked.wait(PATIENCE_S)
        resumed_at = time.time()
        stalled.resume()
    finally:
        logging.setLogRecordFactory(make)

    assert [(each.kvorum_job, each.created <= resumed_at) for each in stalled.records] == [("-", True), ("7", True)]


def test_line_of_the_loop_is_there_when_the_call_returns(caplog, monkeypatch):
    """Tests of programs count on that. A handler that raises ends no thread."""
    monkeypatch.setattr(log_thread, "PATIENCE_S", PATIENCE_S)
    monkeypatch.setattr("sys.excepthook", lambda *_: None)
    monkeypatch.setattr(log, "filters", [*log.filters, lambda record: 1 / record.args[0]])
    loop_thread().call(warn(0, 1))

    assert caplog.messages == ["line 1"]


def test_worker_of_a_queue_ends_its_jobs(stalled):
    """It logs each failure."""
    with kvorum.connect("memory:") as db:
        queue = kvorum.Queue(db, "q", attempts=1)
        for number in (0, 1, 0, 1):
            queue.put(number)

        assert queue.work(lambda _, job: 1 / job.value, idle=0) == 2
        assert (queue.stats().dead, stalled.lines) == (2, [])


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_forked_child_writes_its_own_lines_and_not_its_parents(stalled):
    """The parent's thread is inside the handler at the fork."""
    loop_thread().call(warn(1, 2))
    assert stalled.blocked.wait(PATIENCE_S)
    if (child := os.fork()) == 0:
        try:
            stalled.blocked, stalled.go = threading.Event(), threading.Event()
            loop_thread().call(warn(3))
            stalled.resume()
        finally:
            os._exit(stalled.lines != [("line 3", 3)])

    assert os.waitpid(child, 0)[1] == 0
