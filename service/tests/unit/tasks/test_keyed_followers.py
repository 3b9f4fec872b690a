"""Jobs that have both a key and predecessors, on three simulated nodes."""

import asyncio

import pytest

from kvorum_client._jobs import job_clock
from tests.unit.tasks import programs
from tests.unit.tasks.programs import simulated
from tests.unit.tasks.workflows import Program

clock = programs.clock


async def line(program, delays):
    """Predecessors with these delays, and a follower of each under one key."""
    firsts = [await program.plain.using(delay=delay).aenqueue(number) for number, delay in enumerate(delays)]
    return firsts, [await program.gather.using(key="k", after=[each]).aenqueue() for each in firsts]


async def ran_in_order(jobs):
    infos = [await job.ainfo() for job in jobs]
    times = [time for info in infos for time in (info.started_at, info.finished_at)]
    return times == sorted(times)


@simulated
async def test_only_a_job_with_the_same_predecessors_is_a_duplicate(site):
    """The others run in the order of their calls, although their predecessors end in the opposite order."""
    program = Program(site, "a")
    firsts, followers = await line(program, [3, 2, 0])
    keyed = program.gather.using(key="k")
    for same in keyed.using(after=firsts[-1:]), keyed, keyed.using(after=firsts, rerun=False):
        assert (await same.aenqueue()).id == followers[-1].id
    await program.work(slots=3)
    assert [await job.aresult(30) for job in followers] == [[0], [1], [2]]
    assert await ran_in_order(followers)


@simulated
async def test_job_without_predecessors_stands_for_no_follower(site):
    """The holder would run before the follower's predecessor."""
    program = Program(site, "a")
    holder = await program.gather.using(key="k").aenqueue()
    _, [follower] = await line(program, [2])
    await program.work()
    assert (await holder.aresult(30), await follower.aresult(30)) == ([], [0])


@pytest.mark.parametrize("how", ["cancelled", "loses its predecessor", "dies"])
@simulated
async def test_line_keeps_its_order_and_its_key_without_its_middle(site, how):
    """The last job does not share the fate of the one before it."""
    program = Program(site, "a")
    firsts, (head, middle, last) = await line(program, [8, 3600, 0])
    if how == "dies":
        fails = await program.app.task(name="fails", attempts=1)(program.app.named("none").function).aenqueue()
        await asyncio.gather(middle.acancel(), last.acancel())
        middle, last = [await program.gather.using(key="k", after=[each]).aenqueue() for each in (fails, firsts[2])]
    else:
        await (middle if how == "cancelled" else firsts[1]).acancel()
    await program.work(slots=3)
    await asyncio.sleep(2)
    assert (await program.gather.using(key="k").aenqueue()).id == last.id
    assert not await last.aretry()
    assert await last.aresult(60) == [2]
    assert await ran_in_order([head, last])
    assert (await middle.ainfo()).state == ("dead" if how == "dies" else "cancelled")


@simulated
async def test_key_goes_back_past_cancelled_successors(site):
    """The first job is the only one left."""
    program = Program(site, "a")
    _, (head, middle, last) = await line(program, [0, 0, 0])
    await middle.acancel()
    await last.acancel()
    assert (await program.gather.using(key="k").aenqueue()).id == head.id


@pytest.mark.slow
@simulated
async def test_end_of_a_job_releases_the_next_in_a_long_line(site):
    """Successors of this age that asked for their turn would take a virtual minute."""
    program = Program(site, "a")
    _, followers = await line(program, [30] + [0] * 14)
    await program.work(slots=3)
    await followers[0].aresult(60)
    began = job_clock.wall()
    assert await followers[-1].aresult(200) == [14]
    assert job_clock.wall() - began < 20


@simulated
async def test_line_follows_its_task_to_another_queue(site):
    """No worker takes the old queue."""
    program = Program(site, "a")
    firsts = [await program.plain.aenqueue(number) for number in range(4)]
    for first, queue in zip(firsts, ["old", "old", "old", "default"], strict=True):
        last = await program.gather.using(key="k", after=[first], queue=queue).aenqueue()
    await program.work()
    assert await last.aresult(60) == [3]
