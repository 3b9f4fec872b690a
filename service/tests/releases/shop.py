"""A user's program with queues, recipes and CBOR values, for releases from 0.3.0 on: python shop.py STEP URL."""

# ruff: noqa: T201

import asyncio
import json
import os
import sys
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import kvorum

YEAR_S = 366 * 86_400
LARGE = "a value with a key of its own " * 40
VALUES = {
    "bytes": b"\x00\xff",
    "as long as a counter": "7 chars",
    "counter": -5,
    "numbers": [2**70, 1.5, Decimal("19.90"), Decimal("-0"), Decimal("Infinity")],
    "times": [datetime(2020, 1, 2, 3, 4, 5, 6, UTC), datetime.fromisoformat("2020-01-02T03:04"), date(2020, 1, 2)],
    "durations": [time(3, 4), timedelta(days=-1, microseconds=1)],
    "keys": {1: {2}, (3, "a"): None, UUID(int=4): True},
    "stamp": kvorum.Versionstamp(bytes(range(10)), 1),
}


def opened(url):
    return kvorum.connect_async(f"{url}?timeout=120")


def orders(db):
    return kvorum.AsyncQueue(db, "orders", backoff=60, ttl=YEAR_S)


def nightly(db):
    return kvorum.AsyncSchedule(kvorum.AsyncQueue(db, "reports"), "nightly", "@daily", catch_up=2)


def logins(db):
    return kvorum.AsyncRateLimiter(db, "logins", 5, per=YEAR_S)


async def follow(db, last):
    """The changes of products that the subscription has not handled, up to that of ``last``."""
    subscription, heard = kvorum.AsyncSubscription(db, "prices", "product", batch=1), {}

    async def note(tr, change):
        heard["forget all" if change.cleared else change.key[1]] = change.value
        if change.key == ("product", last):
            subscription.stop()

    await subscription.run(note)
    return heard


async def begin(db):
    """Values, a finished job, a dead letter, and a schedule."""
    await (db / "cbor").with_codec("cbor").set_many(VALUES)
    await db.set_many({"kept": 1, "persisted": 2}, ttl=YEAR_S)
    await db.set_many({"expiring": 3, "removed": 4})
    async with orders(db) as queue:
        await queue.put("done", key="done", remember=YEAR_S)
        await queue.finish(await queue.take())
        await queue.put("dead", key="dead")
        await queue.fail(await queue.take(), "out of stock", retry=False)
    await nightly(db).tick()
    await logins(db).hit("ana", cost=2)


async def crash(db):
    """Use the calls of cluster version 7, fill the queue, and die as a worker, a leader and a holder of a permit."""
    await db.set("kept", 10, keep_ttl=True)
    await db.persist("persisted")
    await db.expire("expiring", YEAR_S)
    await db.remove("removed")
    await db.increment("counted", 7, ttl=YEAR_S)
    assert await db.set_if_absent("swapped", "first")
    assert await db.compare_and_set("swapped", "first", "second")
    assert not await db.set_if_absent("swapped", "third")
    await db.set(("product", "tea"), 3)
    await follow(db, "tea")
    await db.set(("product", "wine"), 9)

    queue = orders(db)
    await queue.put("failed once")
    await queue.fail(await queue.take(), "try later")
    await queue.put("running")
    await queue.take()
    await queue.put("waiting", key="waiting")
    await queue.put(LARGE)
    await queue.put("delayed", delay=86_400)
    await kvorum.AsyncElection(db, "scheduler", ttl=YEAR_S).campaign("10.0.0.7:8000")
    await kvorum.AsyncSemaphore(db, "exports", 2, ttl=YEAR_S).permit().acquire()
    print(json.dumps(await contents(db)), flush=True)
    os._exit(0)


async def contents(db):
    """What can be seen without a change, as JSON values."""

    def job(found):
        return [found.id, found.value, found.attempt, found.due_at, found.error]

    *counts, oldest = await orders(db).stats()
    leader = await kvorum.AsyncElection(db, "scheduler").leader()
    names = ("kept", "persisted", "expiring", "removed", "counted", "swapped")
    return {
        "values": {name: await db.get(name) for name in names},
        "with a TTL": [name for name in names if 0 < (await db.ttl(name) or 0) <= YEAR_S],
        "cbor": {name: repr(value) async for name, value in (db / "cbor").with_codec("cbor").items()},
        "queues": await kvorum.AsyncQueue.names(db),
        "counts": counts,
        "oldest": job(oldest),
        "dead": [*map(job, await orders(db).dead())],
        "leader": leader and [*leader],
        "permits": [holder.token for holder in await kvorum.AsyncSemaphore(db, "exports", 2).holders()],
    }


async def show(db):
    print(json.dumps(await contents(db)))


async def main(step, url):
    async with opened(url) as db:
        await globals()[step](db / "shop")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
