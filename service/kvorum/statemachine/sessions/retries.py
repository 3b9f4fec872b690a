"""What an identified write is known by, and what its repetition gets (contract section 5.4)."""

from __future__ import annotations

import struct
from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from kvorum.core.codec import IDENTIFIED, IDENTITY_BYTES, OPCODE_FENCE
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import Applied, AtomicCommit, Mutation, MutationKind
from kvorum.statemachine.expiry.expiry import unbound
from kvorum.statemachine.rows.layout import OUTCOME_CODE_AT, OUTCOME_DIGEST_AT, pack_u64, stamped, unpack_outcome

if TYPE_CHECKING:
    from kvorum.core.operations import WriteOperation
    from kvorum.statemachine.sessions.journal import Session

new_digest: Final = blake2b(digest_size=15).copy
"""The hash of a body at its beginning: a copy costs a fifth less than a new one."""

FENCED: Final = bytes((OPCODE_FENCE,)) + bytes(15)
"""The digest that a fence leaves for a request. No write has it, so the write is refused when it comes."""

_UNMET: Final = b"\x00"
_FOUND: Final = b"\x01"


def results_of(applied: Applied) -> bytes:
    """What a session keeps of an outcome, because the request does not tell it (docs/internals/formats/store.md)."""
    if applied.existed or applied.numbers:
        return _FOUND + struct.pack(f">I{len(applied.numbers)}q", applied.existed, *applied.numbers)
    return _UNMET if applied.unmet else b""


def digest_of(record: bytes, opcode_at: int) -> bytes:
    """Digest of an identified operation, which ends the record: its opcode and 15 bytes of the BLAKE2b of its body."""
    body = record[opcode_at + 1 + IDENTITY_BYTES :]
    digest = new_digest()
    digest.update(body)
    return bytes((record[opcode_at] & ~IDENTIFIED,)) + digest.digest()


def known_outcome(
    session: Session, request_id: int, digest: bytes, operation: WriteOperation
) -> Applied | Refusal | None:
    """What a request gets without being applied: its first outcome, or a refusal if it cannot be told; None if new."""
    assert session.outcomes is not None
    row = session.outcomes.get(request_id)
    if row is None:
        if request_id > session.forgotten:
            return None
        text = (
            f"request {request_id} of this client_id is no longer remembered, so an earlier attempt may have been "
            "applied. No further attempt will be: read the data to find out. "
            f"A new write needs an unused request_id above {session.forgotten}"
        )
        return Refusal(ErrorCode.OUTCOME_FORGOTTEN, text)
    if row[OUTCOME_DIGEST_AT:OUTCOME_CODE_AT] != digest:
        text = f"request {request_id} of this client_id was another operation; use a new request_id for each operation"
        return Refusal(ErrorCode.INVALID_ARGUMENT, text)
    return _first_outcome(row, request_id, operation)


def _first_outcome(row: bytes, request_id: int, operation: WriteOperation) -> Applied | Refusal:
    """The answer to the first attempt, made again from the row that its session keeps."""
    first = unpack_outcome(row)
    if first.code:
        text = f"this repeats request {request_id}, which version {first.version} refused with {first.code}"
        return Refusal(first.code, text)
    if first.results == _UNMET:
        return Applied(version=first.version, unmet=True)
    existed, *numbers = struct.unpack(f">xI{len(first.results) // 8}q", first.results) if first.results else (0,)
    keys: list[bytes] = []
    values: list[bytes] = []
    version = pack_u64(first.version)
    mutations = operation.mutations if isinstance(operation, AtomicCommit) else (operation,)
    for mutation in mutations:
        if not isinstance(mutation, Mutation):
            break  # it generates nothing
        kind, _, key, value = mutation
        if kind >= MutationKind.LEASED:
            kind, value, _ = unbound(kind, value)
        if kind == MutationKind.VERSIONSTAMPED_KEY:
            keys.append(stamped(key, version, len(keys) + len(values)))
        elif kind == MutationKind.VERSIONSTAMPED_VALUE:
            values.append(stamped(value, version, len(keys) + len(values)))
    return Applied(tuple(keys), tuple(values), first.version, existed=existed, numbers=tuple(numbers))
