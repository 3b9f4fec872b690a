"""Carries out ``kvorum reclaim``: a sweep, a compaction, and the wait until the replaced tables are gone."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, cast

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.statemachine.rows.layout import SWEEP_KEY

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.consensus.consensus import Consensus
    from kvorum.integrity.hashing import StateHasher
    from kvorum.statemachine.executor import KvStoreExecutor
    from kvorum.storage.engines import Engine
    from kvorum.storage.staging import StagedStores

COMPACTION_POLL_S: Final = 0.02
READERS_POLL_S: Final = 0.5
"""Each of these looks lists all tables."""


class Reclaimer:
    """RocksDB keeps a replaced table, with its deleted values, until the last view from before is dropped."""

    def __init__(
        self, consensus: Consensus, executor: KvStoreExecutor, hasher: StateHasher, stores: StagedStores
    ) -> None:
        self._consensus = consensus
        self._executor = executor
        self._hasher = hasher
        self._stores = stores

    def _engine(self) -> Engine:
        return cast("Engine", self._stores.engine)

    async def reclaim(self, timeout_s: float, *, while_advancing: bool) -> dict[str, int] | Refusal:
        """Begin, and wait for the end. With ``while_advancing``, each advance starts the timeout again."""
        consensus = self._consensus
        before = consensus.upkeep.files().bytes
        position, since = None, consensus.clock()
        for pause_s in self._pauses():
            if consensus.standing.damage.may_be_in_table:
                return Refusal(ErrorCode.UNAVAILABLE, "the data of this node is damaged; kvorum status says what to do")
            if while_advancing and (reached := self._position()) != position:
                position, since = reached, consensus.clock()
            if consensus.clock() - since >= timeout_s:
                failure = "advanced" if while_advancing else "ended"
                state = f"waits for {obstacle}" if (obstacle := self.waits_for()) else "goes on by itself"
                text = f"the compaction has not {failure} within {timeout_s:g} s; it {state}"
                return Refusal(ErrorCode.TIMEOUT, text)
            await asyncio.sleep(pause_s)
        return {"bytes_before": before, "bytes": consensus.upkeep.files().bytes}

    def waits_for(self) -> str | None:
        """What holds a running reclaim up, in words; None while it works."""
        upkeep = self._consensus.upkeep
        if not self._consensus.standing.has_space:
            return "free space on the disk"
        if upkeep.is_reclaiming and not upkeep.files().lacks_space:
            return None
        if self._stores.has_other_store:
            return "a rebuild or a snapshot to end, and for the last reader of the store that it replaces"
        if not self._engine().statistics().held_bytes:
            return "free space on the disk" if upkeep.is_reclaiming else None
        snapshots = self._consensus.snapshots
        long_readers = {
            "a backup": snapshots.is_saving,
            "a snapshot for a member": snapshots.receivers,
            "kvorum verify": self._hasher.is_busy,
        }
        readers = " and ".join(name for name, is_reading in long_readers.items() if is_reading)
        return f"{readers or 'the scan or a range read'} to release the replaced tables"

    def _pauses(self) -> Iterator[float]:
        """Yields seconds to wait, until all is done. A store that arrives meanwhile may hold deleted values too."""
        reclaimed = None
        while reclaimed is not self._engine():
            reclaimed = self._engine()
            yield from self._pauses_of_one_store()
            while self._stores.has_other_store:
                yield READERS_POLL_S

    def _pauses_of_one_store(self) -> Iterator[float]:
        """Tables that later compactions replace don't count."""
        self._consensus.reclaim()
        while self._consensus.upkeep.is_reclaiming:
            yield COMPACTION_POLL_S
        replaced = _tables_not_in_use(self._engine())
        while replaced:
            yield READERS_POLL_S
            replaced &= _tables_not_in_use(self._engine())

    def _position(self) -> tuple[object, ...]:
        """Changes whenever the present step advances."""
        sweeper, files = self._executor.sweeper, self._consensus.upkeep.files()
        if sweeper.active:
            return "sweep", sweeper.removed_total, sweeper.swept_to, self._engine().get(SWEEP_KEY)
        if files.compacting:
            return "compaction", files.bytes, self._engine().statistics().compacted_bytes
        snapshots = self._consensus.snapshots
        return "readers", snapshots.sent_bytes_total, snapshots.received_bytes_total, self._hasher.slices_total


def _tables_not_in_use(engine: Engine) -> set[int]:
    """The numbers of the tables on the disk that were replaced, or are still being written."""
    on_disk = {int(file.stem) for file in engine.path.glob("*.sst") if file.stem.isdecimal()}
    return on_disk - engine.table_sizes().keys()
