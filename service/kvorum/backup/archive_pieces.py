"""One piece of the log archive: its bytes (docs/internals/formats/archive.md)."""

from __future__ import annotations

import hashlib
import struct
from contextlib import closing
from typing import TYPE_CHECKING, Final
from zlib import crc32

from kvorum.backup.age import WrongKeyError
from kvorum.backup.catalogue import ArchiveError
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.envelope import opened
from kvorum.backup.names import Piece
from kvorum.core.entries import RecordDamagedError, parse_records

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.core.entries import Entry

__all__ = ["FORMAT", "ArchiveError", "Piece", "encode_piece", "open_piece"]

FORMAT: Final = 1
_MAGIC: Final = b"kvorumA"
_HEADER: Final = struct.Struct(">7sB16sQQQQII")
_DIGEST_BYTES: Final = 32


def encode_piece(cluster_id: str, piece: Piece, crc_before: int, records: Sequence[bytes]) -> list[bytes]:
    """The content, before it is compressed."""
    header = _HEADER.pack(_MAGIC, FORMAT, bytes.fromhex(cluster_id), *piece[:5], crc_before)
    digest = hashlib.sha256(header)
    for block in records:
        digest.update(block)
    return [header, *records, digest.digest()]


def open_piece(
    stored: bytes, shown: str, cluster_id: str, piece: Piece, identities: Sequence[object]
) -> tuple[int, list[Entry]]:
    """
    The CRC of the record before the piece (0 if not known), and its entries.

    Raises:
        SnapshotFileError: It cannot be decrypted; `ArchiveError` if it is not what its name says.
    """
    try:
        with closing(opened(iter([stored]), identities)) as plain:
            return _decode(b"".join(plain), cluster_id, piece)
    except WrongKeyError as problem:
        message = f"{shown} cannot be opened: {problem}"
        raise WrongKeyError(message) from problem
    except (SnapshotFileError, RecordDamagedError) as problem:
        message = f"{shown} cannot be used: {problem}"
        raise ArchiveError(message) from problem


def _decode(data: bytes, cluster_id: str, piece: Piece) -> tuple[int, list[Entry]]:
    end = len(data) - _DIGEST_BYTES
    if end < _HEADER.size or not data.startswith(_MAGIC):
        message = "it is damaged, or no piece of an archive"
        raise ArchiveError(message)
    _, version, cluster, *described, crc_before = _HEADER.unpack_from(data)
    if version != FORMAT:
        message = f"it has format {version}, and this release reads {FORMAT}; use the release that wrote it"
    elif hashlib.sha256(memoryview(data)[:end]).digest() != data[end:]:
        message = "it is damaged (its checksum is wrong)"
    elif cluster.hex() != cluster_id:
        message = f"it is of another cluster, {cluster.hex()}"
    elif tuple(described) != piece[:5]:
        message = f"it is another piece than its name says, that of versions {described[0]:,} to {described[1]:,}"
    else:
        entries = parse_records(data, _HEADER.size, end)
        whole = [entry.index for entry in entries] == list(range(piece.first, piece.first + len(entries)))
        crc = crc32(entries[-1].record) if entries else crc_before
        if whole and len(entries) == piece.last - piece.first + 1 and crc == piece.crc:
            return crc_before, entries
        message = "it is damaged (an entry is missing or out of place)"
    raise ArchiveError(message)
