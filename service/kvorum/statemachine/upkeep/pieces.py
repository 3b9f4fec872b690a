"""
Hashes a store in pieces, each of which may come from another view (integrity/DESIGN.md#the-scan).

The pieces cover the content of the state hash (`hashing`). All other rows are read too, for their checksums. Replicas
differ in those rows and in their speed, so each may stop at another key. Hence a piece can give its hash up to any key
that it has passed, even after its view is gone.
"""

from __future__ import annotations

import struct
from bisect import bisect_left, bisect_right
from hashlib import sha256
from heapq import merge
from itertools import chain, takewhile
from operator import eq
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.expiry.expiry import ROWS
from kvorum.statemachine.reads.clears import CLEAR_PREFIX, CLEAR_PREFIX_END
from kvorum.statemachine.rows.access import ACCESS_ROWS
from kvorum.statemachine.rows.layout import (
    CHANGES,
    CLUSTER_VERSION_KEY,
    CURRENT,
    FAMILY_PREFIX,
    FAMILY_PREFIX_END,
    SESSION_PREFIX,
    SESSION_PREFIX_END,
    SESSIONS_MAX_KEY,
    STATE_KEY,
    StateRow,
    pack_head,
    pack_ring,
    pack_state,
    pack_u64,
    unpack_head,
    unpack_state,
)
from kvorum.statemachine.sessions.journal import Replay, Session, outcomes_stored
from kvorum.statemachine.upkeep.retained import retained_rows

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import View

END: Final = b"\xff"
"""Above the key of every row."""

MEMORY_BYTES_MAX: Final = 8 * 1024 * 1024
LARGE_BYTES_MAX: Final = 64 * 1024 * 1024
"""A piece is full with so much memory, or after so many bytes of large rows. Equal replicas are full at one key."""

SMALL_ROW_BYTES: Final = 256
"""Of a larger row, a piece keeps only the hash."""
OBJECT_BYTES: Final = 100
"""What Python needs for each kept row, beside its bytes."""

_pack_sizes: Final = struct.Struct(">II").pack

type _Rows = Iterator[tuple[bytes, bytes | None]]
"""Rows in the order of their keys. A key with None only says that the walk has passed all lower keys."""


class Piece:
    """The rows of one view from ``begin`` to before `reached`."""

    def __init__(self, view: View, begin: bytes) -> None:
        state = unpack_state(view.get(STATE_KEY) or pack_state(*StateRow()))
        self.begin = self.reached = begin
        self._rows = _rows(view, begin, state.low_watermark)
        self._keys: list[bytes] = []
        self._records: list[bytes] = []
        self._counts = [0]
        self._digests = [sha256(pack_state(0, state.last_commit_version, state.low_watermark))]
        """After each slice: the number of records so far, and their hash."""
        self._memory_bytes = self._large_bytes = 0
        self.is_full = False

    def read(self, limit: bytes, clock: Callable[[], float], deadline: float) -> None:
        """Read one slice, of at least one row: until the key ``limit``, until the deadline, or until `is_full`."""
        keep_key, keep_record = self._keys.append, self._records.append
        for key, row in self._rows:
            if row is not None:
                content, size = row, len(row)
                if size > SMALL_ROW_BYTES:
                    content = sha256(row).digest()
                    self._large_bytes += size
                record = _pack_sizes(len(key), size) + key + content
                keep_key(key)
                keep_record(record)
                self._memory_bytes += len(key) + len(record) + OBJECT_BYTES
                self.is_full = self._memory_bytes >= MEMORY_BYTES_MAX or self._large_bytes >= LARGE_BYTES_MAX
            if self.is_full or key >= limit or clock() >= deadline:
                self.reached = max(key, self.reached) if row is None else key + b"\0"
                break
        else:
            self.reached = END
        digest = self._digests[-1].copy()
        digest.update(b"".join(self._records[self._counts[-1] :]))
        self._digests.append(digest)
        self._counts.append(len(self._records))

    def close(self) -> None:
        """Let go of the view."""
        del self._rows

    def hash_before(self, end: bytes) -> str:
        """The hash of the content from ``begin`` to before ``end``."""
        assert end <= self.reached
        count = bisect_left(self._keys, end)
        whole_slices = bisect_right(self._counts, count) - 1
        digest = self._digests[whole_slices].copy()
        digest.update(b"".join(self._records[self._counts[whole_slices] : count]))
        return digest.hexdigest()


class _Tail(NamedTuple):
    prefix: bytes
    last_key: bytes


class Tails:
    """
    Keeps a walk from following a writer for ever who appends keys under some prefix, such as a queue.

    It notes the last key of the prefixes that the walk is in. A later key with that prefix is younger than the walk.
    """

    def __init__(self) -> None:
        self._tails: list[_Tail] = []
        """Each prefix is longer than the one before."""

    def note(self, view: View, position: bytes) -> None:
        """Note one more prefix of the position: the shortest one that may have another last key. It takes one seek."""
        self._tails = [tail for tail in self._tails if position.startswith(tail.prefix)]
        last_key = self._tails[-1].last_key if self._tails else b""
        known_bytes = _common_length(position, last_key)
        if known_bytes < len(position):
            prefix = position[: known_bytes + 1]
            last_key, _ = next(view.iterate(prefix, _after(prefix), reverse=True), (prefix, b""))
            self._tails.append(_Tail(prefix, last_key))

    def skip(self, position: bytes) -> bytes:
        """Where to go on. All rows from the position to there are younger than the walk."""
        ends = [_after(tail.prefix) for tail in self._tails if position > tail.last_key]
        return max([position, *ends])


def _common_length(one: bytes, other: bytes) -> int:
    return sum(takewhile(bool, map(eq, one, other)))


def _after(prefix: bytes) -> bytes:
    """The first key above all keys with a prefix."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1])


def _rows(view: View, begin: bytes, low_watermark: Index) -> _Rows:
    return chain(
        _plain_rows(view, begin, SESSION_PREFIX, low_watermark),
        _sessions(view, max(begin, SESSION_PREFIX)),
        _plain_rows(view, max(begin, SESSION_PREFIX_END), CURRENT, low_watermark),
        _versions(view, max(begin, CURRENT), low_watermark),
        _plain_rows(view, max(begin, CHANGES), END, low_watermark),
    )


def _plain_rows(view: View, begin: bytes, end: bytes, low_watermark: Index) -> _Rows:
    """Rows whose key alone says whether they are content."""
    content = (
        *ROWS,
        ACCESS_ROWS,
        (FAMILY_PREFIX, FAMILY_PREFIX_END),
        (SESSIONS_MAX_KEY, SESSIONS_MAX_KEY + b"\0"),
        (CLUSTER_VERSION_KEY, CLUSTER_VERSION_KEY + b"\0"),
        (CLEAR_PREFIX + pack_u64(low_watermark + 1), CLEAR_PREFIX_END),
    )
    bounds = sorted(chain.from_iterable(content))
    for key, row in view.iterate(begin, end):
        is_between_bounds = bisect_right(bounds, key) % 2
        yield key, row if is_between_bounds else None


def _sessions(view: View, begin: bytes) -> _Rows:
    """One row for each session, with its head and its outcomes, wherever the journal was cut."""
    if begin >= SESSION_PREFIX_END:
        return
    replay = Replay(view)
    for _ in replay.run():
        yield begin, None
    changed = {SESSION_PREFIX + client_id: session for client_id, session in replay.sessions.items()}
    stored = (pair for pair in view.iterate(begin, SESSION_PREFIX_END) if pair[0] not in changed)
    replayed = sorted((key, pack_head(*session.head)) for key, session in changed.items() if session and key >= begin)
    for key, head in merge(stored, replayed):
        yield key, head + pack_ring(_outcomes(view, key, unpack_head(head).recorded, changed.get(key)))


def _outcomes(view: View, key: bytes, recorded: int, replayed: Session | None) -> list[bytes]:
    if replayed is None:
        return outcomes_stored(view, key.removeprefix(SESSION_PREFIX), recorded)[0]
    assert replayed.outcomes is not None, "a replay has the outcomes of its sessions"
    return replayed.outcomes.rows(recorded)


class _FollowedView:
    """Remembers the last key that was read, which `retained_rows` does not tell in a run of garbage."""

    def __init__(self, view: View) -> None:
        self._view = view
        self.key = b""

    def get(self, key: bytes) -> bytes | None:
        return self._view.get(key)

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return self._view.multi_get(keys)

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        for pair in self._view.iterate(begin, end, reverse=reverse):
            self.key = pair[0]
            yield pair


def _versions(view: View, begin: bytes, low_watermark: Index) -> _Rows:
    """`current` and `history`. Whether a version is retained depends on no earlier row, so a piece begins anywhere."""
    followed = _FollowedView(view)
    for pair in retained_rows(followed, low_watermark, begin):
        yield pair or (followed.key, None)
