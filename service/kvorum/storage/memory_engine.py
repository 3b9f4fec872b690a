"""The storage engine of ``memory:`` and of the simulator. It passes the same conformance tests as RocksDB."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.errors import LocalError
from kvorum.core.ports import EngineFiles, EngineStatistics
from kvorum.storage.sorted_rows import Change, SortedRows

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.core.ports import OwnedView, WriteBatch

KEYS_BYTES: Final = 1024 * 1024
"""`first_keys` ends once it has passed rows of this size."""


class MemoryBatch:
    """Changes that take effect together or not at all."""

    __slots__ = ("changes", "spent")

    def __init__(self) -> None:
        self.changes: list[Change] = []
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


class MemoryView:
    """`core.ports.OwnedView` of some rows."""

    def __init__(self, rows: SortedRows) -> None:
        self._rows = rows

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        return self._rows.get(key)

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        return self._rows.multi_get(keys)

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with begin <= key < end, in order or from the upper end down, as of this moment."""
        return self._rows.iterate(begin, end, reverse=reverse)

    def close(self) -> None:
        """Release the rows. Any later read fails, as with RocksDB."""
        self.__dict__.pop("_rows", None)


class InMemoryEngine(MemoryView):
    """`core.ports.StorageEngine` without files. One thread writes; any thread may read, and sees only whole batches."""

    def __init__(self) -> None:
        super().__init__(SortedRows())
        self._closed = False

    def iterate_once(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """There is no cache here."""
        return self.iterate(begin, end)

    def first_keys(self, begin: bytes, end: bytes, count: int, *, once: bool) -> tuple[list[bytes], bool]:
        """RocksDB ends a slice by its time. Here the bytes of the rows stand for that time."""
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
        """Make a batch visible. It can't be used again, even after an error."""
        assert isinstance(batch, MemoryBatch), "a batch of another engine"
        if self._closed or batch.spent:
            msg = "write to a closed engine" if self._closed else "this batch was written before; build a new one"
            raise LocalError(msg)
        batch.spent = True
        self._apply(batch.changes)

    def _apply(self, changes: list[Change]) -> None:
        self._rows = self._rows.after(changes)

    def snapshot(self) -> OwnedView:
        """A view that stays as it is now."""
        return MemoryView(self._rows)

    def flush(self) -> None:
        """Nothing outlives the process."""

    def compact(self, kept_share: float = 1.0) -> None:
        """Deleted rows take no space."""

    def files(self) -> EngineFiles:
        """The rows stand for the files. A sweep has no compaction to wait for."""
        return EngineFiles(self.row_bytes(), float("inf"))

    def tend(self, files: EngineFiles) -> None:
        """There are no compactions."""

    def row_bytes(self) -> int:
        """Bytes of all keys and values."""
        return self._rows.size_bytes

    def statistics(self) -> EngineStatistics:
        """Figures for status and metrics."""
        return EngineStatistics(keys=self._rows.count, bytes_on_disk=self.row_bytes())

    def close(self) -> None:
        """Release the rows, and refuse further writes."""
        self._closed = True
        super().close()
