"""
How integers are stored, so that the cluster can count: as eight bytes, the lowest first.

Eight bytes that happen to be JSON are taken for JSON; such an integer, one in many millions, is stored as text.
"""

from __future__ import annotations

import json
from typing import Final

from kvorum_client.interrupts import pass_on

COUNTER_BYTES: Final = 8
COUNTER_LIMIT: Final = 1 << 63
"""Integers from here on are no counters."""


def as_counter(value: object) -> bytes | None:
    """The bytes of an integer of 64 bits; None for any other value."""
    if type(value) is not int or not -COUNTER_LIMIT <= value < COUNTER_LIMIT:
        return None
    number = value.to_bytes(COUNTER_BYTES, "little", signed=True)
    return number if is_counter(number) else b"%d" % value


def is_counter(value: bytes) -> bool:
    """Whether these bytes are a stored integer, and no text."""
    if len(value) != COUNTER_BYTES:
        return False
    if value[-1] in (0x00, 0xFF):
        return True  # no text ends like this, and nearly every integer does
    try:
        json.loads(value)
    except ValueError as error:
        pass_on(error)
        return True
    return False
