"""
CLEAR_RANGE on the real executor (contract section 3.5): few keys one by one, many at once.

`test_clears_against_model` says that reads are right whatever happens; this says what watchers see, what it costs,
where the bounds are, and that the space comes back.
"""

from __future__ import annotations

import pytest

from kvorum.core.codec import encode_operation, only_deletes
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import Mutation, MutationKind
from kvorum.statemachine.commits.clearing import GARBAGE_PASSED_MAX, TOMBSTONES_MAX, TOMBSTONES_OF_COMMIT_MAX, Spans
from kvorum.statemachine.reads.clears import CLEARS_MAX
from kvorum.statemachine.rows.layout import (
    CHANGES,
    CHANGES_END,
    CURRENT,
    HISTORY,
    KIND_CLEAR,
    KIND_DELETE,
    META,
    ROW_HEAD_BYTES,
    read_changes,
)
from kvorum.statemachine.upkeep.sweep import sweep
from kvorum_sim.memory_engine import MemoryEngine


class CountingEngine(MemoryEngine):
    """Counts the rows that are looked at."""

    def __init__(self):
        super().__init__()
        self.rows = 0

    def iterate(self, begin, end, *, reverse=False):
        for row in super().iterate(begin, end, reverse=reverse):
            self.rows += 1
            yield row


def clear(begin, end, family=b""):
    """One clear."""
    return Mutation(MutationKind.CLEAR_RANGE, family, begin, end)


@pytest.fixture
def store(make_store):
    """A store whose cluster can clear ranges, on an engine that counts."""
    made = make_store(CountingEngine())
    made.one(made.RISE)
    return made


def fill(store, count, prefix=b"k", family=b""):
    """So many keys, in one commit."""
    store.one(store.commit(0, *[store.set(prefix + b"%06d" % number, b"v", family) for number in range(count)]))


def changed(store):
    """Kinds of the changes of the last commit."""
    index, kinds = store.executor.last_commit_version, []
    for _, row in store.engine.iterate(CHANGES, CHANGES_END):
        versions, _, ends = read_changes(row)
        starts = (0, *ends[:-1])
        kinds += [
            row[at + ROW_HEAD_BYTES : at + ROW_HEAD_BYTES + 1]
            for at, version in zip(starts, versions, strict=True)
            if version == index
        ]
    return kinds


def pass_watermark(store, version=None):
    """Nobody reads below the newest version any more; what is garbage is swept."""
    index = store.executor.applied_index + 1
    payload = Maintenance(version or index, 0, 100_000).encode()
    store.executor.apply_group([Entry.create(index, 1, EntryKind.MAINTENANCE, 0, payload)])
    sweeper = store.executor.sweeper
    while sweeper.due(urgent=True):
        sweeper.start()
        while sweeper.step():
            pass


@pytest.mark.parametrize("family", [b"", b"f"])
def test_up_to_a_thousand_keys_end_one_by_one_and_more_at_once(store, family):
    """Watchers get an event for each, or one for all."""
    fill(store, TOMBSTONES_MAX, family=family)
    store.one(store.commit(0, clear(b"k", b"l", family)))
    assert changed(store) == [KIND_DELETE] * TOMBSTONES_MAX
    assert not store.executor._clears

    fill(store, TOMBSTONES_MAX + 1, family=family)
    store.one(store.commit(0, clear(b"k", b"l", family), store.set(b"kept", b"v", family)))
    assert changed(store) == [KIND_CLEAR, b"\x01"]
    assert [(b"kept", b"v")] == store.scan(family=family).pairs


def test_clear_sees_what_stands_before_it_in_its_group_and_spares_what_follows(store):
    """Though a batch that is not written cannot be read."""
    store.group(store.set(b"a", b"v"), store.commit(0, clear(b"", b"")), store.set(b"b", b"v"), store.set(b"c", b"v"))
    assert [(b"b", b"v"), (b"c", b"v")] == store.scan().pairs


@pytest.mark.slow
def test_large_clear_looks_at_few_rows_and_so_does_the_next_one(store):
    """However many keys there are, and however often it is done."""
    for part in range(10):
        fill(store, 5000, b"k%d" % part)
    for _ in range(3):
        store.engine.rows = 0
        store.one(store.commit(0, clear(b"", b"")))
        assert store.engine.rows <= TOMBSTONES_MAX + 10
    assert 1 == len(store.executor._clears)
    assert [] == store.scan().pairs


def test_tombstones_that_only_wait_for_the_sweep_are_passed_over_once(store, monkeypatch):
    """They must not decide, for replicas differ in them; and a clear that is repeated must not pay for them again."""
    monkeypatch.setattr("kvorum.statemachine.commits.clearing.JUMPING_PARTS_MAX", 0)
    fill(store, 2 * GARBAGE_PASSED_MAX)
    store.one(store.commit(0, *[store.delete(b"k%06d" % number) for number in range(2 * GARBAGE_PASSED_MAX)]))
    index = store.executor.applied_index + 1
    entry = Entry.create(index, 1, EntryKind.MAINTENANCE, 0, Maintenance(index, 0, 100_000).encode())
    store.executor.apply_group([entry])
    before = store.hash()
    looked_at = []
    for _ in range(2):
        store.engine.rows = 0
        store.one(store.commit(0, clear(b"", b"")))
        looked_at.append(store.engine.rows)
    assert looked_at[0] >= 2 * GARBAGE_PASSED_MAX
    assert looked_at[1] < 10
    assert before != store.hash()
    assert [] == changed(store)


def test_overlapping_clears_of_one_commit_look_at_each_row_once(store):
    """Ten thousand operations are allowed."""
    fill(store, 900)
    store.engine.rows = 0
    store.one(store.commit(0, *[clear(b"k", b"k%04d" % (number % 1000)) for number in range(10_000)]))
    assert store.engine.rows < 2000


@pytest.mark.slow
def test_live_clears_have_a_bound_that_ends_with_the_watermark(store, monkeypatch):
    """The refusal says what to do, and changes nothing."""
    monkeypatch.setattr("kvorum.statemachine.commits.clearing.TOMBSTONES_MAX", 0)
    for number in range(CLEARS_MAX):
        key = b"%04d" % number
        store.one(store.commit(0, store.set(key, b"v")))
        store.one(store.commit(0, clear(key, key + b"\x00")))
    store.one(store.set(b"last", b"v"))
    refused = store.one(store.commit(0, store.set(b"other", b"v"), clear(b"last", b"last1")))
    assert "TOO_LARGE" == refused.code
    assert "try again in some minutes" in refused.text
    assert store.executor.limits_used()["clears"] == 1
    assert None is store.executor.get(b"", b"other")
    pass_watermark(store)
    assert store.executor.limits_used()["clears"] == 0
    assert None is store.code(store.commit(0, clear(b"last", b"last1")))


def test_work_of_a_commit_has_a_bound_over_all_its_clears(store, monkeypatch):
    """Many clears of few keys each go over to the other kind once they are as much as the largest commit of deletes."""
    monkeypatch.setattr("kvorum.statemachine.commits.clearing.TOMBSTONES_OF_COMMIT_MAX", 10)
    fill(store, 40)
    store.one(store.commit(0, *[clear(b"k%05d" % tens, b"k%05d" % (tens + 1)) for tens in range(4)]))
    kinds = changed(store)
    assert kinds.count(KIND_DELETE) == 10
    assert kinds.count(KIND_CLEAR) == 3
    assert TOMBSTONES_OF_COMMIT_MAX == 65_536


def test_whoever_read_a_key_of_the_range_conflicts(store):
    """Single keys, many keys and ranges; not keys beside it."""
    fill(store, TOMBSTONES_MAX + 1)
    read = store.executor.applied_index
    store.one(store.commit(0, clear(b"k", b"l")))
    many = [b"x%d" % number for number in range(300)]
    for keys, conflict in (([b"k000007"], True), ([*many, b"k000007"], True), ([b"j", b"l"], False), (many, False)):
        assert ("CONFLICT" if conflict else None) == store.code(store.commit(read, keys=keys))
    assert None is store.code(store.commit(store.executor.applied_index, keys=[b"k000007"]))


def test_everything_comes_back_once_nobody_can_read_the_past(store):
    """Of the cleared keys no row is left; those written again since have theirs."""
    fill(store, 6000)
    fill(store, 50, b"longer key ")
    store.one(store.commit(0, clear(b"", b"")))
    for number in range(0, 6000, 2750):
        store.one(store.set(b"k%06d" % number, b"again"))
    before = store.hash()
    pass_watermark(store, store.executor.applied_index - 3)
    assert 6 == sum(1 for _ in store.engine.iterate(CURRENT, CHANGES))
    pass_watermark(store)
    assert not store.executor._clears
    assert [] == list(store.engine.iterate(META + b"clear", META + b"cleas"))
    assert 3 == sum(1 for _ in store.engine.iterate(HISTORY, CHANGES))
    assert before != store.hash()
    store.reopen()
    assert 3 == len(store.scan().pairs)


def test_clears_pass_where_only_deletes_may(store):
    """On a cluster that has reached its quota."""
    assert only_deletes(encode_operation(store.commit(0, clear(b"a", b"b"), store.delete(b"k"))), 0)
    assert only_deletes(encode_operation(store.commit(0, Mutation(MutationKind.COMPARE_AND_CLEAR, b"", b"k", b"v"))), 0)
    assert not only_deletes(encode_operation(store.commit(0, clear(b"a", b"b"), store.set(b"k", b"v"))), 0)


def test_spans_join_what_touches_and_say_what_was_missing():
    """Their parts are returned once."""
    spans = Spans()
    assert [(b"b", b"c")] == spans.add(b"b", b"c")
    assert [(b"e", b"g")] == spans.add(b"e", b"g")
    assert [(b"a", b"b"), (b"c", b"e"), (b"g", b"h")] == spans.add(b"a", b"h")
    assert [] == spans.add(b"a", b"h")
    assert [True, True, False] == [key in spans for key in (b"a", b"d", b"h")]


def test_long_keys_of_all_clears_have_a_bound_in_bytes(store):
    """The longest keys that one clear deletes one by one still fit; with more, a small request took a gigabyte."""
    long = b"k" * 10_233
    fill(store, TOMBSTONES_MAX, b"a" + long)
    fill(store, 100, b"b" + long)
    store.one(store.commit(0, clear(b"a", b"b"), clear(b"b", b"c")))
    kinds = changed(store)
    assert (kinds.count(KIND_DELETE), kinds.count(KIND_CLEAR)) == (TOMBSTONES_MAX, 1)


def test_garbage_decides_nothing_after_the_bound_of_a_commit(make_store, monkeypatch):
    """One replica has swept an old tombstone and the other has not; both must clear its range in the same way."""
    monkeypatch.setattr("kvorum.statemachine.commits.clearing.TOMBSTONES_OF_COMMIT_MAX", 2)
    hashes = set()
    for sweeps in (False, True):
        store = make_store()
        store.group(store.RISE, store.delete(b"old"))
        store.executor.apply_group([Entry.create(3, 1, EntryKind.MAINTENANCE, 0, Maintenance(2, 0, 1000).encode())])
        if sweeps:
            list(sweep(store.engine, 2, 100))
        store.group(*[store.delete(b"k%d" % number) for number in range(3)])
        store.one(store.commit(0, clear(b"k", b"l"), clear(b"o", b"p")))
        hashes.add(store.hash())
    assert len(hashes) == 1
