"""The layers around a snapshot: zstd, and age around that. A reader tells them by their first bytes."""

from __future__ import annotations

import importlib.util
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING, Final

from kvorum.backup import age
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.streams import PIECE_BYTES, as_file, as_pieces

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Sequence

_ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"


def require_zstd() -> None:
    """A Python that was built without libzstd still runs a node, and reads and writes plain backups."""
    if importlib.util.find_spec("_zstd") is None:
        message = "compression needs the module compression.zstd, and this Python was built without it"
        raise SnapshotFileError(message)


def sealed(chunks: Iterable[bytes], recipients: Sequence[object], level: int = 3) -> Generator[bytes]:
    """The snapshot, compressed, and encrypted if there are recipients."""
    require_zstd()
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
    from compression.zstd import CompressionParameter, ZstdCompressor  # noqa: PLC0415 - see `require_zstd`

    options: dict[int, int] = {CompressionParameter.compression_level: level, CompressionParameter.checksum_flag: 1}
    compressor = ZstdCompressor(options=options)
    yield from filter(None, map(compressor.compress, chunks))
    yield compressor.flush()


def _decompressed(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Exactly one frame. However much a piece expands, it is given in parts of at most `PIECE_BYTES`."""
    require_zstd()
    from compression.zstd import ZstdDecompressor, ZstdError  # noqa: PLC0415 - see `require_zstd`

    decompressor = ZstdDecompressor()
    while not decompressor.eof:
        if (piece := next(pieces, None) if decompressor.needs_input else b"") is None:
            message = "it ends before its end: it was cut short"
            raise SnapshotFileError(message)
        try:
            plain = decompressor.decompress(piece, PIECE_BYTES)
        except ZstdError as problem:
            message = f"it is damaged ({problem})"
            raise SnapshotFileError(message) from problem
        if plain:
            yield plain
    if decompressor.unused_data or any(pieces):
        message = "there are bytes after its end: it is not what a node sent"
        raise SnapshotFileError(message)
