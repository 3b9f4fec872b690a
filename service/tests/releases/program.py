"""
A user's program that runs with the client of any release: python program.py STEP URL RELEASE.

RELEASE says which features it uses. With 0.1.0 it keeps to what that release has.
"""

# ruff: noqa: T201

import asyncio
import contextlib
import hashlib
import json
import os
import sys

import kvorum
from kvorum_client import KvorumClient

YEAR_S = 366 * 86_400
"""The longest TTL."""


@contextlib.asynccontextmanager
async def opened(url, release):
    """The client for bytes, and the database if the release has one."""
    if release == "0.1.0":
        async with KvorumClient(url.removeprefix("kvorum://").split(","), timeout_s=120) as client:
            yield client, None
    else:
        async with kvorum.connect_async(f"{url}?timeout=120") as db:
            yield db.client, db / "app"


async def begin(client, db):
    """Write keys of every kind, and more than a segment of log."""
    for number in range(30):
        await client.set(b"key/%02d" % number, b"first %d" % number)
    for number in range(3):
        await client.set(b"large/%d" % number, bytes([number]) * 400_000)
    await client.set(b"\x00\xfe\xff", bytes(range(256)))
    await client.set(b"empty", b"")
    await client.set(b"ana", b"100", family="accounts")
    stamped = await client.set_versionstamped_key(b"event/" + bytes(10), b"happened", family="stamps")
    assert await client.get(stamped, family="stamps") == b"happened"
    if db is not None:
        await db.set(("user", 7, b"\x00", 1.5, None, True), {"name": "Zoë", "cart": ["tea", 2]})
        await db.add("visits", 40)
        for number in range(5):
            await db.set(("job", number), number, ttl=YEAR_S)
        await db.set("session", "lasts a year", ttl=YEAR_S)
        await client.set(b"leased/first", b"1", lease=await client.grant_lease(YEAR_S))


async def change(client, db):
    """Overwrite, delete and clear some of them."""

    async def transfer(tr):
        assert await tr.get(b"ana", family="accounts") == b"100"
        tr.set(b"ana", b"70", family="accounts")
        tr.set(b"bo", b"30", family="accounts")

    async def miss(tr):
        tr.compare_and_clear(b"unmatched", b"another value")

    for number in range(0, 30, 3):
        await client.set(b"key/%02d" % number, b"second %d" % number)
        await client.delete(b"key/%02d" % (number + 1))
    await client.run(transfer)
    if db is not None:
        await db.add("visits", 2)
        await db.delete(("job", 0))
        await db.clear("job")
        await db.set(("job", 3), "after the clear")
        await client.set(b"unmatched", b"stays", ttl_s=YEAR_S)
        await client.run(miss)
        await client.set(b"leased/second", b"2", lease=await client.grant_lease(YEAR_S))


async def use(client, db):
    """Both, and what leaves nothing behind: a lock and a watch."""
    await begin(client, db)
    await change(client, db)
    if db is not None:
        async with db.watch("flag") as changes, db.lock("brief", ttl=60):
            await db.set("flag", 1)
            assert (await anext(changes)).value == 1
            await db.delete("flag")


async def crash(client, db):
    """Change, and die with a lock in hand."""
    await change(client, db)
    if db is not None:
        await db.lock(("report", 1), ttl=YEAR_S).__aenter__()
    print(json.dumps(await contents(client, db)), flush=True)
    if db is not None:
        await client.set(b"\xf0brief", b"lasts two seconds", ttl_s=2)
    os._exit(0)


async def contents(client, db):
    """All that can be read, as JSON values."""

    async def pairs(family):
        found = await client.get_range(b"", b"\xf0", family=family)
        found = [p for p in found if family or not p.key.startswith(b"\x02shop\x00")]  # shop.py reads its own
        return {repr(p.key): repr(p.value) if len(p.value) < 99 else hashlib.sha256(p.value).hexdigest() for p in found}

    found = {family or "default": await pairs(family) for family in (None, "accounts", "stamps")}
    if db is not None:
        found["items"] = {repr(key): value async for key, value in db.items()}
        found["leases"] = {str(lease.lease_id): [lease.ttl_s, lease.keys] for lease in await client.list_leases()}
        found["locks"] = sorted(await pairs("kvorum.locks"))
    return found


async def show(client, db):
    print(json.dumps(await contents(client, db)))


async def count(client, db):
    """Increment a key in transactions until stdin ends; print how often."""

    async def increment(tr):
        tr.set(b"count", b"%d" % (int(await tr.get(b"count") or 0) + 1))

    ended, done = asyncio.create_task(asyncio.to_thread(sys.stdin.read)), 0
    while not ended.done():
        await client.run(increment, timeout_s=120)
        done += 1
        if done == 1:
            print("counting", flush=True)
        await asyncio.sleep(0.01)
    print(done)


async def hold(client, db):
    """Try a lock, wait for it, print its token, and hold it until stdin ends."""
    try:
        async with db.lock(("report", 1), ttl=60, timeout=0):
            print("free", flush=True)
    except TimeoutError:
        print("taken", flush=True)
    async with db.lock(("report", 1), ttl=60) as lock:
        print(lock.token, flush=True)
        await asyncio.to_thread(sys.stdin.read)
        await db.run(lock.confirm)


async def main(step, url, release):
    async with opened(url, release) as (client, db):
        await globals()[step](client, db)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
