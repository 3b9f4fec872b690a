"""The size that RocksDB's files would have, for a store in memory. The real formulas say whether a compaction fits."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from kvorum.core.ports import EngineFiles
from kvorum.space import merges
from kvorum.storage.rocksdb import FLUSHED_FILES_MAX, MEBIBYTE
from kvorum.storage.rocksdb_compactor import KEPT_SHARE_MIN, STRETCH_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.storage.rocksdb import EngineTuning

BYTES_PER_S: Final = 50 * MEBIBYTE
"""What a compaction writes, unless a test slows it down."""


class Site(Protocol):
    """The process that has the store open."""

    tuning: EngineTuning

    def now(self) -> float:
        """Seconds, which go on in the next process."""
        ...

    def free_bytes(self) -> int:
        """Of the store's disk."""
        ...


class _Compaction(NamedTuple):
    """Its output lies on the disk beside its input until it ends."""

    ends_at: float
    written_bytes: int
    freed_bytes: int
    merged_bytes: int
    passed_bytes: int
    """How far it takes a rewrite; 0 for a merge."""


@dataclass(slots=True)
class Tables:
    """A flush adds its bytes. Only a rewrite takes dead rows away, one stretch after the other."""

    site: Site
    live_bytes: int = 0
    unmerged_bytes: int = 0
    unflushed_bytes: int = 0
    bytes_per_s: float = BYTES_PER_S
    _rewritten_at: float = 0.0
    _unpassed_bytes: int = 0
    """What the present rewrite has still to read."""
    _dead_bytes: int = 0
    """The part of that which the rewrite will drop."""
    _kept_share: float = 1.0
    _lacks_space: bool = False
    _running: _Compaction | None = None

    @property
    def disk_bytes(self) -> int:
        """With the output of a compaction that is under way."""
        return self.live_bytes + (self._running.written_bytes if self._running else 0)

    @property
    def is_buffer_full(self) -> bool:
        """Whether RocksDB would flush by itself."""
        return self.unflushed_bytes >= self.site.tuning.write_buffer_size_mb * MEBIBYTE

    def flushed(self, size: int) -> None:
        """So many of the written bytes have reached a file."""
        self.unflushed_bytes -= size
        self.live_bytes += size
        self.unmerged_bytes += size

    def crashed(self, kept_bytes: int) -> Tables:
        """What the next process finds, if so much more was flushed. A rewrite goes on with its present stretch."""
        found = replace(self, _running=None, unflushed_bytes=kept_bytes)
        found.flushed(kept_bytes)
        return found

    def rewrite(self, kept_share: float, alive_bytes: int) -> None:
        """Begin anew at the first key. All rows must be flushed."""
        self._running, self._kept_share = None, max(KEPT_SHARE_MIN, kept_share)
        self._unpassed_bytes, self._dead_bytes = self.live_bytes, max(0, self.live_bytes - alive_bytes)

    def files(self) -> EngineFiles:
        """As `core.ports.StorageEngine.files`."""
        return EngineFiles(
            bytes=self.live_bytes,
            rested_s=0.0 if self._unpassed_bytes else self.site.now() - self._rewritten_at,
            compacting=self._unpassed_bytes > 0 and not self._lacks_space,
            lacks_space=self._lacks_space,
            unmerged_bytes=self.unmerged_bytes,
            unflushed_bytes=self.unflushed_bytes,
            is_writing=self._running is not None,
        )

    def tend(self, alive_bytes: Callable[[], int]) -> None:
        """End the compaction whose time has come, and begin the next one if that fits."""
        self.merge()
        if self._running is None and self._unpassed_bytes:
            self._begin_stretch(self._output_max(), alive_bytes)

    def merge(self) -> None:
        """RocksDB begins a merge that is due right after a flush. It waits for no look at the disks."""
        if self._running is not None and self.site.now() >= self._running.ends_at:
            self._finish(self._running)
        if self._running is None and not self._unpassed_bytes:
            self._begin_merge(self._output_max())

    def _output_max(self) -> float:
        return merges.output_max(self.site.free_bytes(), self.site.tuning.space_plan().replay_bytes)

    def _begin_merge(self, output_max: float) -> None:
        size = self.unmerged_bytes
        is_due = size >= FLUSHED_FILES_MAX * self.site.tuning.write_buffer_size_mb * MEBIBYTE
        if is_due and merges.merge_fits(output_max, unmerged_bytes=size, unflushed_bytes=self.unflushed_bytes):
            self._begin(size, freed_bytes=0, passed_bytes=0)

    def _begin_stretch(self, output_max: float, alive_bytes: Callable[[], int]) -> None:
        tuning = self.site.tuning
        needed = merges.stretch_needs(
            store_bytes=self.live_bytes,
            unmerged_bytes=self.unmerged_bytes,
            step_bytes=tuning.compaction_bytes,
            kept_share=self._kept_share,
        )
        self._lacks_space = output_max < needed and output_max < alive_bytes()
        if not self._lacks_space:
            passed = min(self._unpassed_bytes, int(STRETCH_BYTES * tuning.scale))
            freed = self._dead_bytes * passed // self._unpassed_bytes
            self._begin(passed - freed, freed_bytes=freed, passed_bytes=passed)

    def _begin(self, written_bytes: int, *, freed_bytes: int, passed_bytes: int) -> None:
        ends_at = self.site.now() + written_bytes / self.bytes_per_s
        self._running = _Compaction(ends_at, written_bytes, freed_bytes, self.unmerged_bytes, passed_bytes)

    def _finish(self, done: _Compaction) -> None:
        self._running = None
        self.live_bytes -= done.freed_bytes
        self.unmerged_bytes -= done.merged_bytes
        self._dead_bytes -= done.freed_bytes
        self._unpassed_bytes -= done.passed_bytes
        if done.passed_bytes and not self._unpassed_bytes:
            self._rewritten_at = self.site.now()
