"""What the real `Rebuilder` of a simulated process knows of its node's files."""

from __future__ import annotations

import asyncio
from math import inf
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.damage import DamagedDataError, Fault, Finding
from kvorum.core.errors import StorageFailedError
from kvorum.storage.layout import LOG
from kvorum_sim.steps import Step

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from structlog.typing import FilteringBoundLogger

    from kvorum.cluster.cluster import Cluster
    from kvorum.consensus.consensus import Consensus
    from kvorum.integrity.damage import Damage
    from kvorum_sim.disk import SimulatedLog
    from kvorum_sim.memory_staging import MemoryStaging
    from kvorum_sim.node_disk import Disk

FILE_S: Final = 0.01
"""How long it takes to check the log, or to write the date."""


class Process(Protocol):
    """What a rebuild and its judge need of a `process.Process`."""

    disk: Disk
    log: SimulatedLog
    staging: MemoryStaging
    damage: Damage
    consensus: Consensus
    cluster: Cluster
    logger: FilteringBoundLogger

    def wall_ms(self) -> int:
        """The wall clock of its machine."""
        ...

    def violated(self, what: str) -> None:
        """End the run."""
        ...


class SimulatedSite:
    """Implements `rebuild.rebuilder.Site`. Tests set ``free_bytes`` and ``is_log_corrupt``."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self.last_rebuild_ms = process.disk.last_rebuild_ms
        self.free_bytes = inf
        self.is_log_corrupt = False

    def findings(self) -> Sequence[Finding]:
        """Those of the real `Damage`."""
        return self._process.damage.findings

    def next_store_may_take_bytes(self) -> float:
        """A fault that fills the log's disk or the store's leaves no room."""
        is_full = self._process.disk.log.files.full or self._process.staging.engine.full
        planned_bytes = self._process.consensus.standing.space.plan.next_store_may_take_bytes
        return 0 if is_full else min(self.free_bytes, planned_bytes)

    async def check_log(self, on_step: Callable[[], None]) -> None:
        """Fails during an outage of the log, too."""
        process, volume = self._process, self._process.disk.volume
        await process.staging.barrier.cross(Step.CHECK)
        await asyncio.sleep(FILE_S)
        if volume.outage.log or self.is_log_corrupt:
            fault = Fault.READ if volume.outage.log else Fault.CHECKSUM
            file = f"{LOG}/{process.log.segments()[0].path.name}"
            volume.failures.append((fault, file))
            raise DamagedDataError(Finding(f"{file} fails its check", fault, file))
        on_step()

    async def record_rebuild(self, time_ms: int) -> None:
        """The date outlives the process."""
        disk = self._process.disk
        await self._process.staging.barrier.cross(Step.RECORD)
        await asyncio.sleep(FILE_S)
        if disk.log.files.full:
            msg = "the disk was told to be full"
            raise StorageFailedError(msg)
        self.last_rebuild_ms = disk.last_rebuild_ms = time_ms

    def announce(self, reason: str, text: str, /) -> None:
        """Add the Event to the trace."""
        self._process.logger.info(reason, text=text)
