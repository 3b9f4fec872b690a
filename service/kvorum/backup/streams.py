"""Adapts between iterators of bytes and the file objects that libraries read."""

from __future__ import annotations

import importlib.util
import io
from typing import TYPE_CHECKING, Final

from kvorum.backup.chunks import SnapshotFileError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from _typeshed import WriteableBuffer

PIECE_BYTES: Final = 1 << 20


class _Pieces(io.RawIOBase):
    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = filter(None, pieces)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        target, rest = memoryview(buffer), self._rest or memoryview(next(self._pieces, b""))
        size = min(len(target), len(rest))
        target[:size], self._rest = rest[:size], rest[size:]
        return size


def as_file(pieces: Iterable[bytes]) -> io.BufferedReader:
    """A file that holds the pieces; what they raise, its `read` raises."""
    return io.BufferedReader(_Pieces(pieces), PIECE_BYTES)


def as_pieces(file: io.BufferedIOBase) -> Iterator[bytes]:
    """The rest of a file."""
    return iter(lambda: file.read(PIECE_BYTES), b"")


def require(module: str, purpose: str) -> None:
    """Say how to get a library of the extra ``backup``, if it is missing."""
    if importlib.util.find_spec(module) is None:
        message = f"{purpose} needs the package {module}: in kvorum's source, run pip install '.[backup]'"
        raise SnapshotFileError(message)
