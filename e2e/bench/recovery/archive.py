"""
What `kvorum archive` costs clients at the peak of writes, whether it keeps up, and how fast its archive is replayed.

Starts three fresh nodes that keep 30 s of history, and SeaweedFS. 64 connections overwrite 100,000 random values
without a pause. The archiver encrypts, and stores once in each window. It is frozen for one window, catches up in the
next, which does not count, and runs as usual in the third. Then the archive is restored: to its beginning, to a tenth
of it, and to its end.
"""

import os
import re
import shutil
import statistics
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyrage

from bench import guards
from bench.clusters import BenchError, Kvorum
from bench.machine import ROOT
from bench.runner import Harness, Parser
from bench.sampling import Cost, command_cost
from bench.verdicts import at_least, at_most
from kvorum.backup.archive import histories
from kvorum.backup.catalogue import Window
from kvorum.backup.places import locate
from kvorum.testing import Process

sys.path.insert(0, str(ROOT / "service"))
from tests.support.object_store import BUCKET, MISSING, WEED, Weed

PREFIX = f"s3://{BUCKET}/bench/"
BEHIND_S_MAX = 10
MEMORY_MIB_MAX = 200
LOG_PARTS = 10


def add_options(parser: Parser) -> None:
    """The lengths, and the load."""
    parser.number("--pairs", 25, "of windows with and without the archiver")
    parser.number("--window", 2, "seconds")
    parser.number("--warmup", 40, "seconds of load before the archiver starts")
    parser.number("--keys", 100_000)
    parser.number("--value-bytes", 256)


def paired(harness: Harness, cluster: Kvorum, archiver: Process, weed: Weed) -> dict[str, list[float]]:
    """Run the load. Figures of each window that counts; CPU time is that of the windows with the archiver."""
    options = harness.options
    load = ["--work", "put", "--connections", "64", "--space", str(options.keys), "--random-values"]
    load += ["--value-bytes", str(options.value_bytes)]
    harness.generator.run(cluster, [cluster.leader], *load, seconds=options.warmup)
    archiver.start()
    cluster.wait(lambda: cluster.nodes[0].status().get("archive", {}).get("window"), "first backup")
    found: dict[str, list[float]] = {name: [] for name in ("with", "without", "behind_s", "own_cpu_s", "nodes_cpu_s")}
    seconds, before = 3 * options.window * options.pairs, (0.0, 0.0)
    windows = harness.generator.windows(cluster, [cluster.leader], *load, seconds=seconds, window=options.window)
    archiver.pause()
    for number, window in enumerate(windows):
        cpu_s = archiver.cpu_seconds() + weed.cpu_seconds(), sum(cluster.cpu_seconds())
        if number % 3 == 0:
            archiver.resume()
            found["without"].append(window["rate_per_s"])
        elif number % 3 == 2:
            archiver.pause()
            found["with"].append(window["rate_per_s"])
            found["behind_s"].append(cluster.nodes[0].status()["archive"]["behind_ms"] / 1000)
            found["own_cpu_s"].append(cpu_s[0] - before[0])
            found["nodes_cpu_s"].append(cpu_s[1] - before[1])
        before = cpu_s
    archiver.resume()
    return found


def restore_cost(folder: Path, weed: Weed, version: int) -> Cost:
    """Of the whole command."""
    target = folder / f"restored-{version}"
    flags = ["--identity", folder / "key", "--db-path", target, "--at-version", version]
    cost = command_cost(["snapshot", "restore", PREFIX, *flags], weed.variables)
    print(f"restore to version {version}: {cost}", flush=True)
    shutil.rmtree(target)
    return cost


def replay_growth(folder: Path, weed: Weed, window: Window) -> float:
    """
    The CPU time of replaying the whole log, as a multiple of that for its first tenth.

    Two series of restores share one core, so a change of the machine's speed affects both alike. If the replay is
    linear, both series are the same amount of work.
    """
    core = min(os.sched_getaffinity(0))

    def cpu_seconds(*versions: int) -> list[float]:
        os.sched_setaffinity(0, [core])  # for this thread, and the commands that it starts
        return [restore_cost(folder, weed, version).cpu_seconds for version in versions]

    end_of_part = window.first + (window.last - window.first) // LOG_PARTS
    beginnings = [window.first] * (LOG_PARTS - 1)
    parts = [end_of_part] * LOG_PARTS
    with ThreadPoolExecutor() as threads:
        to_the_ends = threads.submit(cpu_seconds, *beginnings, window.last)
        to_the_part = threads.submit(cpu_seconds, *parts)
    *without_replay, whole = to_the_ends.result()
    none, part = statistics.mean(without_replay), statistics.mean(to_the_part.result())
    return (whole - none) / (part - none)


def archived(harness: Harness, weed: Weed) -> Window:
    """Make the archive, with its figures."""
    folder, identity = harness.folder, pyrage.x25519.Identity.generate()
    (folder / "key").write_text(str(identity))
    with Kvorum(folder, "[mvcc]\nretention_seconds = 30") as cluster:
        flags = ["--encrypt-to", str(identity.to_public()), "--every", f"{harness.options.window}s"]
        arguments = ["archive", PREFIX, "--endpoints", ",".join(cluster.endpoints), *flags]
        archiver = Process([sys.executable, "-m", "kvorum"], arguments, folder / "archiver.out")
        archiver.environment = weed.variables
        try:
            harness.figures |= paired(harness, cluster, archiver, weed)
            status = Path(f"/proc/{archiver.pid}/status").read_text(encoding="utf-8")
            harness.figures["peak_mib"] = int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024
            if archiver.stop():
                raise BenchError(f"the archiver failed:\n{archiver.tail()}")
        finally:
            archiver.kill()
    [history] = histories(locate(PREFIX, environment=weed.variables)[0])
    if len(history.backups) > 1:
        raise BenchError(f"a second backup was taken, for a gap or for too long a run:\n{archiver.tail()}")
    return history.windows[0]


def run(harness: Harness) -> None:
    """Run and judge."""
    if WEED is None:
        raise BenchError(MISSING)
    weed, figures = Weed(harness.folder / "weed"), harness.figures
    try:
        weed.serve()
        window = archived(harness, weed)
        figures["entries"] = entries = window.last - window.first
        versions = window.first, window.last
        figures["restore_s"] = none, whole = [restore_cost(harness.folder, weed, each).seconds for each in versions]
        figures["growth"] = replay_growth(harness.folder, weed, window)
    finally:
        weed.kill()
    peak, share = (
        sum(figures["without"]) / len(figures["without"]),
        sum(figures["own_cpu_s"]) / sum(figures["nodes_cpu_s"]),
    )
    print(f"{entries:,} entries; archiver and bucket took {share:.1%} of the nodes' CPU time")
    rate, replay = "writes a second, with / without the archiver", "entries a second, replay / peak"
    harness.verdicts += [
        guards.ARCHIVED_RATE.judge(rate, harness.ratio(rate, figures["with"], figures["without"])),
        at_most("most seconds behind", max(figures["behind_s"]), BEHIND_S_MAX),
        at_most("the archiver's peak MiB", figures["peak_mib"], MEMORY_MIB_MAX),
        at_least(replay, harness.ratio(replay, [entries / (whole - none)], [peak]), 1),
        guards.REPLAY_GROWTH.judge("growth of replay's CPU time at ten times the log", figures["growth"]),
    ]
