"""The requests between the enqueue of a single job and its result."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client.tasks._api import handles
from kvorum_client.tasks._parent import engine, slots
from tests.unit.tasks import programs
from tests.unit.tasks.programs import Program, simulated

clock, sent = programs.clock, programs.sent


@pytest.fixture
def fresh(monkeypatch):
    """Each handle that an enqueue has given waits from that version."""
    monkeypatch.setattr(handles, "FRESH_S", 3600)


async def call_often(program, times):
    for number in range(times):
        await asyncio.sleep(0.2)
        assert await (await program.nap.aenqueue(number)).aresult(1) == number


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 3])
@simulated
async def test_single_job_takes_three_commits_and_no_read(site, sent, workers):
    """Idle workers that have lost the race for a job let the winner go first."""
    for number in range(workers):
        await Program(site, f"w{number}").work()
    program = Program(site, "a")
    await call_often(program, 20)
    await asyncio.sleep(0.1)  # the last watch of a job follows its result
    sent.clear()

    await call_often(program, 20)
    await asyncio.sleep(0.1)

    lost_races = sent.pop("atomicCommit") - 3 * 20
    assert 0 <= lost_races <= 5 * (workers - 1)  # without patience, each further worker loses up to 20
    spare = 10 if workers == 1 else 20  # after another commit, such as a lost race, the winner hears of its claim
    assert 2 * 20 <= sent.pop("watch") <= (1 + 2 * workers) * 20 + workers + spare
    assert sent.total() <= lost_races  # the loser reads the queue anew


@pytest.mark.slow
@simulated
async def test_worker_hears_of_a_job_that_came_just_before_its_claim(site, monkeypatch):
    """That job lies between the version of the worker's copy and the version of the claim."""
    program, producer = await Program(site, "w").work(slots=2), Program(site, "a")
    write_claims, late = program.engine._write_claims, []

    async def after_another_job(tr, chosen):
        if chosen and not late:
            late.append(await producer.nap.aenqueue("late"))
        return await write_claims(tr, chosen)

    monkeypatch.setattr(program.engine, "_write_claims", after_another_job)
    await producer.nap.aenqueue("first", 60)
    await asyncio.sleep(2)

    assert program.begun == ["first", "late"]


@pytest.mark.slow
@simulated
async def test_worker_counts_the_slot_of_its_own_claim(site):
    """No reply of its watch tells of that slot."""
    program = await Program(site, "w", limit=1).work(slots=3)
    for number in range(3):
        await asyncio.sleep(0.3)
        await program.nap.aenqueue(number, 60)
    await asyncio.sleep(1)

    assert program.begun == [0]


@pytest.mark.slow
@simulated
async def test_ends_of_a_backlog_wait_to_share_commits(site, sent, monkeypatch):
    """Simulated commits are slow, so the wait is longer than usual."""
    program, commits = Program(site, "a"), []

    @program.app.task(name="quick")
    async def quick(_number):
        await asyncio.sleep(0.005)

    await program.work()
    for gather_s in (0, 0.2):
        monkeypatch.setattr(engine, "GATHER_S", gather_s)
        sent.clear()
        await (await program.fill(range(100), quick))[-1].aresult(30)
        commits.append(sent["atomicCommit"])

    assert 2 * commits[1] < commits[0]


@pytest.mark.slow
@simulated
async def test_patient_worker_takes_the_jobs_that_the_winner_leaves(site):
    """It does not wait for the end of the winner's lease."""
    workers = [await Program(site, name).work() for name in "vw"]
    program = Program(site, "a")
    await call_often(program, 20)
    winner, other = sorted(workers, key=lambda each: each.engine._line._patience_s)
    assert other.engine._line._patience_s > 0

    await winner.kill()

    await call_often(program, 3)


@pytest.mark.slow
@simulated
async def test_worker_watches_at_each_new_leader(site):
    """A follower would hear of a job one message later."""
    program = await Program(site, "a").work()
    for _ in range(2):
        await call_often(program, 3)
        status = await program.db.client.status(program.engine._line._watch.endpoint)
        assert status.role == "leader"
        site.world.crash(status.node_id)
        await asyncio.sleep(3)
        site.world.start(status.node_id)
        await asyncio.sleep(7)


@pytest.mark.slow
@simulated
async def test_result_of_a_fresh_job_tells_no_end_that_was_undone(site, fresh):
    """The watch begins before the cancel or the purge, and reports both."""
    program = Program(site, "a")
    retried = await program.nap.aenqueue("retried")
    assert await retried.acancel()
    assert await retried.aretry()
    with pytest.raises(TimeoutError):
        await retried.aresult(1)

    await program.work()
    purged = await program.nap.aenqueue("purged")
    await asyncio.sleep(1)
    assert await program.queue.apurge("done") == 2
    with pytest.raises(kvorum.JobNotFoundError):
        await purged.aresult(1)


@pytest.mark.slow
@simulated
async def test_result_of_a_fresh_job_that_has_ended_already(site, fresh):
    """Done with a small or a large result, or cancelled; also at the second call."""
    program = Program(site, "a")
    cancelled = await program.nap.aenqueue("cancelled")
    await cancelled.acancel()
    await program.work()
    jobs = {value: await program.nap.aenqueue(value) for value in ("small", "large" * 250)}
    await asyncio.sleep(1)
    for _ in range(2):
        assert [await job.aresult(1) for job in jobs.values()] == [*jobs]
        with pytest.raises(kvorum.JobFailedError, match="was cancelled"):
            await cancelled.aresult(1)


@pytest.mark.parametrize(
    ("took_s", "own_s", "ahead"),
    [(0.01, 0.001, 41), (0.05, 0.001, 40), (0.05, 0.04, 20), (0.05, None, 20), (0.2, 0.001, 20)],
    ids=["quick", "held up by the worker", "slow task", "own time unknown", "slow hooks"],
)
def test_only_slow_jobs_shrink_the_claims(monkeypatch, took_s, own_s, ahead):
    """A quick job adds one, a slow job halves, and a short delay in the worker changes nothing."""
    monkeypatch.setattr(slots, "monotonic", iter([0, 0, took_s]).__next__)
    kind = slots.Slots(8, 8)
    kind.ahead = 40
    kind.enter(held := slots.Held(None, None, kind, 0))

    kind.leave(held, 0.02, own_s)

    assert kind.ahead == ahead
