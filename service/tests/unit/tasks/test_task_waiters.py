"""Callers that wait for results share a few connections."""

from __future__ import annotations

import asyncio
import contextlib
import random
import subprocess
import sys
import weakref

import pytest

import kvorum
from kvorum_client._connections import watching
from kvorum_client._connections.pool import NodePool
from kvorum_client.tasks._api import waiters
from kvorum_client.toolkit import WATCH_WAIT_S
from tests.support.garbage import collect_garbage
from tests.unit.tasks import programs
from tests.unit.tasks.programs import Program, simulated

clock = programs.clock


@pytest.fixture
def dialled(monkeypatch):
    """The connections that watches have opened."""
    connections, connect = [], NodePool.connect

    async def noting(pool, deadline):
        connections.append(await connect(pool, deadline))
        return connections[-1]

    monkeypatch.setattr(NodePool, "connect", noting)
    return connections


@pytest.mark.slow
@simulated
async def test_waiters_come_and_go_on_a_few_connections(site, dialled):
    """More than a watch has ranges, two for some jobs; each hears of its own job, also over a failover."""
    program, chance = Program(site, "a"), random.Random(1)
    jobs = await program.fill(range(250))

    async def wait(job, after_s):
        await asyncio.sleep(after_s)
        with contextlib.suppress(TimeoutError):
            await job.aresult(chance.random())
        with pytest.raises((kvorum.JobFailedError, kvorum.JobNotFoundError)) as caught:
            await job.aresult()
        return caught.type

    waits = [asyncio.create_task(wait(job, chance.random() * 3)) for job in jobs + jobs[:20]]
    await asyncio.sleep(6)
    assert 0 < sum(not each.retired for each in dialled) <= waiters.WATCHES_MAX
    site.world.crash(site.world.leader().node_id)
    for job in jobs[20::10]:
        await job.acancel()
    await asyncio.sleep(15)
    assert [index for index, each in enumerate(waits) if each.done()] == [*range(20, 250, 10)]
    await program.queue.apurge()
    ends = await asyncio.wait_for(asyncio.gather(*waits), 5)
    assert (ends.count(kvorum.JobFailedError), ends.count(kvorum.JobNotFoundError)) == (23, 247)
    await asyncio.sleep(waiters.LINGER_S + watching.IDLE_S + WATCH_WAIT_S + 1)
    assert all(each.retired for each in dialled)


@simulated
async def test_next_wait_takes_the_connection_of_the_last(site, dialled):
    """So a program that calls one task after the other connects once."""
    program = Program(site, "a")
    for _ in range(3):
        job = await program.nap.aenqueue(1)
        waiting = asyncio.create_task(job.aresult())
        await asyncio.sleep(1)
        await job.acancel()
        with pytest.raises(kvorum.JobFailedError):
            await waiting
    assert len(dialled) == 1


async def test_waiting_keeps_no_closed_database_alive(monkeypatch):
    """Programs may open one for each request."""
    monkeypatch.setattr(waiters, "LINGER_S", 0)
    async with kvorum.connect_async("memory:") as db:
        job = await kvorum.Tasks(db).task(lambda: None).aenqueue()
        with pytest.raises(TimeoutError):
            await job.aresult(0.2)
    client = weakref.ref(db.client)
    del db, job
    await asyncio.sleep(0.01)  # timers run in their order
    collect_garbage()
    assert client() is None


PROGRAM = """
import asyncio, os, sys, time, kvorum
from concurrent.futures import ThreadPoolExecutor
from kvorum_client.tasks._api import waiters
from kvorum_client.tasks.eager import EagerWorker
from kvorum_client.toolkit import on_loop

app = kvorum.Tasks(sys.argv[1])
echo = app.task(name="echo")(lambda n: n)


async def waiting():
    loop = asyncio.get_running_loop()
    watches = [each for place, each in waiters._watches.items() if loop in place]
    return len(watches), sum(len(each.waiters) for each in watches)


def play(meanwhile):
    jobs = [echo.enqueue(n) for n in range(12)]
    with ThreadPoolExecutor(24) as pool:
        waits = [pool.submit(job.result, 50) for job in jobs]
        waits += [pool.submit(asyncio.run, job.aresult(50)) for job in jobs]
        while app.connection.run(on_loop(waiting())) != (4, 24):
            time.sleep(0.01)
        meanwhile()
        assert [each.result() for each in waits] == [*range(12)] * 2


def fork():
    if (pid := os.fork()) == 0:
        play(lambda: EagerWorker().run(app))
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0


play(fork)
"""


@pytest.mark.slow
def test_threads_loops_and_a_fork_wait_together(tmp_path):
    """The child runs the jobs for which its parent has been waiting since before the fork."""
    command = [sys.executable, "-W", "ignore", "-c", PROGRAM, f"file:{tmp_path}"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=55, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")
