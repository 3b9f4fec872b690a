"""
The conflict rule (contract section 5.3).

A commit conflicts iff an item of its conflict set was written at a version above its read version, or has
expired since.

Exact, in log order, the same on every replica. Everything is looked up through the overlay of the group's earlier
entries first, because a write batch cannot be read: two commits of one group that conflict must not both pass.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import BOUNDED_WORK, CAUSAL
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import DEFAULT_FAMILY, KeyRange, merged
from kvorum.statemachine.commits.ran_out import RanOut
from kvorum.statemachine.expiry.expiry import NO_BACKLOG
from kvorum.statemachine.expiry.overdue import NOT_YET
from kvorum.statemachine.reads.recent import RECENT_BYTES_MAX, Changes, ReadSet, stretches
from kvorum.statemachine.rows.layout import CHANGES_END, CURRENT_DEFAULT, changes_key, read_changes, row_version

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence

    from kvorum.core.ids import Index
    from kvorum.core.operations import AtomicCommit
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.expiry import Backlog, Lifetimes
    from kvorum.statemachine.reads.clears import Clears
    from kvorum.statemachine.reads.recent import RecentChanges
    from kvorum.statemachine.rows.families import FamilyEntry

SLICE_ROWS: Final = 256
"""Rows looked at between two yields: well below a millisecond."""

SLICE_RANGES: Final = 1024
"""Conflict ranges taken over between two yields: about a millisecond."""

RANGE_ROWS: Final = 16
"""Rows that can be looked at while one more range is begun."""

KEYS_LOOKED_UP_MAX: Final = 256
"""Single keys of a commit that are looked up in the store; more are compared with the changes, which takes no disk."""


class Overlay:
    """What the earlier entries of the group have written."""

    def __init__(self, changes: Sequence[bytes]) -> None:
        self._records = changes
        self._taken = 0
        self._taken_by_key = 0
        self._newest: dict[bytes, Index] = {}
        self._changes = Changes()

    def newest(self) -> dict[bytes, Index]:
        """Newest version of each key written, by `current` key; a group without conflict sets never pays for this."""
        if self._taken_by_key < len(self._records):
            versions, keys, _ = read_changes(b"".join(self._records[self._taken_by_key :]))
            self._newest.update(zip(keys, versions, strict=True))
            self._taken_by_key = len(self._records)
        return self._newest

    def changes(self) -> Changes:
        """The same in the order of the log."""
        for start in range(self._taken, len(self._records), SLICE_ROWS):
            self._changes.add(b"".join(self._records[start : start + SLICE_ROWS]))
        self._taken = len(self._records)
        return self._changes


class ConflictCheck:
    """The checks of one group against one state of the store."""

    awaited = b""
    """An expired key for whose deletion the latest commit that got `NOT_YET` has to wait."""

    def __init__(
        self,
        view: View,
        changes: Sequence[bytes],
        recent: RecentChanges,
        clears: Clears,
        lifetimes: Lifetimes,
        family_of: Callable[[bytes], FamilyEntry | None],
        low_watermark: Index,
        last_commit_version: Index,
    ) -> None:
        self._view = view
        self.overlay = Overlay(changes)
        self._recent = recent
        self._clears = clears
        self._lifetimes = lifetimes
        self._family_of = family_of
        self.low_watermark = low_watermark
        self._last_commit_version = last_commit_version

    def refusal(
        self, commit: AtomicCommit, index: Index, cluster_version: int
    ) -> Generator[None, None, Refusal | None]:
        """
        Decide one commit in the order of the contract: future, too old, conflict.

        From `BOUNDED_WORK` on it is also too old if more was written since than `RECENT_BYTES_MAX`, unless it has read
        nothing but a few single keys.

        Yields where the caller may serve others; the result is the generator's return value. Must be run after all
        earlier entries of the group were staged.
        """
        if not commit.conflict_keys and not commit.conflict_ranges:
            return None
        read_version = commit.read_version
        if read_version < 0:
            return Refusal(ErrorCode.INVALID_ARGUMENT, f"read version {read_version} is negative; take a new one")
        if read_version >= index:
            text = f"read version {read_version} is not below this commit's own version {index}; take a new one"
            return Refusal(ErrorCode.FUTURE_VERSION, text)
        if read_version < self.low_watermark:
            return _too_old(commit, f"is older than the history kept, which begins at {self.low_watermark}")
        if not commit.conflict_ranges and len(commit.conflict_keys) <= KEYS_LOOKED_UP_MAX:
            keys = [CURRENT_DEFAULT + key for key in commit.conflict_keys]
            written = self._keys_written(keys, read_version) or (
                bool(self._clears) and self._clears.wrote(ReadSet(set(keys), (), ()), read_version)
            )
        else:
            read = yield from self._read_set(commit)
            if self._clears and self._clears.wrote(read, read_version):
                written = True
            elif read.begins or len(read.keys) > KEYS_LOOKED_UP_MAX:
                yield from self._recent.reach(self._view, read_version)
                if cluster_version >= BOUNDED_WORK and self._size_above(read_version) > RECENT_BYTES_MAX:
                    return _too_old(commit, "has too many writes after it to compare them with all that was read")
                written = yield from self._written(read, read_version)
            else:
                written = self._keys_written(list(read.keys), read_version)
        return _conflict(read_version, "was written", self._first_written(commit)) if written else None

    def _first_written(self, commit: AtomicCommit) -> bytes | None:
        """The first of a commit's single keys that was written since its read version, for the client to see."""
        keys = commit.conflict_keys[:KEYS_LOOKED_UP_MAX]
        if len(keys) == 1 and not commit.conflict_ranges:
            return keys[0]
        versions = self.versions([CURRENT_DEFAULT + key for key in keys])
        return next((key for key, version in zip(keys, versions, strict=True) if version > commit.read_version), None)

    def refusal_in_backlog(self, commit: AtomicCommit, cluster_version: int) -> Generator[None, None, Refusal | None]:
        """After `refusal`: a commit conflicts if it has seen a key that is overdue now, and waits if it missed one."""
        lifetimes, version = self._lifetimes, commit.read_version
        read = yield from self._read_set(commit)
        seen = lifetimes.backlog_at(self._view, version)
        if seen != lifetimes.backlog and (yield from self._overdue(read, seen)):
            return _conflict(version, "has expired")
        if cluster_version >= CAUSAL and (key := (yield from self._overdue(read, NO_BACKLOG)) or self._divided(read)):
            self.awaited = key
            return NOT_YET._replace(code=ErrorCode.CONFLICT) if commit.existing_style else NOT_YET
        return None

    def _divided(self, read: ReadSet) -> bytes:
        """Some key of the divided deadline, if the commit has read one of them."""
        divided = self._lifetimes.divided
        has_read = any(map(divided.holds, read.keys)) or read._replace(keys=set()).meets(divided.keys)
        return divided.keys[0] if has_read else b""

    def _overdue(self, read: ReadSet, excepted: Backlog) -> Generator[None, None, bytes]:
        return _first_verdict(*RanOut(self._lifetimes, self._view, read, self.overlay.newest(), excepted).searches())

    def versions(self, keys: Sequence[bytes]) -> list[Index]:
        """Newest version of each of these `current` keys, the group's own writes included; 0 if there is none."""
        newest = self.overlay.newest()
        return [
            newest.get(key) or (0 if row is None else row_version(row))
            for key, row in zip(keys, self._view.multi_get(keys), strict=True)
        ]

    def _keys_written(self, keys: Sequence[bytes], read_version: Index) -> bool:
        """Whether one of these keys was written above a version."""
        newest = self.overlay.newest()
        if newest and any(newest.get(key, 0) > read_version for key in keys):
            return True
        if self._last_commit_version <= read_version:
            return False
        return any(row is not None and row_version(row) > read_version for row in self._view.multi_get(keys))

    def _read_set(self, commit: AtomicCommit) -> Generator[None, None, ReadSet]:
        """What a commit has read: ranges that overlap are one, those of a single key are keys."""
        keys = {CURRENT_DEFAULT + key for key in commit.conflict_keys}
        ranges: list[KeyRange] = []
        for count, (name, begin, end) in enumerate(commit.conflict_ranges, 1):
            family = self._family_of(name)
            if family is not None and begin < end:
                if end == begin + b"\x00":
                    keys.add(family.current + begin)
                else:
                    ranges.append(KeyRange(DEFAULT_FAMILY, family.current + begin, family.current + end))
            if count % SLICE_RANGES == 0:
                yield
        ranges = yield from merged(ranges)
        begins: list[bytes] = []
        ends: list[bytes] = []
        while ranges:
            # From the end on, for freeing a hundred thousand ranges at once takes many milliseconds too.
            begins += [each.begin for each in reversed(ranges[-SLICE_RANGES:])]
            ends += [each.end for each in reversed(ranges[-SLICE_RANGES:])]
            del ranges[-SLICE_RANGES:]
            if ranges:
                yield
        begins.reverse()
        ends.reverse()
        return ReadSet(keys, begins, ends)

    def _size_above(self, version: Index) -> int:
        """Bytes of the change records above a version; if not all are in memory, at least more than can be."""
        return self.overlay.changes().size_above(version) + self._recent.size_above(version)

    def _written(self, read: ReadSet, read_version: Index) -> Generator[None, None, bool]:
        """Whether something of this was written above a version."""
        if (yield from self.overlay.changes().wrote(read, read_version)):
            return True
        if self._recent.above <= read_version:
            return (yield from self._recent.wrote(read, read_version))
        return (yield from self._stored_written(read, read_version))

    def _stored_written(self, read: ReadSet, read_version: Index) -> Generator[None, None, bool]:
        """
        Scan what was read and walk the changes since the read version side by side; whichever ends first decides.

        Both are exact – a delete leaves a row in `current` until the watermark passes it –, so which one it is cannot
        be seen, and the cost is at most twice the smaller of the two.
        """
        legs = (self._rows_written(read, read_version), self._changes_wrote(read, read_version))
        return (yield from _first_verdict(*legs))

    def _rows_written(self, read: ReadSet, read_version: Index) -> Iterator[bool | None]:
        """The verdict by the rows of all keys that were read; None between slices."""
        keys = list(read.keys)
        for start in range(0, len(keys), SLICE_ROWS):
            if self._keys_written(keys[start : start + SLICE_ROWS], read_version):
                yield True
            yield None
        looked_at = 0
        for begin, end in zip(read.begins, read.ends, strict=True):
            looked_at += RANGE_ROWS
            for _, row in self._view.iterate(begin, end):
                if row_version(row) > read_version:
                    yield True
                looked_at += 1
                if looked_at >= SLICE_ROWS:
                    yield None
                    looked_at = 0
            if looked_at >= SLICE_ROWS:
                yield None
                looked_at = 0
        yield False

    def _changes_wrote(self, read: ReadSet, read_version: Index) -> Iterator[bool | None]:
        """The verdict by all changes above the read version; None between slices."""
        rows = (row for _, row in self._view.iterate(changes_key(read_version + 1), CHANGES_END))
        for stretch in stretches(rows):
            yield stretch.wrote(read, read_version) or None
        yield False


def _first_verdict[T](*legs: Iterator[T | None]) -> Generator[None, None, T]:
    """Run searches side by side, a slice of each in turn, until one has its verdict."""
    while True:
        for leg in legs:
            verdict = next(leg)
            if verdict is not None:
                return verdict
        yield


def _conflict(read_version: Index, what: str, key: bytes | None = None) -> Refusal:
    text = f"a key read by this transaction {what} after read version {read_version}; start it again"
    return Refusal(ErrorCode.CONFLICT, text, key=key)


def _too_old(commit: AtomicCommit, why: str) -> Refusal:
    """The refusal that makes a client start again; existing ones know only CONFLICT for that."""
    code = ErrorCode.CONFLICT if commit.existing_style else ErrorCode.TRANSACTION_TOO_OLD
    return Refusal(code, f"read version {commit.read_version} {why}; start again with a new read version")
