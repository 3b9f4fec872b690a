"""The state machine on the engine that production uses."""

from __future__ import annotations

import random

import pytest

from kvorum.core.operations import KeyRange, Mutation, MutationKind
from kvorum.statemachine.rows.layout import CHANGES, CURRENT
from kvorum.statemachine.upkeep.sweep import ChangeFollower, sweep
from kvorum.storage import rocksdb
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.support.waiting import until

FAMILIES = [b"", b"f", b"g"]


def test_store_on_rocksdb_is_the_store_in_memory(make_store, tmp_path):
    """The same log gives the same outcomes, reads and hash on the real engine, also after opening it again."""
    memory = make_store()
    rocks = make_store(RocksdictEngine.open(tmp_path / "store"))
    written = [make_store.set(b"%d" % (n % 17), b"v" * (n * 9 % 1500), FAMILIES[n % 3]) for n in range(300)]
    ranges = [KeyRange(FAMILIES[n % 3], b"1", b"2") for n in range(300)]
    log = [
        write if n % 5 else make_store.commit(max(0, n - 4), make_store.delete(b"%d" % n), write, ranges=[ranges[n]])
        for n, write in enumerate(written)
    ]
    for first in range(0, 300, 50):
        assert memory.group(*log[first : first + 50]) == rocks.group(*log[first : first + 50])
    watermark = 200
    for store in (memory, rocks):
        store.raise_watermark(watermark)
    list(sweep(rocks.engine, watermark, 7))
    for family in FAMILIES:
        for query in ({}, {"reverse": True, "limit": 3}, {"begin": b"1", "end": b"2", "offset": 1}):
            for version in (None, watermark, 250):
                assert memory.scan(version, family=family, **query) == rocks.scan(version, family=family, **query)
    assert memory.hash() == rocks.hash()
    rocks.engine.close()

    reopened = make_store(RocksdictEngine.open(tmp_path / "store"))

    assert memory.hash() == reopened.hash()
    assert memory.executor.last_commit_version == reopened.executor.last_commit_version
    reopened.engine.close()


@pytest.mark.parametrize("way", ["walk", "changes"])
def test_sweep_whose_slices_end_by_time_leaves_the_same_rows(make_store, tmp_path, monkeypatch, way):
    """Beside large values, each slice has only its first keys."""
    monkeypatch.setattr(rocksdb, "KEYS_S", -1)
    stores = make_store(), make_store(RocksdictEngine.open(tmp_path / "store"))
    log = [
        make_store.set(b"%d" % (n % 4), b"%d" % n) if n % 7 else make_store.delete(b"%d" % (n % 4)) for n in range(60)
    ]
    for store in stores:
        for write in log:
            store.group(write)
        store.raise_watermark(50)
        engine = store.engine
        removed = sum(sweep(engine, 50) if way == "walk" else ChangeFollower(engine, 61).sweep(50, 400))
        assert removed >= 46
    memory, rocks = (list(store.engine.iterate(CURRENT, CHANGES)) for store in stores)
    assert memory == rocks
    stores[1].engine.close()


def test_slice_of_long_keys_ends_by_their_size(monkeypatch):
    """The sweep copies and deletes each key after the slice's time has been counted."""
    monkeypatch.setattr(rocksdb, "KEYS_S", float("inf"))
    keys = [bytes([n]) * (rocksdb.KEYS_BYTES // 4) for n in range(10)]
    assert rocksdb.first_keys(iter(keys), 100) == (keys[:4], True)


@pytest.mark.slow
def test_clears_on_rocksdb_are_those_in_memory(make_store, tmp_path):
    """A range is removed and written again in one batch; before the sweep and after it, every version reads alike."""
    memory = make_store()
    rocks = make_store(RocksdictEngine.open(tmp_path / "store"))
    clear = Mutation(MutationKind.CLEAR_RANGE, b"", b"k", b"l")
    keys = [b"k%04d" % n + b"x" * (n % 5) for n in range(3000)]
    log = [
        make_store.RISE,
        make_store.commit(0, *[make_store.set(key, key) for key in keys]),
        make_store.set(b"k0007", b"newer"),
        make_store.commit(0, make_store.set(b"k1", b"gone"), clear, make_store.set(b"k0007", b"kept")),
        make_store.set(b"k2999", b"later"),
    ]
    for store in (memory, rocks):
        store.group(*log)
    for watermark in (1, 3, 4, 5):
        for store in (memory, rocks):
            store.raise_watermark(watermark)
            while store.executor.sweeper.due():
                store.executor.sweeper.start()
                while store.executor.sweeper.step():
                    pass
        assert memory.hash() == rocks.hash()
        for version in (*range(watermark, 6), None):
            for query in ({"limit": 0}, {"reverse": True, "limit": 30}, {"begin": b"k0007", "end": b"k2"}):
                assert memory.scan(version, **query) == rocks.scan(version, **query)
        if watermark < 4:
            assert len(rocks.scan(3, limit=0).pairs) == 3001
        assert rocks.scan(4).pairs == [(b"k0007", b"kept")]
    assert not rocks.executor._clears
    rocks.engine.close()


@pytest.mark.slow
def test_sweep_gives_space_back_on_disk(make_store, tmp_path):
    """Forty versions of a thousand keys shrink to one each, by RocksDB's own compaction behind the deletions."""
    chance = random.Random(1)
    path = tmp_path / "store"
    store = make_store(RocksdictEngine.open(path))
    for _ in range(40):
        for first in range(0, 1000, 250):
            store.group(*[store.set(b"%06d" % n, chance.randbytes(500)) for n in range(first, first + 250)])
    store.engine.flush()
    store.raise_watermark(store.executor.applied_index)
    before, full = store.hash(), _bytes_of(path)
    assert full > 20_000_000
    sweeper = store.executor.sweeper
    assert sweeper.due()
    sweeper.start()
    while sweeper.step():
        pass
    store.engine.flush()

    until(lambda: _bytes_of(path) <= full / 10, "the files shrink to a tenth")
    assert before == store.hash()
    assert not sweeper.due()
    store.engine.close()


def _bytes_of(path):
    """Bytes of the table files."""
    return sum(file.stat().st_size for file in path.glob("*.sst"))
