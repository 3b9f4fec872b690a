"""What the scan learns from a real engine."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from kvorum.core.engines import ENGINES
from kvorum.integrity.scan_node import _Files
from kvorum.storage.engines import open_engine
from tests.support.tools import as_params
from tests.support.waiting import until


@pytest.mark.parametrize("name", as_params(ENGINES))
def test_rewrite_under_a_view_shows_although_no_row_has_changed(tmp_path, name):
    """The new table can have the very size of the old one."""

    def rewrite():
        engine.compact()
        until(lambda: not engine.files().compacting, "the compaction ends")

    with closing(open_engine(name, tmp_path)) as engine:
        files, batch = _Files(SimpleNamespace(stores=SimpleNamespace(engine=engine))), engine.batch()
        batch.put(b"key", b"value")
        engine.write(batch)
        rewrite()
        view, before = engine.uncached_snapshot(), files.table_bytes()
        rewrite()
        assert files.table_bytes() > 1.5 * before
        del view
