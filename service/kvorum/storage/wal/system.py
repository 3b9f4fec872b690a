"""
The few system calls of the log, in one value, so that tests can make each of them fail and a simulator can answer them.

A failed fsync, a full disk or a power cut cannot be had on demand from a healthy machine, and they decide whether an
acknowledged write is safe. Everything the log asks of the operating system stands here; nothing goes around it.
"""

from __future__ import annotations

import errno
import fcntl
import os
import secrets
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from kvorum.storage.ownership import sync_directory
from kvorum.storage.pin import DirectoryLostError, leads_to

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from kvorum.storage.pin import Pin


_FULL_SYNC: Final[int] = getattr(fcntl, "F_FULLFSYNC", 0)


def _create(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644)


def _open_to_read(path: Path) -> int:
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC)


def _open_to_write(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_CLOEXEC)


def _read_file(path: Path) -> bytes:
    return path.read_bytes()


def _list_directory(path: Path) -> list[Path]:
    return list(path.iterdir())


def _unlink(path: Path) -> None:
    path.unlink()


def _file_size(path: Path) -> int:
    return path.stat().st_size


def _truncate(path: Path, size: int) -> None:
    os.truncate(path, size)


def _extend(descriptor: int, offset: int, size: int) -> None:
    """Where no space can be reserved, as on macOS: the file reads as zeros, and a full disk shows at a write."""
    os.ftruncate(descriptor, offset + size)


def _sync_fully(descriptor: int) -> None:
    """On macOS, fsync leaves the data in the cache of the disk; this empties it, with all that was synced before."""
    try:
        fcntl.fcntl(descriptor, _FULL_SYNC)
    except OSError as error:
        # Safety: only if the file system lacks it. After a sync that has failed, a second one proves nothing.
        if error.errno not in {errno.ENOTSUP, errno.ENOTTY, errno.EINVAL}:
            raise
        os.fsync(descriptor)


def _draw_salt() -> int:
    return secrets.randbelow(2**32 - 1) + 1


@dataclass(frozen=True, slots=True)
class SystemCalls:
    """Defaults are the real ones. A descriptor is whatever `create` and the two calls that open return."""

    allocate: Callable[[int, int, int], None] = os.posix_fallocate if hasattr(os, "posix_fallocate") else _extend
    write: Callable[[int, Sequence[bytes | memoryview], int], int] = os.pwritev
    sync_data: Callable[[int], None] = _sync_fully if _FULL_SYNC else getattr(os, "fdatasync", os.fsync)
    sync_file: Callable[[int], None] = _sync_fully if _FULL_SYNC else os.fsync
    sync_directory: Callable[[Path], None] = sync_directory
    create: Callable[[Path], int] = _create
    """A new file, to write; it must not exist."""
    open_to_read: Callable[[Path], int] = _open_to_read
    open_to_write: Callable[[Path], int] = _open_to_write
    read: Callable[[int, int, int], bytes] = os.pread
    close: Callable[[int], None] = os.close
    read_file: Callable[[Path], bytes] = _read_file
    list_directory: Callable[[Path], list[Path]] = _list_directory
    unlink: Callable[[Path], None] = _unlink
    file_size: Callable[[Path], int] = _file_size
    truncate: Callable[[Path, int], None] = _truncate
    check: Callable[[], None] = lambda: None
    """Raises `DirectoryLostError` if the newest file, or a directory above it, is no longer at its path."""
    draw_salt: Callable[[], int] = _draw_salt
    """A fresh salt for a segment: never 0, and not to be foreseen by whoever writes values."""


REAL: Final = SystemCalls()


def pinned(pin: Pin) -> SystemCalls:
    """The real calls for a log in an open data directory. They never reach a directory that has taken its place."""
    newest: list[tuple[Path, os.stat_result]] = []

    def routed[T](call: Callable[..., T]) -> Callable[..., T]:
        def by_route(path: Path, *arguments: int) -> T:
            try:
                return call(pin.route(path), *arguments)
            except OSError as error:
                pin.check()
                if isinstance(error, FileNotFoundError):  # the log asks only for files that it has seen
                    raise DirectoryLostError(path) from error
                error.filename = os.fspath(path)
                raise

        return by_route

    def create(path: Path) -> int:
        check()  # Safety: the loss of the file before this one must not go unnoticed
        descriptor = routed(_create)(path)
        newest.append((path, os.fstat(descriptor)))
        del newest[:-2]
        return descriptor

    def unlink(path: Path) -> None:
        newest[:] = [file for file in newest if file[0] != path]  # on a full disk, the file before is the newest again
        routed(_unlink)(path)

    def check() -> None:
        for file in newest[-1:]:
            if not leads_to(*file) and file in newest:  # the log's thread may have deleted it just now
                pin.check(file)

    return replace(
        REAL,
        sync_directory=routed(sync_directory),
        create=create,
        open_to_read=routed(_open_to_read),
        open_to_write=routed(_open_to_write),
        read_file=routed(_read_file),
        list_directory=lambda path: [path / entry.name for entry in routed(_list_directory)(path)],
        unlink=unlink,
        file_size=routed(_file_size),
        truncate=routed(_truncate),
        check=check,
    )
