"""What the cluster's limits, and other programs' transactions, may cost a worker."""

from __future__ import annotations

import asyncio

import pytest

from kvorum_client import TooLargeError, Transaction
from kvorum_client._transactions.contention import Contender
from kvorum_client.tasks._stored.store import BATCH_BYTES
from tests.unit.tasks import programs
from tests.unit.tasks.programs import Program, simulated

clock = programs.clock


def limit_commits(monkeypatch):
    """Commits of more than 5 kB are refused, as by nodes with a low limit."""
    commit = Transaction.commit

    async def limited(tr):
        if tr.size()[1] > 5000:
            raise TooLargeError(str(tr.size()))
        return await commit(tr)

    monkeypatch.setattr(Transaction, "commit", limited)


@pytest.mark.slow
@pytest.mark.parametrize("is_stored", [False, True])
@simulated
async def test_schedule_whose_job_is_too_large_costs_only_itself(site, monkeypatch, caplog, is_stored):
    """No smaller batch helps, so the worker keeps its batches, and its life."""
    program = Program(site, "a")
    if is_stored:
        await program.app.aset_schedule("large", program.nap, args=["x" * 7000], every=1)
    else:
        program.app.schedule("large", program.nap, args=["x" * 7000], every=1)
    limit_commits(monkeypatch)
    await program.work()
    await asyncio.sleep(30)

    assert not program.running.done()
    assert program.engine._store.batch_bytes == BATCH_BYTES
    assert "cannot run the schedule 'large'" in caplog.text
    assert await (await program.nap.aenqueue(1)).aresult(10) == 1


@pytest.mark.slow
@simulated
async def test_worker_outlasts_a_limit_that_no_batch_fits(site, monkeypatch, caplog):
    """Once the limit is raised, its batches get their size back."""
    program, commit = await Program(site, "a").work(), Transaction.commit

    async def refused(tr):
        if tr.has_writes:
            raise TooLargeError(str(tr.size()))
        return await commit(tr)

    job = await program.nap.using(delay=1).aenqueue(1)
    with monkeypatch.context() as patch:
        patch.setattr(Transaction, "commit", refused)
        await asyncio.sleep(30)
    assert not program.running.done()
    assert "too large even for one job" in caplog.text
    assert await job.aresult(10) == 1
    await asyncio.sleep(60)
    assert program.engine._store.batch_bytes == BATCH_BYTES


@simulated
async def test_rest_after_a_hot_key_does_not_count_against_the_timeout(site, monkeypatch):
    """The client lets a crowd go first. The task has not used that time."""
    program, runs = Program(site, "a"), Contender.runs

    def with_a_crowd(contender, function):
        habit = runs(contender, function)
        if program.begun:
            habit.hot, habit.rests_until = program.begun[0], asyncio.get_running_loop().time() + 1.4
        return habit

    @program.app.task(name="count", timeout=1, attempts=1)
    async def count(tr):
        began = asyncio.get_running_loop().time()
        await tr.get("hot")
        program.begun.append(tr.client._reader.first_reads[0])
        return asyncio.get_running_loop().time() - began

    monkeypatch.setattr(Contender, "runs", with_a_crowd)
    await program.work()

    assert await (await count.aenqueue()).aresult(10) < 1
    assert await (await count.aenqueue()).aresult(10) > 1
