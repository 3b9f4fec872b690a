"""
Keeps part of the data volume free, so that a volume that kvorum has filled can be emptied again.

Deletes and expiry are writes, and a compaction writes its new files before it deletes the old ones. All of them use
the headroom. On a small volume the files are small too, so that each such step fits (docs/design.md#full-disks).
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.config.settings import Settings
from kvorum.core.space import STORE_COPIES, Fullness
from kvorum.storage.layout import LOG
from kvorum.storage.rocksdb import MEBIBYTE, EngineTuning

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.core.ports import EngineFiles
    from kvorum.storage.free_space import FreeSpace

HEADROOM_SHARE: Final = 0.25
HEADROOM_BYTES_MAX: Final = 1024 * MEBIBYTE
"""Enough for the largest compaction of a store with the default sizes."""

RESERVES_MIN: Final = 4
"""Beside other files, a quarter of the capacity can be less than a node needs to return after it has withdrawn."""

SMALL_VOLUME_BYTES: Final = 8 * HEADROOM_BYTES_MAX
"""With less capacity, the store's files shrink in proportion."""
SCALE_MIN: Final = 1 / 256

SEGMENT_PARTS: Final = 32
RETAINED_PARTS: Final = 8
"""A segment of the log, and all that the log keeps, take at most one part in so many of the capacity."""

SEGMENT_BYTES_MIN: Final = MEBIBYTE // 4
EMBEDDED_SEGMENT_BYTES: Final = 8 * MEBIBYTE
"""A file of the log is made in its full size, and a small program should not need 64 MiB."""

COPIES: Final = 1 + STORE_COPIES
"""The bytes on the disk for each byte of a write: in the log, and in the store as the current value and as history."""

MERGE_MARGIN: Final = 1.25
"""So many times the size of the unmerged files stay free for their compaction."""

SLACK_PARTS: Final = 16
"""The last write may take one part in so many of the headroom. As much must come back before the next one is taken."""

RESERVE_SHARE: Final = 1 / 8
"""So much of the headroom may go to sessions and workers (`core.space.Reserve`)."""


class Sizes(NamedTuple):
    """The sizes of a node's files."""

    tuning: EngineTuning
    segment_bytes: int
    retain_bytes: int


class Headroom:
    """The headroom of one node. Its *capacity* is what its own files take, plus what is free."""

    def __init__(self, settings: Settings, space: FreeSpace, *, embedded: bool) -> None:
        self._settings = settings
        self._space = space
        self._embedded = embedded
        self._share = 1 - settings.quota.volume_share if settings.quota.volume_share else HEADROOM_SHARE
        self._capacity_bytes = 0
        self._kept_bytes = 0.0
        """How much must be free for the node to take writes."""
        self.on = embedded or settings.database.reserve_bytes > 0
        self.fullness = Fullness.ROOMY
        self.room_bytes = inf
        """By how much the node's files may grow until only the headroom is left."""
        self.write_bytes = inf
        """The bytes of writes that fit into that room for certain."""
        self.replay_bytes = 0
        """The size of the log at the start, until the store has caught up with it."""
        self.is_used_up = False
        """Whether less than half of the headroom is free, or too little for a merge."""
        self.reserve_bytes = RESERVE_SHARE * HEADROOM_BYTES_MAX
        """The largest reserve that this volume allows."""
        self.spare_bytes = inf
        """By how much the node's files may grow until the headroom is used up."""

    def sizes(self) -> Sizes:
        """The sizes for this start. An operator's own values stay; the defaults shrink on a small volume."""
        rocksdb, wal, default = self._settings.rocksdb, self._settings.wal, Settings()
        tuning = EngineTuning(
            write_buffer_size_mb=rocksdb.write_buffer_size_mb,
            max_write_buffer_number=rocksdb.max_write_buffer_number,
            block_cache_size_mb=rocksdb.block_cache_size_mb,
            headroom_bytes=lambda: self._kept_bytes,
        )
        segment_bytes, retain_bytes = wal.segment_bytes, wal.retain_bytes
        if not self.on:
            return Sizes(tuning, segment_bytes, retain_bytes)
        self._space.look()
        capacity = free = self._space.free_bytes
        if free < SMALL_VOLUME_BYTES:
            capacity += _bytes_in(self._settings.data_directory)
            self.replay_bytes = _bytes_in(self._settings.data_directory / LOG)
            tuning = replace(tuning, coming_bytes=lambda: self.replay_bytes)
        tuning = replace(tuning, scale=min(1.0, max(SCALE_MIN, capacity / SMALL_VOLUME_BYTES)))
        if rocksdb.write_buffer_size_mb == default.rocksdb.write_buffer_size_mb:
            tuning = replace(tuning, write_buffer_size_mb=rocksdb.write_buffer_size_mb * tuning.scale)
        if segment_bytes == default.wal.segment_bytes:
            usual = EMBEDDED_SEGMENT_BYTES if self._embedded else segment_bytes
            # A start needs a new segment, also on a volume that is nearly full.
            segment_bytes = max(SEGMENT_BYTES_MIN, min(usual, capacity // SEGMENT_PARTS, free // 4))
        if retain_bytes == default.wal.retain_bytes:
            retain_bytes = min(retain_bytes, capacity // RETAINED_PARTS)
        return Sizes(tuning, segment_bytes, retain_bytes)

    def look(self, store: EngineFiles, log_bytes: int, uncommitted_bytes: int) -> None:
        """Update the figures from the latest measurement of the free space."""
        free, used = self._space.free_bytes, store.bytes + log_bytes
        # Unfinished files are neither free nor part of the store.
        self._capacity_bytes = max(free + used, self._capacity_bytes if store.is_writing else 0)
        headroom = min(self._capacity_bytes * self._share, HEADROOM_BYTES_MAX)
        if not self._settings.quota.volume_share:
            headroom = max(headroom, RESERVES_MIN * self._space.kept_bytes)
        left = self._capacity_bytes - used - store.unflushed_bytes - COPIES * uncommitted_bytes
        # The unmerged files outgrow the headroom if compactions fall behind, or if they come from a larger volume.
        merge = MERGE_MARGIN * (store.unmerged_bytes + store.unflushed_bytes + STORE_COPIES * uncommitted_bytes)
        self.room_bytes = room = left - max(headroom, merge)
        self._kept_bytes = max(headroom, merge) + store.unflushed_bytes
        slack = headroom / SLACK_PARTS
        if room <= (slack if self.fullness == Fullness.FULL else 0):
            self.fullness, self.write_bytes = Fullness.FULL, 0
        else:
            self.fullness = Fullness.NEARLY_FULL if room < headroom else Fullness.ROOMY
            self.write_bytes = min(room / COPIES + slack, (left - merge) / (COPIES + MERGE_MARGIN * STORE_COPIES))
        self.is_used_up = free < max(headroom / 2, merge)
        self.reserve_bytes = RESERVE_SHARE * headroom
        self.spare_bytes = left - max(headroom / 2, merge)


def _bytes_in(directory: Path) -> int:
    total = 0
    for folder, _, files in os.walk(directory):
        for name in files:
            with contextlib.suppress(OSError):
                total += os.lstat(f"{folder}/{name}").st_size
    return total
