"""The change records of one applied group on their way into rows."""

from __future__ import annotations

from bisect import bisect_left
from itertools import accumulate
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
    ends, start = list(accumulate(map(len, changes))), 0
    while start < len(joined):
        last = bisect_left(ends, min(start + CHANGES_ROW_BYTES_MAX, len(joined)))
        row, start = joined[start : ends[last]], ends[last]
        put(changes_key(int.from_bytes(changes[last][:8], "big"), len(rows)), row)
        rows.append(row)
    return rows
