"""
Reads a MANIFEST, the file in which RocksDB records its tables. RocksDB itself reads it only when it opens a store.

The file consists of blocks, and a block of fragments. Each fragment has a checksum, a length and a type. A record is
one fragment, or several if it crosses the end of a block.
"""

from __future__ import annotations

import re
import struct
from typing import Final

BLOCK_BYTES: Final = 32 * 1024

_HEADER: Final = struct.Struct("<IHB")
_WHOLE: Final = 1
_LAST: Final = 4
"""The two types of fragments that end a record."""
_NEW_TABLE: Final = re.compile(rb"\x67(?=[\x00-\x06]([\x80-\xff]{0,9}[\x00-\x7f])([\x80-\xff]{0,9}[\x00-\x7f]))")
"""How a record adds a table: a tag, the level, and the table's number and size as varints."""

_CRC32C_POLYNOMIAL: Final = 0x82F63B78
_MASK_DELTA: Final = 0xA282EAD8
_ALL_BITS: Final = 0xFFFFFFFF


class ManifestReader:
    """Checks the blocks of one MANIFEST in order, and looks for the records of some tables."""

    def __init__(self, table_sizes: dict[int, int]) -> None:
        self.unrecorded = set(table_sizes.items())
        """The number and size of each table that no record has added so far."""
        self._record = bytearray()

    def take(self, block: bytes) -> None:
        """
        Check the next block. A short one may end within a fragment, which RocksDB is writing.

        Raises:
            ValueError: The block is damaged.
        """
        offset = 0
        while offset + _HEADER.size <= len(block):
            checksum, length, kind = _HEADER.unpack_from(block, offset)
            begin = offset + _HEADER.size
            offset = begin + length
            if len(block) < offset <= BLOCK_BYTES:
                return
            fragment = block[begin:offset]
            if len(fragment) != length or _checksum(bytes([kind]) + fragment) != checksum:
                msg = "checksum does not match"
                raise ValueError(msg)
            self._record += fragment
            if kind in {_WHOLE, _LAST}:
                for number, size in _NEW_TABLE.findall(self._record):
                    self.unrecorded.discard((_varint(number), _varint(size)))
                self._record.clear()


def _varint(data: bytes) -> int:
    return sum((byte & 0x7F) << (7 * position) for position, byte in enumerate(data))


def _remainder(byte: int) -> int:
    for _ in range(8):
        byte = (byte >> 1) ^ (_CRC32C_POLYNOMIAL if byte & 1 else 0)
    return byte


_REMAINDERS: Final = [_remainder(byte) for byte in range(256)]


def _checksum(data: bytes) -> int:
    """RocksDB's masked CRC-32C. The standard library has only CRC-32."""
    crc = _ALL_BITS
    for byte in data:
        crc = _REMAINDERS[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    crc ^= _ALL_BITS
    rotated = crc >> 15 | crc << 17
    return (rotated + _MASK_DELTA) & _ALL_BITS
