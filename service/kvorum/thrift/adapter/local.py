"""Methods a node answers alone and at once: ping, diagnostics, status, faults, and those kept for compatibility."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from kvorum import __version__
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import Consistency
from kvorum.thrift import diagnostics
from kvorum.thrift.adapter.call import Call
from kvorum.thrift.adapter.histories import newest_point
from kvorum.thrift.adapter.permissions import ForAdministrators, ForClients, ForEverybody
from kvorum.thrift.adapter.validation import checked_family, refuse
from kvorum.thrift.protocol.codec import Request, encode_reply, payload
from kvorum.thrift.protocol.replies import witness_reply

if TYPE_CHECKING:
    from kvorum.thrift.adapter.call import Owner

NAME_BYTES_MAX: Final = 64
"""Of a client's program, and of its host. The rest is cut off."""


class PingCall(ForEverybody, Call, method="ping"):
    """ping: echo, and the server's wall clock in microseconds."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Echo."""
        fields = {
            "message": b"pong" if request.message is None else request.message,
            "timestamp": request.timestamp or 0,
            "server_timestamp": int(self.connection.edge.wall() * 1_000_000),
        }
        self.finish(encode_reply(self.method.name, self.seqid, fields))


class CommittedVersionCall(ForClients, Call, method="getCommittedVersion"):
    """getCommittedVersion: version of the last client commit applied here."""

    __slots__ = ()

    def handle(self, request: Request) -> None:  # noqa: ARG002 - an empty request
        """Take it from the applied state."""
        edge = self.connection.edge
        if (refusal := edge.routing.barred()) is None:
            self.answer(version=edge.state.last_commit_version)
        else:
            self.fail(refusal)


class ReadConflictCall(ForEverybody, Call, method="addReadConflict"):
    """addReadConflict: kept for compatibility only."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Refuse, once well-formed."""
        checked_family(request.column_family)
        refuse(
            ErrorCode.UNSUPPORTED,
            f"{self.method.name} is not supported: a connection carries many transactions. "
            "Pass conflict keys and ranges with atomicCommit",
        )


class ReadConflictRangeCall(ReadConflictCall, method="addReadConflictRange"):
    """addReadConflictRange: likewise."""

    __slots__ = ()


class FaultCall(ForAdministrators, Call, method="setFaultInjection"):
    """setFaultInjection, for tests of clients."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Replace the setting of this node or say why not."""
        kind, target = request.fault_type.decode(errors="replace"), request.target_operation.decode(errors="replace")
        refusal = self.connection.edge.faults.configure(kind, request.probability, request.duration_ms, target)
        if refusal is None:
            self.answer()
        else:
            self.fail(refusal)


class ClusterHealthCall(ForEverybody, Call, method="getClusterHealth"):
    """getClusterHealth: one row per configured member."""

    __slots__ = ()

    def handle(self, request: Request) -> None:  # noqa: ARG002 - the token is ignored
        """Ask routing."""
        edge = self.connection.edge
        health = diagnostics.cluster_health(edge.routing.report(), edge.wall())
        self.answer(cluster_health=payload("ClusterHealth", health))


class DatabaseStatsCall(ForClients, Call, method="getDatabaseStats"):
    """getDatabaseStats: counters of this node since its start, and the engine's estimates."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Ask the engine and the counters."""
        edge, detailed = self.connection.edge, request.include_detailed_stats
        stats = diagnostics.database_stats(edge.methods, edge.engine_statistics(), edge.recent, detailed=detailed)
        self.answer(database_stats=payload("DatabaseStats", stats))


class NodeInfoCall(ForEverybody, Call, method="getNodeInfo"):
    """getNodeInfo: the row of one member; absent id means the node asked."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Ask routing."""
        edge = self.connection.edge
        report = edge.routing.report()
        node_id = report.node_id if request.node_id is None else request.node_id
        member = next((m for m in report.members if m.node_id == node_id), None)
        if member is None:
            known = ", ".join(str(m.node_id) for m in report.members)
            refuse(ErrorCode.INVALID_ARGUMENT, f"no node {node_id} in the configuration; known: {known}")
        self.answer(node_info=payload("NodeStatus", diagnostics.node_status(report, member, edge.wall())))


class StatusCall(ForEverybody, Call, method="getStatus"):
    """getStatus: the answering node about itself."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Ask routing."""
        edge = self.connection.edge
        status = {**diagnostics.status(edge.routing.report()), "shares_watches": True}
        if edge.routing.barred() is None:
            status["history"] = newest_point(edge.state) or None
        # At a weaker default level most reads need no round, so witnesses would only slow them down.
        if edge.routing.witnesses is not None and edge.routing.default_level == Consistency.READ_INDEX:
            status["witness_mark"] = edge.routing.witnesses.own_mark() or None
        status["store_full"] = edge.store_full() if edge.store_full else None
        status["has_spare_room"] = edge.spare_room.is_offered
        status["is_anonymous"] = not self.connection.caller.proofs
        _note_name(self.connection, request)
        if request.gives_way:
            edge.spare_room.add(self.connection)
        self.connection.pipeline.flow.backs_off |= bool(request.backs_off)
        if request.with_overview and edge.overview is not None:
            status = {**status, "overview": edge.overview(self.connection.caller.rights)}
        self.answer(**{"server_version": __version__, "cluster_version": edge.state.cluster_version, **status})


def _note_name(connection: Owner, greeting: Request) -> None:
    """The first name of a connection stays."""
    caller = connection.caller
    if not (caller.program or caller.host):
        caller.program, caller.host = greeting.program[:NAME_BYTES_MAX], greeting.host[:NAME_BYTES_MAX]


class LoadCall(ForAdministrators, Call, method="getLoad"):
    """getLoad: who has loaded this node since the looker's previous call, and with which keys."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Ask the meter. An outvoted node may be wrong about who is an administrator."""
        edge = self.connection.edge
        if (refusal := edge.routing.barred()) is not None:
            self.fail(refusal)
            return
        load = edge.meter.fetch(request.look_id, request.prefix or b"", is_last=bool(request.is_last))
        self.answer(load=json.dumps(load, default=bytes.hex))


class WitnessCall(ForEverybody, Call, method="witness"):
    """witness: the mark of this node's process and term (contract section 3.11)."""

    __slots__ = ()

    def start(self) -> None:
        """The request has no field to check."""
        witnesses = self.connection.edge.routing.witnesses
        self.finish(witness_reply(self.seqid, b"" if witnesses is None else witnesses.own_mark()))
