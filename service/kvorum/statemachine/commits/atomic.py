"""
Atomic operations: a new value made of the one that is there and an operand, as `kvorum_idl.values` defines it.

The client reads nothing, so it conflicts with nobody; whoever read the key conflicts with it as with any write. The
value that is there is read while the entry is applied, and a write batch cannot be read. So what the same commit and
earlier entries of the same group have written comes first.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import DOWNTIME
from kvorum.core.codec import TAG_BYTES, decode_operation
from kvorum.core.entries import HEADER_BYTES, EntryKind
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import ATOMIC_BYTES_MAX
from kvorum.core.operations import UNMET, Mutation, MutationKind
from kvorum.statemachine.expiry.overdue import is_overdue
from kvorum.statemachine.reads.ranges import emptied, value_now
from kvorum_idl.values import ATOMIC_OPERATIONS, ATOMIC_VALUE_BYTES_MAX, combined, is_counter

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.core.ports import View
    from kvorum.statemachine.commits.clearing import CommitClears, Net
    from kvorum.statemachine.commits.conflicts import Overlay
    from kvorum.statemachine.expiry.expiry import Lifetimes
    from kvorum.statemachine.rows.families import FamilyEntry

ATOMIC_NAMES: Final[dict[int, str]] = {getattr(MutationKind, name): name for name in ATOMIC_OPERATIONS}


class NewestValues:
    """The newest value of any key, as an entry must see it that stands after others in its group."""

    def __init__(
        self,
        view: View,
        overlay: Overlay,
        entries: Sequence[Entry],
        nets: Mapping[Index, Mapping[tuple[bytes, bytes], bytes | None]],
        family_of: Callable[[bytes], FamilyEntry | None],
        lifetimes: Lifetimes,
        missed: list[bytes],
    ) -> None:
        """
        Look through a group.

        Args:
            view: The store before the group.
            overlay: Which version of the group has written a key last.
            entries: The group.
            nets: What its commits have written, by version; all others are plain, or the end of a lease.
            family_of: Finds a family, those included that the group has created.
            lifetimes: Says which keys of the store count as missing.
            missed: Gets each key that was asked for, and whose expiry is still under way.
        """
        self._view = view
        self._overlay = overlay
        self._entries = entries
        self._nets = nets
        self._family_of = family_of
        self._backlog = lifetimes.backlog
        self._divided = lifetimes.divided
        self.missed = missed

    def get(self, name: bytes, key: bytes, clears: CommitClears | None, *, whole: bool = True) -> bytes | None:
        """
        Value of a key in a family, or None; what the commit at hand has cleared before is given.

        Without ``whole`` it may be empty instead, which saves reading a large one.
        """
        family = self._family_of(name)
        if clears is not None:
            decided, value = clears.newest(name, key, family)
            if decided:
                return value
        if family is None:
            return None
        current_key = family.current + key
        if self._divided.rows and self._divided.holds(current_key):
            self.missed.append(current_key)
        version = self._overlay.newest().get(current_key)
        if version is None:
            return self._stored(current_key, whole=whole)
        net = self._nets.get(version)
        return self._plain_value(version) if net is None else net[name, key]

    def _plain_value(self, version: Index) -> bytes | None:
        entry = self._entries[version - self._entries[0].index]
        if entry.kind != EntryKind.COMMAND:
            return None  # the key has expired
        plain = decode_operation(entry.record, HEADER_BYTES + TAG_BYTES)
        return plain.value if isinstance(plain, Mutation) and plain.kind == MutationKind.SET else None

    def _stored(self, current_key: bytes, *, whole: bool) -> bytes | None:
        row = self._view.get(current_key)
        if row is None:
            return None
        if self._backlog.clock_ms and is_overdue(self._backlog, self._view.get, current_key, row):
            self.missed.append(current_key)
            return None
        return value_now(self._view, current_key, row if whole else emptied(row))


class AtomicOperations:
    """The atomic operations of one commit. What they read and make has a bound, whatever the size of the commit."""

    def __init__(self, values: NewestValues, cluster_version: int) -> None:
        self._values = values
        self._always_writes = cluster_version < DOWNTIME
        self.wrote = False
        """Whether the last one counts as a write; a value that stays as it is keeps its lease or deadline."""
        self.bytes = 0
        """Of all values found and made."""

    def stage(
        self, position: int, mutation: Mutation, net: Net, clears: CommitClears | None
    ) -> Applied | Refusal | None:
        """Add the effect of one operation to the commit; or give the outcome with which that ends, writing nothing."""
        kind, family, key, operand = mutation
        at = family, key
        found = net[at] if at in net else self._values.get(family, key, clears)
        if kind == MutationKind.ADD_TO_COUNTER:
            if found is not None and not is_counter(found):
                return UNMET
            kind = MutationKind.ADD
        size = 0 if found is None else len(found)
        if size > ATOMIC_VALUE_BYTES_MAX:
            text = (
                f"operation {position}: the key has a value of {size} bytes; atomic operations work on up to "
                f"{ATOMIC_VALUE_BYTES_MAX}; read it and set it instead"
            )
            return Refusal(ErrorCode.TOO_LARGE, text)
        result = combined(ATOMIC_NAMES[kind], found, operand)
        self.bytes += size + (0 if result is None else len(result))
        if self.bytes > ATOMIC_BYTES_MAX:
            text = (
                f"operation {position}: the atomic operations so far have found and made values of more than "
                f"{ATOMIC_BYTES_MAX} bytes together; split the transaction"
            )
            return Refusal(ErrorCode.TOO_LARGE, text)
        self.wrote = self._always_writes or found is None or result != found
        if self.wrote:
            net[at] = result
        return None
