"""The requests of a table's changes, and the entries of records that a transaction has read before it puts them."""

from __future__ import annotations

import asyncio
import contextlib
import math
from dataclasses import dataclass, replace

import pytest

import kvorum
from tests.unit.database.simulation import connect, simulated


@dataclass
class Seat:
    id: int
    code: str
    price: int = 0


seats = kvorum.AsyncTable("seat", Seat, key="id")
by_code, by_price = seats.index("code", unique=True), seats.index("price")

READS = {
    "get_many": (1, lambda tr: seats.get_many(tr, [1, 2, 3])),
    "snapshot": (1, lambda tr: seats.get_many(tr.snapshot, [1, 2, 3])),
    "page": (2, seats.page),
    "page of an index": (2, by_price.page),
}


async def filled(site, ttl=None):
    db, counter = await connect(site, "A")
    await seats.prepare(db)
    await seats.put_many(db, [Seat(number, f"S{number}") for number in (1, 2, 3)], ttl=ttl)
    return db, counter


async def unique_entry(db):
    """The key of the first seat's entry."""
    return (await db.client.get_keys(db.space.pack(("seat", "unique")), limit=1))[0]


async def lifetimes(db):
    """Of the keys of the table, without its definition."""
    keys = [key for key in await db.client.get_keys() if b"definition" not in key and b"walk" not in key]
    return sorted(await db.client.transaction().ttl_many(keys))


def dearer(seat):
    return replace(seat, price=seat.price + 1)


async def get_and_put(tr, **options):
    await seats.put(tr, dearer(await seats.get(tr, 1)), **options)


@pytest.mark.parametrize("name", READS)
@simulated
async def test_puts_of_read_records_ask_nothing(site, name):
    """Also if they are gathered."""
    db, counter = await filled(site)
    requests, read = READS[name]

    async def body(tr):
        found = await read(tr)
        await asyncio.gather(*(seats.put(tr, dearer(seat)) for seat in getattr(found, "items", found)))

    assert len(await counter.of(db.run(body))) == requests + 1
    assert (await by_price.count(db, 1), await seats.check(db)) == (3, [])


@pytest.mark.parametrize("ttl", [None, 60])
@simulated
async def test_update_is_two_requests_and_keeps_the_end(site, ttl):
    """Its first read brings the TTL."""
    db, counter = await filled(site, ttl)
    await asyncio.sleep(10)
    assert await counter.of(seats.update(db, 1, dearer)) == ["getMany", "atomicCommit"]
    assert await lifetimes(db) == pytest.approx([50 if ttl else math.inf] * 9, abs=1)


@simulated
async def test_new_entry_ends_with_a_record_that_was_read_long_before(site):
    """The TTL of the first read would be too long."""
    db, _ = await filled(site, 60)

    async def body(tr):
        await seats.get(tr, 1)
        await asyncio.sleep(5)
        await seats.update(tr, 1, dearer)

    await db.run(body)
    assert await lifetimes(db) == pytest.approx([55] * 9, abs=1)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["get_many", "page"])
@pytest.mark.parametrize(("before", "puts"), [(60, [None]), (None, [30]), (None, [30, None]), (None, [None, 30])])
@simulated
async def test_entries_get_the_end_of_the_last_put(site, name, before, puts):
    """Also the unique ones that stay."""
    db, _ = await filled(site, before)

    async def body(tr):
        found = await READS[name][1](tr)
        for ttl in puts:
            await seats.put_many(tr, getattr(found, "items", found), ttl=ttl)

    await db.run(body)
    assert await lifetimes(db) == pytest.approx([puts[-1] or math.inf] * 9, abs=1)


@simulated
async def test_end_that_a_record_gets_meanwhile_is_a_conflict(site):
    """The second run knows of it, and takes it off the entries too."""
    db, _ = await filled(site)
    runs = []

    async def body(tr):
        found = await seats.get_many(tr, [1, 2, 3])
        if not runs:
            await seats.put_many(db, found, ttl=60)
        runs.append(await seats.put_many(tr, found))

    await db.run(body)
    assert (len(runs), await lifetimes(db)) == (2, [math.inf] * 9)


CHANGES = {
    "put": get_and_put,
    "put with a TTL": lambda tr: get_and_put(tr, ttl=5),
    "put that keeps the TTL": lambda tr: get_and_put(tr, keep_ttl=True),
    "put without a read": lambda tr: seats.put(tr, Seat(1, "S1", 5)),
    "update": lambda tr: seats.update(tr, 1, dearer),
    "new code": lambda tr: seats.update(tr, 1, lambda seat: replace(seat, code="T")),
    "delete": lambda tr: seats.delete(tr, 1),
}


@pytest.mark.slow
@pytest.mark.parametrize("ttl", [None, 600])
@simulated
async def test_lost_entry_stays_with_the_record_that_has_taken_it(site, ttl):
    """No change of the first record touches its value or its TTL."""
    db, _ = await filled(site, ttl)
    entry = await unique_entry(db)
    for change in CHANGES.values():
        await seats.delete(db, 9)
        await seats.put(db, Seat(1, "S1"), ttl=ttl)
        await db.client.delete(entry)
        await seats.put(db, Seat(9, "S1"), ttl=100)
        with contextlib.suppress(kvorum.DuplicateError):
            await db.run(change)
        assert ((await by_code.get(db, "S1")).id, await db.client.ttl(entry)) == (9, pytest.approx(100, abs=1))


@pytest.mark.parametrize("plain_reads", [0, 1, 2])
@simulated
async def test_record_that_loses_its_end_gets_back_an_entry_that_has_expired_early(site, plain_reads):
    """Also if a plain read, which brings no TTL, has fetched the record before."""
    db, _ = await filled(site, 60)
    await db.client.expire(await unique_entry(db), 1)
    await asyncio.sleep(3)

    async def body(tr):
        for read in [lambda: tr.get("other"), tr.client.get_range][2 - plain_reads :]:
            await read()
        await get_and_put(tr)

    await db.run(body)
    assert await by_code.get(db, "S1") == Seat(1, "S1", 1)


@simulated
async def test_entry_that_stays_is_refused_to_another_record_of_the_batch(site):
    """Although its own record does not read it."""
    db, _ = await filled(site)

    async def body(tr):
        first, second = await seats.get_many(tr, [1, 2])
        await seats.put_many(tr, [replace(second, code=first.code), first])

    with pytest.raises(kvorum.DuplicateError):
        await db.run(body)
