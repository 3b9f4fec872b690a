"""
The longest pause of one blocking writer when the leader is killed or frozen, beside etcd.

Both stores have their default settings. kvorum's writer is `kvorum.connect` with all three endpoints, or with the
one address of a balancer. It increments a counter, so a lost or doubled write ends the run. etcd's writer puts a key at
a follower, and sends the put again whenever 50 ms pass without an answer.
"""

import contextlib
import random
import signal
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import kvorum
from bench.clusters import BenchError, Cluster, Etcd, Kvorum
from bench.network import Network
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_most

RETRY_S: Final = 0.05
REST_S: Final = 1.5
"""Between two tries, for the last leader to catch up."""
WRITES_AFTER: Final = 50
"""A try ends when so many writes have followed the signal."""
TRY_S_MAX: Final = 60.0


def add_options(parser: Parser) -> None:
    """The number of tries and the limits."""
    parser.etcd()
    parser.add_argument("--addresses", default="all", choices=("all", "one"), help="of kvorum's writer (default: all)")
    parser.number("--tries", 20, "of each signal on each store")
    parser.number("--kill-ms", 100.0, "limit for kvorum's median after SIGKILL")
    parser.number("--freeze-ms", 1000.0, "limit for kvorum's median after SIGSTOP")


@contextlib.contextmanager
def writer(cluster: Cluster, addresses: str) -> Iterator[Callable[[], bool]]:
    """A function that tries one write, and says whether the store acknowledged it."""
    if isinstance(cluster, Etcd):
        yield partial(cluster.put, cluster.followers[0], b"counter", b"1", RETRY_S)
        return
    with Network() as network, contextlib.ExitStack() as stack:
        url = cluster.url
        if addresses == "one":
            url = f"kvorum://{network.balancer([node.port for node in cluster.nodes])}/bench"
            network.favourite = cluster.endpoints.index(cluster.leader)  # the worst start for a new client
        db = stack.enter_context(kvorum.connect(f"{url}?timeout={TRY_S_MAX:g}"))
        count = db.increment("counter")
        network.favourite = None

        def increment() -> bool:
            nonlocal count
            count += 1
            if (found := db.increment("counter")) != count:
                raise BenchError(f"the counter is {found}, not {count}")
            return True

        yield increment


def longest_pause_ms(cluster: Cluster, how: signal.Signals, addresses: str) -> float:
    """Signal the leader at a random moment of the writing, then bring that node back."""
    time.sleep(REST_S)
    leader = cluster.nodes[cluster.endpoints.index(cluster.leader)]
    strike = threading.Timer(random.uniform(0.2, 0.7), leader.signal, [how])
    pauses: list[float] = []
    try:
        with writer(cluster, addresses) as write:
            strike.start()
            last = time.monotonic()
            while len(pauses) < WRITES_AFTER:
                acknowledged, now = write(), time.monotonic()
                if now - last > TRY_S_MAX:
                    raise BenchError(f"{cluster.name} takes no write {TRY_S_MAX:.0f} s after {how.name}")
                if acknowledged:
                    pauses += [now - last] if strike.finished.is_set() else []
                    last = now
    finally:
        strike.cancel()
        leader.resume()
    if how == signal.SIGKILL:
        leader.wait()
        leader.start()
    cluster.wait(lambda: all(map(cluster.serves, cluster.endpoints)), "three nodes that serve")
    return 1000 * max(pauses)


def run(harness: Harness) -> None:
    """The stores take turns; the other one rests meanwhile."""
    options = harness.options
    clusters: list[Cluster] = [harness.enter(Kvorum(harness.folder))]
    if options.etcd:
        clusters.append(harness.enter(Etcd(harness.folder, options.etcd)))
    for how, limit in ((signal.SIGKILL, options.kill_ms), (signal.SIGSTOP, options.freeze_ms)):
        sides = {each.name: partial(longest_pause_ms, each, how, options.addresses) for each in clusters}
        runs = alternate(sides, options.tries)
        harness.figures[how.name] = runs
        for name, pauses in runs.items():
            print(f"{how.name} {name}: median {statistics.median(pauses):.0f} ms, worst {max(pauses):.0f}", flush=True)
        if options.etcd:
            harness.ratio(f"pause after {how.name} in ms, kvorum / etcd", runs["kvorum"], runs["etcd"])
        harness.verdicts.append(
            at_most(f"median pause after {how.name} in ms", statistics.median(runs["kvorum"]), limit)
        )
