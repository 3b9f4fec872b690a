"""Leases: grantLease, renewLease, revokeLease, listLeases (contract section 3.8)."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from kvorum.core.cluster_version import EXTENDED_OPERATIONS
from kvorum.core.codec import encode_operation, identified
from kvorum.core.limits import LEASES_LISTED_MAX
from kvorum.core.operations import GrantLease, RevokeLease
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.call import Call, ReadCall, WriteCall
from kvorum.thrift.adapter.long_writes import LongWriteCall
from kvorum.thrift.adapter.permissions import ForAdministrators, ForWriters, forbidden_end, foreign_lease
from kvorum.thrift.adapter.validation import (
    check_cluster_version,
    checked_identity,
    checked_lease,
    checked_level,
    checked_ttl,
    deadline_of,
    must_have,
    refuse_missing,
)
from kvorum.thrift.protocol.codec import Fields, encode_reply, identity_of, optional_int, payload, raw_name
from kvorum.thrift.protocol.replies import renew_reply

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.adapter.long_writes import Steps
    from kvorum.thrift.protocol.fast import RenewFields


def _judged(call: Call, edge: Edge, required: str) -> tuple[Mapping[str, object], int, float]:
    """Fields of a request, the one that it must have, and its deadline."""
    fields = must_have(cast("Fields | None", call.fields), (required,))
    deadline = deadline_of(call.received, edge.timeout_s, optional_int(fields["deadline_ms"]))
    check_cluster_version(edge.state.cluster_version, EXTENDED_OPERATIONS, "a lease")
    return fields, optional_int(fields[required]) or 0, deadline


class _LeaseWrite(ForWriters, WriteCall):
    """What granting and revoking share."""

    __slots__ = ()

    def propose(self, operation: GrantLease | RevokeLease, fields: Mapping[str, object], deadline: float) -> None:
        """Hand to routing."""
        body = encode_operation(operation)
        identity = identity_of(dict(fields))
        if identity is not None:
            body = identified(body, *checked_identity(identity))
        self.fields = None
        self.connection.edge.routing.write(body, self, self.received, deadline)


class GrantLeaseCall(_LeaseWrite):
    """grantLease: the id is the version at which the lease was granted, for a known retry that of its first attempt."""

    __slots__ = ("number",)

    def start(self) -> None:
        """Judge and hand to routing."""
        fields, ttl_ms, deadline = _judged(self, self.connection.edge, "ttl_ms")
        self.number = checked_ttl(ttl_ms)
        access = self.connection.edge.access
        owner = access.user_of(*self.connection.proofs).encode() if access.closed else b""
        self.propose(GrantLease(ttl_ms, owner), fields, deadline)

    def success_reply(self, index: Index, applied: Applied) -> bytes:
        """Encode the new lease."""
        fields = {"success": True, "lease_id": applied.version or index, "ttl_ms": self.number}
        return encode_reply(self.method.name, self.seqid, fields)


class RevokeLeaseCall(_LeaseWrite, LongWriteCall):
    """revokeLease: ends the lease and deletes its keys, all at one version."""

    __slots__ = ()

    def prepare(self) -> Steps[None]:
        """Judge and hand to routing."""
        edge = self.connection.edge
        fields, lease_id, deadline = _judged(self, edge, "lease_id")
        checked_lease(lease_id)
        rights = self.connection.rights
        if rights is None:
            self.propose(RevokeLease(lease_id), fields, deadline)
            return
        if (refusal := (yield from forbidden_end(lease_id, rights, edge))) is not None:
            self.forbid(rights, refusal)
            return
        self.propose(RevokeLease(lease_id, rights.user.encode()), fields, deadline)

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the reply carries neither
        """Encode success."""
        return encode_reply(self.method.name, self.seqid, {"success": True})


class RenewLeaseCall(Call):
    """renewLease: nothing is written, but a majority stands behind the answer; see `core.ports.PendingRenewal`."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """It needs to own the lease."""
        lease_id = cast("RenewFields", self.fields)[0] or 0
        return rights.some(Right.WRITE) or foreign_lease(self.connection.edge, rights, lease_id)

    def start(self) -> None:
        """Judge and hand to routing."""
        lease_id, deadline_ms = cast("RenewFields", self.fields)
        if lease_id is None:
            refuse_missing("lease_id")
        edge = self.connection.edge
        deadline = deadline_of(self.received, edge.timeout_s, deadline_ms)
        check_cluster_version(edge.state.cluster_version, EXTENDED_OPERATIONS, "a lease")
        edge.routing.renew(checked_lease(lease_id), self, self.received, deadline)

    def renewed(self, ttl_ms: int) -> None:
        """Answer."""
        self.finish(renew_reply(self.seqid, ttl_ms))

    def refused(self, refusal: Refusal) -> None:
        """Answer with failure."""
        self.fail(refusal)


class ListLeasesCall(ForAdministrators, ReadCall):
    """listLeases: a page of them, in the order of their ids."""

    __slots__ = ("after", "limit", "used_s")

    def start(self) -> None:
        """Judge and ask routing."""
        fields = must_have(cast("Fields | None", self.fields), ())
        edge = self.connection.edge
        limit = optional_int(fields["limit"]) or 0
        self.after: Index = max(0, optional_int(fields["after"]) or 0)
        self.limit = min(limit, LEASES_LISTED_MAX) if limit > 0 else LEASES_LISTED_MAX
        deadline = deadline_of(self.received, edge.timeout_s, optional_int(fields["deadline_ms"]))
        consistency = raw_name(fields["consistency"])
        level = checked_level(consistency) if consistency else edge.routing.default_level
        if edge.routing.read(level, self, self.received, deadline):
            self.permitted()

    def read(self) -> None:
        """Look when it is this call's turn among the long ones."""
        self.used_s = 0.0
        self.connection.edge.scheduler.begin(self)

    def proceed(self) -> None:
        """Look at the next ones, and answer; see `consensus.scheduler.Job`."""
        found = self.connection.edge.state.leases(self.after, self.limit + 1)
        leases = [
            payload("LeaseInfo", {"lease_id": lease_id, "ttl_ms": lease.ttl_ms, "keys": lease.keys})
            for lease_id, lease in found[: self.limit]
        ]
        fields = {"leases": leases, "success": True, "has_more": len(found) > self.limit}
        self.finish(encode_reply(self.method.name, self.seqid, fields))
