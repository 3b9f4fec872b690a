"""
The queues in which programs stand for locks (contract section 3.8).

A place is a key: the queue's prefix and a number, written as in a tuple. Clients that join with a transaction take its
read version for that number. A lease that joins takes the version before its own, so both kinds sort as they came.
"""

from __future__ import annotations

from typing import Final

LOCKS: Final = b"kvorum.locks"
"""Their column family."""

PLACE_BYTES_MAX: Final = 9
"""What a number adds to the prefix."""

_TUPLE_ZERO: Final = 0x14


def place_of(lease_id: int) -> int:
    """The number that a lease gets when it joins a queue."""
    return lease_id - 1


def place_key(queue: bytes, lease_id: int) -> bytes:
    """The key of that place."""
    place = place_of(lease_id)
    size = (place.bit_length() + 7) // 8
    return queue + bytes((_TUPLE_ZERO + size,)) + place.to_bytes(size, "big")
