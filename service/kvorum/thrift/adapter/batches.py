"""Reads of many keys, a page for each request, of the newest state or at a version: getMany and getKeys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import RESULTS
from kvorum.core.errors import ErrorCode
from kvorum.core.limits import GET_MANY_KEYS_MAX, LISTED_KEYS_MAX
from kvorum.security.accounts import Right
from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum.thrift.adapter.call import ReadCall
from kvorum.thrift.adapter.ranges import SMALL_REPLY_BYTES, RangeCall
from kvorum.thrift.adapter.validation import (
    check_cluster_version,
    check_key,
    checked_family,
    refuse,
)
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.codec import OVERSIZED, Request
from kvorum.thrift.protocol.replies import NOT_FOUND, encode_found, many_reply

if TYPE_CHECKING:
    from kvorum.core.errors import Refusal
    from kvorum.security.rights import Rights
    from kvorum.statemachine.reads.ranges import RangeResult
    from kvorum.thrift.settings import ThriftSettings

SIZED_PAGE_BYTES: Final = 4 * SMALL_REPLY_BYTES
"""Of the keys and values that one getKeys reads for their sizes."""


class GetManyCall(ReadCall, method="getMany", fault=FaultTarget.GET):
    """getMany: what there is of some keys at one moment; of the first ones only, if their values fill a reply."""

    __slots__ = ("family", "keys", "keys_only", "used_s", "version", "with_sizes", "with_ttl")

    @staticmethod
    def list_limits(settings: ThriftSettings) -> dict[str, int]:  # noqa: ARG004 - the limit is fixed
        """Return the limit on the number of keys."""
        return {"keys": GET_MANY_KEYS_MAX}

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to read each key, and some right to read even without keys: the reply has a version."""
        family, keys = self.request.column_family, self.request.keys
        for key in keys if isinstance(keys, list) else ():
            if (refusal := rights.key(Right.READ, family, key)) is not None:
                return refusal
        return rights.some(Right.READ)

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        edge = self.connection.edge
        self.family = checked_family(request.column_family)
        self.keys, self.version = request.keys, request.read_version
        self.keys_only, self.with_ttl, self.with_sizes = request.keys_only, request.with_ttl, request.with_sizes
        if self.with_ttl:  # reads don't wait for the rise, and an older store lacks the index of leases
            check_cluster_version(edge.state.cluster_version, RESULTS, "reading a time to live")
        if self.keys is OVERSIZED:
            refuse(ErrorCode.TOO_LARGE, f"more than {GET_MANY_KEYS_MAX} keys; ask for the others at the read_version")
        for i, key in enumerate(self.keys):
            if not 0 < len(key) <= edge.key_bytes_max:
                check_key(key, edge.key_bytes_max, f"keys[{i}]")
        self.ask_routing(request.consistency, self.version, request.witnesses)

    @property
    def keys_read(self) -> tuple[bytes, list[bytes]]:
        """Return the family and the keys that this call reads, for routing on a full disk."""
        return self.family, self.keys

    def read(self) -> None:
        """Look when it is this call's turn among the long ones."""
        self.used_s = 0.0
        self.connection.edge.scheduler.begin(self)

    def proceed(self) -> None:
        """Look the keys up, and answer; see `consensus.loop.scheduler.Job`."""
        edge = self.connection.edge
        if self.reply is not None:
            return  # it was ended meanwhile, because the client's rights have changed
        try:
            # The version may have become unreadable while this call waited.
            if self.version is None or edge.routing.read_at(self.version, self, self.received, self.deadline):
                answer = self._answer_sizes if self.with_sizes else self._answer
                answer()
        except Exception as problem:  # noqa: BLE001 - as in `begin`
            self.fail_with(problem)

    def _answer(self) -> None:
        edge = self.connection.edge
        state, family = edge.state, self.family
        version = state.applied_index if self.version is None else self.version
        room = edge.settings.response_bytes_max
        results: list[bytes] = []
        for key in self.keys:
            value = state.read_at(family, key, version, whole=not self.keys_only)
            if value is None:
                results.append(NOT_FOUND)
                continue
            room -= len(value)
            if room < 0 and results:
                break
            ends = state.time_left_at(family, key, version, int(edge.wall() * 1000)) if self.with_ttl else ()
            results.append(encode_found(None if self.keys_only else value, *ends))
        self.finish(many_reply(self.seqid, results, version))

    def _answer_sizes(self) -> None:
        """Read as many values as would fill a reply, and tell their lengths. A missing key has none, so -1."""
        edge = self.connection.edge
        version = edge.state.applied_index if self.version is None else self.version
        room = edge.settings.response_bytes_max
        sizes: list[int] = []
        for key in self.keys:
            value = edge.state.read_at(self.family, key, version, whole=True)
            sizes.append(-1 if value is None else len(value))
            room -= len(value or b"")
            if room < 0:
                break
        self.answer(results=[], sizes=sizes, read_version=version)


class KeysCall(RangeCall, method="getKeys"):
    """getKeys: the keys of a range, or only how many they are. Values are read only for their sizes."""

    __slots__ = ("count_only", "with_sizes")

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        self.query, self.version, self.count_only = self._query(request), request.read_version, request.count_only
        self.with_sizes = request.with_sizes
        self.ask_routing(request.consistency, self.version, request.witnesses)

    def _ending_before(self, end: bytes | None) -> Request:
        return self.request._replace(end_key=end)

    def _query(self, request: Request) -> RangeQuery:
        limit = min(request.limit, LISTED_KEYS_MAX) if request.limit > 0 else LISTED_KEYS_MAX
        # A count skips the keys of its page. The last one is read as a pair, so the result says what follows it.
        offset = limit - 1 if request.count_only and not request.with_sizes else 0
        return RangeQuery(
            family=checked_family(request.column_family),
            begin=request.begin_key,
            end=request.end_key,
            offset=offset,
            limit=limit - offset,
            reverse=request.reverse,
            bytes_max=SIZED_PAGE_BYTES if request.with_sizes else SMALL_REPLY_BYTES,
            keys_only=not request.with_sizes,
            with_expired=bool(request.with_expired),
            partial=bool(request.partial),
        )

    def _encode_on(self, result: RangeResult, done: int) -> None:  # noqa: ARG002 - a page is small enough for one step
        self._give_back()
        self.answer(
            keys=[] if self.count_only else [key for key, _ in result.pairs],
            sizes=[len(value) for _, value in result.pairs] if self.with_sizes else None,
            count=result.skipped + len(result.pairs),
            has_more=result.has_more,
            next_key=result.next_key,
            read_version=self.version,
            with_expired=self.query.with_expired or None,
            partial=result.partial or None,
        )
