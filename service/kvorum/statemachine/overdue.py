"""
Keys that ran out during downtime and are still to be deleted, as reads and writes meet them (docs/design.md#downtime).

Reads miss them. A write that would look at one is kept out of the log, so entries mean what they always do.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal, RequestRefusedError
from kvorum.core.operations import ATOMIC_KINDS, LOOKUP_KINDS, AtomicCommit, MutationKind
from kvorum.statemachine.expiry import AT_DEADLINE, binding_of
from kvorum.statemachine.layout import (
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
    from collections.abc import Iterable, Iterator, Mapping

    from kvorum.core.ids import Index
    from kvorum.core.operations import WriteOperation
    from kvorum.core.ports import View
    from kvorum.statemachine.expiry import Backlog
    from kvorum.statemachine.families import FamilyEntry

NOT_YET: Final = Refusal(
    ErrorCode.UNAVAILABLE, "this depends on a key that has run out, and the cluster is still deleting those; try again"
)
FORGOTTEN: Final = Refusal(
    ErrorCode.TRANSACTION_TOO_OLD,
    "a key that was changed since may have run out during the downtime before this read version; take a new one",
)

_LOOKING: Final = ATOMIC_KINDS | LOOKUP_KINDS | {MutationKind.ADD_TO_COUNTER}
_UNBOUND: Final = ~(MutationKind.LEASED | MutationKind.EXPIRING)


def _is_overdue(backlog: Backlog, view: View, key: bytes, row: bytes | None) -> bool:
    if row is None or row[0] == FLAG_TOMBSTONE or (written := row_version(row)) >= backlog.since:
        return False
    binding = binding_of(view.get, key[1:], pack_u64(written))
    return binding is not None and binding.kind == AT_DEADLINE and binding.number <= backlog.clock_ms


def hides(backlog: Backlog, view: View, key: bytes, row: bytes | None, version: Index) -> bool:
    """
    Whether a read at a version of the backlog misses a key, given as it lies in `current`.

    Raises:
        RequestRefusedError: This node cannot tell.
    """
    if row is not None and row_version(row) > version:
        prefix = history_prefix_of_current(key)
        written, _ = next(iter(view.iterate(prefix, prefix + pack_u64(version + 1), reverse=True)), (b"", b""))
        if written[-1:] == KIND_SET and history_version(written) < backlog.since:
            raise RequestRefusedError(*FORGOTTEN[:2])  # a deadline goes with its write
        return False
    if not _is_overdue(backlog, view, key, row):
        return False
    if not backlog.witnessed:
        raise RequestRefusedError(*NOT_YET[:2])  # its leader may let writes find the key
    return True


def without_overdue(
    backlog: Backlog, view: View, rows: Iterable[tuple[bytes, bytes] | None], version: Index
) -> Iterator[tuple[bytes, bytes] | None]:
    """The rows of a range, with a tombstone for each key that `hides`."""
    for found in rows:
        hidden = found is not None and hides(backlog, view, *found, version)
        yield (found[0], TOMBSTONE + found[1][1:ROW_HEAD_BYTES]) if found and hidden else found


def would_meet(backlog: Backlog, view: View, families: Mapping[bytes, FamilyEntry], operation: WriteOperation) -> bool:
    """Whether the outcome of a write could depend on an overdue key."""
    if not isinstance(operation, AtomicCommit):
        return False
    if (operation.conflict_keys or operation.conflict_ranges) and operation.read_version < backlog.since:
        return True
    keys = (
        families[each.family].current + each.key
        for each in operation.mutations
        if each.kind & _UNBOUND in _LOOKING and each.family in families
    )
    return any(_is_overdue(backlog, view, key, view.get(key)) for key in keys)
