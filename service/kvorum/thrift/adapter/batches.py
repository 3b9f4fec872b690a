"""Reads of many keys, a page for each request, of the newest state or at a version: getMany and getKeys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from kvorum.core.cluster_version import RESULTS
from kvorum.core.errors import ErrorCode
from kvorum.core.limits import GET_MANY_KEYS_MAX, LISTED_KEYS_MAX
from kvorum.security.accounts import Right
from kvorum.statemachine.ranges import RangeQuery
from kvorum.thrift.adapter.call import ReadCall
from kvorum.thrift.adapter.ranges import SMALL_REPLY_BYTES, RangeCall
from kvorum.thrift.adapter.validation import (
    check_cluster_version,
    check_key,
    check_version,
    checked_family,
    checked_level,
    deadline_of,
    must_have,
    refuse,
)
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.codec import (
    OVERSIZED,
    Fields,
    encode_reply,
    optional_bytes,
    optional_int,
    payload,
    raw_name,
)
from kvorum.thrift.rules import DEFECT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.security.rights import Rights
    from kvorum.statemachine.ranges import RangeResult

_MISSING: Final = payload("Found", {"found": False})


def _ask_routing(call: ReadCall, fields: Mapping[str, object], deadline: float) -> None:
    """Have a call read at the version that it names, or else at its level."""
    routing = call.connection.edge.routing
    version, consistency = optional_int(fields["read_version"]), raw_name(fields["consistency"])
    if version is None:
        level = checked_level(consistency) if consistency else routing.default_level
        legal = routing.read(level, call, call.received, deadline)
    else:
        check_version(version)
        legal = routing.read_at(version, call, call.received, deadline)
    if legal:
        call.permitted()


class GetManyCall(ReadCall):
    """getMany: what there is of some keys at one moment; of the first ones only, if their values fill a reply."""

    __slots__ = ("deadline", "family", "keys", "keys_only", "used_s", "version", "with_ttl")

    def forbidden(self, rights: Rights) -> Refusal | None:
        """It needs to read each key, and some right even without one: the reply has a version."""
        fields = cast("Fields", self.fields)
        family, keys = raw_name(fields["column_family"]), fields["keys"]
        for key in keys if isinstance(keys, list) else ():
            if (refusal := rights.key(Right.READ, family, key)) is not None:
                return refusal
        return rights.some(Right.READ)

    def start(self) -> None:
        """Judge and ask routing."""
        fields = must_have(cast("Fields | None", self.fields), ("keys",))
        edge = self.connection.edge
        if edge.faults.armed and self.struck(FaultTarget.GET, optional_int(fields["deadline_ms"])):
            return
        self.deadline = deadline_of(self.received, edge.timeout_s, optional_int(fields["deadline_ms"]))
        self.family = checked_family(raw_name(fields["column_family"]))
        self.version: Index | None = optional_int(fields["read_version"])
        self.keys_only, self.with_ttl = fields["keys_only"] is True, fields["with_ttl"] is True
        if self.with_ttl:
            check_cluster_version(edge.state.cluster_version, RESULTS, "reading a time to live")
        if fields["keys"] is OVERSIZED:
            refuse(ErrorCode.TOO_LARGE, f"more than {GET_MANY_KEYS_MAX} keys; ask for the others at the read_version")
        self.keys = cast("list[bytes]", fields["keys"])
        for i, key in enumerate(self.keys):
            if not 0 < len(key) <= edge.key_bytes_max:
                check_key(key, edge.key_bytes_max, f"keys[{i}]")
        _ask_routing(self, fields, self.deadline)

    @property
    def keys_read(self) -> tuple[bytes, list[bytes]]:
        """Its family and its keys, for routing on a full disk."""
        return self.family, self.keys

    def read(self) -> None:
        """Look when it is this call's turn among the long ones."""
        self.used_s = 0.0
        self.connection.edge.scheduler.begin(self)

    def proceed(self) -> None:
        """Look the keys up, and answer; see `consensus.scheduler.Job`."""
        edge = self.connection.edge
        if self.reply is not None:
            return  # it was ended meanwhile, because the client's rights have changed
        try:
            # The version may have become unreadable while this call waited.
            if self.version is None or edge.routing.read_at(self.version, self, self.received, self.deadline):
                self._answer()
        except Exception as defect:  # noqa: BLE001 - as in `begin`
            edge.on_defect(self.method.name, defect)
            self.fail(DEFECT)

    def _answer(self) -> None:
        edge = self.connection.edge
        state, family = edge.state, self.family
        version = state.applied_index if self.version is None else self.version
        room = edge.settings.response_bytes_max
        results: list[object] = []
        for key in self.keys:
            value = state.read_at(family, key, version, whole=not self.keys_only)
            if value is None:
                results.append(_MISSING)
                continue
            room -= len(value)
            if room < 0 and results:
                break
            found: Fields = {"found": True, "value": None if self.keys_only else value}
            if self.with_ttl:
                found["lease_id"], found["ttl_ms"] = state.time_left_at(family, key, version, int(edge.wall() * 1000))
            results.append(payload("Found", found))
        fields = {"results": results, "success": True, "read_version": version}
        self.finish(encode_reply(self.method.name, self.seqid, fields))


class KeysCall(RangeCall):
    """getKeys: the keys of a range, or only how many they are; no value is read."""

    __slots__ = ("count_only",)

    def start(self) -> None:
        """Judge and ask routing."""
        fields = must_have(cast("Fields | None", self.fields), ())
        edge = self.connection.edge
        if edge.faults.armed and self.struck(FaultTarget.RANGE, optional_int(fields["deadline_ms"])):
            return
        self.deadline = deadline_of(self.received, edge.timeout_s, optional_int(fields["deadline_ms"]))
        self.query = self._query(fields)
        self.version = optional_int(fields["read_version"])
        self.count_only = fields["count_only"] is True
        _ask_routing(self, fields, self.deadline)

    def _query(self, fields: Mapping[str, object]) -> RangeQuery:
        limit = optional_int(fields["limit"]) or 0
        return RangeQuery(
            family=checked_family(raw_name(fields["column_family"])),
            begin=optional_bytes(fields["begin_key"]),
            end=optional_bytes(fields["end_key"]),
            limit=min(limit, LISTED_KEYS_MAX) if limit > 0 else LISTED_KEYS_MAX,
            reverse=fields["reverse"] is True,
            bytes_max=SMALL_REPLY_BYTES,
            keys_only=True,
        )

    def _encode_on(self, result: RangeResult, done: int) -> None:  # noqa: ARG002 - a page is small enough for one step
        fields = {
            "keys": [] if self.count_only else [key for key, _ in result.pairs],
            "success": True,
            "count": len(result.pairs),
            "has_more": result.has_more,
            "next_key": result.next_key,
            "read_version": self.version,
        }
        self._give_back()
        self.finish(encode_reply(self.method.name, self.seqid, fields))
