"""What a range read costs when most of its keys are missing, counted in the rows that it takes from the store."""

from __future__ import annotations

import random

import pytest

from kvorum.core.operations import Mutation, MutationKind
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.reads import gaps, ranges
from kvorum_sim.memory_engine import MemoryEngine


class CountingEngine(MemoryEngine):
    rows = 0

    def snapshot(self):
        view = super().snapshot()
        iterate = view.iterate

        def counted(*bounds, **options):
            for row in iterate(*bounds, **options):
                self.rows += 1
                yield row

        view.iterate = counted
        return view


@pytest.fixture
def store(make_store, monkeypatch):
    monkeypatch.setattr(clearing, "TOMBSTONES_MAX", 3)
    made = make_store(CountingEngine())
    made.one(made.RISE)
    return made


def key(number):
    return b"k%05d" % number


def write(store, numbers):
    store.one(store.commit(0, *(store.set(key(number), b"v") for number in numbers)))


def clear(store, begin=b"k", end=b"l"):
    """Gives the version before the clear."""
    store.one(store.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", begin, end)))
    return store.executor.applied_index - 1


def pages(store, version, *, reverse, **query):
    """The keys of a range, and the rows that each partial page has cost."""
    keys, costs, rest = [], [], {}
    while True:
        store.engine.rows = 0
        page = store.scan(version, limit=0, reverse=reverse, partial=True, **query | rest)
        keys += [found for found, _ in page.pairs]
        costs.append(store.engine.rows)
        if not page.has_more:
            return sorted(keys), costs
        rest = {"end": page.next_key + b"\0"} if reverse else {"begin": page.next_key}


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("rewritten", [(), (0,), (0, 1, 2, 30, 60), (7, 25, 41)])
@pytest.mark.parametrize("is_whole", [False, True])
def test_listing_a_trim_costs_no_more_after_many_trims(store, is_whole, rewritten, reverse):
    """Also if some keys of earlier trims are written again each time."""
    costs = []
    for turn in range(12):
        numbers = sorted({*rewritten, *range(100 * turn, 100 * turn + 100)})
        write(store, numbers)
        keys, cost = pages(store, clear(store, end=b"l" if is_whole else key(numbers[-1] + 1)), reverse=reverse)
        assert keys == [*map(key, numbers)]
        costs.append(sum(cost))
    assert costs[-1] <= 2 * costs[0]


def cleared_twice_and_restarted(store):
    clear(store)
    write(store, [5, 999])
    write(store, [6, 7, 8, 9])
    store.reopen()
    return clear(store), [5, 6, 7, 8, 9, 999]


def written_after_the_version(store):
    version = clear(store) + 1
    write(store, range(1000))
    return version, []


def deleted_before_a_restart(store):
    store.one(store.commit(0, *(store.delete(key(number)) for number in range(999))))
    version = store.executor.applied_index
    write(store, [2000])
    store.reopen()
    return version, [999]


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("story", [cleared_twice_and_restarted, written_after_the_version, deleted_before_a_restart])
def test_each_page_ends_after_a_bounded_walk(store, monkeypatch, story, reverse):
    """Together, the pages still have all keys."""
    monkeypatch.setattr(ranges, "DEAR_SLICES_MAX", 1)
    write(store, range(1000))
    version, numbers = story(store)

    keys, costs = pages(store, version, reverse=reverse)
    assert keys == [*map(key, numbers)]
    assert max(costs) < 2 * ranges.SLICE_ROWS


@pytest.mark.parametrize("seed", range(5))
def test_pages_of_any_version_have_its_keys(store, monkeypatch, seed):
    """Sets, deletes and clears of keys with several lengths, which the gaps before a clear must not hide."""
    monkeypatch.setattr(ranges, "DEAR_SLICES_MAX", 1)
    monkeypatch.setattr(gaps, "RUN_MIN", 2)
    chance, alive, past = random.Random(seed), set(), {}
    names = sorted(b"k%d" % number for number in range(0, 300, 7))
    for _ in range(30):
        some = chance.sample(names, chance.randint(2, 12))
        if (what := chance.random()) < 0.5:
            store.one(store.commit(0, *(store.set(name, b"v") for name in some)))
            alive |= {*some}
        elif what < 0.7:
            store.one(store.commit(0, *map(store.delete, some)))
            alive -= {*some}
        else:
            clear(store, min(some), max(some))
            alive = {name for name in alive if not min(some) <= name < max(some)}
        past[store.executor.applied_index] = sorted(alive)
        store.scan()
    for version, expected in past.items():
        assert pages(store, version, reverse=chance.random() < 0.5)[0] == expected
