"""Two versions of a program share a table, on three simulated nodes and virtual time."""

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal

import pytest

import kvorum
from kvorum_client.tables import _walks
from tests.unit.database.simulation import connect, simulated

KEYS = 12


@dataclass
class Old:
    id: int
    number: int | None


@dataclass
class New(Old):
    price: Decimal = Decimal(5)


class Shop:
    """The older version has one index. The newer one adds a field, an index on it, and a unique index."""

    def __init__(self, site, seed):
        self.site, self.chance = site, random.Random(seed)
        self.dbs = [site.connect(name) for name in "abc"]
        self.old, self.new = kvorum.AsyncTable("t", Old, key="id"), kvorum.AsyncTable("t", New, key="id")
        self.plain = self.old.index("number")
        self.by_price, self.unique = self.new.index("price"), self.new.index("number", unique=True)
        self.model = {}
        """Each record as the newer version must see it, and the earliest time at which it may expire."""
        self.seen, self.duplicates = set(), set()

    async def write(self, key):
        chance, db = self.chance, self.chance.choice(self.dbs)
        number, ttl = chance.choice([None, *range(2 * KEYS)]), chance.choice([None, None, 0.5, 2])
        table = chance.choice([self.old, self.new])
        record = Old(key, number) if table is self.old else New(key, number, Decimal(chance.randint(-20, 20)) / 2)
        deletes, ends = chance.random() < 0.15, self.site.world.now() + (ttl or 1e9)

        async def body(tr):
            before = await self.new.get(tr, key)
            await (table.delete(tr, key) if deletes else table.put(tr, record, ttl=ttl))
            return before

        await asyncio.sleep(chance.random() / 10)
        try:
            before = await db.run(body)
        except kvorum.DuplicateError:
            self.seen.add("refused put")
            return
        if deletes:
            self.model.pop(key, None)
        else:
            kept = self.model[key][0].price if before else New.price
            self.model[key] = New(key, number, getattr(record, "price", kept)), ends

    async def prepare(self):
        """It crashes at a random moment, if it has not ended by then."""
        try:
            await asyncio.wait_for(self.new.prepare(self.chance.choice(self.dbs)), self.chance.random() / 2)
        except (TimeoutError, kvorum.DuplicateError, kvorum.NotPreparedError) as error:
            self.seen.add(type(error).__name__)
            self.duplicates.update(getattr(error, "keys", ()))

    async def finish(self):
        """Change the duplicates that ``prepare`` names, until it has filled the indexes."""
        while True:
            try:
                return await self.new.prepare(self.dbs[0])
            except kvorum.DuplicateError as error:
                self.seen.add("DuplicateError")
                await self.write(error.keys[1])

    async def drop(self):
        await asyncio.sleep(self.chance.random() / 50)
        await self.chance.choice([self.unique, self.by_price]).drop(self.dbs[0])

    async def fail_over(self):
        await asyncio.sleep(self.chance.random() / 50)
        world = self.site.world
        leader = next(node for node in world.node_ids if world.process(node) is world.leader())
        world.crash(leader)
        await self.site.until(world.leader)
        world.start(leader)

    async def check(self, tr):
        records = (await self.new.page(tr)).items
        assert records == [self.model[record.id][0] for record in records]
        for key in self.model.keys() - {record.id for record in records}:
            assert self.model[key][1] <= self.site.world.now()
            self.seen.add("expiry")
        by_number = sorted(records, key=lambda record: -1 if record.number is None else record.number)
        by_price = sorted(records, key=lambda record: record.price)
        for name, expected in {"plain": by_number, "unique": by_number, "by_price": by_price}.items():
            with suppress(kvorum.NotPreparedError):
                index = getattr(self, name)
                assert [record.id for record in (await index.page(tr)).items] == [record.id for record in expected]
                assert await index.count(tr) == len(records)
                self.seen.add(name)


@pytest.mark.slow
@pytest.mark.extended(after=1)
@pytest.mark.parametrize("seed", range(4))
@simulated
async def test_filled_indexes_equal_a_scan_after_each_step(site, seed, monkeypatch):
    """In a step, writes race with two calls of ``prepare``, and at times with a drop or a failover."""
    monkeypatch.setattr(_walks, "BATCH_RECORDS", 3)
    shop = Shop(site, seed)
    await shop.old.prepare(shop.dbs[0])
    await asyncio.gather(*map(shop.write, range(KEYS)))
    for key in (KEYS, KEYS + 1):
        await shop.old.put(shop.dbs[0], Old(key, 99))
        shop.model[key] = New(key, 99), 1e9

    for step in range(30):
        keys, shop.duplicates = sorted({*shop.chance.sample(range(KEYS), 4), *shop.duplicates}), set()
        troubles = [shop.fail_over()] if step % 15 == 12 else [shop.drop()] if step % 4 == 3 else []
        await asyncio.gather(*map(shop.write, keys), shop.prepare(), shop.prepare(), *troubles)
        if step % 12 == 8:  # so the next steps write beside filled indexes, whatever the crashes have left
            await shop.finish()
        await shop.dbs[0].run(shop.check)

    assert shop.seen >= {"plain", "unique", "by_price", "expiry", "refused put", "TimeoutError", "DuplicateError"}


@simulated
async def test_put_and_page_take_two_requests_each(site):
    """The check of the definition travels with the reads of the records."""
    (db, counter), shop = await connect(site, "counted"), Shop(site, 1)
    await shop.new.prepare(db)

    assert await counter.of(shop.new.put(db, New(1, 1))) == ["getMany", "atomicCommit"]
    assert await counter.of(shop.new.put(db, New(1, 2))) == ["getMany", "atomicCommit"]
    assert await counter.of(shop.by_price.page(db)) == ["getRange", "getMany"]


@pytest.mark.slow
@simulated
async def test_hot_record_does_not_hold_up_the_filling(site):
    """Older code writes it without a pause."""
    shop = Shop(site, 1)
    await shop.old.prepare(shop.dbs[0])
    await shop.old.put(shop.dbs[0], Old(1, 1))
    filling = asyncio.create_task(shop.new.prepare(shop.dbs[1]))
    for number in range(40):
        await shop.old.put(shop.dbs[0], Old(1, number))

    assert filling.done()
    assert await shop.unique.get(shop.dbs[0], 39) == New(1, 39)


@simulated
async def test_page_through_a_snapshot_takes_its_turn(site):
    """The update would otherwise move the record between the page's two reads."""
    db, shop = site.connect("a"), Shop(site, 1)
    await shop.new.prepare(db)
    await shop.new.put(db, New(1, 1))

    async def body(tr):
        await shop.new.put(tr, New(1, 2))
        return await asyncio.gather(shop.by_price.page(tr.snapshot), shop.new.put(tr, New(1, 2, Decimal(6))))

    page, _ = await db.run(body)
    assert page.items == [New(1, 2)]
