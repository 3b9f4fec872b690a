"""
Keys that ran out during downtime and are still to be deleted, as reads and writes meet them (docs/design.md#downtime).

Reads miss them. A write that would look at one is kept out of the log until the key is deleted, so entries mean what
they always do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal, RequestRefusedError
from kvorum.core.operations import (
    ATOMIC_KINDS,
    DEFAULT_FAMILY,
    LOOKUP_KINDS,
    AtomicCommit,
    KeyRange,
    Mutation,
    MutationKind,
)
from kvorum.statemachine.expiry.expiry import AT_DEADLINE, binding_of
from kvorum.statemachine.rows.layout import (
    FLAG_TOMBSTONE,
    KIND_SET,
    ROW_HEAD_BYTES,
    TOMBSTONE,
    history_prefix_of_current,
    history_version,
    pack_u64,
    row_version,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

    from kvorum.core.ids import Index
    from kvorum.core.operations import WriteOperation
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry.expiry import Backlog
    from kvorum.statemachine.rows.families import FamilyEntry

NOT_YET: Final = Refusal(
    ErrorCode.UNAVAILABLE, "this depends on a key that has run out, and the cluster is still deleting those; try again"
)
FORGOTTEN: Final = Refusal(
    ErrorCode.TRANSACTION_TOO_OLD,
    "a key that was changed since may have run out during the downtime before this read version; take a new one",
)

CONFLICT_KEYS_MAX: Final = 1000
"""Keys that are looked up for a transaction that has read before the downtime: some milliseconds."""

_MISSED: Final = TOMBSTONE.ljust(ROW_HEAD_BYTES, b"\0")
_LOOKING: Final = ATOMIC_KINDS | LOOKUP_KINDS | {MutationKind.ADD_TO_COUNTER}
_UNBOUND: Final = ~(MutationKind.LEASED | MutationKind.EXPIRING)


def _has_run_out(backlog: Backlog, get: Callable[[bytes], bytes | None], key: bytes, written: Index) -> bool:
    """Whether the store has a deadline within the backlog for this write."""
    binding = binding_of(get, key[1:], pack_u64(written)) if backlog.is_open else None
    return binding is not None and binding.kind == AT_DEADLINE and binding.number <= backlog.clock_ms


def _is_overdue(backlog: Backlog, get: Callable[[bytes], bytes | None], key: bytes, row: bytes | None) -> bool:
    if row is None or row[0] == FLAG_TOMBSTONE or (written := row_version(row)) >= backlog.since:
        return False
    return _has_run_out(backlog, get, key, written)


def _was_overdue(backlog: Backlog, view: View, key: bytes, version: Index) -> bool:
    """The same for a key that may have changed after the version."""
    prefix = history_prefix_of_current(key)
    after = prefix + pack_u64(version + 1)
    write, _ = next(iter(view.iterate(prefix, after, reverse=True)), (b"", b""))
    if write[-1:] != KIND_SET or (written := history_version(write)) >= backlog.since:
        return False
    replaced = next((history_version(later) for later, _ in view.iterate(after, prefix + b"\xff")), 0)
    overdue = backlog.former.was_overdue(key[1:], pack_u64(written), replaced)
    if not overdue and _has_run_out(backlog, view.get, key, written):
        overdue = True
    if overdue is None or (overdue and not backlog.witnessed):
        raise RequestRefusedError(*FORGOTTEN[:2])
    return overdue


def hides(
    backlog: Backlog, view: View, newest: Callable[[bytes], bytes | None], key: bytes, row: bytes | None, version: Index
) -> bool:
    """
    Whether a read at a version of the backlog misses a key, given as it lies in `current`; no row: ask its history.

    ``newest`` reads a row of the store as it is now. A snapshot that lacks a deadline steps over all deleted ones after
    it, so it is asked only for keys that have changed since it was taken.

    Raises:
        RequestRefusedError: This node cannot tell.
    """
    if row is None or row_version(row) > version:
        if row is not None and backlog.witnessed and backlog.former.has_ended(key[1:], row_version(row)):
            return True
        return _was_overdue(backlog, view, key, version)
    if not backlog.is_open or not _is_overdue(backlog, newest if newest(key) == row else view.get, key, row):
        return False
    if not backlog.witnessed:
        raise RequestRefusedError(*NOT_YET[:2])  # its leader may let writes find the key
    return True


def without_overdue(
    backlog: Backlog,
    view: View,
    newest: Callable[[bytes], bytes | None],
    rows: Iterable[tuple[bytes, bytes] | None],
    version: Index,
    *,
    past: bool = False,
) -> Iterator[tuple[bytes, bytes] | None]:
    """The rows of a range, with a tombstone for each key that `hides`. ``past``: they come from a `PastRange`."""
    for found in rows:
        if found is None or (past and found[1][0] == FLAG_TOMBSTONE):
            yield found
        else:
            key, row = found
            yield (key, _MISSED) if hides(backlog, view, newest, key, None if past else row, version) else found


def keys_met(
    backlog: Backlog, view: View, families: Mapping[bytes, FamilyEntry], operation: WriteOperation
) -> list[tuple[bytes, bytes]] | None:
    """Family and name of the overdue keys on which the outcome of a write depends; None if that takes a search."""
    if not isinstance(operation, AtomicCommit):
        return []
    keys = [(each.family, each.key) for each in operation.mutations if each.kind & _UNBOUND in _LOOKING]
    if operation.read_version < backlog.since:
        if operation.conflict_ranges or len(operation.conflict_keys) > CONFLICT_KEYS_MAX:
            return None
        keys += [(DEFAULT_FAMILY, key) for key in operation.conflict_keys]
    stored = (((family, key), families[family].current + key) for family, key in keys if family in families)
    return [name for name, key in stored if _is_overdue(backlog, view.get, key, view.get(key))]


def deletion(family: bytes, key: bytes, version: Index) -> AtomicCommit:
    """
    An ordinary transaction that deletes a key which is overdue at a version.

    Safety: it conflicts with whatever replaces the key after that version, such as a write that is in the log already.
    """
    delete = (Mutation(MutationKind.DELETE, family, key),)
    if family == DEFAULT_FAMILY:
        return AtomicCommit(version, delete, conflict_keys=(key,))
    return AtomicCommit(version, delete, conflict_ranges=(KeyRange(family, key, key + b"\0"),))
