"""
Checks the files that a running node's next start needs, and changes nothing.

The node goes on appending, compacting and deleting meanwhile. Two rules prevent false alarms: only bytes that are
durable are checked, and a flaw counts only if the node still needs the file after the flaw was seen.
"""

from __future__ import annotations

import errno
import os
import re
import zlib
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, cast

from kvorum.core.damage import TABLE_SUFFIX, DamagedDataError, Fault, Finding
from kvorum.storage._manifest import BLOCK_BYTES, ManifestReader
from kvorum.storage.faults import UNREADABLE
from kvorum.storage.layout import IDENTITY, LOG, STORE_POINTER
from kvorum.storage.pin import explained
from kvorum.storage.wal.layout import FILE_HEADER_BYTES, FRAME_BYTES, encode_file_header

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.engines import Engine
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.table_spans import TableSpan
    from kvorum.storage.wal.segmented_log import SegmentedLog
    from kvorum.storage.wal.segments import Segment

STEP_BYTES: Final = 64 * 1024
"""A step ends once it has read this much of the log."""
TABLE_STEP_BYTES: Final = 1024 * 1024
"""A step in a table can be longer, because its one read does not hold the interpreter lock."""
PAGE_BYTES: Final = 4096
"""What a step counts for a small read."""
ADVICE_BYTES: Final = 128 * 1024
"""Linux cuts a request to read ahead down to the device's window, which has this size by default."""
INDEX_PARTS: Final = 16
"""The index and the filter lie in the last of so many parts of a table, unless its rows are tiny or its keys huge."""

_TABLE_MAGIC: Final = (0x88E241B785F4CFF7).to_bytes(8, "little")
"""The last bytes of every table."""
_CURRENT: Final = re.compile(rb"MANIFEST-\d+\n")

type _Steps = Generator[int]


def check_files(directory: DataDirectory, stores: StagedStores, log: SegmentedLog, only: str = "") -> _Steps:
    """
    Check the files in small steps, each of which blocks and yields the number of bytes that it has read.

    Any thread may take a step. Of a table, only the size and the end are checked: `fetch_table` and reading the rows
    do the rest.

    Args:
        directory: Of the node.
        stores: Its store.
        log: Its log.
        only: A `Finding.file`. This file is read whole from the disk, even a table. All other files are left out.

    Raises:
        DamagedDataError: A file is missing, unreadable or wrong.
        OSError: A file could not be checked, for example for lack of descriptors.
        StorageFailedError: The directory was moved or deleted.
    """
    for name in (IDENTITY, STORE_POINTER):
        if only in ("", name):
            with _as_damage(directory, name):
                directory.read_again(name)
    yield PAGE_BYTES
    engine = cast("Engine", stores.engine)
    store = _store_name(engine)

    def is_current() -> bool:
        return stores.engine is engine

    if not only or only.startswith((f"{store}/CURRENT", f"{store}/MANIFEST")):
        yield from _while_needed(_check_manifest(directory, store, engine), is_current)
    yield from _while_needed(_check_tables(directory, store, engine, only), is_current)
    for segment in log.segments():
        if only in ("", name := f"{LOG}/{segment.path.name}"):
            steps = _check_file(directory, name, partial(_read_segment, segment))
            yield from _while_needed(steps, partial(log.keeps, segment))


def fetch_table(directory: DataDirectory, stores: StagedStores, table: TableSpan, *, anew: bool) -> _Steps:
    """
    Bring a table into the page cache, in steps and with errors like those of `check_files`.

    With ``anew``, the whole table comes from the disk. A table that the store has given up is no error.
    """
    engine = cast("Engine", stores.engine)
    name = _table_name(_store_name(engine), table.number)
    try:
        yield from _check_file(directory, name, partial(_fetch_table, table.size, anew=anew))
    except DamagedDataError:
        if stores.engine is engine and engine.table_sizes().get(table.number) == table.size:
            raise


def _store_name(engine: Engine) -> str:
    """During an install, the directory names the next store already."""
    return Path(explained(str(engine.path))).name


def _table_name(store: str, number: int) -> str:
    return f"{store}/{number:06d}{TABLE_SUFFIX}"


def _while_needed(steps: _Steps, is_needed: Callable[[], bool]) -> _Steps:
    """Stop once the node gives the files up, and ignore what has failed for that reason."""
    with closing(steps):
        try:
            for size in steps:
                yield size
                if not is_needed():
                    return
        except Exception:  # a closed engine raises whatever its binding likes
            if is_needed():
                raise


def _check_file(directory: DataDirectory, name: str, read: Callable[[BinaryIO], _Steps]) -> _Steps:
    with _as_damage(directory, name) as route, route.open("rb") as file:
        yield from read(file)


@contextmanager
def _as_damage(directory: DataDirectory, name: str) -> Iterator[Path]:
    """Gives the route to a file. The block raises ValueError for wrong bytes, and OSError for a failed read."""
    path = directory.path / name
    try:
        yield directory.pin.route(path)
    except ValueError as error:
        raise DamagedDataError(Finding(f"{path} is damaged: {error}", Fault.CHECKSUM, name)) from error
    except OSError as error:
        if error.errno not in {*UNREADABLE, errno.ENOENT}:
            raise  # it says nothing about the file
        directory.pin.check()
        raise DamagedDataError(Finding(f"{path} cannot be read: {error.strerror}", Fault.READ, name)) from error


def _check_manifest(directory: DataDirectory, store: str, engine: Engine) -> _Steps:
    # The tables first: RocksDB records a table before using it, so a MANIFEST that is read later has the record.
    reader = ManifestReader(engine.table_sizes())
    manifest = _current_manifest(directory, store)

    def read_manifest(file: BinaryIO) -> _Steps:
        yield from _read_blocks(reader, file)
        if lost := reader.unrecorded & engine.table_sizes().items():
            msg = f"its end is lost, with the record of table {min(lost)[0]}"
            raise ValueError(msg)

    steps = _check_file(directory, manifest, read_manifest)
    yield from _while_needed(steps, lambda: _current_manifest(directory, store) == manifest)


def _check_tables(directory: DataDirectory, store: str, engine: Engine, only: str) -> _Steps:
    sizes = engine.table_sizes()
    while sizes:
        number, size = sizes.popitem()
        if only not in ("", name := _table_name(store, number)):
            continue
        try:
            yield from _check_file(directory, name, partial(_read_table if only else _check_table_end, size))
        except DamagedDataError:
            live = engine.table_sizes()
            if number in live:
                raise
            sizes = dict(sizes.items() & live.items())


def _current_manifest(directory: DataDirectory, store: str) -> str:
    with _as_damage(directory, f"{store}/CURRENT") as route:
        name = route.read_bytes()
        if not _CURRENT.fullmatch(name):
            msg = "it names no MANIFEST"
            raise ValueError(msg)
    return f"{store}/{name.decode().strip()}"


def _read_blocks(reader: ManifestReader, file: BinaryIO) -> _Steps:
    size = os.fstat(file.fileno()).st_size
    _drop_from_cache(file, size)
    for offset in range(0, size, BLOCK_BYTES):
        block = _read_exactly(file, min(BLOCK_BYTES, size - offset))
        reader.take(block)
        yield len(block)


def _read_table(size: int, file: BinaryIO) -> _Steps:
    _drop_from_cache(file, size)
    yield from _read_table_from(0, size, file)


def _fetch_table(size: int, file: BinaryIO, *, anew: bool) -> _Steps:
    """
    Linux counts a page that was read twice into the working set. So the rows are only asked for, and not read.

    The end of the table is read, because RocksDB keeps the index and the filter in memory, and would meet no error.
    """
    if anew:
        _drop_from_cache(file, size)
    rows_end = size - size // INDEX_PARTS if hasattr(os, "posix_fadvise") else 0
    for begin in range(0, rows_end, TABLE_STEP_BYTES):
        if not os.fstat(file.fileno()).st_nlink:
            break  # a compaction has replaced the table, and this descriptor holds its space
        end = min(begin + TABLE_STEP_BYTES, rows_end)
        for offset in range(begin, end, ADVICE_BYTES):
            os.posix_fadvise(file.fileno(), offset, ADVICE_BYTES, os.POSIX_FADV_WILLNEED)
        os.pread(file.fileno(), 1, end - 1)  # waits for the disk
        yield end - begin
    yield from _read_table_from(rows_end, size, file)


def _read_table_from(offset: int, size: int, file: BinaryIO) -> _Steps:
    file.seek(offset)
    buffer = bytearray(TABLE_STEP_BYTES)
    while read_bytes := os.readv(file.fileno(), [buffer]):
        yield read_bytes
    yield from _check_table_end(size, file)


def _check_table_end(size: int, file: BinaryIO) -> _Steps:
    found = os.fstat(file.fileno()).st_size
    if found != size:
        msg = f"it has {found} bytes instead of {size}"
        raise ValueError(msg)
    file.seek(size - len(_TABLE_MAGIC))
    if file.read() != _TABLE_MAGIC:
        msg = "it does not end like a table"
        raise ValueError(msg)
    yield PAGE_BYTES


def _read_segment(segment: Segment, file: BinaryIO) -> _Steps:
    """Check each durable group (docs/internals/formats/log.md). It is read in pieces, as it may have megabytes."""
    end = segment.end
    _drop_from_cache(file, end)
    if _read_exactly(file, FILE_HEADER_BYTES) != encode_file_header(segment.number, segment.salt):
        msg = "its header is wrong"
        raise ValueError(msg)
    offset, reported = FILE_HEADER_BYTES, 0
    while offset < end:
        group_offset, frame = offset, _read_exactly(file, FRAME_BYTES)
        body_bytes, wanted = int.from_bytes(frame[:4]), int.from_bytes(frame[-4:])
        checksum = zlib.crc32(frame[:-4])
        offset += FRAME_BYTES
        group_end = min(offset + body_bytes, end)
        while offset < group_end:
            piece = _read_exactly(file, min(STEP_BYTES, group_end - offset))
            checksum = zlib.crc32(piece, checksum)
            offset += len(piece)
            if offset - reported >= STEP_BYTES:
                yield offset - reported
                reported = offset
        if checksum != wanted:
            msg = f"the checksum of the group at offset {group_offset} does not match"
            raise ValueError(msg)
    yield offset - reported


def _read_exactly(file: BinaryIO, size: int) -> bytes:
    data = file.read(size)
    if len(data) < size:
        msg = f"it was cut short at offset {file.tell()}"
        raise ValueError(msg)
    return data


def _drop_from_cache(file: BinaryIO, size: int) -> None:
    """The page cache would hide damage on the disk until the machine restarts."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(file.fileno(), 0, size, os.POSIX_FADV_DONTNEED)
