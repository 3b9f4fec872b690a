"""Each criterion of the sustained runs holds at its limit and fails beyond it."""

from __future__ import annotations

import pytest

from bench import runner
from bench.recovery import downtime
from bench.steady.verdicts import judge


def _window(**figures):
    sizes = {name: [10.0] * 3 for name in ("store_mib", "log_mib", "memory_mib")}
    usual = {"rate_per_s": 2000, "p99_ms": 10, "max_ms": 20, "cpu_percent": 50, "written_mb_s": 4}
    return {"seconds": 30, "requests": 60_000} | sizes | usual | figures


def _run(scenario, store="kvorum", *, end=(), **figures):
    """Its first window, within the first retention, would fail every criterion of kvorum."""
    first = _window(rate_per_s=1, p99_ms=9999, cpu_percent=200, written_mb_s=999)
    run = {"scenario": scenario, "store": store, "size": 0.5, "rate": 2000, "retention": 30, "window_s": 30}
    run |= {"peak_mib": 1024, "largest_bytes": 198 * 2**20, "compacted_bytes": 100 * 2**20}
    return run | {"windows": [first, *(_window(**figures) for _ in range(3))]} | dict(end)


def _failed(runs, earlier=()):
    verdicts = judge(runs, earlier, lambda _, ours, theirs: runner.Ratio.of(ours, theirs).median)
    return [verdict.criterion for verdict in verdicts if not verdict.ok]


AT_LIMITS = {
    "light": {"written_mb_s": 5.2},
    "paced": {"p99_ms": 11.2, "cpu_percent": 54, "written_mb_s": 6.6},
    "queue": {},
}


@pytest.mark.parametrize(
    ("scenario", "beyond", "criterion"),
    [
        ("light", {"p99_ms": 10.1}, "p99"),
        ("light", {"written_mb_s": 5.3}, "disk"),
        ("light", {"end": {"peak_mib": 1025}}, "peak MiB"),
        ("paced", {"p99_ms": 11.4}, "p99"),
        ("paced", {"cpu_percent": 55}, "CPU"),
        ("paced", {"written_mb_s": 6.7}, "disk"),
        ("paced", {"end": {"largest_bytes": 200 * 2**20}}, "largest"),
        ("queue", {"rate_per_s": 1799}, "rate in every window"),
        ("queue", {"end": {"compacted_bytes": 0}}, "largest"),
    ],
)
def test_one_figure_beyond_its_limit_fails_one_criterion(scenario, beyond, criterion):
    """It makes no difference which store's run comes from an earlier result."""
    etcd, worse = _run(scenario, "etcd"), _run(scenario, **AT_LIMITS[scenario] | beyond)

    assert _failed([_run(scenario, **AT_LIMITS[scenario]), etcd], [worse]) == []
    (failed,) = _failed([worse, etcd])
    assert criterion in failed
    assert _failed([worse], [etcd]) == _failed([etcd], [worse]) == [failed]


def test_one_stalled_window_counts():
    """A median would hide it."""
    ours = _run("light", p99_ms=5)
    ours["windows"][2]["p99_ms"] = 100

    assert len(_failed([ours, _run("light", "etcd")])) == 1


@pytest.mark.parametrize(("waits", "failed"), [((12, 4, 30), 0), ((5, 6, 48), 1)])
def test_rounds_are_judged_by_the_median_of_their_ratios(waits, failed):
    """Neither the first round decides, nor the quotient of the medians."""
    ours = [_run("light", p99_ms=wait) for wait in waits]
    etcd = [_run("light", "etcd", p99_ms=wait) for wait in (10, 5, 40)]

    assert len(_failed([*ours, *etcd])) == len(_failed(ours, etcd)) == failed


def test_peak_is_reported_and_not_judged():
    """Its ratio to etcd depends too much on the processor."""
    reported = []

    verdicts = judge([_run("peak", rate_per_s=500), _run("peak", "etcd")], [], lambda *ratio: reported.append(ratio))

    assert list(verdicts) == []
    assert reported == [("peak: writes/s, kvorum / etcd", [500], [2000])]


def test_a_large_store_is_compared_with_a_smaller_one_and_not_with_its_etcd():
    """Ten times the data may have a higher p99, and may still be compacted after its load."""
    small = [_run("light"), _run("light", "etcd")]

    assert _failed([_run("light", p99_ms=15, written_mb_s=22, end={"size": 5})], small) == []
    assert _failed([_run("light", p99_ms=16, written_mb_s=23, end={"size": 5})], small) == [
        "light at 5 GB: disk MB/s, against 0.5 GB at most 5.72",
        "light at 5 GB: p99 in ms, against 0.5 GB at most 1.5",
    ]


def test_no_counted_writes_are_no_success():
    """Data in a memory file system reaches no disk."""
    assert len(_failed([_run("light", written_mb_s=0), _run("light", "etcd", written_mb_s=0)])) == 1


@pytest.mark.parametrize(
    ("ready_s", "write_s", "found", "holding"),
    [
        (4, 3, None, [True, True, True]),
        (1, 3, None, [True, False, True]),
        (11, 11, None, [False, True, True]),
        (3, 3, b"v", [True, True, False]),
    ],
)
def test_after_downtime_a_cluster_must_serve_when_it_is_ready(ready_s, write_s, found, holding):
    """Serving earlier is allowed; a served read does not make up for a write that waits."""
    verdicts = downtime.judge({"ready_s": ready_s, "read_s": 1, "write_s": write_s}, found, 10)

    assert [verdict.ok for verdict in verdicts] == holding
