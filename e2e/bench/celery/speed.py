"""
Celery on three nodes of kvorum beside Celery on one Redis that syncs every write, in alternating rounds.

Each side has one prefork worker with two children and Celery's default settings, and stores every result. A round times
single tasks, fills the queue while the worker does not consume, and times the worker from its first task to its last.
Then kvorum alone has two more rows: eight idle workers, and a killed one. Needs `redis-server` on PATH.
"""

import statistics
import time
from collections import Counter
from functools import partial
from typing import Final, NamedTuple

from bench import guards
from bench.celery.faults import seconds_to_begin_again
from bench.celery.site import WAIT_S, Site
from bench.clusters import BenchError, Cluster, Kvorum, Redis
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_most
from kvorum_client.celery.stored import LEASE_S

COMMITS: Final = "commits"
REST_S: Final = 1.5
"""For the last acknowledgements, and for a worker to stop consuming."""


class Round(NamedTuple):
    """Of one side."""

    wait_ms: float
    sent_per_s: float
    rate: float
    commits: float


def counts(cluster: Cluster) -> Counter[str]:
    """The commits of kvorum's nodes so far, and their requests by method."""
    found: Counter[str] = Counter()
    for node in cluster.nodes if isinstance(cluster, Kvorum) else ():
        for sample, value in node.metrics().items():
            if sample.startswith("kvorum_rpc_requests_total"):
                found[sample.split('method="')[1].split('"')[0]] += value
            elif sample.startswith("kvorum_raft_proposals_total") and '"committed"' in sample:
                found[COMMITS] += value
    return found


def for_each(title: str, tasks: int, counted: Counter[str]) -> dict[str, float]:
    """Divide counts by a number of tasks, and print them."""
    shares = {name: count / tasks for name, count in counted.most_common()}
    if shares:
        print(f"{title}:", ", ".join(f"{share:.2f} {name}" for name, share in shares.items() if share >= 0.01))
    return shares


def single_ms(site: Site, calls: int, gap_s: float = 0) -> float:
    """The median time from sending a task to its result."""
    waits = []
    for number in range(calls):
        began = time.monotonic()
        if site.app.send_task("add", (number, 1)).get(WAIT_S) != number + 1:
            raise BenchError("a wrong result")
        waits.append(time.monotonic() - began)
        time.sleep(gap_s)
    return 1000 * statistics.median(waits)


def one_round(site: Site, cluster: Cluster, jobs: int, calls: int) -> Round:
    """A backlog's commits include those that send it."""
    single_ms(site, 20)
    before = counts(cluster)
    wait_ms = single_ms(site, calls)
    for_each("a single task", calls, counts(cluster) - before)
    site.app.control.cancel_consumer("celery", reply=True, limit=1, timeout=WAIT_S)
    time.sleep(REST_S)
    earlier = len(site.notes("begin"))
    names = [str(earlier + number) for number in range(jobs)]
    before, began = counts(cluster), time.monotonic()
    for name in names:
        site.app.send_task("mark", (name,))
    sent_per_s = jobs / (time.monotonic() - began)
    if len(site.notes("begin")) > earlier:
        raise BenchError("the worker took tasks after cancel_consumer")
    sending = counts(cluster) - before
    site.app.control.add_consumer("celery")
    site.wait(lambda: len(site.notes("begin")) == earlier + jobs, "empty queue", 2 * WAIT_S)
    time.sleep(REST_S)
    commits = for_each("a task of a backlog", jobs, counts(cluster) - before).get(COMMITS, 0)
    for_each("of those, to send it", jobs, sending)
    times = [site.runs(name)[0].at for name in names]
    return Round(wait_ms, sent_per_s, (jobs - 1) / (max(times) - min(times)), commits)


def requests_among_idle_workers(harness: Harness, tasks: int = 50) -> float:
    """All requests to a single node count, also those of the workers' heartbeats."""
    with Kvorum(harness.folder, nodes=1, name="single") as node, Site(node.url, node.folder / "site", "solo") as site:
        site.staff(8)
        single_ms(site, 1)
        time.sleep(REST_S)
        before = counts(node)
        single_ms(site, tasks, gap_s=0.03)
        shares = for_each("a task among eight idle workers", tasks, counts(node) - before)
    return sum(shares.values()) - shares[COMMITS]


def add_options(parser: Parser) -> None:
    """The numbers of tasks and rounds."""
    parser.number("--jobs", 1500, "of a backlog")
    parser.number("--calls", 100, "single tasks of a round")
    parser.number("--rounds", 5)


def run(harness: Harness) -> None:
    """Measure and judge."""
    options, folder = harness.options, harness.folder
    cluster, redis = harness.enter(Kvorum(folder)), harness.enter(Redis(folder, nodes=1))
    with Site(cluster.url, folder / "ours") as site, Site(f"redis://{redis.leader}/0", folder / "theirs") as other:
        site.staff(1)
        other.staff(1)
        sides = {"kvorum": (site, cluster), "Redis": (other, redis)}
        ways = {name: partial(one_round, *side, options.jobs, options.calls) for name, side in sides.items()}
        ours, theirs = (Round(*zip(*rounds, strict=True)) for rounds in alternate(ways, options.rounds).values())
        again_s = seconds_to_begin_again(site, lambda: site.work("held", gate="killed").delay() and "held")
    harness.ratio("tasks a second that one program sends", ours.sent_per_s, theirs.sent_per_s)
    harness.verdicts += [
        guards.CELERY_RATE.judge("tasks a second / Redis", harness.ratio("tasks a second", ours.rate, theirs.rate)),
        guards.CELERY_TIME.judge(
            "time of one task / Redis", harness.ratio("ms of one task", ours.wait_ms, theirs.wait_ms)
        ),
        guards.CELERY_COMMITS.judge("commits for a task of a backlog", statistics.median(ours.commits)),
        guards.CELERY_REQUESTS.judge(
            "requests for a task among eight idle workers", requests_among_idle_workers(harness)
        ),
        at_most("seconds until a killed worker's task begins again", again_s, LEASE_S + 2),
    ]
