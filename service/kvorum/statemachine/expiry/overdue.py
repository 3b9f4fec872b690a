"""
Keys whose deadline has passed, and that are still to be deleted (consensus/DESIGN.md#backlogs).

Such a key is *overdue*. Reads miss it, a write that looks at it finds nothing, and a transaction that has seen it
conflicts. A commit that relies on its absence has to wait for its deletion. All but the first follow from the store
alone, so all replicas decide alike.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal, RequestRefusedError
from kvorum.statemachine.expiry.expiry import (
    DEADLINE_PREFIX,
    EXPIRES_PREFIX,
)
from kvorum.statemachine.rows.layout import (
    FLAG_TOMBSTONE,
    KIND_DELETE,
    KIND_SET,
    ROW_HEAD_BYTES,
    TOMBSTONE,
    history_prefix_of_current,
    history_version,
    pack_u64,
    row_version,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from kvorum.core.ids import Index
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.expiry import Backlog
    from kvorum.statemachine.expiry.former import FormerRows

FORGOTTEN: Final = Refusal(
    ErrorCode.TRANSACTION_TOO_OLD,
    "a key that was changed since may have expired before this read version; take a new one",
)

NOT_YET: Final = Refusal(
    ErrorCode.UNAVAILABLE,
    "this write relies on the absence of an expired key, and many keys that expired earlier are still being deleted; "
    "nothing was done, retry",
)
"""Safety: no session keeps this outcome, because the client repeats the write under the same request id."""

_MISSED: Final = TOMBSTONE.ljust(ROW_HEAD_BYTES, b"\0")


def waiter(client_id: bytes, request_id: int) -> bytes:
    """The name of a commit in `Lifetimes.awaited`."""
    return client_id + pack_u64(request_id)


def _is_due(backlog: Backlog, get: Callable[[bytes], bytes | None], key: bytes, written: Index) -> bool:
    """Whether the store has a deadline within the backlog for this write."""
    deadline = get(EXPIRES_PREFIX + key[1:])
    if deadline is None or int.from_bytes(deadline, "big") > backlog.clock_ms:
        return False
    return get(DEADLINE_PREFIX + deadline + key[1:]) == pack_u64(written)


def is_overdue(backlog: Backlog, get: Callable[[bytes], bytes | None], key: bytes, row: bytes | None) -> bool:
    """Whether a backlog holds a key, given as it lies in `current`, with its row there."""
    if row is None or row[0] == FLAG_TOMBSTONE or (written := row_version(row)) >= backlog.since:
        return False
    return _is_due(backlog, get, key, written)


class Hidden:
    """The keys that reads miss at one version of a backlog."""

    def __init__(
        self,
        backlog: Backlog,
        version: Index,
        view: View,
        newest: Callable[[bytes], bytes | None],
        replaced: FormerRows,
    ) -> None:
        """
        Look at a store.

        Args:
            backlog: The one of that version.
            version: At which the keys are read.
            view: The store, or a snapshot of it.
            newest: Reads a row of the store as it is now. A snapshot that lacks a deadline steps over all deleted ones
                after it, so it is asked only for keys that have changed since it was taken.
            replaced: `Lifetimes.replaced`.
        """
        self._backlog = backlog
        self.version = version
        self._view = view
        self._newest = newest
        self._replaced = replaced

    def holds(self, key: bytes, row: bytes | None) -> bool:
        """
        Whether a read misses a key, given as it lies in `current`. Without a row, the key's history tells.

        Raises:
            RequestRefusedError: This node cannot tell.
        """
        if row is None or row_version(row) > self.version:
            return self._was_overdue(key)
        return is_overdue(self._backlog, self._newest if self._newest(key) == row else self._view.get, key, row)

    def stays_missing(self, store: View, key: bytes, row: bytes) -> bool:
        """Whether a key has had no value from this version on, given its row in the store as it is now."""
        if row[0] != FLAG_TOMBSTONE:
            return is_overdue(self._backlog, store.get, key, row)
        if (deleted := row_version(row)) <= self.version:
            return True
        deadline = store.get(history_prefix_of_current(key) + pack_u64(deleted) + KIND_DELETE)
        return bool(deadline and int.from_bytes(deadline, "big") <= self._backlog.clock_ms)

    def _was_overdue(self, key: bytes) -> bool:
        prefix = history_prefix_of_current(key)
        after = prefix + pack_u64(self.version + 1)
        write, _ = next(iter(self._view.iterate(prefix, after, reverse=True)), (b"", b""))
        if write[-1:] != KIND_SET or (written := history_version(write)) >= self._backlog.since:
            return False
        later, value = next(iter(self._view.iterate(after, prefix + b"\xff")), (b"", b""))
        noted = (value if later[-1:] == KIND_DELETE else None) or self._replaced.get(pack_u64(written) + key[1:])
        if noted:
            return int.from_bytes(noted, "big") <= self._backlog.clock_ms
        if _is_due(self._backlog, self._view.get, key, written):
            return True
        if self.version < self._replaced.since:
            raise RequestRefusedError(*FORGOTTEN[:2])
        return False

    def left_out(
        self, rows: Iterable[tuple[bytes, bytes] | None], *, past: bool = False
    ) -> Iterator[tuple[bytes, bytes] | None]:
        """The rows of a range, with a tombstone for each hidden key. ``past``: they come from a `PastRange`."""
        for found in rows:
            if found is None or (past and found[1][0] == FLAG_TOMBSTONE):
                yield found
            else:
                key, row = found
                yield (key, _MISSED) if self.holds(key, None if past else row) else found
