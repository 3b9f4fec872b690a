"""
What the scan of a large store costs under writes, and whether it finds a flipped bit and a replica that differs.

Fills three nodes with values of 1 KB, and deletes one row from one stopped node. Then the nodes take a steady rate of
writes through a whole scan. At last a bit is flipped in a value that nobody reads, for the next scan to find.

The control is a second cluster with the same history, but without a scan. Windows of the same age are compared,
because sweeps, memtables and caches change a node's latency and memory during its first minutes.
"""

import random
import statistics
import time
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from bench.clusters import BenchError, Kvorum, Pair, settle
from bench.runner import Harness, Parser
from bench.verdicts import Verdict, at_most
from kvorum.statemachine.rows.layout import CURRENT_DEFAULT
from kvorum.storage.rocksdict_engine import RocksdictEngine

VALUE_BYTES: Final = 1000
KEYS_PER_COMMIT: Final = 500
PATIENCE_S: Final = 1800.0
P99_RATIO_MAX: Final = 1.5
EXTRA_MIB_MAX: Final = 50
FLIPPED_NODE, ALTERED_NODE = 1, 2


class Window(NamedTuple):
    """Some seconds of the load, and each node's memory at their end."""

    p99_ms: float
    resident_mib: list[float]


def cold_pair(number: int) -> Pair:
    """The value does not compress, so it can be found in a table file."""
    return b"cold/%012d" % number, random.Random(number).randbytes(VALUE_BYTES)


def delete_row(directory: Path, key: bytes) -> None:
    """Change the store of a stopped node in a way that leaves all checksums right."""
    (store,) = directory.glob("state*")
    with closing(RocksdictEngine.open(store)) as engine:
        batch = engine.batch()
        batch.delete(CURRENT_DEFAULT + key)
        engine.write(batch)


def flip_bit(directory: Path, value: bytes) -> None:
    """Flip one bit of a value in each table that holds it."""
    piece, flipped = value[400:432], 0
    for table in directory.glob("state*/*.sst"):
        with table.open("r+b") as file:
            if (offset := file.read().find(piece)) >= 0:
                file.seek(offset)
                flipped += file.write(bytes([piece[0] ^ 1]))
    if not flipped:
        raise BenchError(f"no table in {directory} holds the value")


@contextmanager
def filled_cluster(folder: Path, keys: int, interval_s: int) -> Iterator[Kvorum]:
    """Three nodes that have just restarted, of which one lacks a row."""
    folder.mkdir()
    with Kvorum(folder, "[scan]\ninterval_seconds = 0\n") as cluster:
        cluster.fill(range(keys), cold_pair, KEYS_PER_COMMIT)
        settle([cluster])
    delete_row(cluster.data_directory(ALTERED_NODE), cold_pair(keys // 2)[0])
    with Kvorum(folder, f"[scan]\ninterval_seconds = {interval_s}\n[cluster]\nrebuild_damaged = false\n") as cluster:
        cluster.wait(lambda: all(node.ready() for node in cluster.nodes), "ready nodes")
        yield cluster


def write(harness: Harness, cluster: Kvorum) -> Generator[tuple[Window, dict]]:
    """Each window of the load, and the scan's status at the window's end."""
    options = harness.options
    windows = harness.generator.windows(
        cluster, [cluster.leader], "--work", "put", "--connections", "16", "--value-bytes", "256", "--random-values",
        "--space", "100000", "--rate", str(options.rate), seconds=PATIENCE_S, window=options.window,
    )  # fmt: skip
    with closing(windows):
        for figures in windows:
            yield Window(figures["p99_ms"], cluster.resident_mib()), cluster.nodes[0].status().get("scan", {})


def write_through_a_scan(harness: Harness, cluster: Kvorum) -> tuple[list[Window], list[Window], float]:
    """The windows before the first scan and during it, and the scan's seconds, rounded up to the end of a window."""
    before, during = [], []
    with closing(write(harness, cluster)) as windows:
        for window, scan in windows:
            has_begun = scan["incomplete"] or scan["last_complete"]
            (during if has_begun else before).append(window)
            if not before:
                raise BenchError("the scan began before the first window had ended; raise --before")
            if scan["last_complete"]:
                return before, during, time.time() - scan["last_complete"]["time_ms"] / 1000
    raise BenchError(f"no scan was complete within {PATIENCE_S:.0f} s")


def judge_costs(harness: Harness, control: list[Window], during: list[Window], seconds: float) -> None:
    """Compare the median of the windows' p99, and the nodes' peaks of memory."""
    p99_control, p99_during = (statistics.median(window.p99_ms for window in side) for side in (control, during))
    extra_mib = max(peak - usual for peak, usual in zip(peaks_mib(during), peaks_mib(control), strict=True))
    print(f"the scan took {seconds:.0f} s; p99 {p99_during:.2f} ms with it, and {p99_control:.2f} ms without")
    harness.figures |= {"scan_s": seconds, "control": control, "during": during}
    harness.verdicts.append(at_most("p99 with the scan / without", p99_during / p99_control, P99_RATIO_MAX))
    harness.verdicts.append(at_most("MiB more memory of a node", extra_mib, EXTRA_MIB_MAX))


def peaks_mib(windows: list[Window]) -> list[float]:
    """Each node's most memory. The peaks are sorted, because another node may lead in the control."""
    by_node = zip(*(window.resident_mib for window in windows), strict=True)
    return sorted(map(max, by_node))


def judge_findings(harness: Harness, cluster: Kvorum, keys: int) -> None:
    """The first scan must have named the altered replica, and a later one must find a flipped bit."""
    groups = cluster.nodes[0].status()["scan"]["differing_groups"]
    harness.verdicts.append(Verdict("the replica that differs is named", groups[1:] == [[ALTERED_NODE]], str(groups)))

    flip_bit(cluster.data_directory(FLIPPED_NODE), cold_pair(keys // 4)[1])
    damage = cluster.wait(lambda: cluster.nodes[FLIPPED_NODE].status().get("damage"), "report of damage", PATIENCE_S)
    marked = [number for number, node in enumerate(cluster.nodes) if "damage" in node.status()]
    harness.verdicts.append(Verdict("the flipped bit is found on its node", marked == [FLIPPED_NODE], damage["cause"]))


def add_options(parser: Parser) -> None:
    """The sizes."""
    parser.number("--gb", 1.0, "of values")
    parser.number("--rate", 500, "writes a second")
    parser.number("--before", 30, "seconds from the nodes' start to the first scan")
    parser.number("--window", 5.0, "seconds")


def run(harness: Harness) -> None:
    """Measure the cluster that scans, and then the control."""
    keys = int(harness.options.gb * 1e9 / VALUE_BYTES)
    with filled_cluster(harness.folder / "scan", keys, harness.options.before) as cluster:
        before, during, seconds = write_through_a_scan(harness, cluster)
        judge_findings(harness, cluster, keys)
    with filled_cluster(harness.folder / "control", keys, 0) as cluster, closing(write(harness, cluster)) as windows:
        control = [window for window, _ in islice(windows, len(before), len(before) + len(during))]
    judge_costs(harness, control, during, seconds)
