"""
Makes a snapshot of a data directory that no node uses: a copy of a volume, or what a dead node has left.

The directory does not show which of the last log entries were committed, so the snapshot holds all of them. They are
applied to a copy of the store. The directory itself stays unchanged: its node may return to the cluster, whose leader
may have replaced those entries.
"""

from __future__ import annotations

from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Final

from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import StartupError, StorageFailedError, WriteStalledError
from kvorum.core.snapshot import Manifest
from kvorum.restore.inspection import Contents, inspect_directory
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.upkeep.transfer import Export
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.engines import open_engine
from kvorum.storage.wal.layout import COMMAND_SEGMENT_BYTES
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import pinned

if TYPE_CHECKING:
    from collections.abc import Generator
    from pathlib import Path

    from kvorum.core.ids import Index
    from kvorum.core.ports import StorageEngine

GROUP_BYTES: Final = 1024 * 1024
"""Bytes of entries that are read and applied at once."""


def directory_snapshot(path: Path, up_to: Index | None = None) -> Generator[bytes]:
    """
    Yield the chunks of a snapshot of everything that a data directory holds.

    Args:
        path: The data directory.
        up_to: Last entry of the log that is applied; absent: all.

    Raises:
        StartupError: This is no data directory, a process uses it, it is empty, or it cannot show the state at
            ``up_to``.
        StorageFailedError: It is damaged, or the disk refuses.
    """
    if not DataDirectory.is_at(path):
        inside = sorted(found.name for found in path.glob("node_*") if DataDirectory.is_at(found))
        hint = f"; it holds {', '.join(inside)}: name one of them" if inside else ""
        msg = f"{path} is no data directory of a node (it has no identity file){hint}"
        raise StartupError(msg)
    with ExitStack() as stack:
        directory = DataDirectory.open(path)
        stack.callback(directory.close)
        contents = inspect_directory(directory)
        last_index = contents.log.last_index if up_to is None else up_to
        _check(directory, contents, last_index)
        directory.tidy()
        present = stack.enter_context(closing(open_engine(directory.engine, directory.store_route())))
        log = SegmentedLog.open(
            directory.log_path,
            run_on_loop=lambda _: None,
            fail=lambda _: None,
            segment_bytes=COMMAND_SEGMENT_BYTES,
            system=pinned(directory.pin),
            installed=directory.installed,
            recovery=contents.recovery,
        )
        stack.callback(log.close)
        assert directory.cluster_id is not None
        copy = directory.new_store_path()
        stack.callback(directory.remove_other_stores)
        present.copy_to(directory.pin.route(copy))
        engine = open_engine(directory.engine, directory.store_route(copy))
        stack.callback(engine.close)
        executor = KvStoreExecutor(engine)
        _apply(log, executor, engine, last_index)
        view = executor.view()
        stack.callback(view.close)
        for chunk in Export(view, manifest_of(directory.cluster_id, log, last_index)).chunks():
            if chunk is not None:
                yield chunk


def _check(directory: DataDirectory, contents: Contents, last_index: Index) -> None:
    """Refuse a directory that cannot show the state at an entry."""
    applied, log, _ = contents
    if directory.cluster_id is None:
        msg = f"{directory.path} holds no data: its node never was a member of a cluster"
        raise StartupError(msg)
    if not log.configurations:
        msg = f"{directory.path} belongs to a cluster, but its log is empty; copy the whole data directory again"
        raise StartupError(msg)
    if not log.base_index <= applied <= log.last_index:
        msg = (
            f"the store ends at index {applied} and the log holds entries {log.base_index + 1} to "
            f"{log.last_index}: they do not belong together; copy the whole data directory again"
        )
        raise StorageFailedError(msg)
    if not applied <= last_index <= log.last_index:
        msg = (
            f"the state at entry {last_index} cannot be made: the store holds all up to {applied} "
            f"already, and the log ends at {log.last_index}"
        )
        raise StartupError(msg)


def _apply(log: SegmentedLog, executor: KvStoreExecutor, engine: StorageEngine, last_index: Index) -> None:
    """Apply the log to a store, up to one entry."""
    while executor.applied_index < last_index:
        entries = log.read(executor.applied_index + 1, last_index, GROUP_BYTES)
        try:
            executor.apply_group(entries)
        except WriteStalledError:
            engine.flush()


def manifest_of(cluster_id: bytes, log: SegmentedLog, index: Index) -> Manifest:
    """Describe the state at an entry of the log."""
    recovered = log.recovered
    term, time_ms = recovered.base_term, recovered.base_time_ms
    if index > recovered.base_index:
        [last] = log.read(index, index, 1)
        term, time_ms = last.term, last.time_ms
    # The oldest known configuration was in force at the base, even if its entry came earlier.
    known = [each for each in recovered.configurations if each[0] <= index] or recovered.configurations[:1]
    configured_at, configuration = known[-1]
    entry = Entry.create(configured_at, 0, EntryKind.CONFIGURATION, 0, configuration.encode())
    return Manifest(cluster_id, index, term, time_ms, entry)
