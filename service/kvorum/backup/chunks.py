"""Splits a snapshot into its chunks and checks all checksums, also of a newer format."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from http.client import HTTPException
from typing import IO, TYPE_CHECKING, Final

from kvorum.core.errors import KvorumError, RemoteError
from kvorum.core.snapshot import CHUNK_HEADER_BYTES, ChunkKind, Manifest, NewerFormatError, chunk_bytes, decode_chunk
from kvorum.statemachine.upkeep.transfer import StreamCheck

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from kvorum.core.cluster import Member

_ROWS_BYTES: Final = 8


class SnapshotFileError(KvorumError):
    """A snapshot cannot be written, or is damaged."""


class BrokenStreamError(SnapshotFileError):
    """A snapshot did not arrive whole."""


class NoSnapshotError(SnapshotFileError):
    """The file is no snapshot."""


@dataclass(frozen=True, slots=True)
class SnapshotSummary:
    """What a complete and verified snapshot holds."""

    manifest: Manifest
    rows: int
    bytes: int
    sha256: str
    """Hash of all rows, from the END chunk."""
    newer: str | None = None
    """Why this release cannot restore it, if a newer one wrote it."""

    @property
    def members(self) -> tuple[Member, ...]:
        """Empty if a newer format hides them."""
        return self.manifest.members.members if self.manifest.configuration.payload else ()


class FileCheck:
    """A `StreamCheck` that accepts newer formats, in which it verifies what all formats share."""

    def __init__(self) -> None:
        self.stream = StreamCheck()
        self._newer: str | None = None
        self._end = b""
        self._head: Manifest | None = None
        """Only of a newer format of the stream; its rows are not parsed, but hashed here."""
        self._digest = hashlib.sha256()
        self._bytes = 0

    def take(self, chunk: bytes) -> None:
        """Check the next chunk; raises RemoteError if it is damaged."""
        self._end = chunk
        if self._head is not None:
            self._take_unparsed(*decode_chunk(chunk))
            return
        try:
            self.stream.take(chunk)
        except NewerFormatError as problem:
            self._newer = str(problem)
            # Otherwise it is the store that is newer, which shows at the end, once everything is verified.
            if self.stream.manifest is None:
                self._head = Manifest.decode_head(decode_chunk(chunk)[1])

    def _take_unparsed(self, kind: int, payload: bytes) -> None:
        if kind == ChunkKind.ROWS:
            self._digest.update(payload)
            self._bytes += len(payload)
        elif kind == ChunkKind.END and not payload.startswith(self._digest.digest(), _ROWS_BYTES):
            message = "the snapshot is not complete: it holds other rows than were sent"
            raise RemoteError(message)

    @property
    def manifest(self) -> Manifest:
        """Once the first chunk was taken."""
        manifest = self._head or self.stream.manifest
        assert manifest is not None
        return manifest

    def summary(self) -> SnapshotSummary:
        """Once the END chunk was taken."""
        _, end = decode_chunk(self._end)
        rows, digest = int.from_bytes(end[:_ROWS_BYTES]), end[_ROWS_BYTES:][: self._digest.digest_size]
        return SnapshotSummary(self.manifest, rows, self._bytes or self.stream.bytes, digest.hex(), self._newer)


def read_chunks(source: IO[bytes]) -> Iterator[bytes]:
    """
    Split a stream into its chunks, up to and including END.

    Raises:
        SnapshotFileError: It is cut short, continues after END, or is no snapshot.
    """
    begun = False
    while True:
        header = _read(source, CHUNK_HEADER_BYTES)
        if not header:
            message = "it ends before its end: it was cut short"
            raise SnapshotFileError(message)
        if len(header) < CHUNK_HEADER_BYTES:
            message = "it ends inside the header of a chunk: it was cut short"
            raise SnapshotFileError(message)
        try:
            kind, size = chunk_bytes(header, first=not begun)
        except RemoteError as problem:
            raise (SnapshotFileError if begun else NoSnapshotError)(str(problem)) from problem
        begun = True
        rest = _read(source, size - CHUNK_HEADER_BYTES)
        if len(rest) < size - CHUNK_HEADER_BYTES:
            message = f"it ends inside a chunk of {size} bytes: it was cut short"
            raise SnapshotFileError(message)
        yield header + rest
        if kind == ChunkKind.END:
            break
    if _read(source, 1):
        message = "there are bytes after its end: it is not what a node sent"
        raise SnapshotFileError(message)


def _read(source: IO[bytes], size: int) -> bytes:
    parts = []
    while size:
        try:
            part = source.read(size)
        except (OSError, HTTPException) as problem:
            message = f"reading broke off: {str(problem) or type(problem).__name__}"
            raise SnapshotFileError(message) from problem
        if not part:
            break
        parts.append(part)
        size -= len(part)
    return b"".join(parts)


def verified_chunks(chunks: Iterable[bytes], check: StreamCheck | FileCheck) -> Iterator[bytes]:
    """
    Yield the chunks, each after ``check`` has verified it.

    Raises:
        SnapshotFileError: It is damaged, incomplete, or of a format that ``check`` does not accept.
    """
    for chunk in chunks:
        try:
            check.take(chunk)
        except RemoteError as problem:
            raise SnapshotFileError(str(problem)) from problem
        yield chunk
