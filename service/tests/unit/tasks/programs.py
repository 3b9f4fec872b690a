"""Programs with tasks on three simulated nodes, in virtual time."""

from __future__ import annotations

import asyncio
import functools
import itertools
from collections import Counter

import pytest

import kvorum
from kvorum_client._connections.connection import Connection
from kvorum_client._connections.watching import WatchConnection
from kvorum_client._jobs import job_clock
from kvorum_client.tasks._parent import engine
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from tests.unit.database import simulation
from tests.unit.database.queues import Clock

DAY = 86_400


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    ids = itertools.count()
    monkeypatch.setattr(engine, "QUICK_S", 0.5)  # simulated commits are slow
    monkeypatch.setattr(job_clock, "new_id", lambda: f"{next(ids):08}")
    monkeypatch.setattr(job_clock, "wall", made := Clock())
    return made


@pytest.fixture
def sent(monkeypatch):
    """Requests by method, without renewals and questions about the nodes."""
    counts, call, watch = Counter(), Connection.call, WatchConnection.watch

    def counting(connection, method, *arguments, **options):
        if method.name not in {"getStatus", "renewLease"}:
            counts[method.name] += 1
        return call(connection, method, *arguments, **options)

    monkeypatch.setattr(Connection, "call", counting)
    monkeypatch.setattr(WatchConnection, "watch", lambda *arguments: counts.update(["watch"]) or watch(*arguments))
    return counts


def simulated(story):
    """Its programs end with it: else the garbage collector would end them during another test."""

    @functools.wraps(story)
    async def tidy(site, **parameters):
        site.programs = []
        try:
            await story(site, **parameters)
        finally:
            for program in site.programs:
                if program.running is not None:
                    program.running.cancel()
                    await asyncio.wait([program.running])
                await program.db.close()

    return simulation.simulated(tidy)


class Program:
    """A program with the task ``nap``, which sleeps and counts its effect."""

    def __init__(self, site, name, **options):
        self.site, self.name, self.db = site, name, site.connect(name)
        self.app = kvorum.Tasks(self.db)
        self.queue = self.app.queue()
        self.begun, self.inside, self.running = [], [], None
        site.programs.append(self)
        self.nap = self.app.task(name="nap", **options)(self._nap)

    async def _nap(self, tr, value, seconds=0):
        self.begun.append(value)
        self.inside.append(value)
        try:
            await asyncio.sleep(seconds)
        finally:
            self.inside.remove(value)
        tr.add(("effect", value))
        return value

    async def work(self, slots=1, **options):
        self.engine = Engine(self.app, self.db, LoopExecutor(self.app, self.db, slots), **options)
        self.running = asyncio.create_task(self.engine.run())
        await self.engine.ready.wait()
        return self

    async def kill(self):
        self.site.cut(self.name)
        self.running.cancel()
        await asyncio.wait([self.running])

    async def fill(self, values, task=None, **kwargs):
        async def put(tr):
            return [await (task or self.nap).using(tr=tr).aenqueue(value, **kwargs) for value in values]

        return await self.db.run(put)

    async def slow_among_quick(self, value):
        """A slow job and the one behind it, which a worker claims ahead."""

        async def put(tr):
            calls = [*((number, 0) for number in range(20)), (value, 60), ("behind", 0)]
            return [await self.nap.using(tr=tr).aenqueue(*call) for call in calls]

        return (await self.db.run(put))[-2:]

    async def effects(self):
        return {key[1]: count async for key, count in self.db.items("effect")}

    async def parts(self):
        return {key[1] async for key in self.db.keys("kvorum.tasks")}
