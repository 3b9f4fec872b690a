"""Reads one node's store and files for a scan, so slowly that clients hardly notice."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING, Final, Protocol, cast

from kvorum.core.errors import KvorumError
from kvorum.core.space import Fullness
from kvorum.statemachine.executor import EVERYTHING
from kvorum.statemachine.rows.layout import CHANGES, CURRENT
from kvorum.statemachine.upkeep.hashing import hash_state
from kvorum.storage.file_check import check_files
from kvorum_idl._clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from structlog.typing import FilteringBoundLogger

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.integrity.damage import Damage
    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.engines import Engine
    from kvorum.storage.free_space import FreeSpace
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.wal.segmented_log import SegmentedLog

SLICE_S: Final = 0.0005
"""How long the scan holds the event loop at a time."""

STEP_ROWS: Final = 4
"""Rows between two looks at the clock. They are few, because a row may have a megabyte."""

PAUSE_FACTOR: Final = 6
PAUSE_S_MAX: Final = 5.0
"""A pause is this many times as long as the work before it. So a slow disk or processor slows the scan down too."""


class Parts(Protocol):
    """What `Reader` needs of a node."""

    consensus: Consensus
    directory: DataDirectory
    stores: StagedStores
    log: SegmentedLog
    space: FreeSpace


class _GaveWayError(KvorumError):
    """The node cannot afford the scan any more."""


def _read_rows(view: View) -> Generator[tuple[Index, str] | None, None, None]:
    """Read the rows that the state hash may leave out, for the sake of their checksums. Then compute the hash."""
    first, last = EVERYTHING
    for begin, end in ((first, CURRENT), (CHANGES, last)):
        for _ in view.iterate(begin, end):
            yield None
    yield from hash_state(view, STEP_ROWS)


class Reader:
    """Does one reading at a time."""

    def __init__(self, node: Parts, damage: Damage, logger: FilteringBoundLogger) -> None:
        self._node = node
        self._damage = damage
        self._logger = logger
        self._task: asyncio.Task[None] | None = None
        self._store = node.directory.state_path
        """The store that the reading has begun with."""
        self._woke_at = 0.0

    @property
    def is_reading(self) -> bool:
        """Whether a reading is under way."""
        return self._task is not None and not self._task.done()

    def obstacle(self) -> str | None:
        """Why this node should not read now, if so."""
        node, standing = self._node, self._node.consensus.standing
        if standing.is_damaged:
            return "its data is damaged"
        # The view keeps the files that compactions replace meanwhile.
        if standing.fullness != Fullness.ROOMY or not node.space.ample:
            return "disk space is short"
        if standing.stops_soon or not standing.is_participating:
            return "it stops, or takes no part in the cluster"
        return None

    def begin(self, on_hash: Callable[[str], None]) -> None:
        """Read the state that is applied now. ``on_hash`` is called only if the store and all files are sound."""
        if obstacle := "it still reads for the last scan" if self.is_reading else self.obstacle():
            self._logger.info("this node leaves a scan out", reason=obstacle)
            return
        self._store = self._node.directory.state_path
        steps = _read_rows(cast("Engine", self._node.stores.engine).uncached_snapshot())
        self._task = asyncio.get_running_loop().create_task(self._read(steps, on_hash))

    async def ended(self) -> None:
        """Wait for the reading of a node that stops: the files must stay open until then."""
        if self._task is not None:
            await self._task

    async def _read(
        self, steps: Generator[tuple[Index, str] | None, None, None], on_hash: Callable[[str], None]
    ) -> None:
        began = self._woke_at = monotonic()
        try:
            with closing(steps):
                await self._check_files()  # first, so that the page cache holds what the disk has now
                state_hash = await self._hash(steps)
        except _GaveWayError as reason:
            self._logger.info("this node gives a scan up", reason=str(reason))
        except Exception as error:  # a scan ends no process
            if not self._damage.report_if_damage(error):
                self._logger.warning("the scan of this node has failed", exc_info=error)
        else:
            self._logger.info("this node has scanned its data", seconds=round(monotonic() - began, 1))
            on_hash(state_hash)

    async def _hash(self, steps: Generator[tuple[Index, str] | None, None, None]) -> str:
        while (found := next(steps)) is None:
            if monotonic() - self._woke_at >= SLICE_S:
                await self._pause()
        return found[1]

    async def _check_files(self) -> None:
        with closing(check_files(self._node.directory, self._node.stores, self._node.log)) as steps:
            while await asyncio.to_thread(next, steps, None) is not None:
                await self._pause()

    async def _pause(self) -> None:
        """All time since the last pause counts as work: the way to a thread and back costs more than a small read."""
        used_s = monotonic() - self._woke_at
        await asyncio.sleep(min(PAUSE_FACTOR * used_s, PAUSE_S_MAX))
        self._woke_at = monotonic()
        is_replaced = self._node.directory.state_path != self._store
        if obstacle := "a snapshot has replaced its store" if is_replaced else self.obstacle():
            raise _GaveWayError(obstacle)
