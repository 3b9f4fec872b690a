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
        self, path: Path, store_name: Callable[[], str], statvfs: Callable[[Path], os.statvfs_result] = os.statvfs
    ) -> None:
        """
        Nothing is measured yet.

        Args:
            path: The data directory, which need not exist yet.
            store_name: Returns the name of the present store.
            statvfs: The system call; replaced in tests.
        """
        self._path = path
        self._log = path / LOG
        self._store_name = store_name
        self._located_for = ""
        self._devices: list[int] = []
        """In the order of `Disks`."""
        self._places: dict[int, Path] = {}
        """One directory on each of those devices."""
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
        if (store := self._store_name()) != self._located_for:
            self._locate(self._path / store)
            self._located_for = store
        measured: dict[int, Disk] = {}
        for device, place in self._places.items():
            volume = self._statvfs(place)
            free_bytes, total_bytes = volume.f_bavail * volume.f_frsize, volume.f_blocks * volume.f_frsize
            measured[device] = Disk(free_bytes, total_bytes, device, str(place))
        return Disks(*map(measured.__getitem__, self._devices))

    def _locate(self, store: Path) -> None:
        """Find the disk of each part. Only a new store changes that."""
        # The store that follows a mount point goes to the data directory's disk.
        parts = [nearest(part) for part in (self._path, self._log, store, store if store.is_symlink() else self._path)]
        self._devices = [part.stat().st_dev for part in parts]
        self._places = {}
        for device, part in zip(self._devices, parts, strict=True):
            self._places.setdefault(device, part)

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
    """Return the size of a file or directory. Behind a link or a mount point, only kvorum's own files count."""
    if not entry.is_dir():
        return entry.stat().st_size
    files = own_files(entry) if is_elsewhere(entry) else filter(Path.is_file, entry.rglob("*"))
    return sum(file.stat().st_size for file in files)
