"""
What every binding to RocksDB shares: tuning, the way to open it, consistent views, and what its errors mean.

Bindings raise exceptions of all kinds; only RocksDB's text says what has happened.
"""

from __future__ import annotations

import contextlib
import os
import re
import resource
import sys
import threading
from concurrent.futures import Future
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final, Protocol

from kvorum.core.errors import REBUILD, KvorumError, LocalError, OutOfSpaceError, StorageFailedError, WriteStalledError
from kvorum.core.ports import EngineStatistics, OwnedView
from kvorum.space.plan import Plan
from kvorum.storage.faults import rocksdb_failure
from kvorum.storage.free_space import NO_INODES, lacks_inodes
from kvorum.storage.ownership import denied
from kvorum.storage.pin import explained
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path
    from weakref import WeakSet

    from kvorum.core.ports import StorageEngine


MEBIBYTE: Final = 1024 * 1024
MEMTABLE_BYTES: Final = 4 * MEBIBYTE
MEMTABLES_MAX: Final = 16
"""
A write buffer consists of up to this many memtables of about this size; one flush writes them as one file.

An insert searches a skip list. In one that fits the processor's cache it takes much less time than in one of 64 MiB.
"""
MEMTABLE_BLOOM_RATIO: Final = 0.01
"""Share of a memtable's memory for its bloom filter: 14 bits a row of 60 bytes; a larger filter misses the cache."""

REPLACED_ROWS_SKIPPED_MAX: Final = 32
"""
An iterator steps over this many replaced rows of one key, and then seeks the next key.

A seek searches every memtable, and costs about as much as these steps. RocksDB's default of 8 suits a single memtable.
"""

DELETIONS_IN_A_ROW: Final = 350 * 128
"""
A file is compacted if it has this many deletions in a row: a step over them takes some milliseconds.

This is for deadlines and the journal of sessions, which delete rows without a sweep. Such a compaction rewrites up to
`COMPACTION_BYTES_MAX` of other rows too, so it must be rare. A sweep beside writes must not set it off.

RocksDB counts in a window of 128 equal parts, so only a multiple of 128 means that no other row lies between.
"""

COMPACTION_BYTES_MAX: Final = 256 * MEBIBYTE
"""Input of one step of a compaction: it needs as much free space, and other compactions may have to wait for it."""

TABLE_BYTES: Final = 16 * MEBIBYTE
"""Size of the files that a compaction writes. The log's sync waits while one is finished, and while one is deleted."""

BLOCK_BYTES: Final = 16 * 1024
"""Compactions and sweeps pay for each block, and the index of all blocks is in memory."""

KEYS_MIN: Final = 2
KEYS_S: Final = 0.001
"""A slice of keys goes on for so long after its first keys. The seek before those reads a block of each level."""

KEYS_BYTES: Final = 256 * 1024
"""A slice of keys also ends at this size, because the caller copies and deletes each key."""

FLUSHED_FILES_MAX: Final = 8
"""So many are merged into the level below, which rewrites it. In a busy store the compaction of a sweep comes first."""

_UNUSED_KEY: Final = b"\0\0unused"
"""No row has this key."""

_BACKGROUND_NICENESS: Final = 10
"""Of RocksDB's threads: they get a tenth of a processor that the event loop needs, and all of an idle one."""

_FULL: Final = ("No space left on device", "Disk quota exceeded")
"""
RocksDB's texts for ENOSPC and EDQUOT.

After such an error, RocksDB keeps the data that it could not flush, and refuses all writes. After ENOSPC it checks
every five seconds whether there is space for a memtable, and resumes by itself. After EDQUOT it must be opened again.
"""

OPEN_FILES_SHARE: Final = 4
"""A store keeps one in so many of the process's descriptors. It opens further table files when it reads them."""
OPEN_FILES_AMPLE: Final = 32_768
"""With a share of this many, enough for 512 GiB, all files stay open: that saves a look-up at each read."""
TABLE_CACHE_SHARD_BITS: Final = 0
"""The bound on open files holds for each shard, rounded up. With one shard it is exact."""

FILE_BYTES: Final = "rocksdb.total-sst-files-size"
LIVE_BYTES: Final = "rocksdb.live-sst-files-size"
"""Without the files that a compaction has just replaced: the quota must not count their rows twice."""
_RAW_SIZES: Final = re.compile(r"raw (?:key|value) size=(\d+)")
_LEVEL_SIZES: Final = re.compile(r"^ *\d+ +\d+ +(\d+)$", re.MULTILINE)
_TABLE_SIZES: Final = re.compile(r"^ (\d+):(\d+)\[", re.MULTILINE)
_COUNTED: Final = ("block.cache.hit", "block.cache.miss", "flush.write.bytes", "compact.write.bytes")
_COUNTERS: Final = re.compile(rf"rocksdb\.({'|'.join(_COUNTED)}) COUNT : (\d+)")

MANIFEST_ALLOCATED_BYTES: Final = 64 * 1024
"""RocksDB's default of 4 MiB would be much of a small volume's headroom."""

MANIFEST_BYTES_MAX: Final = 32 * MEBIBYTE
"""RocksDB appends each flush and compaction to its MANIFEST. At this size it begins a new one with the live files."""

INFO_LOG_FILES_MAX: Final = 2
INFO_LOG_BYTES_MAX: Final = 4 * MEBIBYTE


@dataclass(frozen=True, slots=True)
class EngineTuning:
    """Settings of the engine that operators may change (section ``[rocksdb]``)."""

    write_buffer_size_mb: float = 64
    """Size of a write buffer: data in memory before it is flushed in the background."""
    max_write_buffer_number: int = 4
    """Write buffers in memory, including full ones; with more, writes wait."""
    block_cache_size_mb: int = 128
    bloom_bits_per_key: int = 10
    """About 1 % false positives; a get of a missing key then costs no block read."""
    background_jobs: int = 2
    """Threads for flush and compaction together."""
    compression: bool = True
    """LZ4: 3 % of a put and 7 % of a cached get with data that does not compress; saves disk with data that does."""
    is_awaited: Callable[[], bool] = lambda: False
    """Whether another process waits to open the store; then closing leaves a compaction to it."""
    space_plan: Callable[[], Plan] = Plan
    """The node's latest plan for its disks, which says what a compaction must leave free; called from any thread."""
    scale: float = 1.0
    """Below 1 on a small volume: files, levels and the steps of compactions shrink by this factor."""
    read_only: bool = False
    """Open an existing store only to read it. RocksDB then takes no lock, and writes and deletes no file."""

    def scaled(self, size: int) -> int:
        """A size in bytes for this volume."""
        return max(MEBIBYTE // 2, int(size * self.scale))

    @property
    def compaction_bytes(self) -> int:
        """Input of one step of a compaction, and the size of the level into which flushed files are merged."""
        return self.scaled(COMPACTION_BYTES_MAX)

    @property
    def memtables(self) -> int:
        """How many memtables a write buffer consists of."""
        return min(max(1, int(self.write_buffer_size_mb * MEBIBYTE) // MEMTABLE_BYTES), MEMTABLES_MAX)

    @property
    def memtable_bytes(self) -> int:
        """Size of one memtable."""
        return int(self.write_buffer_size_mb * MEBIBYTE) // self.memtables


COMMAND_TUNING: Final = EngineTuning(write_buffer_size_mb=32, max_write_buffer_number=2, block_cache_size_mb=8)
"""Bounds the memory of a command that fills a store from a snapshot."""


def first_keys(keys: Iterator[bytes], count: int) -> tuple[list[bytes], bool]:
    """See `core.ports.StorageEngine.first_keys`. RocksDB reads the block of each key, and tells no size of a value."""
    found = list(islice(keys, min(count, KEYS_MIN)))
    found_bytes = sum(map(len, found))
    deadline = monotonic() + KEYS_S
    for key in keys:
        if len(found) == count or found_bytes >= KEYS_BYTES or monotonic() > deadline:
            return found, True
        found.append(key)
        found_bytes += len(key)
    return found, False


def open_files_max() -> int:
    """RocksDB's ``max_open_files`` under the present limit of the process; -1 is no bound."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    share = limit // OPEN_FILES_SHARE
    return -1 if limit == resource.RLIM_INFINITY or share >= OPEN_FILES_AMPLE else share


def opened[Database](path: Path, database: Callable[[], Database]) -> Database:
    """
    Open a RocksDB directory, in a thread whose priority RocksDB's own threads inherit.

    Args:
        path: The directory.
        database: Opens it.

    Raises:
        OutOfSpaceError: The disk is full; opening needs a little space too.
        StorageFailedError: It cannot be created, is damaged, or another process has it open.
    """
    outcome: Future[Database] = Future()

    def open_nicely() -> None:
        be_nice()
        try:
            outcome.set_result(database())
        except BaseException as error:  # noqa: BLE001 - belongs to whoever waits for it
            outcome.set_exception(error)

    # No pool: those take no work once the main thread of a program has ended.
    threading.Thread(target=open_nicely, name="rocksdb-open").start()
    try:
        return outcome.result()
    except Exception as error:
        msg = f"cannot open the RocksDB directory {path}: {error}; "
        if _is_full(str(error)):
            msg += NO_INODES if lacks_inodes(path) else "free space or enlarge the volume"
            raise OutOfSpaceError(explained(msg)) from error
        if "Permission denied" in str(error):
            msg = denied(path, error)
        elif "Too many open files" in str(error):
            msg += "raise the limit on open files (ulimit -n)"
        else:
            msg += f"if another process uses it, stop that one; if the store is damaged, {REBUILD}"
        raise rocksdb_failure(str(error), msg) from error


def must_be_unused(path: Path) -> None:
    """
    Raise StorageFailedError if another process holds RocksDB's lock on a store, or if this user may not take it.

    This process must not have the store open: closing any descriptor of the file would release its lock.
    """
    try:
        with (path / "LOCK").open("r+b") as lock:
            try:
                os.lockf(lock.fileno(), os.F_TEST, 0)
            except (BlockingIOError, PermissionError) as error:
                msg = f"cannot open the RocksDB directory {path}: another process uses it; stop that one"
                raise StorageFailedError(explained(msg)) from error
    except FileNotFoundError:
        return
    except PermissionError as error:
        raise StorageFailedError(explained(denied(path, error))) from error
    except OSError as error:
        raise StorageFailedError(explained(f"cannot open the RocksDB directory {path}: {error}")) from error


def meaning(text: str, path: Path) -> KvorumError:
    """What an error of an open RocksDB means to those who use the store."""
    if text.startswith("Result incomplete"):
        return WriteStalledError(text)
    if "No such file or directory" in text:
        return StorageFailedError(explained(f"a file in {path} was deleted or moved while the node ran: {text}"))
    message = f"RocksDB in {path} failed: {text}"
    if _is_full(text) and lacks_inodes(path):
        message += f"; {NO_INODES}"
    return OutOfSpaceError(explained(message)) if _is_full(text) else rocksdb_failure(text, message)


def must_not_be_stopped(engine: StorageEngine) -> None:
    """
    Raise the error for which RocksDB refuses writes, if there is one. Call it before a flush.

    RocksDB resumes only while none of its threads is busy, and each flush that it refuses keeps one busy for a second.
    """
    with contextlib.suppress(WriteStalledError):
        engine.write(engine.batch())


def give_flush_a_row(engine: StorageEngine) -> None:
    """RocksDB deletes orphans at the end of a flush, but skips a flush that has nothing to write."""
    batch = engine.batch()
    batch.delete(_UNUSED_KEY)
    with contextlib.suppress(WriteStalledError):  # flushes are running then
        engine.write(batch)


def misuse(path: Path, what: str) -> LocalError:
    """A defect of the caller, not of the disk."""
    return LocalError(explained(f"storage engine in {path} used wrongly: {what}"))


def statistics(figure: Callable[[str], int | None], counters: str) -> EngineStatistics:
    """Figures for status and metrics, out of RocksDB's numeric properties and the text of its counters."""
    counted = dict(_COUNTERS.findall(counters))
    hits, misses, flushed, compacted = (int(counted.get(name, 0)) for name in _COUNTED)
    live_bytes = figure(LIVE_BYTES) or 0
    return EngineStatistics(
        keys=figure("rocksdb.estimate-num-keys") or 0,
        bytes_on_disk=live_bytes,
        held_bytes=max(0, (figure(FILE_BYTES) or 0) - live_bytes),
        cache_hit_rate_percent=100 * hits // (hits + misses) if hits + misses else 0,
        compaction_pending_bytes=figure("rocksdb.estimate-pending-compaction-bytes") or 0,
        flushed_bytes=flushed,
        compacted_bytes=compacted,
    )


def row_bytes(figure: Callable[[str], int | None], text: Callable[[str], str | None]) -> int:
    """Bytes of all rows before compression, out of RocksDB's properties."""
    in_files = sum(map(int, _RAW_SIZES.findall(text("rocksdb.aggregated-table-properties") or "")))
    return (in_files or figure(LIVE_BYTES) or 0) + (figure("rocksdb.cur-size-all-mem-tables") or 0)


def unmerged_bytes(text: Callable[[str], str | None]) -> int:
    """Size of the flushed files and of the level that they are merged into, unless that is the last one in use."""
    sizes = [int(size) * MEBIBYTE for size in _LEVEL_SIZES.findall(text("rocksdb.levelstats") or "")]
    upper = [size for size in sizes[1:] if size][:-1]
    return sum(sizes[:1] + upper[:1])


def table_sizes(text: Callable[[str], str | None]) -> dict[int, int]:
    """The size of each table in use, by the table's number."""
    return {int(number): int(size) for number, size in _TABLE_SIZES.findall(text("rocksdb.sstables") or "")}


def be_nice() -> None:
    """Lower the priority of the calling thread. Only Linux has priorities per thread; elsewhere this does nothing."""
    if sys.platform == "linux":
        # An unusual sandbox may refuse; RocksDB then competes with the event loop.
        with contextlib.suppress(OSError):
            os.nice(_BACKGROUND_NICENESS)


def _is_full(text: str) -> bool:
    return any(spelt in text for spelt in _FULL)


class Cursor(Protocol):
    """RocksDB's iterator, which shows the moment at which it was made."""

    def seek(self, key: bytes, /) -> None:
        """Go to a key, or to the next one."""
        ...

    def seek_for_prev(self, key: bytes, /) -> None:
        """Go to a key, or to the one before."""
        ...

    def next(self) -> None:
        """Go to the next key."""
        ...

    def prev(self) -> None:
        """Go to the key before."""
        ...

    def valid(self) -> bool:
        """Whether it is at a key."""
        ...

    def key(self) -> bytes:
        """The key."""
        ...

    def value(self) -> bytes:
        """Return the value at the cursor."""
        ...

    def status(self) -> None:
        """Raise if it stopped because of an error and not at the end."""
        ...


def must_be_healthy(cursor: Cursor, path: Path) -> None:
    """Raise if an iterator stopped because of an error and not at its end."""
    try:
        cursor.status()
    except Exception as error:  # noqa: BLE001 - bindings raise all kinds
        status = str(error)
    else:
        return
    del cursor  # the traceback keeps this frame
    msg = f"RocksDB in {path} failed while iterating: {status}; if the store is damaged, {REBUILD}"
    raise rocksdb_failure(status, msg)


class IteratorView:
    """
    A consistent view, based on one iterator.

    An iterator always shows the state at its creation, so all reads of this view use the same one. Scans that take
    turns seek back to their positions.

    The iterator has no bounds, and one step passes any number of deleted rows. So it moves only when the next row is
    asked for, and not if no other key fits between the last one and the bound.
    """

    def __init__(self, cursor: Cursor, path: Path, views: WeakSet[OwnedView]) -> None:
        """The view is among ``views`` until it is closed or dropped."""
        views.add(self)
        self._views = views
        # Safety: the only reference. A local variable would outlive `close` in a traceback or a suspended iterator.
        self._cursor = cursor
        self._path = path
        self._user: object = None

    def close(self) -> None:
        """See `core.ports.OwnedView.close`."""
        if self in self._views:
            del self._cursor
            self._views.remove(self)

    def position(self) -> bytes:
        """The key at which the latest read has stopped; empty if there is none."""
        return self._cursor.key() if self._cursor.valid() else b""

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        self._user = None
        self._cursor.seek(key)
        if not self._cursor.valid():
            must_be_healthy(self._cursor, self._path)
            return None
        return self._cursor.value() if self._cursor.key() == key else None

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        return [self.get(key) for key in keys]

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down."""
        if begin >= end:
            return iter(())
        return self._walk_down(begin, end) if reverse else self._walk_up(begin, end)

    def _walk_up(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        me = object()
        last = end.removesuffix(b"\0")  # no key after this one is below the end
        self._cursor.seek(begin)
        self._user = me
        while self._cursor.valid():
            key = self._cursor.key()
            if key >= last:
                if key < end:
                    yield key, self._cursor.value()
                return
            yield key, self._cursor.value()
            if self._user is me:
                self._cursor.next()
            else:
                self._cursor.seek(key + b"\0")
                self._user = me
        must_be_healthy(self._cursor, self._path)

    def _walk_down(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        me, position = object(), end
        while position > begin:
            if self._user is me:
                self._cursor.prev()
            else:
                self._cursor.seek_for_prev(position)
                self._user = me
                if self._cursor.valid() and self._cursor.key() == position:
                    self._cursor.prev()
            if not self._cursor.valid():
                break
            key = self._cursor.key()
            if key < begin:
                return
            position = key
            yield key, self._cursor.value()
        must_be_healthy(self._cursor, self._path)
