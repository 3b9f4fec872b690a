"""Leases: grantLease, renewLease, revokeLease, listLeases (contract section 3.8)."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.codec import encode_operation
from kvorum.core.errors import ErrorCode
from kvorum.core.limits import LEASES_LISTED_MAX
from kvorum.core.operations import GrantLease, RevokeLease
from kvorum.core.queues import LOCKS, PLACE_BYTES_MAX, place_key, place_of
from kvorum.security.accounts import Right
from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum.thrift.adapter.call import Call, ReadCall, WriteCall
from kvorum.thrift.adapter.long_writes import LongWriteCall
from kvorum.thrift.adapter.permissions import ForAdministrators, ForWriters, forbidden_end, foreign_lease
from kvorum.thrift.adapter.validation import (
    check_value,
    checked_identity,
    checked_lease,
    checked_ttl,
    refuse,
)
from kvorum.thrift.protocol.codec import (
    Fields,
    Request,
    encode_reply,
    payload,
)
from kvorum.thrift.protocol.replies import REVOKE_HEAD, REVOKE_TAIL, place_reply, renew_reply
from kvorum_idl.values import HOLDER_BYTES_MAX

if TYPE_CHECKING:
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.long_writes import Steps

FIRST_SLICES_MAX: Final = 4
"""Of the look at a queue: enough to leave a gap (`statemachine.reads.gaps`) where the earlier holders stood."""


class GrantLeaseCall(ForWriters, WriteCall, method="grantLease"):
    """grantLease: the id is the version at which the lease was granted, for a known retry that of its first attempt."""

    __slots__ = ("number", "queue")

    def forbidden(self, rights: Rights) -> Refusal | None:
        """To join a queue it needs to read and write all of it."""
        queue = self.request.queue
        if not queue:
            return super().forbidden(rights)
        places = LOCKS, queue + b"\x00", queue + b"\xff"
        return rights.range(Right.WRITE, *places) or rights.range(Right.READ, *places)

    def handle(self, request: Request) -> None:
        """Judge and hand to routing."""
        edge = self.connection.edge
        self.number = checked_ttl(request.ttl_ms)
        self.queue = queue = request.queue
        holder = request.holder or b""
        if queue is not None:
            most = edge.key_bytes_max - PLACE_BYTES_MAX
            if not 0 < len(queue) <= most:
                refuse(ErrorCode.INVALID_KEY, f"queue: the name of a lock has 1 to {most} bytes, not {len(queue)}")
            check_value(holder, HOLDER_BYTES_MAX, "holder")
        owner = edge.access.user_of(*self.connection.caller.proofs).encode() if edge.access.closed else b""
        body = encode_operation(GrantLease(self.number, owner, queue or b"", holder))
        self.propose(body, checked_identity(request.client_id, request.request_id))

    def success_reply(self, index: Index, applied: Applied) -> bytes:
        """Encode the new lease."""
        lease_id = applied.version or index
        if self.queue is not None:
            first = self._is_first(self.queue, lease_id)
            return place_reply(self.seqid, lease_id, self.number, place_of(lease_id), first=first)
        fields: Fields = {"success": True, "lease_id": lease_id, "ttl_ms": self.number}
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


class RevokeLeaseCall(ForWriters, LongWriteCall, method="revokeLease"):
    """revokeLease: ends the lease and deletes its keys, all at one version."""

    __slots__ = ()

    def prepare(self, request: Request) -> Steps[None]:
        """Judge and hand to routing."""
        edge, rights = self.connection.edge, self.connection.caller.rights
        lease_id = checked_lease(request.lease_id)
        if rights is not None and (refusal := (yield from forbidden_end(lease_id, rights, edge))) is not None:
            self.forbid(rights, refusal)
            return
        body = encode_operation(RevokeLease(lease_id, b"" if rights is None else rights.user.encode()))
        self.propose(body, checked_identity(request.client_id, request.request_id))

    def success_reply(self, index: Index, applied: Applied) -> bytes:  # noqa: ARG002 - the reply carries neither
        """Encode success."""
        return REVOKE_HEAD + self.seqid + REVOKE_TAIL


class RenewLeaseCall(Call, method="renewLease"):
    """renewLease: nothing is written, but a majority stands behind the answer; see `core.ports.PendingRenewal`."""

    __slots__ = ()

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require some right to write, and refuse a lease that is known to be another user's."""
        return rights.some(Right.WRITE) or foreign_lease(self.connection.edge, rights, self.request.lease_id or 0)

    def handle(self, request: Request) -> None:
        """Judge and hand to routing."""
        self.connection.edge.routing.renew(checked_lease(request.lease_id), self, self.received, self.deadline)

    def renewed(self, ttl_ms: int) -> None:
        """Answer."""
        self.finish(renew_reply(self.seqid, ttl_ms))

    def refused(self, refusal: Refusal) -> None:
        """Answer with failure."""
        self.fail(refusal)


class ListLeasesCall(ForAdministrators, ReadCall, method="listLeases"):
    """listLeases: a page of them, in the order of their ids."""

    __slots__ = ("after", "limit", "used_s")

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        self.after: Index = max(0, request.after)
        self.limit = min(request.limit, LEASES_LISTED_MAX) if request.limit > 0 else LEASES_LISTED_MAX
        self.ask_routing(request.consistency)

    def read(self) -> None:
        """Look when it is this call's turn among the long ones."""
        self.used_s = 0.0
        self.connection.edge.scheduler.begin(self)

    def proceed(self) -> None:
        """Look at the next ones, and answer; see `consensus.loop.scheduler.Job`."""
        found = self.connection.edge.state.leases(self.after, self.limit + 1)
        leases = [
            payload("LeaseInfo", {"lease_id": lease_id, "ttl_ms": lease.ttl_ms, "keys": lease.keys})
            for lease_id, lease in found[: self.limit]
        ]
        self.answer(leases=leases, has_more=len(found) > self.limit)
