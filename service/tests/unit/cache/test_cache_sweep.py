"""The sweep of the memory cache rests while no entry is due, and still misses none."""

from random import Random
from unittest.mock import patch

import pytest

from kvorum.cache import caches
from kvorum.cache.caches import Caches
from kvorum.cache.requests import Kind, Request
from kvorum.cache.table import Table

NOW = 1_000_000.0
STEP = 5
KEYS = [b"%d" % number for number in range(10 * STEP)]


@pytest.fixture
def node(monkeypatch):
    """Its sweep takes ten steps for all keys."""
    monkeypatch.setattr(caches, "SWEPT_KEYS", STEP)
    return Caches(10**6)


def put(node, keys, name=b"c", now=NOW, value=b"v", **fields):
    node.write(Request(Kind.SET, name, keys, values=[value] * len(keys), **fields), now)


def sweep(node, now, steps=50):
    """Returns how many entries it has looked at."""
    with patch.object(Table, "deadline_of", autospec=True, side_effect=Table.deadline_of) as look:
        for _ in range(steps):
            node.sweep(now)
    return look.call_count


def stored(node):
    table = node.by_name[b"c"].table
    return {table.key_of(address) for address in table.walk()}


@pytest.mark.parametrize("lifetime", [{}, {"ttl_ms": 21}, {"ttl_ms": 1, "now_ms": 500}], ids=str)
def test_only_a_cache_with_a_due_entry_is_walked_and_only_once(node, lifetime):
    """The other cache's entries end never, later, or by a frozen clock."""
    put(node, KEYS, b"other", **lifetime)
    put(node, KEYS, ttl_ms=20)
    put(node, KEYS[:1], ttl_ms=10)

    assert [sweep(node, NOW + passed) for passed in (9, 10, 19, 20)] == [0, len(KEYS), 0, len(KEYS) - 1]
    assert not stored(node)


def test_sweep_comes_to_rest_under_light_use(node):
    """Each read puts an entry in front of the walk again."""
    put(node, KEYS)
    put(node, [b"ends"], ttl_ms=10)
    for key in KEYS:
        node.sweep(NOW + 10)
        node.get(b"c", [key], NOW + 10)

    assert sweep(node, NOW + 10) == 0


def test_entry_that_heavy_use_keeps_ahead_of_the_walk_is_not_forgotten(node):
    """It is always the newest entry, which no walk reaches."""
    put(node, [b"first"], ttl_ms=10)
    put(node, KEYS)
    put(node, [b"ahead"], ttl_ms=20)
    for _ in range(50):
        node.sweep(NOW + 10)
        node.read(Request(Kind.GET, b"c", [*KEYS, b"ahead"]), NOW + 10)
    sweep(node, NOW + 20)

    assert stored(node) == {*KEYS}


def test_exactly_the_live_entries_stay_whatever_is_called_during_a_walk(node):
    """Writes shorten and lengthen lives, in place and in new records."""
    chance, deadlines = Random(0), {}
    for now in range(1, 2000):
        key, ttl_ms = chance.choice(KEYS), chance.choice([1, 30, 1000])
        put(node, [key], now=now, value=chance.choice([b"v", b"longer"]), ttl_ms=ttl_ms)
        deadlines[key] = now + ttl_ms
        node.read(Request(Kind.GET, b"c", chance.sample(KEYS, chance.randrange(2 * STEP))), now)
        node.sweep(now)
        if now % 50 == 0:
            sweep(node, now)
            assert stored(node) == {key for key, deadline in deadlines.items() if deadline > now}
