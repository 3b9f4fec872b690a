"""The rows of `current` and `history` that some readable version needs, wherever the sweep stands."""

from __future__ import annotations

from itertools import chain, repeat
from typing import TYPE_CHECKING, Final

from kvorum.statemachine.reads.clears import CLEARS_PER_ROW, hides, read_clears
from kvorum.statemachine.rows.layout import (
    CHANGES,
    CURRENT,
    FLAG_TOMBSTONE,
    HISTORY,
    HISTORY_SUFFIX_BYTES,
    KIND_SET,
    current_key_of_history,
    history_version,
    pack_u64,
    row_version,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.reads.clears import Clear

BYTES_PER_ROW: Final = 1024
"""Bytes of a row that is left out that count as a further row."""

_KEY: Final = slice(None, -HISTORY_SUFFIX_BYTES)
_VERSION: Final = slice(-HISTORY_SUFFIX_BYTES, -1)
"""Parts of a `history` key."""
_SET: Final = KIND_SET[0]


def retained_rows(view: View, low_watermark: Index, begin: bytes = CURRENT) -> Iterator[tuple[bytes, bytes] | None]:
    """
    Yield the rows that some readable version needs, in order, from a key on.

    None stands for about a small row's work that has brought no row. So a caller that counts items and their bytes
    pauses in time, also among large values that only wait for the sweep.
    """
    return chain(_current(view, low_watermark, begin), _history(view, low_watermark, begin))


def _current(view: View, low_watermark: Index, begin: bytes) -> Iterator[tuple[bytes, bytes] | None]:
    for pair in view.iterate(max(begin, CURRENT), HISTORY):
        row = pair[1]
        if row[0] != FLAG_TOMBSTONE or row_version(row) > low_watermark:
            yield pair
        else:
            yield from _left_out(pair)


def _history(view: View, low_watermark: Index, begin: bytes) -> Iterator[tuple[bytes, bytes] | None]:
    cleared = _clears_up_to(view, low_watermark)
    watermark = pack_u64(low_watermark)
    held: tuple[bytes, bytes] | None = None  # at or below the watermark; the next row shows if it is its key's newest
    held_key = b""
    for pair in view.iterate(max(begin, HISTORY), CHANGES):
        is_above = pair[0][_VERSION] > watermark
        key = b"" if is_above else pair[0][_KEY]
        if held is not None:
            if key == held_key:
                yield from _left_out(held)
            elif not cleared and held[0][-1] == _SET:
                yield held  # the usual case of `_if_it_exists`, without a call
            else:
                yield from _if_it_exists(held, low_watermark, cleared)
        if is_above:
            held = None
            yield pair
        else:
            held, held_key = pair, key
    if held is not None:
        yield from _if_it_exists(held, low_watermark, cleared)


def _clears_up_to(view: View, low_watermark: Index) -> list[Clear]:
    return [clear for _, clear in read_clears(view) if clear.version <= low_watermark]


def _if_it_exists(
    newest: tuple[bytes, bytes], low_watermark: Index, cleared: Collection[Clear]
) -> Iterator[tuple[bytes, bytes] | None]:
    """The newest row of a key in `history` at or below the watermark, if it says that the key has a value there."""
    key = newest[0]
    if key[-1] == _SET and not hides(cleared, current_key_of_history(key), history_version(key), low_watermark):
        yield newest
    else:
        yield from _left_out(newest)
    yield from repeat(None, len(cleared) // CLEARS_PER_ROW)


def _left_out(pair: tuple[bytes, bytes]) -> Iterator[None]:
    key, row = pair
    return repeat(None, 1 + (len(key) + len(row)) // BYTES_PER_ROW)
