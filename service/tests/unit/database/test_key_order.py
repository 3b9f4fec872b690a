"""Every read and clear agrees with a sorted list, whatever mix of integers, floats and text the keys have."""

from __future__ import annotations

import math
import random
from itertools import chain

import pytest

import kvorum
from kvorum_client._api import reads
from kvorum_client.tuples import SingleFloat, pack

COMMON = [-1, -0.5, -0.0, 0, 0.0, 0.5, 12, 12.0, 12.5, 33, "a", "a\0!", "b"]
RARE = [-(10**400), -math.inf, 2**53, 2.0**53, 2**53 + 1, 1e308, 10**400, math.inf, True, None, SingleFloat(3.0)]
NANS = [math.nan, -math.nan]


@pytest.fixture
def db():
    with kvorum.connect("memory:") as db:
        yield db / "app!"


def value_of(element):
    """What Python sorts as the manual says."""
    if type(element) is tuple:
        return 2, [*map(value_of, element)]
    if type(element) is float and math.isnan(element):
        return 4 + math.copysign(1, element), 0
    return {type(None): 0, str: 1, int: 4, float: 4, SingleFloat: 6, bool: 7}[type(element)], element


def in_order(keys):
    return sorted(keys, key=lambda key: (value_of(key), pack(key)))


def between(keys, begin=None, end=None):
    above = [key for key in keys if begin is None or value_of(begin) <= value_of(key)]
    return [key for key in above if end is None or value_of(key) < value_of(end)]


def first(keys, limit, reverse):
    """With the keys that equal the last one."""
    keys = keys[::-1] if reverse else keys
    return [key for at, key in enumerate(keys) if not limit or at < limit or value_of(key) == value_of(keys[limit - 1])]


def same(got, wanted):
    """`==` would take 12 for 12.0."""
    return [*map(pack, got)] == [*map(pack, wanted)]


class Case:
    def __init__(self, db, seed, extra=()):
        self.chance = chance = random.Random(seed)
        self.elements = chance.sample(COMMON, chance.randint(2, 8)) + chance.sample(RARE, chance.randint(0, 2))
        keys = {pack(key): key for key in (self.key(extra) for _ in range(chance.randrange(40)))}
        self.keys = in_order(keys.values())
        db.clear()
        db.set_many([(key, 1) for key in [*self.keys, ("j", 1.5), ("l", 1)]])

    def key(self, extra=()):
        elements = self.chance.choices([*self.elements, *extra], k=self.chance.randint(1, 3))
        at = self.chance.randrange(8)
        return ("k", *elements) if at > 1 else ("k", *elements[:at], tuple(elements[at:]))

    def bounds(self):
        return {name: self.key() for name in ("begin", "end") if self.chance.random() < 0.4}

    def options(self, *limits):
        return {"limit": self.chance.choice([1, 2, 3, 7, *limits]), "reverse": self.chance.random() < 0.5}


SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 5))]


@pytest.fixture(params=SEEDS)
def seeds(request, monkeypatch):
    monkeypatch.setattr(reads, "PAGE_PAIRS", 4 if request.param % 2 == 0 else 10_000)
    return range(request.param * 8, request.param * 8 + (8 if request.param else 2))


def test_reads_give_the_sorted_keys(db, seeds):
    """With and without bounds and a limit, in both directions, from snapshots and from a mirror."""
    for seed in seeds:
        case = Case(db, seed, NANS)
        for _ in range(4):
            bounds, options = case.bounds(), case.options(None, None)
            selected = between(case.keys, **bounds)
            wanted, asked = first(selected, **options), bounds | options

            def check(reader, wanted=wanted, asked=asked, seed=seed):
                assert same([key for key, _ in reader.items("k", **asked)], wanted), (seed, asked)

            for reader in (check, lambda tr: check(tr.snapshot)):
                db.run(reader)
            check(db)
            assert same([key for key, _ in db.items("k", max_age=0, **asked)], wanted), (seed, asked)
            assert same(db.keys("k", **asked), wanted), (seed, asked)
            assert db.count("k", **bounds) == len(selected), (seed, bounds)
        with db.mirror("k") as mirror:
            assert same(mirror, case.keys), seed


def test_transaction_sorts_its_own_writes_in(db, seeds):
    """Its clear takes the keys between the bounds, and no others."""

    def check(tr, case):
        added, cleared = [case.key() for _ in range(5)], {"begin": case.key(), "end": case.key()}
        tr.clear("k", **cleared)
        tr.set_many([(key, 1) for key in added])
        gone = {*map(pack, between(case.keys, **cleared))}
        keys = {pack(key): key for key in case.keys if pack(key) not in gone} | {pack(key): key for key in added}
        bounds, options = case.bounds(), case.options(None)
        selected = between(in_order(keys.values()), **bounds)
        assert same(tr.keys("k", **bounds, **options), first(selected, **options))
        assert tr.count("k", **bounds) == len(selected)
        return in_order(keys.values())

    for seed in seeds:
        case = Case(db, seed, NANS)
        left = db.run(lambda tr, case=case: check(tr, case))
        assert same(db.keys("k"), left), seed


def test_pages_that_go_on_from_their_last_key_have_each_key_once(db, seeds):
    """Also where a limit falls between equal keys."""
    for seed in seeds:
        case = Case(db, seed)
        bounds, options, seen = case.bounds(), case.options(), []
        wanted = first(between(case.keys, **bounds), None, options["reverse"])
        while page := [*db.keys("k", **bounds, **options)]:
            seen += page
            bounds |= {"end": page[-1]} if options["reverse"] else {"begin": (*page[-1], None)}
        assert same(seen, wanted), seed


@pytest.mark.parametrize("call", ["items", "page"])
def test_clear_up_to_the_last_key_of_a_page_deletes_only_that_page(db, seeds, call):
    """So no key is deleted unread."""
    for seed in seeds:
        case = Case(db, seed)
        options, seen = case.options(), []
        while page := db.page("k", **options).items if call == "page" else [*db.items("k", **options)]:
            seen += [key for key, _ in page]
            db.clear("k", **({"begin": seen[-1]} if options["reverse"] else {"end": (*seen[-1], None)}))
        assert same(seen, first(case.keys, None, options["reverse"])), seed
        assert db.count() == 2


def test_cursors_lead_forwards_and_back(db, seeds):
    """Only the last page has no cursor, and a transaction gives the same cursors."""
    for seed in seeds:
        case = Case(db, seed, NANS)
        bounds, (limit, reverse) = case.bounds(), case.options().values()
        wanted = first(between(case.keys, **bounds), None, reverse)

        def walk(after, reverse, case=case, asked=bounds | {"limit": limit}):
            while True:
                given = asked | {"after": after, "reverse": reverse}
                page = db.page("k", **given)
                assert (
                    db.run(lambda tr, given=given: (case.chance.choice([tr, tr.snapshot])).page("k", **given)).cursor
                    == page.cursor
                )
                yield [key for key, _ in page.items], page.cursor
                if (after := page.cursor) is None:
                    return

        seen, turns = [], []
        for keys, cursor in walk(None, reverse):
            assert same(keys, first(wanted[len(seen) :], limit, reverse=False)), seed
            seen += keys
            assert (cursor is None) == (len(seen) == len(wanted)), seed
            turns += [(cursor, seen[::-1])] if cursor else []
        for cursor, earlier in case.chance.sample(turns, min(2, len(turns))):
            assert same(chain.from_iterable(keys for keys, _ in walk(cursor, not reverse)), earlier), seed
