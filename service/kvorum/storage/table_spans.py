"""Which keys each table of a store spans."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

_TABLE: Final = re.compile(r"^ (\d+):(\d+)\[[^'\n]*'([0-9A-F]*)'[^'\n]*'([0-9A-F]*)'", re.MULTILINE)
"""Such as `` 9:1073[1 .. 2]['61' seq:1, type:1 .. '7A' seq:2, type:1]``."""


class TableSpan(NamedTuple):
    """One table file."""

    first_key: bytes
    last_key: bytes
    number: int
    size: int


def table_spans(text: Callable[[str], str | None]) -> list[TableSpan]:
    """The tables in use by their first keys, out of RocksDB's properties."""
    lines = (found.groups() for found in _TABLE.finditer(text("rocksdb.sstables") or ""))
    return sorted(
        TableSpan(bytes.fromhex(first), bytes.fromhex(last), int(number), int(size))
        for number, size, first, last in lines
    )
