"""
Celery's tasks and chords on three nodes behind one address, TLS and a login, while workers and leaders are killed.

There is a worker of each pool. No task may be lost, and every chord must fire with the right parts. A task may begin
again only after the worker of its earlier run was killed.
"""

import itertools
import random
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final, NamedTuple

from celery.result import AsyncResult

from bench.celery.site import POOLS, Site
from bench.clusters import BenchError
from bench.fleet.cluster import FleetCluster
from bench.network import NODE_HOST, Network
from bench.runner import Harness, Parser
from bench.verdicts import at_least, at_most

IGNORES_LOAD: Final = True
FAULTS: Final = ("worker killed", "leader killed", "worker and leader killed")


class Sent(NamedTuple):
    """A single task, or the callback of a chord."""

    name: str
    result: AsyncResult
    parts: list[str]


def produce(site: Site, seconds: float, rate: float, chance: random.Random) -> list[Sent]:
    """One call in ten sends a chord, and one in ten has a countdown. Most tasks are short."""
    sent, began = [], time.monotonic()
    for number in range(int(seconds * rate)):
        if (passed_s := time.monotonic() - began) > seconds:  # a busy machine gets fewer calls
            break
        time.sleep(max(0, number / rate - passed_s))
        name = f"t{number}"
        parts = [f"{name}.{part}" for part in range(chance.randint(2, 12))] if number % 10 == 0 else []
        tasks = [site.work(each, seconds=chance.expovariate(10)) for each in parts or [name]]
        countdown = chance.uniform(0, 20) if number % 10 == 5 else None
        sent.append(Sent(name, site.chord(tasks, name) if parts else tasks[0].apply_async(countdown=countdown), parts))
    return sent


def strike(fault: str, cluster: FleetCluster, site: Site, chance: random.Random) -> None:
    """Cause one fault, and replace its victims."""
    leader, worker = cluster.nodes[cluster.endpoints.index(cluster.leader)], chance.choice(site.workers)
    if "worker" in fault:
        if not worker.running:
            raise BenchError(f"{worker.name} ended by itself, with status {worker.wait()}:\n{worker.tail()}")
        site.kill(worker)
        site.hire(worker.pool)
    if "leader" in fault:
        leader.kill()
        leader.start()
        cluster.wait(leader.ready, "former leader that is ready")


def soak(cluster: FleetCluster, site: Site, is_over: Callable[[], bool], pause_s: float, seed: int) -> Counter[str]:
    """Cause faults until the load is over; returns those that happened."""
    chance, faults = random.Random(seed), Counter[str]()
    for fault in itertools.cycle(FAULTS):
        site.staff(len(POOLS))
        time.sleep(pause_s * chance.uniform(0.5, 1.5))
        if is_over():
            break
        strike(fault, cluster, site, chance)
        faults[fault] += 1
    return faults


def repetitions(site: Site) -> tuple[list[str], list[str]]:
    """A task's name for each of its later runs: those that a kill explains, and the others."""
    explained, others = [], []
    for name, runs in site.notes("begin").items():
        for earlier, later in itertools.pairwise(runs):
            (explained if site.killed_at.get(earlier.worker, later.at) < later.at else others).append(name)
    return explained, others


def add_options(parser: Parser) -> None:
    """The load and the faults."""
    parser.number("--seconds", 180.0, "of load")
    parser.number("--rate", 10.0, "calls a second")
    parser.number("--pause", 4.0, "mean seconds between faults")
    parser.number("--seed", 0, zero=True)


def run(harness: Harness) -> None:
    """Run it, and check every task."""
    options, cluster = harness.options, harness.enter(FleetCluster(harness.folder, chart=True))
    harness.enter(Network()).balancer(cluster.ports, NODE_HOST, cluster.service)
    site = harness.enter(Site(cluster.url, harness.folder / "site"))
    for pool in POOLS:
        site.hire(pool)
    site.staff(len(POOLS))
    with ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce, site, options.seconds, options.rate, random.Random(options.seed))
        faults = soak(cluster, site, producing.done, options.pause, options.seed)
        sent = producing.result()
    names = {name for each in sent for name in (each.name, *each.parts)}
    with suppress(BenchError):  # the verdicts say what is missing
        site.wait(lambda: names <= site.notes("end").keys() and all(each.result.ready() for each in sent), "end")
    wrong = [each for each in sent if each.result.result != (each.parts or each.name)]
    lost, (explained, others) = names - site.notes("end").keys(), repetitions(site)
    print(f"{len(names):,} tasks, with {sum(bool(each.parts) for each in sent)} chords; {dict(faults)}")
    print(f"lost: {sorted(lost)[:10]}; repeated without a kill: {others[:10]}; wrong: {wrong[:3]}")
    harness.verdicts += [
        at_most("tasks lost", len(lost), 0),
        at_most("chords without their right result", sum(bool(each.parts) for each in wrong), 0),
        at_most("single tasks without their right result", sum(not each.parts for each in wrong), 0),
        at_most("repetitions without a kill", len(others), 0),
        at_least("repetitions after a kill", len(explained), 1),
        at_most("workers that ended by themselves", len(site.bury()), 0),
        at_least("kinds of faults", len(faults), len(FAULTS)),
    ]
