"""Reads of single keys and of versions: get, getReadVersion, snapshotRead, snapshotGet, setReadVersion."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.call import ReadCall
from kvorum.thrift.adapter.histories import newest_point
from kvorum.thrift.adapter.permissions import ForClients
from kvorum.thrift.adapter.validation import (
    LEVELS,
    check_key,
    check_version,
    checked_family,
    checked_level,
    deadline_of,
    refuse,
    refuse_missing,
)
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.replies import GET_HEAD, GET_MISSING_TAIL, SNAPSHOT_HEADS, found_reply, version_reply

if TYPE_CHECKING:
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.security.rights import Rights
    from kvorum.thrift.protocol.codec import Request

_version_field: Final = struct.Struct(">BHq2x").pack


def with_version(reply: bytes, version: Index) -> bytes:
    """A reply of get or getRange, or the tail of one, with the last field ``read_version`` before its two stops."""
    return reply[:-2] + _version_field(10, 37, version)


class GetCall(ReadCall, method="get", fault=FaultTarget.GET):
    """get: the newest value at a consistency level; a missing key is no error."""

    __slots__ = ("family", "key", "versioned")

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to read the key."""
        key, family, _, _, _ = self.request
        return None if key is None else rights.key(Right.READ, family, key)

    def start(self) -> None:
        """`Call.start`, the checks and `ask_routing` in one function, for this is the most frequent read."""
        key, family, deadline_ms, consistency, marks = self.request
        if key is None:
            refuse_missing("key")
        edge = self.connection.edge
        if edge.faults.armed and self.injected_fault(deadline_ms, edge.timeout_s):
            return
        routing = edge.routing
        received = self.received
        deadline = (
            received + edge.timeout_s if deadline_ms is None else deadline_of(received, edge.timeout_s, deadline_ms)
        )
        level = (LEVELS.get(consistency) or checked_level(consistency)) if consistency else routing.default_level
        self.family = checked_family(family) if family else b""
        self.key = key
        self.versioned = consistency
        if not 0 < len(key) <= edge.key_bytes_max:
            check_key(key, edge.key_bytes_max)
        if routing.read(level, self, received, deadline, marks):
            self.permitted()

    @property
    def keys_read(self) -> tuple[bytes, list[bytes]]:
        """Return the family and the key that this call reads, for routing on a full disk."""
        return self.family, [self.key]

    def read(self) -> None:
        """Look the key up."""
        state = self.connection.edge.state
        value = state.get(self.family, self.key)
        reply = GET_HEAD + self.seqid + GET_MISSING_TAIL if value is None else found_reply(self.seqid, value)
        self.finish(with_version(reply, state.applied_index) if self.versioned else reply)


class ReadVersionCall(ForClients, ReadCall, method="getReadVersion"):
    """getReadVersion: the applied index at the consistency point."""

    __slots__ = ("with_history",)

    def handle(self, request: Request) -> None:
        """Ask routing; without `ask_routing`, which would be one call more for every transaction."""
        self.with_history = request.with_history
        routing, consistency = self.connection.edge.routing, request.consistency
        level = checked_level(consistency) if consistency else routing.default_level
        if routing.read(level, self, self.received, self.deadline):
            self.permitted()

    def read(self) -> None:
        """Take the applied index."""
        state = self.connection.edge.state
        history, backlog = newest_point(state) if self.with_history else b"", state.lifetimes.backlog
        if backlog.clock_ms:
            self.answer(read_version=state.applied_index, history=history or None, backlog_version=backlog.since)
        else:
            self.finish(version_reply(self.seqid, state.applied_index, history))


class SnapshotGetCall(ReadCall, method="snapshotGet", fault=FaultTarget.GET):
    """snapshotGet: the value at a version the client names."""

    __slots__ = ("family", "key", "version")

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to read the key."""
        return rights.key(Right.READ, self.request.column_family, self.request.key or b"")

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        edge = self.connection.edge
        self.key, self.version, family, _ = request
        self.family = checked_family(family)
        check_version(self.version)
        check_key(self.key, edge.key_bytes_max)
        if edge.routing.read_at(self.version, self, self.received, self.deadline):
            self.permitted()

    def read(self) -> None:
        """Look the key up at the version."""
        state = self.connection.edge.state
        check_family_exists(state.family_exists_at(self.family, self.version), self.family, self.version)
        value = state.read_at(self.family, self.key, self.version)
        head = SNAPSHOT_HEADS[self.method.name]
        self.finish(head + self.seqid + GET_MISSING_TAIL if value is None else found_reply(self.seqid, value, head))


class SnapshotReadCall(SnapshotGetCall, method="snapshotRead"):
    """snapshotRead: the same under another name."""

    __slots__ = ()


def check_family_exists(exists: bool, family: bytes, version: Index) -> None:  # noqa: FBT001 - a plain fact
    """Refuse a snapshot read of a family that did not exist at its version."""
    if not exists:
        text = f"column family {family.decode()!r} does not exist at version {version}"
        refuse(ErrorCode.INVALID_ARGUMENT, text)


class SetReadVersionCall(ForClients, ReadCall, method="setReadVersion"):
    """setReadVersion: whether a version is readable here; nothing is remembered."""

    __slots__ = ()

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        check_version(request.version, "version")
        self.ask_routing(version=request.version)

    def read(self) -> None:
        """Answer that the version is readable."""
        self.answer()
