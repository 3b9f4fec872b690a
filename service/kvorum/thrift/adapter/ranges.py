"""Range reads: getRange and snapshotGetRange, scanned and encoded in slices so that others get their turn."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import RESULTS
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import GET_MANY_KEYS_MAX, WHOLE_RESPONSE_BYTES_MAX
from kvorum.security.accounts import Right
from kvorum.statemachine.reads.ranges import RangeQuery, keys_of
from kvorum.thrift.adapter.call import ReadCall
from kvorum.thrift.adapter.points import check_family_exists, with_version
from kvorum.thrift.adapter.validation import check_cluster_version, check_version, checked_family
from kvorum.thrift.faults import FaultTarget
from kvorum.thrift.protocol.codec import payload
from kvorum.thrift.protocol.replies import RANGE_TEMPLATES, encode_pairs

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum.core.ids import Index
    from kvorum.security.rights import Rights
    from kvorum.statemachine.reads.ranges import RangeResult
    from kvorum.thrift.adapter.call import Owner
    from kvorum.thrift.protocol.codec import Request
    from kvorum.thrift.rules import Method

ENCODE_PAIRS_MAX: Final = 512
"""Pairs encoded in one step: about a quarter of a millisecond."""

ROOM_POLL_S: Final = 0.02
"""How often a range waits for the memory of other large replies."""

SMALL_REPLY_BYTES: Final = 256 * 1024
"""What a range may gather before it needs memory of the common backlog."""

_LATE: Final = Refusal(ErrorCode.TIMEOUT, "the scan was not finished in time; ask for a smaller range")
_TOO_LARGE: Final = Refusal(
    ErrorCode.TOO_LARGE,
    f"the answer is larger than {WHOLE_RESPONSE_BYTES_MAX >> 20} MiB; ask for a smaller range, or set limit and go on "
    "after the last key",
)


def _nothing() -> None:
    """Stands for the next step of a range that is answered, or is just being read."""


class RangeCall(ReadCall, method="getRange", fault=FaultTarget.RANGE):
    """
    getRange: pairs of a range at a consistency level.

    A client that sent an appended field gets one page and the key where the next begins. Any other client takes the
    reply for all there is, so it gets all there is, or an error: further pages are read at the version of the first.
    """

    __slots__ = (
        "chunks",
        "count",
        "lent",
        "paged",
        "query",
        "reserved",
        "scan",
        "step",
        "template",
        "used_s",
        "version",
        "versioned",
    )

    def __init__(self, connection: Owner, method: Method, seqid: bytes, received: float, request: Request) -> None:
        super().__init__(connection, method, seqid, received, request)
        self.lent = 0
        """Bytes taken from `Edge.large_replies`."""
        self.reserved = 0
        """Bytes taken from `Edge.backlog`, while a page is made."""
        self.versioned = False
        """Whether the reply names its version."""

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to read the whole range, whatever is in it. The range of a subspace is cut to the grant."""
        query = self._query(self.request)
        begin, end = keys_of(query)
        if rights.range(Right.READ, query.family, begin, end) is None:
            return None
        end = rights.cut_end(Right.READ, query.family, begin, end)
        self.request = self._ending_before(end)
        return rights.range(Right.READ, query.family, begin, end)

    def _ending_before(self, end: bytes | None) -> Request:
        return self.request._replace(end_key=end, end_or_equal=False, end_offset=0)

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        self._judge(request, None)
        self.versioned = bool(request.consistency or request.partial)
        self.ask_routing(request.consistency, marks=request.witnesses)

    def _judge(self, request: Request, version: Index | None) -> None:
        self.query, self.version, self.paged = self._query(request), version, request.appended
        self.template = RANGE_TEMPLATES[self.method.name]

    def _query(self, request: Request) -> RangeQuery:
        return RangeQuery(
            family=checked_family(request.column_family),
            begin=request.begin_key,
            begin_or_equal=request.begin_or_equal,
            end=request.end_key,
            end_or_equal=request.end_or_equal,
            end_offset=request.end_offset,
            offset=request.begin_offset,
            limit=request.limit,
            reverse=request.reverse,
            bytes_max=self.connection.edge.settings.response_bytes_max,
            partial=bool(request.partial) and request.begin_offset <= 0,
        )

    def read(self) -> None:
        """Take a view of the state now; scan it in steps, when it is this range's turn."""
        edge = self.connection.edge
        self.chunks = [b""]
        self.count = 0
        self.scan: Iterator[RangeResult | int] = edge.state.scan(self.query, self.version)
        if self.version is None:
            self.version = edge.state.applied_index
        self.used_s = 0.0
        self.step: Callable[[], None] = self._scan_on
        edge.scheduler.begin(self)

    def _scan_on(self) -> None:
        result = next(self.scan)
        if isinstance(result, int):
            large = result > SMALL_REPLY_BYTES and not self.reserved and not self.lent
            self._later(self._reserve if large else self._scan_on)
            return
        del self.scan  # it holds on to the pairs and to the view, and this call may have to wait for memory
        self.count += len(result.pairs)
        self._encode_on(result, 0)

    def _reserve(self) -> None:
        """Go on once there is memory for a whole page, which exists twice for a moment."""
        size = 2 * self.query.bytes_max
        if self.connection.edge.backlog.reserve(size):
            self.reserved = size
            self._later(self._scan_on)
        else:
            self._later(self._reserve, ROOM_POLL_S)

    def _encode_on(self, result: RangeResult, done: int) -> None:
        pairs = result.pairs
        self.chunks.append(encode_pairs(pairs[done : done + ENCODE_PAIRS_MAX]))
        done += ENCODE_PAIRS_MAX
        if done < len(pairs):
            self._later(lambda: self._encode_on(result, done))
            return
        if not result.has_more or self.paged:
            self._answer_page(result)
        elif len(pairs) == self.query.limit:
            self._answer(self.template.unnamed_more)
        else:
            assert result.next_key is not None
            self._read_on(len(pairs), result.next_key)

    def _answer_page(self, result: RangeResult) -> None:
        template, next_key = self.template, result.next_key
        self._answer(template.tail_with(next_key, partial=True) if result.partial else template.tail(next_key))

    def _read_on(self, count: int, next_key: bytes) -> None:
        """Read another page after one of ``count`` pairs, once there is memory for a reply of any allowed size."""
        edge = self.connection.edge
        if not self.lent:
            self._give_back()
            if not edge.large_replies.take(WHOLE_RESPONSE_BYTES_MAX):
                # Whoever waits must hold nothing: there may be thousands.
                self.chunks = [b""]
                self.count = 0
                self._later(self._begin_anew, ROOM_POLL_S)
                return
            self.lent = WHOLE_RESPONSE_BYTES_MAX
        if sum(map(len, self.chunks)) > WHOLE_RESPONSE_BYTES_MAX:
            self.fail(_TOO_LARGE)
            return
        query = self.query
        limit = query.limit - count if query.limit > 0 else query.limit
        self.query = query._replace(begin=next_key, begin_or_equal=True, offset=0, limit=limit)
        assert self.version is not None
        # The version may have become unreadable if its retention is shorter than this scan.
        if edge.routing.read_at(self.version, self, self.received, self.deadline):
            self.scan = edge.state.scan(self.query, self.version)
            self._later(self._scan_on)

    def _begin_anew(self) -> None:
        """Read the first page once more when there is memory for all of them."""
        edge = self.connection.edge
        if not edge.large_replies.take(WHOLE_RESPONSE_BYTES_MAX):
            self._later(self._begin_anew, ROOM_POLL_S)
            return
        self.lent = WHOLE_RESPONSE_BYTES_MAX
        assert self.version is not None
        if edge.routing.read_at(self.version, self, self.received, self.deadline):
            self.scan = edge.state.scan(self.query, self.version)
            self._later(self._scan_on)

    def _answer(self, tail: bytes) -> None:
        chunks = self.chunks
        chunks[0] = self.template.head(self.seqid, self.count)
        chunks.append(with_version(tail, self.version or 0) if self.versioned else tail)
        if not self.lent:
            self._give_back()
            self.finish(b"".join(chunks))
            return
        size = sum(map(len, chunks))
        if size > WHOLE_RESPONSE_BYTES_MAX:
            self.fail(_TOO_LARGE)
            return
        self.connection.edge.large_replies.give_back(self.lent - size)
        self.lent = 0
        self.connection.write_large(chunks, size)
        self.finish(b"")

    def _give_back(self) -> None:
        if self.lent:
            self.connection.edge.large_replies.give_back(self.lent)
            self.lent = 0
        if self.reserved:
            self.connection.edge.backlog.budget.give_back(self.reserved)
            self.reserved = 0

    def fail(self, refusal: Refusal) -> None:
        """Answer with failure. The scan's view goes now: this call may have to wait for the replies before it."""
        self.scan = iter(())
        self._give_back()
        super().fail(refusal)

    def drop(self) -> None:
        """The client is gone."""
        self.scan = iter(())
        self._give_back()
        super().drop()

    def _later(self, step: Callable[[], None], delay_s: float = 0.0) -> None:
        """Go on when others had their turn, unless it is too late or nobody waits any more."""
        edge = self.connection.edge
        if self.connection.closed:
            self.drop()
        elif edge.clock() >= self.deadline:
            self.fail(_LATE)
        else:
            self.step = step
            if delay_s:
                edge.later(delay_s, lambda: edge.scheduler.add(self))
            else:
                edge.scheduler.add(self)

    def proceed(self) -> None:
        """See `consensus.loop.scheduler.Job`."""
        # A step refers to this call: kept, it would leave megabytes and a view to the garbage collector.
        step, self.step = self.step, _nothing
        if self.reply is not None:
            self._give_back()
            return  # it was ended meanwhile, because the client's rights have changed
        try:
            step()
        except Exception as problem:  # noqa: BLE001 - as in `begin`
            self.fail_with(problem)


class SnapshotRangeCall(RangeCall, method="snapshotGetRange"):
    """snapshotGetRange: the same at a version the client names."""

    __slots__ = ("with_lifetimes",)

    def handle(self, request: Request) -> None:
        """Judge and ask routing."""
        check_version(request.read_version)
        self._judge(request, request.read_version)
        self.with_lifetimes = request.with_lifetimes
        if self.with_lifetimes and not 0 < self.query.limit <= GET_MANY_KEYS_MAX:
            self.query = self.query._replace(limit=GET_MANY_KEYS_MAX)
        self.ask_routing(version=self.version)

    def read(self) -> None:
        """Check the family, then scan."""
        assert self.version is not None
        family = self.query.family
        check_family_exists(self.connection.edge.state.family_exists_at(family, self.version), family, self.version)
        if self.with_lifetimes:  # reads don't wait for the rise, and an older store lacks the index of leases
            check_cluster_version(self.connection.edge.state.cluster_version, RESULTS, "reading a time to live")
        super().read()

    def _answer_page(self, result: RangeResult) -> None:
        edge = self.connection.edge
        assert self.version is not None
        if not self.with_lifetimes:
            super()._answer_page(result)
        # Lifetimes are not read from the scan's view, and the version may have become unreadable since that was taken.
        elif edge.routing.read_at(self.version, self, self.received, self.deadline):
            keys = [key for key, _ in result.pairs]
            found = edge.state.lifetimes_at(self.query.family, keys, self.version, int(edge.wall() * 1000))
            lifetimes = [
                payload("Lifetime", {"index": index, "lease_id": lease_id, "ttl_ms": ttl_ms})
                for index, lease_id, ttl_ms in found
            ]
            self._answer(self.template.tail_with(result.next_key, lifetimes=lifetimes, partial=result.partial or None))
