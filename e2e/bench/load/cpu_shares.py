"""Give a process a fixed share of one core, with the CPU quota of a cgroup of version 1 or 2."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from bench.clusters import BenchError

QUOTA_US_MIN: Final = 1000
"""The kernel refuses a smaller quota."""

ROOTS: Final = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/cpu"))
"""Where Linux mounts version 2, and the CPU controller of version 1."""


def _has_quotas(parent: Path) -> bool:
    enabled = parent / "cgroup.subtree_control"
    return "cpu" in enabled.read_text().split() if enabled.exists() else (parent / "cpu.cfs_quota_us").exists()


def find_parent(given: Path | None) -> Path:
    """The cgroup below which the groups are made."""
    candidates = [given] if given else ROOTS
    for parent in candidates:
        if _has_quotas(parent) and os.access(parent, os.W_OK):
            return parent
    raise BenchError(
        f"cannot make a cgroup with a CPU quota in {' or '.join(map(str, candidates))}. Run as root and outside a "
        "container, or give --cgroup a cgroup that you may write and whose cgroup.subtree_control has cpu"
    )


def set_quota(group: Path, share: float, period_us: int) -> None:
    """Let the group's processes together run for a share of each period."""
    quota_us = round(share * period_us)
    if quota_us < QUOTA_US_MIN:
        raise BenchError(f"a share of {share:g} of {period_us} µs is less than the kernel's least quota of 1 ms")
    if (group / "cpu.max").exists():
        (group / "cpu.max").write_text(f"{quota_us} {period_us}")
    else:
        (group / "cpu.cfs_period_us").write_text(str(period_us))
        (group / "cpu.cfs_quota_us").write_text(str(quota_us))


@contextlib.contextmanager
def limited_group(parent: Path, name: str, share: float, period_us: int) -> Iterator[Path]:
    """A new cgroup; gives the file into which to write a process id. That process must end within the block."""
    group = parent / f"kvorum-bench-{os.getpid()}-{name}"
    group.mkdir()
    try:
        set_quota(group, share, period_us)
        yield group / "cgroup.procs"
    finally:
        group.rmdir()
