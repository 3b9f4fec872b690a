"""The scenarios of `steady` with large values: `sizes` compares rates, and `mixed` watches the nodes' memory."""

import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from bench import guards, sampling
from bench.clusters import BenchError, Cluster, Etcd, Kvorum
from bench.load.against import unpack
from bench.runner import Harness, Parser, alternate
from bench.verdicts import at_most

Figures = dict[str, float]

PROGRAMS: Final = 8
LIVE_BYTES: Final = 200_000_000
RETENTION_S: Final = 10
REST_S: Final = RETENTION_S + 2
"""Before the reads: both stores still remove old versions after the writes."""
READ_SHARE: Final = 0.4
"""Of the time of the writes."""
LOOK_S: Final = 1.0
REQUEST_MIB: Final = 768
"""The chart's memory request."""

MIXED_SIZES: Final = [round(100 * 40_000 ** (step / 39)) for step in range(40)]
"""From 100 bytes to 4 MB, each by the same factor larger than the one before."""
MIXED_KEYS: Final = 400
GROWTH_MAX: Final = 1.1
"""Of the largest node's memory, from the middle third of the run to the last one."""


class Programs:
    """Processes with a blocking client each."""

    def __init__(self, cluster: Cluster, processes: list[subprocess.Popen[str]], keys: int) -> None:
        self._cluster, self._processes, self._keys = cluster, processes, keys

    def fill(self, sizes: list[int]) -> None:
        """Write each key once."""
        self._order([{"call": "write", "sizes": sizes, "range": (n, self._keys, PROGRAMS)} for n in range(PROGRAMS)])

    def repeat(self, call: str, sizes: list[int], seconds: float) -> Figures:
        """Call with random keys. The CPU time is that of all nodes, and the bytes are an average node's."""
        cluster = self._cluster
        began, cpu_s, written = time.monotonic(), sum(cluster.cpu_seconds()), _written_bytes(cluster)
        with ThreadPoolExecutor(1) as thread:
            moving = thread.submit(self._order, [{"call": call, "sizes": sizes, "seconds": seconds}] * PROGRAMS)
            stores = [_store_bytes(cluster)]
            while not wait([moving], LOOK_S).done:
                stores.append(_store_bytes(cluster))
        moved = moving.result()
        return {
            "mb_s": moved / 1e6 / (time.monotonic() - began),
            "cpu_ms_mb": 1e9 * (sum(cluster.cpu_seconds()) - cpu_s) / moved,
            "disk_share": (_written_bytes(cluster) - written) / moved,
            "store_mb": statistics.fmean(stores) / 1e6,
        }

    def _order(self, orders: list[dict[str, object]]) -> int:
        for process, order in zip(self._processes, orders, strict=True):
            print(json.dumps(order), file=process.stdin, flush=True)
        answers = [process.stdout.readline() for process in self._processes]
        if not all(answers):
            raise BenchError(f"a program on {self._cluster.name} has ended")
        return sum(map(int, answers))


def _store_bytes(cluster: Cluster) -> float:
    return statistics.fmean(store for _, store in cluster.disk_bytes())


def _written_bytes(cluster: Cluster) -> float:
    texts = (Path(f"/proc/{node.pid}/io").read_text(encoding="ascii") for node in cluster.nodes)
    return statistics.fmean(int(text.partition("\nwrite_bytes:")[2].split()[0]) for text in texts)


@contextmanager
def _in_use(cluster: Cluster, keys: int) -> Iterator[Programs]:
    """Start a fresh cluster and its programs, and delete it afterwards. An earlier release has its own client."""
    os.sync()
    with cluster, ExitStack() as stack:
        target = ["kvorum", cluster.url] if isinstance(cluster, Kvorum) else ["etcd", cluster.leader]
        command = [sys.executable, "-P", Path(__file__).with_name("sizes_program.py"), *target, str(keys)]
        environment = os.environ | cluster.nodes[0].environment
        start = partial(subprocess.Popen, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        yield Programs(cluster, [stack.enter_context(start(env=environment)) for _ in range(PROGRAMS)], keys)
    shutil.rmtree(cluster.folder)


def _kvorum(harness: Harness, name: str = "kvorum", path: str | None = None) -> Kvorum:
    cluster = Kvorum(harness.folder, f"[mvcc]\nretention_seconds = {RETENTION_S}\n", name=name)
    for node in cluster.nodes if path else ():
        node.environment["PYTHONPATH"] = path
    return cluster


def _stores(harness: Harness) -> dict[str, Callable[[], Cluster]]:
    options, stores = harness.options, {"kvorum": partial(_kvorum, harness)}
    if options.against:
        (folder := harness.folder / "release").mkdir()
        stores[options.against] = partial(_kvorum, harness, "earlier", unpack(options.against, folder))
    flags = [f"--auto-compaction-retention={RETENTION_S}s", "--quota-backend-bytes=8000000000"]
    for binary in filter(None, (options.etcd, options.other_etcd)):
        make = partial(Etcd, harness.folder, binary, flags=flags)
        stores[make().version().replace(" Version:", "")] = make
    return stores


def _take_turn(name: str, make: Callable[[], Cluster], size: int, seconds: float) -> dict[str, Figures]:
    cluster = make()
    with _in_use(cluster, LIVE_BYTES // size) as programs:
        programs.fill([size])
        programs.repeat("write", [size], RETENTION_S)
        run = {"write": programs.repeat("write", [size], seconds)}
        time.sleep(REST_S)
        run["read"] = programs.repeat("read", [size], READ_SHARE * seconds)
        run["read"]["peak_mib"] = sampling.take_peak_mib(cluster)
    words = (f"{call} {figure} {value:.3g}" for call, figures in run.items() for figure, value in figures.items())
    print(f"{size:,} bytes, {name}: {', '.join(words)}", flush=True)
    return run


def sizes(harness: Harness) -> None:
    """Overwrite and read values of each size, on each store in turn."""
    options, stores = harness.options, _stores(harness)
    for size in options.sizes:
        turns = {name: partial(_take_turn, name, make, size, options.seconds) for name, make in stores.items()}
        runs = harness.figures[f"{size} bytes"] = alternate(turns, options.rounds)
        ours = runs["kvorum"]
        peak_mib = max(run["read"]["peak_mib"] for run in ours)
        harness.verdicts.append(at_most(f"{size:,} bytes: peak MiB of a node", peak_mib, REQUEST_MIB))
        for name in list(runs)[1:]:
            for call in ("write", "read"):
                title = f"{size:,} bytes: {call} MB/s, kvorum / {name}"
                ratio = harness.ratio(title, *([run[call]["mb_s"] for run in side] for side in (ours, runs[name])))
                if name.startswith("etcd") and (guard := guards.SIZE_RATES.get((call, size))):
                    harness.verdicts.append(guard.judge(title, ratio))


def mixed(harness: Harness) -> None:
    """Overwrite with values of all sizes for minutes, and then leave the nodes alone."""
    options, cluster, peaks = harness.options, _kvorum(harness), []
    with _in_use(cluster, MIXED_KEYS) as programs:
        for _ in range(3 * options.windows):
            rate = programs.repeat("write", MIXED_SIZES, options.window)["mb_s"]
            peaks.append(sampling.take_peak_mib(cluster))
            print(f"mixed: {rate:.1f} MB/s; the largest node had {peaks[-1]:.0f} MiB", flush=True)
        time.sleep(2 * REST_S)
        idle_mib = max(cluster.resident_mib())
    print(f"mixed: the largest node has {idle_mib:.0f} MiB when it is idle", flush=True)
    harness.figures["mixed"] = {"peaks_mib": peaks, "idle_mib": idle_mib}
    growth = max(peaks[2 * options.windows :]) / max(peaks[options.windows : 2 * options.windows])
    harness.verdicts.append(at_most("mixed: peak MiB of a node", max(peaks), REQUEST_MIB))
    harness.verdicts.append(at_most("mixed: memory in the last third / in the middle one", growth, GROWTH_MAX))


SCENARIOS: Final = {"sizes": sizes, "mixed": mixed}


def add_options(parser: Parser) -> None:
    """Those of `sizes`."""
    parser.numbers("--sizes", [32_000, 256_000, 1_000_000], "sizes: bytes of a value")
    parser.number("--seconds", 10.0, "sizes: of the writes that count")
    parser.add_argument("--against", metavar="COMMIT", help="sizes: an earlier kvorum that takes part too")
    parser.add_argument("--other-etcd", metavar="PATH", help="sizes: a second etcd that takes part too")
