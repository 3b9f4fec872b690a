"""Leases: grantLease, renewLease, revokeLease, listLeases (contract section 3.8)."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, cast

from kvorum.core.cluster_version import EXTENDED_OPERATIONS, ONE_REQUEST
from kvorum.core.codec import encode_operation, identified
from kvorum.core.errors import ErrorCode
from kvorum.core.limits import LEASES_LISTED_MAX
from kvorum.core.operations import GrantLease, RevokeLease
from kvorum.core.queues import LOCKS, PLACE_BYTES_MAX, place_key, place_of
from kvorum.security.accounts import Right
from kvorum.statemachine.ranges import RangeQuery
from kvorum.thrift.adapter.call import Call, ReadCall, WriteCall
from kvorum.thrift.adapter.long_writes import LongWriteCall
from kvorum.thrift.adapter.permissions import ForAdministrators, ForWriters, forbidden_end, foreign_lease
from kvorum.thrift.adapter.validation import (
    check_cluster_version,
    check_value,
    checked_identity,
    checked_lease,
    checked_level,
    checked_ttl,
    deadline_of,
    must_have,
    refuse,
    refuse_missing,
)
from kvorum.thrift.protocol.codec import (
    Fields,
    encode_reply,
    identity_of,
    optional_bytes,
    optional_int,
    payload,
    raw_name,
)
from kvorum.thrift.protocol.replies import renew_reply
from kvorum_idl.values import HOLDER_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.adapter.long_writes import Steps
    from kvorum.thrift.protocol.fast import RenewFields

FIRST_SLICES_MAX: Final = 4
"""Of the look at a queue: enough to leave a gap (`statemachine.gaps`) where the earlier holders stood."""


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

    __slots__ = ("number", "queue")

    def forbidden(self, rights: Rights) -> Refusal | None:
        """To join a queue it needs to read and write all of it."""
        queue = optional_bytes(cast("Fields", self.fields)["queue"])
        if not queue:
            return super().forbidden(rights)
        places = LOCKS, queue + b"\x00", queue + b"\xff"
        return rights.range(Right.WRITE, *places) or rights.range(Right.READ, *places)

    def start(self) -> None:
        """Judge and hand to routing."""
        edge = self.connection.edge
        fields, ttl_ms, deadline = _judged(self, edge, "ttl_ms")
        self.number = checked_ttl(ttl_ms)
        self.queue = queue = optional_bytes(fields["queue"])
        holder = optional_bytes(fields["holder"]) or b""
        if queue is not None:
            check_cluster_version(edge.state.cluster_version, ONE_REQUEST, "a lease that joins a queue")
            most = edge.key_bytes_max - PLACE_BYTES_MAX
            if not 0 < len(queue) <= most:
                refuse(ErrorCode.INVALID_KEY, f"queue: the name of a lock has 1 to {most} bytes, not {len(queue)}")
            check_value(holder, HOLDER_BYTES_MAX, "holder")
        owner = edge.access.user_of(*self.connection.proofs).encode() if edge.access.closed else b""
        self.propose(GrantLease(ttl_ms, owner, queue or b"", holder), fields, deadline)

    def success_reply(self, index: Index, applied: Applied) -> bytes:
        """Encode the new lease."""
        lease_id = applied.version or index
        fields: Fields = {"success": True, "lease_id": lease_id, "ttl_ms": self.number}
        if self.queue is not None:
            fields["place"], fields["first"] = place_of(lease_id), self._is_first(self.queue, lease_id)
        return encode_reply(self.method.name, self.seqid, fields)

    def _is_first(self, queue: bytes, lease_id: Index) -> bool | None:
        """
        Whether the queue begins with its place; None if that takes long to find out.

        Safety: any state that has the place will do, for nobody can join before it any more.
        """
        own = place_key(queue, lease_id)
        query = RangeQuery(LOCKS, queue + b"\x00", end=own, end_or_equal=True, limit=1)
        for found in islice(self.connection.edge.state.scan(query), FIRST_SLICES_MAX):
            if not isinstance(found, int):
                return bool(found.pairs) and found.pairs[0][0] == own
        return None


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
