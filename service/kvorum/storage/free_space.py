"""Measures the free space of the data volume, and whether it is enough to take writes."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from kvorum.storage.layout import FIRST_STORE, LOG

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

SMALL_VOLUME_PARTS: Final = 20
"""The reserve is at most one part in this many of the volume."""

HYSTERESIS: Final = 2
"""This many reserves must be free before there is enough space again: a node should not switch back and forth."""

AMPLE_BYTES: Final = 128 * 1024 * 1024
AMPLE_PARTS: Final = 10
"""With this much free space (one part in this many of a small volume), nothing should still be waiting for space."""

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
            volume = statvfs(_nearest(each))
            counts_inodes = volume.f_files > 0  # btrfs and many network file systems report 0 of 0
            has_bytes = volume.f_bavail * volume.f_frsize >= BYTES_MIN
            if counts_inodes and has_bytes and 0 <= volume.f_favail < INODES_MIN:
                return each
    return None


def _nearest(path: Path) -> Path:
    """The path, or the first of its parents that exists."""
    while not path.exists() and path != path.parent:
        path = path.parent
    return path


class FreeSpace:
    """The volume of one directory, as of the latest `look`."""

    def __init__(
        self, path: Path, reserve_bytes: int, statvfs: Callable[[Path], os.statvfs_result] = os.statvfs
    ) -> None:
        """
        Nothing is measured yet.

        Args:
            path: A directory, which need not exist yet.
            reserve_bytes: Space that must stay free; less on a small volume, see `SMALL_VOLUME_PARTS`.
            statvfs: The system call; replaced in tests.
        """
        self._path = path
        self.reserve_bytes = reserve_bytes
        self._statvfs = statvfs
        self.free_bytes = 0
        self.total_bytes = 0
        self.kept_bytes = 0
        """The reserve on this volume."""
        self.enough = True
        """False once the reserve is used up, until twice the reserve is free."""
        self.ample = True

    def lacks_inodes(self) -> bool:
        """Whether inodes are what is missing now, and not the bytes of the reserve."""
        return self.enough and lacks_inodes(self._path, self._statvfs)

    def look(self) -> bool:
        """Measure the free space; returns `enough`."""
        volume = self._statvfs(_nearest(self._path))
        self.total_bytes = total = volume.f_blocks * volume.f_frsize
        self.free_bytes = free = volume.f_bavail * volume.f_frsize
        self.kept_bytes = reserve = min(self.reserve_bytes, total // SMALL_VOLUME_PARTS)
        self.enough = free >= (reserve if self.enough else HYSTERESIS * reserve)
        self.ample = self.enough and free >= min(AMPLE_BYTES, total // AMPLE_PARTS)
        return self.enough
