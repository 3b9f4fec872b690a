"""The guards of `bench large-store`, on given figures and on a site without nodes."""

import argparse
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench import runner
from bench.clusters import BenchError
from bench.large_store import benchmark as large_store
from bench.large_store import meter as large_store_meter
from bench.large_store.benchmark import EARLIER, ETCD, OURS, TENTH
from bench.large_store.meter import Meter, Row
from bench.large_store.sites import Store
from bench.large_store.verdicts import memory_limit_mib
from kvorum_client import OutcomeUnknownError, QuotaExceededError

AT_LIMITS = Row(seconds=13, peak_mib=960, slowest_write_s=0.999)


def _judged(backups):
    harness = runner.Harness("large-store", argparse.Namespace(), Path(), ExitStack())
    runs = {side: [{"verify": AT_LIMITS, "backup": row}] for side, row in backups.items()}
    large_store.judge(harness, Store(10, 100), runs, 960)
    return harness


def _failed(backups):
    return [verdict.line() for verdict in _judged(backups).verdicts if not verdict.ok]


@pytest.mark.parametrize("side", [OURS, TENTH])
@pytest.mark.parametrize(
    ("beyond", "word"),
    [
        ({"error": "no"}, "NOT ok"),
        ({"failed_calls": [repr(QuotaExceededError("full"))]}, "NOT ok"),
        ({"lost_writes": 1}, "NOT ok"),
        ({"peak_mib": 961}, "NOT ok"),
        ({"failed_calls": [repr(OutcomeUnknownError("no answer"))]}, "MISSED"),
        ({"elections": 1}, "MISSED"),
        ({"slowest_write_s": 1}, "MISSED"),
    ],
    ids=str,
)
def test_each_harm_fails_one_guard(side, beyond, word):
    """The verdict names the chore, and says whether only a time was missed."""
    (failed,) = _failed({OURS: AT_LIMITS, side: replace(AT_LIMITS, **beyond)})

    assert "backup" in failed
    assert failed.startswith(word)


def test_growth_of_a_chores_time_is_only_reported():
    """`test_chores_grow_with_the_store.py` judges the growth, by counts."""
    runs = {OURS: AT_LIMITS, TENTH: Row(seconds=0.1)}

    assert _failed(runs) == []
    assert "10 values of 100 bytes: seconds of backup, kvorum / a tenth" in _judged(runs).ratios


@pytest.mark.parametrize("side", [EARLIER, ETCD])
def test_other_sides_only_have_to_finish(side):
    """A failed chore has no ratio."""
    broken = {OURS: AT_LIMITS, side: Row(error="no")}

    assert _failed({OURS: AT_LIMITS, side: Row(seconds=0.1, slowest_write_s=12)}) == []
    assert len(_failed(broken)) == 1
    assert [*_judged(broken).ratios] == [f"10 values of 100 bytes: seconds of verify, kvorum / {side}"]


@pytest.mark.parametrize(("requested", "limit"), [("768Mi", 960), ("1Gi", 1280)])
def test_memory_limit_is_a_quarter_above_the_request(tmp_path, requested, limit):
    """The real chart can be read too."""
    (values := tmp_path / "values.yaml").write_text(f"resources:\n  requests:\n    memory: {requested}\n")

    assert memory_limit_mib(values) == limit
    assert memory_limit_mib() > 0


@pytest.mark.parametrize("given", ["6", "6:0", "0:100", "-1:-100", "inf:1", "0.001:4000000"])
def test_store_without_values_is_refused(given):
    """An empty store would pass every guard."""
    with pytest.raises(argparse.ArgumentTypeError):
        large_store.parse_store(given)


@pytest.fixture
def site(monkeypatch):
    """Its store is the set `keys`."""
    monkeypatch.setattr(large_store_meter, "take_peak_mib", lambda _: 0)
    monkeypatch.setattr(large_store_meter, "written_bytes", lambda: 0)
    monkeypatch.setattr("os.sync", lambda: None)
    keys = set()
    cluster = SimpleNamespace(nodes=[], check=lambda: None, disk_bytes=lambda: [(0, 0)])
    return SimpleNamespace(
        cluster=cluster, keys=keys, written=keys.copy, connect=lambda: nullcontext(keys.add), make_whole=lambda: None,
        term=lambda: 1,
    )  # fmt: skip


def _measure(meter, work=lambda: None):
    def chore(timed):
        with timed():
            work()

    return meter.measure(chore)


def _refuse(*_):
    raise BenchError("refused")


def test_meter_goes_on_after_a_failed_chore(site):
    """The next chore notices that a write of the failed one is lost."""
    meter = Meter(site)

    assert _measure(meter, _refuse).error == "BenchError: refused"
    row = _measure(meter, lambda: site.keys.remove(0))

    assert (row.error, row.lost_writes) == (None, 1)


def test_meter_notices_a_failed_call_and_an_election(site):
    """A write that has failed is not lost."""
    site.connect, site.term = lambda: nullcontext(_refuse), iter([1, 2]).__next__

    row = _measure(Meter(site))

    assert row.failed_calls
    assert (row.writes, row.lost_writes, row.elections) == (0, 0, 1)
