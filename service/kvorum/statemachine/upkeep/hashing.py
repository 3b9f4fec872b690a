"""
The state hash: one number for what a store means, not for what lies in it.

Logical content: families, sessions, watermark, last commit version, and per key the newest
value at the watermark and every later version. Rows that only wait for the sweep do not count, so two replicas at one
applied index have the same hash wherever their sweeps stand. Both row spaces are read: a store whose `current` and
`history` disagree with a peer's shows it.
"""

from __future__ import annotations

import hashlib
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from kvorum.statemachine.expiry.expiry import ROWS
from kvorum.statemachine.reads.clears import read_clears
from kvorum.statemachine.rows.access import ACCESS_ROWS
from kvorum.statemachine.rows.layout import (
    CLUSTER_VERSION_KEY,
    FAMILY_PREFIX,
    FAMILY_PREFIX_END,
    SESSIONS_MAX_KEY,
    STATE_KEY,
    StateRow,
    pack_state,
    pack_u32,
    unpack_state,
)
from kvorum.statemachine.sessions.journal import session_content
from kvorum.statemachine.upkeep.retained import retained_rows

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View

HASH_VERSION: Final = b"kvorum state 2"
"""Begins the hashed bytes; another rule of what counts needs another version, or nodes of two releases would differ."""

SLICE_ROWS: Final = 512
"""Rows hashed between two yields: about half a millisecond."""

SLICE_BYTES: Final = 512 * 1024
"""The same in bytes of large rows."""

_SHORT_LENGTHS: Final = tuple(map(pack_u32, range(1024)))
"""Packed in advance, which saves much of the work on a small row. A row with a longer key or value is large."""


def hash_state(view: View, slice_rows: int = SLICE_ROWS) -> Iterator[tuple[Index, str] | None]:
    """Hash a view that does not change: yields None between slices, then the applied index and the hash in hex."""
    digest = hashlib.sha256(HASH_VERSION)
    state = unpack_state(view.get(STATE_KEY) or pack_state(*StateRow()))
    digest.update(pack_state(0, state.last_commit_version, state.low_watermark))
    yield from _hash_rows(digest, _meta_rows(view, state.low_watermark), slice_rows, pauses_at_none=True)
    yield from _hash_rows(digest, retained_rows(view, state.low_watermark), slice_rows, pauses_at_none=False)
    yield state.applied_index, digest.hexdigest()


def _hash_rows(
    digest: hashlib._Hash, rows: Iterator[tuple[bytes, bytes] | None], slice_rows: int, *, pauses_at_none: bool
) -> Iterator[None]:
    """Add rows to the digest, and yield after each slice. A None among them ends the slice, or counts as a row."""
    for first in rows:
        parts: list[bytes] = []
        large_bytes = 0
        for found in chain((first,), islice(rows, slice_rows - 1)):
            if found is None:
                if pauses_at_none:
                    break
                continue
            key, row = found
            try:
                parts += (_SHORT_LENGTHS[len(key)], key, _SHORT_LENGTHS[len(row)], row)
            except IndexError:
                parts += (pack_u32(len(key)), key, pack_u32(len(row)))
                digest.update(b"".join(parts))
                digest.update(row)
                parts.clear()
                large_bytes += len(key) + len(row)
                if large_bytes >= SLICE_BYTES:
                    break
        digest.update(b"".join(parts))
        yield None


def _meta_rows(view: View, low_watermark: Index) -> Iterator[tuple[bytes, bytes] | None]:
    """The rows before `current` that count, sessions as rows of format 1; None where the caller should pause."""
    yield from view.iterate(FAMILY_PREFIX, FAMILY_PREFIX_END)
    yield from session_content(view)
    bound = view.get(SESSIONS_MAX_KEY)
    if bound is not None:
        yield SESSIONS_MAX_KEY, bound
    version = view.get(CLUSTER_VERSION_KEY)
    if version is not None:
        yield CLUSTER_VERSION_KEY, version
    for begin, end in (*ROWS, ACCESS_ROWS):
        yield from view.iterate(begin, end)
    for key, clear in read_clears(view):
        if clear.version > low_watermark:
            yield key, clear.row(0)[1]
