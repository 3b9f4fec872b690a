"""The sizes of a node's files. On a small volume the files are small too, so that each compaction fits the headroom."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from kvorum.config.settings import Settings
from kvorum.space.merges import MEBIBYTE
from kvorum.space.plan import HEADROOM_BYTES_MAX

if TYPE_CHECKING:
    from kvorum.space.usage import Disk, Disks, Limits

SMALL_VOLUME_BYTES: Final = 8 * HEADROOM_BYTES_MAX
"""With less capacity, the store's files shrink in proportion."""
SCALE_MIN: Final = 1 / 256

SEGMENT_PARTS: Final = 32
RETAINED_PARTS: Final = 8
"""A segment of the log, and all that the log keeps, take at most one part in so many of the capacity."""

FIRST_SEGMENT_PARTS: Final = 4
"""A start needs a new segment, also on a volume that is nearly full. It takes one part in so many of what is free."""

SEGMENT_BYTES_MIN: Final = MEBIBYTE // 4
EMBEDDED_SEGMENT_BYTES: Final = 8 * MEBIBYTE
"""A file of the log is made in its full size, and a small program should not need 64 MiB."""


class Sizes(NamedTuple):
    """The sizes of a node's write buffer and files, which hold until the process ends."""

    write_buffer_size_mb: float
    segment_bytes: int
    retain_bytes: int
    file_scale: float = 1.0
    replay_bytes: int = 0
    """These two go into the first `plan.Plan`."""


class Found(Protocol):
    """What a start finds on the disks. Only a small disk makes it worth the time to count files."""

    def disks(self) -> Disks:
        """The disks as they are now."""
        ...

    def own_bytes_on(self, disk: Disk) -> int:
        """The size of the node's files on one of them."""
        ...

    def log_bytes(self) -> int:
        """The size of the log's files."""
        ...


def sizes(settings: Settings, limits: Limits, found: Found, *, embedded: bool = False) -> Sizes:
    """The sizes for this start. An operator's own values stay; the defaults shrink on a small volume."""
    buffer_mb: float = settings.rocksdb.write_buffer_size_mb
    segment_bytes, retain_bytes, default = settings.wal.segment_bytes, settings.wal.retain_bytes, Settings()
    if not limits.keeps_headroom:
        return Sizes(buffer_mb, segment_bytes, retain_bytes)
    disks = found.disks()
    # This process opens the next store with the same sizes.
    store_capacity = min(_capacity(disk, found) for disk in {disks.store, disks.next_store})
    scale = min(1.0, max(SCALE_MIN, store_capacity / SMALL_VOLUME_BYTES))
    if buffer_mb == default.rocksdb.write_buffer_size_mb:
        buffer_mb *= scale
    log_capacity = _capacity(disks.log, found)
    if segment_bytes == default.wal.segment_bytes:
        usual_bytes = EMBEDDED_SEGMENT_BYTES if embedded else segment_bytes
        fitting_bytes = min(log_capacity // SEGMENT_PARTS, disks.log.free_bytes // FIRST_SEGMENT_PARTS)
        segment_bytes = max(SEGMENT_BYTES_MIN, min(usual_bytes, fitting_bytes))
    if retain_bytes == default.wal.retain_bytes:
        retain_bytes = min(retain_bytes, log_capacity // RETAINED_PARTS)
    replay_bytes = found.log_bytes() if _is_small(disks.store) else 0
    return Sizes(buffer_mb, segment_bytes, retain_bytes, scale, replay_bytes)


def _is_small(disk: Disk) -> bool:
    return disk.free_bytes < SMALL_VOLUME_BYTES


def _capacity(disk: Disk, found: Found) -> int:
    return disk.free_bytes + (found.own_bytes_on(disk) if _is_small(disk) else 0)
