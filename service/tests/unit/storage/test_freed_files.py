"""No garbage collector, and no later job of RocksDB, decides when a replaced table leaves the disk."""

import random
from contextlib import closing
from types import SimpleNamespace

import pytest

from kvorum.app.administration.reclaim import _tables_not_in_use
from kvorum.core.damage import DamagedDataError
from kvorum.core.engines import ENGINES
from kvorum.integrity.damage import Damage
from kvorum.storage.engines import open_engine
from kvorum.storage.rocksdb import MEBIBYTE, EngineTuning
from kvorum.storage.rocksdict_engine import CACHE_STEP_BYTES, RocksdictEngine
from tests.support.garbage import manual_collections
from tests.support.tools import as_params
from tests.support.waiting import until

KEYS = [b"%06d" % number for number in range(20_000)]
CACHE_MB = 32


def fill(engine):
    chance, batch = random.Random(1), engine.batch()
    for key in KEYS:
        batch.put(key, chance.randbytes(100))
    engine.write(batch)
    engine.flush()


@pytest.fixture(params=as_params(ENGINES))
def engine(request, tmp_path):
    with closing(open_engine(request.param, tmp_path, EngineTuning(block_cache_size_mb=1))) as opened:
        fill(opened)
        yield opened


def rewrite(engine):
    engine.compact()
    until(lambda: not engine.files().compacting, "the compaction ends")


def test_tables_whose_last_reader_was_a_get_go_with_the_next_flush(engine):
    """In most rounds, a read is under way at the moment at which the compaction ends."""
    for _ in range(5):
        engine.compact()
        while (files := engine.files()).compacting or files.is_writing:
            engine.multi_get(KEYS)
        if engine.files().has_orphans:
            engine.flush()
        until(lambda: not _tables_not_in_use(engine), "the replaced tables go")
        assert not engine.files().has_orphans


def test_closed_view_frees_its_tables_although_its_iterators_live_on(engine):
    """One iterator goes up, and one goes down."""
    view = engine.snapshot()
    walks = [view.iterate(b"0", b"9", reverse=reverse) for reverse in (False, True)]
    assert [next(walk)[0] for walk in walks] == [KEYS[0], KEYS[-1]]
    rewrite(engine)
    assert _tables_not_in_use(engine)

    view.close()

    until(lambda: not _tables_not_in_use(engine), "the replaced tables go")
    assert not engine.views


def test_error_that_is_kept_holds_no_table_once_its_damage_is_reported(engine):
    """The failed read has left an iterator in its frame."""
    files = SimpleNamespace(store="state", write_mark=lambda *_: None, read_mark=lambda _: None)
    damage = Damage(files, "", SimpleNamespace(error=lambda *_, **__: None))
    damage.attach(SimpleNamespace(clock=float, condition_changed=lambda: None))

    def read():
        rows = engine.iterate(b"0", b"9")
        next(rows)
        raise Exception("Corruption: block checksum mismatch")  # noqa: TRY002, EM101, TRY003 - as rocksdict's get

    with manual_collections():
        try:
            read()
        except Exception as error:  # noqa: BLE001
            kept = error
        rewrite(engine)
        assert _tables_not_in_use(engine)

        assert damage.report_if_damage(kept)

        until(lambda: not _tables_not_in_use(engine), "the replaced tables go")


def test_view_that_has_met_damage_is_free_although_its_traceback_is_kept(tmp_path):
    """The store's files are no longer open afterwards."""
    with closing(RocksdictEngine.open(tmp_path)) as first:
        fill(first)
    [table] = tmp_path.glob("*.sst")
    with table.open("r+b") as file:
        file.seek(MEBIBYTE)
        file.write(bytes(64))
    engine = RocksdictEngine.open(tmp_path)

    with manual_collections():
        with pytest.raises(DamagedDataError) as kept, closing(engine.snapshot()) as view:
            list(view.iterate(b"0", b"9"))
        engine.close()

        RocksdictEngine.open(tmp_path).close()  # an iterator would keep the lock of the store
    assert kept.tb is not None


def test_block_cache_is_emptied_in_small_steps_and_keeps_its_size(tmp_path):
    """Also if the scan is interrupted."""
    with closing(RocksdictEngine.open(tmp_path, EngineTuning(block_cache_size_mb=CACHE_MB))) as engine:
        fill(engine)
        engine.multi_get(KEYS)

        def figure(name):
            return int(engine.property_text(f"rocksdb.block-cache-{name}"))

        assert figure("usage") > MEBIBYTE
        capacities = [figure("capacity") for _ in engine.empty_cache()]
        assert capacities == list(range(CACHE_MB * MEBIBYTE - CACHE_STEP_BYTES, -1, -CACHE_STEP_BYTES))
        assert figure("usage") < MEBIBYTE / 100
        with closing(engine.empty_cache()) as interrupted:
            next(interrupted)
        assert figure("capacity") == CACHE_MB * MEBIBYTE
