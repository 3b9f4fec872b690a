"""A staging area in memory, for the simulator and for tests."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvorum_sim.memory_engine import MemoryEngine
from kvorum_sim.steps import Barrier, Step
from kvorum_sim.tables import Tables
from kvorum_sim.volume import StoreFolder

if TYPE_CHECKING:
    from kvorum.core.ports import StorageEngine
    from kvorum.core.snapshot import Manifest


class MemoryStaging:
    """`core.ports.StagingArea` in memory; a new process finds ``engine`` and ``installed``."""

    def __init__(self, engine: MemoryEngine, installed: Manifest | None = None, *, delay_s: float = 0.002) -> None:
        """
        Begin with the present store.

        Args:
            engine: The present store.
            installed: As `DataDirectory.installed`.
            delay_s: How long each step on the disk takes.
        """
        self.engine = engine
        self.installed = installed
        self.delay_s = delay_s
        self.barrier = Barrier()
        self._staged: MemoryEngine | None = None

    @property
    def engines(self) -> list[MemoryEngine]:
        """The present store, and the one that is being built."""
        return [self.engine] if self._staged is None else [self.engine, self._staged]

    async def begin(self) -> StorageEngine:
        """An empty engine."""
        await self.barrier.cross(Step.BEGIN)
        await asyncio.sleep(self.delay_s)
        self._staged = MemoryEngine()
        self._staged.folder = StoreFolder(self.engine.folder.volume, self.engine.folder.number + 1)
        if self.engine.tables is not None:
            self._staged.tables = Tables(self.engine.tables.site)
        return self._staged

    async def seal(self) -> None:
        """Flush what is staged."""
        await self.barrier.cross(Step.SEAL)
        await asyncio.sleep(self.delay_s)
        assert self._staged is not None
        self._staged.flush()
        if self._staged.tables is not None:
            self._staged.tables.unmerged_bytes = 0  # the rows have come in order, so RocksDB only moves their files

    async def commit(self, manifest: Manifest | None) -> None:
        """Replace the store by the staged one, at some moment during the delay."""
        await self.barrier.cross(Step.COMMIT)
        await asyncio.sleep(self.delay_s / 2)
        assert self._staged is not None
        self.engine, self.installed, self._staged = self._staged, manifest, None
        await self.barrier.cross(Step.COMMITTED)
        await asyncio.sleep(self.delay_s / 2)

    async def settle(self) -> None:
        """Note that the log was reset too."""
        await self.barrier.cross(Step.SETTLE)
        await asyncio.sleep(self.delay_s)
        self.installed = None

    async def abandon(self) -> None:
        """Delete what is staged."""
        self._staged = None
