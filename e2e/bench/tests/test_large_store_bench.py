"""The guards of `bench large-store`, on given figures and on a site without nodes."""

import argparse
import os
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench import large_store, large_store_meter, runner
from bench.clusters import BenchError
from bench.large_store import EARLIER, ETCD, OURS, TENTH
from bench.large_store_meter import Meter, Row
from bench.large_store_sites import Store
from bench.large_store_verdicts import memory_limit_mib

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
    "beyond",
    [
        {"error": "no"},
        {"failed_calls": ["no"]},
        {"lost_writes": 1},
        {"elections": 1},
        {"slowest_write_s": 1},
        {"peak_mib": 961},
    ],
    ids=str,
)
def test_each_harm_fails_one_guard(side, beyond):
    """The verdict names the chore."""
    (failed,) = _failed({OURS: AT_LIMITS, side: replace(AT_LIMITS, **beyond)})

    assert "backup" in failed


@pytest.mark.parametrize(("seconds", "failures"), [(1, 0), (0.99, 1)])
def test_chore_may_take_13_times_as_long_as_on_a_tenth(seconds, failures):
    """All other figures are at their limits."""
    assert len(_failed({OURS: AT_LIMITS, TENTH: Row(seconds=seconds)})) == failures


@pytest.mark.parametrize(("seconds", "speed", "failures"), [(0.5, 2, 0), (0.5, 1.9, 1), (1.9, 0.5, 1)])
def test_growth_is_judged_at_equal_speed(seconds, speed, failures):
    """A tenth that ran on quicker cores fails no linear chore, and one on slower cores hides no growth."""
    assert len(_failed({OURS: AT_LIMITS, TENTH: Row(seconds=seconds, speed=speed)})) == failures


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


def test_meter_notes_the_speed_and_leaves_the_chore_all_cores(site):
    """A node inherits the cores of the thread that starts it."""
    cores = os.sched_getaffinity(0)

    row = _measure(Meter(site))

    assert row.error is None
    assert 0 < row.speed != Row().speed
    assert os.sched_getaffinity(0) == cores


def test_meter_notices_a_failed_call_and_an_election(site):
    """A write that has failed is not lost."""
    site.connect, site.term = lambda: nullcontext(_refuse), iter([1, 2]).__next__

    row = _measure(Meter(site))

    assert row.failed_calls
    assert (row.writes, row.lost_writes, row.elections) == (0, 0, 1)
