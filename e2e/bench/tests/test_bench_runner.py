"""The runner's order of runs, its exit status, and its refusal to publish from a busy machine."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from bench import machine, runner
from bench.clusters import BenchError
from bench.verdicts import at_most


@pytest.fixture
def toy(monkeypatch):
    """A benchmark in place of `idle`, on a machine whose foreign CPU time rises by `before` and `during` seconds."""
    toy = SimpleNamespace(__name__="bench.load.idle", before=0.0, during=0.0, ran=0, published=[], foreign=0.0)

    def run(harness):
        toy.ran += 1
        toy.foreign += toy.during
        harness.figures["seen"] = True
        if harness.options.fail:
            raise {1: BenchError, 2: KeyError}[harness.options.fail]("it broke")
        harness.verdicts.append(at_most("cost", harness.ratio("cost", [2, 9, 4], [1, 3, 4]), harness.options.limit))
        harness.verdicts.append(at_most("seconds", 1, harness.options.seconds).timed())

    def add_options(parser):
        parser.number("--limit", 2.0)
        parser.number("--seconds", 1.0)
        parser.report_times()
        parser.number("--fail", 0, zero=True)

    def pass_time(_):
        toy.foreign += toy.before

    toy.run, toy.add_options, toy.publish = run, add_options, toy.published.append
    monkeypatch.setitem(sys.modules, "bench.load.idle", toy)
    monkeypatch.setattr(machine, "foreign_cpu_seconds", lambda: toy.foreign)
    monkeypatch.setattr(machine, "time", SimpleNamespace(monotonic=float, perf_counter=float, sleep=pass_time))
    return toy


def test_sides_take_turns_in_going_first():
    """Results stay paired by round."""
    clock = iter(range(6)).__next__

    assert runner.alternate({"a": clock, "b": clock}, 3) == {"a": [0, 3, 4], "b": [1, 2, 5]}


def test_an_idle_machine_publishes_with_ratio_spread_and_commit(toy, capsys):
    """The ratio is the median of the quotients, not the quotient of the medians."""
    assert runner.main(["idle", "--publish"]) == 0

    printed = capsys.readouterr().out
    assert "cost: 4 / 3, ratio 2.00 (1.00 to 3.00)" in printed
    assert f"commit {machine.commit()};" in printed
    assert "NOT" not in printed
    assert len(toy.published) == 1


@pytest.mark.parametrize(("arguments", "status"), [("--limit 1.9", 1), ("--fail 1", 2), ("--fail 2", 2)])
def test_a_failed_criterion_is_told_from_a_broken_run(toy, tmp_path, arguments, status):
    """An unexpected exception is a broken run too, and the figures so far are kept."""
    assert runner.main(["idle", "--json", str(tmp_path / "kept"), *arguments.split()]) == status

    kept = json.loads((tmp_path / "kept").read_text())
    assert (kept["figures"], kept["publishable"]) == ({"seen": True}, status == 1)


@pytest.mark.parametrize(
    ("arguments", "status"),
    [("", 1), ("--report-times", 0), ("--report-times --limit 1.9", 1)],
)
def test_a_missed_time_is_forgiven_on_request_and_hides_no_fault(toy, capsys, arguments, status):
    """The benchmark runs once, and names the time in any case."""
    assert runner.main(["idle", "--seconds", "0.5", *arguments.split()]) == status

    assert "\nMISSED  seconds at most 0.5: 1\n" in capsys.readouterr().out
    assert toy.ran == 1


@pytest.mark.parametrize(("when", "runs"), [("before", 0), ("during", 1)])
def test_a_busy_machine_does_not_publish(toy, when, runs):
    """If it is busy from the start, no time is spent on the run."""
    setattr(toy, when, 0.3)

    assert runner.main(["idle", "--publish"]) == 2
    assert (toy.ran, toy.published) == (runs, [])


def test_a_result_from_a_busy_machine_stays_unpublishable(toy, tmp_path, capsys):
    """It is measured and marked; neither it nor a run that is compared with it can be published later."""
    toy.during = 0.3
    assert runner.main(["idle", "--json", str(tmp_path / "kept")]) == 0
    assert "NOT publishable: the machine was busy" in capsys.readouterr().out

    toy.during = 0.0
    assert runner.main(["idle", "--report", str(tmp_path / "kept"), "--publish"]) == 2
    toy.run = lambda harness: harness.earlier(tmp_path / "kept")
    assert runner.main(["idle", "--publish"]) == 2
    assert toy.published == []


def test_only_other_programs_count_as_foreign(tmp_path):
    """Descendants, also those that have ended, and the kernel's threads belong to the benchmark."""
    own, kernel = os.getpid(), 0x00200000
    (tmp_path / "stat").write_text("cpu  7000 1000 2000 50000 300 40 50 60 0 0\n")
    processes = [(own, 0, 0), (own + 1, own, 0), (own + 2, own + 1, 0), (own + 3, 0, kernel), (own + 4, 0, 0)]
    for pid, parent, flags in processes:
        (tmp_path / str(pid)).mkdir()
        (tmp_path / f"{pid}/stat").write_text(f"{pid} (a) b) S {parent} 0 0 0 0 {flags} 9 9 9 9 400 300 200 100 20 0\n")

    assert machine.foreign_cpu_seconds(tmp_path) == (10_000 - 4 * 1000) / os.sysconf("SC_CLK_TCK")


LEAVES_AN_ORPHAN = """
import os, runpy, subprocess
from bench import machine, runner

def main(_):
    orphan = int(subprocess.check_output("sleep 60 >/dev/null & echo $!", shell=True))
    print(orphan in machine.descendants(os.getpid()))
    os.kill(orphan, 9)

runner.main = main
runpy.run_module("bench")
"""


def test_an_orphan_still_belongs_to_the_benchmark():
    """Otherwise all CPU time of a killed worker's children would count as foreign at once."""
    said = subprocess.check_output([sys.executable, "-c", LEAVES_AN_ORPHAN], cwd=machine.ROOT / "e2e", text=True)

    assert said == "True\n"
