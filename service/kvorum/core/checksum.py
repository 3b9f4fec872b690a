"""The checksum of groups in the log and of frames between nodes."""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

_RELEASING_BYTES: Final = 5 * 1024
"""`zlib.crc32` lets the interpreter lock go above this size; getting it back can cost far more than the checksum."""
_HELD_BYTES_MAX: Final = 64 * 1024
"""Above this size the checksum is long enough to let others run meanwhile."""


def crc32(parts: Iterable[bytes], checksum: int) -> int:
    """The CRC-32 of the parts, one after the other, continued from ``checksum``."""
    for part in parts:
        if _RELEASING_BYTES < len(part) <= _HELD_BYTES_MAX:
            view = memoryview(part)
            for start in range(0, len(part), _RELEASING_BYTES):
                checksum = zlib.crc32(view[start : start + _RELEASING_BYTES], checksum)
        else:
            checksum = zlib.crc32(part, checksum)
    return checksum
