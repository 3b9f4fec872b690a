"""What must hold while a large store is maintained. These are promises, so they have no margin for noise."""

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import yaml  # type: ignore[import-untyped]

from bench.clusters import BenchError
from bench.large_store.meter import Row
from bench.machine import ROOT
from bench.verdicts import MIB, OUT_OF_TIME, Verdict

WRITE_S_LIMIT: Final = 1.0
MEMORY_FACTOR: Final = 1.25
"""Of the chart's request."""
_UNITS: Final = {"Mi": 2**20, "Gi": 2**30, "M": 10**6, "G": 10**9}

Rows = Mapping[str, Row]
"""By the name of the chore."""


def memory_limit_mib(values: Path = ROOT / "helm/kvorum/values.yaml") -> float:
    """The most that a node may use, by the chart's request."""
    request = str(yaml.safe_load(values.read_text(encoding="utf-8"))["resources"]["requests"]["memory"])
    if not (found := re.fullmatch(r"([\d.]+)([MG]i?)", request)):
        raise BenchError(f"{values} requests {request} of memory; the known units are {', '.join(_UNITS)}")
    return MEMORY_FACTOR * float(found[1]) * _UNITS[found[2]] / MIB


def completion(title: str, rows: Rows) -> Verdict:
    """No chore has failed."""
    failed = [chore for chore, row in rows.items() if row.error]
    return Verdict(f"{title}: every chore succeeds", not failed, f"failed: {', '.join(failed) or 'none'}")


def calm(title: str, rows: Rows, limit_mib: float) -> list[Verdict]:
    """No chore has harmed the writer or the nodes. Each verdict names the worst chore."""

    def judge(criterion: str, figure: Callable[[Row], float], holds: Callable[[float], bool]) -> Verdict:
        worst, chore = max((figure(row), chore) for chore, row in rows.items())
        return Verdict(f"{title}: {criterion}", holds(worst), f"{round(worst, 3):,} in {chore}" if worst else "0")

    def refused_calls(row: Row) -> int:
        return sum(error.partition("(")[0] not in OUT_OF_TIME for error in row.failed_calls)

    def late_calls(row: Row) -> int:
        return len(row.failed_calls) - refused_calls(row)

    no_long_wait = f"no write waits {WRITE_S_LIMIT:g} s"
    return [
        judge("no call is refused", refused_calls, lambda count: count == 0),
        judge("no call runs out of time", late_calls, lambda count: count == 0).timed(),
        judge("no acknowledged write is lost", lambda row: row.lost_writes, lambda count: count == 0),
        judge("no election", lambda row: row.elections, lambda count: count == 0).timed(),
        judge(no_long_wait, lambda row: row.slowest_write_s, lambda s: s < WRITE_S_LIMIT).timed(),
        judge(f"no node exceeds {limit_mib:,.0f} MiB", lambda row: row.peak_mib, lambda mib: mib <= limit_mib),
    ]
