"""What is measured of a node's disks."""

from __future__ import annotations

import errno
import os
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest

from kvorum.storage.disk_gauge import DiskGauge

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


def gauge_of(path, statvfs):
    return DiskGauge(path, lambda: "state", statvfs)


def test_last_figures_stand_while_a_disk_does_not_answer(tmp_path):
    """The reads that fail meanwhile decide what becomes of the node."""
    answers = [Volume(MIB).statvfs(tmp_path)]

    def statvfs(_path):
        if not answers:
            raise OSError(errno.EIO, "Input/output error")
        return answers.pop()

    gauge = gauge_of(tmp_path, statvfs)
    assert [gauge.disks().store.free_bytes for _ in range(2)] == [MIB, MIB]


def test_only_kvorums_files_count_behind_a_link(tmp_path):
    """The root of a disk will do as a target, so it may hold anything."""
    data, target = tmp_path / "data", tmp_path / "target"
    data.mkdir(), target.mkdir()
    (data / "state").symlink_to(target)
    for file, size in ((data / "kvorum.json", 1), (target / "000007.sst", 20), (target / "film.mp4", 300)):
        file.write_bytes(bytes(size))

    gauge = gauge_of(data, os.statvfs)
    assert gauge.own_bytes_on(gauge.disks().store) == 21


def test_directory_that_is_not_made_yet_is_measured_at_its_nearest_parent(tmp_path: Path) -> None:
    """Only what the node's user may take counts as free."""
    volume = Volume(10_000 * MIB)
    volume.free = 7 * MIB

    disk = gauge_of(tmp_path / "not" / "made" / "yet", volume.statvfs).disks().store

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

    assert gauge_of(tmp_path, statvfs).lacks_inodes() == is_cause
