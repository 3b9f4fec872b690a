"""
Two versions of a random class share a table, and a judge that knows only the rules of tables watches.

The judge sees the calls, the stored JSON and the classes. It takes a refusal only if it finds a reason itself.
"""

# ruff: noqa: PT017 - a call may return or raise, and the judge decides whether that was right

import asyncio
import dataclasses
import itertools
import json
import random
from collections import Counter
from contextlib import suppress
from decimal import Decimal

import pydantic
import pytest

import kvorum
from kvorum_client.tables import _walks
from tests.unit.database.simulation import simulated
from tests.unit.database.table_classes import MADE_UP, NEW, OLD, REQUIRED, TEXT, Classes, Lower

KEYS, STEPS, CLASSES_OF_A_SEED = 3, 16, 8
REFUSALS = (TypeError, ValueError, kvorum.DuplicateError)
ANY = pydantic.TypeAdapter(object)


def parts(value):
    """What an object of JSON or a model holds, by name. None for other values."""
    if isinstance(value, pydantic.BaseModel):
        return dict(value)
    if dataclasses.is_dataclass(value):
        return {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
    return value if isinstance(value, dict) else None


def exactly(value, without=()):
    """What two values share if their types and values are the same at every level. It leaves some extras out."""
    if isinstance(value, str):  # a subclass comes back as the equal text
        return str, str(value)
    if (held := parts(value)) is not None:
        left_out = (getattr(value, "model_extra", None) or {}).keys() & without
        return type(value), frozenset((name, exactly(held[name], without)) for name in held.keys() - left_out)
    if isinstance(value, list | tuple | frozenset):
        return type(value), (frozenset if type(value) is frozenset else tuple)(exactly(each, without) for each in value)
    return type(value), value


def named(value):
    """The pairs of a name and a value at any depth, in JSON or in a record."""
    held = parts(value) or {}
    yield from held.items()
    for inner in value if isinstance(value, list | frozenset) else held.values():
        yield from named(inner)


def names(path):
    return path.removesuffix("[]").split(".")


def at(value, path):
    for name in names(path):
        value = value.get(name) if isinstance(value, dict) else getattr(value, name, None)
    return value


def indexed(value, path):
    """The values by which an index must find a record, or its JSON."""
    return (at(value, path) or []) if path.endswith("[]") else [at(value, path)]


def as_json(value):
    return ANY.dump_python(value, mode="json")


class Judge:
    def __init__(self, db, seed):
        self.db, self.chance = db, random.Random(seed)
        self.classes, self.seen = Classes(self.chance), set()
        self.root, self.members = self.classes.root, self.classes.members
        self.tables = [kvorum.Table("t", self.root.cls(version), key="id") for version in (OLD, NEW)]
        self.adapters = [pydantic.TypeAdapter(self.root.cls(version)) for version in (OLD, NEW)]
        self.indexes = [{}, {}]
        paths = sorted({*self.classes.paths(NEW)})
        for path in self.chance.sample(paths, min(2, len(paths))):
            self.indexes[NEW][path] = self.tables[NEW].index(path)
        self.indexed_names = {name for path in self.indexes[NEW] for name in names(path)}

    def stored(self, key):
        text = self.db.with_codec("bytes").get(("t", "record", key))
        return text and {name: value for name, value in json.loads(text).items() if name != "$sort"}

    def pydantic_reads(self, version, fields):
        for extra in (None, "ignore"):
            with suppress(pydantic.ValidationError):
                return self.adapters[version].validate_json(
                    json.dumps(fields), by_alias=False, by_name=True, extra=extra
                )
        return None

    def own_values(self, value):
        """How often each name has another value than its default."""
        defaults = {
            name: each.default for name, each in self.members.items() if each.default not in (REQUIRED, MADE_UP)
        }
        pairs = ((name, as_json(inner)) for name, inner in named(value))
        return Counter(name for name, inner in pairs if name not in defaults or inner != as_json(defaults[name]))

    def invented(self, record, stored):
        """The fields that a record lacks, and that are not read as their constant defaults."""
        have, read = (Counter(name for name, _ in named(each)) for each in (stored, record))
        lacking = [self.members[name] for name in read - have if name in self.members]
        return [
            each.name
            for each in lacking
            if self.own_values(record)[each.name] > have[each.name] or self.own_values(stored)[each.old_name]
        ]

    def misread(self, record, stored, paths):
        return [path for path in paths if as_json(indexed(record, path)) != indexed(stored, path)]

    def is_unreadable(self, version, stored, paths):
        record = self.pydantic_reads(version, stored)
        return record is None or bool(self.invented(record, stored) or self.misread(record, stored, paths))

    def read(self, version, key):
        """The record, or None if there is none to read."""
        table, stored = self.tables[version], self.stored(key)
        try:
            record = table.get(self.db, key) if self.chance.random() < 0.5 else table.get_many(self.db, [-1, key])[1]
        except ValueError as error:
            assert self.is_unreadable(version, stored, self.indexes[version]), f"3: a needless error: {error}"
            assert TEXT not in f"{error} {error.__cause__} {error.__context__}", "4: an error shows a value"
            self.seen.add("unreadable")
            return None
        assert (record is None) == (stored is None)
        assert record is None or not self.invented(record, stored), "3: a read invents a value"
        return record

    def look_up(self, version, key):
        """An index finds a record by the value that a read shows, also in the forms that its field would convert."""
        if (record := self.read(version, key)) is None:
            return
        for path, index in self.indexes[version].items():
            for value in indexed(record, path):
                assert self.found(index, path, value).count(key) == 1, "3: an index misses a record, or repeats it"
                if isinstance(value, Decimal) or (value and self.kind(path).annotation(version) == Lower):
                    given = float(value) if isinstance(value, Decimal) else value.upper()
                    assert key in self.found(index, path, value, given), "3: a lookup misses a value that is converted"
                    self.seen.add("converted")

    def kind(self, path):
        kind = self.members[names(path)[-1]].kind
        return kind.item or kind

    def found(self, index, path, value, *given):
        records = self.page(index, *given or [value]).items
        assert all(value in indexed(record, path) for record in records), (
            "4: an entry leads to a record of another value"
        )
        return [record.id for record in records]

    def page(self, source, *values):
        return source.page(self.db, *values, skip_unreadable=True)

    def put(self, version, record):
        key, table = record.id, self.tables[version]
        before, old = self.stored(key), self.read(version, key)
        dropped = self.dropped(version, before or {}, old, record)
        try:
            self.store(table, record, is_new=before is None, is_readable=old is not None)
        except REFUSALS as error:
            assert self.stored(key) == before, "1: a refused put has written"
            assert dropped or self.may_refuse(version, before, old, record), f"2: a needless refusal: {error}"
            self.seen.add("would drop" if dropped else "refused")
            return
        read = exactly(self.read(version, key), self.indexed_names)
        assert read == exactly(record, self.indexed_names), "1: a read returns something else than was put"
        assert not dropped, "2: a put has dropped a member, or given it to another item"
        self.must_have_kept(version, before or {}, old, record)

    def store(self, table, record, is_new, is_readable):
        """By any call that may do it. A batch has the record twice."""
        dice = self.chance.random()
        if dice < 0.3:
            table.put_many(self.db, [record, record])
        elif dice < 0.6 and is_new:
            table.insert(self.db, record)
        elif dice < 0.6 and is_readable:
            table.update(self.db, record.id, lambda _: record)
        else:
            table.put(self.db, record)

    def changed(self, old, record):
        return [
            name for name, value in parts(record).items() if old is None or exactly(value) != exactly(at(old, name))
        ]

    def dropped(self, version, before, old, record):
        """The members with values of their own in the changed columns, which the class does not know."""
        lost = Counter()
        for name in self.changed(old, record):
            held = self.own_values(before.get(name))
            if old is None:
                others = {each.name for each in self.members.values() if not each.since <= version <= each.until}
                lost += Counter(held.keys() & others)
            else:
                have, read = (Counter(inner for inner, _ in named(each)) for each in (before.get(name), at(old, name)))
                lost += (have - read) & (held - self.own_values(at(old, name)))
        return [*lost]

    def may_refuse(self, version, before, old, record):
        written = self.adapters[version].dump_python(record, mode="json", by_alias=False)
        if exactly(self.pydantic_reads(version, written)) != exactly(record):
            return True
        # Of a record that it cannot read, a class cannot tell which member of a union an object is.
        return old is None and any(
            "|" in repr(self.members[name].kind.annotation(version)) for name in self.columns(before)
        )

    def columns(self, stored):
        return [name for name, value in named(stored or {}) if name in self.members and isinstance(value, list | dict)]

    def must_have_kept(self, version, before, old, record):
        after, changed = self.stored(record.id), self.changed(old, record)
        for name, value in before.items():
            if name in changed:
                assert not self.own_values(after[name]) - self.own_values(at(record, name)), "2: a member has moved"
            elif name in parts(record) or self.root.extra != "allow":
                assert sorted_json(after.get(name)) == sorted_json(value), "2: a column is not kept as it was stored"
                self.seen.add("unchanged" if name in parts(record) else "unknown")

    def edited(self, version, record):
        """The record with another value in one column, or with some of that column's items."""
        member = self.chance.choice(self.root.of(version)[1:])
        value, new = getattr(record, member.name), member.kind.value(self.chance, version)
        if isinstance(value, list) and isinstance(new, list) and self.chance.random() < 0.7:
            new = value[1:] + new[:1]
        if isinstance(record, pydantic.BaseModel):
            return record.model_copy(update={member.name: new})
        return dataclasses.replace(record, **{member.name: new})

    def step(self, version, key):
        dice, record = self.chance.random(), self.read(version, key)
        if dice < 0.1:
            self.tables[version].delete_many(self.db, [key, -1])
            assert self.stored(key) is None
        elif dice < 0.4 or record is None:
            self.put(version, self.root.make(self.chance, version, id=key))
        else:
            self.put(version, self.edited(version, record))

    def deploy(self):
        """Follow the advice of each error until the newer version has started."""
        try:
            self.tables[NEW].prepare(self.db)
        except ValueError:
            self.seen.add("refused start")
            for key in range(KEYS):
                if (stored := self.stored(key)) and self.pydantic_reads(NEW, stored) is None:
                    self.tables[NEW].delete(self.db, key)
            self.tables[NEW].rewrite(self.db, "rename", self.renamed)
            self.tables[NEW].prepare(self.db)

    def renamed(self, value):
        if isinstance(value, dict):
            names = {each.old_name: each.name for each in self.members.values()}
            return {names.get(name, name): self.renamed(inner) for name, inner in value.items()}
        return [*map(self.renamed, value)] if isinstance(value, list) else value

    def damage(self):
        """Plain writes give one record the values of another, and make that one no record at all."""
        plain, table = self.db.with_codec("bytes"), self.tables[NEW]
        if text := plain.get(("t", "record", 0)):
            plain.set(("t", "record", 1), text.replace(b'"id":0', b'"id":1'))
        plain.set(("t", "record", 0), self.chance.choice([b"\xff", b"[]", b"null", b'{"id":0}', b"{" + TEXT.encode()]))
        readable = [key for key in range(1, KEYS) if self.read(NEW, key)]
        for path, index in self.indexes[NEW].items():
            for value in [None, *(self.kind(path).value(self.chance, NEW) for _ in range(2))]:
                self.found(index, path, value)
        page = self.page(table)
        assert [record.id for record in page.items] == readable, "4: a bad record hides others"
        keys = {key for _, _, key in plain.keys(("t", "record"))}
        assert [error.key for error in page.unreadable] == sorted(keys - {*readable})
        table.check(self.db, repair=True)
        self.must_be_sound()
        assert table.delete(self.db, 0), "4: a damaged record cannot be deleted"

    def must_be_sound(self):
        """`check` names only what a page can't read, and the indexes find all other records."""
        page = self.page(self.tables[NEW])
        problems = [(problem.kind, problem.key) for problem in self.tables[NEW].check(self.db)]
        assert problems == [("unreadable", error.key) for error in page.unreadable], "check differs from the reads"
        for record in page.items:
            self.look_up(NEW, record.id)

    def must_feed_what_it_reads(self):
        """The older version has no index, which could make a record unreadable."""
        with self.tables[OLD].commits(self.db, skip_unreadable=True) as feed:
            copy = [change.value for change in feed.next(timeout=60).changes if change.value is not None]
        assert exactly(copy) == exactly(self.page(self.tables[OLD]).items), "a feed differs from the reads"

    def run(self):
        self.tables[OLD].prepare(self.db)
        indexes, self.indexes = self.indexes, [{}, {}]
        for key in range(KEYS):
            self.step(OLD, key)
        self.deploy()
        self.indexes = indexes
        for _ in range(STEPS):
            key = self.chance.randrange(KEYS)
            self.step(self.chance.choice([OLD, NEW]), key)
            self.look_up(NEW, key)
        self.must_be_sound()
        self.must_feed_what_it_reads()
        self.damage()


def sorted_json(value):
    return json.dumps(value, sort_keys=True)


@pytest.mark.slow
@pytest.mark.extended(after=2)
@pytest.mark.parametrize("seed", range(20))
def test_random_classes_keep_the_rules(seed):
    """Each message of the judge begins with the number of its rule. A seed goes on until it has met the usual cases."""
    unseen = {"unchanged", "unknown", "unreadable"}
    with kvorum.connect("memory:") as db:
        for count in range(3 * CLASSES_OF_A_SEED):
            judge = Judge(db / count, seed * CLASSES_OF_A_SEED + count)
            judge.run()
            unseen -= judge.seen
            if not unseen and count + 1 >= CLASSES_OF_A_SEED:
                break

    assert not unseen


@dataclasses.dataclass
class Order:
    id: str
    state: str = "open"


@pytest.mark.parametrize("last", [None, "z"], ids=["at the end", "before the last key"])
@pytest.mark.parametrize("walk", ["fill", "rewrite"])
@simulated
async def test_walk_ends_beside_steady_appends(site, monkeypatch, walk, last):
    """Each batch finds records that have come since the one before it."""
    monkeypatch.setattr(_walks, "BATCH_RECORDS", 40)
    db, ids = site.connect("a"), (f"a{n:05}" for n in itertools.count())
    old, new = (kvorum.AsyncTable("order", Order, key="id") for _ in range(2))
    by_state = new.index("state")
    await old.prepare(db)
    await old.put(db, Order(last or next(ids)))

    async def append():
        for _ in range(30):
            await old.put(db, Order(next(ids)))

    writers = [asyncio.create_task(append()) for _ in range(3)]
    await (new.prepare(db) if walk == "fill" else new.rewrite(db, "close", lambda fields: fields | {"state": "done"}))
    assert not any(writer.done() for writer in writers)

    await asyncio.gather(*writers)
    await new.prepare(db)
    assert await by_state.count(db) == await new.count(db) == 91
