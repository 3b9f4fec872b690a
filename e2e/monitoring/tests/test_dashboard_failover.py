"""The panels that count, while pods die and come back. Prometheus scrapes each pod every 15 s, at its own moment."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from cluster.prometheus import substituted, variables_of

DASHBOARD = json.loads((Path(__file__).resolve().parents[3] / "helm/kvorum/files/dashboard.json").read_text())
QUERIES = {panel["title"]: panel["targets"][0]["expr"] for panel in DASHBOARD["panels"] if "targets" in panel}
FIRST = 1_800_000_000_000_000
RATE = 5
DEATH, END = 123, 300
"""Seconds. k-0 leads until its death, and then k-1. The clients follow the leader."""

pytestmark = pytest.mark.needs("promtool")


def _page(pod, second, started, rate):
    """What a process exports. One that has started again is empty at first, and then catches up."""
    led_s = {0: 0 if started > 0 else second, 1: max(second - DEATH, 0)}.get(pod, 0)
    done = 0 if 0 <= second - started < 10 else rate * second + 1
    page = {
        "up": 1,
        "kvorum_build_info": 1,
        "process_start_time_seconds": started,
        "kvorum_raft_is_leader": int(pod == (second > DEATH)),
        "kvorum_raft_commit_index": done and FIRST + done,
        'kvorum_raft_proposals_total result="committed"': rate * led_s,
        'kvorum_rpc_requests_total code="OK"': rate * led_s,
        'kvorum_queue_finished_total queue="mail"': done,
        'kvorum_snapshots_total action="installed"': int(started > 0),
    }
    if pod == 1 and second > DEATH:  # a code has no series before its first call
        page['kvorum_rpc_requests_total code="UNAVAILABLE"'] = 100
    return page


def _series(fate, rate):
    """A failed scrape marks a pod's series as stale. So does the end of its target."""
    back = DEATH + 22
    lives = [(1, "b", -9999, END), (2, "c", -9999, END), (0, "a", -9999, DEATH)]
    lives += {"restarts": [(0, "a", back, END)], "is replaced": [(0, "d", back, END)]}.get(fate, [])
    found = {}
    for pod, address, started, ended in lives:
        for second in range(5 * pod, END, 15):
            if started <= second <= ended:
                page = _page(pod, second, started, rate)
            elif second > ended:
                page = dict.fromkeys(page, "stale") | ({"up": 0} if fate in {"hangs", "restarts"} else {})
            else:
                continue
            for series, value in page.items():
                name, *own = series.split()
                labels = ",".join(['namespace="db",job="k"', f'pod="k-{pod}"', f'instance="{address}"', *own])
                found.setdefault(f"{name}{{{labels}}}", ["_"] * (END // 5))[second // 5] = str(value)
    return [{"series": name, "values": " ".join(values)} for name, values in found.items()]


def _assert_between(tmp_path, series, expected):
    """``expected`` has a panel's title, the bounds of the sum of its lines, and the seconds at which they hold."""
    cases = []
    for title, low, high, seconds in expected:
        shown = f"(sum({substituted(QUERIES[title], variables_of('db', 'k', step_s=15))}) or vector(-9))"
        cases += [{"expr": f"{shown} < {low} or {shown} > {high}", "eval_time": f"{second}s"} for second in seconds]
    tests = [{"interval": "5s", "input_series": series, "promql_expr_test": cases}]
    (tmp_path / "test.yaml").write_text(json.dumps({"tests": tests}))

    found = subprocess.run(
        ["promtool", "test", "rules", "test.yaml"], cwd=tmp_path, capture_output=True, text=True, check=False
    )

    assert found.returncode == 0, found.stdout + found.stderr


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["hangs", "is lost", "restarts", "is replaced"])
def test_panels_show_what_happened_when_the_leader(tmp_path, fate):
    """What a pod has counted after its last scrape is lost, so a sum of the pods' own rates may dip for a minute."""
    always, snapshots = range(DEATH - 3, DEATH + 90, 5), int(fate in {"restarts", "is replaced"})
    expected = [
        ("Commits", RATE, RATE, always),
        ("Jobs finished", 0.99 * RATE, 1.01 * RATE, always),
        ("Writes by outcome", 0.5 * RATE, 1.2 * RATE, always),
        ("Writes by outcome", 0.99 * RATE, 1.01 * RATE, [DEATH + 90]),
        ("Share of calls that fail", 0.2, 0.4, range(DEATH + 5, DEATH + 60, 15)),
        ("Share of calls that fail", 0, 0, [DEATH - 3, DEATH + 90]),
        ("Snapshots", snapshots, snapshots, [DEATH + 30, END - 5]),
    ]

    _assert_between(tmp_path, _series(fate, RATE), expected)


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["restarts", "is replaced"])
def test_pod_that_catches_up_with_an_idle_cluster_shows_no_commits(tmp_path, fate):
    """Its index leaps from 0. The tile says "stalled", which is -1, only until Prometheus has seen the new leader."""
    _assert_between(tmp_path, _series(fate, 0), [("Commits", 0, 0, range(DEATH + 5, DEATH + 90, 5))])
