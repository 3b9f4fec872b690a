"""
What three nodes do for hundreds of programs, and under twice as much load as fits.

    make fleet OPTIONS="--only 'overload*' hot-key"
    make fleet OPTIONS="--only failover --scale 2"

Each row gets a new cluster, and each program has a client of its own. In rows marked "chart", programs have one
address, TLS and a login. Under overload the nodes share one core, and a call is in time if it succeeds within a second.
The limits are meant for the default sizes and times.
"""

import resource
import shutil
import time
from fnmatch import fnmatch
from typing import Final

from bench.clusters import BenchError
from bench.fleet.costs import failover, full, hot_key, idle, mirror, semaphore, watches, workers
from bench.fleet.crowd import PROCESSES, Row
from bench.fleet.overload import bulk, flood_reads, flood_writes, overload, overload_values
from bench.runner import Harness, Parser
from kvorum_client import KvorumError

ROWS: Final = {
    row.__name__.replace("_", "-"): row
    for row in (
        overload, overload_values, flood_writes, flood_reads, bulk, watches, full, idle, failover, workers, hot_key,
        semaphore, mirror,
    )
}  # fmt: skip


def add_options(parser: Parser) -> None:
    """Which rows, how large and how long."""
    parser.add_argument("--only", nargs="+", default=["*"], metavar="PATTERN", help="rows")
    parser.report_times()
    parser.number("--scale", 1.0, "multiplies the numbers of programs, watches and workers")
    parser.number("--seconds", 10.0, "of a window; a row measures for up to eleven windows")
    parser.epilog = "rows:\n" + "\n".join(f"  {name:<17}{row.__doc__}" for name, row in ROWS.items())


def _run_row(harness: Harness, name: str) -> None:
    print(f"\n{name}", flush=True)
    began = time.monotonic()
    with Row(harness.folder / name, harness.options.scale, harness.options.seconds) as row:
        harness.figures[name] = row.figures
        row.callback(shutil.rmtree, row.folder, ignore_errors=True)
        for verdict in ROWS[name](row):
            print(" ", verdict.line(), flush=True)
            harness.verdicts.append(verdict._replace(criterion=f"{name}: {verdict.criterion}"))
    row.figures["seconds for the row"] = round(time.monotonic() - began)
    for title, value in row.figures.items():
        print(f"{'':10}{title}: {round(value, 2) if isinstance(value, float) else value}", flush=True)


def run(harness: Harness) -> None:
    """A row that cannot be carried out makes the run incomplete, but the other rows still run."""
    patterns, failures = harness.options.only, []
    for pattern in patterns:
        if not any(fnmatch(name, pattern) for name in ROWS):
            raise BenchError(f"no row matches {pattern!r}; there are {', '.join(ROWS)}")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    PROCESSES.set_forkserver_preload([__name__, "kvorum_client._connections.structs"])
    for name in ROWS:
        if any(fnmatch(name, pattern) for pattern in patterns):
            try:
                _run_row(harness, name)
            except (BenchError, KvorumError, OSError, EOFError) as error:
                failures.append(f"{name}: {str(error) or repr(error)}")
                print(failures[-1], flush=True)
    if failures:
        raise BenchError("\n".join(failures))
