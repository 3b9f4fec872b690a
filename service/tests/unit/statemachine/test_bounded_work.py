"""
No entry of the log keeps a node busy for long, whatever its shape, and every replica draws the line at the same place.

Goal: the work of a commit hangs on its size and on a bounded part of the history, never on their product. Method: an
engine that counts the rows it is asked for, and logs that are applied in different groups, with restarts in between.
"""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.core.cluster_version import BOUNDED_WORK, encode_version
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import SORTED_AT_ONCE, KeyRange, merged
from kvorum.core.steps import finished
from kvorum.statemachine.commits import conflicts
from kvorum.statemachine.reads import recent
from kvorum.statemachine.rows import families
from kvorum_sim.memory_engine import MemoryEngine


@given(st.lists(st.tuples(st.sampled_from([b"", b"f"]), st.integers(0, 40), st.integers(1, 6))))
def test_merged_ranges_hold_the_same_keys(spans):
    """In order, apart from each other, and none missing."""
    ranges = [KeyRange(family, bytes([begin]), bytes([begin + size])) for family, begin, size in spans]
    result = finished(merged(ranges * 3))

    def keys(found):
        return {(family, key) for family, begin, end in found for key in range(begin[0], end[0])}

    assert keys(result) == keys(ranges)
    assert all(one.family < two.family or one.end < two.begin for one, two in pairwise(result))


@pytest.mark.parametrize("order", [1, 7919, -1])
def test_ranges_of_a_commit_are_merged_in_steps(order):
    """A hundred thousand are allowed; others are served meanwhile, in whatever order the ranges come."""
    count = 20_000
    ranges = [KeyRange(b"", b"%09d" % (n * order % count), b"%09d~" % (n * order % count)) for n in range(count)]
    steps = merged(ranges)
    waits = sum(1 for _ in steps)

    assert waits >= 2 * count // SORTED_AT_ONCE - 1
    assert not list(merged(ranges[: SORTED_AT_ONCE - 1])), "small commits are done at once"
    assert finished(merged(ranges)) == sorted(ranges)


class CountingEngine(MemoryEngine):
    """Knows how many rows were read from it."""

    rows = 0

    def iterate(self, begin, end, *, reverse=False):
        for found in super().iterate(begin, end, reverse=reverse):
            self.rows += 1
            yield found

    def multi_get(self, keys):
        self.rows += len(keys)
        return super().multi_get(keys)


def rise(store):
    """Have the store bound the work of each entry."""
    index = store.executor.applied_index + 1
    store.executor.apply_group([Entry.create(index, 1, EntryKind.CLUSTER_VERSION, 0, encode_version(BOUNDED_WORK))])


def fill(store, prefix, count):
    """Set so many keys."""
    for first in range(0, count, 500):
        store.group(*[store.set(b"%s%06d" % (prefix, n), b"v") for n in range(first, min(count, first + 500))])


@pytest.mark.parametrize("risen", [False, True])
@pytest.mark.parametrize("restarted", [False, True])
def test_changes_are_walked_once_for_any_number_of_ranges(make_store, risen, restarted):
    """Two thousand ranges over the same thousand rows cost no more than one."""
    store = make_store(CountingEngine())
    if risen:
        rise(store)
    fill(store, b"m", 1000)
    read_version = store.executor.applied_index
    fill(store, b"c", 1000)
    if restarted:
        store.reopen()
    store.engine.rows = 0

    ranges = [KeyRange(b"", b"m", b"n%04d" % n) for n in range(2000)]
    outcome = store.code(store.commit(read_version, ranges=ranges))

    assert outcome is None
    assert store.engine.rows < 3000
    hit = KeyRange(b"", b"c000999", b"c0010")
    assert store.code(store.commit(read_version, ranges=[*ranges, hit])) == ErrorCode.CONFLICT


def test_read_versions_that_fall_after_a_restart_read_each_change_once(make_store):
    """What the first commit had to fetch from the store serves the others."""
    store = make_store(CountingEngine())
    fill(store, b"c", 1000)
    store.reopen()
    store.engine.rows = 0

    wide = [KeyRange(b"", b"m", b"n")]
    outcomes = store.group(*[store.commit(version, ranges=wide) for version in range(1000, 0, -10)])

    assert {getattr(outcome, "code", None) for outcome in outcomes} == {None}
    assert store.engine.rows < 50
    assert len(store.executor._recent._stretches) < 5


@pytest.fixture
def short_memory(monkeypatch):
    """Compare with the newest changes of about ten keys only, sorted three by three."""
    monkeypatch.setattr(recent, "RECENT_BYTES_MAX", 200)
    monkeypatch.setattr(conflicts, "RECENT_BYTES_MAX", 200)
    monkeypatch.setattr(recent, "STRETCH_BYTES", 60)
    monkeypatch.setattr(conflicts, "KEYS_LOOKED_UP_MAX", 2)


@pytest.mark.usefixtures("short_memory")
def test_ranges_behind_too_many_writes_are_refused_from_the_cluster_version_on(store):
    """Earlier members decide them exactly, however long that takes; a few single keys are always decided exactly."""
    wide, keys = [KeyRange(b"", b"a", b"b")], [b"a", b"b", b"d"]
    fill(store, b"c", 30)

    def codes(read_version):
        commits = [
            store.commit(read_version, ranges=wide),
            store.commit(read_version, ranges=wide, existing_style=False),
            store.commit(read_version, keys=keys),
            store.commit(read_version, keys=keys[:2]),
            store.commit(read_version, ranges=[KeyRange(b"", b"a", b"a\x00")]),
        ]
        return [getattr(outcome, "code", None) for outcome in store.group(*commits)]

    assert codes(1) == [None] * 5
    rise(store)
    refused = ["CONFLICT", "TRANSACTION_TOO_OLD", "CONFLICT", None, None]
    assert codes(1) == refused
    store.reopen()
    assert codes(1) == refused
    assert codes(25) == [None] * 5
    assert store.code(store.commit(1, keys=[b"c000029"])) == ErrorCode.CONFLICT


KEYS = [b"a", b"b", b"bb", b"c", b"d" * 30]
STEPS = st.tuples(
    st.integers(0, 12),
    st.lists(st.tuples(st.sampled_from([b"", b"f"]), st.sampled_from(KEYS)), max_size=3),
    st.lists(st.sampled_from(KEYS), max_size=4),
    st.lists(st.tuples(st.sampled_from([b"", b"f"]), st.sampled_from(KEYS), st.sampled_from(KEYS)), max_size=3),
)


@pytest.mark.usefixtures("short_memory")
@settings(max_examples=60, deadline=None)
@given(st.lists(STEPS, max_size=30), st.lists(st.sets(st.integers(1, 30)), min_size=2, max_size=2), st.booleans())
def test_every_replica_refuses_the_same_commits(make_store, steps, cuts, restart):
    """Where a group ends, and when a process began, decides nothing."""
    replicas = []
    for cut in cuts:
        store = make_store()
        rise(store)
        log = [
            store.commit(
                max(0, index - age),
                *[store.set(key, b"v", family) for family, key in written],
                keys=keys,
                ranges=[KeyRange(*each) for each in ranges],
            )
            for index, (age, written, keys, ranges) in enumerate(steps, 1)
        ]
        outcomes = []
        for first, end in pairwise(sorted({0, len(log), *(each for each in cut if each < len(log))})):
            outcomes += [getattr(outcome, "code", None) for outcome in store.group(*log[first:end])]
            if restart and cut is cuts[0]:
                store.reopen()
        replicas.append((outcomes, store.hash()))

    assert replicas[0] == replicas[1]


def test_families_end_at_a_limit_from_the_cluster_version_on(store, monkeypatch):
    """A write that would create one too many is refused whole; those that exist stay, also above the limit."""
    monkeypatch.setattr(families, "FAMILIES_KEPT_MAX", 5)
    into = [store.set(b"k", b"v", b"family%d" % n) for n in range(8)]
    store.group(*into[:3])
    rise(store)

    beyond = store.commit(0, into[0], *into[3:5])
    outcomes = store.group(beyond, into[3], into[4], store.delete(b"k", b"new"), into[2], store.set(b"k", b"v"))
    codes = [getattr(outcome, "code", None) for outcome in outcomes]

    assert codes == ["INVALID_ARGUMENT", None, "INVALID_ARGUMENT", "INVALID_ARGUMENT", None, None]
    assert "5 column families" in outcomes[0].text
    monkeypatch.setattr(families, "FAMILIES_KEPT_MAX", 2)
    store.reopen()
    assert [store.code(each) for each in into[:5]] == [None] * 4 + ["INVALID_ARGUMENT"]


def test_families_have_no_limit_before_the_cluster_version(store, monkeypatch):
    """Members of earlier releases would create them."""
    monkeypatch.setattr(families, "FAMILIES_KEPT_MAX", 1)

    assert store.code(store.set(b"k", b"v", b"one")) is None
    assert store.code(store.set(b"k", b"v", b"two")) is None
