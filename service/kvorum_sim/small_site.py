"""Puts a simulated process on a small volume, with the real sizes, plan and watch."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from kvorum.app.room_settings import consensus_settings, engine_tuning
from kvorum.config.settings import Settings
from kvorum.space.sizes import sizes
from kvorum.space.usage import Disk, Disks, Limits
from kvorum.space.watch import SpaceWatch
from kvorum_sim.tables import Tables

if TYPE_CHECKING:
    from collections.abc import Callable

    from structlog.typing import FilteringBoundLogger

    from kvorum.consensus.base.settings import ConsensusSettings
    from kvorum.core.ids import NodeId
    from kvorum_sim.disk import LogDisk
    from kvorum_sim.memory_staging import MemoryStaging


@dataclass(frozen=True, slots=True)
class SmallVolume:
    """The disks of each node, and the operator's settings."""

    total_bytes: int
    settings: Settings = field(default_factory=Settings)
    log_disk_bytes: int = 0
    """If this is not 0, the log lies on a disk of its own."""
    first_node_bytes: int = 0
    """If this is not 0, the volume of node 0 has this size."""

    def of(self, node_id: NodeId) -> SmallVolume:
        """The disks of one node."""
        return replace(self, total_bytes=self.first_node_bytes) if self.first_node_bytes and node_id == 0 else self


class SmallSite:
    """Measures the files of one process, as `storage.disk_gauge.DiskGauge` does."""

    def __init__(
        self,
        volume: SmallVolume,
        log: LogDisk,
        staging: MemoryStaging,
        now: Callable[[], float],
        logger: FilteringBoundLogger,
    ) -> None:
        """Create it before the log opens, because it decides on the size of a segment."""
        self._volume, self._log, self._staging, self.now = volume, log, staging, now
        staging.engine.tables = replace(staging.engine.tables or Tables(self), site=self)
        limits = Limits.of(volume.settings)
        self._sizes = sizes(volume.settings, limits, self)
        self.watch = SpaceWatch(limits, self._sizes, self, logger)
        self.tuning = engine_tuning(volume.settings, self._sizes, self.watch)
        log.segment_bytes = self._sizes.segment_bytes

    def fitted(self, settings: ConsensusSettings) -> ConsensusSettings:
        """With the bounds of log and history that a real node would have."""
        real = consensus_settings(self._volume.settings, self._sizes.retain_bytes, embedded=False)
        return replace(settings, retain_bytes=real.retain_bytes, flush_bytes=real.flush_bytes, retention=real.retention)

    def disks(self) -> Disks:
        """No write fails here. The free space can fall below 0, and the history then fails."""
        volume, log_bytes = self._volume, self.log_bytes()
        store_bytes = sum(engine.tables.disk_bytes for engine in self._staging.engines if engine.tables)
        if not volume.log_disk_bytes:
            return Disks.one(Disk(volume.total_bytes - store_bytes - log_bytes, volume.total_bytes))
        log_disk = Disk(volume.log_disk_bytes - log_bytes, volume.log_disk_bytes, device=1)
        return Disks.one(Disk(volume.total_bytes - store_bytes, volume.total_bytes))._replace(log=log_disk)

    def free_bytes(self) -> int:
        """Of the store's disk."""
        return self.disks().store.free_bytes

    def own_bytes_on(self, disk: Disk) -> int:
        """There are no other files."""
        return disk.total_bytes - disk.free_bytes

    def log_bytes(self) -> int:
        """The size of the log's files."""
        return self._log.files.size_bytes

    def lacks_inodes(self) -> bool:
        """Never."""
        return False
