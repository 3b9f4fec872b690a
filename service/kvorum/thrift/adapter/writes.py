"""Writes of single keys: setKey, deleteKey, setVersionstampedKey, setVersionstampedValue."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.codec import encode_delete, encode_operation, encode_set, identified, identify_set
from kvorum.core.operations import Mutation, MutationKind
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.call import WriteCall
from kvorum.thrift.adapter.permissions import foreign_binding, stamped_key
from kvorum.thrift.adapter.validation import (
    bind_checked,
    check_key,
    check_stamp,
    check_value,
    checked_family,
    checked_identity,
    deadline_of,
    refuse_missing,
)
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.codec import Request, encode_reply
from kvorum.thrift.protocol.replies import DELETE_HEAD, DELETE_TAIL, SET_HEAD, SET_TAIL

if TYPE_CHECKING:
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.edge import Edge


class SetCall(WriteCall, method="setKey", fault=FaultTarget.SET):
    """setKey: a blind write."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to write the key, and that the caller owns its lease."""
        key, _, family, _, _, _, lease_id, _ = self.request
        refusal = None if key is None else rights.key(Right.WRITE, family, key)
        if refusal is None and lease_id is not None:
            return foreign_binding(self.connection.edge, rights, lease_id)
        return refusal

    def start(self) -> None:
        """`Call.start` and `propose` in few steps, for this is the most frequent write."""
        key, value, _, deadline_ms, _, _, _, _ = self.request
        if key is None:
            refuse_missing("key")
        if value is None:
            refuse_missing("value")
        edge = self.connection.edge
        if edge.faults.armed and self.injected_fault(deadline_ms, edge.timeout_s):
            return
        received = self.received
        self.deadline = (
            received + edge.timeout_s if deadline_ms is None else deadline_of(received, edge.timeout_s, deadline_ms)
        )
        edge.admission.write(self._encode(edge), self)

    def _encode(self, edge: Edge) -> bytes:
        key, value, family, _, client_id, request_id, lease_id, ttl_ms = self.request
        if family:
            family = checked_family(family)
        identity = checked_identity(client_id, request_id)
        if not 0 < len(key) <= edge.key_bytes_max:
            check_key(key, edge.key_bytes_max)
        if len(value) > edge.value_bytes_max:
            check_value(value, edge.value_bytes_max)
        self.request = None
        if lease_id is not None or ttl_ms is not None:
            mutation = Mutation(MutationKind.SET, family, key, value)
            body = encode_operation(bind_checked(mutation, lease_id, ttl_ms))
            return body if identity is None else identified(body, *identity)
        return encode_set(family, key, value) if identity is None else identify_set(family, key, value, *identity)

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the reply carries neither
        """Encode success."""
        return SET_HEAD + self.seqid + SET_TAIL


class DeleteCall(WriteCall, method="deleteKey", fault=FaultTarget.DELETE):
    """deleteKey: succeeds also for a missing key."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to write the key."""
        key, family, _, _, _ = self.request
        return None if key is None else rights.key(Right.WRITE, family, key)

    def handle(self, request: Request) -> None:
        """Judge and hand to routing."""
        key, family, _, client_id, request_id = request
        edge = self.connection.edge
        if family:
            family = checked_family(family)
        identity = None if client_id is None and request_id is None else checked_identity(client_id, request_id)
        if not 0 < len(key) <= edge.key_bytes_max:
            check_key(key, edge.key_bytes_max)
        body = encode_delete(family, key)
        if identity is not None:
            body = identified(body, *identity)
        edge.admission.write(body, self)

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the reply carries neither
        """Encode success."""
        return DELETE_HEAD + self.seqid + DELETE_TAIL


class _StampCall(WriteCall, fault=FaultTarget.SET):
    """What both versionstamped calls share."""

    __slots__ = ()

    def stamp(self, request: Request, kind: int, key_name: str, value_name: str) -> None:
        """Judge and hand to routing."""
        edge = self.connection.edge
        key, value = getattr(request, key_name), getattr(request, value_name)
        family = checked_family(request.column_family)
        identity = checked_identity(request.client_id, request.request_id)
        # A buffer without room for the stamp is an INVALID_OPERATION even if it is an empty key (contract section 3.6).
        if kind == MutationKind.VERSIONSTAMPED_KEY:
            check_stamp(key, key_name)
        check_key(key, edge.key_bytes_max, key_name)
        check_value(value, edge.value_bytes_max, value_name)
        if kind == MutationKind.VERSIONSTAMPED_VALUE:
            check_stamp(value, value_name)
        self.propose(encode_operation(Mutation(kind, family, key, value)), identity)


class StampedKeyCall(_StampCall, method="setVersionstampedKey"):
    """setVersionstampedKey: the last ten bytes of the key become the commit version and an ordinal."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to write every key that the versionstamp may produce."""
        return rights.range(Right.WRITE, self.request.column_family, *stamped_key(self.request.key_prefix or b""))

    def handle(self, request: Request) -> None:
        """Judge and hand to routing."""
        self.stamp(request, MutationKind.VERSIONSTAMPED_KEY, "key_prefix", "value")

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the stamp holds the index
        """Encode the key that was stored."""
        fields = {"generated_key": applied.generated_keys[0], "success": True}
        return encode_reply(self.method.name, self.seqid, fields)


class StampedValueCall(_StampCall, method="setVersionstampedValue"):
    """setVersionstampedValue: the same for the last ten bytes of the value."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to write the key."""
        return rights.key(Right.WRITE, self.request.column_family, self.request.key or b"")

    def handle(self, request: Request) -> None:
        """Judge and hand to routing."""
        self.stamp(request, MutationKind.VERSIONSTAMPED_VALUE, "key", "value_prefix")

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the stamp holds the index
        """Encode the value that was stored."""
        fields = {"generated_value": applied.generated_values[0], "success": True}
        return encode_reply(self.method.name, self.seqid, fields)
