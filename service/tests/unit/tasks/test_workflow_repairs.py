"""Followers that fail early, that only wait, or that are purged."""

from __future__ import annotations

import asyncio

import pytest

from kvorum_client.tasks._stored import joins, steps, survey
from kvorum_client.tasks._stored.records import Options, Outcome
from tests.unit.tasks import programs
from tests.unit.tasks.programs import DAY, simulated
from tests.unit.tasks.workflows import Program

clock, sent = programs.clock, programs.sent


@pytest.mark.slow
@pytest.mark.parametrize("dies_after_s", [0, 1])
@simulated
async def test_dead_follower_keeps_all_results(site, dies_after_s):
    """A predecessor dies before or after the follower is enqueued. Each result's keep ends before the last retry."""
    program = await Program(site, "a", keep=1, attempts=1).work(slots=5)
    bad = await program.plain.aenqueue("bad", dies_after_s)
    await asyncio.sleep(0.5)
    last = await program.gather.using(after=[bad, *await program.fill([1, 2], program.plain, seconds=1)]).aenqueue()
    await asyncio.sleep(3)
    assert (await last.ainfo()).state == "dead"
    program.is_mended = True
    assert await bad.aretry()
    await asyncio.sleep(4)

    assert await last.aretry()
    assert await last.aresult(5) == ["bad", 1, 2]


@pytest.mark.slow
@simulated
async def test_follower_that_is_cancelled_before_a_worker_runs_keeps_all_results(site):
    """It has more predecessors than its enqueue marks."""
    program, values = Program(site, "a", keep=1), [*range(2 * joins.MARKS + 5)]
    last = await program.gather.using(after=await program.fill(values, program.plain.using(delay=1))).aenqueue()
    await last.acancel()
    await program.work(slots=20)
    await asyncio.sleep(5)

    assert await last.aretry()
    assert await last.aresult(5) == values


@pytest.mark.slow
@simulated
async def test_followers_wait_without_commits_and_find_an_end_that_told_nobody(site, sent):
    """A worker of 0.4.0 ends jobs so. The follower in question is on the second page, behind dead and waiting ones."""
    program = await Program(site, "a", attempts=1).work(slots=10)
    first, second = await program.fill([1, 2], program.plain.using(delay=DAY))
    await program.fill(range(5), program.plain.using(after=[first, await program.plain.aenqueue("bad")]))
    await program.fill(range(200), program.plain.using(after=[first]))
    last = await program.gather.using(after=[second]).aenqueue()
    await asyncio.sleep(12)
    sent.clear()
    await asyncio.sleep(20)
    assert sent["atomicCommit"] == 0

    async def end(tr):
        store = program.app.store
        running = steps.claimed(record := await store.record(tr, second.id), Options(), "old", 1)
        store.move(tr, [(record, steps.ended(store, tr, running, Outcome("done", b"[2]")))])

    await program.db.client.run(end)
    assert await last.aresult(60) == [2]


@pytest.mark.slow
@simulated
async def test_slow_checks_of_followers_take_a_small_share_of_the_time(site, monkeypatch):
    """New followers keep coming, and don't hurry the next page."""
    program, behind, pages = Program(site, "a"), survey.Survey._behind, []

    async def slowly(self, tr, followers):
        pages.extend(followers)
        await asyncio.sleep(0.25)
        return await behind(self, tr, followers)

    monkeypatch.setattr(survey.Survey, "_behind", slowly)
    monkeypatch.setattr(survey, "PREDECESSORS", 1)
    follower = program.plain.using(after=[await program.plain.using(delay=DAY).aenqueue(1)])
    await program.fill(range(20), follower)
    await program.work()
    for number in range(25):
        await follower.aenqueue(number)
        await asyncio.sleep(1)

    assert 2 <= len(pages) <= 6
