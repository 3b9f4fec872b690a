"""What the runs of `steady` must show: alone, beside etcd, and beside a smaller store."""

import math
import statistics
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from bench.sampling import Window, after
from bench.verdicts import MIB, Verdict, at_least, at_most, steady

Run = dict[str, Any]
"""One scenario on one store: its conditions, its windows, and what was seen at its end."""

FIGURES: Final = {"rate_per_s": "writes/s", "p99_ms": "p99 in ms", "cpu_percent": "CPU %", "written_mb_s": "disk MB/s"}
BESIDE_ETCD: Final = {
    "light": ((at_most, "written_mb_s", 1.0), (at_most, "p99_ms", 1.0)),
    "paced": ((at_most, "p99_ms", 0.5), (at_most, "cpu_percent", 0.8), (at_most, "written_mb_s", 1.5)),
    "peak": ((at_least, "rate_per_s", 2.0),),
    "queue": (),
}
BESIDE_SMALLER: Final = ((at_most, "written_mb_s", 1.5), (at_most, "p99_ms", 1.5))
MEMORY_MIB_MAX: Final = 1024
SPACE_MAX: Final = 1.5


def summary(run: Run) -> Window:
    """Of the windows after the first retention: means, so that one stalled window counts; maxima of sizes and waits."""
    later = after(run["windows"], run["retention"])
    columns = {name: [window[name] for window in later] for name in later[0]}
    return {
        name: max(column, key=max) if isinstance(column[0], list) else statistics.fmean(column)
        for name, column in columns.items()
    } | {"max_ms": max(columns["max_ms"])}


def _alike(one: Run, other: Run, *more: str) -> bool:
    return all(one[name] == other[name] for name in ("scenario", "rate", "retention", "window_s", *more))


def judge(
    runs: Sequence[Run], earlier: Sequence[Run], ratio: Callable[[str, list[float], list[float]], float]
) -> Iterator[Verdict]:
    """The verdicts for these runs. Earlier ones under the same conditions stand in for those that they lack."""
    pool = [*runs, *earlier]

    def first(store: str, like: Run) -> Run | None:
        return next((run for run in pool if run["store"] == store and _alike(run, like, "size")), None)

    for ours in [each for each in pool if any(each is first("kvorum", run) for run in runs)]:
        scenario = ours["scenario"]
        name = f"light at {ours['size']:g} GB" if scenario == "light" else scenario
        others = [("kvorum / etcd", etcd, BESIDE_ETCD[scenario])] if (etcd := first("etcd", ours)) else []
        if not etcd and BESIDE_ETCD[scenario]:
            print(f"{name}: not compared with etcd, of which there is no run under the same conditions")
        if scenario == "light":
            yield at_most(f"{name}: peak MiB of a node", ours["peak_mib"], MEMORY_MIB_MAX)
            smaller = (run for run in pool if _alike(run, ours, "store") and run["size"] < ours["size"])
            others += [(f"against {run['size']:g} GB", run, BESIDE_SMALLER) for run in smaller]
        for beside, other, criteria in others:
            for criterion, figure, limit in criteria:
                title, own, theirs = f"{name}: {FIGURES[figure]}, {beside}", summary(ours), summary(other)
                if theirs[figure]:
                    yield criterion(title, ratio(title, [own[figure]], [theirs[figure]]), limit)
                else:
                    yield Verdict(title, ok=False, reason="nothing was counted; does the data lie on a disk?")
        if scenario in ("paced", "queue"):
            held = steady([each["rate_per_s"] for each in after(ours["windows"], ours["retention"])], ours["rate"])
            yield held._replace(criterion=f"{name}: {held.criterion}")
            title = f"{name}: MiB of the store at its largest / compacted, with its history"
            largest, compacted = ours["largest_bytes"] / MIB, ours.get("compacted_bytes", 0) / MIB
            yield at_most(title, ratio(title, [largest], [compacted]) if compacted else math.inf, SPACE_MAX)
