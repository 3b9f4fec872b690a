"""How large a node's files are on a small volume."""

from types import SimpleNamespace

import pytest

from kvorum.config.settings import Database, Settings, Wal
from kvorum.space.sizes import sizes
from kvorum.space.usage import Disk, Disks, Limits
from kvorum.storage.disk_gauge import DiskGauge

MIB = 1 << 20


def sizes_on(path, free_mib, *, embedded=False, **sections):
    settings, volume = Settings(**sections), SimpleNamespace(f_frsize=MIB, f_bavail=free_mib, f_blocks=200_000)
    gauge = DiskGauge(path, lambda: "state", lambda _: volume)
    return sizes(settings, Limits.of(settings, embedded=embedded), gauge, embedded=embedded)


@pytest.mark.parametrize(
    ("free", "options", "expected"),
    [
        (100_000, {}, (64, 64, 256)),
        (100_000, {"embedded": True}, (64, 8, 256)),
        (256, {}, (2, 8, 32)),
        (256, {"wal": Wal(segment_bytes=16 * MIB, retain_bytes=100 * MIB)}, (2, 16, 100)),
        (256, {"database": Database(reserve_bytes=0)}, (64, 64, 256)),
    ],
)
def test_default_sizes_shrink_on_a_small_volume(tmp_path, free, options, expected):
    """Write buffer, segment and retained log, in MiB."""
    made = sizes_on(tmp_path, free, **options)
    assert (made.write_buffer_size_mb, made.segment_bytes / MIB, made.retain_bytes / MIB) == expected


def test_own_files_count_as_capacity_and_the_first_segment_fits(tmp_path):
    """A restart on a full volume has the store's usual sizes."""
    with (tmp_path / "table").open("wb") as file:
        file.truncate(252 * MIB)
    made = sizes_on(tmp_path, 4)
    assert (made.write_buffer_size_mb, made.segment_bytes) == (2, MIB)


def test_store_on_a_mount_point_has_the_sizes_of_the_disk_where_a_rebuild_puts_it():
    """The node does not start again in between."""
    small, large = Disk(256 * MIB, 256 * MIB, 1), Disk(100_000 * MIB, 100_000 * MIB, 2)
    found = SimpleNamespace(disks=lambda: Disks(small, small, large, small), own_bytes_on=lambda _: 0, log_bytes=int)
    assert sizes(Settings(), Limits.of(Settings()), found).write_buffer_size_mb == 2
