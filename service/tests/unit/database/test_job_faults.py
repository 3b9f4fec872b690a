"""No job stops the others, and no finished work is thrown away."""

from __future__ import annotations

import asyncio
import ctypes
import signal
import socket
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client.queues import jobs
from tests.support.limits import _patient_client  # noqa: F401 - a fixture
from tests.unit.database.queues import Clock, count, drain, fill, queue_of
from tests.unit.database.simulation import simulated

HOME = jobs.QUEUES, "orders"


class Odd(BaseException):
    """Like gevent's Timeout."""


ODD = [asyncio.CancelledError(), GeneratorExit(), Odd(), BaseExceptionGroup("all", [Odd(), asyncio.CancelledError()])]


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(job_clock, "wall", Clock())


@pytest.fixture(params=["inline", "on the loop"])
def queue(request, monkeypatch):
    """Beside gevent and on Windows, all but the handler runs on the loop."""
    with kvorum.connect("memory:") as db, kvorum.Queue(db, "orders", attempts=2, backoff=0) as made:
        if request.param == "on the loop":
            monkeypatch.setattr(db._thread, "_selector", None)
        yield made


def test_whatever_a_blocking_handler_raises_costs_its_job_alone(queue):
    """Without a backoff, `idle=0` makes all attempts."""

    def handler(tr, job):
        tr.add("sum", 1)
        if job.value < len(ODD):
            raise ODD[job.value]

    for number in range(len(ODD) + 1):
        queue.put(number)
    assert queue.work(handler, idle=0) == queue.db.get("sum") == 1
    assert [(job.attempt, type(ODD[job.value]).__name__ in job.error) for job in queue.dead()] == [(2, True)] * len(ODD)


@pytest.mark.parametrize("ending", [SystemExit(2), BaseExceptionGroup("tasks", [SystemExit(2)])])
def test_exit_in_a_handler_costs_an_attempt(queue, ending):
    """The program ends, and the client's loop does not."""

    def handler(tr, job):
        raise ending

    queue.put(1)
    for _ in range(2):
        with pytest.raises(type(ending)):
            queue.work(handler, idle=0)
    assert queue.stats()[:4] == (0, 0, 0, 1)


@pytest.fixture
def interrupt():
    """Gives a function that has a signal handler raise an exception."""
    before = signal.getsignal(signal.SIGUSR1)

    def send(problem):
        def handler(number, frame):
            raise problem

        signal.signal(signal.SIGUSR1, handler)
        signal.raise_signal(signal.SIGUSR1)

    yield send
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.parametrize(("ending", "attempt"), [(Odd, 2), (KeyboardInterrupt, 1)])
def test_signal_ends_a_worker_inside_its_handler(queue, interrupt, ending, attempt):
    """An ordinary exception fails the job instead, as that of an alarm should."""
    queue.put(1)
    assert queue.work(lambda tr, job: interrupt(TimeoutError()), idle=0) == 0
    queue.put(2)
    with pytest.raises(ending):
        queue.work(lambda tr, job: interrupt(ending()), idle=0)
    assert (queue.take(0).attempt, queue.stats().dead) == (attempt, 1)


@pytest.mark.parametrize("step", ["finish", "tend"])
@pytest.mark.parametrize("ending", [RuntimeError, kvorum.UnavailableError])
def test_signal_ends_a_worker_outside_its_handler(interrupt, monkeypatch, step, ending):
    """Its exception passes neither for the job's failure nor for an outage."""
    real, alarms = getattr(jobs.Jobs, step), [ending("time to go")]

    def interrupted(*arguments, **options):
        if alarms:
            interrupt(alarms.pop())
        return real(*arguments, **options)

    monkeypatch.setattr(jobs.Jobs, step, interrupted)
    with kvorum.connect("memory:") as db, kvorum.Queue(db, "orders") as queue:
        queue.put(1)
        with pytest.raises(ending, match="time to go"):
            queue.work(lambda tr, job: None, idle=0)
        assert queue.take(0).attempt == 1


def test_worker_with_idle_waits_only_for_a_node_that_it_has_reached(caplog):
    """A script with a wrong URL ends; one that begins while its node hangs does not."""
    with socket.socket() as unserved:
        unserved.bind(("127.0.0.1", 0))
        url = f"kvorum://127.0.0.1:{unserved.getsockname()[1]}?timeout=0.2"
        with kvorum.connect(url) as db, pytest.raises(kvorum.UnavailableError):
            kvorum.Queue(db, "orders").work(lambda tr, job: None, idle=0)
        unserved.listen()
        with kvorum.connect(url) as db, ThreadPoolExecutor() as pool, kvorum.Queue(db, "orders") as queue:
            working = pool.submit(queue.work, lambda tr, job: None, idle=0)
            while "waits for the cluster" not in caplog.text and not working.done():
                wait([working], 0.01)
        assert working.result() == 0


@pytest.mark.parametrize("job_timeout", [None, 30])
@pytest.mark.usefixtures("clock")
@simulated
async def test_only_its_own_cancellation_ends_an_async_worker(site, job_timeout):
    """That costs no attempt. A TaskGroup of Python 3.11 leaves its task marked as cancelled."""
    queue, hangs = queue_of(site, "a", attempts=1), asyncio.Event()

    async def fail(problem):
        raise problem

    async def handler(tr, job):
        if job.value == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(fail(Odd()))
        elif job.value == "hangs":
            hangs.set()
            await asyncio.Future()
        await fail(ODD[job.value])

    await fill(queue, ["group", *range(len(ODD)), "hangs"])
    working = asyncio.create_task(queue.work(handler, job_timeout=job_timeout))
    await site.until(lambda: hangs.is_set() or working.done())
    working.cancel()
    await asyncio.wait([working])
    assert working.cancelled()
    assert [job.value for job in await queue.dead()] == ["group", *range(len(ODD))]
    assert [(job.value, job.attempt) for job in await drain(queue)] == [("hangs", 1)]


def test_job_fails_together_with_its_writes(queue, caplog):
    """Also after a conflict; such a job does not count as finished."""
    db, runs = queue.db, []

    def decline(tr, job):
        runs.append(tr.get("price"))
        if len(runs) == 1:
            db.set("price", 5)
        queue.fail(job, "declined", tr=tr)
        tr.add("declined")
        for other in (tr, db):
            with pytest.raises(ValueError, match=r"already|its handler's transaction"):
                queue.fail(job, "twice", tr=tr) if other is tr else db.run(lambda t: queue.fail(job, "other", tr=t))

    queue.put(1)
    assert queue.work(decline, idle=0) == 0
    assert (runs, db.get("declined"), queue.stats()[:5], caplog.records) == ([None, 5, 5], 2, (0, 0, 0, 1, 0), [])

    queue.put(2)
    job = queue.take()
    db.run(lambda tr: (tr.add("declined"), queue.fail(job, "declined", retry=False, tr=tr)))
    with pytest.raises(kvorum.JobLostError):
        db.run(lambda tr: (tr.add("declined"), queue.fail(job, "declined", tr=tr)))
    assert (db.get("declined"), queue.stats().dead) == (3, 2)


@pytest.mark.slow
@pytest.mark.parametrize("when", ["commit", "read", "reply"])
@pytest.mark.usefixtures("clock")
@simulated
async def test_job_that_meets_an_outage_runs_once(site, when):
    """Its worker has `idle`, and another one waits. If only the reply is lost, the job counts as finished."""
    queue, other, runs = queue_of(site, "a", attempts=1, ttl=600 if when == "reply" else 3), queue_of(site, "b"), []

    async def handler(tr, job):
        runs.append(job.value)
        if job.value == 1 and when == "reply":
            for node in site.world.node_ids:
                site.world.clients.sockets.cut(node, "a")
        elif job.value == 1:
            site.stop()
        if when == "read":
            await tr.get("k")
        await count(tr, job)

    await other.put(1)
    working = asyncio.create_task(queue.work(handler, idle=1))
    await site.until(lambda: runs)
    waiting = asyncio.create_task(other.work(handler, idle=1))
    await asyncio.sleep(40)
    if when == "reply":
        site.cut("a", "heal")
    else:
        await site.start()
    assert (await working, await waiting, runs, await other.db.get(("effect", 1))) == (1, 0, [1], 1)


@pytest.mark.slow
@pytest.mark.parametrize("then", ["read", "commit", "raise"])
@pytest.mark.usefixtures("clock")
@simulated
async def test_worker_that_is_stopped_in_an_outage_returns_and_its_job_comes_back(site, then, caplog):
    """A read that gives up is no failure of the job."""
    queue, runs = queue_of(site, "a", ttl=3), []

    async def handler(tr, job):
        runs.append(job.attempt)
        if len(runs) == 1:
            site.stop()
            queue.stop()
            if then == "raise":
                raise ValueError
        if then == "read":
            await tr.get("k")
        await count(tr, job)

    await queue.put(1)
    assert await queue.work(handler) == 0
    assert ("failed" in caplog.text) is (then == "raise")
    await site.start()
    assert await queue_of(site, "b").work(handler, idle=30) == 1


def blocked(site, place, runs, seconds, *, reads=False):
    """A handler whose worker sends nothing meanwhile, as in a long call into C."""

    async def handler(tr, job):
        runs.append(job.attempt)
        if reads:
            await tr.get("k")
        site.cut(place)
        await asyncio.sleep(seconds)
        site.cut(place, "heal")
        await count(tr, job)

    return handler


@pytest.mark.extended(after=2)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("attempts", "seconds", "reads", "expected"),
    [(5, 2.5, False, [1, 2]), (5, 7, True, [1, 2, 3]), (1, 3, False, [1]), (1, 3, True, [1, 1])],
)
@pytest.mark.usefixtures("clock")
@simulated
async def test_job_that_blocks_its_worker_is_finished(site, caplog, attempts, seconds, reads, expected):
    """Each attempt gets a longer lease, and the last worker finishes it although it has become a dead letter."""
    queues, runs = {place: queue_of(site, place, ttl=1, attempts=attempts) for place in "abc"}, []
    await queues["a"].put(1)
    workers = [each.work(blocked(site, at, runs, seconds, reads=reads), idle=8) for at, each in queues.items()]
    assert sum(await asyncio.gather(*workers)) == 1
    db = queues["a"].db
    assert (runs, await db.get(("effect", 1)), await queues["a"].stats()) == (expected, 1, (0, 0, 0, 0, 1, 0, None))
    assert await db.client.list_leases() == []
    assert attempts == 1 or "runs again: its worker died, or lost the cluster, or was blocked" in caplog.text


def test_subscription_that_keeps_the_interpreter_lock_gets_on():
    """Its next lease is longer."""
    with kvorum.connect("memory:") as db:
        subscription, runs = kvorum.Subscription(db, "slow", "item", ttl=1), []

        def handler(tr, change):
            runs.append(tr.get("runs"))
            assert len(runs) < 9
            if change.cleared:
                ctypes.PyDLL(None).sleep(2)
                tr.set("runs", len(runs))
            else:
                subscription.stop()

        db.set(("item", 1), 1)
        subscription.run(handler)
        assert db.get("runs")


@pytest.mark.usefixtures("clock")
@simulated
async def test_dead_letters_are_discarded_at_the_quota(site):
    """They are counted right meanwhile, and the stored count, which 0.3.0 shows, is mended afterwards."""
    queue, proposals = queue_of(site, "a"), site.world.leader().consensus.proposals
    ids = [await queue.put("x" * 2000, key=number) for number in range(4)]
    for _ in ids:
        await queue.fail(await queue.take(), "broken", retry=False)
    proposals.over_quota = True
    assert [await queue.discard(each) for each in (ids[0], ids[1], ids[1])] == [True, True, False]
    assert [(await queue.stats()).dead, *[await queue.db.count((*HOME, part)) for part in ("value", "key")]] == [2] * 3
    proposals.over_quota = False
    assert await queue.retry(ids[2])
    assert (await queue.stats()).dead == await queue.db.get((*HOME, "count", "dead")) == 1


def test_keys_that_an_import_has_made_permanent_hold_no_job_back(queue, monkeypatch):
    """A worker without a lease is dead. A remembered key ends by the clock, but only if the cluster does not end it."""
    db, now = queue.db, job_clock.wall()
    queue.put("done", key="k", remember=3600)
    queue.put("running")
    queue.finish(queue.take())
    queue.take()
    with monkeypatch.context() as later:
        later.setattr(job_clock, "wall", lambda: now + 7200)
        assert queue.put("early", key="k") is None
    rows = [*db.items()]
    queue.close()
    db.clear()
    db.set_many(rows)

    again, seen = kvorum.Queue(db, "orders"), []
    assert (again.stats().workers, again.put("early", key="k")) == (0, None)
    monkeypatch.setattr(job_clock, "wall", lambda: now + 7200)
    assert again.put("again", key="k")
    again.work(lambda tr, job: seen.append(job.value), idle=0)
    assert (seen, db.count((*HOME, "worker"))) == (["running", "again"], 0)
