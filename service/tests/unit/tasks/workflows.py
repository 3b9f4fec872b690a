"""A simulated program whose jobs wait for others."""

from __future__ import annotations

import asyncio
import contextlib
import json

import kvorum
from kvorum_client import WatchRange
from tests.unit.tasks import programs


class Program(programs.Program):
    """Also has ``plain``, which takes no ``tr``, and ``gather``, which returns its predecessors' results."""

    def __init__(self, site, name, **options):
        super().__init__(site, name, **options)
        self.plain = self.app.task(name="plain", **options)(self._plain)
        self.gather = self.app.task(name="gather", attempts=1)(self._gather)
        self.is_mended = False

    async def _plain(self, value, seconds=0):
        self.begun.append(value)
        await asyncio.sleep(seconds)
        if value == "bad" and not self.is_mended:
            raise KeyError(value)
        return value

    async def _gather(self):
        self.begun.append("gather")
        return kvorum.current_job().results

    async def chain(self, first, length):
        jobs = [first]
        for _ in range(length):
            jobs.append(await self.plain.using(after=jobs[-1:]).aenqueue("link"))
        return jobs

    @contextlib.asynccontextmanager
    async def commits(self):
        """Gives the version of the commit that has brought each job into each state."""
        found = {}

        async def note():
            async for event in watch:
                if event.value:
                    record = json.loads(event.value)
                    found.setdefault((record["id"], record["state"]), event.version)

        async with self.db.client.watch(ranges=[WatchRange(*self.app.store.space.range("job"))]) as watch:
            noting = asyncio.create_task(note())
            try:
                yield found
                await asyncio.sleep(1)
            finally:
                noting.cancel()
