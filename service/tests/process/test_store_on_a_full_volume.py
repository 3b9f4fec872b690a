"""RocksDB's compactions fit a small volume, and RocksDB goes on after it has met a full one."""

import random
from contextlib import closing, suppress

import pytest

from kvorum.core.errors import OutOfSpaceError
from kvorum.storage import rocksdb_compactor
from kvorum.storage.rocksdb import MEBIBYTE, EngineTuning
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.support.volumes import fill, small_volume
from tests.support.waiting import until

VALUES = random.Random(0)


@pytest.fixture
def volume(tmp_path):
    with small_volume(tmp_path / "volume", 64 * MEBIBYTE) as folder:
        yield folder


@pytest.fixture
def engine(volume):
    with closing(RocksdictEngine.open(volume / "store", EngineTuning(write_buffer_size_mb=8, scale=1 / 128))) as engine:
        yield engine


def write(engine, keys, value_bytes=100_000):
    batch = engine.batch()
    for key in keys:
        batch.put(key, VALUES.randbytes(value_bytes))
    engine.write(batch)


def compact(engine):
    engine.compact()
    until(lambda: not engine.files().compacting)


def test_compaction_does_not_take_the_whole_store_between_two_small_files(engine):
    """Each flush has rows at both ends of the keys. More than half of the volume lies between them."""
    for part in range(12):
        write(engine, [b"m %02d %02d" % (part, number) for number in range(30)])
        compact(engine)
    write(engine, [b"a"], 1)
    write(engine, [b"z %02d" % number for number in range(12)])
    compact(engine)

    assert engine._compactor._figure("background-errors") == 0
    assert not engine.files().lacks_space


def test_store_resumes_although_its_flush_is_tried_again_and_again(volume, engine):
    """Each try would keep one of RocksDB's threads busy, and RocksDB resumes only when all are idle."""

    def is_flushed():
        with suppress(OutOfSpaceError):
            engine.flush()
            return True
        return False

    filler = fill(volume)
    write(engine, [b"key"])
    assert not is_flushed()
    filler.unlink()

    until(is_flushed, "the store resumes")
    assert engine.files().bytes > 100_000


def test_compaction_that_has_met_a_full_volume_is_done_again(volume, engine, monkeypatch):
    """Another program takes the space after the compaction has found enough, and gives it back."""
    monkeypatch.setattr(rocksdb_compactor, "SPACE_RETRY_S", 1)
    keys = [b"%02d" % number for number in range(20)]
    write(engine, keys)
    compact(engine)
    batch = engine.batch()
    for key in keys[::2]:
        batch.delete(key)
    engine.write(batch)
    engine.flush()
    tables = engine._compactor._tables

    def without_space(first, last):
        del tables.compact_range
        filler = fill(volume, leave=300_000)
        tables.compact_range(first, last)
        filler.unlink()

    tables.compact_range = without_space
    engine.compact()

    until(lambda: engine.files().bytes < 1_100_000, "the deleted rows leave the files")
    assert engine._compactor._figure("background-errors") > 0
