"""
What a poll, a lock and a get cost a node whose store was used, against one with a new store.

Starts two single nodes. On one of them `--jobs` jobs pass through a queue, and a lock is taken `--locks` times. Both
are restarted. Then the same calls go to each in alternation, through `kvorum.connect`; the cost is the CPU time of the
whole node process. Exit status: 0 if no ratio is above the limit, 1 if one is, 2 if the run could not be carried out.
Linux only.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import kvorum
from kvorum.testing import LocalCluster

if TYPE_CHECKING:
    from collections.abc import Callable

JOBS_PER_COMMIT = 100


def poll(db: kvorum.Database) -> None:
    """Look for a job in a transaction, and find none."""
    assert not db.run(lambda tr: tr.items("jobs", limit=1))


def lock(db: kvorum.Database) -> None:
    """Take a free lock and give it back."""
    with db.lock("lock"):
        pass


def get(db: kvorum.Database) -> None:
    """Read one key."""
    assert db.get("setting") == "value"


def use(db: kvorum.Database, jobs: int, locks: int) -> None:
    """Write jobs and work them off, a hundred at a time; take the lock again and again."""
    for first in range(0, jobs, JOBS_PER_COMMIT):
        numbers = range(first, min(first + JOBS_PER_COMMIT, jobs))
        db.run(lambda tr, numbers=numbers: [tr.set(("jobs", number), {"job": number}) for number in numbers])
        db.run(lambda tr: [tr.delete(key) for key, _ in tr.items("jobs", limit=JOBS_PER_COMMIT)])
    for _ in range(locks):
        lock(db)


def cost_us(cluster: LocalCluster, db: kvorum.Database, call: Callable[[kvorum.Database], None], count: int) -> float:
    """CPU time of the node for one call."""
    clock = ~cluster.nodes[0].pid << 3 | 2  # what clock_getcpuclockid gives; /proc counts in steps of 10 ms
    before = time.clock_gettime_ns(clock)
    for _ in range(count):
        call(db)
    return (time.clock_gettime_ns(clock) - before) / count / 1000


def run(folder: Path, options: argparse.Namespace) -> float:
    """Print the costs; returns the highest ratio of medians."""
    with ExitStack() as stack:
        sides = []
        for name in ("new", "used"):
            cluster = stack.enter_context(LocalCluster(folder / name, size=1))
            cluster.start()
            cluster.leader()
            with kvorum.connect(cluster.url) as db:
                db.set("setting", "value")
                if name == "used":
                    use(db, options.jobs, options.locks)
            cluster.stop()
            cluster.start()
            cluster.leader()
            sides.append((cluster, stack.enter_context(kvorum.connect(cluster.url))))
            print(f"{name} store: ready after {cluster.nodes[0].cpu_seconds():.2f} s of CPU time", flush=True)
        print(f"\n{'node CPU, us':18} {'new':>8} {'used':>8} {'ratio':>6}")
        worst = 0.0
        for call in (get, poll, lock):
            first = [cost_us(*side, call, 1) for side in sides]
            rounds = [[cost_us(*side, call, options.calls) for side in sides] for _ in range(options.rounds)]
            later = [statistics.median(costs) for costs in zip(*rounds, strict=True)]
            for name, (new, used) in ((f"{call.__name__}, first call", first), (call.__name__, later)):
                print(f"{name:18} {new:8.0f} {used:8.0f} {used / new:6.2f}")
            worst = max(worst, later[1] / later[0])
        return worst


def main() -> int:
    """Run and judge."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=200_000)
    parser.add_argument("--locks", type=int, default=2000)
    parser.add_argument("--calls", type=int, default=100, help="of each kind in a round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--limit", type=float, default=2.0, help="highest ratio that is allowed")
    parser.add_argument("--dir", type=Path, help="parent of the data folders (default: the system's temporary folder)")
    options = parser.parse_args()
    if min(options.calls, options.rounds) <= 0:
        parser.error("--calls and --rounds must be positive")
    try:
        with tempfile.TemporaryDirectory(prefix="kvorum-used-", dir=options.dir) as folder:
            worst = run(Path(folder), options)
    except (kvorum.KvorumError, OSError, RuntimeError) as error:
        print(f"used_store: {error}", file=sys.stderr)
        return 2
    ok = worst <= options.limit
    print(f"\n{'ok' if ok else 'NOT ok'}: the highest ratio is {worst:.2f}; the limit is {options.limit:g}")
    return 0 if ok else 1


if __name__ == "__main__":
    sys.exit(main())
