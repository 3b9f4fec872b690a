"""A number in a bound goes by its value, whether the keys have integers or floats."""

from __future__ import annotations

import math
import random

import pytest

import kvorum
from kvorum_client._api import reads
from kvorum_client.database.values.selection import Selection
from kvorum_client.tuples import SingleFloat
from tests.unit.database.simulation import connect, simulated

INTEGERS = [-(10**400), -3, 0, 1, 2, 10, 2**53, 2**53 + 1, 10**400]
FLOATS = [-math.inf, -3.0, -0.5, 0.0, 1.0, 1.5, 10.0, 2.0**53, 2.0**53 + 2, math.inf]
NUMBERS = INTEGERS + FLOATS
SHAPES = {
    "one": lambda a, _: ("k", a),
    "two": lambda a, b: ("k", a, "x", b),
    "nested": lambda a, b: ("k", (a, b)),
}


@pytest.fixture
def db():
    with kvorum.connect("memory:") as db:
        yield db


def between(keys, begin=None, end=None):
    return [key for key in keys if (begin is None or begin <= key) and (end is None or key < end)]


def some_bounds(chance, shape):
    names = chance.choice([["begin"], ["end"], ["begin", "end"]])
    return {name: shape(*chance.choices(NUMBERS, k=2)) for name in names}


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_spans_hold_the_keys_that_python_finds_between_the_bounds(shape):
    """Also where one position has both types."""
    chance, space = random.Random(1), kvorum.Subspace(("app",))
    keys = {space.pack(shape(a, b)): shape(a, b) for a in NUMBERS for b in NUMBERS}
    for _ in range(60):
        bounds = some_bounds(chance, shape)
        spans = Selection(space, chance.choice([(), "k"]), **bounds).spans()
        found = [key for packed, key in keys.items() for low, high in spans if low <= packed < high]
        assert found == between(keys.values(), **bounds), bounds


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
@pytest.mark.parametrize(("first", "second"), [(INTEGERS, FLOATS), (FLOATS, INTEGERS), (INTEGERS, INTEGERS)])
def test_every_read_goes_by_value(db, monkeypatch, shape, first, second):
    """In and outside of a transaction, over several pages, with a limit, and backwards."""
    monkeypatch.setattr(reads, "PAGE_PAIRS", 7)
    chance, keys = random.Random(2), sorted({shape(a, b) for a in first for b in second})
    db.set_many(dict.fromkeys(keys, 1))
    for _ in range(20):
        bounds, limit, reverse = some_bounds(chance, shape), chance.choice([None, 1, 9]), chance.random() < 0.5
        selected, options = between(keys, **bounds), bounds | {"limit": limit, "reverse": reverse}
        wanted = sorted(selected, reverse=reverse)[:limit]

        def check(reader, bounds=bounds, options=options, selected=selected, wanted=wanted):
            assert [key for key, _ in reader.items("k", **options)] == wanted, options
            assert [*reader.keys("k", **options)] == wanted, options
            assert reader.count("k", **bounds) == len(selected), bounds

        check(db)
        db.run(check)


def test_clear_takes_both_types_by_value(db):
    """Keys that are no numbers stay."""
    db.set_many({("price", price): 1 for price in (5, 10, 15, 20, 9.5, 12.5, 20.5, "none")})
    db.clear("price", begin=("price", 10), end=("price", 19.5))
    assert [price for _, price in db.keys("price")] == ["none", 5, 9.5, 20, 20.5]


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_reads_without_a_limit_give_what_clear_deletes(db, shape):
    """So a program that archives a range and then clears it loses no key of either type."""
    chance = random.Random(3)
    for _ in range(15):
        db.set_many({shape(*chance.choices(NUMBERS, k=2)): 1 for _ in range(30)})
        bounds, before = some_bounds(chance, shape), [*db.keys("k")]
        forwards, backwards = [*db.keys("k", **bounds)], [key for key, _ in db.items("k", reverse=True, **bounds)]
        count = db.count("k", **bounds)

        db.clear("k", **bounds)

        assert forwards == backwards[::-1] == between(before, **bounds), bounds
        assert count == len(forwards) == len(before) - db.count("k"), bounds


def test_limit_takes_equal_keys_together(db):
    """A bound could not tell them apart, so the next page would skip one."""
    db.set_many([(("price", price), 1) for price in (10, 12.5, 12.0, 12, 15)])
    assert repr([price for _, price in db.keys("price", limit=2)]) == "[10, 12, 12.0]"
    assert repr([price for _, price in db.keys("price", limit=3, reverse=True)]) == "[15, 12.5, 12.0, 12]"
    assert [*db.keys("price", limit=0)] == []
    with pytest.raises(kvorum.InvalidRequestError, match="negative"):
        [*db.keys("price", limit=-1)]


@pytest.mark.parametrize("padding", [(), ("x" * 10_228,), (0,) * 300], ids=["short", "longest", "many numbers"])
def test_any_key_can_end_a_page(db, padding):
    """Also one that is longer when it is spelt with the other type."""
    keys = [("k", *padding, number) for number in (1, 2, 3)]
    db.set_many(dict.fromkeys(keys, 1))
    first = db.page("k", limit=1)
    assert first.items + db.page("k", limit=1, after=first.cursor).items == [(key, 1) for key in keys[:2]]
    assert [*db.keys("k", begin=(*keys[0], None), limit=1)] == keys[1:2]


def test_open_range_leaves_out_the_other_types_lower_keys(db):
    """All floats are stored after the bound."""
    db.set_many({("price", price): 1 for price in (5, 15, 0.5, 12.5)})
    assert [*db.keys("price", begin=("price", 10))] == [("price", 12.5), ("price", 15)]
    assert db.count("price", begin=("price", 10)) == 2


@pytest.mark.parametrize("reverse", [False, True])
def test_pages_reach_every_key_of_both_types_once(db, reverse):
    """A 32-bit float is stored between the two types."""
    db.set_many({("k", number): 1 for number in (1, 50, 100, 0.5, 2.5, 70.5, SingleFloat(3.0))})
    seen, bound = [], {}
    while page := [*db.keys("k", limit=1, reverse=reverse, **bound)]:
        seen += page
        bound = {"end": page[-1]} if reverse else {"begin": (*page[-1], None)}
    assert seen == [*db.keys("k", reverse=reverse)]


def test_page_after_a_key_ends_at_a_bound_of_the_other_type(db):
    """A bound that only looks like the last key of a page goes by value too."""
    db.set_many({("event", second): 1 for second in range(5)})
    assert [*db.keys("event", begin=("event", 1, None), end=("event", 3.5))] == [("event", 2), ("event", 3)]
    assert [*db.keys("event", begin=("event", 3.0, None))] == [("event", 4)]


@pytest.mark.parametrize(("end", "why"), [(("k", math.nan), "nan"), (("k", *range(9)), "8 numbers")])
def test_clear_refuses_a_bound_that_it_cannot_judge(db, end, why):
    """It deletes nothing."""
    db.set(("k", -1), 1)
    with pytest.raises(ValueError, match=why):
        db.clear("k", end=end)
    assert db.count("k") == 1


async def listed(items):
    return [each async for each in items]


@simulated
async def test_each_number_of_a_key_adds_at_most_one_request(site):
    """Text adds none, and neither does a read that gets all keys at once."""
    db, counter = await connect(site, "A")
    shapes = {"text": str, "one": int, "five": lambda n: (2030, 1, 2, 3, n)}
    await db.set_many({(name, shape(n)): 1 for name, shape in shapes.items() for n in range(10, 40)})
    for start, options, count in (
        ("text", {"limit": 5}, 1),
        ("text", {"limit": 5, "begin": ("text", "20", None)}, 1),
        ("one", {}, 1),
        ("one", {"limit": 5, "reverse": True}, 1),
        ("one", {"limit": 5}, 2),
        ("one", {"limit": 5, "begin": ("one", 20, None)}, 2),
        ("one", {"limit": 5, "end": ("one", 20), "reverse": True}, 2),
        ("five", {"limit": 5, "begin": ("five", (2030, 1, 2, 3, 20), None)}, 6),
    ):
        for read in (db.items, db.keys):
            assert len(await counter.of(listed(read(start, **options)))) == count, (start, options)
        assert len(await counter.of(db.page(start, **options))) == count, (start, options)


@simulated
async def test_keys_outside_of_the_bounds_are_not_read_through(site):
    """The bound has the other type, so the first request begins too early."""
    db, counter = await connect(site, "A")
    await db.set_many({("k", 1.0, n): 1 for n in range(200)})
    assert len(await counter.of(listed(db.keys("k", begin=("k", 1, 100), limit=2)))) < 10


@pytest.mark.parametrize("read", ["count", "items", "keys", "page", "max_age"])
@simulated
async def test_several_spans_are_read_from_one_snapshot(site, read):
    """Between the requests, a key moves from the last span to the first."""
    (db, _), (other, _) = await connect(site, "A"), await connect(site, "B")
    await db.set_many({("k", 1, 5): 1, ("k", 2, 0): 1})
    call, begin = db.client.caller.call, ("k", 1.0, 3)

    async def call_and_move(method, fields, **options):
        reply = await call(method, fields, **options)
        if "begin_key" in fields and await other.exists(("k", 2, 0)):
            await other.delete(("k", 2, 0))
            await db.set(("k", 1, 6), 1)
        return reply

    db.client.caller.call = call_and_move
    if read == "count":
        assert await db.count("k", begin=begin) == 2
    elif read == "keys":
        assert await listed(db.keys("k", begin=begin)) == [("k", 1, 5), ("k", 2, 0)]
    elif read == "page":
        assert (await db.page("k", begin=begin)).items == [(("k", 1, 5), 1), (("k", 2, 0), 1)]
    else:
        found = await listed(db.items("k", begin=begin, max_age=0 if read == "max_age" else None))
        assert found == [(("k", 1, 5), 1), (("k", 2, 0), 1)]
    assert await other.exists(("k", 1, 6))


@simulated
async def test_transaction_conflicts_with_a_new_key_of_the_other_type(site):
    """Its read has found nothing."""
    (db, _), (other, _), seen = await connect(site, "A"), await connect(site, "B"), []

    async def body(tr):
        seen.append(await tr.keys("k", begin=("k", 10), end=("k", 20)))
        await other.set_if_absent(("k", 12.5), 1)
        tr.set("out", 1)

    await db.run(body)
    assert seen == [[], [("k", 12.5)]]


@pytest.mark.parametrize(("added", "runs"), [(1.5, 2), (2.0, 2), (2.5, 1), (9, 1)])
@simulated
async def test_full_page_conflicts_only_with_keys_up_to_its_last_one(site, added, runs):
    """Of either type."""
    (db, _), (other, _), seen = await connect(site, "A"), await connect(site, "B"), []
    await db.set_many({("k", number): 1 for number in (1, 2, 3)})

    async def body(tr):
        seen.append(await tr.keys("k", limit=2))
        await other.set_if_absent(("k", added), 1)
        tr.set("out", 1)

    await db.run(body)
    assert len(seen) == runs
