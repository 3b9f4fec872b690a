"""The work for one waiter, one `stats` and one dead worker does not grow with the others. It is counted, not timed."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import sys
from types import SimpleNamespace

import pytest

import kvorum
from kvorum_client import Transaction, WatchRange
from kvorum_client._nodes.topology import Topology
from kvorum_client.queues.jobs import Jobs
from kvorum_client.tasks._api import waiters
from kvorum_client.tasks._parent.engine import Engine, LoopExecutor
from kvorum_client.tasks._stored import schema
from kvorum_client.toolkit import WATCH_RANGES_MAX
from tests.unit.tasks.programs import Program, simulated

CANCELLED = json.dumps({"state": "cancelled"}).encode()


@pytest.fixture
def rows(monkeypatch):
    """The number of keys that each read of a range has given."""
    counts, read = [], Transaction.read_range

    async def counting(*arguments, **options):
        counts.append(len(pairs := await read(*arguments, **options)))
        return pairs

    monkeypatch.setattr(Transaction, "read_range", counting)
    return counts


@contextlib.contextmanager
def lines_of(module):
    """Collects an item for each line of a module that runs."""
    lines, before = [], sys.gettrace()

    def note(*_):
        lines.append(None)
        return note

    sys.settrace(lambda frame, *_: note if frame.f_globals is vars(module) else None)
    try:
        yield lines
    finally:
        sys.settrace(before)


class Feed:
    """A watch that answers when the test says so, with the events that its ranges and its version ask for."""

    def __init__(self):
        self.events, self.shared, self._turn = [], waiters._SharedWatch(self), asyncio.Event()

    def hang_up(self):
        pass

    async def poll(self, ranges, version, _wait_s):
        assert len(ranges) <= WATCH_RANGES_MAX
        self._turn.clear()
        await self._turn.wait()
        found = [each for each in self.events[version:] if any(begin <= each.key < end for begin, end, _ in ranges)]
        return found, len(self.events)

    def wait(self, number):
        return asyncio.create_task(self.shared.wait(b"%06d" % number, len(self.events), is_behind=False))

    def end(self, number):
        self.events.append(SimpleNamespace(type="set", key=b"%06d" % number, value=CANCELLED))
        self.events[-1].version = len(self.events)

    async def answer(self):
        for _ in range(6):
            self._turn.set()
            await asyncio.sleep(0)


async def test_end_arrival_and_cancel_cost_the_same_among_many_waiters(monkeypatch):
    """Ten times the waiters run no more lines."""
    monkeypatch.setattr(waiters, "BUSY_S", 3600)
    costs = []
    for count in (200, 2000):
        feed = Feed()
        waits = [feed.wait(number) for number in range(count)]
        await feed.answer()
        with lines_of(waiters) as lines:
            feed.end(7)
            waits[8].cancel()
            waits.append(feed.wait(count))
            await feed.answer()
        assert [number for number, each in enumerate(waits) if each.done()] == [7, 8]
        costs.append(len(lines))
        for each in waits:
            each.cancel()
        await asyncio.wait(waits)
    assert 0 < costs[1] <= costs[0]


async def test_new_waiter_among_many_hears_an_end_before_its_first_call(monkeypatch):
    """Its key may lie before, among or behind the keys of the others."""
    monkeypatch.setattr(waiters, "BUSY_S", 3600)
    feed = Feed()
    waits = [feed.wait(number) for number in range(1000, 3000, 10)]
    await feed.answer()
    for number in random.Random(1).sample(range(1, 4000, 10), 60):
        new = feed.wait(number)
        feed.end(number)
        await feed.answer()
        assert new.result()["state"] == "cancelled"
    assert not any(each.done() for each in waits)
    for number in range(1000, 3000, 10):
        feed.end(number)
    await feed.answer()
    assert all(each.done() for each in waits)


@pytest.mark.slow
async def test_stats_read_a_few_keys_for_each_priority(rows):
    """The oldest job stands in the last priority."""
    async with kvorum.connect_async("memory:") as db:
        app = kvorum.Tasks(db)
        task = app.named("report")

        async def fill(tr):
            return [await task.using(tr=tr, priority=number % 10).aenqueue() for number in range(400)]

        oldest = await (await db.run(fill))[0].ainfo()
        rows.clear()
        stats = await app.queue().astats()
    assert stats.oldest_due_at == pytest.approx(oldest.due_at, abs=1e-5)
    assert sum(rows) <= 16 * 10


@pytest.mark.slow
async def test_dead_workers_are_removed_without_reading_all_others(rows):
    """Each holds slots of two limits. They die together, and one more dies later among many living ones."""
    async with kvorum.connect_async("memory:") as db:
        app, lease = kvorum.Tasks(db), await db.client.grant_lease(600)
        space, dead = app.store.space, [f"dead{number}" for number in range(100)]

        async def sign(tr):
            for worker in (*dead, *(f"living{number}" for number in range(200))):
                tr.set(schema.WORKER.key(space, worker), b'{"queues":["default"]}')
                tr.set(schema.SLOT.key(space, "a", worker, 1), b"true")
                tr.set(schema.SLOT.key(space, "b", worker, 2), b"true")
                if worker not in dead:
                    tr.set(schema.ALIVE.key(space, worker), b"true", lease=lease)

        async def cost_until_gone(worker):
            rows.clear()
            while await db.client.get(schema.WORKER.key(space, worker)):
                await asyncio.sleep(0.01)
            return sum(rows)

        await db.client.run(sign)
        engine = Engine(app, db, LoopExecutor(app, db, 1))
        running = asyncio.create_task(engine.run())
        assert await cost_until_gone(max(dead)) < 150 * len(dead)
        await db.client.delete(schema.ALIVE.key(space, "living7"))
        assert await cost_until_gone("living7") < 100
        engine.stop()
        await running
        slots = await db.client.get_range(*schema.SLOT.range(space))
        assert len(slots) == 2 * 199
        assert {app.store.parse(key).worker for key, _ in slots} == {each.id for each in await app.aworkers()}


@pytest.mark.slow
async def test_queue_dismisses_dead_workers_without_reading_all_others(rows):
    """A worker that has come back since the first step stays."""
    async with kvorum.connect_async("memory:") as db:
        home, lease = db / "queue", await db.client.grant_lease(600)
        jobs = Jobs(home.space, db.codec, 1, 0)
        await home.set_many({("worker", f"{number:02}"): True for number in range(30)})
        await db.client.run(lambda tr: jobs.tend(tr, None))
        await db.client.set(home.space.pack(("worker", "20", "alive")), b"true", lease=lease)
        while not await db.client.run(lambda tr: jobs.tend(tr, None)):
            pass
        assert sum(rows) < 3 * 30
        assert await db.client.run(jobs._workers) == {"20": True}


@pytest.mark.slow
@simulated
async def test_replies_of_a_watch_cause_no_new_choice_of_nodes(site, monkeypatch):
    """While all is well, only the rounds do, which come every five seconds."""
    client, choices, decide = Program(site, "a").db.client, [], Topology.decide
    watch, version = client.watch(), await client.run(lambda tr: tr.get_read_version())
    for number in range(100):
        if number == 20:
            monkeypatch.setattr(Topology, "decide", lambda *given: choices.append(None) or decide(*given))
        _, version = await watch.poll([WatchRange(b"a", b"b")], version, 0.2)
    assert len(choices) < 30
