"""The keys of these histories. Kept and busy keys lie in different tables, so that writes meet no planted damage."""

from __future__ import annotations

from itertools import count, islice
from typing import Final

from kvorum.statemachine.rows.layout import CURRENT_DEFAULT
from kvorum_sim.volume import TABLES_PER_KIND, table_of


def row_of(key: bytes) -> bytes:
    """The row with a key's newest value."""
    return CURRENT_DEFAULT + key


def _keys(prefix: bytes, *, is_kept: bool) -> tuple[bytes, ...]:
    keys = (b"%s-%d" % (prefix, number) for number in count())
    return tuple(islice((key for key in keys if bool(table_of(row_of(key)) % TABLES_PER_KIND) == is_kept), 6))


KEPT: Final = _keys(b"kept", is_kept=True)
"""Written once, before any fault. Each is its own value."""

BUSY: Final = _keys(b"busy", is_kept=False)
"""Clients write and read these all the time."""

GHOST: Final = b"ghost"
"""Only a store that lacks a kept key ever has this one."""
