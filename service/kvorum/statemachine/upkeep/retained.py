"""The rows of `current` and `history` that some readable version needs, wherever the sweep stands."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.statemachine.reads.clears import hides, read_clears
from kvorum.statemachine.rows.layout import (
    CHANGES,
    CURRENT,
    FLAG_TOMBSTONE,
    HISTORY,
    HISTORY_SUFFIX_BYTES,
    KIND_SET,
    current_key_of_history,
    history_version,
    row_version,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.reads.clears import Clear


def retained_rows(view: View, low_watermark: Index, begin: bytes = CURRENT) -> Iterator[tuple[bytes, bytes] | None]:
    """Those rows in order, from a key on; None for each one that only waits for the sweep, so that one can pause."""
    for pair in view.iterate(max(begin, CURRENT), HISTORY):
        row = pair[1]
        yield pair if row[0] != FLAG_TOMBSTONE or row_version(row) > low_watermark else None
    cleared = [clear for _, clear in read_clears(view) if clear.version <= low_watermark]
    newest_at_watermark: tuple[bytes, bytes] | None = None
    for pair in view.iterate(max(begin, HISTORY), CHANGES):
        key = pair[0]
        above = history_version(key) > low_watermark
        if newest_at_watermark is not None:
            older, _ = newest_at_watermark
            last = above or older[:-HISTORY_SUFFIX_BYTES] != key[:-HISTORY_SUFFIX_BYTES]
            yield newest_at_watermark if last and _exists(older, low_watermark, cleared) else None
        newest_at_watermark = None if above else pair
        if above:
            yield pair
    if newest_at_watermark is not None and _exists(newest_at_watermark[0], low_watermark, cleared):
        yield newest_at_watermark


def _exists(newest: bytes, low_watermark: Index, cleared: Collection[Clear]) -> bool:
    """Whether the newest row of a key in `history` at or below the watermark says that the key has a value there."""
    if newest[-1:] != KIND_SET:
        return False
    return not (cleared and hides(cleared, current_key_of_history(newest), history_version(newest), low_watermark))
