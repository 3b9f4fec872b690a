"""
The storage engine: RocksDB through rocksdict, with one column family and without RocksDB's own write-ahead log.

The consensus log makes writes durable: after a crash, it is applied again from where RocksDB was last flushed.
rocksdict raises bare ``Exception`` for every error; this module turns their texts into `core.errors`.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final
from weakref import WeakSet

from rocksdict import (
    AccessType,
    BlockBasedOptions,
    BottommostLevelCompaction,
    Cache,
    Checkpoint,
    CompactOptions,
    DbClosedError,
    DBCompressionType,
    Options,
    Rdict,
    ReadOptions,
    WriteOptions,
)
from rocksdict import WriteBatch as RocksdictBatch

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
    must_be_healthy,
    must_not_be_stopped,
    open_files_max,
    opened,
    row_bytes,
    statistics,
    table_sizes,
)
from kvorum.storage.rocksdb_compactor import AMPLE_BYTES, Compactor, free_bytes

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence
    from pathlib import Path

    from rocksdict import RdictIter

    from kvorum.core.ports import EngineFiles, EngineStatistics, OwnedView, WriteBatch

CACHE_STEP_BYTES: Final = 4 * MEBIBYTE
"""Freeing so many bytes of blocks takes about half a millisecond."""

OPENING_THREADS_MAX: Final = 16
"""So many threads open the tables of a store; RocksDB's default."""


def _options(tuning: EngineTuning, cache: Cache) -> Options:
    options = Options(raw_mode=True)
    options.create_if_missing(not tuning.read_only)
    # The cache hit rate for the status costs about 0.1 us per get. RocksDB's periodic dumps of it are switched off.
    options.enable_statistics()
    options.set_stats_dump_period_sec(0)
    options.set_stats_persist_period_sec(0)
    options.set_keep_log_file_num(INFO_LOG_FILES_MAX)
    options.set_max_log_file_size(tuning.scaled(INFO_LOG_BYTES_MAX))
    options.set_manifest_preallocation_size(MANIFEST_ALLOCATED_BYTES)
    options.set_max_manifest_file_size(tuning.scaled(MANIFEST_BYTES_MAX))
    options.set_max_background_jobs(tuning.background_jobs)
    options.set_write_buffer_size(tuning.memtable_bytes)
    options.set_min_write_buffer_number_to_merge(tuning.memtables)
    options.set_max_write_buffer_number(tuning.memtables * tuning.max_write_buffer_number)
    # Only the event loop writes rows. Without support for concurrent writers, a write is a few per cent cheaper.
    options.set_allow_concurrent_memtable_write(False)
    options.set_compression_type(DBCompressionType.lz4() if tuning.compression else DBCompressionType.none())
    # Bloom filters for memtables: a get skips those without its key (3.6 instead of 4.6 us per get).
    options.set_memtable_whole_key_filtering(True)
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO)
    options.set_max_sequential_skip_in_iterations(REPLACED_ROWS_SKIPPED_MAX)
    options.add_compact_on_deletion_collector_factory(DELETIONS_IN_A_ROW, DELETIONS_IN_A_ROW, 0)
    options.set_max_compaction_bytes(tuning.compaction_bytes)
    options.set_max_bytes_for_level_base(tuning.compaction_bytes)
    options.set_target_file_size_base(tuning.scaled(TABLE_BYTES))
    options.set_max_open_files(open_files_max())
    options.set_table_cache_num_shard_bits(TABLE_CACHE_SHARD_BITS)
    options.set_level_zero_file_num_compaction_trigger(FLUSHED_FILES_MAX)
    # Write to disk in small steps in the background, so that the log's fdatasync does not wait for a whole flush.
    options.set_bytes_per_sync(MEBIBYTE)
    table = BlockBasedOptions()
    table.set_block_size(BLOCK_BYTES)
    table.set_bloom_filter(tuning.bloom_bits_per_key, block_based=False)
    table.set_block_cache(cache)
    options.set_block_based_table_factory(table)
    return options


def _open(path: Path, options: Options, *, read_only: bool) -> Rdict:
    # RocksDB starts each of these threads, even if there is no table for it to open.
    options.set_max_file_opening_threads(min(OPENING_THREADS_MAX, 1 + len(list(path.glob("*.sst")))))
    # Unless the column family is named, rocksdict opens it with what it can load from the directory: the sizes of the
    # last run, a cache of 8 MiB, and no filters.
    families = {"default": options}
    if not read_only:
        return Rdict(str(path), options, families)
    with _restored(path / "rocksdict-config.json"):  # rocksdict writes this file even for a reader
        return Rdict(str(path), options, families, AccessType.read_only())


@contextlib.contextmanager
def _restored(file: Path) -> Iterator[None]:
    """Afterwards, try to make a file what it was. The file must be one that nothing depends on."""
    found = file.stat() if file.exists() else None
    content = file.read_bytes() if found else b""
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            if found is None:
                file.unlink()
            else:
                if file.read_bytes() != content:
                    file.write_bytes(content)
                os.utime(file, ns=(found.st_atime_ns, found.st_mtime_ns))


class _Tables:
    """`rocksdb_compactor.Tables` of an open database."""

    def __init__(self, database: Rdict, *, paused: bool) -> None:
        self._database = database
        self._paused = paused
        self.text = database.property_value

    def file_bytes(self) -> int:
        return self._database.property_int_value(LIVE_BYTES) or 0

    def file_ends(self) -> list[tuple[bytes, int]]:
        return [(file["end_key"], file["size"]) for file in self._database.live_files() if file["end_key"]]

    def row_sizes(self) -> Iterator[int]:
        once = ReadOptions()
        once.fill_cache(False)  # type: ignore[call-arg]  # the type stub is wrong
        return (len(key) + len(value) for key, value in self._database.items(read_opt=once))  # type: ignore[arg-type]

    def pause_compactions(self, *, paused: bool) -> None:
        if paused != self._paused:
            self._paused = paused
            with contextlib.suppress(Exception):  # the option holds although RocksDB could not write it into a file
                self._database.set_options({"disable_auto_compactions": str(paused).lower()})

    def compact_range(self, first: bytes, last: bytes | None) -> None:
        options = CompactOptions()
        options.set_exclusive_manual_compaction(False)
        # A file that is only moved to the last level would keep its deletions.
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        self._database.compact_range(first or None, last, options)

    def cancel_compaction(self) -> None:
        self._database.cancel_all_background(wait=False)


class RocksdictEngine:
    """`core.ports.StorageEngine` on one RocksDB directory."""

    def __init__(
        self, database: Rdict, options: Options, cache: Cache, path: Path, tuning: EngineTuning, *, paused: bool
    ) -> None:
        self._database = database
        self._options = options
        self._cache, self._cache_bytes = cache, tuning.block_cache_size_mb * MEBIBYTE
        self._path = path
        self._write = database.write
        self._view_options = ReadOptions()
        # A long view may be the last user of gigabytes of replaced tables. Deleting those must not hold the loop.
        self._view_options.set_background_purge_on_iterator_cleanup(True)
        self._tables = _Tables(database, paused=paused)
        self.views: WeakSet[OwnedView] = WeakSet()
        self._compactor = Compactor(path, self._tables, tuning)
        # For speed, reads call the C methods directly, without a Python frame. So an I/O error in a read is rocksdict's
        # bare Exception; callers treat any exception as a failed read.
        self.get = database.get  # type: ignore[method-assign]
        self.multi_get = database.get  # type: ignore[method-assign, assignment]

    @classmethod
    def open(cls, path: Path, tuning: EngineTuning | None = None) -> RocksdictEngine:
        """
        Open a directory, creating it if it is missing.

        Raises:
            OutOfSpaceError: The disk is full; opening needs a little space too.
            StorageFailedError: It cannot be created, is damaged, or another process has it open.
        """
        tuning = tuning or EngineTuning()
        cache = Cache(tuning.block_cache_size_mb * MEBIBYTE)
        options = _options(tuning, cache)
        paused = free_bytes(path) < AMPLE_BYTES
        options.set_disable_auto_compactions(paused)
        database = opened(path, lambda: _open(path, options, read_only=tuning.read_only))
        write_options = WriteOptions()
        write_options.disable_wal = True  # type: ignore[method-assign, assignment]  # an attribute; the type stub is
        # wrong
        # rocksdict holds the interpreter lock during a write: waiting for a stall would also stop heartbeats.
        write_options.no_slowdown = True
        database.set_write_options(write_options)
        return cls(database, options, cache, path, tuning, paused=paused)

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        value: bytes | None = self._database.get(key)
        return value

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        values: list[bytes | None] = self._database[list(keys)]  # type: ignore[assignment]
        return values

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down, as of this moment."""
        if begin >= end:
            return iter(())
        bounds = ReadOptions()
        bounds.set_iterate_upper_bound(end)
        cursor = self._database.iter(bounds)
        # rocksdict's item iterators end silently at an I/O error; only the raw iterator has a status.
        # Its setter for the lower bound sets the upper one, so the code below compares keys with the lower bound
        # itself.
        if reverse:
            cursor.seek_to_last()
            return self._walk_down(cursor, begin, bounds)
        cursor.seek(begin)
        return self._walk_up(cursor, bounds)

    def iterate_once(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """As `iterate`, for rows that nobody will read again soon: they do not displace others from a cache."""
        bounds = ReadOptions()
        bounds.fill_cache(False)  # type: ignore[call-arg]  # the type stub is wrong
        bounds.set_iterate_upper_bound(end)
        cursor = self._database.iter(bounds)
        cursor.seek(begin)
        return self._walk_up(cursor, bounds)

    def first_keys(self, begin: bytes, end: bytes, count: int, *, once: bool) -> tuple[list[bytes], bool]:
        """See `core.ports.StorageEngine.first_keys`."""
        bounds = ReadOptions()
        bounds.fill_cache(not once)  # type: ignore[call-arg]  # the type stub is wrong
        bounds.set_iterate_upper_bound(end)
        cursor = self._database.iter(bounds)
        cursor.seek(begin)
        return first_keys(self._keys_up(cursor, bounds), count)

    # Safety: the options own the bytes of the upper bound, but rocksdict's iterator does not keep the options alive. If
    # they were freed, a scan could end anywhere. So the generators below hold them (conformance tests).

    def _walk_up(self, cursor: RdictIter, bounds: ReadOptions) -> Iterator[tuple[bytes, bytes]]:
        valid, key, value, advance = cursor.valid, cursor.key, cursor.value, cursor.next
        while valid():
            yield key(), value()
            advance()
        must_be_healthy(cursor, self._path)
        del bounds

    def _keys_up(self, cursor: RdictIter, bounds: ReadOptions) -> Iterator[bytes]:
        valid, key, advance = cursor.valid, cursor.key, cursor.next
        while valid():
            yield key()
            advance()
        must_be_healthy(cursor, self._path)
        del bounds

    def _walk_down(self, cursor: RdictIter, begin: bytes, bounds: ReadOptions) -> Iterator[tuple[bytes, bytes]]:
        valid, key, value, advance = cursor.valid, cursor.key, cursor.value, cursor.prev
        while valid():
            found: bytes = key()
            if found < begin:
                break
            yield found, value()
            if found == begin:
                break  # another step could pass any number of deleted rows
            advance()
        must_be_healthy(cursor, self._path)
        del bounds

    def batch(self) -> WriteBatch:
        """An empty batch. It is rocksdict's own object, which is faster to fill than a wrapper."""
        return RocksdictBatch(raw_mode=True)

    def write(self, batch: WriteBatch) -> None:
        """
        Make a batch visible; it is spent afterwards, also after an error.

        Raises:
            WriteStalledError: Memtables or level 0 are full; nothing was written.
            OutOfSpaceError: An earlier flush failed on a full disk; nothing was written.
            StorageFailedError: The disk failed.
        """
        try:
            self._write(batch)  # type: ignore[arg-type]
        except Exception as error:
            translated = self._translated(error)
            if isinstance(translated, WriteStalledError):
                self._compactor.pause_if_cramped()
            raise translated from error

    def snapshot(self) -> OwnedView:
        """A view of the current state. It keeps memtables and files alive, so close it when done."""
        return IteratorView(self._database.iter(self._view_options), self._path, self.views)

    def empty_cache(self) -> Generator[None]:
        """Have the next read of each block go to its file. No read can go past the block cache."""
        try:
            for capacity in reversed(range(0, self._cache_bytes, CACHE_STEP_BYTES)):
                self._cache.set_capacity(capacity)
                yield
        finally:
            self._cache.set_capacity(self._cache_bytes)

    def uncached_snapshot(self) -> OwnedView:
        """As `snapshot`, but it fills no cache."""
        once = ReadOptions()
        once.fill_cache(False)  # type: ignore[call-arg]  # the type stub is wrong
        once.set_background_purge_on_iterator_cleanup(True)
        return IteratorView(self._database.iter(once), self._path, self.views)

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
        try:
            self._compactor.pause_if_cramped()
            self._database.flush(wait=True)
        except Exception as error:
            raise self._translated(error) from error

    def compact(self, kept_share: float = 1.0) -> None:
        """Have deleted rows removed from the files, in the background (`rocksdb_compactor`)."""
        self._compactor.request(kept_share)

    def files(self) -> EngineFiles:
        """The size of the files, and how it stands with compactions."""
        return self._compactor.files()

    def tend(self, files: EngineFiles) -> None:
        """See `core.ports.StorageEngine.tend`."""
        self._compactor.pause_unless_fitting(files.unmerged_bytes, files.unflushed_bytes)

    def row_bytes(self) -> int:
        """Bytes of all rows before compression."""
        return row_bytes(self._database.property_int_value, self._database.property_value)

    @property
    def path(self) -> Path:
        """The directory, as it was given to `open`."""
        return self._path

    def table_ends(self) -> list[tuple[bytes, int]]:
        """The last key and the size of each table in use."""
        return self._tables.file_ends()

    def property_text(self, name: str) -> str | None:
        """A property of RocksDB; from any thread."""
        return self._database.property_value(name)

    def table_sizes(self) -> dict[int, int]:
        """The size of each table in use, by the table's number; from any thread."""
        return table_sizes(self._database.property_value)

    def copy_to(self, path: Path) -> None:
        """
        Copy all data to a new engine directory; unchanged files are shared if the file system allows it.

        Raises:
            OutOfSpaceError: The disk is full.
            StorageFailedError: The disk failed.
        """
        try:
            Checkpoint(self._database).create_checkpoint(str(path))
        except Exception as error:
            raise self._translated(error) from error

    def statistics(self) -> EngineStatistics:
        """Estimates for status and metrics; cheap, without a scan."""
        return statistics(self._database.property_int_value, self._options.get_statistics() or "")

    def close(self) -> None:
        """Close RocksDB. It flushes its memory first, which shortens the next replay of the log."""
        self._compactor.close()
        try:
            self._database.close()
        except Exception as error:
            if self._compactor.cancelled and str(error).startswith("Shutdown in progress"):
                return  # cancelling has flushed
            raise self._translated(error) from error

    def _translated(self, error: Exception) -> Exception:
        text = str(error)
        if isinstance(error, DbClosedError) or "already consumed" in text:
            return misuse(self._path, text)
        return meaning(text, self._path)


Engine = RocksdictEngine
"""What `storage.engines` looks for."""
