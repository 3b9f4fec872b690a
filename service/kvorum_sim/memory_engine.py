"""
The engine of ``memory:`` with the faults of RocksDB on a disk, for the simulator and for tests.

Like RocksDB without its write-ahead log, it loses in a crash what was not flushed. RocksDB also flushes by itself when
its write buffer is full, so some later batches may survive, always the oldest ones.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import OutOfSpaceError, WriteStalledError
from kvorum.core.ports import EngineFiles, EngineStatistics
from kvorum.storage.faults import rocksdb_failure
from kvorum.storage.memory_engine import InMemoryEngine, MemoryView
from kvorum_sim.volume import StoreFolder

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.core.ports import OwnedView
    from kvorum.storage.sorted_rows import Change, SortedRows
    from kvorum_sim.tables import Tables

WRITE_BUFFER_BATCHES: Final = 4096
"""After this many batches the engine flushes by itself, as RocksDB does when its write buffer is full."""

_FULL: Final = "the engine was told that there is no space"


def _bytes_of(batches: Sequence[Sequence[Change]]) -> int:
    return sum(len(key) + len(value or end or b"") for changes in batches for key, value, end in changes)


class _FallibleView(MemoryView):
    """A view whose reads fail as ``folder`` decides."""

    def __init__(self, rows: SortedRows, folder: StoreFolder) -> None:
        self._rows = rows
        self.folder = folder

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        self.folder.read_keys((key,))
        return self._rows.get(key)

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        self.folder.read_keys(keys)
        return self._rows.multi_get(keys)

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down."""
        return self.folder.read_rows(self._rows.iterate(begin, end, reverse=reverse))


class MemoryEngine(_FallibleView, InMemoryEngine):
    """
    `core.ports.StorageEngine` in memory.

    Set ``stalled`` to simulate a write stall, and ``full`` to simulate a full disk: as in RocksDB, writes work until a
    flush has failed, and fail from then on until `go_on`. ``folder`` decides which reads fail.
    """

    def __init__(self) -> None:
        InMemoryEngine.__init__(self)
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
        self._flushed = self._rows
        self._unflushed: list[list[Change]] = []
        self.written_batches = 0
        """How many batches were written so far; `flush` takes such a number."""

    def _apply(self, changes: list[Change]) -> None:
        self._raise_if_stopped()
        if self.stalled:
            msg = "the engine was told to stall"
            raise WriteStalledError(msg)
        if self.refusing:
            raise OutOfSpaceError(_FULL)
        super()._apply(changes)
        self._buffer(changes)

    def _buffer(self, changes: list[Change]) -> None:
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
        return _FallibleView(self._rows, self.folder)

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
        self._flushed = self._with_unflushed(count)
        if self.tables is not None:
            self.tables.flushed(_bytes_of(self._unflushed[:count]))
            self.tables.merge()
        del self._unflushed[:count]

    def _with_unflushed(self, batches: int) -> SortedRows:
        """The flushed rows, and the first so many batches after them."""
        if batches >= len(self._unflushed):
            return self._rows
        return self._flushed.after(chain.from_iterable(self._unflushed[:batches]))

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
        self._rows = self._flushed = self._rows.after([(key, None, None)])

    def holds(self, key: bytes) -> bool:
        """Whether the row exists, even in a bad table."""
        return self._rows.get(key) is not None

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

    def go_on(self) -> None:
        """There is space again: take writes."""
        self.full = self.refusing = False

    def statistics(self) -> EngineStatistics:
        """Only `files` tells a size."""
        return EngineStatistics(keys=self._rows.count)

    def close(self) -> None:
        """Refuse further writes. The rows stay, as on a disk."""
        self._closed = True

    def crashed(self, unflushed_batches_kept: int = 0) -> MemoryEngine:
        """What a new process finds after a crash: everything flushed, and some of the batches written after that."""
        survivor = MemoryEngine()
        survivor._rows = survivor._flushed = self._with_unflushed(unflushed_batches_kept)
        survivor.full = self.full
        if self.tables is not None:
            survivor.tables = self.tables.crashed(_bytes_of(self._unflushed[:unflushed_batches_kept]))
        survivor.folder = replace(self.folder)
        return survivor
