"""
Celery's four pools on three nodes, with the default settings, while workers and nodes fail.

The pools go through each trial at the same time, each with its own workers. A task must begin once, unless its trial
says otherwise. The beginnings are counted at the end of the run, so that a late repetition counts too.
"""

import asyncio
import signal
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from celery.result import AsyncResult
from kombu.exceptions import OperationalError

import kvorum
from bench.celery.site import POOLS, WAIT_S, Site
from bench.clusters import Kvorum
from bench.runner import Harness, Parser
from bench.verdicts import Verdict, at_least, at_most
from kvorum_client.celery.inspection import CeleryQueue
from kvorum_client.celery.stored import DEATHS_MAX, LEASE_S

IGNORES_LOAD: Final = True
OUTAGE_S: Final = 35.0


@dataclass
class Trial:
    """One trial in one pool."""

    name: str
    site: Site
    cluster: Kvorum
    barrier: threading.Barrier
    verdicts: list[Verdict] = field(default_factory=list)
    allowed: dict[str, tuple[int, ...]] = field(default_factory=dict)
    """How often each task may begin."""
    results: list[tuple[AsyncResult, object]] = field(default_factory=list)
    """With the values that they must have."""

    def expect(self, name: str, runs: tuple[int, ...] = (1,)) -> str:
        """The name of a task in the record."""
        self.allowed[name := f"{self.name}.{name}"] = runs
        return name

    def send(self, name: str, runs: tuple[int, ...] = (1,), countdown: float | None = None, **how: object) -> str:
        """Send the task `work`; returns its name in the record."""
        name = self.expect(name, runs)
        self.results.append((self.site.work(name, **how).apply_async(countdown=countdown), name))
        return name

    def together(self, fault: Callable[[], object]) -> None:
        """Wait for the other pools, and let one of them do something to the cluster."""
        if self.barrier.wait() == 0:
            fault()
        self.barrier.wait()

    def collect(self) -> None:
        """Wait for all results."""
        found = [(result.get(WAIT_S, propagate=False), wanted) for result, wanted in self.results]
        if wrong := [pair for pair in found if pair[0] != pair[1]]:
            self.verdicts.append(Verdict("all results are right", False, f"{len(wrong)} are not, as {wrong[0]}"))
        self.results.clear()

    def carry_out(self) -> None:
        """An error fails the trial. The next one gets new workers."""
        try:
            TRIALS[self.name](self)
            self.collect()
            for worker in self.site.bury():
                self.verdicts.append(Verdict("no worker ends by itself", False, worker.tail()))
        except Exception:  # noqa: BLE001 - Celery raises whatever its broker does
            self.barrier.abort()
            self.verdicts.append(Verdict("the trial comes to its end", False, traceback.format_exc(limit=-4)))
            while self.site.workers:
                self.site.kill(self.site.workers[0])

    def judge(self) -> list[Verdict]:
        """All verdicts, with that on the record."""
        runs = {name: len(self.site.runs(name)) for name in self.allowed}
        wrong = Counter({name: count for name, count in runs.items() if count not in self.allowed[name]})
        seen = f"{len(runs)} began {sum(runs.values())} times" + (f"; wrong: {wrong.most_common(5)}" if wrong else "")
        verdicts = [Verdict("tasks begin as often as they may", not wrong, seen), *self.verdicts]
        return [each._replace(criterion=f"{self.name}, {self.site.pool}: {each.criterion}") for each in verdicts]


def warm(trial: Trial) -> None:
    """A warm shutdown that outlasts the lease repeats no task, and gives back what was prefetched."""
    (first,) = trial.site.staff(1)
    running = trial.send("running", gate="warm")
    for number in range(7):
        trial.send(f"behind{number}", gate="warm")
    trial.site.begun(running)
    first.terminate()
    trial.site.hire()
    time.sleep(LEASE_S + 4)
    trial.site.open("warm")
    status = first.wait(WAIT_S)
    trial.site.workers.remove(first)
    trial.verdicts.append(Verdict("the worker's exit status is 0", status == 0, str(status)))


def seconds_to_begin_again(site: Site, send: Callable[[], str]) -> float:
    """Kill a worker beside an idle one. ``send`` gives it a task that waits at the gate "killed"."""
    (first,) = site.staff(1)
    site.begun(name := send())
    site.staff(2)
    killed_at = site.kill(first)
    site.open("killed")
    return site.begun(name, 2).at - killed_at


def killed(trial: Trial) -> None:
    """The task of a killed worker begins again within the lease and 2 s."""
    seconds = seconds_to_begin_again(trial.site, lambda: trial.send("held", (2,), gate="killed"))
    trial.verdicts.append(at_most("seconds until the task begins again", seconds, LEASE_S + 2))


def frozen(trial: Trial) -> None:
    """A worker that is frozen beyond its lease may repeat tasks. It loses none, and works again afterwards."""
    site = trial.site
    (first,) = site.staff(1)
    for number in range(10):
        trial.send(f"countdown{number}", (1, 2), countdown=LEASE_S + 5)
    site.begun(held := trial.send("held", (2,), gate="frozen"))
    first.signal_all(signal.SIGSTOP)
    site.hire()
    time.sleep(2 * LEASE_S)
    site.begun(held, 2)
    first.signal_all(signal.SIGCONT)
    site.open("frozen")
    trial.collect()
    site.staff(1)
    trial.send("afterwards")


def long(trial: Trial) -> None:
    """Countdowns and a task that outlast two leases begin once, and the countdowns begin on time."""
    trial.site.staff(2)
    trial.send("task", seconds=(seconds := 2.5 * LEASE_S))
    due = [(time.monotonic() + seconds, trial.send(f"countdown{number}", countdown=seconds)) for number in range(50)]
    delays = [trial.site.begun(name).at - due_at for due_at, name in due]
    trial.verdicts.append(at_least("shortest delay of a countdown in seconds", min(delays), 0))
    trial.verdicts.append(at_most("longest delay of a countdown in seconds", max(delays), LEASE_S))


def gil(trial: Trial) -> None:
    """A task that holds the GIL beyond the lease begins once."""
    trial.site.staff(2)
    trial.send("hog", gil_s=int(1.5 * LEASE_S))


def strike_leaders(cluster: Kvorum) -> None:
    """Kill three leaders and freeze one."""
    for is_frozen in (False, False, True, False):
        time.sleep(2)
        leader = cluster.nodes[cluster.endpoints.index(cluster.leader)]
        if is_frozen:
            leader.pause()
            time.sleep(4)
            leader.resume()
        else:
            leader.kill()
            time.sleep(2)
            leader.start()
        cluster.wait(leader.ready, "former leader that is ready")


def leaders(trial: Trial) -> None:
    """Under load, killed and frozen leaders fail no call and repeat no task, and every chord is right."""
    site = trial.site
    site.staff(2)
    with ThreadPoolExecutor(1) as pool:
        faults = pool.submit(trial.together, lambda: strike_leaders(trial.cluster))
        while not faults.done():
            trial.send(str(number := len(trial.results)))
            if number % 20 == 0:
                parts = [trial.expect(f"{number}.{part}") for part in range(10)]
                trial.results.append((site.chord([*map(site.work, parts)], trial.expect(f"{number}.all")), parts))
            time.sleep(0.15)
        faults.result()
    trial.collect()
    times = sorted(run.at for name in trial.allowed for run in site.runs(name))
    trial.verdicts.append(at_most("longest pause in seconds", max(b - a for a, b in pairwise(times)), LEASE_S))


def outage(trial: Trial) -> None:
    """Without a quorum, tasks end, send their successors and become due. A caller gets Celery's usual error."""
    site, (*lost, _) = trial.site, trial.cluster.nodes
    site.staff(2)
    for number in range(10):
        trial.send(f"countdown{number}", countdown=10 + 4 * number)
    site.begun(trial.send("across", gate="quorum"))
    inside = trial.expect("inside")
    chain = site.work(inside, gate="outage") | site.app.signature("gather", (trial.expect("successor"),))
    trial.results.append((chain.apply_async(), inside))
    site.begun(inside)
    trial.together(lambda: [node.kill() for node in lost])
    began = time.monotonic()
    site.open("outage")
    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(lambda: seconds_to_refuse(site, trial.expect("refused", (0, 1))))
        time.sleep(began + OUTAGE_S - time.monotonic())
        trial.together(lambda: [node.start() for node in lost])
        trial.verdicts.append(at_most("seconds until delay() raises OperationalError", sending.result(), OUTAGE_S))
    time.sleep(LEASE_S + 5)
    site.open("quorum")


def seconds_to_refuse(site: Site, name: str) -> float:
    """Infinite if the task is taken."""
    began = time.monotonic()
    try:
        site.work(name).delay()
    except OperationalError:
        return time.monotonic() - began
    return float("inf")


async def set_aside(url: str, *, give_back: bool = False) -> int:
    """Count the messages that an operator finds there."""
    async with kvorum.connect_async(url) as db:
        queue = CeleryQueue(db, "celery")
        messages = await queue.dead(after=None, limit=100)
        for message in messages if give_back else ():
            await queue.retry(message.id)
    return len(messages)


def poison(trial: Trial) -> None:
    """A message that kills worker after worker is set aside, and runs when it is returned. Its neighbours run."""
    site, often = trial.site, tuple(range(1, DEATHS_MAX + 1))
    site.staff(1)
    for number in range(3):
        trial.send(f"countdown{number}", often, countdown=3 * LEASE_S)
    result = site.app.send_task("poison", (name := trial.expect("deadly", (DEATHS_MAX + 1,)), "antidote"))
    for number in range(3):
        trial.send(f"behind{number}", often, seconds=0.5)

    def is_set_aside() -> bool:
        for _ in site.bury():
            site.hire()
        return len(site.runs(name)) >= DEATHS_MAX and asyncio.run(set_aside(site.url)) > 0

    site.wait(is_set_aside, "message that is set aside", DEATHS_MAX * 2 * LEASE_S)
    site.open("antidote")
    trial.verdicts.append(at_most("messages set aside", asyncio.run(set_aside(site.url, give_back=True)), 1))
    trial.results.append((result, name))


TRIALS: Final = {each.__name__: each for each in (warm, killed, frozen, long, leaders, outage, gil, poison)}


def add_options(parser: Parser) -> None:
    """Which trials and pools."""
    parser.add_argument("--only", nargs="+", choices=TRIALS, default=[*TRIALS], help="default: all trials")
    parser.add_argument("--pools", nargs="+", choices=POOLS, default=POOLS, help="default: all")


def run(harness: Harness) -> None:
    """Carry out the trials, and judge the record."""
    cluster, trials = harness.enter(Kvorum(harness.folder)), []
    sites = [
        harness.enter(Site(f"{cluster.url}/{pool}", harness.folder / pool, pool)) for pool in harness.options.pools
    ]
    for name in harness.options.only:
        began, barrier = time.monotonic(), threading.Barrier(len(sites))
        trials += (latest := [Trial(name, site, cluster, barrier) for site in sites])
        with ThreadPoolExecutor(len(sites)) as pool:
            list(pool.map(Trial.carry_out, latest))
        failed = [verdict.line() for trial in latest for verdict in trial.judge() if not verdict.ok]
        print(f"{name} took {time.monotonic() - began:.0f} s", *failed, sep="\n", flush=True)
    time.sleep(LEASE_S + 2)  # a message that is wrongly left over would return
    harness.verdicts += [verdict for trial in trials for verdict in trial.judge()]
