"""
What the methods need, where several need the same: every call asks `security.rights`, and so do these.

Mixed into a class of calls, each says all there is to say about its permission.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.codec import STEP_ITEMS
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import BOUND_BYTES, DEFAULT_FAMILY, INCREMENT_KINDS, MutationKind
from kvorum.security.accounts import Right
from kvorum.statemachine.expiry.expiry import lease_of_another
from kvorum_idl.strings import BULK_MIN
from kvorum_idl.values import STAMP_BYTES

if TYPE_CHECKING:
    from collections.abc import Generator

    from kvorum.core.ids import Index
    from kvorum.core.operations import AtomicCommit, Mutation
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.edge import Edge


class ForEverybody:
    """Whoever reaches the port may ask this: it tells nothing of the data, and clients need it to find their way."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:  # noqa: ARG002 - whatever they are
        """Nothing is."""
        return None


class ForClients:
    """Whoever may read or write anything may ask this."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Refuse a client that has no rights at all."""
        return rights.some(Right.READ, Right.WRITE)


class ForWriters:
    """A mixin for calls that take a log entry and a session even if no key changes: readers must not use those up."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Refuse a client that may write nothing."""
        return rights.some(Right.WRITE)


class ForAdministrators:
    """A mixin for calls that concern the whole node or the whole cluster."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Refuse everybody who has limits."""
        return rights.admin()


def foreign_lease(edge: Edge, rights: Rights, lease_id: Index) -> Refusal | None:
    """
    Why a lease may not be renewed: it belongs to another user.

    One that this node does not know yet passes: it is a moment old, and no harm comes of a renewal.
    """
    owner = edge.state.lifetimes.owners.get(lease_id)
    return None if owner is None or owner == rights.user.encode() else lease_of_another(lease_id)


def foreign_binding(edge: Edge, rights: Rights, lease_id: Index) -> Refusal | None:
    """
    Why a key may not be bound to a lease: it belongs to another user, or nobody knows here whose it is.

    Ids can be guessed. Keys of others would use up what a lease may have, and keep users from ending their own.
    """
    if lease_id > edge.state.applied_index:
        text = f"this node has not heard of lease {lease_id} yet; nothing was done, ask again"
        return Refusal(ErrorCode.UNAVAILABLE, text)
    return foreign_lease(edge, rights, lease_id)


def forbidden_end(lease_id: Index, rights: Rights, edge: Edge) -> Generator[None, None, Refusal | None]:
    """
    Why a user may not end a lease: it belongs to another one, or has keys that the user may not write.

    It may be of nobody, or older than a change of rights. A node that knows the change knows all keys bound before it.
    Yields where others may be served.
    """
    if (refusal := foreign_lease(edge, rights, lease_id)) is not None:
        return refusal
    for position, (family, key) in enumerate(edge.state.leased(lease_id), 1):
        if (refusal := rights.key(Right.WRITE, family, key)) is not None:
            text = (
                f"lease {lease_id} has keys that {rights.user} may not write, and they would be deleted; it ends by "
                "itself when nobody renews it, or an administrator ends it"
            )
            return Refusal(refusal.code, text)
        if position % STEP_ITEMS == 0:
            yield
    return None


def stamped_key(key: bytes) -> tuple[bytes, bytes]:
    """The range in which a key lies when its last ten bytes have become a versionstamp, whichever."""
    stem = key[:-STAMP_BYTES]
    return stem + bytes(STAMP_BYTES), stem + b"\xff" * STAMP_BYTES + b"\x00"


def forbidden_commit(commit: AtomicCommit, rights: Rights, edge: Edge) -> Generator[None, None, Refusal | None]:
    """
    Why a transaction may not be done: each write needs its right, and so does each key whose changes it asks about.

    Yields where others may be served.
    """
    for start in range(0, len(commit.mutations), STEP_ITEMS):
        mutations = commit.mutations[start : start + STEP_ITEMS]
        if (refusal := _forbidden_mutations(mutations, rights, edge)) is not None:
            return refusal
        if len(mutations) == STEP_ITEMS:
            yield
    for position, key in enumerate(commit.conflict_keys, 1):
        if (refusal := rights.key(Right.READ, DEFAULT_FAMILY, key)) is not None:
            return refusal
        if position % STEP_ITEMS == 0:
            yield
    for position, (family, begin, end) in enumerate(commit.conflict_ranges, 1):
        if (refusal := rights.range(Right.READ, family, begin, end)) is not None:
            return refusal
        if position % STEP_ITEMS == 0:
            yield
    return None


_TELLING: Final = frozenset(
    {MutationKind.COMPARE_AND_CLEAR, MutationKind.APPEND_IF_FITS, MutationKind.BYTE_MIN, MutationKind.BYTE_MAX}
)
"""
Operations that need the right to read as well: how long a value they make depends on what they find.

Limits on the size of values tell that length, and so whoever asks often enough would learn the whole value. Operations
on integers make values as long as their operand.
"""

_CONDITIONS: Final = (MutationKind.IF_ABSENT, MutationKind.IF_EQUAL)
_ANSWERING: Final = (*INCREMENT_KINDS, MutationKind.REMOVE, MutationKind.EXPIRE, MutationKind.ADD_TO_COUNTER)
"""They tell the client what they found, and so need that right too."""

_BLIND: Final = frozenset({MutationKind.SET, MutationKind.DELETE, MutationKind.SET | MutationKind.EXPIRING})
"""They need nothing but the right to write their key."""


def _forbidden_mutations(mutations: tuple[Mutation, ...], rights: Rights, edge: Edge) -> Refusal | None:
    """The refusal of the first mutation that has one. Many blind writes usually lie in one range that is granted."""
    if len(mutations) >= BULK_MIN:
        kinds, families, keys, _ = zip(*mutations, strict=True)
        are_alike = _BLIND.issuperset(kinds) and len(set(families)) == 1
        if are_alike and rights.range(Right.WRITE, families[0], min(keys), max(keys) + b"\0") is None:
            return None
    for mutation in mutations:
        if (refusal := _forbidden_mutation(mutation, rights, edge)) is not None:
            return refusal
    return None


def _forbidden_mutation(mutation: Mutation, rights: Rights, edge: Edge) -> Refusal | None:
    kind, family, key, value = mutation
    if kind == MutationKind.CLEAR_RANGE:
        return rights.range(Right.WRITE, family, key, value or None)
    if kind & MutationKind.LEASED:
        refusal = foreign_binding(edge, rights, int.from_bytes(value[:BOUND_BYTES], "big"))
        if refusal is not None:
            return refusal
    kind &= ~(MutationKind.LEASED | MutationKind.EXPIRING)
    if kind in _CONDITIONS:
        return rights.key(Right.READ, family, key)
    if kind == MutationKind.VERSIONSTAMPED_KEY:
        return rights.range(Right.WRITE, family, *stamped_key(key))
    refusal = rights.key(Right.WRITE, family, key)
    reads = kind in _TELLING or kind in _ANSWERING
    return rights.key(Right.READ, family, key) if refusal is None and reads else refusal
