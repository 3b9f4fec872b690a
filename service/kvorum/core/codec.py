"""
Byte form of a proposal: the payload of a COMMAND entry.

::

    offset  bytes  field
    0       8      incarnation of the answering node       the tag: whose client waits for this entry
    8       8      boot nonce of its process
    16      1      the part of the reserve that it may use, or 0 (`space.reserve`)
    17      7      sequence number within that process
    24      1      opcode: 1 set, 2 delete, 3 versionstamped key, 4 versionstamped value, 5 atomic commit;
                   plus 128: an identity comes before the body
    25      24     only with 128: the identity, client id (16 bytes) and request id i64 (contract section 5.4)
    ...     ...    body

Body of opcodes 1 to 4: family length u8, family, key length u32, key, value to the end (none for delete).
1, 3 and 4 plus 32 or 64: the value begins with 8 bytes, the id of the key's lease or its time to live in ms.

Body of opcode 5: flags u8 (1 = existing-style), read version i64, count u32 of mutations, each opcode u8, family
length u8, family, key length u32, key, value length u32, value; count u32 of conflict keys, each length u32, key;
count u32 of conflict ranges, each family length u8, family, begin length u32, begin, end length u32, end.
A mutation of a commit has one of the opcodes 1 to 4, 6 to 15 for an atomic operation, or 16 to clear
a range: then the value is its end (`MutationKind`). 17 to 22 look at their key first; 19 and 22 may be plus 64.
23 is an addition with a condition. 24 is 19 without a result, and may be plus 64 too.

Body of opcode 30, a new lease: time to live in ms u64. Of 31, the end of a lease: its id u64.
28 and 29 are the same, with the name of a user after it: the owner, and who wants the end.
26 is a new lease that joins a queue: time to live u64, then queue, holder and owner, each after its length u32.

Body of opcode 25, a fence: identities to the end, 24 bytes each. A fence has no identity of its own.

Body of opcode 27, a change of rights: expected version u64, closed u8, count u32 of records, each name length u8, name,
record length u32, record.

All integers are big-endian.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import LocalError
from kvorum.core.limits import TRANSACTION_OPERATIONS_CEILING
from kvorum.core.operations import (
    ATOMIC_KINDS,
    BINDABLE_KINDS,
    DEFAULT_FAMILY,
    LOOKUP_KINDS,
    TIMED_KINDS,
    AccessChange,
    AtomicCommit,
    Fence,
    GrantLease,
    KeyRange,
    Mutation,
    MutationKind,
    RevokeLease,
)
from kvorum.core.queues import LOCKS
from kvorum.core.steps import finished
from kvorum_idl.values import FENCED_MAX, HOLDER_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Generator

    from kvorum.core.operations import WriteOperation

STEP_ITEMS: Final = 250
"""Items of a commit that are read or written at once: well below a millisecond."""

TAG: Final = struct.Struct(">QQQ")
TAG_BYTES: Final = TAG.size
RESERVE_AT: Final = 16
"""In the tag, which no digest covers: a retry through a release that knows no reserve is still the same write."""
OPCODE_COMMIT: Final = 5
OPCODE_FENCE: Final = 25
OPCODE_GRANT_QUEUED: Final = 26
OPCODE_ACCESS: Final = 27
OPCODE_GRANT_OWNED: Final = 28
OPCODE_REVOKE_BY: Final = 29
OPCODE_GRANT: Final = 30
OPCODE_REVOKE: Final = 31
IDENTIFIED: Final = 0x80
"""Bit of the opcode that says: the client wants this write to be done once, however often it is sent."""
IDENTITY: Final = struct.Struct(">16sq")
IDENTITY_BYTES: Final = IDENTITY.size
_U32: Final = struct.Struct(">I")
_U64: Final = struct.Struct(">Q")
_COMMIT_HEAD: Final = struct.Struct(">BqI")
_ACCESS_HEAD: Final = struct.Struct(">QBI")
_EXISTING_STYLE: Final = 1
_MUTATION_KINDS: Final = frozenset(
    (
        MutationKind.SET,
        MutationKind.DELETE,
        MutationKind.VERSIONSTAMPED_KEY,
        MutationKind.VERSIONSTAMPED_VALUE,
        *(kind | MutationKind.LEASED for kind in BINDABLE_KINDS),
        *(kind | MutationKind.EXPIRING for kind in BINDABLE_KINDS),
    )
)
_COMMITTED_KINDS: Final = _MUTATION_KINDS.union(
    ATOMIC_KINDS,
    LOOKUP_KINDS,
    {MutationKind.CLEAR_RANGE, MutationKind.ADD_TO_COUNTER},
    (kind | MutationKind.EXPIRING for kind in TIMED_KINDS),
)
"""Those that a commit may hold."""
_SETTING_NOTHING: Final = (
    MutationKind.DELETE,
    MutationKind.CLEAR_RANGE,
    MutationKind.COMPARE_AND_CLEAR,
    MutationKind.REMOVE,
    MutationKind.IF_ABSENT,
    MutationKind.IF_EQUAL,
)
_FREEING: Final = (MutationKind.DELETE, OPCODE_REVOKE, OPCODE_REVOKE_BY, OPCODE_ACCESS, OPCODE_FENCE)
_FAMILY_AT: Final = dict.fromkeys(_MUTATION_KINDS, 1) | {
    kind | IDENTIFIED: 1 + IDENTITY_BYTES for kind in _MUTATION_KINDS
}
"""Where the length of the family stands, counted from the opcode of a single mutation."""
_pack_u32 = _U32.pack
_unpack_u32 = _U32.unpack_from
_PLAIN_HEAD: Final = struct.Struct(">BBI")
"""Of a mutation in the default family: its kind, no name, the length of its key."""
_pack_plain_head, _unpack_plain_head = _PLAIN_HEAD.pack, _PLAIN_HEAD.unpack_from
_new = tuple.__new__
"""Makes a named tuple in half the time of its constructor."""
_pack_identity = IDENTITY.pack
_IDENTIFIED_SET: Final = MutationKind.SET | IDENTIFIED
_pack_identified_head = struct.Struct(">B16sqxI").pack
"""Of a set in the default family: its opcode, its identity, no name, the length of its key."""

_SET_DEFAULT: Final = bytes((MutationKind.SET, 0))
_DELETE_DEFAULT: Final = bytes((MutationKind.DELETE, 0))


def encode_set(family: bytes, key: bytes, value: bytes) -> bytes:
    """Body of a single set, opcode included; the hot path of every client."""
    head = _SET_DEFAULT if not family else bytes((MutationKind.SET, len(family))) + family
    return head + _pack_u32(len(key)) + key + value


def encode_delete(family: bytes, key: bytes) -> bytes:
    """Body of a single delete, opcode included."""
    head = _DELETE_DEFAULT if not family else bytes((MutationKind.DELETE, len(family))) + family
    return head + _pack_u32(len(key)) + key


def encode_operation(operation: WriteOperation) -> bytes:
    """Body of any write, opcode included and tag excluded."""
    if isinstance(operation, Mutation):
        head = bytes((operation.kind, len(operation.family))) + operation.family
        return head + _pack_u32(len(operation.key)) + operation.key + operation.value
    if isinstance(operation, GrantLease):
        return _encode_grant(operation)
    if isinstance(operation, RevokeLease):
        opcode = OPCODE_REVOKE_BY if operation.by else OPCODE_REVOKE
        return bytes((opcode,)) + _U64.pack(operation.lease_id) + operation.by
    if isinstance(operation, AccessChange):
        return _encode_access(operation)
    if isinstance(operation, Fence):
        return bytes((OPCODE_FENCE,)) + b"".join(_pack_identity(*each) for each in operation.identities)
    return finished(encode_commit(operation))


def _encode_grant(grant: GrantLease) -> bytes:
    if grant.queue:
        parts = [_pack_u32(len(part)) + part for part in (grant.queue, grant.holder, grant.owner)]
        return b"".join((bytes((OPCODE_GRANT_QUEUED,)), _U64.pack(grant.ttl_ms), *parts))
    opcode = OPCODE_GRANT_OWNED if grant.owner else OPCODE_GRANT
    return bytes((opcode,)) + _U64.pack(grant.ttl_ms) + grant.owner


def _encode_access(change: AccessChange) -> bytes:
    parts = [bytes((OPCODE_ACCESS,)), _ACCESS_HEAD.pack(change.expected, change.closed, len(change.records))]
    for name, record in change.records:
        parts += (bytes((len(name),)), name, _pack_u32(len(record)), record)
    return b"".join(parts)


def encode_commit(commit: AtomicCommit) -> Generator[None, None, bytes]:
    """Body of a commit, opcode included; yields where others may be served, for it may have 100,000 items."""
    flags = _EXISTING_STYLE if commit.existing_style else 0
    parts = [bytes((OPCODE_COMMIT,)), _COMMIT_HEAD.pack(flags, commit.read_version, len(commit.mutations))]
    for position, (kind, family, key, value) in enumerate(commit.mutations, 1):
        if family:
            parts += (bytes((kind, len(family))), family, _pack_u32(len(key)), key, _pack_u32(len(value)), value)
        else:
            parts += (_pack_plain_head(kind, 0, len(key)), key, _pack_u32(len(value)), value)
        if position % STEP_ITEMS == 0:
            yield
    parts.append(_pack_u32(len(commit.conflict_keys)))
    for position, key in enumerate(commit.conflict_keys, 1):
        parts += (_pack_u32(len(key)), key)
        if position % STEP_ITEMS == 0:
            yield
    parts.append(_pack_u32(len(commit.conflict_ranges)))
    for position, (family, begin, end) in enumerate(commit.conflict_ranges, 1):
        parts += (bytes((len(family),)), family, _pack_u32(len(begin)), begin, _pack_u32(len(end)), end)
        if position % STEP_ITEMS == 0:
            yield
    return b"".join(parts)


def identified(body: bytes, client_id: bytes, request_id: int) -> bytes:
    """The same operation bytes with an identity: applied at most once per pair."""
    return bytes((body[0] | IDENTIFIED,)) + _pack_identity(client_id, request_id) + body[1:]


def identify_set(family: bytes, key: bytes, value: bytes, client_id: bytes, request_id: int) -> bytes:
    """`encode_set` and `identified` in one step, without copying the value twice."""
    if not family:
        return _pack_identified_head(_IDENTIFIED_SET, client_id, request_id, len(key)) + key + value
    return identified(encode_set(family, key, value), client_id, request_id)


class _Cursor:
    """Reads fields one after the other; slicing past the end is caught once, by `finish`."""

    __slots__ = ("at", "data")

    def __init__(self, data: bytes, at: int) -> None:
        self.data = data
        self.at = at

    def u8(self) -> int:
        self.at += 1
        return self.data[self.at - 1]

    def u32(self) -> int:
        (value,) = _unpack_u32(self.data, self.at)
        self.at += 4
        return int(value)

    def take(self, count: int) -> bytes:
        start = self.at
        self.at += count
        return self.data[start : self.at]

    def finish(self) -> None:
        if self.at != len(self.data):
            raise _wrong_end(self.at, self.data)


def _wrong_end(at: int, data: bytes) -> LocalError:
    return LocalError(f"operation ends at byte {at} of {len(data)}")


def identity_of(data: bytes, offset: int = 0) -> tuple[bytes, int] | None:
    """
    Client id and request id of the operation that begins with its opcode at ``data[offset]``; None if it has none.

    Raises:
        LocalError: Cut short; the entry was committed, so the node must stop.
    """
    if not data[offset] & IDENTIFIED:
        return None
    if len(data) < offset + 1 + IDENTITY_BYTES:
        msg = f"operation ends inside its identity, at byte {len(data)}"
        raise LocalError(msg)
    client_id, request_id = IDENTITY.unpack_from(data, offset + 1)
    return client_id, request_id


def decode_operation(data: bytes, offset: int = 0) -> WriteOperation:
    """
    Read the operation that begins with its opcode at ``data[offset]`` and reaches to the end of ``data``.

    An identity is passed over: `identity_of` reads it.

    Raises:
        LocalError: Unknown opcode or lengths that do not fit. The entry was committed, so guessing is forbidden: the
            node must stop, for a newer release may have written it.
    """
    return finished(decode_in_steps(data, offset))


def decode_in_steps(data: bytes, offset: int = 0) -> Generator[None, None, WriteOperation]:
    """As `decode_operation`; yields where others may be served, for a commit may have 100,000 items."""
    opcode, at = data[offset], offset + 1
    if opcode & IDENTIFIED:
        opcode &= ~IDENTIFIED
        at += IDENTITY_BYTES
    if opcode == OPCODE_COMMIT:
        return (yield from _decode_commit(data, at))
    if opcode in _MUTATION_KINDS:
        family_end = at + 1 + data[at]
        key_end = family_end + 4 + _unpack_u32(data, family_end)[0]
        if key_end > len(data):
            raise _wrong_end(key_end, data)
        return _new(Mutation, (opcode, data[at + 1 : family_end], data[family_end + 4 : key_end], data[key_end:]))
    if data[offset] == OPCODE_FENCE:
        return decode_fence(data[at:])
    return _decode_lease_or_access(opcode, _Cursor(data, at))


def decode_fence(identities: bytes) -> Fence:
    """
    Read the body of a fence, which is also what a client sends.

    Raises:
        LocalError: It is not made of whole identities, has too many, or has a negative request id.
    """
    count, rest = divmod(len(identities), IDENTITY_BYTES)
    if rest or not 0 < count <= FENCED_MAX:
        msg = f"a fence has 1 to {FENCED_MAX} identities of {IDENTITY_BYTES} bytes each, not {len(identities)} bytes"
        raise LocalError(msg)
    fence = Fence(tuple(IDENTITY.iter_unpack(identities)))
    if any(request_id < 0 for _, request_id in fence.identities):
        msg = "a fence names a negative request id"
        raise LocalError(msg)
    return fence


def _decode_lease_or_access(opcode: int, cursor: _Cursor) -> WriteOperation:
    data = cursor.data
    if opcode in (OPCODE_GRANT, OPCODE_REVOKE):
        number = int.from_bytes(cursor.take(_U64.size), "big")
        cursor.finish()
        return GrantLease(number) if opcode == OPCODE_GRANT else RevokeLease(number)
    if opcode in (OPCODE_GRANT_OWNED, OPCODE_REVOKE_BY):
        number = _U64.unpack_from(data, cursor.at)[0]
        name = data[cursor.at + _U64.size :]
        return GrantLease(number, name) if opcode == OPCODE_GRANT_OWNED else RevokeLease(number, name)
    if opcode == OPCODE_GRANT_QUEUED:
        return _decode_queued(cursor)
    if opcode == OPCODE_ACCESS:
        return _decode_access(cursor)
    msg = f"log entry holds operation {opcode}, which this release does not know; run the release that wrote it"
    raise LocalError(msg)


def _decode_commit(data: bytes, at: int) -> Generator[None, None, AtomicCommit]:
    """Without a cursor: every node does this for every key that is read or written."""
    flags, read_version, count = _COMMIT_HEAD.unpack_from(data, at)
    at += _COMMIT_HEAD.size
    mutations = []
    for position in range(1, count + 1):
        kind, family_bytes, key_bytes = _unpack_plain_head(data, at)
        family, key_at = DEFAULT_FAMILY, at + 6
        if family_bytes:
            family, key_at = data[at + 2 : at + 2 + family_bytes], key_at + family_bytes
            (key_bytes,) = _unpack_u32(data, key_at - 4)
        key_end = key_at + key_bytes
        value_at = key_end + 4
        at = value_at + _unpack_u32(data, key_end)[0]
        mutations.append(_new(Mutation, (kind, family, data[key_at:key_end], data[value_at:at])))
        if position % STEP_ITEMS == 0:
            yield
    keys = []
    (count,), at = _unpack_u32(data, at), at + 4
    for position in range(1, count + 1):
        end = at + 4 + _unpack_u32(data, at)[0]
        keys.append(data[at + 4 : end])
        at = end
        if position % STEP_ITEMS == 0:
            yield
    ranges = []
    (count,), at = _unpack_u32(data, at), at + 4
    for position in range(1, count + 1):
        family_end = at + 1 + data[at]
        begin_end = family_end + 4 + _unpack_u32(data, family_end)[0]
        end = begin_end + 4 + _unpack_u32(data, begin_end)[0]
        ranges.append(KeyRange(data[at + 1 : family_end], data[family_end + 4 : begin_end], data[begin_end + 4 : end]))
        at = end
        if position % STEP_ITEMS == 0:
            yield
    if at != len(data):
        raise _wrong_end(at, data)
    existing_style = bool(flags & _EXISTING_STYLE)
    return _new(AtomicCommit, (read_version, tuple(mutations), tuple(keys), tuple(ranges), existing_style))


def _decode_queued(cursor: _Cursor) -> GrantLease:
    ttl_ms = int.from_bytes(cursor.take(_U64.size), "big")
    queue, holder, owner = [cursor.take(cursor.u32()) for _ in range(3)]
    cursor.finish()
    return GrantLease(ttl_ms, owner, queue, holder)


def _decode_access(cursor: _Cursor) -> AccessChange:
    expected, closed, count = _ACCESS_HEAD.unpack_from(cursor.data, cursor.at)
    cursor.at += _ACCESS_HEAD.size
    records = []
    for _ in range(count):
        name = cursor.take(cursor.u8())
        records.append((name, cursor.take(cursor.u32())))
    cursor.finish()
    return AccessChange(expected, bool(closed), tuple(records))


def only_deletes(data: bytes, offset: int) -> bool:
    """
    Whether the operation that begins with its opcode at ``data[offset]`` sets no value: it then frees space.

    Changes of rights count as well, which are small: whoever fills the disk must be stopped first.
    So do fences, for which a client's reads and deletes wait.
    """
    if data[offset] & ~IDENTIFIED != OPCODE_COMMIT:
        return data[offset] & ~IDENTIFIED in _FREEING
    operation = decode_operation(data, offset)
    assert isinstance(operation, AtomicCommit)
    return all(mutation.kind in _SETTING_NOTHING for mutation in operation.mutations)


def passes_quota(data: bytes, offset: int) -> bool:
    """Whether a full store takes the operation: it only deletes, or takes a lock, which a clean-up job may need."""
    if only_deletes(data, offset):
        return True
    operation = decode_operation(data, offset)
    if not isinstance(operation, AtomicCommit) or len(operation.mutations) != 1:
        return isinstance(operation, GrantLease)
    kind, family, _, value = operation.mutations[0]
    return kind == MutationKind.SET | MutationKind.LEASED and family == LOCKS and len(value) <= HOLDER_BYTES_MAX


def operation_flaw(data: bytes, offset: int) -> str | None:
    """
    Why the operation that begins with its opcode at ``data[offset]`` could not be applied; None if it can.

    What comes from another node must pass this before it enters the log: there it would stop every node.
    """
    try:
        family_at = _FAMILY_AT.get(data[offset])
        if family_at is not None:
            # Nearly all, and this runs per write: only lengths are looked at, and nothing is copied.
            at = offset + family_at
            at += 1 + data[at]
            end = at + 4 + _unpack_u32(data, at)[0]
            return None if end <= len(data) else f"its key ends at byte {end} of {len(data)}"
        operation = decode_operation(data, offset)
    except struct.error, IndexError:
        return f"it is cut short at byte {len(data)}"
    except LocalError as error:
        return str(error)
    if isinstance(operation, AtomicCommit):
        if len(operation.mutations) > TRANSACTION_OPERATIONS_CEILING:
            return f"a commit of {len(operation.mutations)} operations; the most is {TRANSACTION_OPERATIONS_CEILING}"
        unknown = {mutation.kind for mutation in operation.mutations} - _COMMITTED_KINDS
        if unknown:
            return f"a commit holds a mutation of unknown kind {min(unknown)}"
    return None
