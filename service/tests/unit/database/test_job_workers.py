"""Workers whose handlers end in unusual ways, and whose cluster is in trouble."""

from __future__ import annotations

import asyncio
import sys

import pytest

import kvorum
from kvorum_client._jobs import job_clock
from tests.support.limits import _patient_client  # noqa: F401 - a fixture
from tests.unit.database.queues import count, queue_of
from tests.unit.database.simulation import simulated


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(job_clock, "wall", lambda: 1_800_000_000 + asyncio.get_running_loop().time())


@pytest.fixture
def queue():
    with kvorum.connect("memory:") as db, kvorum.Queue(db, "q", attempts=2, backoff=0) as made:
        made.put(1)
        yield made


@pytest.mark.parametrize("is_joined", [False, True])
def test_handler_that_gives_up_keeps_its_writes(queue, is_joined):
    """The call needs no ``tr``, also in a joined function."""

    def give_up(tr, job):
        tr.increment("declined")
        queue.fail(job, "no such item", retry=False)

    handler = kvorum.transactional(give_up) if is_joined else give_up
    assert (queue.work(handler, idle=0), queue.db.get("declined"), queue.stats().done) == (0, 1, 0)
    assert [(job.attempt, job.error) for job in queue.dead()] == [(1, "no such item")]


def test_handler_that_has_written_nothing_may_ask_for_a_retry(queue):
    """The job keeps the error that the handler has given."""
    assert queue.work(lambda tr, job: queue.fail(job, "not yet"), idle=0) == 0
    assert [(job.attempt, job.error) for job in queue.dead()] == [(2, "not yet")]


@pytest.mark.parametrize("is_joined", [False, True])
def test_retry_repeats_no_writes_unasked(queue, is_joined):
    """The refusal is the error of each attempt."""

    def credit(tr, job):
        tr.increment("balance")
        queue.fail(job, "not yet")

    handler = kvorum.transactional(credit) if is_joined else credit
    assert (queue.work(handler, idle=0), queue.db.get("balance")) == (0, None)
    assert [(job.attempt, "pass tr=tr" in job.error) for job in queue.dead()] == [(2, True)]


async def test_async_handlers_end_their_jobs_without_tr():
    """The calls join when they are made, so another asyncio task may run them."""

    async def handler(tr, job):
        tr.increment(job.value)
        await asyncio.gather(queue.fail(job, "no", retry=False) if job.value == "bad" else queue.finish(job))

    async with kvorum.connect_async("memory:") as db, kvorum.AsyncQueue(db, "q") as queue:
        await queue.put("bad")
        await queue.put("good")
        assert (await queue.work(handler, idle=0), await db.get_many(["bad", "good"])) == (1, [1, 1])
        assert [job.value for job in await queue.dead()] == ["bad"]


def test_handler_cannot_finish_its_job_without_its_writes(queue):
    """With its own transaction it may."""

    def handler(tr, job):
        with kvorum.outside_transaction():
            with pytest.raises(ValueError, match="just return"):
                queue.finish(job)
            with pytest.raises(ValueError, match="pass tr=tr"):
                queue.fail(job, "no", retry=False)
        queue.finish(job)
        tr.set("k", 1)

    assert (queue.work(handler, idle=0), queue.db.get("k"), queue.stats().done) == (1, 1, 1)


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
@simulated
async def test_log_says_what_becomes_of_a_failed_job(site, caplog):
    """Its traceback begins with the handler, in the dead letter too, however long its message is."""
    queue = queue_of(site, "a", attempts=2, backoff=2)
    await queue.put(1)

    async def broken(tr, job):
        raise KeyError("x" * 9000)

    await queue.work(broken, idle=3)
    said = [record.getMessage().partition("; ")[2] for record in caplog.records if record.name == "kvorum"]
    assert said == ["it is tried again in 2 s", "it is now a dead letter"]
    (letter,) = await queue.dead()
    assert letter.error.splitlines()[1].endswith("in broken")
    assert "KeyError: 'xxx" in letter.error


def test_job_that_exits_the_program_becomes_a_dead_letter(queue):
    """It does not end every worker for ever."""
    for _ in range(2):
        with pytest.raises(SystemExit):
            queue.work(lambda tr, job: sys.exit(2), idle=0)
    assert queue.stats()[:4] == (0, 0, 0, 1)


def test_mistakes_with_jobs_are_named(queue):
    """An error of the first claim stands alone."""
    with pytest.raises(TypeError, match="other than None"):
        queue.put(None)
    with pytest.raises(TypeError, match=r"job\.id"):
        queue.retry(queue.stats().oldest)
    queue.db.set(("kvorum.queues", "later", "format"), 2)
    with pytest.raises(kvorum.KvorumError, match="format 2") as caught:
        kvorum.Queue(queue.db, "later").take(0)
    assert caught.value.__context__ is None


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
@simulated
async def test_idle_worker_is_counted(site):
    """Before its first job, again after it has lost its lease, and no more when it has stopped."""
    queue, operator = queue_of(site, "a"), queue_of(site, "operator")
    working = asyncio.create_task(queue.work(count))
    await asyncio.sleep(1)
    assert (await operator.stats()).workers == 1
    (lease,) = await operator.db.client.list_leases()
    await operator.db.client.revoke_lease(lease.lease_id)
    await asyncio.sleep(1)
    assert (await operator.stats()).workers == 1
    queue.stop()
    await working
    assert [key[2] async for key, _ in operator.db.items()] == ["format"]


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
@simulated
async def test_job_that_a_restore_leaves_running_is_done_again(site):
    """Its worker lives, so nobody else would bring it back."""
    queue, saved = queue_of(site, "a"), []

    async def save(tr, job):
        await count(tr, job)
        saved.extend([pair async for pair in queue.db.items(("kvorum.queues", "orders", "running"))])

    await queue.put(1)
    working = asyncio.create_task(queue.work(save, idle=5))
    await asyncio.sleep(2)
    await queue.db.set_many(saved)
    await queue.put(2, delay=0.1)  # wakes it, as the loss of its watch does
    assert await working == 3
    assert await queue.db.get(("effect", 1)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["quota", "outage"])
@pytest.mark.usefixtures("clock")
@simulated
async def test_trouble_at_the_commit_costs_no_attempt(site, caplog, trouble):
    """The commit waits, so the handler runs once; no traceback is logged."""
    queue, attempts = queue_of(site, "a", ttl=600), []
    proposals = site.world.leader().consensus.proposals

    async def handler(tr, job):
        attempts.append(job.attempt)
        await count(tr, job)
        if len(attempts) > 1:
            return
        if trouble == "quota":
            proposals.over_quota = True
        else:
            site.cut("a")

    await queue.put(1)
    working = asyncio.create_task(queue.work(handler))
    await asyncio.sleep(5 if trouble == "quota" else 20)
    proposals.over_quota = False
    site.cut("a", "heal")
    await queue.put(2)
    await asyncio.sleep(10)
    queue.stop()
    await working
    assert (attempts, await queue.db.get_many([("effect", 1), ("effect", 2)])) == ([1, 1], [1, 1])
    assert "waits for the cluster" in caplog.text
    assert "Traceback" not in caplog.text
