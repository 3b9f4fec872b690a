"""Hands committed entries to an archiver (``GET /log``; docs/internals/formats/archive.md)."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final
from zlib import crc32

from kvorum.consensus.requests.reads import confirm
from kvorum.core.errors import ErrorCode, Refusal, StorageFailedError

if TYPE_CHECKING:
    from kvorum.app.administration.last_backup import BackupRecord
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index
    from kvorum.storage.wal.segmented_log import SegmentedLog

ANSWER_BYTES: Final = 2 << 20
"""An answer ends with the entry that passes this size."""
STEP_BYTES: Final = 256 << 10
"""Read in one turn of the loop, in about 2 ms. Each read also parses some 64 KiB of the log in vain."""
CONFIRM_S: Final = 3.0


class LogFeed:
    """Reads the node's own log, so it keeps nothing for a reader."""

    def __init__(self, consensus: Consensus, log: SegmentedLog, record: BackupRecord) -> None:
        self._consensus, self._log, self._record = consensus, log, record

    async def after(self, after: Index | None) -> tuple[dict[str, object], bytes] | Refusal:
        """Where the cluster stands, and the first of the records above this index; none if they have left the log."""
        consensus, time_ms = self._consensus, self._consensus.wall_clocks.attested().earliest_ms
        if (refusal := await confirm(consensus.reads, consensus.clock, CONFIRM_S)) is not None:
            return refusal
        applied = consensus.standing.applied_index  # committed, and durable in this log
        after = applied if after is None else after
        head = {"cluster_id": (consensus.standing.cluster_id or b"").hex(), "applied": applied, "time_ms": time_ms}
        blocks: list[bytes] = []
        try:
            crc = crc32(self._log.read(after, after, 1)[0].record) if self._has(after, applied) else 0
            while sum(map(len, blocks)) < ANSWER_BYTES and self._has(after + 1, applied):
                entries = self._log.read(after + 1, applied, STEP_BYTES)
                blocks.append(b"".join([entry.record for entry in entries]))
                after = entries[-1].index
                await asyncio.sleep(0)
        except StorageFailedError as problem:
            consensus.standing.damage.report_if_damage(problem)
            return Refusal(ErrorCode.UNAVAILABLE, str(problem))
        return head | {"crc": crc} | self._record.for_archiver(), b"".join(blocks)

    def _has(self, index: Index, applied: Index) -> bool:
        return self._log.first_index <= index <= applied
