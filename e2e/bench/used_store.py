"""
What a poll, a lock and a get cost a node whose store was used, against one with a new store.

Starts two single nodes. On one of them `--jobs` jobs pass through a queue, and a lock is taken `--locks` times. Both
are restarted. Then the same calls go to each in alternation, through `kvorum.connect`; the cost is the CPU time of the
whole node process.
"""

from collections.abc import Callable
from functools import partial

import kvorum
from bench.clusters import Kvorum
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_most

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


def cost_us(cluster: Kvorum, db: kvorum.Database, call: Callable[[kvorum.Database], None], count: int) -> float:
    """CPU time of the node for one call."""
    before = sum(cluster.cpu_seconds())
    for _ in range(count):
        call(db)
    return (sum(cluster.cpu_seconds()) - before) / count * 1e6


def add_options(parser: Parser) -> None:
    """The use, the runs and the limit."""
    parser.number("--jobs", 200_000, zero=True)
    parser.number("--locks", 2000, zero=True)
    parser.number("--calls", 100, "of each kind in a round")
    parser.number("--rounds", 5)
    parser.number("--limit", 2.0, "highest ratio that is allowed")


def run(harness: Harness) -> None:
    """Judge each call; the first after the restart is only shown."""
    options, sides = harness.options, {}
    for name in ("used", "new"):
        with Kvorum(harness.folder, nodes=1, name=name) as cluster, kvorum.connect(cluster.url) as db:
            db.set("setting", "value")
            if name == "used":
                use(db, options.jobs, options.locks)
        sides[name] = harness.enter(cluster), harness.enter(kvorum.connect(cluster.url))
        print(f"{name} store: ready after {cluster.cpu_seconds()[0]:.2f} s of CPU time", flush=True)
    for call in (get, poll, lock):
        title = f"{call.__name__}, µs of the node's CPU, used / new"
        harness.ratio(f"first {title}", *([cost_us(*side, call, 1)] for side in sides.values()))
        costs = {name: partial(cost_us, *side, call, options.calls) for name, side in sides.items()}
        ratio = harness.ratio(title, *alternate(costs, options.rounds).values())
        harness.verdicts.append(at_most(title, ratio, options.limit))
