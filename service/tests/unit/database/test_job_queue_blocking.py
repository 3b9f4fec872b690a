"""Queues as blocking programs and operators meet them, on databases without a server."""

from __future__ import annotations

import json
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from tests.support.limits import _patient_client  # noqa: F401 - a fixture


@pytest.fixture
def db():
    with kvorum.connect("memory:") as opened:
        yield opened


def run(*arguments, code=0):
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == code, result.output
    return result.output


@pytest.mark.slow
def test_threads_work_until_they_are_stopped(db):
    """Handlers run in their workers' threads, and may put further jobs."""
    queue, done = kvorum.Queue(db, "q"), threading.Semaphore(0)

    def handler(tr, job):
        assert threading.current_thread().name.startswith("worker")
        tr.add("sum", job.value)
        if job.value:
            queue.put(job.value - 1, tr=tr)
        else:
            done.release()

    with ThreadPoolExecutor(3, "worker") as pool, queue:
        workers = [pool.submit(queue.work, handler) for _ in range(3)]
        db.run(lambda tr: [queue.put(4, tr=tr) for _ in range(5)])
        assert all(done.acquire(timeout=30) for _ in range(5))
    assert (sum(worker.result() for worker in workers), db.get("sum")) == (25, 50)


def test_signal_stops_a_worker_and_an_interrupt_returns_its_job(db):
    """The first lets the job finish; the second costs it no attempt."""
    queue = kvorum.Queue(db, "q")
    db.run(lambda tr: [queue.put(n, tr=tr) for n in range(3)])
    with pytest.raises(KeyboardInterrupt):
        queue.work(lambda tr, job: signal.default_int_handler(signal.SIGINT, None))
    before = signal.signal(signal.SIGUSR1, lambda *_: queue.stop())
    try:
        assert queue.work(lambda tr, job: (tr.set("attempt", job.attempt), signal.raise_signal(signal.SIGUSR1))) == 1
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert (db.get("attempt"), queue.stats()[:6]) == (1, (2, 0, 0, 0, 1, 0))


def test_mistakes_with_queues_are_named(db):
    """Before any job is touched."""
    queue = kvorum.Queue(db, "q")

    async def handler(tr, job):
        pass

    for call, cause in [
        (lambda: kvorum.AsyncQueue(db, "q"), "connect_async"),
        (lambda: kvorum.Queue(db, "q", attempts=0), "attempts must be"),
        (lambda: queue.put(1, delay=-1), "delay must be"),
        (lambda: queue.put(1, delay="5"), "delay must be"),
        (lambda: queue.put(1, remember=5), "needs a key"),
        (lambda: queue.put(1, tr=db), "tr must be"),
        (lambda: queue.work(handler), "is async"),
        (lambda: queue.work(lambda job: None), "a transaction and a job"),
        (lambda: queue.finish(None), "job that was taken"),
        (lambda: kvorum.Schedule(queue, "s", "61 * * * *"), "no cron line"),
        (lambda: kvorum.Schedule(queue, "s", "@daily", timezone="Oslo"), "no time zone"),
    ]:
        with pytest.raises((TypeError, ValueError, kvorum.InvalidRequestError), match=cause):
            call()
    assert db.count() == 0


@pytest.mark.slow
def test_queue_survives_export_and_import_and_the_cli_retries(tmp_path):
    """Jobs in every state arrive, and the one that ran comes back, since its worker's lease stays behind."""
    source, target, file = f"file:{tmp_path}/a", f"file:{tmp_path}/b", str(tmp_path / "export.jsonl")
    with kvorum.connect(source) as db, kvorum.Queue(db, "orders") as queue:
        dead, *_ = [queue.put(value, key=value[:9]) for value in ("dead", "running", "waiting" * 500)]
        queue.put("delayed", delay=3600)
        kvorum.Queue(db, "mail").put(1)
        queue.fail(queue.take(), KeyError("tea"), retry=False)
        queue.take()
        run("export", file, "--url", source)
    run("import", file, "--url", target)

    mail, orders = json.loads(run("queue", "list", "--url", target, "-o", "json"))
    assert [orders[each] for each in ("name", "waiting", "delayed", "running", "dead")] == ["orders", 1, 1, 1, 1]
    assert mail["name"] in run("queue", "list", "--url", target)
    assert run("queue", "dead", "orders", "--url", target).split("\t")[::3] == [dead, "KeyError: 'tea'\n"]
    assert "no queue" in run("queue", "dead", "order", "--url", target, code=3)
    assert "no dead letter" in run("queue", "retry", "orders", "0", "--url", target, code=3)
    assert "1 " in run("queue", "retry", "orders", "--all", "--url", target)

    with kvorum.connect(target) as db:
        queue, seen = kvorum.Queue(db, "orders"), []
        assert queue.put("again", key="running") is None
        queue.work(lambda tr, job: seen.append(job.value), idle=0)
        assert (seen, queue.stats().delayed) == (["running", "waiting" * 500, "dead"], 1)


def test_queue_of_format_1_opens(db):
    """The keys are written here as the description of the format has them."""
    part = db / ("kvorum.queues", "q")
    record = {"due": 5.0, "attempts": 0, "value": "ImEi"}
    part.set_many({"format": 1, ("count", "waiting"): 1, ("count", "delayed"): 1, ("count", "dead"): 1})
    part.set(("waiting", "002"), record | {"id": "1"})
    part.set_many({("delayed", 5000, "2"): {"id": "2", "due": 5.0, "attempts": 1}, ("value", "2"): "b"})
    part.set_many({("dead", "3"): record | {"id": "3", "key": "026b00", "remember": 0}, ("key", "k"): "3"})
    running = record | {"id": "4", "attempts": 1, "place": "001", "ahead": False}
    part.set_many({("worker", "w"): True, ("running", "w", 1): running})

    queue, seen = kvorum.Queue(db, "q"), []
    assert queue.retry("3")
    queue.work(lambda tr, job: seen.append((job.id, job.value, job.attempt)), idle=0)
    assert seen == [("4", "a", 2), ("1", "a", 1), ("3", "a", 1), ("2", "b", 2)]
    assert [key for key, value in part.items() if value] == [("count", "done"), "format"]
