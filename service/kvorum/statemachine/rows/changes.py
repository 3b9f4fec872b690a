"""The change records of one applied group on their way into rows."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.statemachine.rows.layout import CHANGES_ROW_BYTES_MAX, changes_key

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


def put_changes(put: Callable[[bytes, bytes], None], changes: Sequence[bytes]) -> list[bytes]:
    """
    Write the change records: one row, or several of bounded size that are numbered within the group.

    Returns:
        The rows.
    """
    joined = b"".join(changes)
    if len(joined) <= CHANGES_ROW_BYTES_MAX:
        put(changes_key(int.from_bytes(changes[-1][:8], "big")), joined)
        return [joined]
    rows: list[bytes] = []
    row: list[bytes] = []
    row_bytes = part = 0
    for position, record in enumerate(changes, 1):
        row.append(record)
        row_bytes += len(record)
        if row_bytes >= CHANGES_ROW_BYTES_MAX or position == len(changes):
            rows.append(b"".join(row))
            put(changes_key(int.from_bytes(record[:8], "big"), part), rows[-1])
            row, row_bytes, part = [], 0, part + 1
    return rows
