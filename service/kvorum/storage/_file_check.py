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
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final, TypeAlias, cast

from kvorum.core.errors import StartupError, StorageFailedError
from kvorum.storage._manifest import BLOCK_BYTES, ManifestReader
from kvorum.storage.pin import explained
from kvorum.storage.wal.layout import FILE_HEADER_BYTES, FRAME_BYTES, encode_file_header

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from pathlib import Path

    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.engines import Engine
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.wal.segmented_log import SegmentedLog
    from kvorum.storage.wal.segments import Segment

STEP_BYTES: Final = 64 * 1024
"""A step ends once it has read this much of the log."""
TABLE_STEP_BYTES: Final = 1024 * 1024
"""A step in a table can be longer, because its one read does not hold the interpreter lock."""
PAGE_BYTES: Final = 4096
"""What a step counts for a small read."""

_TABLE_MAGIC: Final = (0x88E241B785F4CFF7).to_bytes(8, "little")
"""The last bytes of every table."""
_CURRENT: Final = re.compile(rb"MANIFEST-\d+\n")
_DAMAGE: Final = frozenset({errno.ENOENT, errno.EIO, errno.EBADMSG, getattr(errno, "EUCLEAN", errno.EIO)})
"""With the last two, Linux's file systems report damage to their own structures."""

_Steps: TypeAlias = "Generator[int, None, None]"


class DamagedFileError(StorageFailedError):
    """A file that the next start needs is missing or damaged."""


def check_files(directory: DataDirectory, stores: StagedStores, log: SegmentedLog) -> _Steps:
    """
    Check the files in small steps, each of which blocks and yields the number of bytes that it has read.

    Any thread may take a step. A table is fetched from the disk anew, but only its size and its end are checked:
    reading the rows afterwards does the rest.

    Raises:
        DamagedFileError: The text names the file and the flaw.
        OSError: A file could not be checked, for example for lack of descriptors.
        StorageFailedError: The directory was moved or deleted.
    """
    try:
        directory.check_own_files()
    except StartupError as error:
        raise DamagedFileError(explained(str(error)).partition("; ")[0]) from error  # without the advice
    except OSError as error:
        raise _as_damage(error.filename or directory.path, error) from error
    yield PAGE_BYTES
    engine = cast("Engine", stores.engine)
    yield from _while_needed(_check_store(engine), lambda: stores.engine is engine)
    for segment in log.segments():
        steps = _check_file(directory.pin.route(segment.path), partial(_read_segment, segment))
        yield from _while_needed(steps, partial(log.keeps, segment))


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


def _check_file(path: Path, read: Callable[[BinaryIO], _Steps]) -> _Steps:
    """``read`` raises ValueError for a flaw."""
    try:
        with path.open("rb") as file:
            yield from read(file)
    except (OSError, ValueError) as error:
        raise _as_damage(path, error) from error


def _as_damage(path: Path, error: OSError | ValueError) -> DamagedFileError:
    """Raises the error itself if it says nothing about the file."""
    if isinstance(error, ValueError):
        return DamagedFileError(explained(f"{path} is damaged: {error}"))
    if error.errno not in _DAMAGE:
        raise error
    return DamagedFileError(explained(f"{path} cannot be read: {error.strerror}"))


def _check_store(engine: Engine) -> _Steps:
    # The tables first: RocksDB records a table before using it, so a MANIFEST that is read later has the record.
    sizes = engine.table_sizes()
    manifest, reader = _current_manifest(engine.path), ManifestReader(sizes)

    def read_manifest(file: BinaryIO) -> _Steps:
        yield from _read_blocks(reader, file)
        if lost := reader.unrecorded & engine.table_sizes().items():
            msg = f"its end is lost, with the record of table {min(lost)[0]}"
            raise ValueError(msg)

    yield from _while_needed(_check_file(manifest, read_manifest), lambda: _current_manifest(engine.path) == manifest)
    while sizes:
        number, size = sizes.popitem()
        try:
            yield from _check_file(engine.path / f"{number:06d}.sst", partial(_read_table, size))
        except DamagedFileError:
            live = engine.table_sizes()
            if number in live:
                raise
            sizes = dict(sizes.items() & live.items())


def _current_manifest(store: Path) -> Path:
    path = store / "CURRENT"
    try:
        name = path.read_bytes()
    except OSError as error:
        raise _as_damage(path, error) from error
    if not _CURRENT.fullmatch(name):
        raise _as_damage(path, ValueError("it names no MANIFEST"))
    return store / name.decode().strip()


def _read_blocks(reader: ManifestReader, file: BinaryIO) -> _Steps:
    size = os.fstat(file.fileno()).st_size
    _drop_from_cache(file, size)
    for offset in range(0, size, BLOCK_BYTES):
        block = _read_exactly(file, min(BLOCK_BYTES, size - offset))
        reader.take(block)
        yield len(block)


def _read_table(size: int, file: BinaryIO) -> _Steps:
    found = os.fstat(file.fileno()).st_size
    if found != size:
        msg = f"it has {found} bytes instead of {size}"
        raise ValueError(msg)
    _drop_from_cache(file, size)
    buffer = bytearray(TABLE_STEP_BYTES)
    while read_bytes := os.readv(file.fileno(), [buffer]):
        yield read_bytes
    file.seek(size - len(_TABLE_MAGIC))
    if file.read() != _TABLE_MAGIC:
        msg = "it does not end like a table"
        raise ValueError(msg)
    yield PAGE_BYTES


def _read_segment(segment: Segment, file: BinaryIO) -> _Steps:
    """Check each durable group (docs/formats/log.md). A group may have many megabytes, so it is read in pieces."""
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
