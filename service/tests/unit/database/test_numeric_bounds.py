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
    assert [price for _, price in db.keys("price")] == ["none", 5, 20, 9.5, 20.5]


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


def paged(db, bounds, limit, reverse):
    seen = []
    while page := [*db.keys("k", limit=limit, reverse=reverse, **bounds)]:
        seen += page
        bounds = bounds | ({"end": page[-1]} if reverse else {"begin": (*page[-1], None)})
    return seen


@pytest.mark.parametrize(
    ("names", "reverse"), [(["begin"], False), (["end"], False), (["begin", "end"], False), (["begin"], True)]
)
def test_pages_give_what_clear_deletes_or_are_refused(db, names, reverse):
    """Only a range with both types is refused."""
    chance, refused = random.Random(4), 0
    for _ in range(80):
        db.clear("k")
        db.set_many({("k", number): 1 for number in chance.choices(NUMBERS, k=5)})
        bounds, limit = {name: ("k", chance.choice(NUMBERS)) for name in names}, chance.choice([1, 2, 9])
        selected = between(db.keys("k"), **bounds)
        try:
            seen = paged(db, bounds, limit, reverse)
        except ValueError:
            refused += 1
            assert {type(number) for _, number in selected} == {int, float}, bounds
            assert len(selected) >= limit
        else:
            assert set(map(repr, seen)) >= set(map(repr, selected)), (bounds, limit)
    assert refused


def test_page_that_holds_the_whole_range_has_both_types(db):
    """Also in a transaction."""
    db.set_many({("price", price): 1 for price in (10, 12.5, 15, 25)})
    wanted, end = [("price", 10), ("price", 15), ("price", 12.5)], ("price", 20)
    assert [*db.keys("price", end=end, limit=4)] == db.run(lambda tr: tr.keys("price", end=end, limit=4)) == wanted
    assert [*db.keys("price", end=end, limit=0)] == []
    with pytest.raises(ValueError, match="both integers and floats"):
        db.run(lambda tr: tr.items("price", end=end, limit=2))


def test_open_range_leaves_out_the_other_types_lower_keys(db):
    """All floats are stored after the bound."""
    db.set_many({("price", price): 1 for price in (5, 15, 0.5, 12.5)})
    assert [*db.keys("price", begin=("price", 10))] == [("price", 15), ("price", 12.5)]
    assert db.count("price", begin=("price", 10)) == 2


@pytest.mark.parametrize("reverse", [False, True])
def test_pages_reach_every_key_of_both_types_once(db, reverse):
    """By value, the page after 100 would skip the floats."""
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
async def test_page_that_finds_its_own_type_takes_one_request(site):
    """Only a first page takes another one, if the other type is stored outside of its bounds."""
    db, counter = await connect(site, "A")
    await db.set_many({("k", number): 1 for number in range(30)})
    after, end = {"begin": ("k", 10, None)}, {"end": ("k", 20)}
    for bounds, count in (
        (after, 1),
        (after | end, 1),
        ({"begin": ("k", 10)}, 1),
        (end | {"reverse": True}, 1),
        (end, 2),
    ):
        assert await counter.of(listed(db.items("k", limit=50, **bounds))) == ["getRange"] * count
        assert await counter.of(listed(db.keys("k", limit=50, **bounds))) == ["getKeys"] * count


@pytest.mark.parametrize("read", ["count", "items"])
@simulated
async def test_several_spans_are_read_from_one_snapshot(site, read):
    """Between the requests, a key moves from the last span to the first."""
    (db, _), (other, _) = await connect(site, "A"), await connect(site, "B")
    await db.set_many({("k", 1, 5): 1, ("k", 2, 0): 1})
    call, begin = db.client.caller.call, ("k", 1.0, 3)

    async def call_and_move(method, fields, **options):
        reply = await call(method, fields, **options)
        if fields.get("begin_key") == db.space.pack(("k", 1, 3)):
            await other.delete(("k", 2, 0))
            await db.set(("k", 1, 6), 1)
        return reply

    db.client.caller.call = call_and_move
    if read == "count":
        assert await db.count("k", begin=begin) == 2
    else:
        assert await listed(db.items("k", begin=begin, max_age=0)) == [(("k", 1, 5), 1), (("k", 2, 0), 1)]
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
