"""
Reads what a data directory holds, so that a node or a command can refuse the directory before changing it.

Opening for writing destroys what an incomplete directory has left. RocksDB deletes the tables that its MANIFEST does
not name, the log deletes its void segments, and `DataDirectory.tidy` deletes the stores that store.json does not name.
"""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from kvorum.core.errors import REBUILD, KvorumError, OutOfSpaceError, StartupError
from kvorum.statemachine.executor import applied_index_in
from kvorum.storage.engines import open_engine
from kvorum.storage.faults import rocksdb_failure
from kvorum.storage.rocksdb import COMMAND_TUNING, must_be_unused
from kvorum.storage.wal.recovery import Recovery, recover
from kvorum.storage.wal.segments import SegmentIndex
from kvorum.storage.wal.system import pinned

if TYPE_CHECKING:
    from pathlib import Path

    from kvorum.core.ids import Index
    from kvorum.core.ports import RecoveredLog
    from kvorum.storage.data_directory import DataDirectory


class Contents(NamedTuple):
    """What a data directory holds."""

    applied_index: Index
    """The last entry that the store has applied."""
    log: RecoveredLog
    """What the log will hold once it is open."""
    recovery: Recovery
    """For `SegmentedLog.open`, which then need not read the log again."""


def inspect_directory(directory: DataDirectory, *, drop_last_group: bool = False) -> Contents:
    """
    Read the store and the log. The caller judges whether they fit each other.

    Raises:
        StartupError: The store is missing, or a later release wrote it.
        StorageFailedError: The store or the log is damaged, or another process uses the store.
    """
    # Safety: the store first. Its lock proves that no node writes the log, even if somebody has deleted kvorum.lock.
    try:
        applied_index = _applied_index(directory)
    except OutOfSpaceError:  # rocksdict writes a file even for a reader, and an interrupted install may fill the disk
        directory.tidy()
        applied_index = _applied_index(directory)
    log, recovery = inspect_log(directory, drop_last_group=drop_last_group)
    if applied_index is None and log.base_index:
        raise _missing(directory.missing_store_file())
    return Contents(applied_index or 0, log, recovery)


def inspect_log(directory: DataDirectory, *, drop_last_group: bool = False) -> tuple[RecoveredLog, Recovery]:
    """Read only the log; returns those two fields of `Contents`."""
    system = pinned(directory.pin)
    if directory.pin.route(directory.log_path).exists():
        recovery = recover(directory.log_path, system, drop_last_group=drop_last_group)
    else:
        recovery = Recovery(index=SegmentIndex(system))
    log = recovery.state.recovered(recovery.torn_bytes, tuple(recovery.notes))
    installed = directory.installed
    if installed is not None and log.base_index < installed.index:
        # A crash has interrupted the install of a snapshot, and opening the log will finish it.
        log = replace(
            log,
            base_index=installed.index,
            base_term=installed.term,
            last_index=installed.index,
            terms=(),
            configurations=((installed.configuration.index, installed.members),),
        )
    return log, recovery


def delete_unnamed_tables(directory: DataDirectory) -> None:
    """
    Delete what an interrupted flush or compaction has left. Call it only once the contents are accepted.

    RocksDB does that too, but only after it has written a new MANIFEST, for which those tables may leave no room.
    """
    store = directory.store_route()
    if (store / "CURRENT").exists():
        with closing(open_engine(directory.engine, store, replace(COMMAND_TUNING, read_only=True))) as engine:
            named = engine.table_sizes()
            assert named or not applied_index_in(engine), "a store with rows names its tables"
        for table in store.glob("*.sst"):
            if table.stem.isdecimal() and int(table.stem) not in named:
                with suppress(OSError):  # the start then reports the full disk
                    table.unlink()


def _applied_index(directory: DataDirectory) -> Index | None:
    """None if there is no store."""
    if not directory.pin.route(directory.state_path).exists():
        return None
    store = directory.store_route()
    must_be_unused(store)
    if directory.cluster_id is None:
        return 0  # the store may be half made, and a node begins it anew
    if not (store / "CURRENT").exists():
        if any(store.glob("MANIFEST-*")) or any(store.glob("*.sst")):
            raise _missing(directory.state_path / "CURRENT")
        return None
    with closing(open_engine(directory.engine, store, replace(COMMAND_TUNING, read_only=True))) as engine:
        try:
            return applied_index_in(engine)
        except KvorumError:
            raise
        except Exception as error:  # rocksdict raises a bare one for a read
            msg = f"cannot read the store in {store}: {error}; if the store is damaged, {REBUILD}"
            raise rocksdb_failure(str(error), msg) from error


def _missing(file: Path) -> StartupError:
    return StartupError(
        f"{file} is missing: files of the data directory were deleted or replaced, or their disk is not mounted; "
        f"give the node its files back, or {REBUILD}"
    )
