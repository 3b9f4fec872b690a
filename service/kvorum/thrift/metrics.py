"""The edge in Prometheus' words (docs/operations/metrics.md); runs when somebody scrapes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.errors import ErrorCode
from kvorum.observe.metrics import Metric, counter, gauge

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum.thrift.server import ThriftServer

_TRANSACTION_RESULTS = {
    ErrorCode.CONFLICT: "conflict",
    ErrorCode.TRANSACTION_TOO_OLD: "too_old",
    ErrorCode.TIMEOUT: "unknown",
    ErrorCode.INTERNAL: "unknown",
    ErrorCode.OUTCOME_FORGOTTEN: "unknown",
}

_REJECTIONS = {
    ErrorCode.UNAVAILABLE: "no_leader",
    ErrorCode.NOT_LEADER: "not_leader",
    ErrorCode.OVERLOADED: "overload",
    ErrorCode.QUOTA_EXCEEDED: "quota",
    ErrorCode.TIMEOUT: "deadline",
    ErrorCode.STALE: "stale",
}


def edge_metrics(server: ThriftServer) -> Iterable[Metric]:
    """Requests by method and code, latency, transactions, connections, malformed input."""
    methods = [*server.edge.methods.values(), server.edge.unknown_method]
    codes = [({"method": m.name, "code": "OK"}, m.ok) for m in methods]
    codes += [({"method": m.name, "code": code}, count) for m in methods for code, count in m.failed.items()]
    yield Metric(
        "kvorum_rpc_requests_total",
        "counter",
        "Answered calls. `code` is `OK`, an error code of the protocol, or `CLIENT_GONE`.",
        list(codes),
    )
    latency = [({"method": m.name}, m.latency) for m in methods if m.started]
    yield Metric(
        "kvorum_rpc_duration_seconds",
        "histogram",
        (
            "Time from the last byte of a request to its reply. A `watch` counts from the moment at which "
            "there is something to answer."
        ),
        list(latency),
    )
    waiting = [({"method": m.name}, m.in_flight) for m in methods]
    yield Metric("kvorum_rpc_in_flight", "gauge", "Calls in progress.", list(waiting))
    rejected = dict.fromkeys(_REJECTIONS.values(), 0)
    for method in methods:
        for code, reason in _REJECTIONS.items():
            rejected[reason] += method.failed.get(code, 0)
    reasons = [({"reason": reason}, count) for reason, count in rejected.items()]
    yield Metric(
        "kvorum_rpc_rejected_total",
        "counter",
        (
            "Calls that were refused. `reason` is `no_leader`, `not_leader` (in redirect mode), `overload`, "
            "`quota`, `deadline` or `stale`."
        ),
        list(reasons),
    )
    commit = server.edge.methods["atomicCommit"]
    results = dict.fromkeys(("committed", "conflict", "too_old", "unknown", "aborted"), 0)
    results["committed"] = commit.ok
    for code, count in commit.failed.items():
        results[_TRANSACTION_RESULTS.get(code, "aborted")] += count
    transactions = [({"result": result}, count) for result, count in results.items()]
    yield Metric(
        "kvorum_txn_total",
        "counter",
        "Calls of `atomicCommit`. `result` is `committed`, `conflict`, `too_old`, `unknown` or `aborted`.",
        list(transactions),
    )
    yield from _connections(server)


def _admission(server: ThriftServer) -> Iterable[Metric]:
    admission = server.edge.admission
    yield gauge("kvorum_admission_waiting_writes", "Writes that wait for room in the log.", admission.waiting_count)
    yield counter("kvorum_admission_shed_total", "Writes that were refused for overload.", admission.shed_total)
    shares = {address: share for address, _, share in admission.heavy_clients.shares(server.edge.clock())}
    shares["others"] = max(0.0, 1 - sum(shares.values())) if shares else 0.0
    yield Metric(
        "kvorum_admission_client_share",
        "gauge",
        "Share of the recently waiting work by the `address` of its client: the ten largest, and `others`.",
        [({"address": address}, share) for address, share in shares.items()],
    )


def _connections(server: ThriftServer) -> Iterable[Metric]:
    yield gauge("kvorum_client_connections", "Open client connections.", server.connection_count)
    text = "Answers to clients that ask a follower beside the leader. The other metrics of calls leave these out."
    yield Metric("kvorum_witness_answers_total", "counter", text, [({}, server.edge.witness_method.ok)])
    yield gauge("kvorum_watches", "Open watches.", server.edge.methods["watch"].in_flight)
    yield counter("kvorum_watch_events_total", "Events sent to watchers.", server.edge.watchers.events_total)
    malformed = [({"reason": reason}, count) for reason, count in server.malformed_counts.items()]
    yield Metric(
        "kvorum_malformed_requests_total",
        "counter",
        "Connections closed because of invalid bytes, by the kind of error.",
        list(malformed),
    )
    backlogs = (server.edge.backlog, server.edge.strangers)
    closed = [({"reason": reason}, sum(each.closed[reason] for each in backlogs)) for reason in backlogs[0].closed]
    yield Metric(
        "kvorum_client_connections_cut_total",
        "counter",
        (
            "Connections that the node closed. `reason` is `memory` (all clients together held more than 128 "
            "MiB) or `time` (a message was not complete within 30 s)."
        ),
        list(closed),
    )
    held = sum(each.budget.used for each in backlogs)
    yield gauge("kvorum_client_held_bytes", "Bytes of incomplete requests and unread replies.", held)
    yield counter(
        "kvorum_client_connections_refused_total",
        "New connections refused because too many others were busy.",
        server.connections_refused,
    )
    yield counter(
        "kvorum_client_connections_displaced_total",
        "Connections closed to make room for new ones: idle ones, and those that only save a round trip.",
        server.connections_displaced,
    )
    yield from _admission(server)
