"""What figures depend on: the hardware, the commit, and the CPU time that other programs take. Linux only."""

import contextlib
import ctypes
import os
import platform
import re
import statistics
import subprocess
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[2]
BEFORE_S: Final = 1.0
INTERVAL_S: Final = 10.0
FOREIGN_CORES_MAX: Final = {"before": 0.2, "during": 0.15, "worst": 0.5}
"""Before the run, on average during it, and in its worst interval."""
_KERNEL_THREAD: Final = 0x00200000
_SET_CHILD_SUBREAPER: Final = 36


def describe(folder: Path) -> dict[str, Any]:
    """The hardware, with the time of a small synchronous write in the data folder."""
    syncs = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        for _ in range(50):
            file.write(bytes(4096))
            began = time.perf_counter()
            os.fdatasync(file)
            syncs.append(time.perf_counter() - began)
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    return {
        "cpu": model[1] if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        "memory_gib": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30,
        "fsync_ms": statistics.median(syncs) * 1000,
        "python": platform.python_version(),
    }


def commit() -> str:
    """The commit of this checkout, with "-dirty" if files were changed."""
    said = subprocess.getoutput(f"git -C '{ROOT}' describe --always --dirty --exclude '*' 2>/dev/null")
    return said or "unknown"


def adopt_orphans() -> None:
    """Keep a process among this one's descendants after its parent has ended, so that its CPU time is not foreign."""
    ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1)


def foreign_cpu_seconds(proc: Path = Path("/proc")) -> float:
    """
    A counter of the machine's CPU time, less that of this process and its descendants.

    The kernel's threads and interrupts are not foreign: they carry the benchmark's packets and writes.
    """
    while True:
        # A process that ends during the scan takes its time to its parent, which may have been read already.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            stats = {int(path.name): (path / "stat").read_bytes() for path in proc.iterdir() if path.name.isdigit()}
            break
    ticks, own, children = {}, [os.getpid()], defaultdict(list)
    for pid, stat in stats.items():
        fields = stat.rpartition(b")")[2].split()
        if int(fields[6]) & _KERNEL_THREAD:
            own.append(pid)
        else:
            children[int(fields[1])].append(pid)
        ticks[pid] = sum(map(int, fields[11:15]))  # with the children that it has waited for
    total = sum(map(int, (proc / "stat").read_bytes().split()[1:4]))  # user, nice, system
    while own:
        total -= ticks[pid := own.pop()]
        own += children[pid]
    return total / os.sysconf("SC_CLK_TCK")


def descendants(pid: int) -> list[int]:
    """The processes below one, generation by generation."""
    children, found = defaultdict(list), [pid]
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            children[int(stat.read_bytes().rpartition(b")")[2].split()[1])].append(int(stat.parent.name))
    for each in found:
        found += children[each]
    return found[1:]


def cpu_seconds(pid: int) -> float:
    """The CPU time of a process since its start."""
    # The number is what clock_getcpuclockid gives; /proc counts in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def proportional_mib(pid: int) -> float:
    """A process's memory, with its share of the pages that it has in common with others (PSS)."""
    return int(re.search(r"^Pss: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.MULTILINE)[1]) / 1024


def _sample() -> tuple[float, float]:
    return time.monotonic(), foreign_cpu_seconds()


def _cores(first: tuple[float, float], last: tuple[float, float]) -> float:
    # The counters move in steps of 10 ms, which say nothing about a shorter time than BEFORE_S.
    return max(0.0, last[1] - first[1]) / max(last[0] - first[0], BEFORE_S)


@contextlib.contextmanager
def foreign_load() -> Iterator[dict[str, float]]:
    """The cores that other programs use: "before" at once, "during" and "worst" when the block has ended."""
    first = _sample()
    time.sleep(BEFORE_S)
    samples, ended = [_sample()], threading.Event()
    load = {"before": _cores(first, samples[0])}

    def watch() -> None:
        while not ended.wait(INTERVAL_S):
            samples.append(_sample())

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        yield load
    finally:
        ended.set()
        watcher.join()
        samples.append(_sample())
        load["during"] = _cores(samples[0], samples[-1])
        load["worst"] = max(_cores(*pair) for pair in pairwise(samples))


def is_busy(load: dict[str, float]) -> bool:
    """Whether other programs took so much that the figures must not be published."""
    return any(cores > FOREIGN_CORES_MAX[when] for when, cores in load.items())
