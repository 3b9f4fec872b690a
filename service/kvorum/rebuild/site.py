"""Gives a rebuild the files of a real node."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from kvorum.core.errors import StorageFailedError
from kvorum.storage.file_check import check_files
from kvorum.storage.layout import LAST_REBUILD, LOG, write_atomically
from kvorum.storage.pin import explained
from kvorum_idl.clock import machine_ns

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kvorum.core.damage import Finding
    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.wal.segmented_log import SegmentedLog


class NodeSite:
    """Implements `rebuilder.Site`, which describes the functions that it is given."""

    def __init__(
        self,
        directory: DataDirectory,
        stores: StagedStores,
        log: SegmentedLog,
        *,
        findings: Callable[[], Sequence[Finding]],
        next_store_may_take_bytes: Callable[[], float],
        announce: Callable[[str, str], None],
    ) -> None:
        self._directory, self._stores, self._log = directory, stores, log
        self.findings = findings
        self.next_store_may_take_bytes = next_store_may_take_bytes
        self.announce = announce
        self._record = directory.pin.route(directory.path / LAST_REBUILD)
        try:
            self.last_rebuild_ms = int(self._record.read_bytes())
        except FileNotFoundError:
            self.last_rebuild_ms = 0
        except OSError, ValueError:  # a disk that damages this file too must not earn a rebuild by that
            self.last_rebuild_ms = machine_ns() // 1_000_000

    async def check_log(self, on_step: Callable[[], None]) -> None:
        """Read one segment after the other in a thread."""
        for segment in self._log.segments():
            steps = check_files(self._directory, self._stores, self._log, only=f"{LOG}/{segment.path.name}")
            try:
                await asyncio.to_thread(sum, steps)
            except OSError as error:
                raise StorageFailedError(explained(f"the log cannot be checked: {error}")) from error
            on_step()

    async def record_rebuild(self, time_ms: int) -> None:
        """Replace the file that has the time."""
        try:
            await asyncio.to_thread(write_atomically, self._record, b"%d\n" % time_ms)
        except OSError as error:
            raise StorageFailedError(explained(f"{self._record} cannot be written: {error}")) from error
        self.last_rebuild_ms = time_ms
