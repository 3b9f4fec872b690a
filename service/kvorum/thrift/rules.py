"""The methods of the service on this node: their rules, and how often each was called."""

from __future__ import annotations

from typing import Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.observe.histogram import LatencyHistogram
from kvorum.thrift.protocol import codec
from kvorum_idl.methods import METHODS, CallKind

SMALLEST_LATENCY_S: Final = 0.0001
LATENCY_BUCKETS: Final = 18
"""From 0.1 ms, doubling, to beyond the longest deadline."""


class Order:
    """The kinds of call on one connection: reads may run beside reads, and writes beside writes."""

    READ: Final = 0
    WRITE: Final = 1
    ALONE: Final = 2
    """Runs when everything before it is done; nothing after it starts earlier."""
    HELD: Final = 3
    """Of no request: nothing starts while a long write is still being judged."""


_ORDER: Final = {CallKind.WRITE: Order.WRITE, CallKind.LOCAL: Order.ALONE}
"""The other kinds are reads."""


class Method:
    """One method of the service on this node: its rules, and its counters as plain integers."""

    __slots__ = ("_failure", "_has_error", "_has_leader", "failed", "latency", "name", "ok", "order", "started")

    def __init__(self, name: str) -> None:
        known = name in METHODS
        self.name = name
        self.order = _ORDER.get(METHODS.get(name, CallKind.LOCAL), Order.READ)
        self.started = 0
        """Calls received, including those that still wait in their pipeline."""
        self.ok = 0
        self.failed: dict[str, int] = {}
        self.latency = LatencyHistogram(SMALLEST_LATENCY_S, LATENCY_BUCKETS)
        self._failure = codec.empty_reply(name) if known else {}
        self._has_error = known and "error" in codec.response_fields(name)  # the reply to ping has none
        self._has_leader = known and name != "getStatus" and "leader_id" in codec.response_fields(name)

    @property
    def failures(self) -> int:
        """Calls that were decided with an error."""
        return sum(self.failed.values()) - self.failed.get(CLIENT_GONE, 0)

    @property
    def in_flight(self) -> int:
        """Calls received and not yet decided."""
        return self.started - self.ok - sum(self.failed.values())

    def failure_reply(self, seqid: bytes, refusal: Refusal, **payload: object) -> bytes:
        """Encode a failed reply; the leader hint goes where the method has fields for it."""
        fields = {**self._failure, **payload, "error_code": refusal.code}
        if self._has_error:
            # Safety: a text may quote a client, and JSON can hold characters that UTF-8 cannot.
            fields["error"] = (refusal.text or refusal.code).encode(errors="replace").decode()
        if self._has_leader and refusal.leader_id is not None:
            fields |= {"leader_id": refusal.leader_id, "leader_endpoint": refusal.leader_endpoint}
        return codec.encode_reply(self.name, seqid, fields)


UNKNOWN_METHOD: Final = "unknown"
"""Name under which calls of methods that do not exist are counted; a name from the wire is never a label."""

CLIENT_GONE: Final = "CLIENT_GONE"
"""Counted as the code of calls that were not carried out because their connection broke; never on the wire."""

DAMAGED: Final = Refusal(ErrorCode.INTERNAL, "the data of this node is damaged; its log says what to do")

DEFECT: Final = Refusal(
    ErrorCode.INTERNAL, "a defect in this node; see its log. The outcome is unknown; retry like TIMEOUT"
)
