"""The fleet's benchmark: how it times a recovery and divides rates, and one small row on real nodes."""

import json
import math
import subprocess
import sys
from collections import Counter

import pytest

from bench.fleet.crowd import Note, no_error
from bench.fleet.overload import recovery_s
from bench.fleet.turns import Turns
from bench.machine import ROOT
from kvorum_client import LeaseLostError


@pytest.mark.extended
def test_programs_reach_real_nodes_with_tls_and_a_login(tmp_path):
    """The row counts connections, so the machine's speed doesn't matter."""
    flags = ["--only", "watches", "--scale=0.003", "--seconds=0.5", "--dir", tmp_path, "--json", tmp_path / "result"]

    subprocess.run([sys.executable, "-m", "bench", "fleet", *flags], cwd=ROOT / "e2e", check=True)

    (criterion, _, connections, _), _ = json.loads((tmp_path / "result").read_text())["verdicts"]
    assert "3 watches" in criterion
    assert float(connections) >= 1


@pytest.mark.parametrize(
    ("waits", "share", "expected"),
    [
        ([0.1, 0.1, 0.1, 0.1], None, 0),
        ([3, 0.1, 2, 0.1], None, 3),
        ([None, 0.1, 0.1, 0.1], None, 1),
        ([0.1, 0.1, 0.1, 2], None, math.inf),
        ([0.1, 0.1, 0.1, 0.1], 0.5, math.inf),
        ([0.1, 0.1], None, math.inf),
    ],
)
def test_recovery_ends_with_the_last_bad_second(waits, share, expected):
    """A second is bad if its calls were late, failed, were partly refused, or were never begun."""
    offered = [Note(0, 100.5 + second, 100.5 + second, None) for second in range(len(waits))]
    done = [Note(0, due.began, due.began + wait, share) for due, wait in zip(offered, waits, strict=True) if wait]

    assert recovery_s(offered, done, 100, 4) == expected


@pytest.mark.parametrize("factor", [0.5, 2])
@pytest.mark.parametrize("changes_at", range(1, 7))
def test_a_change_of_the_machines_speed_does_not_move_a_ratio(changes_at, factor):
    """It spoils only the trial beside which it happens."""
    speeds = iter([100] * changes_at + [100 * factor] * 7)

    turns = Turns(lambda: next(speeds), [lambda _: 0.9 * next(speeds)] * 3)

    assert turns.ratio(float).median == pytest.approx(0.9)


LATE_CALLS = {"OverloadedError": 9, "OutcomeUnknownError": 8, "UnavailableError": 7}


def test_calls_that_run_out_of_time_are_a_missed_time():
    """A slow machine can cause them."""
    assert no_error("programs", Counter(LATE_CALLS)).line().startswith("MISSED")


@pytest.mark.parametrize("error", [repr(LeaseLostError("gone")), "ProtocolViolationError"])
def test_a_lost_lock_or_a_wrong_answer_is_a_fault_among_any_late_calls(error):
    """The verdict names the fault, although it is the rarest error."""
    verdict = no_error("programs", Counter(LATE_CALLS | {error: 1}))

    assert verdict.line().startswith("NOT ok")
    assert error.partition("(")[0] in verdict.reason
