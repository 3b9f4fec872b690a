"""kvorum's side of the benchmark of tables makes every call, and notices a wrong result."""

from __future__ import annotations

from argparse import Namespace

import pytest

from bench.clusters import BenchError
from bench.tables import benchmark, side
from bench.tables.ours import Tables

pytestmark = pytest.mark.slow


@pytest.fixture(params=[False, True], ids=["blocking", "async"])
def loaded(request, tmp_path, monkeypatch):
    monkeypatch.setattr(side, "WARM_UP", 1)
    monkeypatch.setattr(side.gc, "freeze", lambda: None)
    made = side.Side(f"file:{tmp_path}?timeout=120", Namespace(records=100, lines=2, calls=2, asyncio=request.param))
    made.load()
    made.load_tenants()
    yield made
    made.close()


def test_every_call_gives_what_the_model_expects(loaded):
    """In the order of a run."""
    times = [loaded.repeat(name) for name in benchmark.REPEATED] + [getattr(loaded, name)() for name in benchmark.WHOLE]

    assert min(times) > 0


def test_lost_write_ends_the_run(loaded, monkeypatch):
    """A put has no result, so the reading of all records must notice."""
    monkeypatch.setattr(Tables, "put", lambda self, _: self.prepare())
    loaded.repeat("put")

    with pytest.raises(BenchError, match="scan"):
        loaded.scan()


def test_copied_tenants_make_a_sound_table(loaded):
    """They are copied as stored pairs, beside the table's own calls."""
    store = loaded._store
    loaded._once(store.count_tenants, 200)
    loaded._once(lambda: store._tenants.check(store._db), [])
