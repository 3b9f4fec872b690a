"""
Jobs through a queue on three nodes, while leaders and workers are killed and paused.

Each job adds 1 to a key of its own. Every key must be 1 at the end, and every kind of fault must have happened.
"""

import argparse
import itertools
import os
import random
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

import kvorum
from bench import machine
from bench.clusters import BenchError, Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import at_least, at_most
from kvorum.testing import Process, stop_all

TTL_S: Final = 2.0
BATCH: Final = 50
FAULTS: Final = ("worker killed", "leader killed", "worker paused", "leader paused")
STALL_S: Final = 120.0


def open_queue(db: kvorum.Database) -> kvorum.Queue:
    """No job may become a dead letter by bad luck."""
    return kvorum.Queue(db, "soak", attempts=100, backoff=0.1, ttl=TTL_S)


def work(url: str) -> None:
    """Be a worker until SIGTERM. One job in a hundred fails at first."""

    def handle(tr: kvorum.Transaction, job: kvorum.Job) -> None:
        tr.add(("effect", job.value))
        if job.attempt > 1:
            tr.add("again")
        elif job.value % 100 == 0:
            raise KeyError(job.value)

    with kvorum.connect(url) as db:
        queue = open_queue(db)
        signal.signal(signal.SIGTERM, lambda *_: queue.stop())
        queue.work(handle)


def produce(queue: kvorum.Queue, jobs: int) -> None:
    """Put each job once; its key makes it safe to repeat a commit whose outcome is unknown."""
    for first in range(0, jobs, BATCH):

        def put(tr: kvorum.Transaction, first: int = first) -> None:
            for number in range(first, min(first + BATCH, jobs)):
                queue.put(number, key=number, remember=86_400, delay=0 if number % 20 else 1, tr=tr)

        commit(queue.db, put)


def commit(db: kvorum.Database, writes: Callable[[kvorum.Transaction], None]) -> None:
    """Run a transaction that is safe to repeat, in spite of outages."""
    for _ in range(10):
        with suppress(kvorum.UnavailableError, kvorum.OutcomeUnknownError):
            return db.run(writes)
    return db.run(writes)


def strike(fault: str, cluster: Kvorum, workers: list[Process], chance: random.Random) -> bool:
    """Cause one fault, and end it; returns whether there was a victim."""
    leads = fault.startswith("leader")
    victim = cluster.nodes[cluster.endpoints.index(cluster.leader)] if leads else chance.choice(workers)
    if not victim.running:
        raise BenchError(f"a process ended by itself, with status {victim.wait()}:\n{victim.tail()}")
    if fault.startswith("child"):
        return strike_child(fault, victim, chance)
    if fault.endswith("killed"):
        victim.kill()
        victim.start()
    else:
        victim.pause()
        time.sleep(TTL_S * chance.uniform(0.5, 2.5))
        victim.resume()
    return True


def strike_child(fault: str, worker: Process, chance: random.Random) -> bool:
    """The same for a process that runs tasks: those are below the worker's fork server."""
    with suppress(IndexError, ProcessLookupError):
        child = chance.choice(machine.descendants(worker.pid)[1:])
        if fault.endswith("killed"):
            os.kill(child, signal.SIGKILL)
        else:
            os.kill(child, signal.SIGSTOP)
            time.sleep(TTL_S * chance.uniform(0.5, 2.5))
            os.kill(child, signal.SIGCONT)
        return True
    return False


def ended_by_themselves(workers: list[Process]) -> int:
    """Count them, and print their last words."""
    ended = [worker for worker in workers if not worker.running]
    for worker in ended:
        print(f"a worker ended with status {worker.wait()}:\n{worker.tail()}")
    return len(ended)


def soak(
    cluster: Kvorum,
    workers: list[Process],
    producer: Callable[[], None],
    count: Callable[[], Any],
    kinds: Sequence[str],
    options: argparse.Namespace,
) -> Counter[str]:
    """Cause faults until all jobs are done; returns those that happened before."""
    chance, faults = random.Random(options.seed), Counter[str]()
    done, moved_at = 0, time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        producing = pool.submit(producer)
        for fault in itertools.cycle(kinds):
            time.sleep(options.pause)
            with suppress(kvorum.UnavailableError):
                stats = count()
                if producing.done() and not stats.waiting + stats.delayed + stats.running:
                    break
                if stats.done > done:
                    done, moved_at = stats.done, time.monotonic()
            if time.monotonic() > moved_at + STALL_S:
                raise BenchError(f"no job was finished for {STALL_S:.0f} s")
            if done and strike(fault, cluster, workers, chance):
                faults[fault] += 1
        producing.result()
    return faults


def add_options(parser: Parser) -> None:
    """The work and the faults."""
    parser.number("--jobs", 50_000)
    parser.number("--workers", 8)
    parser.number("--pause", 2.0, "seconds between faults")
    parser.number("--seed", 0, zero=True)


def run(harness: Harness) -> None:
    """Run it, and check every job's effect."""
    options, cluster, began = harness.options, harness.enter(Kvorum(harness.folder)), time.monotonic()
    outputs = [harness.folder / f"worker{number}.out" for number in range(options.workers)]
    program = [sys.executable, "-c", f"from {__name__} import work; work({cluster.url!r})"]
    workers = [Process(program, [], output) for output in outputs]
    try:
        for worker in workers:
            worker.start()
        with kvorum.connect(cluster.url) as db:
            queue = open_queue(db)
            faults = soak(cluster, workers, partial(produce, queue, options.jobs), queue.stats, FAULTS, options)
            effects = {number: count for (_, number), count in db.items("effect")}
            stats, again = queue.stats(), db.get("again", 0)
        ended = ended_by_themselves(workers)
    finally:
        stop_all(workers)
    refused = sum(output.read_text().count("a commit was refused: ") for output in outputs)
    print(f"{options.jobs:,} jobs, {options.workers} workers, {time.monotonic() - began:.0f} s; {dict(faults)}")
    print(f"done in a later attempt: {again}; finishes refused: {refused}; {stats}")
    harness.verdicts += [
        at_most("jobs lost", sum(number not in effects for number in range(options.jobs)), 0),
        at_most("jobs done more than once", sum(count != 1 for count in effects.values()), 0),
        at_most("error of the count of finished jobs", abs(stats.done - options.jobs), 0),
        at_most("workers that ended by themselves", ended, 0),
        at_least("kinds of faults", len(faults), len(FAULTS)),
    ]
