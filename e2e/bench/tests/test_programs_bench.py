"""The benchmark of Python programs: its checks of the answers, and the pages that it writes."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from bench import pages, runner
from bench.programs import benchmark as programs
from bench.programs import page as programs_page
from bench.programs.load import CALLS, LEADER_READ, OVERWRITTEN_SCAN, READS, Program, Run, WrongAnswerError, random_text

ROOT = Path(__file__).resolve().parents[3]
PAGE = "docs/performance.md"
MEAN = "| geometric mean |  |  |  |  | **2.0** | **0.5** |"


def _report():
    """Against etcd, one program has the ratio 4 and eight have 1. The quotient of the medians would be 2 and 0.5."""

    def runs(*rates):
        return [{"rate": rate, "client_us": 70, "nodes_us": 300} for rate in rates]

    ours = runs(400, 800, 1600)
    rows = [
        {"call": call, "programs": count, "runs": {"kvorum": ours, "etcd": etcd, "redis": runs(800, 1600, 3200)}}
        for count, etcd in ((1, runs(100, 800, 400)), (8, runs(400, 3200, 1600)))
        for call in CALLS
    ]
    rows += [{"call": call, "programs": 1, "runs": {"file": runs(1), "diskcache": runs(20)}} for call in CALLS]
    at_leader = [{"call": LEADER_READ, "programs": 1, "runs": {"kvorum": runs(904), "redis": runs(1000)}}]
    machine = {"cpu": "Z80", "cores": 2, "memory_gib": 8, "fsync_ms": 0.25, "memory_mib": {"kvorum": 90}}
    machine |= {"load": {"during": 0.01}, "commit": "abc1234", "leader_reads": at_leader}
    return machine | {"versions": {"etcd": "3.7.1"}, "keys": 1000, "rounds": 3, "seconds": 1, "rows": rows}


@pytest.fixture
def root(tmp_path):
    (tmp_path / "docs").mkdir()
    shutil.copy(ROOT / PAGE, tmp_path / PAGE)
    return tmp_path


def test_publishing_replaces_the_marked_section_and_nothing_else(root):
    """The real page gets medians of the rounds' ratios and their geometric mean, also when it had figures before."""
    programs_page.publish(_report() | {"cpu": "Z81"}, root)
    programs_page.publish(_report(), root)

    page, original = (root / PAGE).read_text(), (ROOT / PAGE).read_text()
    assert MEAN in page
    assert "| get | 1 | 800 | 400 | 1,600 | 4.0 (1.0 to 4.0) | 0.5 |" in page
    for side_row in ("| get-leader | 1 | 900 | 1,000 | 0.9 |", "| lock | 70 | 70 | 70 | 300 | 300 | 300 |"):
        assert side_row in programs_page.section(_report())
        assert side_row not in page
    assert "Z80" in page
    assert "Z81" not in page
    begin, end = pages.marks("programs")
    assert page.split(begin)[0] == original.split(begin)[0]
    assert page.split(end)[1:] == original.split(end)[1:]
    values = ET.parse(root / "docs/programs.svg").findall("{*}text[@class='value']")
    assert [value.text for value in values] == ["4.0"] * 8 + ["1.0"] * 8 + ["0.5"] * 16 + ["0.05"] * 8
    assert all(float(value.get("x")) > 0 for value in values)


def test_further_rows_get_a_table_for_each_pair_of_stores_and_count_in_no_mean():
    """Rows with slow syncs stand under their own title; a title without rows is left out."""
    pairs = ("kvorum", "redis"), ("file", "diskcache")
    slow = [{"call": "set", "programs": 4, "runs": {a: [{"rate": 90}], b: [{"rate": 10}]}} for a, b in pairs]
    report = _report() | {"slow_syncs": slow}

    before, after = programs_page.section(report).split(programs_page.FURTHER["slow_syncs"])
    assert programs_page.section(_report()) == before.rstrip()
    assert after.count("---|\n| set | 4 | 90 | 10 | 9.0 |") == 2
    assert programs_page.FURTHER["overwritten"] not in before


def test_a_kept_result_is_published_by_the_runner(root, monkeypatch):
    """The page names the load of the run, not that of the moment."""
    figures = _report()
    result = {name: figures.pop(name) for name in ("commit", "load")} | {
        "benchmark": "bench.programs.benchmark",
        "error": None,
    }
    result["machine"] = {name: figures.pop(name) for name in ("cpu", "cores", "memory_gib", "fsync_ms")}
    result["machine"]["python"], result["load"] = "3.11", {"before": 0, "during": 0.01, "worst": 0.02}
    result |= {"figures": figures, "ratios": {}, "verdicts": [], "publishable": True}
    (root / "kept").write_text(json.dumps(result))
    monkeypatch.setattr(programs, "ROOT", root)

    assert runner.main(["programs", "--report", str(root / "kept"), "--publish"]) == 0
    assert MEAN in (root / PAGE).read_text()
    assert "other programs used 0.01 cores.\n" in (root / PAGE).read_text()


def test_nothing_is_published_without_all_rows_and_marks(root):
    """The means never come from a part of the calls, and the picture never comes without its page."""
    with pytest.raises(ValueError, match="all calls"):
        programs_page.publish(_report() | {"rows": _report()["rows"][1:]}, root)
    (root / PAGE).write_text("# Performance\n")
    with pytest.raises(ValueError, match="performance.md lacks"):
        programs_page.publish(_report(), root)

    assert not (root / "docs/programs.svg").exists()


@pytest.fixture
def program():
    program = Program("file", "memory:", 100)
    program.fill()
    yield program
    program.close()


@pytest.mark.parametrize("call", [*CALLS, LEADER_READ, OVERWRITTEN_SCAN])
def test_a_call_passes_its_check_until_the_data_is_lost(program, call):
    """Each call works with today's client, and its check notices missing keys; a lock leaves none."""
    run = Run(call, "run", random_text(), 0, 0)
    numbers = program.repeat(run).numbers
    program.read_back(run, numbers)
    db = program.store.db
    db.run(lambda tr: [tr.delete(key) for key, _ in tr.items(())])

    if call != "lock":
        with pytest.raises(WrongAnswerError):
            program.repeat(run) if call in (*READS, LEADER_READ, OVERWRITTEN_SCAN) else program.read_back(run, numbers)
