"""Every call that waits, against an outage at its start, a later outage and the quota; on simulated nodes."""

from __future__ import annotations

import asyncio
import contextlib
import logging

import pytest

import kvorum
from kvorum_client._base.outage import PAUSE_S, PAUSE_S_MAX, WARN_EVERY_S, Outage
from kvorum_client._jobs import job_clock
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from tests.unit.database.simulation import simulated

TROUBLE_S = 50
"""Longer than a call's timeout and a lease, and shorter than the time between two warnings."""


def worker_of(db):
    app = kvorum.Tasks(db)

    @app.task(name="echo")
    async def echo(value):
        return value

    return Engine(app, db, LoopExecutor(app, db, 1))


async def enqueue(db):
    return await kvorum.Tasks(db).named("echo").aenqueue("it")


# Each case prepares with the database `other`, and gives two functions: the wait of `db`, and what lets that wait end.


async def lock(db, other):
    held = other.lock("job", ttl=600)
    await held.acquire()

    async def wait():
        async with db.lock("job"):
            pass

    return wait, held.release


async def semaphore(db, other):
    held = kvorum.AsyncSemaphore(other, "pool", 1, ttl=600).permit()
    await held.acquire()

    async def wait():
        async with kvorum.AsyncSemaphore(db, "pool", 1).permit():
            pass

    return wait, held.release


async def campaign(db, other):
    leader = kvorum.AsyncElection(other, "boss", ttl=600)
    await leader.campaign("other")

    async def wait():
        async with kvorum.AsyncElection(db, "boss").leading("db"):
            pass

    return wait, leader.resign


async def observe(db, other):
    async def wait():
        async with contextlib.aclosing(kvorum.AsyncElection(db, "boss").observe()) as leaders:
            while await anext(leaders) is None:
                pass

    return wait, lambda: kvorum.AsyncElection(other, "boss").campaign("other")


async def watch(db, other):
    async def wait():
        async with db.watch("key") as changes:
            await anext(changes)

    return wait, lambda: other.set("key", 1)


async def commits(db, other):
    async def wait():
        async with db.commits("key") as feed:
            while not (await anext(feed)).changes:
                pass

    return wait, lambda: other.set("key", 1)


async def take(db, other):
    return kvorum.AsyncQueue(db, "q").take, lambda: kvorum.AsyncQueue(other, "q").put(1)


async def work(db, other):
    queue = kvorum.AsyncQueue(db, "q")

    async def handler(tr, job):
        queue.stop()

    return lambda: queue.work(handler), lambda: kvorum.AsyncQueue(other, "q").put(1)


async def schedule(db, other):
    every_second = kvorum.AsyncSchedule(kvorum.AsyncQueue(db, "q"), "tick", "* * * * * *")

    async def end():
        queue = kvorum.AsyncQueue(other, "q")
        began = job_clock.wall()
        while (await queue.take()).due_at <= began:
            pass
        every_second.stop()

    return every_second.run, end


async def subscription(db, other):
    subscribed = kvorum.AsyncSubscription(db, "index", "key")

    async def handler(tr, change):
        if not change.cleared:
            subscribed.stop()

    return lambda: subscribed.run(handler), lambda: other.set("key", 1)


async def worker(db, other):
    engine = worker_of(db)

    async def end():
        assert await (await enqueue(other)).aresult(60) == "it"
        engine.stop()

    return engine.run, end


async def result(db, other):
    job = kvorum.Tasks(db).job((await enqueue(other)).id)

    async def end():
        engine = worker_of(other)
        running = asyncio.create_task(engine.run())
        await kvorum.Tasks(other).job(job.id).aresult(60)
        engine.stop()
        await running

    return job.aresult, end


CASES = [lock, semaphore, campaign, observe, watch, commits, take, work, schedule, subscription, worker, result]
RAISES = {
    (observe, "start"): kvorum.UnavailableError,
    (watch, "start"): kvorum.UnavailableError,
}
"""The differences that docs/python/details.md lists."""


def set_trouble(site, trouble, *, on):
    if trouble == "quota":
        site.world.leader().consensus.proposals.over_quota = on
    else:
        site.cut("program", "cut" if on else "heal")


@pytest.mark.extended(after=8)
@pytest.mark.slow
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize("trouble", ["start", "later", "quota"])
@pytest.mark.parametrize("case", CASES)
@simulated
async def test_waiting_call_outlasts_trouble(site, case, trouble, caplog, monkeypatch):
    """It ends as if nothing had happened, or raises as documented. A call that waits at its start warns once."""
    monkeypatch.setattr(job_clock, "wall", lambda: 1_700_000_000 + site.world.now())
    wait, end = await case(site.connect("program"), site.connect("other"))
    waiting = asyncio.create_task(wait())
    if trouble == "later":
        await asyncio.sleep(3)
    set_trouble(site, trouble, on=True)

    await asyncio.sleep(TROUBLE_S)

    if (case, trouble) in RAISES:
        assert isinstance(waiting.exception(), RAISES[case, trouble])
        return
    assert not waiting.done()
    warnings = [each.msg for each in caplog.records if each.name == "kvorum" and " waits" in each.msg]
    assert len(warnings) == len(set(warnings)) >= (trouble == "start")
    set_trouble(site, trouble, on=False)
    async with asyncio.timeout(60):
        await end()
        await waiting


@pytest.mark.slow
@simulated
async def test_result_keeps_its_timeout_in_an_outage_at_the_start(site):
    """The timeout is longer than that of one call."""
    db = site.connect("program")
    site.cut("program")
    began = site.world.now()

    with pytest.raises(TimeoutError, match="within 40 s; no node has answered"):
        await kvorum.Tasks(db).job("0" * 28).aresult(40)

    assert site.world.now() - began == pytest.approx(40)


@pytest.mark.slow
@simulated
async def test_quick_failures_slow_down_to_one_try_a_second(site):
    """A try that has waited for its whole timeout has paused enough."""
    outage, problem = Outage(site), kvorum.QuotaExceededError("full")
    pauses = []
    for try_s in [0] * 12 + [0.3, 15, 15]:
        await asyncio.sleep(try_s)
        pauses.append(outage.pause_s(problem))
        await asyncio.sleep(pauses[-1])

    later = [PAUSE_S_MAX - 0.3, PAUSE_S, PAUSE_S]
    assert pauses == pytest.approx([PAUSE_S * step for step in range(1, 11)] + [PAUSE_S_MAX] * 2 + later)


@pytest.mark.slow
@simulated
async def test_calls_of_one_client_warn_once_a_minute(site, caplog):
    """Another client and another schedule have warnings of their own, and lost history needs none."""
    first, second, problem = site.connect("first"), site.connect("second"), kvorum.UnavailableError("down")

    def warned():
        caplog.clear()
        for client, name in [(first, "a"), (first, "a"), (first, "b"), (second, "a")]:
            Outage(client, "%s waits: %s", name).pause_s(problem)
        Outage(first, "%s waits: %s", "c").pause_s(kvorum.HistoryGoneError("gone"))
        return [each.getMessage() for each in caplog.records if each.levelno == logging.WARNING]

    assert warned() == ["a waits: down", "b waits: down", "a waits: down"]
    await asyncio.sleep(WARN_EVERY_S - 1)
    assert warned() == []
    await asyncio.sleep(2)
    assert len(warned()) == 3
