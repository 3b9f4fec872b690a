"""The benchmark of sick nodes: its judge, and one short row on real nodes."""

import json
import math
import subprocess
import sys
from types import SimpleNamespace

import pytest

from bench.clusters import BenchError
from bench.machine import ROOT
from bench.sick.benchmark import Trial
from bench.sick.programs import Record
from bench.sick.rows import Row, complaints, verdicts_of, waits_of


@pytest.mark.extended
@pytest.mark.needs("cc")
def test_a_disk_fault_and_a_cut_reach_real_nodes(tmp_path):
    """Whether the rows are good depends on the machine's speed, so only the benchmark judges that."""
    rows = ["leader:sync-hangs:one", "follower:cut-from-peers:all"]
    flags = f"--no-etcd --seconds 2 --dir {tmp_path} --json {tmp_path}/result --only"

    # In this process the nodes would be forked, and a forked node preloads no library.
    subprocess.run([sys.executable, "-m", "bench", "sick", *flags.split(), *rows], cwd=ROOT / "e2e", check=False)

    result = json.loads((tmp_path / "result").read_text())
    assert result["error"] is None
    for row in rows:
        figures = result["figures"][row]
        assert figures["met"], figures
        assert set(figures["waits"]) >= {"write", "read"}


@pytest.mark.parametrize(
    ("row", "kind", "spans", "expected"),
    [
        ("leader:sync-hangs", "write", [[10, 11.5], [19, 19.01]], ["write above 1 s"]),
        ("leader:deaf", "write", [[10, 11.5], [19, 19.01]], []),
        ("leader:deaf", "new", [[17, math.inf]], ["new above 2 s"]),
        ("leader:frozen", "hand-over", [[10, 10.5]], []),
        ("follower:deaf", "hand-over", [[10, 10.5]], ["hand-over above 0.3 s"]),
        ("follower:deaf", "event", [[10, 11.5]], ["event above 1 s"]),
        ("leader:sync-200ms", "read", [[11, 11.01], [12, 12.01], [19, 19.2]], ["read stays slow"]),
        ("leader:frozen", "write", [[5, 9], [21, 25]], []),
    ],
)
def test_a_row_is_judged_by_the_limits_of_its_role_and_fault(row, kind, spans, expected):
    """The sickness lasts from 10 to 20."""
    waits = waits_of(Record({kind: spans}), 10, 20)

    assert complaints(Row(*row.split(":"), "all"), waits, []) == expected


@pytest.mark.parametrize(("side", "wait_s", "is_bad"), [("one", 2.41, False), ("one", 4.1, True), ("all", 2.41, True)])
def test_a_new_client_may_wait_out_one_connect_timeout_behind_a_balancer(side, wait_s, is_bad):
    """Chance can send all its dials to the silent node."""
    waits = waits_of(Record({"new": [[11, 11 + wait_s]]}), 10, 20)

    assert bool(complaints(Row("leader", "cut-from-clients", side), waits, [])) == is_bad


def test_a_lost_lock_makes_a_row_bad():
    """However quick the calls were."""
    assert complaints(Row("leader", "deaf", "one"), {}, ["holder: lost"]) == ["holder: lost (1 of 1)"]


def _trial(side="all"):
    trial = Trial(Row("leader", "frozen", side), SimpleNamespace(options=None, folder=ROOT), ROOT)
    trial._sick = 0
    trial._cluster = SimpleNamespace(has_met_fault=lambda: True, nodes=[SimpleNamespace(running=True)])
    return trial


SLOW_WRITE = {"write": [[10, 12]]}
LOST_LOCK = ["holder: the lock is lost"]


@pytest.mark.parametrize(
    ("side", "record", "words"),
    [
        ("all", Record({}, [], watch_was_placed=True), []),
        ("all", Record(SLOW_WRITE, [], watch_was_placed=True), ["MISSED"]),
        ("all", Record({}, [], watch_was_placed=False), ["MISSED"]),
        ("all", Record(SLOW_WRITE, LOST_LOCK, watch_was_placed=True), ["NOT ok"]),
        ("one", Record({}, LOST_LOCK, watch_was_placed=False), ["NOT ok"]),
        ("etcd", Record(SLOW_WRITE, LOST_LOCK, watch_was_placed=True), []),
    ],
)
def test_a_missed_time_is_told_from_a_fault(side, record, words):
    """A lost lock is a fault even in a row that proves nothing else."""
    trial = _trial(side)
    trial._fetch = lambda: record

    trial._judge(10, 20)

    assert [verdict.line()[:6] for verdict in verdicts_of({trial.row: trial.result})] == words


def test_a_row_that_cannot_be_carried_out_is_a_fault():
    """Otherwise nodes that never start would pass the trial."""
    trial = _trial()
    with trial._noting_failure():
        raise BenchError(ROOT)

    assert [verdict.line()[:6] for verdict in verdicts_of({trial.row: trial.result})] == ["NOT ok"]
