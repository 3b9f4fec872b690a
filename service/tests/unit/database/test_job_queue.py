"""Queues and schedules on three simulated nodes and virtual time."""

from __future__ import annotations

import asyncio
from collections import Counter
from datetime import datetime

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from kvorum_client._transactions.reader import Reader
from kvorum_client._transactions.transaction import Transaction
from tests.unit.database.queues import Clock, count, drain, fill, queue_of
from tests.unit.database.simulation import simulated


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    monkeypatch.setattr(job_clock, "wall", made := Clock())
    return made


@pytest.fixture
def commits(monkeypatch):
    """Counts the commits that write, and those of them that conflict."""
    seen, commit = Counter(), Transaction.commit

    async def counted(tr):
        try:
            return await commit(tr)
        except kvorum.ConflictError:
            seen["conflicts"] += 1
            raise
        finally:
            seen["writes"] += tr.committed_version is not None

    monkeypatch.setattr(Transaction, "commit", counted)
    return seen


@simulated
async def test_jobs_come_in_order_and_leave_nothing(site):
    """Also large ones; afterwards only the format and the counts are stored."""
    queue = queue_of(site, "a")
    values = [*range(20), "x" * 5000, {"a": [1]}]
    await fill(queue, values)
    stats = await queue.stats()
    assert (stats.waiting, stats.oldest.value) == (22, 0)

    assert [job.value for job in await drain(queue)] == values
    assert await queue.stats() == (0, 0, 0, 0, 22, 0, None)
    assert {key[2] async for key, _ in queue.db.items()} == {"format", "count"}
    assert await site.connect("operator").client.list_leases() == []


@simulated
async def test_put_is_a_part_of_the_transaction(site):
    """No job without its transaction, and no commit if the put was not awaited."""
    queue = queue_of(site, "a")

    async def fails(tr):
        await queue.put(1, tr=tr)
        raise KeyError

    async def forgets(tr):
        tr.set("order", 1)
        queue.put(1, tr=tr)

    with pytest.raises(KeyError):
        await queue.db.run(fails)
    with pytest.raises(TypeError, match=r"await queue\.put"):
        await queue.db.run(forgets)
    with pytest.raises(KeyError):
        await site.connect("b").run(fails)
    assert await queue.db.count() == 0


@pytest.mark.slow
@simulated
async def test_key_keeps_duplicates_out(site):
    """Until the job is finished, or for as long after that as was asked."""
    queue, other = queue_of(site, "a"), queue_of(site, "b")
    ids = await asyncio.gather(queue.put(1, key=("o", 1)), other.put(1, key=("o", 1)))
    assert ids.count(None) == 1
    await queue.put(2, key="kept", remember=5)
    assert len(await drain(queue)) == 2

    assert await queue.put(1, key=("o", 1))
    assert await queue.put(2, key="kept") is None
    await asyncio.sleep(8)
    assert await queue.put(2, key="kept")


@pytest.mark.slow
@simulated
async def test_take_waits_without_polling(site, monkeypatch):
    """An idle worker has a new job at once, without any read, and a delayed one when it is due."""
    queue, producer = queue_of(site, "a"), queue_of(site, "b")
    await producer.stats()
    assert await queue.take(0.5) is None
    taking = asyncio.create_task(queue.take())
    await asyncio.sleep(1)
    with monkeypatch.context() as patched:
        patched.setattr(Reader, "ask", None)
        await asyncio.sleep(12)
        await producer.put("now")
        assert (await asyncio.wait_for(taking, 0.2)).value == "now"

    taking = asyncio.create_task(queue.take())
    await asyncio.sleep(0.5)
    await producer.put("later", delay=3)
    job = await taking
    assert 0 <= job_clock.wall() - job.due_at < 0.2
    await queue.close()
    assert (await producer.stats())[:3] == (2, 0, 0)


@pytest.mark.slow
@simulated
async def test_failed_job_backs_off_and_becomes_a_dead_letter(site):
    """Its writes never commit; an operator can put it back, or delete it."""
    queue, times = queue_of(site, "a", attempts=3, backoff=1), []

    async def broken(tr, job):
        times.append(job_clock.wall())
        await count(tr, job)
        raise KeyError(job.attempt)

    name = await queue.put(7, key="k")
    assert await queue.work(broken, idle=3) == 0
    assert [round(each - times[0]) for each in times] == [0, 1, 3]
    (letter,) = await queue.dead()
    assert (letter.id, letter.value, letter.attempt) == (name, 7, 3)
    assert letter.error.endswith("KeyError: 3")
    assert await queue.dead(after=name) == []
    assert await queue.put(7, key="k") is None

    assert [await queue.retry(name), await queue.retry(name)] == [True, False]
    await queue.fail(await queue.take(), "no such item", retry=False)
    assert await queue.discard(name)
    assert (await queue.stats())[:5] == (0, 0, 0, 0, 0)
    assert await queue.db.count("effect") == 0
    assert await queue.put(7, key="k")


@pytest.mark.slow
@simulated
async def test_job_of_a_lost_worker_comes_back(site):
    """An idle worker gets it, and the first one cannot finish it any more."""
    first, second = queue_of(site, "a", ttl=2), queue_of(site, "b")
    await first.put(1)
    job = await first.take()
    assert await second.take(5) is None
    site.cut("a")
    again = await second.take(5)
    assert (again.id, again.attempt) == (job.id, 2)
    site.cut("a", "heal")

    def finish(queue, held):
        async def body(tr):
            await count(tr, held)
            await queue.finish(held, tr=tr)

        return queue.db.run(body)

    with pytest.raises(kvorum.JobLostError):
        await finish(first, job)
    await finish(second, again)
    with pytest.raises(kvorum.JobLostError):
        await finish(second, again)
    assert await second.db.get(("effect", 1)) == 1


@pytest.mark.slow
@simulated
async def test_job_that_kills_its_worker_takes_no_others_with_it(site):
    """It becomes a dead letter; those that were claimed ahead have lost no attempt."""
    first, second = queue_of(site, "a", ttl=1, attempts=1), queue_of(site, "b", attempts=1)
    await fill(first, range(12))

    async def deadly(tr, job):
        if job.value == 4:
            assert (await second.stats()).running > 1
            site.cut("a")
            await asyncio.Future()

    working = asyncio.create_task(first.work(deadly))
    await asyncio.sleep(4)
    assert [(job.value, job.attempt) for job in await drain(second)] == [(n, 1) for n in range(5, 12)]
    assert [job.value for job in await second.dead()] == [4]
    working.cancel()
    await asyncio.wait([working])


@simulated
async def test_slow_job_holds_no_others_back(site):
    """What was claimed ahead goes to other workers; stop lets the slow job finish."""
    first, second = queue_of(site, "a"), queue_of(site, "b")
    await fill(first, range(12))

    async def slow(tr, job):
        await asyncio.sleep(3 if job.value == 4 else 0)

    working = asyncio.create_task(first.work(slow))
    await asyncio.sleep(1)
    assert [job.value for job in await drain(second)] == [*range(5, 12)]
    first.stop()
    assert await working == 5


@pytest.mark.slow
@simulated
async def test_cancelled_take_loses_no_job(site):
    """Wherever it is cancelled, the job is there for the next one, without a spent attempt."""
    queue = queue_of(site, "a")
    await queue.take(0)
    for step in range(1, 15):
        await queue.put(step)
        try:
            job = await asyncio.wait_for(queue.take(), step / 400)
        except TimeoutError:
            job = await queue.take(1)
        assert (job.value, job.attempt) == (step, 1)
        await queue.finish(job)


@pytest.mark.slow
@simulated
async def test_many_workers_share_the_head_of_the_queue(site, commits):
    """Eight of them seldom conflict, need fewer than two commits for a job, and run no handler twice."""
    await fill(queue_of(site, "producer"), range(320))
    commits.clear()
    taken = await asyncio.gather(*(drain(queue_of(site, f"worker {n}")) for n in range(8)))

    assert sorted(job.value for each in taken for job in each) == [*range(320)]
    assert min(map(len, taken)) > 10
    assert commits["writes"] < 1.5 * 320
    assert commits["conflicts"] < 0.2 * 320


@simulated
async def test_later_format_is_refused(site):
    """Neither a producer nor a worker touches it."""
    queue = queue_of(site, "a")
    await queue.db.set(("kvorum.queues", "orders", "format"), 2)
    for call in (lambda: queue.put(1), queue.take, queue.stats):
        with pytest.raises(kvorum.KvorumError, match="format 2"):
            await call()


@pytest.mark.slow
@simulated
async def test_each_due_time_puts_one_job(site, clock):
    """However many replicas run the schedule."""
    clock.set("2027-01-01T00:00:00.5Z")
    begun = job_clock.wall()
    schedules = [kvorum.AsyncSchedule(queue_of(site, name), "tick", "*/2 * * * * *") for name in "abc"]
    running = asyncio.gather(*(schedule.run() for schedule in schedules))
    await asyncio.sleep(6.5)
    for schedule in schedules:
        schedule.stop()
    await running
    taken = await drain(queue_of(site, "worker"))
    assert [(job.value, round(job.due_at - begun + 0.5)) for job in taken] == [("tick", 2), ("tick", 4), ("tick", 6)]


@pytest.mark.parametrize(
    ("cron", "catch_up", "ticks", "due"),
    [
        ("@daily", 1, ["01-01T12:00", "06-04T12:00"], ["06-03T22:00"]),
        ("@daily", 2, ["01-01T12:00", "01-05T12:00", "01-01T12:00", "01-05T13:00"], ["01-03T23:00", "01-04T23:00"]),
        ("30 2 * * *", 9, ["03-27T12:00", "03-29T12:00"], ["03-28T01:00", "03-29T00:30"]),
        ("30 2 * * *", 1, ["10-31T00:00", "10-31T00:40", "10-31T01:10", "10-31T01:40"], ["10-31T00:30"]),
        ("30 2 * * *", 1, ["10-30T12:00", "10-31T01:10", "10-31T01:40"], ["10-31T00:30"]),
        ("30 * * * *", 9, ["10-31T00:00", "10-31T02:00"], ["10-31T00:30", "10-31T01:30"]),
    ],
)
@simulated
async def test_rules_for_downtime_and_daylight_saving(site, clock, cron, catch_up, ticks, due):
    """In Oslo, 2:30 is skipped on 28 March 2027 and repeated on 31 October. The times here are UTC."""
    queue = queue_of(site, "a")
    schedule = kvorum.AsyncSchedule(queue, "s", cron, timezone="Europe/Oslo", catch_up=catch_up)
    for tick in ticks:
        clock.set(f"2027-{tick}Z")
        assert await schedule.tick() > job_clock.wall()
    assert [job.due_at for job in await drain(queue)] == [datetime.fromisoformat(f"2027-{d}Z").timestamp() for d in due]
