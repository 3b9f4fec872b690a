"""Only the first range read of a backlog looks at each overdue key, and what it has learnt hides no other key."""

from __future__ import annotations

import pytest

from kvorum.core.expiry import Expiry
from kvorum.core.operations import Mutation, MutationKind, bound
from kvorum.statemachine.expiry import blanks, expiry
from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum_sim.memory_engine import MemoryEngine

OVERDUE = 1500


class CountingEngine(MemoryEngine):
    """Each overdue key that a read looks at costs a few gets."""

    gets = 0

    def get(self, key):
        self.gets += 1
        return super().get(key)


@pytest.fixture
def store(make_store, monkeypatch):
    """The keys a and z stay, and all between them are overdue. An entry deletes 100."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 100)
    store = make_store(CountingEngine())
    store.one(store.RISE)
    timed = (bound(store.set(b"k%04d" % number, b"v"), ttl_ms=1000) for number in range(OVERDUE))
    store.one(store.commit(0, store.set(b"a", b"v"), *timed, store.set(b"z", b"v")))
    store.one(Expiry(2000))
    return store


def keys(store, version=None, **query):
    return sorted(key for key, _ in store.scan(version, **query).pairs)


def cost(store, version=None, **query):
    before = store.engine.gets
    assert keys(store, version, **query) == [b"a", b"z"]
    return store.engine.gets - before


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("deletes_first", [False, True])
def test_later_reads_jump_over_the_overdue_keys(store, reverse, deletes_first):
    """In both directions, at the same version and at later ones, while the deletion goes on."""
    version = store.executor.applied_index
    store.group(*[Expiry(2001)] * 5 * deletes_first)
    assert cost(store, version, reverse=reverse) > OVERDUE

    for clock_ms in (2002, 2003):
        store.one(Expiry(clock_ms))
        assert max(cost(store), cost(store, reverse=True), cost(store, version)) < OVERDUE / 20


def test_read_that_is_given_up_has_spared_the_next_one_its_work(store):
    """So a read that runs out of time gets further with each attempt."""
    scan, before = store.executor.scan(RangeQuery()), store.engine.gets
    while store.engine.gets - before < OVERDUE:
        assert isinstance(next(scan), int)
    scan.close()

    assert cost(store) < OVERDUE


def test_key_that_is_set_among_them_is_found_and_earlier_versions_keep_theirs(store):
    """Also if it is deleted again."""
    cost(store)
    store.one(store.set(b"k0700", b"new"))
    between = store.executor.applied_index
    store.one(store.delete(b"k0700"))

    assert keys(store) == [b"a", b"z"]
    assert keys(store, between) == keys(store, between, reverse=True) == [b"a", b"k0700", b"z"]
    assert len(keys(store, 2, limit=0)) == OVERDUE + 2


def test_read_that_began_before_a_large_clear_finds_its_keys(store):
    """The store has no row of them any more."""
    store.one(store.set(b"k0700", b"new"))
    scan = store.executor.scan(RangeQuery())
    store.one(store.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", b"k0400", b"l")))

    assert [key for key, _ in store.last(scan).pairs] == [b"a", b"k0700", b"z"]


def test_blanks_are_forgotten_beyond_their_memory_and_with_the_backlog(store, monkeypatch):
    """Then writes have nothing to cut."""
    monkeypatch.setattr(blanks, "BLANKS_BYTES_MAX", 5000)
    cost(store)
    for number in range(100):
        store.one(store.set(b"k07%02d" % number, b"new"))
        assert len(store.executor._blanks.known) < 30
    keys(store)
    store.group(*[Expiry(2000)] * 15)

    assert not store.executor._blanks.known
