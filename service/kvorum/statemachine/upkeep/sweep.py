"""
The sweep: removes rows that no readable version needs any more. Local and physical; replicas need not agree on it.

For each key, of the `history` rows at or below the watermark only the newest is kept, and not even that one if it is a
tombstone: then it goes together with its `current` row, if that still is this very tombstone. The newest row is never
dropped otherwise, because a later blind overwrite relies on finding it there. Changes at or below the watermark go too.
Reads below the watermark are refused by rule, so nobody ever looks for what is gone.

A sweep looks up the keys that those changes name, or walks over all keys if that is cheaper. A compaction follows it.
`consensus.upkeep.upkeep` decides when one begins; a row of the store lets the next process go on with it.

What a clear of a range has hidden (`clears`) is garbage as soon as the clear is at or below the watermark. Another pass
removes it, which looks at that range alone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.core.errors import WriteStalledError
from kvorum.statemachine.reads.clears import CLEARS_PER_ROW, hides, history_stretch, key_lengths, read_clears
from kvorum.statemachine.rows.layout import (
    CHANGES,
    CHANGES_END,
    CURRENT_KEY_OFFSET,
    GARBAGE_KEY,
    HISTORY,
    HISTORY_SUFFIX_BYTES,
    KIND_DELETE,
    ROW_HEAD_BYTES,
    SWEEP_KEY,
    TOMBSTONE,
    changes_key,
    current_key_of_history,
    history_prefix_of_current,
    history_version,
    pack_u64,
    read_changes,
)
from kvorum.statemachine.upkeep.garbage import Garbage

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.ports import StorageEngine, WriteBatch
    from kvorum.statemachine.reads.clears import Clear, Clears
    from kvorum.statemachine.rows.layout import StateRow

SLICE_ROWS: Final = 1000
"""History rows walked in one slice: about three milliseconds, below the five an apply slice may take."""

STEP_ROWS: Final = 400
"""The same for a pass that goes on beside the writes of clients: a little more than one millisecond."""

KEY_ROWS: Final = 16
"""What it costs to look up the rows of one key, in rows that are walked."""

SLICE_KEYS: Final = 4
"""Keys looked up in one slice. Beside large values a look-up takes milliseconds, however little it finds."""

BYTES_PER_ROW: Final = 4096
"""Bytes of a change record that take as long as another row."""

MANY_ROWS: Final = 32
BEGINS_BYTES_MAX: Final = 256 * 1024
"""For keys that lose so many rows at once it is remembered where the rest begins, with so many bytes of keys."""

SLICES_ONE_BY_ONE: Final = 10
"""
After so many slices of a cleared range in which nothing was left, what follows up to the next living key goes at once.

RocksDB has to look through all such deletions again after each new one, so there must be few of them.
"""

_PREFIX: Final = slice(-HISTORY_SUFFIX_BYTES)
_VERSION: Final = slice(-HISTORY_SUFFIX_BYTES, -1)
"""Parts of a key of `history`."""


class _Slice(NamedTuple):
    """What a slice came to."""

    examined: int
    removed: int
    following: bytes | None
    """Where the next slice begins; None at the end of the store."""
    kept: bytes | None
    """Newest row so far, at or below the watermark, of the key in which the slice ended; the next one decides on it."""


class Sweeper:
    """Carries out a sweep slice by slice, beside the writes of clients, and knows what the next one would free."""

    def __init__(self, engine: StorageEngine, state: StateRow, clears: Clears) -> None:
        """Find out from the store what was swept before."""
        self._engine = engine
        self._clears = clears
        self.state = state
        """Where the store stands; set after each group."""
        self._follower = ChangeFollower(engine, state.applied_index)
        self.garbage = Garbage(engine, clears, self.swept_to)
        self._span = (0, 0)
        """The versions that the sweep under way is about."""
        self._begun_at: Index = 0
        """Applied index when the last sweep began."""
        self._clears_seen: Index = 0
        self._steps: Iterator[int] | None = None
        self.removed_total = 0
        """Rows removed by this process."""
        if (row := engine.get(SWEEP_KEY)) is not None:
            self._begin(min(int.from_bytes(row[:8], "big"), state.low_watermark), row[8:])

    @property
    def active(self) -> bool:
        """Whether a sweep is under way."""
        return self._steps is not None

    @property
    def swept_to(self) -> Index:
        """No change record at or below this version is left."""
        return self._follower.swept_to

    @property
    def lag(self) -> float:
        """How far the watermark has moved during the sweep under way, as a share of what that one is about."""
        begin, end = self._span
        return (self.state.low_watermark - end) / max(1, end - begin)

    @property
    def clears_due(self) -> int:
        """Large clears at or below the watermark."""
        return len(self._clears.up_to(self.state.low_watermark))

    def is_stalled(self) -> bool:
        """Whether the engine takes no writes now. A step would then do nothing."""
        return not _written(self._engine, self._engine.batch())

    def garbage_share(self) -> float:
        """What a sweep and a compaction would take off the store, from 0 to 1, as far as it is counted."""
        return self.garbage.bytes and min(1.0, self.garbage.bytes / max(1, self._engine.row_bytes()))

    def take_new_clears(self) -> bool:
        """Whether there are new large clears. Until a flush, RocksDB steps over each row that they have deleted."""
        new = self._clears.above(self._clears_seen)
        if new:
            self._clears_seen = new[-1].version
        return bool(new)

    def due(self, *, urgent: bool = False) -> bool:
        """
        Whether there is something to do for a sweep, or for the compaction that follows it.

        Args:
            urgent: Writes are refused until space comes back: whatever any entry has deleted is worth a compaction.
        """
        state = self.state
        if urgent and state.applied_index > self._begun_at:
            return True
        return state.low_watermark > self.swept_to or self.clears_due > 0

    def start(self) -> None:
        """Begin a sweep at the present watermark, instead of one that is under way."""
        self._begun_at = self.state.applied_index
        self._begin(self.state.low_watermark, b"")

    def _begin(self, low_watermark: Index, walked_to: bytes) -> None:
        self._span = self.swept_to, low_watermark
        self._steps = self._sweep(low_watermark, walked_to)

    def _sweep(self, low_watermark: Index, walked_to: bytes) -> Iterator[int]:
        engine, kept_share = self._engine, 1 - self.garbage_share()
        yield from _write(engine, lambda batch: batch.put(SWEEP_KEY, pack_u64(low_watermark) + walked_to))
        if self._clears.up_to(low_watermark):
            yield from sweep_clears(engine, self._clears, low_watermark, STEP_ROWS)
        versions = max(self.garbage.records, low_watermark - self.swept_to)
        # A key has a row in `current`, and about one in `history`.
        if walked_to or versions * KEY_ROWS > engine.statistics().keys // 2:
            yield from sweep(engine, low_watermark, STEP_ROWS, walked_to or HISTORY)
            self._follower.reached(low_watermark)
        else:
            yield from self._follower.sweep(low_watermark, STEP_ROWS)
        # Safety: with no pause between the two, for nothing else would tell the next process to compact.
        yield from _write(engine, _forget_progress)
        engine.compact(kept_share)
        self.garbage = Garbage(engine, self._clears, self.swept_to)

    def step(self) -> bool:
        """
        Sweep one slice, a millisecond or two; False when there is nothing more to do.

        After an error, such as a full disk or a failed read, this sweep begins anew with the next step.
        """
        try:
            removed = None if self._steps is None else next(self._steps, None)
        except Exception:
            self._begin(self._span[1], b"")
            raise
        if removed is None:
            self._steps = None
            return False
        self.removed_total += removed
        return True


class ChangeFollower:
    """Sweeps the keys that the change records name, oldest first. Their rows go when they are done, for any process."""

    def __init__(self, engine: StorageEngine, applied_index: Index) -> None:
        self._engine = engine
        oldest = next(iter(engine.iterate(CHANGES, CHANGES_END)), None)
        self.swept_to = applied_index if oldest is None else _changes_version(oldest[0]) - 1
        """No changes row at or below this version is left."""
        self._begins: dict[bytes, bytes] = {}
        """Where the rows now begin of keys that have lost many: RocksDB would step over those until it compacts."""
        self._begins_bytes = 0

    def reached(self, version: Index) -> None:
        """No changes row at or below this version is left."""
        self.swept_to = max(self.swept_to, version)

    def sweep(self, low_watermark: Index, slice_rows: int) -> Iterator[int]:
        """One pass, as `sweep` but for its cost: that hangs on what was written, not on what the store holds."""
        engine = self._engine
        garbage = _garbage(engine, low_watermark)
        while True:
            rows, keys = self._next_changes(low_watermark, slice_rows)
            if not rows:
                self.reached(low_watermark)
                return
            while keys:
                yield self._sweep_keys(keys, garbage, slice_rows)
            batch = engine.batch()
            for row in rows:
                batch.delete(row)
            if _written(engine, batch):
                self.reached(_changes_version(rows[-1]) - 1)  # a large commit may go on in the next row
            yield 0

    def _next_changes(self, low_watermark: Index, slice_rows: int) -> tuple[list[bytes], list[bytes]]:
        """Keys of the oldest changes rows, and the history prefixes of the keys that they name, descending."""
        rows: list[bytes] = []
        keys: list[bytes] = []
        size = 0
        for key, row in self._engine.iterate(changes_key(self.swept_to + 1), changes_key(low_watermark + 1)):
            rows.append(key)
            keys += read_changes(row)[1]
            size += len(row)
            if len(keys) + size // BYTES_PER_ROW >= slice_rows:
                break
        return rows, sorted(map(history_prefix_of_current, set(keys)), reverse=True)

    def _sweep_keys(self, prefixes: list[bytes], garbage: _Garbage, slice_rows: int) -> int:
        """Sweep one slice of keys from the end of a list, and take them off it; returns the rows removed."""
        engine, batch = self._engine, self._engine.batch()
        above = pack_u64(garbage.low_watermark + 1)
        begins: dict[bytes, bytes] = {}
        left, work, removed = len(prefixes), 0, 0
        left_at_least = max(0, left - SLICE_KEYS)
        while left > left_at_least and work < slice_rows:
            prefix = prefixes[left - 1]
            begin, count = self._begins.get(prefix, prefix), max(2, slice_rows - work)
            rows, has_more = engine.first_keys(begin, prefix + above, count, once=False)
            work += slice_rows if has_more else KEY_ROWS + len(rows)
            for row in rows[:-1]:
                batch.delete(row)
                removed += 1
            if rows and (len(rows) > MANY_ROWS or prefix in self._begins or has_more):
                begins[prefix] = rows[-1]
            if not has_more:
                left -= 1
                removed += _settle(engine, batch, rows[-1], garbage) if rows else 0
        if removed and not _written(engine, batch):
            return 0
        del prefixes[left:]
        self._begins_bytes += sum(len(row) for prefix, row in begins.items() if prefix not in self._begins)
        if self._begins_bytes > BEGINS_BYTES_MAX:
            self._begins, self._begins_bytes = {}, 0
        else:
            self._begins |= begins
        return removed


def _changes_version(key: bytes) -> Index:
    return int.from_bytes(key[1:9], "big")


def sweep(
    engine: StorageEngine, low_watermark: Index, slice_rows: int = SLICE_ROWS, begin: bytes = b""
) -> Iterator[int]:
    """
    One pass over the whole store, in key order.

    Each slice walks with a fresh iterator, decides on live rows only and writes one batch, so writes may go on between
    slices. A slice that the engine stalls is done again at the next step.

    Args:
        engine: The store.
        low_watermark: Must be at or below the watermark stored there; nothing that it does not cover is touched.
        slice_rows: Rows after which a slice ends.
        begin: The row of `history` at which to begin. If one is given, each slice notes in the store where to go on.

    Yields:
        Rows removed by each slice.
    """
    if slice_rows < 1:
        msg = f"a slice of {slice_rows} rows would never get on"
        raise AssertionError(msg)
    garbage = _garbage(engine, low_watermark)
    position: bytes | None = begin or HISTORY
    kept: bytes | None = None
    while position is not None:
        batch = engine.batch()
        done = _sweep_slice(engine, batch, (position, CHANGES), kept, garbage, slice_rows)
        if begin:
            batch.put(SWEEP_KEY, pack_u64(low_watermark) + (done.kept or done.following or CHANGES))
        if (begin or done.removed) and not _written(engine, batch):
            yield 0
            continue
        position, kept = done.following, done.kept
        yield done.removed
    yield from _write(engine, lambda batch: batch.delete_range(CHANGES, changes_key(low_watermark + 1)))


def sweep_clears(engine: StorageEngine, clears: Clears, low_watermark: Index, slice_rows: int) -> Iterator[int]:
    """
    Remove what the clears up to a watermark have hidden, and forget them; otherwise as `sweep`.

    Yields:
        Rows removed by each slice; those that went at once count as one.
    """
    passed: list[Clear] = []
    for count, clear in enumerate(reversed(clears.up_to(low_watermark)), 1):
        if not any(later.covers(clear) for later in passed):  # else that one hides all that this one does
            passed.append(clear)
        if count % MANY_ROWS == 0:
            yield 0
    for clear in passed:
        garbage = _Garbage(
            low_watermark, [each for each in passed if each.begin < clear.end and clear.begin < each.end]
        )
        for length in key_lengths(engine, clear.begin[1:CURRENT_KEY_OFFSET]):
            position, last = history_stretch(length, clear.begin, clear.end)
            kept: bytes | None = None
            emptied = 0
            yield 0  # finding the length has read a value, also if the clear has no key of that length
            while position < last:
                batch = engine.batch()
                end = position
                if emptied >= SLICES_ONE_BY_ONE:
                    emptied = 0
                    end = _end_of_garbage(engine, clears, clear, position, low_watermark)
                if end > position:
                    batch.delete_range(position, end)
                    done = _Slice(1, 1 + (_settle(engine, batch, kept, garbage) if kept else 0), end, None)
                else:
                    done = _sweep_slice(engine, batch, (position, last), kept, garbage, slice_rows)
                    emptied = emptied + 1 if done.removed >= done.examined - 1 else 0
                if done.removed and not _written(engine, batch):
                    yield 0
                    continue
                position, kept = done.following or last, done.kept
                yield done.removed
    while True:
        batch = engine.batch()
        for key, clear in read_clears(engine):
            if clear.version <= low_watermark:
                batch.delete(key)
        if _written(engine, batch):
            clears.forget(low_watermark)
            return
        yield 0


def _end_of_garbage(
    engine: StorageEngine, clears: Clears, clear: Clear, position: bytes, low_watermark: Index
) -> bytes:
    """
    Up to where in `history` nothing counts any more from a row of a cleared range on; the row itself if it may.

    A key without a row in `current` has been dead since before the watermark, unless a later clear has taken the row.
    """
    key = current_key_of_history(position)
    if any(later.begin < clear.end and key < later.end for later in clears.above(low_watermark)):
        return position
    alive = next(iter(engine.iterate(key, clear.end)), (clear.end, b""))[0]
    return history_stretch(len(key) - CURRENT_KEY_OFFSET, key, alive)[1]


class _Garbage(NamedTuple):
    """What makes a row garbage."""

    low_watermark: Index
    clears: Sequence[Clear]
    """Those at or below the watermark."""

    def holds(self, newest: bytes) -> bool:
        """Whether the newest row of a key at or below the watermark says that the key does not exist."""
        if newest[-1:] == KIND_DELETE:
            return True
        if not self.clears:
            return False
        return hides(self.clears, current_key_of_history(newest), history_version(newest), self.low_watermark)


def _garbage(engine: StorageEngine, low_watermark: Index) -> _Garbage:
    return _Garbage(low_watermark, [clear for _, clear in read_clears(engine) if clear.version <= low_watermark])


def _written(engine: StorageEngine, batch: WriteBatch) -> bool:
    """Write a batch; False if the engine asks to wait."""
    try:
        engine.write(batch)
    except WriteStalledError:
        return False
    return True


def _forget_progress(batch: WriteBatch) -> None:
    batch.delete(GARBAGE_KEY)
    batch.delete(SWEEP_KEY)


def _write(engine: StorageEngine, fill: Callable[[WriteBatch], object]) -> Iterator[int]:
    """Write a batch, and yield for as long as the engine asks to wait."""
    while True:
        fill(batch := engine.batch())
        if _written(engine, batch):
            return
        yield 0


def _sweep_slice(
    engine: StorageEngine,
    batch: WriteBatch,
    stretch: tuple[bytes, bytes],
    kept: bytes | None,
    garbage: _Garbage,
    slice_rows: int,
) -> _Slice:
    """Stage the rows between two keys, but at most ``slice_rows``; ``kept`` as in `_Slice`."""
    watermark = pack_u64(garbage.low_watermark)
    removed = 0
    row_work = 1 + len(garbage.clears) // CLEARS_PER_ROW
    keys, has_more = engine.first_keys(*stretch, max(1, slice_rows // row_work) + 1, once=True)
    following = keys.pop() if has_more else None
    for key in keys:
        is_old = key[_VERSION] <= watermark
        if kept is not None:
            if is_old and key[_PREFIX] == kept[_PREFIX]:
                batch.delete(kept)
                removed += 1
            else:
                removed += _settle(engine, batch, kept, garbage)
        kept = key if is_old else None
    if kept is not None and following is None:
        removed += _settle(engine, batch, kept, garbage)
        kept = None
    return _Slice(len(keys), removed, following, kept)


def _settle(engine: StorageEngine, batch: WriteBatch, newest: bytes, garbage: _Garbage) -> int:
    """Decide on the newest row at or below the watermark: a value stays, a tombstone goes; returns rows removed."""
    if not garbage.holds(newest):
        return 0
    batch.delete(newest)
    current_key = current_key_of_history(newest)
    row = engine.get(current_key)
    if row is None or row[:ROW_HEAD_BYTES] != TOMBSTONE + newest[-HISTORY_SUFFIX_BYTES + 1 : -1]:
        return 1
    batch.delete(current_key)
    return 2
