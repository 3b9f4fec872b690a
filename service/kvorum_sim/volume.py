"""Decides which reads of a node's files fail. The errors have RocksDB's texts, so the real code must recognise them."""

from __future__ import annotations

import errno
import zlib
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from kvorum.core.damage import TABLE_SUFFIX, Fault
from kvorum.storage.faults import rocksdb_failure
from kvorum.storage.layout import LOG

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

TABLES_PER_KIND: Final = 4
"""The rows of each kind are spread over so many tables."""

COLD_TABLE: Final = 256 * TABLES_PER_KIND
"""Holds old rows, which only a compaction reads."""

ALL_TABLES: Final = frozenset(range(COLD_TABLE + 1))

_EIO: Final = "Input/output error"


def tables_of_kind(key: bytes) -> range:
    """The tables of all rows that have this key's first byte."""
    first = key[0] * TABLES_PER_KIND
    return range(first, first + TABLES_PER_KIND)


def table_of(key: bytes) -> int:
    """The table that a read of this key needs."""
    return tables_of_kind(key)[zlib.crc32(key) % TABLES_PER_KIND]


@dataclass(frozen=True, slots=True)
class Outage:
    """What cannot be read for a while."""

    tables: frozenset[int] = frozenset()
    log: bool = False
    """The entries that an open log has to fetch from its files."""
    recovery: bool = False
    """The log's files, when a start reads them."""
    mark: bool = False
    """The mark, which cannot be written either."""


NO_OUTAGE: Final = Outage()


class Volume:
    """The storage below a node's log and stores."""

    def __init__(self) -> None:
        self.outage = NO_OUTAGE
        self.is_spared = False
        self.failures: list[tuple[Fault, str]] = []
        """The fault and the file of every read that has failed."""

    @property
    def has_met_wrong_checksum(self) -> bool:
        """Whether any read has, in whichever store."""
        return any(fault == Fault.CHECKSUM for fault, _ in self.failures)

    @contextmanager
    def spared(self) -> Iterator[None]:
        """No read fails in this block: for the judges' own reads."""
        was_spared, self.is_spared = self.is_spared, True
        try:
            yield
        finally:
            self.is_spared = was_spared

    def fail(self, file: str) -> None:
        """Raise the error of a failed read, unless the volume is spared."""
        if not self.is_spared:
            self.failures.append((Fault.READ, file))
            raise OSError(errno.EIO, _EIO)

    def read_log(self, path: Path, *, whole: bool) -> None:
        """Raises OSError during an outage of the log. Only a start reads a ``whole`` file."""
        if self.outage.recovery if whole else self.outage.log:
            self.fail(f"{LOG}/{path.name}")


@dataclass(slots=True)
class StoreFolder:
    """What the directory of a store holds besides the rows."""

    volume: Volume = field(default_factory=Volume)
    number: int = 0
    """Each installed snapshot gets the next one."""
    mark: str | None = None
    corrupt: frozenset[int] = frozenset()
    """The tables with a wrong checksum."""
    was_marked_corrupt: bool = False
    """For the judge: whether the mark has ever named a wrong checksum."""

    @property
    def name(self) -> str:
        """As in a data directory."""
        return f"state.{self.number}" if self.number else "state"

    @property
    def bad_tables(self) -> frozenset[int]:
        """The tables whose reads fail now."""
        return self.corrupt | self.volume.outage.tables

    def file_of(self, table: int) -> str:
        """The path within the data directory."""
        return f"{self.name}/{table:06d}{TABLE_SUFFIX}"

    def read_table(self, table: int) -> str:
        """RocksDB's status; empty if the read succeeds."""
        volume, file = self.volume, self.file_of(table)
        if volume.is_spared:
            return ""
        if table in volume.outage.tables:
            volume.failures.append((Fault.READ, file))
            return f"IO error: While pread offset 0 len 4096: /simulated/{file}: {_EIO}"
        if table in self.corrupt:
            volume.failures.append((Fault.CHECKSUM, file))
            return f"Corruption: block checksum mismatch in /simulated/{file} offset 0 size 4096"
        return ""

    def check_tables(self) -> None:
        """Raises for the first bad table, as a scan does."""
        if self.bad_tables:
            status = self.read_table(min(self.bad_tables))
            raise rocksdb_failure(status, status)

    def read_keys(self, keys: Iterable[bytes]) -> None:
        """Raises if a key lies in a bad table."""
        if self.corrupt or self.volume.outage.tables:
            for key in keys:
                if status := self.read_table(table_of(key)):
                    raise Exception(status)  # noqa: TRY002 - as rocksdict's `get` does

    def read_rows(self, rows: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        """Raises at the first row in a bad table."""
        for row in rows:
            if (self.corrupt or self.volume.outage.tables) and (status := self.read_table(table_of(row[0]))):
                raise rocksdb_failure(status, status)
            yield row
