"""What a load costs the nodes, window by window, and what a command of kvorum costs."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.clusters import BenchError, Cluster
from bench.verdicts import MIB

Window = dict[str, Any]
"""The load's figures and those of `sampled`. Sizes are lists, with an item for each node."""

MB: Final = 1e6
_SECTOR_BYTES: Final = 512
_COLUMNS: Final = {
    "rate_per_s": "per s", "p50_ms": "p50 ms", "p99_ms": "p99 ms", "max_ms": "max ms", "cpu_percent": "CPU %",
    "written_mb_s": "disk MB/s", "store_mib": "store MiB", "log_mib": "log MiB", "memory_mib": "memory MiB",
}  # fmt: skip
HEAD: Final = f"{'':13}" + "".join(f"{title:>11}" for title in _COLUMNS.values())


def written_bytes() -> int:
    """What the machine's disks have taken. A process's own count would be too high for pages that it rewrites."""
    rows = map(str.split, Path("/proc/diskstats").read_text(encoding="utf-8").splitlines())
    # Partitions and mapped or loop devices have no `device`; their writes are counted on the disk below them.
    return _SECTOR_BYTES * sum(int(row[9]) for row in rows if Path("/sys/block", row[2], "device").exists())


def sampled(cluster: Cluster, load: Iterable[Mapping[str, float]]) -> Iterator[Window]:
    """Add to each window of a load the CPU time and the disk writes of an average node, and the sizes at its end."""

    def counters() -> tuple[float, float, int]:
        return time.monotonic(), sum(cluster.cpu_seconds()), written_bytes()

    before, nodes = counters(), len(cluster.nodes)
    for figures in load:
        now = counters()
        seconds, cpu_s, written = (later - earlier for earlier, later in zip(before, now, strict=True))
        before, sizes = now, cluster.disk_bytes()
        yield {
            **figures,
            "cpu_percent": 100 * cpu_s / nodes / seconds,
            "cpu_us_per_request": cpu_s * 1e6 / max(1, figures["requests"]),
            "written_mb_s": written / MB / nodes / seconds,
            "store_mib": [store / MIB for _, store in sizes],
            "log_mib": [log / MIB for log, _ in sizes],
            "memory_mib": cluster.resident_mib(),
        }


def after(windows: Sequence[Window], seconds: float) -> Sequence[Window]:
    """The windows that begin so long after the first, or later."""
    return [window for number, window in enumerate(windows) if number * window["seconds"] >= seconds]


def line(title: str, window: Window) -> str:
    """A row below `HEAD`, with the sizes of the largest node."""
    cells = (window[name] for name in _COLUMNS)
    return f"{title:13}" + "".join(
        f"{max(cell):11,.0f}" if isinstance(cell, list) else f"{cell:11,.2f}" for cell in cells
    )


def take_peak_mib(cluster: Cluster) -> float:
    """The most resident memory that a running node has had since its start, or since the last call."""
    peaks = []
    for node in (node for node in cluster.nodes if node.running):
        status = Path(f"/proc/{node.pid}/status").read_text(encoding="utf-8")
        peaks.append(int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024)
        Path(f"/proc/{node.pid}/clear_refs").write_text("5", encoding="utf-8")
    return max(peaks)


class Cost(NamedTuple):
    """Of one run of a command."""

    seconds: float
    cpu_seconds: float
    peak_mib: float

    def __str__(self) -> str:
        return f"{self.seconds:.1f} s, {self.cpu_seconds:.1f} s of CPU, {self.peak_mib:.0f} MiB"


def command_cost(arguments: Sequence[object], variables: Mapping[str, str] | None = None) -> Cost:
    """Run `kvorum` with these arguments."""
    command, began = [sys.executable, "-m", "kvorum", *map(str, arguments)], time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, env={**os.environ, **(variables or {})}) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise BenchError(f"{' '.join(command)} failed")
    return Cost(time.monotonic() - began, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
