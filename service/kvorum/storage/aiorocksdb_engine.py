"""
The storage engine: RocksDB through aiorocksdb, for those who want to try it; ``make aiorocksdb`` installs it.

aiorocksdb runs every call in a thread of its pool, which takes longer than most calls. This module uses the classes
below that layer, in the calling thread: a batch is filled without any thread, and written with one call.
As with rocksdict, the consensus log makes writes durable, and RocksDB's own write-ahead log is off.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NoReturn
from weakref import WeakSet

# Safety: db_native first. It defines the types that db_api returns.
from aiorocksdb.db_native import FlushOptions, Options, ReadOptions, Status, WriteOptions, set_options

from aiorocksdb.db_api import RBatch, RColumnFamily, RDb, RIterator  # isort: skip

from kvorum.core.errors import WriteStalledError
from kvorum.storage.rocksdb import (
    BLOCK_BYTES,
    DELETIONS_IN_A_ROW,
    FLUSHED_FILES_MAX,
    INFO_LOG_BYTES_MAX,
    INFO_LOG_FILES_MAX,
    LIVE_BYTES,
    MANIFEST_ALLOCATED_BYTES,
    MANIFEST_BYTES_MAX,
    MEBIBYTE,
    MEMTABLE_BLOOM_RATIO,
    REPLACED_ROWS_SKIPPED_MAX,
    TABLE_BYTES,
    TABLE_CACHE_SHARD_BITS,
    EngineTuning,
    IteratorView,
    first_keys,
    give_flush_a_row,
    meaning,
    misuse,
    must_not_be_stopped,
    open_files_max,
    opened,
    row_bytes,
    statistics,
    table_sizes,
)
from kvorum.storage.rocksdb_compactor import Compactor

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence
    from pathlib import Path

    from kvorum.core.ports import EngineFiles, EngineStatistics, OwnedView, WriteBatch

_NOT_FOUND: Final = 1
"""RocksDB's status code of a missing key."""
_COPIED_ROWS: Final = 1000


def _options(tuning: EngineTuning) -> Options:
    """The same as those of rocksdict, where the reasons are, by RocksDB's own names."""
    wanted = {
        "create_if_missing": "false" if tuning.read_only else "true",
        "stats_dump_period_sec": 0,
        "stats_persist_period_sec": 0,
        "keep_log_file_num": INFO_LOG_FILES_MAX,
        "max_log_file_size": tuning.scaled(INFO_LOG_BYTES_MAX),
        "manifest_preallocation_size": MANIFEST_ALLOCATED_BYTES,
        "max_manifest_file_size": tuning.scaled(MANIFEST_BYTES_MAX),
        "max_background_jobs": tuning.background_jobs,
        "write_buffer_size": tuning.memtable_bytes,
        "min_write_buffer_number_to_merge": tuning.memtables,
        "max_write_buffer_number": tuning.memtables * tuning.max_write_buffer_number,
        "allow_concurrent_memtable_write": "false",
        "compression": "kLZ4Compression" if tuning.compression else "kNoCompression",
        "memtable_whole_key_filtering": "true",
        "memtable_prefix_bloom_size_ratio": MEMTABLE_BLOOM_RATIO,
        "max_sequential_skip_in_iterations": REPLACED_ROWS_SKIPPED_MAX,
        "max_compaction_bytes": tuning.compaction_bytes,
        "max_bytes_for_level_base": tuning.compaction_bytes,
        "target_file_size_base": tuning.scaled(TABLE_BYTES),
        "max_open_files": open_files_max(),
        "table_cache_numshardbits": TABLE_CACHE_SHARD_BITS,
        "level0_file_num_compaction_trigger": FLUSHED_FILES_MAX,
        "bytes_per_sync": MEBIBYTE,
        "block_based_table_factory": (
            f"{{filter_policy=bloomfilter:{tuning.bloom_bits_per_key}:false;block_size={BLOCK_BYTES};"
            f"block_cache={tuning.block_cache_size_mb * MEBIBYTE}}}"
        ),
    }
    options = Options()
    text = ";".join(f"{name}={value}" for name, value in wanted.items())
    _check(set_options(options, text, DELETIONS_IN_A_ROW, DELETIONS_IN_A_ROW, 0))
    return options


def _check(status: Status) -> None:
    """Raise what a status says, as other bindings do."""
    if not status.ok():
        raise OSError(status.ToString())


class _Database:
    """An open database. It closes when neither the engine nor an iterator uses it any more."""

    def __init__(self, path: Path, tuning: EngineTuning) -> None:
        self.native = RDb(str(path), _options(tuning))
        self.family = RColumnFamily("default")
        if tuning.read_only:
            _check(self.native.open_db_for_readonly([self.family], False))
        else:
            _check(self.native.open_db([self.family]))

    def __del__(self) -> None:
        if self.family.is_loaded():
            self.native.destroy_column_family(self.family)
            self.native.close()


class _Cursor:
    """`storage.rocksdb.Cursor`: an iterator that frees its memory, and keeps the database open until then."""

    def __init__(self, database: _Database) -> None:
        self._database = database
        self._native = native = RIterator()
        database.native.create_iterator(native, ReadOptions(), database.family)
        self.seek, self.seek_for_prev, self.next, self.prev = (
            native.seek,
            native.seek_for_prev,
            native.next,
            native.prev,
        )
        self.valid, self.key, self.value = native.valid, native.key, native.value

    def status(self) -> None:
        """Raise if it stopped because of an error and not at the end."""
        _check(self._native.status())

    def __del__(self) -> None:
        self._native.close()


class _Tables:
    """`rocksdb_compactor.Tables` of an open database, and its texts."""

    def __init__(self, native: RDb) -> None:
        self._native = native
        self.file_ends = native.file_ends
        self.cancel_compaction = native.cancel_compaction
        self.text = native.text
        self.counters = native.counters

    def file_bytes(self) -> int:
        return int(self._native.property(LIVE_BYTES))

    def row_sizes(self) -> Iterator[int]:
        """The files stand for their rows."""
        yield self.file_bytes()

    def pause_compactions(self, *, paused: bool) -> None:
        """The package cannot change the options of an open database."""

    def compact_range(self, first: bytes, last: bytes | None) -> None:
        self._native.compact_range(first, last or b"")


class _Batch(RBatch):  # type: ignore[misc]
    """A batch that knows whether it was written."""

    spent = False


class AiorocksdbEngine:
    """`core.ports.StorageEngine` on one RocksDB directory."""

    def __init__(self, database: _Database, path: Path, tuning: EngineTuning) -> None:
        self._open: _Database | None = database
        self._path = path
        self._tuning = tuning
        self._get = database.native.get
        self._family = database.family
        self._read_options = ReadOptions()
        self._write_options = WriteOptions()
        # The package spells this name with a space at its end.
        setattr(self._write_options, "disableWAL ", True)
        self._write_options.no_slowdown = True
        self._tables = _Tables(database.native)
        self.views: WeakSet[OwnedView] = WeakSet()
        self._compactor = Compactor(path, self._tables, tuning)

    @classmethod
    def open(cls, path: Path, tuning: EngineTuning | None = None) -> AiorocksdbEngine:
        """
        Open a directory, creating it if it is missing.

        Raises:
            OutOfSpaceError: The disk is full; opening needs a little space too.
            StorageFailedError: It cannot be created, is damaged, or another process has it open.
        """
        tuning = tuning or EngineTuning()
        return cls(opened(path, lambda: _Database(path, tuning)), path, tuning)

    @property
    def _database(self) -> _Database:
        if self._open is None:
            self._refuse()
        return self._open

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        found = self._get(self._read_options, self._family, key)
        value: bytes | None = found.value
        if value is None and found.status.code() != _NOT_FOUND:
            raise meaning(found.status.ToString(), self._path)
        return value

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order. The package's own call takes values for text."""
        return [self.get(key) for key in keys]

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down, as of this moment."""
        return self.snapshot().iterate(begin, end, reverse=reverse)

    def iterate_once(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """As `iterate`; these rows go through the cache too."""
        return self.iterate(begin, end)

    def first_keys(self, begin: bytes, end: bytes, count: int, *, once: bool) -> tuple[list[bytes], bool]:  # noqa: ARG002 - the port's name
        """See `core.ports.StorageEngine.first_keys`. This binding copies the values too, and fills the cache."""
        return first_keys((key for key, _ in self.iterate(begin, end)), count)

    def batch(self) -> WriteBatch:
        """An empty batch. It is the package's own object, which is faster to fill than a wrapper."""
        return _Batch()

    def write(self, batch: WriteBatch) -> None:
        """
        Make a batch visible; it is spent afterwards, also after an error.

        Raises:
            WriteStalledError: Memtables or level 0 are full; nothing was written.
            OutOfSpaceError: An earlier flush failed on a full disk; nothing was written.
            StorageFailedError: The disk failed.
        """
        assert isinstance(batch, _Batch)
        if batch.spent:
            raise misuse(self._path, "a batch was written twice")
        batch.spent = True
        self._settle(self._database.native.write(self._write_options, batch))

    def snapshot(self) -> OwnedView:
        """A view of the current state. It keeps memtables and files alive, so close it when done."""
        return IteratorView(_Cursor(self._database), self._path, self.views)

    def empty_cache(self) -> Generator[None]:
        """The package cannot do that."""
        yield

    def uncached_snapshot(self) -> OwnedView:
        """As `snapshot`: the package cannot go past the cache."""
        return self.snapshot()

    def flush(self) -> None:
        """
        Wait until all earlier writes are durable. Call it in a thread; it releases the interpreter lock.

        Raises:
            OutOfSpaceError: The disk is full; nothing is lost, flush again later.
            StorageFailedError: The disk failed.
        """
        must_not_be_stopped(self)
        if self._compactor.take_orphans():
            give_flush_a_row(self)
        database = self._database
        self._settle(database.native.flush(FlushOptions(), [database.family]))

    def compact(self, kept_share: float = 1.0) -> None:
        """Have deleted rows removed from the files, in the background (`rocksdb_compactor`)."""
        self._compactor.request(kept_share)

    def files(self) -> EngineFiles:
        """The size of the files, and how it stands with compactions."""
        if self._open is None:
            self._refuse()
        return self._compactor.files()

    def tend(self, files: EngineFiles) -> None:
        """The package cannot pause compactions."""

    def row_bytes(self) -> int:
        """Bytes of all rows before compression."""
        return row_bytes(self._database.native.property, self._tables.text)

    @property
    def path(self) -> Path:
        """The directory, as it was given to `open`."""
        return self._path

    def table_ends(self) -> list[tuple[bytes, int]]:
        """The last key and the size of each table in use."""
        return list(_Tables(self._database.native).file_ends())

    def property_text(self, name: str) -> str | None:
        """A property of RocksDB; from any thread."""
        database = self._database  # Safety: keeps RocksDB open while another thread closes the engine
        return str(_Tables(database.native).text(name))

    def table_sizes(self) -> dict[int, int]:
        """The size of each table in use, by the table's number; from any thread."""
        return table_sizes(self.property_text)

    def copy_to(self, path: Path) -> None:
        """
        Copy all rows to a new engine directory.

        Raises:
            OutOfSpaceError: The disk is full.
            StorageFailedError: The disk failed.
        """
        copy = self.open(path, self._tuning)
        cursor = _Cursor(self._database)
        cursor.seek(b"")
        while cursor.valid():
            rows: list[tuple[bytes, bytes]] = []
            while cursor.valid() and len(rows) < _COPIED_ROWS:
                rows.append((cursor.key(), cursor.value()))
                cursor.next()
            copy.take(rows)
        cursor.status()
        copy.close()

    def take(self, rows: Sequence[tuple[bytes, bytes]]) -> None:
        """Write rows, however long that takes."""
        while True:
            batch = self.batch()
            for key, value in rows:
                batch.put(key, value)
            try:
                self.write(batch)
            except WriteStalledError:
                self.flush()
            else:
                return

    def statistics(self) -> EngineStatistics:
        """Estimates for status and metrics; cheap, without a scan."""
        return statistics(self._database.native.property, self._tables.counters())

    def close(self) -> None:
        """Flush, which shortens the next replay of the log, and close RocksDB once the last iterator is gone."""
        if self._open is None:
            return
        self._compactor.close()
        try:
            if not self._tuning.read_only:
                self.flush()
        finally:
            # Safety: the package would read freed memory.
            self._get = self._refuse
            self._open = None

    def _refuse(self, *_: Any) -> NoReturn:
        raise misuse(self._path, "it is closed")

    def _settle(self, status: Status) -> None:
        if not status.ok():
            raise meaning(status.ToString(), self._path)


Engine = AiorocksdbEngine
"""What `storage.engines` looks for."""
