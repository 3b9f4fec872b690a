"""What the tests of queues share."""

from __future__ import annotations

import asyncio
from datetime import datetime

import kvorum


class Clock:
    """The programs' wall clock."""

    ahead = 1_800_000_000.0

    def __call__(self):
        return asyncio.get_running_loop().time() + self.ahead

    def set(self, text):
        self.ahead += datetime.fromisoformat(text).timestamp() - self()


def queue_of(site, program, **options):
    return kvorum.AsyncQueue(site.connect(program), "orders", **options)


async def fill(queue, values):
    async def put(tr):
        for value in values:
            await queue.put(value, tr=tr)

    await queue.db.run(put)


async def drain(queue):
    taken = []

    async def note(tr, job):
        taken.append(job)

    await queue.work(note, idle=0)
    return taken


async def count(tr, job):
    tr.add(("effect", job.value))
