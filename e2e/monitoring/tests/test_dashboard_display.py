"""What the dashboard shows: Prometheus answers its queries, and Grafana's libraries make text and colour of that."""

from __future__ import annotations

import json
import math
import os
import re
import subprocess
import time
from pathlib import Path

import pytest

from cluster.prometheus import Prometheus, legend, substituted, variables_of
from tests.support.downloads import downloaded

ROOT = Path(__file__).resolve().parents[3]
GRAFANA = ROOT / "e2e/monitoring/grafana"
DASHBOARD = json.loads((ROOT / "helm/kvorum/files/dashboard.json").read_text())
PANELS = {panel["title"]: panel for panel in DASHBOARD["panels"] if panel["type"] != "row"}
TILES = [title for title, panel in PANELS.items() if panel["type"] == "stat"]
NOW = int(time.time())
HOUR = 3600

pytestmark = [
    pytest.mark.needs("prometheus", "promtool", "node", "npm"),
    pytest.mark.extended,
    pytest.mark.xdist_group("dashboard"),
]

LEADER, BACKUP, LIMIT = "kvorum_raft_is_leader", "kvorum_last_backup_timestamp_seconds", "kvorum:backup_max_age:seconds"
COMMIT, APPLIED, WRITES = "kvorum_raft_commit_index", "kvorum_raft_applied_index", "kvorum_raft_proposals_total"
SCANNED, REBUILT = "kvorum_scan_complete_timestamp_seconds", "kvorum_node_last_rebuild_timestamp_seconds"
PASSED = "kvorum_node_read_errors_passed_total"
FIRST = 1_800_000_000_000_000
HEALTHY = {
    "up": 1,
    'kvorum_build_info version="0.3.0"': 1,
    LEADER: (0, 1, 0),
    "kvorum_raft_has_leader": 1,
    COMMIT: lambda second: FIRST + 10 * second,
    APPLIED: lambda second: FIRST + 10 * second,
    f'{WRITES} result="timeout"': 0,
    "kvorum_raft_proposals_pending": 0,
    'kvorum_raft_members type="voter"': 3,
    "kvorum_raft_voters_reachable": 3,
    "kvorum_raft_quorum_size": 2,
    'kvorum_alarm_active type="nospace"': 0,
    'kvorum_alarm_active type="log_hangs"': 0,
    'kvorum_node_sick reason="disk"': 0,
    'kvorum_node_sick reason="cpu"': 0,
    "kvorum_node_aside": 0,
    "kvorum_node_damaged": 0,
    "kvorum_node_rebuilding": 0,
    PASSED: 0,
    "kvorum_scan_replicas_differ": 0,
    SCANNED: NOW - 3 * HOUR,
    REBUILT: 0,
    "kvorum_health_check": 1,
    "kvorum_volume_free_bytes": 50,
    "kvorum_volume_size_bytes": 100,
    "kvorum_access_closed": 1,
    "kvorum_access_closed_wanted": 1,
    BACKUP: NOW - 2 * HOUR,
    LIMIT: 26 * HOUR,
}
"""Samples of three pods: one value for all, or one for each. None is absent. A function takes the seconds from now."""

SURVIVES, AGE = "Failures the cluster survives", "Age of the last backup"
PLACEMENT, MACHINES = "Placement of the voters", 'kvorum_placement_failures_survived domain="machine"'
ON_A, ON_B = (f'kvorum_placement_critical domain="machine" name="{name}"' for name in "ab")
DAMAGE, READ_ERRORS, REPLICAS = "Damaged nodes", "Passed read errors", "Data of the replicas"
SCAN_AGE, REBUILD_AGE = "Age of the last complete scan", "Age of the last rebuild"
NO_DATA = dict.fromkeys(TILES, "gray: no data")
TWO_KEEP_UP = "green: k-0 keeps up; green: k-1 keeps up"
NO_WRITES = {COMMIT: FIRST, APPLIED: FIRST}
MEMBERS = 'kvorum_raft_members type="voter"'
ALL_WELL = {
    DAMAGE: "green: cluster no damage found",
    READ_ERRORS: "green: cluster none",
    "Sick nodes": "green: cluster no sick node",
    REPLICAS: "green: no difference found",
    REBUILD_AGE: "green: never",
    "Alarms": "green: 0",
    "Failed checks": "green: 0",
    "Smallest free space": "green: 50%",
}
"""The tiles that need the word of every member."""
UNKNOWN = {title: f"gray: {'cluster ' * ('cluster' in text)}unknown" for title, text in ALL_WELL.items()}


def _without_last_pod(changes):
    """k-2 has no samples, not even `up`."""
    samples = HEALTHY | changes
    return {name: (*(each if isinstance(each, tuple) else [each] * 2)[:2], None) for name, each in samples.items()}


SITUATIONS = {
    "healthy": (
        {},
        {"Leader": "green: k-1 leads", SURVIVES: "green: 1", "Alarms": "green: 0", "Failed checks": "green: 0"}
        | {
            "Access": "green: closed",
            "Backups": "green: in time",
            AGE: "blue: 2 hours, 0 minutes",
            "Nodes up": "blue: 3",
            "Sick nodes": "green: cluster no sick node",
            DAMAGE: "green: cluster no damage found",
            REPLICAS: "green: no difference found",
            SCAN_AGE: "blue: 3 hours, 0 minutes",
            REBUILD_AGE: "green: never",
        }
        | {"Smallest free space": "green: 50%", "Version": "blue: 0.3.0 3"}
        | {"Commits": "green: 10.0 wr/s", "Pods": f"{TWO_KEEP_UP}; green: k-2 keeps up"},
    ),
    "idle": (
        NO_WRITES,
        {"Commits": "blue: idle", "Pods": f"{TWO_KEEP_UP}; green: k-2 keeps up"},
    ),
    "writes wait": (NO_WRITES | {"kvorum_raft_proposals_pending": (0, 5, 0)}, {"Commits": "red: stalled"}),
    "writes fail": (NO_WRITES | {f'{WRITES} result="timeout"': lambda s: s + HOUR}, {"Commits": "red: stalled"}),
    "no writes without a leader": (NO_WRITES | {LEADER: 0}, {"Commits": "red: stalled"}),
    "frozen": ({"up": (1, 1, 0)}, {"Commits": "green: 10.0 wr/s", "Pods": f"{TWO_KEEP_UP}; red: k-2 no answer"}),
    "stuck": ({APPLIED: (FIRST, FIRST, FIRST - 700)}, {"Pods": f"{TWO_KEEP_UP}; orange: k-2 behind"}),
    "scraped 30 s before the others": (
        {APPLIED: (FIRST, FIRST, FIRST - 300)},
        {"Pods": f"{TWO_KEEP_UP}; green: k-2 keeps up"},
    ),
    "cut off": ({"kvorum_raft_has_leader": (1, 1, 0)}, {"Pods": f"{TWO_KEEP_UP}; orange: k-2 no leader"}),
    "empty": ({APPLIED: (FIRST, FIRST, 0)}, {"Pods": f"blue: k-2 empty; {TWO_KEEP_UP}"}),
    "no pod": (
        {"up": (1, 1, None), 'kvorum_build_info version="0.3.0"': (1, 1, None)},
        {"Pods": f"{TWO_KEEP_UP}; red: a member missing"},
    ),
    "a pod does not answer": (_without_last_pod({}) | {"up": (1, 1, 0)}, UNKNOWN),
    "a pod has just stopped answering": ({"up": (1, 1, 0)}, UNKNOWN),
    "a target has vanished": (_without_last_pod({}), UNKNOWN),
    "a target has vanished, and nobody leads": (_without_last_pod({LEADER: 0, "kvorum_raft_has_leader": 0}), UNKNOWN),
    "a learner has vanished": ({'kvorum_raft_members type="learner"': 1}, UNKNOWN),
    "a pod that is no member stands in for a vanished one": ({MEMBERS: (3, 3, 0)}, UNKNOWN),
    "a pod answers, but not about its state": (_without_last_pod({}) | {"up": 1, MEMBERS: 3}, UNKNOWN),
    "scaled down": (_without_last_pod({MEMBERS: 2}), ALL_WELL),
    "a pod waits to join": ({MEMBERS: (2, 2, 0)}, ALL_WELL),
    "a pod that is cut off still counts a former member": (
        {MEMBERS: (3, 3, 4), "kvorum_raft_has_leader": (1, 1, 0)},
        ALL_WELL,
    ),
    "trouble beside a silent pod": (
        _without_last_pod(
            dict.fromkeys(["kvorum_node_damaged", "kvorum_scan_replicas_differ", "kvorum_node_aside"], (1, 0))
            | dict.fromkeys(['kvorum_node_sick reason="disk"', 'kvorum_alarm_active type="nospace"'], (1, 0))
            | {"kvorum_health_check": (0, 1), "kvorum_volume_free_bytes": (14, 50), REBUILT: (NOW - 2 * HOUR, 0)}
        ),
        {DAMAGE: "red: k-0 damaged", "Sick nodes": "orange: k-0: disk stepped aside", REPLICAS: "red: differ"}
        | {"Alarms": "red: 1", "Failed checks": "orange: 1", "Smallest free space": "orange: 14.0%"}
        | {REBUILD_AGE: "blue: 2 hours, 0 minutes"},
    ),
    "not scraped": (dict.fromkeys(HEALTHY), NO_DATA),
    "all down": (
        dict.fromkeys(HEALTHY) | {"up": 0},
        NO_DATA | {"Nodes up": "red: 0", "Pods": "; ".join(f"red: k-{pod} no answer" for pod in range(3))},
    ),
    "no leader": ({LEADER: 0}, {"Leader": "red: cluster no leader", SURVIVES: "red: not serving"}),
    "two leaders": ({LEADER: (1, 1, 0)}, {"Leader": "orange: k-0 one of several; orange: k-1 one of several"}),
    "one unreachable": ({"kvorum_raft_voters_reachable": 2}, {SURVIVES: "orange: 0"}),
    "leader alone": ({"kvorum_raft_voters_reachable": (2, 1, 2)}, {SURVIVES: "red: not serving"}),
    "machines unknown": ({}, {PLACEMENT: "gray: cluster not known"}),
    "spread": ({MACHINES: (1, 1, 0), ON_A: 0, ON_B: 0}, {SURVIVES: "green: 1", PLACEMENT: "green: cluster spread"}),
    "laptop": ({MACHINES: 0, ON_A: 0}, {SURVIVES: "orange: 0", PLACEMENT: "blue: cluster on one machine"}),
    "two voters together, under a leader of an earlier release": (
        {MACHINES: (0, None, 0), ON_A: (1, None, 1), ON_B: (0, None, 0)},
        {SURVIVES: "orange: 0", PLACEMENT: "orange: machine a can take the quorum"},
    ),
    "one bad disk": (
        {name: (1, 0, 0) for name in HEALTHY if "alarm" in name}
        | {"kvorum_health_check": (0, 1, 1), "kvorum_volume_free_bytes": (1, 50, 50)},
        {"Alarms": "red: 1", "Failed checks": "orange: 1", "Smallest free space": "red: 1%"},
    ),
    "two sick nodes": (
        {'kvorum_node_sick reason="disk"': (1, 0, 0), 'kvorum_node_sick reason="cpu"': (0, 0, 1)}
        | {"kvorum_node_aside": (1, 0, 0)},
        {"Sick nodes": "orange: k-0: disk stepped aside; red: k-2: cpu not aside"},
    ),
    "two damaged nodes": (
        {"kvorum_node_damaged": (1, 0, 1), "kvorum_node_rebuilding": (1, 0, 0)},
        {DAMAGE: "orange: k-0 rebuilding; red: k-2 damaged"},
    ),
    "read errors have passed, on one pod before its first scrape": (
        {PASSED: (lambda second: 2 * (second == 0), 0, 1)},
        {READ_ERRORS: "orange: k-0 2; orange: k-2 1", DAMAGE: ALL_WELL[DAMAGE]},
    ),
    "rebuilt": ({REBUILT: (0, NOW - 2 * HOUR, 0)}, {REBUILD_AGE: "blue: 2 hours, 0 minutes"}),
    "replicas differ": ({"kvorum_scan_replicas_differ": (0, 1, 0)}, {REPLICAS: "red: differ"}),
    "never scanned": ({SCANNED: 0}, {REPLICAS: "gray: not compared yet", SCAN_AGE: "gray: none yet"}),
    "a new read level rolls out": (
        {'kvorum_read_consistency_info level="leader"': (1, 1, None)}
        | {'kvorum_read_consistency_info level="local"': (None, None, 1)},
        {"Read consistency": "blue: leader 2; blue: local 1"},
    ),
    "left open": ({"kvorum_access_closed": 0}, {"Access": "red: open, should be closed"}),
    "meant to be open": ({"kvorum_access_closed": 0, "kvorum_access_closed_wanted": 0}, {"Access": "orange: open"}),
    "a node joins": ({"kvorum_access_closed": (1, 1, 0)}, {"Access": "green: closed"}),
    "not formed": ({"kvorum_access_closed": 0, APPLIED: 0}, {"Access": "gray: no data"}),
    "old backup": ({BACKUP: NOW - 27 * HOUR}, {"Backups": "red: too old", AGE: "blue: 1 day, 3 hours"}),
    "no backup": ({BACKUP: 0}, {"Backups": "orange: none yet", AGE: "orange: never"}),
    "no archive": (
        {"kvorum_backup_failure_timestamp_seconds": 0},
        {"Restorable from": "gray: no archive", "Failed backup": "green: none"},
    ),
    "sized backup": ({"kvorum_last_backup_bytes": 3 << 20}, {"Size of the last backup": "blue: 3.0 MiB"}),
    "no schedule": ({LIMIT: None}, {"Backups": "gray: not watched", AGE: "blue: 2 hours, 0 minutes"}),
}
"""How each differs from a healthy cluster, and what tiles must show."""


@pytest.fixture(scope="module")
def grafana():
    """Runs display.js."""
    folder = downloaded("grafana")

    def run(asked):
        environment = os.environ | {"NODE_PATH": str(folder / "node_modules"), "LC_ALL": "en_US.UTF-8"}
        given = json.dumps([{"panel": PANELS[title], "series": series} for title, series in asked])
        command = ["node", GRAFANA / "display.js"]
        return json.loads(subprocess.check_output(command, input=given, text=True, env=environment))

    return run


def _samples():
    for job, (changes, _) in SITUATIONS.items():
        for series, values in (HEALTHY | changes).items():
            name, *own = series.split()
            for pod, value in enumerate(values if isinstance(values, tuple) else [values] * 3):
                labels = ",".join(['namespace="db"', f'job="{job}"', f'pod="k-{pod}"', *own])
                for second in (-60, 0) if value is not None else ():
                    yield f"{name}{{{labels}}} {value(second) if callable(value) else value} {NOW + second}\n"


START = NOW - NOW % 600 - 1800


def _of_the_cache(minute, pod):
    """k-0 leads from minute 2 to 9, and then k-2. Each leader's cache gains 10 entries and 600 hits a minute."""
    first, last = {0: (2, 9), 2: (10, 19)}.get(pod, (math.inf, math.inf))
    samples = {"kvorum_cache_limit_bytes": 1000}
    if first <= minute <= last:
        samples['kvorum_cache_entries cache="shop"'] = 10 * (minute - first)
        samples['kvorum_cache_hits_total cache="shop"'] = 600 * (minute - first)
    elif minute == last + 1:  # a file of samples can't mark a series as stale
        samples['kvorum_cache_entries cache="shop"'] = 0
    return samples


def _history():
    """
    Half an hour with 10 commits a minute, and a restore at minute 20. Each pod then has another address.

    k-1 applies nothing from minute 5 on, and does not answer at minute 11. k-2 is empty until minute 3.
    """
    for minute in range(31):
        for pod in range(3):
            life, first = ("old", FIRST) if minute < 20 else ("new", FIRST + 2**40)
            leaders = first + 10 * minute
            index = {1: first + 50 if 5 < minute < 20 else leaders, 2: leaders * (minute >= 3)}.get(pod, leaders)
            samples = {
                "up": int((pod, minute) != (1, 11)),
                f'kvorum_node_info cluster_id="{life if index else ""}"': 1,
                COMMIT: index,
                APPLIED: index,
                "kvorum_raft_last_index": index,
                "kvorum_raft_apply_lag_entries": 0 if index else leaders,
            }
            if pod == 0:
                samples['kvorum_raft_peer_match_lag_entries peer="2"'] = leaders if minute < 3 else 1
            samples |= _of_the_cache(minute, pod)
            for series, value in samples.items():
                name, *own = series.split()
                labels = ",".join(['namespace="db"', 'job="history"', f'pod="k-{pod}"', f'instance="{life}"', *own])
                yield f"{name}{{{labels}}} {value} {START + 60 * minute}\n"


def _two_days():
    """k-0 had five read errors before the last day. k-1 had them too, and one more since."""
    for hour in range(-48, 1):
        for pod, count in enumerate([5, 5 + (hour > -3)]):
            yield f'{PASSED}{{namespace="db",job="two days",pod="k-{pod}"}} {count} {NOW + hour * HOUR}\n'


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory):
    """It has each situation as a job."""
    folder = tmp_path_factory.mktemp("dashboard")
    (folder / "samples").write_text("".join([*_samples(), *_history(), *_two_days()]) + "# EOF\n")
    subprocess.run(["promtool", "tsdb", "create-blocks-from", "openmetrics", "samples", "tsdb"], cwd=folder, check=True)
    prometheus = Prometheus(folder, {})
    try:
        prometheus.wait()
        yield prometheus
    finally:
        prometheus.end()


def _series(prometheus, title, job):
    for target in PANELS[title]["targets"]:
        query = substituted(target["expr"], {"$namespace": "db", "$job": job})
        for found in prometheus.ask("query", query=query, time=NOW)["result"]:
            yield legend(target, found["metric"]), float(found["value"][1])


def _lines(prometheus, title, step_minutes=1):
    """The lines of a graph of the history, each with its values by minute."""
    (target,) = PANELS[title]["targets"]
    query = substituted(target["expr"], variables_of("db", "history", range_s=1800, step_s=60 * step_minutes))
    found = prometheus.ask("query_range", query=query, start=START, end=START + 1800, step=60 * step_minutes)["result"]
    lines = {
        legend(target, line["metric"]): {(moment - START) // 60: float(value) for moment, value in line["values"]}
        for line in found
    }
    assert len(lines) == len(found), "two lines have one name"
    return lines


def _tile(title, values):
    mode = PANELS[title]["options"]["textMode"]
    parts = {"name": ["name"], "value_and_name": ["name", "text"]}.get(mode, ["text"])
    return "; ".join(sorted(f"{value['color']}: {' '.join(map(value.get, parts)).strip()}" for value in values))


def test_tiles_say_what_is_the_case(prometheus, grafana):
    """Trouble is red or orange. No tile has a colour or a number without data, or is green for a silent member."""
    expected = {(job, title): text for job, (_, tiles) in SITUATIONS.items() for title, text in tiles.items()}

    shown = grafana([(title, list(_series(prometheus, title, job))) for job, title in expected])["shown"]

    assert {key: _tile(key[1], values) for key, values in zip(expected, shown, strict=True)} == expected


def test_read_errors_count_for_a_day(prometheus):
    """A pod may run for months after its storage was repaired."""
    assert list(_series(prometheus, READ_ERRORS, "two days")) == [("k-1", 1)]


@pytest.mark.parametrize("title", ["Commit index per pod", "Applied index per pod"])
def test_graphs_of_indexes_count_from_the_start_of_the_range_or_from_a_restore(prometheus, title):
    """A stopped pod stays level, and neither an empty pod nor a restore stretches the axis."""
    lines = _lines(prometheus, title)
    rise = lines["k-0"][19]

    assert rise in {180, 190}  # Prometheus 3 leaves a range's first sample out
    assert max(value for line in lines.values() for value in line.values()) == rise
    assert [lines["k-1"][minute] for minute in (6, 19)] == [rise - 140] * 2
    assert [line[30] for name, line in lines.items() if name.startswith("k-")] == [100] * 3
    assert lines["a pod does not answer"] in ({11: 0}, {11: 0, 12: 0})


def test_graphs_of_lags_leave_an_empty_pod_out(prometheus):
    """Its lag is a whole index."""
    assert set(_lines(prometheus, "Log entries that followers lack")["node 2"].values()) == {1}
    assert set(_lines(prometheus, "Apply lag per pod")["k-2"].values()) == {0}


def test_graphs_of_a_cache_follow_the_leader(prometheus):
    """A cache has one line. Its hits neither leap nor end when another pod begins to count from 0."""
    entries, hits = (_lines(prometheus, title) for title in ("Entries of each cache", "Cache hits"))

    assert set(entries) == set(hits) == {"shop", "no cache"}
    assert [entries["shop"][minute] for minute in (9, 10, 12)] == [70, 0, 20]
    assert all(5 <= hits["shop"][minute] <= 10.01 for minute in range(6, 20)), hits
    assert entries["no cache"][0] == 0
    assert not entries["no cache"].keys() & entries["shop"].keys()


def test_history_of_the_pods_names_each_trouble_also_between_two_points(prometheus):
    """The points of a long time range are further apart than an outage lasts."""
    lines = _lines(prometheus, "Pods that do not keep up")

    assert set(lines) == {"none", "k-1 behind", "k-1 no answer", "k-2 empty"}
    assert lines["k-2 empty"] == {0: 1, 1: 1, 2: 1}
    assert min(lines["k-1 behind"]) == 7
    assert _lines(prometheus, "Pods that do not keep up", step_minutes=10)["k-1 no answer"] == {20: 1}


def test_graphs_show_numbers_whole_and_states_by_name(grafana):
    """Two indexes that differ look different."""
    expected = {(f"{what} per pod", 12_345_678): "12,345,678" for what in ("Term", "Commit index", "Applied index")}
    roles = re.findall(r'role="(\w+)"}\) \* (\d)', PANELS["Role"]["targets"][0]["expr"])
    expected |= {("Role", int(number)): role for role, number in roles}

    shown = grafana([(title, [("k-0", value)]) for title, value in expected])["shown"]

    assert len(roles) == 5
    assert {key: values[0]["text"] for key, values in zip(expected, shown, strict=True)} == expected


def test_grafana_knows_every_unit_and_mode(grafana):
    """It takes any other word without complaint, and draws something else."""
    known = grafana([])["known"]
    used = {name: set(re.findall(rf'"{name}": "([^"]*)"', json.dumps(PANELS))) for name in known}

    assert all(used.values())
    assert {name: words - set(known[name]) for name, words in used.items()} == {name: set() for name in known}


def test_percentiles_are_called_what_they_are():
    """The legend, or else the title, names the quantile that the query asks for."""
    names = [
        (f"p{float(quantile[1]) * 100:g}", re.findall(r"\bp\d+", target["legendFormat"]) or title.split()[-1:])
        for title, panel in PANELS.items()
        for target in panel["targets"]
        if (quantile := re.match(r"histogram_quantile\(([\d.]+)", target["expr"]))
    ]

    assert names
    assert [(asked, called) for asked, called in names if called != [asked]] == []
