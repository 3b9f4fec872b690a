"""What the node of ``memory:`` has in the place of files. It has no peers and no HTTP port, and never starts again."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from kvorum.space.sizes import Sizes
from kvorum.space.usage import Disk, Disks, Limits
from kvorum.space.watch import SpaceWatch
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.storage.memory_engine import InMemoryEngine
from kvorum.storage.memory_log import MemoryLog

if TYPE_CHECKING:
    from collections.abc import Callable

    from structlog.typing import FilteringBoundLogger

    from kvorum.config.settings import Settings

CAPACITY_BYTES: Final = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2
"""The store is full at half of the machine's memory."""

LOG_BYTES: Final = 8 * 1024 * 1024
"""Nobody replays this log. A smaller one would be cut so often that writes would pay for it."""


class _Unwritten:
    """Stands for the data directory and the damage mark."""

    incarnation = 1
    cluster_id: bytes | None = None
    doubted = False
    engine = store = "memory"

    def set_cluster_id(self, cluster_id: bytes | None) -> None:
        self.cluster_id = cluster_id

    def _nothing(self, *_: object) -> None:
        pass

    set_removed = set_doubted = read_mark = write_mark = close = _nothing


class _NoPeerNotes:
    def read(self) -> tuple[()]:
        return ()

    def write(self, _notes: object) -> None:
        pass

    async def close(self) -> None:
        pass


class _Store:
    """Stands for `StagedStores`, and is its own `space.watch.Gauge`."""

    def __init__(self) -> None:
        self.engine = InMemoryEngine()
        self.close = self.engine.close

    def disks(self) -> Disks:
        return Disks.one(Disk(max(0, CAPACITY_BYTES - self.engine.row_bytes()), CAPACITY_BYTES, path="memory:"))

    def lacks_inodes(self) -> bool:
        return False


class NoFiles:
    """As much of `files.NodeFiles` as such a node uses."""

    def __init__(
        self, settings: Settings, logger: FilteringBoundLogger, run_on_loop: Callable[[Callable[[], None]], object]
    ) -> None:
        self.directory = self.marks = _Unwritten()
        self.peer_notes = _NoPeerNotes()
        self.stores = _Store()
        self.executor = KvStoreExecutor(self.stores.engine)
        self.log = MemoryLog(run_on_loop)
        self.sizes = Sizes(write_buffer_size_mb=0, segment_bytes=0, retain_bytes=LOG_BYTES)
        self.space = SpaceWatch(Limits.of(settings, embedded=True), self.sizes, self.stores, logger)

    def check(self) -> None:
        """There is no directory to lose."""
