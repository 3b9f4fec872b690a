"""Tables as a program uses them, on a database in memory."""

import asyncio
import json
import math
import random
import re
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import pydantic
import pytest

import kvorum
from kvorum_client._transactions.transaction import Transaction
from kvorum_client.tables import _walks
from kvorum_client.tables._order import sort_key

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


@dataclass
class Order:
    id: int
    number: str | None = None
    customer: str = "ana"
    at: datetime = NOON


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store, request):
    """A subspace, with a codec that tables must not use."""
    return (store / request.node.name).with_codec("str")


def shop(db, count=0):
    orders = kvorum.Table("order", Order, key="id")
    indexes = orders.index("number", unique=True), orders.index("customer", "at")
    orders.prepare(db)
    db.run(lambda tr: [orders.put(tr, Order(n, f"A-{n}", at=NOON - timedelta(hours=n))) for n in range(count)])
    return orders, *indexes


def table(db, cls, *records):
    made = kvorum.Table("order", cls, key="id")
    made.prepare(db)
    for record in records:
        made.put(db, record)
    return made


def ids(page):
    return [record.id for record in page.items]


def test_indexes_follow_puts_and_deletes(db):
    """A missing value is no duplicate, and a deleted record leaves no key."""
    orders, by_number, by_customer = shop(db, 2)
    orders.put(db, Order(1, "B-1", "bo"))
    orders.put(db, Order(2))
    orders.put(db, Order(3))

    assert (by_number.get(db, "A-1"), by_number.get(db, None)) == (None, None)
    assert by_number.get(db, "B-1") == orders.get(db, 1) == Order(1, "B-1", "bo")
    assert (ids(by_customer.page(db, "ana")), by_customer.count(db, "bo"), orders.count(db)) == ([0, 2, 3], 1, 4)
    assert [ids(by_number.page(db, *given)) for given in ([], [None], ["B-1"])] == [[2, 3, 0, 1], [2, 3], [1]]
    assert ids(by_number.page(db, end="B")) == [0]
    assert [orders.delete(db, key) for key in range(5)] == [True] * 4 + [False]
    assert list(db.keys()) == [("order", "definition")]


def test_refused_put_leaves_its_transaction_whole(db):
    """The error names both keys. A value that the transaction has freed can be taken."""
    orders, by_number, by_customer = shop(db, 2)

    def body(tr):
        with pytest.raises(kvorum.DuplicateError, match="records 0 and 1 of 'order'") as refused:
            orders.put(tr, Order(1, "A-0", "bo"))
        assert (refused.value.keys, by_number.get(tr, "A-1").id, by_customer.count(tr, "bo")) == ((0, 1), 1, 0)
        for order in Order(0), Order(1, "A-0"), Order(0, "A-1"):
            orders.put(tr, order)

    db.run(body)
    assert ids(by_number.page(db)) == [1, 0]


@pytest.mark.parametrize("is_one_transaction", [False, True])
async def test_one_of_gathered_puts_gets_a_unique_value(is_one_transaction):
    """In transactions of their own, or in one."""
    orders = kvorum.AsyncTable("order", Order, key="id")
    by_number = orders.index("number", unique=True)

    async def race(db):
        return await asyncio.gather(*(orders.put(db, Order(n, "A")) for n in range(4)), return_exceptions=True)

    async with kvorum.connect_async("memory:") as db:
        await orders.prepare(db)
        results = await (db.run(race) if is_one_transaction else race(db))
        assert sum(isinstance(each, kvorum.DuplicateError) for each in results) == 3
        assert (await orders.page(db)).items == [await by_number.get(db, "A")]


@pytest.mark.parametrize("reverse", [False, True])
def test_cursors_lead_through_the_bounds(db, reverse):
    """The last page has no cursor, even if it is full."""
    orders, _, by_customer = shop(db, 7)
    bounds = {"begin": NOON - timedelta(hours=4), "end": NOON}
    for read, expected in (
        (lambda **more: by_customer.page(db, "ana", **bounds, **more), [4, 3, 2, 1]),
        (lambda **more: orders.page(db, begin=1, end=5, **more), [1, 2, 3, 4]),
    ):
        first = read(limit=2, reverse=reverse)
        last = read(limit=2, reverse=reverse, after=first.cursor)
        assert re.fullmatch(r"[\w-]+", first.cursor)
        assert (ids(first) + ids(last), last.cursor) == (expected[:: -1 if reverse else 1], None)
        assert ids(read(limit=2, reverse=not reverse, after=first.cursor)) == ids(first)[::-1]


def test_cursors_of_release_0_14_stay_valid():
    """That release has made both, one in each direction."""
    with kvorum.connect("memory:") as db:
        orders, *_ = shop(db, 6)
        assert ids(orders.page(db, after="ND33_phRs2MbFQE")) == [2, 3, 4, 5]
        assert ids(orders.page(db, after="Pbr9cFkGDJg4FQQ", reverse=True)) == [3, 2, 1, 0]


def test_foreign_and_forged_cursors_are_refused(db):
    """Of another value, index, table or subspace; changed, cut, or no cursor at all."""
    orders, by_number, by_customer = shop(db, 3)
    shop(db / "other", 3)
    good = by_customer.page(db, "ana", limit=1).cursor
    foreign = [
        by_customer.page(db, limit=1),
        by_customer.page(db / "other", "ana", limit=1),
        by_number.page(db, limit=1),
        orders.page(db, limit=1),
    ]
    for cursor in [page.cursor for page in foreign] + [good[:-2], good + "A", "A" + good, "", "é", "a", 7]:
        with pytest.raises(kvorum.CursorError, match="no cursor of these pages"):
            by_customer.page(db, "ana", after=cursor)
    with pytest.raises(kvorum.InvalidRequestError, match="no cursor of these pages"):
        by_customer.page(db, "bo", after=good)


def test_numbers_sort_as_their_values():
    """Integers, floats and decimals together; equal ones share a sort key, and NaN comes last."""
    chance = random.Random(1)
    numbers = [0, -0.0, 1, 1.0, Decimal("1.00"), -10, Decimal("-1E1"), 2**53 + 1, 2.0**53, 5e-324, math.inf, -math.inf]
    for kind in (int, float, Decimal) * 40:
        numbers.append(kind(Decimal(chance.randint(-120, 120)).scaleb(chance.randint(-2, 2))))
    keyed = [(number, sort_key(number)) for number in numbers]

    assert all((a < b, a == b) == (x < y, x == y) for a, x in keyed for b, y in keyed)
    assert sort_key(math.inf) < sort_key(math.nan) == sort_key(Decimal("NaN"))


@pytest.mark.parametrize(
    "values",
    [
        [Decimal(-10), Decimal("-9.5"), Decimal(9), Decimal("10.0")],
        [-math.inf, -1.5, 2.0, math.inf],
        [NOON.astimezone(timezone(timedelta(hours=9))), NOON + timedelta(microseconds=1), NOON + timedelta(hours=1)],
        [date(999, 1, 1), date(2030, 1, 1)],
        [timedelta(-1), timedelta(seconds=9), timedelta(seconds=10)],
        [UUID(int=9), UUID(int=2**127)],
        ["", "a", "a\0", "b", "é"],
    ],
    ids=lambda values: type(values[0]).__name__,
)
def test_older_code_keeps_and_indexes_a_field_that_it_does_not_know(db, values):
    """It writes the records after the index was declared, and so makes their entries. One class allows extras."""
    newer = pydantic.create_model("Newer", id=int, value=type(values[0]))
    new = table(db, newer, *(newer(id=-n, value=value) for n, value in enumerate(values)))
    by_value = new.index("value")
    new.prepare(db)
    table(db, Order, *(Order(-n) for n in range(len(values))))
    lenient = table(db, pydantic.create_model("Lenient", id=int, __config__={"extra": "allow"}))
    lenient.put(db, lenient.get(db, -1))

    assert [record.value for record in by_value.page(db).items] == values
    assert [ids(by_value.page(db, value)) for value in values] == [[-n] for n in range(len(values))]


def test_older_model_that_allows_extras_carries_newer_fields(db):
    """Each item keeps its own, and the index its sort key. Aliases are not stored."""

    class Line(pydantic.BaseModel, extra="allow", strict=True):
        item: str = pydantic.Field(alias="Item")

    class NewLine(Line):
        price: Decimal = Decimal(0)

    old, new = (pydantic.create_model("Cart", id=int, best=line, lines=list[line]) for line in (Line, NewLine))
    tea, rice, milk = (NewLine(Item=item, price=Decimal(n)) for n, item in enumerate(("tea", "rice", "milk"), 9))
    carts = table(db, new, new(id=1, best=tea, lines=[tea, rice, milk]))
    by_price = carts.index("best.price")
    carts.prepare(db)
    older = table(db, old)
    cart = older.get(db, 1)
    cart.best.item, cart.lines = "mate", [cart.lines[2], Line(Item="oats"), cart.lines[0]]
    older.put(db, cart)

    (found,) = by_price.page(db, 9).items
    prices = [(line.item, line.price) for line in (found.best, *found.lines)]
    assert prices == [("mate", 9), ("milk", 11), ("oats", 0), ("tea", 9)]
    cart.best = cart.lines[0]
    with pytest.raises(TypeError, match=r"does not store 'best.price' as the table's index sorts it"):
        older.put(db, cart)


def test_records_without_an_indexed_field_get_its_default(db):
    """Those from before the index, and those that older code writes later. So the index agrees with ``get``."""

    @dataclass
    class Fee:
        amount: Decimal = Decimal(5)

    @dataclass
    class Newer:
        id: int
        state: str = "open"
        fee: Fee = field(default_factory=Fee)

    old, new = table(db, Order, Order(1)), kvorum.Table("order", Newer, key="id")
    by_state = new.index("state", "fee.amount")
    new.prepare(db)
    old.put(db, Order(2))

    assert by_state.page(db, "open", 5).items == [Newer(1), Newer(2)]


def test_duplicate_among_old_records_stops_prepare_until_it_is_mended(db):
    """Meanwhile the index refuses reads and new duplicates, but both records can be written."""
    old = table(db, Order, Order(1, "A"), Order(2, "A"), Order(3, "A"))
    new = kvorum.Table("order", Order, key="id")
    by_number = new.index("number", unique=True)
    with pytest.raises(kvorum.DuplicateError, match="records 1 and 2"):
        new.prepare(db)
    for key in (1, 2):
        old.put(db, Order(key, "A", "bo"))
    old.delete(db, 3)
    with pytest.raises(kvorum.DuplicateError, match="records 1 and 4"):
        old.put(db, Order(4, "A"))
    for read in (by_number.get, by_number.page, by_number.count):
        with pytest.raises(kvorum.NotPreparedError, match="on number is not filled"):
            read(db, "A")

    old.put(db, Order(2, "B"))
    new.prepare(db)
    assert ids(by_number.page(db)) == [1, 2]


def test_dropping_is_explicit_and_leaves_no_entries(db):
    """Code that still defines the index goes on writing, and its reads are refused."""
    orders, by_number, by_customer = shop(db, 1)
    newer = table(db, Order)
    assert not orders.drop_index(db, "number")
    assert by_number.count(db) == 1

    assert [newer.drop_index(db, "number"), by_customer.drop(db), by_customer.drop(db)] == [True, True, False]
    orders.put(db, Order(1, "A-0"))
    assert {key[1] for key, _ in db.items()} == {"definition", "record"}
    with pytest.raises(kvorum.NotPreparedError):
        by_number.get(db, "A-0")


def test_entries_have_the_ttl_of_their_record(db):
    """After ``prepare`` and ``rewrite`` too. A put without a TTL removes it from all."""

    def ttls():
        return [db.ttl(key) for key, _ in db.items() if key[1] in {"record", "index", "unique"}]

    table(db, Order).put(db, Order(1, "A"), ttl=timedelta(hours=1))
    orders, *_ = shop(db)
    assert ttls() == pytest.approx([3600] * 3, abs=600)
    orders.rewrite(db, "move", lambda fields: fields | {"customer": "bo"})
    assert ttls() == pytest.approx([3600] * 3, abs=600)
    orders.put(db, orders.get(db, 1))
    assert ttls() == [math.inf] * 3


def test_update_keeps_the_end_of_a_record_and_its_entries(db, monkeypatch):
    """Only an entry that moves gets the time that is left, so no number of updates prolongs a record."""
    orders, by_number, _ = shop(db)
    orders.put(db, Order(1, "A"), ttl=3600)
    ttl_many = Transaction.ttl_many

    async def late(tr, keys):
        return [left + 3600 for left in await ttl_many(tr, keys)]

    monkeypatch.setattr(Transaction, "ttl_many", late)
    assert orders.update(db, 1, lambda order: replace(order, number="B")) == by_number.get(db, "B") == Order(1, "B")
    ttls = {key[1]: db.ttl(key) for key in db.keys(("order",)) if key[1] != "definition"}
    assert ttls == pytest.approx({"record": 3600, "index": 3600, "unique": 7200}, abs=600)


@pytest.mark.parametrize("ttl", [None, 7200])
def test_update_keeps_the_ttl_that_its_own_transaction_has_given(db, ttl):
    """The stored record has another one."""
    orders, *_ = shop(db)
    orders.put(db, Order(1, "A"), ttl=3600)

    def body(tr):
        orders.put(tr, Order(1, "B"), ttl=ttl)
        for number in "CD":
            orders.update(tr, 1, lambda order, number=number: replace(order, number=number))

    db.run(body)
    ttls = [db.ttl(key) for key in db.keys(("order",)) if key[1] != "definition"]
    assert ttls == pytest.approx([ttl or math.inf] * 3, abs=600)


def test_update_needs_a_record_and_keeps_its_key(db):
    """The function may block, also on the same database."""
    orders, *_ = shop(db, 1)
    assert orders.update(db, 9, pytest.fail) is None
    assert orders.update(db, 0, lambda order: replace(order, customer=db.get("name", "bo"))).customer == "bo"
    with pytest.raises(ValueError, match="cannot change a key"):
        orders.update(db, 0, lambda order: setattr(order, "id", 1) or order)
    with pytest.raises(TypeError, match="must return the Order to store, not NoneType"):
        orders.update(db, 0, lambda _: None)
    assert ids(orders.page(db)) == [0]


async def test_gathered_updates_lose_nothing():
    """In transactions of their own, and in one."""
    orders = kvorum.AsyncTable("order", Order, key="id")

    async def race(db):
        await asyncio.gather(*(orders.update(db, 1, lambda old: replace(old, number=old.number + "x")) for _ in "123"))

    async with kvorum.connect_async("memory:") as db:
        await orders.prepare(db)
        await orders.put(db, Order(1, ""))
        await race(db)
        await db.run(race)
        assert (await orders.get(db, 1)).number == "x" * 6


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_reads_through_a_snapshot_cause_no_conflict(db, is_snapshot):
    """They see the transaction's own writes."""
    orders, by_number, by_customer = shop(db, 2)
    seen = []

    def body(tr):
        orders.put(tr, Order(2, "A-2"))
        source = tr.snapshot if is_snapshot else tr
        pages = orders.page(source), by_customer.page(source, "ana")
        found = orders.get(source, 0), by_number.get(source, "A-0")
        seen.append([*(len(page.items) for page in pages), orders.count(source), by_customer.count(source), *found])
        if len(seen) == 1:
            orders.put(db, Order(0, "B"))

    db.run(body)
    assert seen[0] == [3, 3, 3, 3, Order(0, "A-0"), Order(0, "A-0")]
    assert len(seen) == (1 if is_snapshot else 2)


def test_rewrite_resumes_and_runs_once(db, monkeypatch):
    """It drops the fields that the function drops, and keeps other unknown ones."""
    monkeypatch.setattr(_walks, "BATCH_RECORDS", 2)
    _, _, by_customer = shop(db, 5)
    newer = pydantic.create_model("Newer", id=int, code=str)
    new, seen = table(db, newer), []

    def rename(fields):
        seen.append(fields["id"])
        if seen == [0, 1, 2, 3]:
            raise KeyError
        fields["code"] = fields.pop("number")
        return fields

    with pytest.raises(KeyError, match="record 3 of 'order'"):
        new.rewrite(db, "rename", rename)
    for _ in range(2):
        new.rewrite(db, "rename", rename)

    assert seen == [0, 1, 2, 3, 2, 3, 4]
    assert [record.code for record in new.page(db).items] == [f"A-{n}" for n in range(5)]
    assert [(order.id, order.number) for order in by_customer.page(db).items] == [(n, None) for n in (4, 3, 2, 1, 0)]
    with pytest.raises(ValueError, match="cannot change a key"):
        new.rewrite(db, "move", lambda fields: fields | {"id": 9})


@pytest.mark.slow
def test_batches_of_large_records_fit_into_a_commit(db):
    """The records grow to 12 MiB together, and are then written again for their TTLs."""
    orders = table(db, Order)
    for key in range(12):
        orders.put(db, Order(key), ttl=3600)
    orders.rewrite(db, "grow", lambda fields: fields | {"number": "x" * 2**20})
    by_customer = orders.index("customer")
    orders.prepare(db)

    assert by_customer.count(db, "ana") == 12


def test_stored_format_is_the_documented_one(db):
    """A newer format is refused by every call."""
    orders, by_number, _ = shop(db, 1)
    stored = db.with_codec("json")
    moment = (2, 1_893_499_200_000_000)
    types = {"id": "number", "number": "str", "customer": "str", "at": "datetime"}
    indexes = stored.get(("order", "definition"))["indexes"]
    assert dict(stored.items()) == {
        ("order", "definition"): {"format": 1, "key": "id", "indexes": indexes, "types": types},
        ("order", "index", "customer,at", "ana", moment, 0): "14",
        ("order", "unique", "number", "A-0"): "14",
        ("order", "record", 0): {
            "id": 0,
            "number": "A-0",
            "customer": "ana",
            "at": "2030-01-01T12:00:00Z",
            "$sort": {"at": kvorum.Subspace().pack((moment,)).hex()},
        },
    }
    spec = {"fields": ["number"], "unique": True, "defaults": [], "filled": True}
    assert indexes[0] == spec

    db.set(("order", "definition"), json.dumps({"format": 4}))
    calls = [orders.prepare, orders.page, orders.count, by_number.page, lambda db: orders.get(db, 0)]
    for call in [*calls, lambda db: orders.put(db, Order(1))]:
        with pytest.raises(kvorum.InvalidRequestError, match="has format 4"):
            call(db)


class Login(pydantic.BaseModel):
    id: int
    password: pydantic.SecretStr
    tags: list[str] = []


class Open(pydantic.BaseModel, extra="allow"):
    id: int


@pytest.mark.parametrize(
    ("mistake", "error", "text"),
    [
        (lambda db, t, _: t.put(db, {"id": 1}), TypeError, "records of Order, not of dict"),
        (lambda db, t, _: t.put(db, replace(Order(1), customer=None)), ValueError, "customer"),
        (lambda db, t, _: t.put(db, Order(1, at=NOON.replace(tzinfo=None))), ValueError, "record 1 .* without a zone"),
        (lambda db, t, _: t.put(db, Order(1, "x" * 1000)), ValueError, "may take 1,000 bytes"),
        (lambda db, t, _: t.get(db, "1"), TypeError, "'id' holds no str"),
        (lambda db, t, _: t.get(db / "other", 1), kvorum.NotPreparedError, "call its prepare"),
        (lambda db, t, _: t.page(db, limit=0), kvorum.InvalidRequestError, "1 to 10,000"),
        (lambda db, t, _: db.run(t.prepare), TypeError, "pass the database"),
        (lambda _, t, __: t.index("nmuber"), ValueError, "no field 'nmuber'"),
        (lambda db, _, i: i.get(db, "ana", NOON), TypeError, "unique index"),
        (lambda db, _, i: i.page(db, "ana", begin=NOON.date()), TypeError, "'at' holds no date"),
        (lambda db, _, i: i.page(db, "ana", NOON, end=1), TypeError, "too many values"),
        (lambda db, *_: kvorum.Table("order", Order, key="number").prepare(db), kvorum.KvorumError, "field 'id'"),
        (lambda db, *_: kvorum.AsyncTable("order", Order, key="id").get(db, 1), TypeError, "use Table"),
        (lambda db, *_: table(db / "x", Login, Login(id=1, password="a")), TypeError, "asterisks"),
        (lambda db, *_: (db.set(("x", "order", 1), ""), table(db / "x", Order)), kvorum.KvorumError, "other keys"),
        (lambda *_: kvorum.Table("login", Login, key="id").index("tags"), TypeError, "no single value"),
        (lambda db, *_: table(db / "x", Open, Open(id=1, **{"$sort": 1})), ValueError, "cannot have a field"),
        (lambda db, t, _: t.put(db, Order(1), ttl=1, keep_ttl=True), kvorum.InvalidRequestError, "excludes ttl"),
        (lambda db, t, _: db.run(lambda tr: t.put(tr.snapshot, Order(1))), TypeError, "snapshot only reads"),
        (lambda _, t, __: t.update("db", 1, replace), TypeError, "not str$"),
        (lambda *_: kvorum.Table("order", dict, key="id"), TypeError, "dataclass or a pydantic model"),
    ],
)
def test_mistakes_get_clear_errors(db, mistake, error, text):
    """None of them stores a record."""
    orders, _, by_customer = shop(db)
    with pytest.raises(error, match=text):
        mistake(db, orders, by_customer)
    assert orders.count(db) == 0
