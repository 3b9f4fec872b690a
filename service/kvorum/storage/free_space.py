"""Tells a disk without inodes from one without bytes: both report "no space left"."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from kvorum.storage.layout import FIRST_STORE, LOG

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

INODES_MIN: Final = 16
"""Opening a store makes several files, and a failed attempt gives some of them back."""
BYTES_MIN: Final = 1024 * 1024
"""XFS and ZFS make inodes from free space. With less than this, what they lack is bytes."""
NO_INODES: Final = "the disk has no inodes left (see df -i); delete files that are not kvorum's, or enlarge the volume"


def lacks_inodes(path: Path, statvfs: Callable[[Path], os.statvfs_result] = os.statvfs) -> bool:
    """Whether inodes explain a "no space left" in a directory, or in its log or store."""
    return place_without_inodes(path, statvfs) is not None


def place_without_inodes(path: Path, statvfs: Callable[[Path], os.statvfs_result] = os.statvfs) -> Path | None:
    """The directory, its log or its store, whichever lacks inodes. The three may be on different disks."""
    for each in (path, path / LOG, *path.glob(f"{FIRST_STORE}*")):
        with contextlib.suppress(OSError):
            volume = statvfs(nearest(each))
            counts_inodes = volume.f_files > 0  # btrfs and many network file systems report 0 of 0
            has_bytes = volume.f_bavail * volume.f_frsize >= BYTES_MIN
            if counts_inodes and has_bytes and 0 <= volume.f_favail < INODES_MIN:
                return each
    return None


def nearest(path: Path) -> Path:
    """The path, or the first of its parents that exists."""
    while not path.exists() and path != path.parent:
        path = path.parent
    return path
