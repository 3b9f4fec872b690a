"""No walk over the store reads much between two pauses, whatever its rows are like."""

from __future__ import annotations

import hashlib

import pytest

from kvorum.core.operations import Mutation, MutationKind
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum.statemachine.rows.layout import CHANGES, CURRENT, pack_state, pack_u32
from kvorum.statemachine.upkeep import transfer
from kvorum.statemachine.upkeep.hashing import HASH_VERSION, hash_state
from kvorum_sim.memory_engine import MemoryEngine
from tests.support.transfers import manifest_of

STEP_BYTES_MAX = 3_500_000
STEP_ROWS_MAX = 1000
SHAPES = {"large values": (20, 8, 400_000), "large keys": (100, 65_000, 1), "small rows": (1100, 8, 1)}
"""The number of keys, the bytes of a key, and those of a value."""


class CountingEngine(MemoryEngine):
    """Notes the size of each row that is read. It is its own view: nobody writes beside these walks."""

    def __init__(self):
        super().__init__()
        self.sizes = []

    def snapshot(self):
        return self

    def get(self, key):
        value = super().get(key)
        self.sizes.append(len(value or b""))
        return value

    def iterate(self, begin, end, *, reverse=False):
        for key, value in super().iterate(begin, end, reverse=reverse):
            self.sizes.append(len(key) + len(value))
            yield key, value

    def walk(self, steps):
        """Take all steps, which must be small; returns what the last one has yielded."""
        self.sizes.clear()
        found = None
        for found in steps:  # noqa: B007 - the last one is wanted
            self._end_step()
        self._end_step()
        return found

    def _end_step(self):
        assert sum(self.sizes) <= STEP_BYTES_MAX
        assert len(self.sizes) <= STEP_ROWS_MAX
        self.sizes.clear()


@pytest.fixture(params=SHAPES)
def pairs(request):
    count, key_bytes, value_bytes = SHAPES[request.param]
    value = bytes(value_bytes)
    return [((b"k%05d" % number).ljust(key_bytes), value) for number in range(count)]


@pytest.fixture
def filled(make_store, pairs, monkeypatch):
    monkeypatch.setattr(clearing, "TOMBSTONES_MAX", 5)
    store = make_store(CountingEngine())
    store.one(store.RISE)
    write(store, pairs)
    return store


def write(store, pairs):
    store.group(*[store.set(key, value) for key, value in pairs])


def clear(store):
    store.one(store.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", b"k", b"l")))


@pytest.mark.parametrize("fate", ["kept", "deleted", "cleared", "cleared and written again"])
def test_chores_read_little_in_each_step(filled, pairs, fate):
    """Rows that a walk leaves out count too."""
    if fate == "deleted":
        filled.group(*[filled.delete(key) for key, _ in pairs])
    if fate.startswith("cleared"):
        clear(filled)
    if fate.endswith("written again"):
        write(filled, pairs)
    filled.raise_watermark(filled.executor.applied_index)
    executor, walk = filled.executor, filled.engine.walk

    hashed = walk(hash_state(executor.view()))
    walk(transfer.Export(executor.view(), manifest_of(executor)).chunks())
    walk(iter(lambda: executor.sweeper.garbage.count(executor.low_watermark), False))
    executor.sweeper.start()
    walk(iter(executor.sweeper.step, False))

    assert walk(hash_state(executor.view())) == hashed


@pytest.mark.parametrize("keys_only", [False, True])
def test_reader_from_before_a_clear_reads_little_in_each_step(filled, pairs, keys_only):
    """Its rows come out of the history, values and all."""
    version = filled.executor.applied_index
    clear(filled)

    result = filled.engine.walk(filled.executor.scan(RangeQuery(limit=0, keys_only=keys_only), version))

    assert [key for key, _ in result.pairs] == [key for key, _ in pairs]
    assert keys_only or result.pairs == pairs


def test_snapshot_does_not_fall_silent_over_few_large_deleted_values(store, monkeypatch):
    """Its receiver would give up."""
    monkeypatch.setattr(transfer, "CHUNK_ROWS_MAX", 100)
    for _ in range(10):
        store.one(store.set(b"key", bytes(200_000)))
    store.raise_watermark(store.executor.applied_index)

    chunks = transfer.Export(store.executor.view(), manifest_of(store.executor)).chunks()

    assert len(list(filter(None, chunks))) > 10


@pytest.mark.parametrize("slice_rows", [1, 3, 512])
def test_small_and_large_rows_are_hashed_alike(store, slice_rows):
    """Each as key and value with their lengths, wherever the slices end."""
    sizes = (1, 1023, 1024, 2, 600_000, 3)
    write(store, [(b"k%d" % number, bytes(size)) for number, size in enumerate(sizes)] + [(b"k" * 2000, b"")])
    expected = hashlib.sha256(HASH_VERSION + pack_state(0, store.executor.last_commit_version, 0))
    for key, row in store.engine.iterate(CURRENT, CHANGES):
        expected.update(pack_u32(len(key)) + key + pack_u32(len(row)) + row)

    assert store.last(hash_state(store.executor.view(), slice_rows))[1] == expected.hexdigest()
