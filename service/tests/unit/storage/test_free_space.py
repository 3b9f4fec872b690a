"""What is measured of a node's disks."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from kvorum.storage.free_space import DiskGauge

if TYPE_CHECKING:
    from pathlib import Path

MIB = 1024 * 1024


class Volume:
    """A file system of a given size; its free space counts what the superuser alone may use separately."""

    def __init__(self, total: int) -> None:
        self.total, self.free = total, total
        self.asked: list[Path] = []

    def statvfs(self, path: Path) -> SimpleNamespace:
        self.asked.append(path)
        return SimpleNamespace(
            f_frsize=4096, f_blocks=self.total // 4096, f_bavail=self.free // 4096, f_bfree=self.total // 4096
        )


def test_directory_that_is_not_made_yet_is_measured_at_its_nearest_parent(tmp_path: Path) -> None:
    """Only what the node's user may take counts as free."""
    volume = Volume(10_000 * MIB)
    volume.free = 7 * MIB

    disk = DiskGauge(tmp_path / "not" / "made" / "yet", volume.statvfs).disks().store

    assert (disk.free_bytes, disk.total_bytes) == (7 * MIB, 10_000 * MIB)
    assert set(volume.asked) == {tmp_path}


@pytest.mark.parametrize(
    ("inodes", "free_inodes", "free_mebibytes", "is_cause"),
    [(200, 0, 900, True), (200, 3, 900, True), (200, 100, 900, False), (0, 0, 900, False), (200, 0, 0, False)],
    ids=["none", "too few for a store", "enough", "not counted, as on btrfs", "made from bytes, as on ZFS"],
)
def test_inodes_are_named_only_if_they_are_the_cause(tmp_path, inodes, free_inodes, free_mebibytes, is_cause) -> None:
    """The log's disk counts too."""
    (tmp_path / "log").mkdir()

    def statvfs(path):
        left = free_inodes if path.name == "log" else inodes
        return SimpleNamespace(f_frsize=MIB, f_bavail=free_mebibytes, f_files=inodes, f_favail=left)

    assert DiskGauge(tmp_path, statvfs).lacks_inodes() == is_cause
