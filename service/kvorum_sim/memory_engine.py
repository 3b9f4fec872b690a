"""
A storage engine in memory, for the simulator and for tests. It passes the same conformance tests as RocksDB.

Like RocksDB without its write-ahead log, it loses in a crash what was not flushed. RocksDB also flushes by itself when
its write buffer is full, so some later batches may survive, always the oldest ones.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import LocalError, OutOfSpaceError, WriteStalledError
from kvorum.core.ports import EngineFiles, EngineStatistics
from kvorum.storage.faults import rocksdb_failure
from kvorum_sim.volume import StoreFolder

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.core.ports import OwnedView, WriteBatch
    from kvorum_sim.tables import Tables

WRITE_BUFFER_BATCHES: Final = 4096
"""After this many batches the engine flushes by itself, as RocksDB does when its write buffer is full."""

KEYS_BYTES: Final = 1024 * 1024

_FULL: Final = "the engine was told that there is no space"

type _Change = tuple[bytes, bytes | None, bytes | None]
"""(key, value, None) puts, (key, None, None) deletes, (begin, None, end) deletes a range."""


def _bytes_of(batches: Sequence[Sequence[_Change]]) -> int:
    return sum(len(key) + len(value or end or b"") for changes in batches for key, value, end in changes)


class MemoryBatch:
    """Changes that take effect together or not at all."""

    __slots__ = ("changes", "spent")

    def __init__(self) -> None:
        self.changes: list[_Change] = []
        self.spent = False

    def put(self, key: bytes, value: bytes) -> None:
        """Set a key."""
        self.changes.append((key, value, None))

    def delete(self, key: bytes) -> None:
        """Remove a key; removing a missing key is no error."""
        self.changes.append((key, None, None))

    def delete_range(self, begin: bytes, end: bytes) -> None:
        """Remove begin <= key < end."""
        self.changes.append((begin, None, end))


class _Map:
    """An ordered map. After somebody took a view of it, the next change makes a copy first."""

    __slots__ = ("keys", "values", "watched")

    def __init__(self, keys: list[bytes], values: dict[bytes, bytes]) -> None:
        self.keys = keys
        self.values = values
        self.watched = False

    def copy(self) -> _Map:
        return _Map(self.keys.copy(), self.values.copy())

    def apply(self, changes: Sequence[_Change]) -> None:
        keys, values = self.keys, self.values
        for key, value, end in changes:
            if value is not None:
                if key not in values:
                    insort(keys, key)
                values[key] = value
            elif end is None:
                if values.pop(key, None) is not None:
                    del keys[bisect_left(keys, key)]
            elif key < end:
                first, last = bisect_left(keys, key), bisect_left(keys, end)
                for removed in keys[first:last]:
                    del values[removed]
                del keys[first:last]

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        keys, values = self.keys, self.values
        first, last = bisect_left(keys, begin), bisect_left(keys, end)
        positions = range(last - 1, first - 1, -1) if reverse else range(first, last)
        return ((keys[position], values[keys[position]]) for position in positions)


class _FrozenView:
    """A view of a map that doesn't change any more."""

    def __init__(self, frozen: _Map, folder: StoreFolder) -> None:
        self.folder = folder
        self._map = frozen

    def close(self) -> None:
        """Any later read fails, as with RocksDB."""
        self.__dict__.pop("_map", None)

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        self.folder.read_keys((key,))
        return self._map.values.get(key)

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        self.folder.read_keys(keys)
        return [self._map.values.get(key) for key in keys]

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down."""
        return self.folder.read_rows(self._map.iterate(begin, end, reverse=reverse))


class MemoryEngine:
    """
    `core.ports.StorageEngine` in memory.

    Set ``stalled`` to simulate a write stall, and ``full`` to simulate a full disk: as in RocksDB, writes work until a
    flush has failed, and fail from then on until `go_on`. ``folder`` decides which reads fail.
    """

    def __init__(self) -> None:
        self.folder = StoreFolder()
        self.stopped_by = ""
        """The status of a failed compaction. Writes and flushes fail with it until the engine is opened again."""
        self.file_bytes = 0
        self.tables: Tables | None = None
        """The size of the files, on a volume that can fill up."""
        self.stalled = False
        self.full = False
        self.refusing = False
        """A flush has failed because there was no space."""
        self._map = _Map([], {})
        self._flushed = self._map.copy()
        self._unflushed: list[list[_Change]] = []
        self.written_batches = 0
        """How many batches were written so far; `flush` takes such a number."""
        self._closed = False

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        self.folder.read_keys((key,))
        return self._map.values.get(key)

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        self.folder.read_keys(keys)
        return [self._map.values.get(key) for key in keys]

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down, as of this moment."""
        self._map.watched = True
        return self.folder.read_rows(self._map.iterate(begin, end, reverse=reverse))

    def iterate_once(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """There is no cache here."""
        return self.iterate(begin, end)

    def first_keys(self, begin: bytes, end: bytes, count: int, *, once: bool) -> tuple[list[bytes], bool]:
        """A real engine ends a slice by its time. Here the bytes of the rows stand for that time."""
        del once
        found: list[bytes] = []
        passed_bytes = 0
        for key, value in self.iterate(begin, end):
            if len(found) == count or (passed_bytes >= KEYS_BYTES and len(found) > 1):
                return found, True
            found.append(key)
            passed_bytes += len(key) + len(value)
        return found, False

    def batch(self) -> WriteBatch:
        """An empty batch for `write`."""
        return MemoryBatch()

    def write(self, batch: WriteBatch) -> None:
        """
        Write a batch. It can't be used again, even after an error.

        Raises:
            WriteStalledError: The engine was told to stall; nothing was written.
            OutOfSpaceError: A flush has failed; nothing was written.
        """
        assert isinstance(batch, MemoryBatch), "a batch of another engine"
        if self._closed or batch.spent:
            msg = "write to a closed engine" if self._closed else "this batch was written before; build a new one"
            raise LocalError(msg)
        batch.spent = True
        self._raise_if_stopped()
        if self.stalled:
            msg = "the engine was told to stall"
            raise WriteStalledError(msg)
        if self.refusing:
            raise OutOfSpaceError(_FULL)
        if self._map.watched:
            self._map = self._map.copy()
        self._map.apply(batch.changes)
        self._buffer(batch.changes)

    def _buffer(self, changes: list[_Change]) -> None:
        self._unflushed.append(changes)
        self.written_batches += 1
        if self.tables is not None:
            self.tables.unflushed_bytes += _bytes_of([changes])
        if len(self._unflushed) >= WRITE_BUFFER_BATCHES or (self.tables is not None and self.tables.is_buffer_full):
            self.refusing = self.full
            if not self.full:
                self.flush()

    def snapshot(self) -> OwnedView:
        """A view that stays as it is now."""
        self._map.watched = True
        return _FrozenView(self._map, self.folder)

    def flush(self, batches: int | None = None) -> None:
        """
        Make what was written survive `crashed`.

        Args:
            batches: Flush only the first so many batches; None: all.

        Raises:
            OutOfSpaceError: There is no space; nothing is lost.
        """
        self._raise_if_stopped()
        if self.full or self.refusing:
            self.refusing = True
            raise OutOfSpaceError(_FULL)
        later = 0 if batches is None else self.written_batches - batches
        count = max(len(self._unflushed) - later, 0)
        for changes in self._unflushed[:count]:
            self._flushed.apply(changes)
        if self.tables is not None:
            self.tables.flushed(_bytes_of(self._unflushed[:count]))
            self.tables.merge()
        del self._unflushed[:count]

    def compact(self, kept_share: float = 1.0) -> None:
        """Deleted rows take space only in `tables`. A compaction reads all tables, and a bad one stops the engine."""
        if self.tables is not None:
            self.flush()
            self.tables.rewrite(kept_share, self.row_bytes())
        if self.folder.bad_tables and not self.stopped_by:
            self.stopped_by = self.folder.read_table(min(self.folder.bad_tables))

    @property
    def flushed_batches(self) -> int:
        """How many of `written_batches` survive any crash."""
        return self.written_batches - len(self._unflushed)

    def lose(self, key: bytes) -> None:
        """Drop a row for good, and without any error. Older views keep it."""
        self.flush()
        self._map = self._map.copy()
        for rows in (self._map, self._flushed):
            rows.apply([(key, None, None)])

    def holds(self, key: bytes) -> bool:
        """Whether the row exists, even in a bad table."""
        return key in self._map.values

    def _raise_if_stopped(self) -> None:
        if self.stopped_by:
            raise rocksdb_failure(self.stopped_by, self.stopped_by)

    def files(self) -> EngineFiles:
        """Without `tables`, there are none unless a test sets ``file_bytes``, and a sweep is always due."""
        return EngineFiles(self.file_bytes, float("inf")) if self.tables is None else self.tables.files()

    def tend(self, files: EngineFiles) -> None:
        """Let the compactions of `tables` go on."""
        del files
        if self.tables is not None:
            self.tables.tend(self.row_bytes)

    def row_bytes(self) -> int:
        """Bytes of all keys and values."""
        return sum(map(len, self._map.keys)) + sum(map(len, self._map.values.values()))

    def go_on(self) -> None:
        """There is space again: take writes."""
        self.full = self.refusing = False

    def statistics(self) -> EngineStatistics:
        """Figures for status and metrics."""
        return EngineStatistics(keys=len(self._map.keys))

    def close(self) -> None:
        """Refuse further writes."""
        self._closed = True

    def crashed(self, unflushed_batches_kept: int = 0) -> MemoryEngine:
        """What a new process finds after a crash: everything flushed, and some of the batches written after that."""
        survivor = MemoryEngine()
        survivor._map = self._flushed.copy()
        for changes in self._unflushed[:unflushed_batches_kept]:
            survivor._map.apply(changes)
        survivor._flushed = survivor._map.copy()
        survivor.full = self.full
        if self.tables is not None:
            survivor.tables = self.tables.crashed(_bytes_of(self._unflushed[:unflushed_batches_kept]))
        survivor.folder = replace(self.folder)
        return survivor
