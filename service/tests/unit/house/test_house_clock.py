"""What runs inside somebody's program takes its time from kvorum_idl/clock.py, since programs patch the others."""

import ast
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]
CLOCK = "client/kvorum_idl/clock.py"
ONLY_IN_OWN_PROCESSES = ("archiver", "backup", "cli", "console", "export", "kubernetes", "queue_metrics", "restore")
"""Rooms of the service that neither an embedded node nor a fixture runs."""
OF_TIME = {"clock_gettime", "monotonic", "perf_counter", "time"}
OF_TIME |= {f"{name}_ns" for name in OF_TIME}
OF_DATETIME = {"now", "today", "utcnow"}


def readings(source):
    """The lines that name a clock of the standard library."""
    nodes = list(ast.walk(ast.parse(source)))
    imported = [name for node in nodes if isinstance(node, ast.Import) for name in node.names]
    modules = {name.asname or name.name for name in imported if name.name == "time"}
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module == "time":
            yield from (node.lineno for name in node.names if name.name in OF_TIME)
        elif isinstance(node, ast.Attribute) and node.attr in OF_TIME | OF_DATETIME:
            owner = ast.unparse(node.value)
            if owner in modules or (node.attr in OF_DATETIME and owner.rpartition(".")[2] in {"date", "datetime"}):
                yield node.lineno


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("import time; clock = time.monotonic", True),
        ("import time as t; t.time_ns()", True),
        ("from time import perf_counter", True),
        ("datetime.datetime.now(UTC)", True),
        ("import time; time.process_time(), loop.time(), timekeeper.now()", False),
    ],
)
def test_a_reading_is_found(source, found):
    """However it is spelled."""
    assert any(readings(source)) == found


@pytest.mark.slow
def test_no_other_file_reads_a_clock():
    """In the client, the worker, the fixtures and the node."""
    service = ROOT / "service/kvorum"
    files = [path for path in service.rglob("*.py") if path.relative_to(service).parts[0] not in ONLY_IN_OWN_PROCESSES]
    files += ROOT.glob("client/kvorum_*/**/*.py")
    sources = {path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8") for path in files}
    assert any(readings(sources.pop(CLOCK)))
    assert [f"{name}:{line}" for name, text in sources.items() if "time" in text for line in readings(text)] == []
