"""The layers around a snapshot: zstd, and age around that. A reader tells them by their first bytes."""

from __future__ import annotations

from contextlib import closing
from itertools import chain
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from kvorum.backup import age
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.streams import PIECE_BYTES, as_file, as_pieces, require

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Sequence

_ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"


def sealed(chunks: Iterable[bytes], recipients: Sequence[object], level: int = 3) -> Generator[bytes]:
    """The snapshot, compressed, and encrypted if there are recipients."""
    require("zstandard", "compression")
    compressed = _compressed(chunks, level)
    return age.encrypted(compressed, recipients) if recipients else compressed


def opened(pieces: Iterator[bytes], identities: Sequence[object]) -> Generator[bytes]:
    """The snapshot, without the layers that it has."""
    file = as_file(pieces)
    head = file.read(len(age.MAGIC))
    pieces = chain([head], as_pieces(file))
    if head == age.MAGIC:
        with closing(age.decrypted(pieces, identities)) as plain:
            yield from opened(plain, ())
    elif head.startswith(_ZSTD_MAGIC):
        yield from _decompressed(pieces)
    else:
        yield from pieces


def _compressed(chunks: Iterable[bytes], level: int) -> Generator[bytes]:
    import zstandard  # noqa: PLC0415 - an extra

    compressor = zstandard.ZstdCompressor(level, write_checksum=True).compressobj()
    yield from filter(None, map(compressor.compress, chunks))
    yield compressor.flush()


def _decompressed(pieces: Iterator[bytes]) -> Iterator[bytes]:
    require("zstandard", "a compressed backup")
    import zstandard  # noqa: PLC0415 - an extra

    file = as_file(pieces)

    def read(size: int) -> bytes:
        # The library reads only while its frame is open, and would take a missing end for the end.
        if data := file.read(size):
            return data
        message = "it ends before its end: it was cut short"
        raise SnapshotFileError(message)

    source: Any = SimpleNamespace(read=read)
    try:
        yield from zstandard.ZstdDecompressor().read_to_iter(source, write_size=PIECE_BYTES)
    except zstandard.ZstdError as problem:
        message = f"it is damaged ({problem})"
        raise SnapshotFileError(message) from problem
    if file.read(1):
        message = "there are bytes after its end: it is not what a node sent"
        raise SnapshotFileError(message)
