"""
The CPU time of starts, bulk calls, workflows and LangGraph, each beside the peer that a user would pick.

    make features
    make features OPTIONS="--only export import --scale 3"

Needs etcd, etcdctl, redis-server and redis-cli. docs/performance.md has the method.
"""

import gc
import os
import statistics
from collections.abc import Callable
from functools import partial
from importlib.metadata import version
from typing import Final, NamedTuple

import kvorum
from bench import pages
from bench.clusters import BenchError
from bench.features import bulk, frameworks, starts
from bench.features.rig import Rig, Side, output_of
from bench.machine import ROOT
from bench.runner import Harness, Parser, Ratio, Result, alternate


class Row(NamedTuple):
    """A line of the table."""

    title: str
    peer: str
    sides: Callable[[Rig], tuple[Side, Side]]
    """Prepares kvorum's side and the peer's."""


ROWS: Final = {
    "get": Row("`kvorum get`", "etcdctl", partial(starts.command, "get")),
    "set": Row("`kvorum set`", "etcdctl", partial(starts.command, "set")),
    "range": Row("`kvorum range`", "etcdctl", partial(starts.command, "range")),
    "status": Row("`kvorum status`", "etcdctl", partial(starts.command, "status")),
    "fixture": Row("a test with `kvorum_db`", "fakeredis", starts.fixture),
    "script": Row("a script that opens `file:`", "diskcache", starts.script),
    "node": Row("a node's start", "etcd", starts.node),
    "delete": Row("`delete_many`, per key", "Redis", bulk.delete_many),
    "ttl": Row("`set_many` with a TTL, per key", "Redis", bulk.load_with_ttls),
    "export": Row("`kvorum export`, per key", "etcdctl", bulk.export),
    "import": Row("`kvorum import`, per key", "`redis-cli --pipe`", bulk.import_),
    "count": Row("`count`, per key", "etcd", bulk.count_keys),
    "chain": Row("a job of a workflow's chain", "Celery on Redis", frameworks.chain),
    "langgraph": Row("a turn of LangGraph", "LangGraph's SQLite saver", frameworks.langgraph),
    "cbor": Row("`set` of 100 kB in CBOR", "Redis", bulk.large_cbor),
}
LIBRARIES: Final = ("redis", "hiredis", "fakeredis", "diskcache", "celery", "langgraph")
NOT_INHERITED: Final = ("KVORUM_", "ETCDCTL_", "REDISCLI_", "CELERY_", "LANGSMITH_", "LANGCHAIN_", "PYTEST_")
"""Such variables would configure a side, or lead it to a server that is not the benchmark's."""


def add_options(parser: Parser) -> None:
    """The rows, their sizes and the rounds."""
    parser.add_argument("--only", nargs="+", choices=ROWS, default=[*ROWS], metavar="ROW", help=", ".join(ROWS))
    parser.number("--scale", 1.0, "a factor for the numbers of keys, tests, jobs and messages, and for the large value")
    parser.number("--rounds", 3)
    parser.etcd()


def _versions(etcd: str) -> str:
    found = {
        "kvorum": kvorum.__version__,
        "etcd": output_of(etcd, "--version").split()[2],
        "Redis": output_of("redis-server", "--version").split()[2].removeprefix("v="),
    }
    found |= {"redis-py" if name == "redis" else name: version(name) for name in LIBRARIES}
    return ", ".join(f"{name} {number}" for name, number in found.items())


def run(harness: Harness) -> None:
    """Measure each row. A wrong result ends the run."""
    options, rig = harness.options, Rig(harness)
    if not options.etcd:
        raise BenchError("this needs etcd: put it on PATH, or run `make figures OPTIONS=features`")
    for variable in [name for name in os.environ if name.startswith(NOT_INHERITED)]:
        del os.environ[variable]
    harness.figures["versions"] = _versions(options.etcd)
    for name in options.only:
        print(f"measuring {name}", flush=True)
        with rig.row:
            ours, theirs = ROWS[name].sides(rig)
            gc.freeze()  # else a side would pay for a collection among all libraries of this process
            runs = alternate({"ours": ours, "theirs": theirs}, 1 + options.rounds)
        # The first round only warms up.
        harness.ratio(name, *([1e6 * seconds for seconds in runs[side][1:]] for side in ("ours", "theirs")))


def _time(microseconds: float) -> str:
    rounded = float(f"{microseconds:.2g}")
    return f"{rounded:g} µs" if rounded < 1000 else f"{rounded / 1000:,g} ms"


def _table(result: Result) -> str:
    lines = ["| CPU time for | kvorum | peer | the peer's time | kvorum / peer |", "|---|---|---|---|---|"]
    for name, runs in result["ratios"].items():
        ours, theirs = (_time(statistics.median(runs[side])) for side in ("ours", "theirs"))
        ratio = pages.with_range(Ratio.of(**runs))
        lines.append(f"| {ROWS[name].title} | {ours} | {ROWS[name].peer} | {theirs} | {ratio} |")
    return "\n".join(lines)


def show(result: Result) -> None:
    """Print the table."""
    print(f"\n{_table(result)}\n\nThe same in microseconds:", end="")


def publish(result: Result) -> None:
    """Write the table into the docs."""
    if result["ratios"].keys() != ROWS.keys() or result["options"]["scale"] != 1:
        raise BenchError("only a run of all rows at a scale of 1 can be published")
    host = "Python {python} on {cores} cores ({cpu})".format(**result["machine"])
    rounds, versions = result["options"]["rounds"], result["figures"]["versions"]
    origin = f"*Medians of {rounds} rounds. Measured with {versions} and {host}.*"
    page = ROOT / "docs/performance.md"
    page.write_text(pages.with_section(page, "features", f"{_table(result)}\n\n{origin}"), encoding="utf-8")
