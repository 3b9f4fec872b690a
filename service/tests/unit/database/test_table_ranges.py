"""Keys of several fields, and the calls that read or delete a range of records."""

import asyncio
import itertools
import random
from dataclasses import dataclass, field, replace
from typing import Annotated, Any
from uuid import UUID

import pydantic
import pytest

import kvorum
from kvorum_client.tables import _ranges, _steps
from tests.unit.database.simulation import simulated

TENANTS = ["a", "a\0", "ab", "b"]
"""Each begins as another one does, or follows it at once."""


@dataclass
class Event:
    tenant: str
    id: int
    at: int | None = 0
    days: list[int] = field(default_factory=list)


def tables(kind=kvorum.Table):
    events = kind("event", Event, key=("tenant", "id"))
    return events, events.index("tenant", "at"), events.index("days[]", "at")


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store):
    store.clear("event")
    return store


@pytest.fixture
def small_steps(monkeypatch):
    monkeypatch.setattr(_steps, "FIRST_RECORDS", 2)
    monkeypatch.setattr(_steps, "RECORDS_MAX", 3)
    monkeypatch.setattr(_ranges, "_SIEVED_ENTRIES", 2)


class Judge:
    """Compares a table with a dict, by sorting the dict's records."""

    def __init__(self, db, seed):
        self.db, self.chance, self.model = db, random.Random(seed), {}
        self.events, by_time, by_day = tables()
        by_tenant_and_day = self.events.index("tenant", "days[]")
        self.orders = [
            (self.events, lambda each: [(each.tenant, each.id)]),
            (by_time, lambda each: [(each.tenant, each.at)]),
            (by_day, lambda each: [(day, each.at) for day in each.days]),
            (by_tenant_and_day, lambda each: [(each.tenant, day) for day in each.days]),
        ]
        self.events.prepare(db)

    def number(self):
        return self.chance.randint(-2, 5)

    def write(self):
        chance = self.chance
        days = [[self.number() for _ in range(chance.randint(0, 4))] for _ in range(8)]
        batch = [
            Event(chance.choice(TENANTS), self.number(), chance.choice([None, self.number()]), each) for each in days
        ]
        self.events.put_many(self.db, batch)
        self.model |= {(each.tenant, each.id): each for each in batch}
        key = chance.choice(TENANTS), self.number()
        assert self.events.get_many(self.db, (key, [*key])) == [self.model.get(key)] * 2
        if changed := self.events.update(self.db, key, lambda each: replace(each, at=3)):
            self.model[key] = changed
        key = chance.choice(TENANTS), self.number()
        assert self.events.delete(self.db, key) == (self.model.pop(key, None) is not None)

    def selection(self):
        """A source, its arguments, and the records that they select, in order."""
        source, entries_of = self.chance.choice(self.orders)
        sample = [entry for each in self.model.values() for entry in entries_of(each)]
        values = self.chance.choice(sample)[: self.chance.randint(0, 2)]
        possible = [entry[len(values)] for entry in sample] if len(values) < 2 else [None]
        begin, end = (self.chance.choice([None, self.chance.choice(possible)]) for _ in range(2))

        def is_selected(entry):
            if entry[: len(values)] != values or (begin, end) == (None, None):
                return entry[: len(values)] == values
            held = entry[len(values)]
            return held is not None and (begin is None or begin <= held) and (end is None or held < end)

        places = {}
        for key, record in self.model.items():
            if own := [
                [(each is not None, each) for each in entry] for entry in filter(is_selected, entries_of(record))
            ]:
                places[key] = min(own), key
        return source, values, {"begin": begin, "end": end}, [self.model[key] for key in sorted(places, key=places.get)]

    def read(self, db):
        source, values, bounds, expected = self.selection()
        reverse = self.chance.random() < 0.5
        expected = expected[::-1] if reverse else expected
        assert source.count(db, *values, **bounds) == len(expected)
        assert [*source.items(db, *values, **bounds, reverse=reverse)] == expected
        page = source.page(db, *values, **bounds, reverse=reverse, limit=3)
        found = page.items
        while page.cursor:
            back = source.page(db, *values, **bounds, reverse=not reverse, limit=3, after=page.cursor)
            assert back.items == page.items[::-1]
            page = source.page(db, *values, **bounds, reverse=reverse, limit=3, after=page.cursor)
            found = found + page.items
        assert found == expected

    def delete(self):
        source, values, bounds, expected = self.selection()
        if values or bounds != {"begin": None, "end": None}:

            def delete(db):
                return source.delete_range(db, *values, **bounds)

            assert (self.db.run(delete) if self.chance.random() < 0.5 else delete(self.db)) == len(expected)
            for each in expected:
                del self.model[each.tenant, each.id]
        assert [*self.events.items(self.db)] == [self.model[key] for key in sorted(self.model)]


@pytest.mark.slow
@pytest.mark.extended(after=2)
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.usefixtures("small_steps")
def test_ranges_equal_a_sorted_dict(db, seed):
    """On a database, in a transaction and through a snapshot. No deletion leaves an entry behind."""
    judge = Judge(db, seed)
    for _ in range(8):
        judge.write()
        judge.write()
        judge.read(db)
        db.run(judge.read)
        db.run(lambda tr: judge.read(tr.snapshot))
        judge.delete()
    assert judge.events.check(db) == []
    with judge.events.commits(db) as feed:
        assert {change.key: change.value for change in feed.next(timeout=60).changes} == judge.model


def test_only_a_key_of_several_fields_has_format_3(db):
    """Errors and problems name such a key as a tuple."""
    events, by_time, _ = tables()
    events.prepare(db)
    events.put(db, Event("a", 1))
    definition = db.get(("event", "definition"))
    assert (definition["format"], definition["key"], definition["types"]["id"]) == (3, "tenant,id", "number")
    with pytest.raises(kvorum.DuplicateError) as caught:
        events.insert(db, Event("a", 1))
    assert (caught.value.fields, caught.value.keys) == (("tenant", "id"), (("a", 1), ("a", 1)))

    db.set(("event", "record", "a", 1), "damaged")
    assert [error.key for error in by_time.page(db, skip_unreadable=True).unreadable] == [("a", 1)]
    assert (by_time.delete_range(db, "a"), events.count(db)) == (1, 0)
    kvorum.Table("event", Event, key=("id",)).prepare(db / "event" / "x")
    assert db.get(("event", "x", "event", "definition"))["format"] == 1


def test_each_field_of_a_key_is_converted(db):
    """As a key of one field is."""
    cls = pydantic.create_model("Event", tenant=Annotated[str, pydantic.AfterValidator(str.lower)], id=UUID)
    events, record = kvorum.Table("event", cls, key=("tenant", "id")), cls(tenant="Acme", id=UUID(int=1))
    events.prepare(db)
    events.put(db, record)

    assert [events.get(db, ("Acme", record.id))] == events.page(db, "ACME").items == [record]


def test_each_field_of_a_key_may_get_its_type_later(db):
    """Keys are packed as their values are, so the stored ones stay right."""
    untyped = pydantic.create_model("Event", tenant=Any, id=Any)
    earlier, (events, *_) = kvorum.Table("event", untyped, key=("tenant", "id")), tables()
    earlier.prepare(db)
    earlier.put(db, untyped(tenant="a", id=1))
    events.prepare(db)

    assert events.get(db, ("a", 1)) == Event("a", 1)


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda events, db: events.get(db, "a"), "a value for each of"),
        (lambda events, db: events.get_many(db, ("a", 1)), "a value for each of"),
        (lambda events, db: events.get(db, (1, "a")), "'tenant' holds no int"),
        (lambda events, db: events.items(db, None), "not NoneType"),
        (lambda events, db: events.page(db, "a", 1, begin=1), "too many values"),
        (lambda events, db: events.delete_range(db, end=None), "needs a value or a bound"),
        (lambda events, db: db.run(lambda tr: events.delete_range(tr.snapshot, "a")), "only reads"),
        (lambda events, db: events.update(db, ("a", 1), lambda each: replace(each, id=2)), "cannot change a key"),
        (lambda *_: kvorum.Table("event", Event, key=("id", "id")), "different fields"),
    ],
)
def test_mistakes_get_clear_errors(db, call, words):
    """They change nothing."""
    events, *_ = tables()
    events.prepare(db)
    events.put(db, Event("a", 1))
    with pytest.raises((TypeError, ValueError), match=words):
        call(events, db)
    assert events.page(db).items == [Event("a", 1)]


@pytest.mark.usefixtures("small_steps")
@pytest.mark.parametrize("shift", [100, -100])
def test_items_end_although_the_loop_moves_records_ahead(db, shift):
    """Each record would otherwise come again."""
    events, by_time, _ = tables()
    events.prepare(db)
    events.put_many(db, [Event("a", number, number) for number in range(7)])
    for event in itertools.islice(by_time.items(db, "a", reverse=shift < 0), 20):
        events.put(db, replace(event, at=event.at + shift))

    assert [event.at for event in events.items(db)] == [*range(shift, shift + 7)]


@pytest.mark.slow
@pytest.mark.extended
def test_deletion_fits_its_commits_to_long_lists(db):
    """Together, these records have more entries than a transaction can delete."""
    events, *_ = tables()
    events.prepare(db)
    for number in range(11):
        events.put(db, Event("a", number, days=[*range(1000)]))
    with pytest.raises(kvorum.TooLargeError):
        db.run(lambda tr: events.delete_range(tr, "a"))

    assert (events.count(db), events.delete_range(db, "a"), db.count("event")) == (11, 11, 1)


async def filled(site, count):
    db, (events, by_time, _) = site.connect("a"), tables(kvorum.AsyncTable)
    await events.prepare(db)
    await events.put_many(db, [Event("a", number, number) for number in range(count)])
    return db, events, by_time


@pytest.mark.usefixtures("small_steps")
@simulated
async def test_deletion_ends_beside_steady_appends(site):
    """Each step finds records that have come since the one before it."""
    (db, events, _), ids = await filled(site, 9), itertools.count(9)

    async def append():
        for _ in range(20):
            await events.put(db, Event("a", next(ids)))

    writers = [asyncio.create_task(append()) for _ in range(4)]
    deleted = await events.delete_range(db, "a")
    assert not any(writer.done() for writer in writers)

    await asyncio.gather(*writers)
    assert [event.id async for event in events.items(db, "a", end=9)] == []
    assert deleted + await events.count(db) == 89


@simulated
async def test_deletion_spares_a_record_that_leaves_the_range(site, monkeypatch):
    """The record leaves after the step has read it, and before the step commits."""
    (db, events, by_time), write, moves = await filled(site, 5), _steps._writing.write, [Event("a", 2, 99)]

    async def racing(*arguments):
        if moves:
            await events.put(site.connect("b"), moves.pop())
        await write(*arguments)

    monkeypatch.setattr(_steps._writing, "write", racing)
    assert await by_time.delete_range(db, "a", end=10) == 4
    assert (await by_time.page(db)).items == [Event("a", 2, 99)]


@pytest.mark.usefixtures("small_steps")
@simulated
async def test_deletion_goes_on_after_a_crash(site):
    """Each batch has taken its entries with it."""
    db, events, by_time = await filled(site, 30)
    deleting = asyncio.create_task(by_time.delete_range(db, "a"))
    while await events.count(db) == 30:
        await asyncio.sleep(0)
    deleting.cancel()

    assert await events.check(db) == []
    assert 0 < await by_time.delete_range(db, "a") < 30
    assert await db.count("event") == 1
