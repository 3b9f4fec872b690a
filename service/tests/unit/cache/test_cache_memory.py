"""The memory of the caches: its bound, and what survives while records move and buckets split."""

from __future__ import annotations

import gc
import mmap
import os
from collections import OrderedDict
from itertools import cycle
from random import Random

import pytest

from kvorum.cache import arena, cache, caches, index, table
from kvorum.cache.caches import Caches
from kvorum.cache.requests import Kind, Request
from kvorum.cache.table import size_of

NOW = 1_000_000.0
LIMIT = 4 * 1024 * 1024
EMPTY_PAGE = bytes(mmap.PAGESIZE)


def write(node, kind, name, keys, **fields):
    node.write(Request(kind, name, keys, **fields), NOW)
    while not node.make_room(name, NOW)[0]:
        pass


def put(node, keys, value=b"v", **fields):
    write(node, Kind.SET, b"c", keys, values=[value] * len(keys), **fields)


def get(node, name, key):
    return node.read(Request(Kind.GET, name, [key]), NOW).values[0]


def numbered(prefix, count):
    return [b"%s%d" % (prefix, number) for number in range(count)]


def mappings(node):
    return [segment.data for segment in node._pool.arena.segments.values()]


def filled_bytes(node):
    """A page that was never written, or was given back, reads as zeros."""
    pages = (data[at : at + mmap.PAGESIZE] for data in mappings(node) for at in range(0, len(data), mmap.PAGESIZE))
    return mmap.PAGESIZE * sum(page != EMPTY_PAGE for page in pages)


class Model:
    """Caches with equal budgets, as ordered dicts beside the real ones."""

    def __init__(self, count):
        self.node, self.budget = Caches(LIMIT), LIMIT // count
        self.entries = {name: OrderedDict() for name in numbered(b"c", count)}
        self.sizes = dict.fromkeys(self.entries, 0)

    def forget(self, name, key):
        if key in self.entries[name]:
            self.sizes[name] -= size_of(key, self.entries[name].pop(key))

    def set(self, name, key, value):
        write(self.node, Kind.SET, name, [key], values=[value], max_bytes=self.budget)
        self.forget(name, key)
        self.entries[name][key] = value
        self.sizes[name] += size_of(key, value)
        while self.sizes[name] > self.budget:
            self.forget(name, next(iter(self.entries[name])))

    def get(self, name, key):
        assert get(self.node, name, key) == self.entries[name].get(key)
        if key in self.entries[name]:
            self.entries[name].move_to_end(key)

    def delete(self, name, key):
        write(self.node, Kind.DELETE, name, [key])
        self.forget(name, key)


@pytest.mark.parametrize(("seed", "count"), [(0, 1), (1, 4), (2, 32)])
def test_memory_keeps_its_bound_while_sizes_change_and_old_entries_stay(seed, count):
    """The entries and their order are those of ordered dicts, although their records move."""
    chance, model, kept = Random(seed), Model(count), []
    names = [*model.entries]
    for size in (50, 12_000, 80_000, 36_000, 2000, 80_000):
        for step in range(min(400, 2 * LIMIT // size)):
            name, key = chance.choice(names), b"%d" % chance.randrange(2000)
            model.set(name, key, chance.randbytes(chance.choice([0, size, size, chance.randrange(size)])))
            if step % 10 == 0:
                kept.append((name, b"kept%d" % len(kept)))
                model.set(*kept[-1], b"in use")
                model.delete(name, b"%d" % chance.randrange(2000))
            model.get(*chance.choice(kept))
            assert model.node.size == sum(model.sizes.values())
            if step % 50 == 0:
                model.node.sweep(NOW)
                assert filled_bytes(model.node) <= 1.3 * LIMIT
                assert sum(map(len, mappings(model.node))) <= 2 * LIMIT

    for name, entries in model.entries.items():
        real = model.node.by_name[name].table
        assert [(real.key_of(each), real.value_of(each)) for each in real.walk()] == [*entries.items()]


def test_writer_waits_for_an_evacuation_that_runs_in_steps(monkeypatch):
    """Each segment is pinned by small entries, some of them of a cleared cache."""
    monkeypatch.setattr(arena, "STEP_RECORDS", 2)
    node, waits = Caches(LIMIT), 0
    for number, key in enumerate(numbered(b"k", 200)):
        put(node, [key], key)
        write(node, Kind.SET, b"cleared", [key], values=[key])
        if number == 50:
            write(node, Kind.CLEAR, b"cleared", [])
        node.write(Request(Kind.SET, b"c", [b"large"], values=[b"x" * (40_000 + number)]), NOW)
        while not node.make_room(b"c", NOW)[0]:
            waits += 1

    assert waits > 0
    assert filled_bytes(node) <= 1.3 * LIMIT
    assert [get(node, b"c", key) for key in numbered(b"k", 200)] == numbered(b"k", 200)


def test_sweep_keeps_its_place_while_entries_move_and_go(monkeypatch):
    """One round finds every expired entry."""
    monkeypatch.setattr(caches, "SWEPT_KEYS", 1)
    node, keys = Caches(LIMIT), numbered(b"k", 100)
    put(node, keys, ttl_ms=10)
    node.sweep(NOW + 10)
    for number in range(0, 100, 4):
        node.sweep(NOW + 10)
        write(node, Kind.DELETE, b"c", [keys[number + 1]])
        node.sweep(NOW + 10)
        if node.size:
            node._pool.shrink()
        node.sweep(NOW + 10)

    assert node.by_name[b"c"].table.entries == 0


def test_forgotten_caches_leave_no_memory():
    """A node that no longer leads has no mapping, and a table no more buckets than it needs."""
    node = Caches(LIMIT)
    put(node, numbered(b"k", 3000))
    buckets = node.by_name[b"c"].table._index._pages
    node.forget()
    while node.free_discarded():
        pass

    assert (node.size, mappings(node), [*map(len, buckets)]) == (0, [], [1])


def test_keys_with_the_same_hash_stay_apart(monkeypatch):
    """One key may begin with another."""
    for module in (index, table):
        monkeypatch.setattr(module, "HASH_MASK", 0)
    node, keys = Caches(LIMIT), [b"", b"a", b"ab", b"b"]
    write(node, Kind.SET, b"c", keys, values=[b"ab", b"b", b"", b"last"])
    write(node, Kind.DELETE, b"c", [b"a"])

    assert [get(node, b"c", key) for key in keys] == [b"ab", None, b"", b"last"]


def test_lasting_key_is_listed_once_while_the_cache_grows_and_shrinks(monkeypatch):
    """Buckets are split and merged between the pages."""
    monkeypatch.setattr(cache, "SEARCHED_KEYS", 1)
    node, lasting, passing = Caches(LIMIT), numbered(b"lasting", 60), numbered(b"passing", 200)
    put(node, lasting)
    listed, cursor = [], b""
    for grows in cycle([True, False]):
        page = node.read(Request(Kind.KEYS, b"c", [b"lasting", cursor]), NOW)
        listed += page.values
        if not (cursor := page.cursor):
            break
        if grows:
            put(node, passing)
        else:
            write(node, Kind.DELETE, b"c", passing)

    assert sorted(listed) == sorted(lasting)


def test_invented_cursor_lists_only_keys_that_exist():
    """Another node may send any bytes."""
    node, keys = Caches(LIMIT), numbered(b"k", 50)
    put(node, keys)

    for cursor in (b"\0", b"\x80\0\0\1", b"\xff" * 4, b"\xff" * 9):
        page = node.read(Request(Kind.KEYS, b"c", [b"", cursor]), NOW)
        assert set(page.values) <= set(keys)
        assert not page.cursor


def test_entries_are_no_work_for_the_garbage_collector():
    """A million tracked objects would stall the loop."""
    node = Caches(LIMIT)
    put(node, numbered(b"k", 3000))
    found, waiting = set(), [node]
    while waiting:
        each = waiting.pop()
        if id(each) not in found and not callable(each):
            found.add(id(each))
            waiting += gc.get_referents(each)

    assert len(found) < 500


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_does_not_change_the_entries():
    """A program with an embedded node may fork."""
    node = Caches(LIMIT)
    put(node, [b"k"], b"parent")
    child = os.fork()
    if not child:
        try:
            put(node, [b"k"], b"child!")
            os._exit(0)
        finally:
            os._exit(1)

    assert os.waitpid(child, 0)[1] == 0
    assert get(node, b"c", b"k") == b"parent"
