"""What the runs of `steady` must show: alone, beside etcd, and beside a smaller store."""

import math
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from bench import guards
from bench.guards import Guard
from bench.sampling import Window, after
from bench.verdicts import MIB, Verdict, at_most, steady

Run = dict[str, Any]
"""One scenario on one store: its conditions, its windows, and what was seen at its end."""
Criteria = Mapping[str, Guard | None]
"""The figures to compare. One without a guard is only reported."""
Ratio = Callable[[str, list[float], list[float]], float]

CONDITIONS: Final = ("scenario", "size", "rate", "retention", "window_s")
FIGURES: Final = {"rate_per_s": "writes/s", "p99_ms": "p99 in ms", "cpu_percent": "CPU %", "written_mb_s": "disk MB/s"}
BESIDE_ETCD: Final[dict[str, Criteria]] = {
    "light": {"written_mb_s": guards.LIGHT_WRITTEN, "p99_ms": Guard(at_most, 1.0)},
    "paced": {"p99_ms": guards.PACED_P99, "cpu_percent": guards.PACED_CPU, "written_mb_s": guards.PACED_WRITTEN},
    "peak": {"rate_per_s": None},
    "queue": {},
}
BESIDE_SMALLER: Final = {"written_mb_s": guards.LARGE_STORE_WRITTEN, "p99_ms": Guard(at_most, 1.5)}
MEMORY_MIB_MAX: Final = 1024


def summary(run: Run) -> Window:
    """Of the windows after the first retention: means, so that one stalled window counts; maxima of sizes and waits."""
    later = after(run["windows"], run["retention"])
    columns = {name: [window[name] for window in later] for name in later[0]}
    return {
        name: max(column, key=max) if isinstance(column[0], list) else statistics.fmean(column)
        for name, column in columns.items()
    } | {"max_ms": max(columns["max_ms"])}


def _conditions(run: Run) -> tuple[object, ...]:
    return tuple(run[name] for name in CONDITIONS)


def _rounds(store: str, like: Run, *sources: Sequence[Run]) -> list[Run]:
    """The runs of a store under the same conditions, from the first source that has any."""
    wanted = store, _conditions(like)
    found = ([run for run in runs if (run["store"], _conditions(run)) == wanted] for runs in sources)
    return next(filter(None, found), [])


def _compare(
    name: str, beside: str, ours: list[Run], others: list[Run], criteria: Criteria, ratio: Ratio
) -> Iterator[Verdict]:
    """Round by round, for as many rounds as both sides have."""
    for figure, guard in criteria.items():
        title = f"{name}: {FIGURES[figure]}, {beside}"
        own, theirs = ([summary(run)[figure] for run in runs[: min(len(ours), len(others))]] for runs in (ours, others))
        if not all(theirs):
            yield Verdict(title, ok=False, reason="nothing was counted; does the data lie on a disk?")
            continue
        median = ratio(title, own, theirs)
        if guard is not None:
            yield guard.judge(title, median)


def _keeps_up(name: str, ours: list[Run], ratio: Ratio) -> Iterator[Verdict]:
    rates = [window["rate_per_s"] for run in ours for window in after(run["windows"], run["retention"])]
    held = steady(rates, ours[0]["rate"])
    yield held._replace(criterion=f"{name}: {held.criterion}")
    title = f"{name}: MiB of the store at its largest / compacted, with its history"
    largest, compacted = ([run.get(size, 0) / MIB for run in ours] for size in ("largest_bytes", "compacted_bytes"))
    yield guards.STORE_SIZE.judge(title, ratio(title, largest, compacted) if all(compacted) else math.inf)


def judge(runs: Sequence[Run], earlier: Sequence[Run], ratio: Ratio) -> Iterator[Verdict]:
    """The verdicts for these runs. Earlier ones under the same conditions stand in for those that they lack."""
    for like in {_conditions(run): run for run in runs}.values():
        if not (ours := _rounds("kvorum", like, runs, earlier)):
            continue
        scenario = like["scenario"]
        name = f"light at {like['size']:g} GB" if scenario == "light" else scenario
        if etcd := _rounds("etcd", like, runs, earlier):
            yield from _compare(name, "kvorum / etcd", ours, etcd, BESIDE_ETCD[scenario], ratio)
        elif BESIDE_ETCD[scenario]:
            print(f"{name}: not compared with etcd, of which there is no run under the same conditions")
        if scenario == "light":
            yield at_most(f"{name}: peak MiB of a node", max(run["peak_mib"] for run in ours), MEMORY_MIB_MAX)
            for size in sorted({run["size"] for run in (*runs, *earlier) if run["size"] < like["size"]}):
                if smaller := _rounds("kvorum", like | {"size": size}, runs, earlier):
                    yield from _compare(name, f"against {size:g} GB", ours, smaller, BESIDE_SMALLER, ratio)
        if scenario in ("paced", "queue"):
            yield from _keeps_up(name, ours, ratio)
