"""Cuts the damaged last group off a node's log. For operators without a majority from which to rebuild the node."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING

from kvorum.consensus.driver.entrance import check_log_fits
from kvorum.core.errors import StartupError
from kvorum.restore.directory_snapshot import manifest_of
from kvorum.restore.inspection import inspect_directory
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.wal.layout import COMMAND_SEGMENT_BYTES
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import pinned

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.core.snapshot import Manifest
    from kvorum.storage.wal.recovery import Recovery


def drop_last_group(path: Path) -> tuple[str, ...]:
    """
    Make the log of a data directory end before its damaged last group.

    Returns:
        What was cut; nothing if the log was not damaged.

    Raises:
        StartupError: This is no data directory, a process uses it, or it lacks more than the end of its log.
        StorageFailedError: More than the last group is damaged, or the disk fails.
    """
    if not DataDirectory.is_at(path):
        msg = f"{path} is no data directory of a node; give the directory log inside one"
        raise StartupError(msg)
    with ExitStack() as stack:
        directory = DataDirectory.open(path)
        stack.callback(directory.close)

        def opened(installed: Manifest | None, recovery: Recovery | None = None) -> SegmentedLog:
            log = SegmentedLog.open(
                directory.log_path,
                run_on_loop=lambda _: None,
                fail=lambda _: None,
                segment_bytes=COMMAND_SEGMENT_BYTES,
                system=pinned(directory.pin),
                installed=installed,
                recovery=recovery,
            )
            stack.callback(log.close)
            return log

        applied, found, recovery = inspect_directory(directory, drop_last_group=True)
        if directory.cluster_id is not None and not directory.joining:
            # A store that is ahead of the log is mended below. One that is behind its beginning cannot be.
            check_log_fits(found, min(applied, found.last_index), has_cluster=True)
        directory.tidy()
        log = opened(directory.installed, recovery)
        if applied > log.recovered.last_index and directory.cluster_id and log.recovered.configurations:
            # The store has applied what was cut, so the log continues after the store's last entry.
            term = log.recovered.hard_state.term
            end = manifest_of(directory.cluster_id, log, log.recovered.last_index)
            opened(replace(end, index=applied, term=term))
        return log.recovered.notes
