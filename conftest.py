"""What holds for every folder of tests."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

MEMORY = Path("/dev/shm")  # noqa: S108 - pytest makes a folder of its own there
MEMORY_BYTES_MIN = 8 * 2**30


def pytest_configure() -> None:
    """
    Keep the files of tests in memory if there is room: a disk would spend most of the run on their syncs.

    No test of a real file system cuts the power, so none can tell. TMPDIR or --basetemp choose another place.
    """
    if "TMPDIR" in os.environ or not os.access(MEMORY, os.W_OK) or os.statvfs(MEMORY).f_flag & os.ST_NOEXEC:
        return
    if shutil.disk_usage(MEMORY).free >= MEMORY_BYTES_MIN:
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(MEMORY))
