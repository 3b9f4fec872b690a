"""
Sectors, which a disk writes whole or not at all: what tells the torn end of a write from damage.

A group is written over zeros. A power cut leaves each sector of it new or as it was, so a torn group has a sector in
which its part reads as zeros. A flipped bit leaves none, or one that was meant to be zeros; then turning that bit back
mends the checksum. What a torn group lacks is never a single bit, for groups end where that cannot be
(docs/internals/formats/log.md section 2.2). Pure.
"""

from __future__ import annotations

import zlib
from itertools import chain
from math import isqrt
from typing import TYPE_CHECKING, Final

from kvorum.storage.wal.layout import FRAME_BYTES, Group, group_at, records_in

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

SECTOR_BYTES: Final = 512
"""The smallest there are; a disk with sectors of 4 KiB writes eight of these at once."""
_CHECKSUM_OFFSET: Final = 16
_LENGTH_BITS: Final = range(32)


def may_end(parts: Sequence[bytes], end: int) -> bool:
    """
    Whether a group with this body may end at this offset.

    The next frame must fit into its first sector, and the last sector must hold more than one set bit of this group:
    a power cut that takes either one then takes more than a flipped bit does.
    """
    if 0 < -end % SECTOR_BYTES < FRAME_BYTES:
        return False
    bits, left = 0, (end - 1) % SECTOR_BYTES + 1
    for part in reversed(parts):
        tail = part[-left:]
        bits += int.from_bytes(tail, "big").bit_count()
        left -= len(tail)
        if bits > 1 or not left:
            break
    # If something is left, the frame is in that sector, too.
    return bits > 1 or left > 0


def why_not_torn(data: bytes, offset: int, salt: int, sequence: int) -> str:
    """
    Why no power cut leaves these bytes of the last write; empty if one does.

    Args:
        data: The segment.
        offset: Where the write began.
        salt: Of the segment.
        sequence: Every group before this one is intact elsewhere.
    """
    written = data[offset:].strip(b"\0")
    if len(written) == 1 and written[0].bit_count() == 1:
        # A bit that flipped where nothing was written yet: every group has more than one.
        return ""
    group = mended(data, offset, salt)
    if group:
        # An interrupted recovery leaves a second copy of the last good group.
        return "one flipped bit explains it" if group.sequence >= sequence else ""
    second = min((offset // SECTOR_BYTES + 1) * SECTOR_BYTES, len(data))
    if not any(data[offset:second]):
        return ""
    body_bytes = int.from_bytes(data[offset : offset + 4], "big")
    end = offset + FRAME_BYTES + body_bytes
    framed = salt.to_bytes(4, "big").startswith(data[offset + 4 : min(offset + 8, second)])
    if not body_bytes or not framed:
        return "its first sector holds no beginning of a group"
    if end > len(data):
        return "the file ends inside it; if the file was cut short, any number of later groups is lost too"
    for at in range(second, end, SECTOR_BYTES):
        if not any(data[at : min(at + SECTOR_BYTES, end)]):
            return ""
    return "all its sectors were written"


def mended(data: bytes, offset: int, salt: int) -> Group | None:
    """The good group that would begin at an offset if one of its bits were turned over; None if there is none."""
    trial = bytearray(data[offset:])
    for bit in chain(_LENGTH_BITS, _suspects(trial)):
        trial[bit // 8] ^= 1 << bit % 8
        found = group_at(trial, 0, salt)
        if isinstance(found, Group) and _has_records(trial, found):
            return Group(found.sequence, offset, offset + found.end)
        trial[bit // 8] ^= 1 << bit % 8
    return None


def _has_records(data: bytes | bytearray, group: Group) -> bool:
    """Whether the body makes sense: of a large torn group, some bit mends the checksum by chance."""
    try:
        return bool(records_in(data, group.body, group.end))
    except ValueError:
        return False


def _suspects(data: bytearray) -> Iterator[int]:
    """The one bit of a group, its length aside, that may be wrong if only one is."""
    end = FRAME_BYTES + int.from_bytes(data[:4], "big")
    if not FRAME_BYTES < end <= len(data):
        return
    view = memoryview(data)
    computed = zlib.crc32(view[FRAME_BYTES:end], zlib.crc32(view[:_CHECKSUM_OFFSET]))
    difference = computed ^ int.from_bytes(data[_CHECKSUM_OFFSET:FRAME_BYTES], "big")
    if difference.bit_count() == 1:
        bit = difference.bit_length() - 1
        yield 8 * (FRAME_BYTES - 1 - bit // 8) + bit % 8
        return
    found = _flipped_bit(difference, end - (FRAME_BYTES - _CHECKSUM_OFFSET)) if difference else None
    if found is not None:
        yield found if found < 8 * _CHECKSUM_OFFSET else found + 8 * (FRAME_BYTES - _CHECKSUM_OFFSET)


def _flipped_bit(difference: int, size: int) -> int | None:
    """
    Which bit of so many bytes changes their CRC32 by this difference; None if none does.

    CRC32 is linear: the difference that a flipped bit makes depends on nothing but the number of bytes after it. We
    go on from the difference byte by byte, and from each bit in strides, until both meet: 0.1 s for 64 MiB.
    """
    stride = isqrt(size) + 1
    zeros = bytes(stride)
    nothing = zlib.crc32(zeros)
    one_byte = zlib.crc32(b"\0")
    ahead: dict[int, int] = {}
    for count in range(stride):
        ahead[difference] = count
        difference = zlib.crc32(b"\0", difference) ^ one_byte
    for bit in range(8):
        reached = zlib.crc32(bytes([1 << bit])) ^ one_byte
        for behind in range(0, size + stride, stride):
            count = ahead.get(reached, -1)
            if count >= 0 and 0 <= behind - count < size:
                return 8 * (size - 1 - (behind - count)) + bit
            reached = zlib.crc32(zeros, reached) ^ nothing
    return None
