"""Measures the disks of a data directory. The package `space` decides what follows."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.space.usage import Disk, Disks
from kvorum.storage.free_space import lacks_inodes, nearest
from kvorum.storage.layout import LOG
from kvorum.storage.places import is_elsewhere, own_files

if TYPE_CHECKING:
    from collections.abc import Callable


class DiskGauge:
    """`space.watch.Gauge` for a data directory, whose log and store may lie on other disks."""

    def __init__(
        self, path: Path, store: Callable[[], Path], statvfs: Callable[[Path], os.statvfs_result] = os.statvfs
    ) -> None:
        """
        Nothing is measured yet.

        Args:
            path: The data directory, which need not exist yet.
            store: Returns the directory of the present store.
            statvfs: The system call; replaced in tests.
        """
        self._path = path
        self._log = path / LOG
        self._store = store
        self._statvfs = statvfs
        self._last: Disks | None = None

    def disks(self) -> Disks:
        """The disks as they are now. While a disk does not answer, the last figures stand."""
        try:
            self._last = self._measure()
        except OSError:
            if self._last is None:
                raise
        return self._last

    def _measure(self) -> Disks:
        measured: dict[int, Disk] = {}

        def disk_of(place: Path) -> Disk:
            place = nearest(place)
            device = place.stat().st_dev
            if device not in measured:
                volume = self._statvfs(place)
                measured[device] = Disk(
                    volume.f_bavail * volume.f_frsize, volume.f_blocks * volume.f_frsize, device, str(place)
                )
            return measured[device]

        store = self._store()
        own_disk, store_disk = disk_of(self._path), disk_of(store)
        # The store that follows a mount point goes to the data directory's disk.
        next_disk = store_disk if store_disk == own_disk or store.is_symlink() else own_disk
        return Disks(directory=own_disk, log=disk_of(self._log), store=store_disk, next_store=next_disk)

    def lacks_inodes(self) -> bool:
        """Whether a disk has free bytes, but takes no more files."""
        return lacks_inodes(self._path, self._statvfs)

    def own_bytes_on(self, disk: Disk) -> int:
        """The size of the node's files on one disk."""
        total = 0
        for entry in self._path.glob("*"):
            with contextlib.suppress(OSError):
                total += _bytes_of(entry) if entry.stat().st_dev == disk.device else 0
        return total

    def log_bytes(self) -> int:
        """The size of the log's files."""
        return _bytes_of(self._log) if self._log.exists() else 0


def _bytes_of(entry: Path) -> int:
    """Of a file or a directory. The target of a link, and a mount point, may hold other files than kvorum's."""
    if not entry.is_dir():
        return entry.stat().st_size
    files = own_files(entry) if is_elsewhere(entry) else filter(Path.is_file, entry.rglob("*"))
    return sum(file.stat().st_size for file in files)
