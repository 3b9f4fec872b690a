"""Tables that only a view still holds take nothing from the space by which caches size themselves."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest

from kvorum.app.administration.reclaim import _tables_not_in_use
from kvorum.app.reports import sizes
from kvorum.core.engines import ENGINES
from kvorum.space.plan import Plan
from kvorum.storage.disk_gauge import DiskGauge
from kvorum.storage.engines import open_engine
from tests.support.tools import as_params
from tests.support.waiting import until

VOLUME_BYTES = 300_000


@pytest.mark.parametrize("name", as_params(ENGINES))
def test_held_tables_count_as_free_space_until_and_after_their_release(name, tmp_path) -> None:
    """The volume holds nothing but the tables."""

    def statvfs(_path):
        used = sum(file.stat().st_size for file in tmp_path.glob("*.sst"))
        return SimpleNamespace(f_frsize=1, f_blocks=VOLUME_BYTES, f_bavail=VOLUME_BYTES - used)

    engine = open_engine(name, tmp_path)
    space = SimpleNamespace(gauge=DiskGauge(tmp_path, lambda: ".", statvfs), plan=Plan())
    node = SimpleNamespace(stores=SimpleNamespace(engine=engine), space=space)
    batch = engine.batch()
    batch.put(b"key", random.Random(1).randbytes(100_000))
    engine.write(batch)
    engine.flush()
    before, tables, view = sizes(node), set(engine.table_sizes()), engine.snapshot()

    engine.compact()
    until(lambda: not engine.files().compacting, "the compaction does not end")
    assert _tables_not_in_use(engine) == tables
    assert sizes(node) == pytest.approx(before, rel=0.01)

    view.close()
    until(lambda: not _tables_not_in_use(engine), "the replaced table stays")
    assert sizes(node) == pytest.approx(before, rel=0.01)
    engine.close()
