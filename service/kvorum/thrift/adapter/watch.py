"""watch: what has changed in some ranges since a version, or the next thing that will (contract section 3.7)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.limits import WATCH_RANGES_MAX
from kvorum.core.operations import Consistency
from kvorum.security.accounts import Right
from kvorum.thrift.adapter.call import ReadCall
from kvorum.thrift.adapter.histories import checked_point, newest_point, start_of_term
from kvorum.thrift.adapter.ranges import ROOM_POLL_S, SMALL_REPLY_BYTES
from kvorum.thrift.adapter.validation import check_version, checked_family, refuse
from kvorum.thrift.adapter.watchers import ANSWER_KEPT_BYTES_MAX, Answer
from kvorum.thrift.protocol.codec import OVERSIZED, Request
from kvorum.thrift.protocol.replies import WATCH_TEMPLATE, ending

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.core.ids import Index, Term
    from kvorum.security.rights import Rights
    from kvorum.statemachine.reads.feed import Commits, Located
    from kvorum.thrift.adapter.call import Owner
    from kvorum.thrift.adapter.selections import Selection
    from kvorum.thrift.rules import Method
    from kvorum.thrift.settings import ThriftSettings

TIMEOUT_MS_MAX: Final = 60_000
"""Longer waits are cut: a client that is gone without a word is forgotten after this time."""

EVENTS_MAX: Final = 10_000
"""Events of one reply, but for a commit that has more."""

STEP_BYTES: Final = 256 * 1024
"""Bytes of events that are gathered in one step of work."""

FIRST_STEP_BYTES: Final = 16 * 1024
"""The same for the first step. On a shared connection, a reply that needs no second step passes the larger ones."""

STEP_EVENTS: Final = 64
"""Events of one step, most of which need a look into the store: half a millisecond."""


_NO_STEPS: Final[Iterator[float]] = iter(())

_CROWDED: Final = Refusal(
    ErrorCode.OVERLOADED, "this node watches as many ranges as it has memory for; watch fewer, or at another node"
)
OTHER_HISTORY: Final = Refusal(
    ErrorCode.TRANSACTION_TOO_OLD,
    "the store's history is another one now, as after reverted volumes; read what is there now and watch on from there",
)


class WatchCall(ReadCall, method="watch"):
    """A watch. It begins when the calls before it on its connection are answered, and holds up those after it."""

    __slots__ = (
        "before_events",
        "bytes_max",
        "events",
        "from_version",
        "limit",
        "point",
        "position",
        "refusal",
        "reserved",
        "selection",
        "size",
        "steps",
        "used_s",
        "wanted",
        "watch_id",
        "whole",
        "with_history",
    )
    lasting = True

    def __init__(self, connection: Owner, method: Method, seqid: bytes, received: float, request: Request) -> None:
        super().__init__(connection, method, seqid, received, request)
        self.from_version = request.from_version or 0
        self.watch_id: int | None = request.watch_id
        """With it, the call is answered out of order: see `shared_watches`."""
        self.with_history: bool | None = request.with_history
        self.point: tuple[Index, Term, int] | None = None
        """What the client has seen of the store's history."""
        self.bytes_max = connection.edge.settings.response_bytes_max
        self.position: Index = self.from_version
        """Everything up to here is in the reply, or is not asked for."""
        self.selection: Selection | None = None
        self.refusal: Refusal | None = None
        """Why this call cannot wait any longer."""
        self.before_events: Index = 0
        """Its position before the first of its events."""
        self.events: list[bytes] = []
        self.whole = 0
        """How many of the events are of complete commits."""
        self.steps = _NO_STEPS
        self.reserved = 0
        """Bytes taken from `Edge.backlog`."""
        self.used_s = 0.0

    @staticmethod
    def list_limits(settings: ThriftSettings) -> dict[str, int]:  # noqa: ARG004 - the limit is fixed
        """Return the limit on the number of ranges."""
        return {"ranges": WATCH_RANGES_MAX}

    def forbidden(self, rights: Rights) -> Refusal | None:
        """Require the right to read each whole range, whatever changes in it. A subspace is cut to the grant."""
        ranges = self.request.ranges
        if not isinstance(ranges, list):
            return None
        for position, (begin, end, family) in enumerate(ranges):
            if rights.range(Right.READ, family, begin or b"", end) is not None:
                cut = rights.cut_end(Right.READ, family, begin or b"", end)
                if (refusal := rights.range(Right.READ, family, begin or b"", cut)) is not None:
                    return refusal
                ranges[position] = ranges[position]._replace(end_key=cut)
        return None

    def handle(self, request: Request) -> None:
        """Judge."""
        ranges, from_version, timeout_ms, limit, _, _, history = request
        check_version(from_version, "from_version")
        if ranges is OVERSIZED:
            refuse(ErrorCode.TOO_LARGE, f"more than {WATCH_RANGES_MAX} ranges; use several watches")
        self.wanted = tuple([(checked_family(family), begin or b"", end) for begin, end, family in ranges])
        if not self.wanted:
            refuse(ErrorCode.INVALID_ARGUMENT, "no ranges; one range without keys is everything in a family")
        self.deadline = self.received + min(max(timeout_ms, 0), TIMEOUT_MS_MAX) / 1000
        self.limit = limit if 0 < limit < EVENTS_MAX else EVENTS_MAX
        if history:
            self.point, self.with_history = checked_point(history), True
        if self._may_begin():
            self.permitted()

    def _may_begin(self) -> bool:
        """Ask routing. If the client has seen more than this node, only the leader tells a lag from another history."""
        edge = self.connection.edge
        deadline = self.received + edge.timeout_s
        if self.point is not None and self.point[0] > edge.state.applied_index:
            return edge.routing.read(Consistency.READ_INDEX, self, self.received, deadline)
        return edge.routing.knows(self, self.received, deadline)

    def read(self) -> None:
        """Begin the watch when its turn has come, or fail it if its position is from another history."""
        point, state = self.point, self.connection.edge.state
        if point is not None and (point[0] > state.applied_index or state.terms.contradict(*point)):
            self.fail(OTHER_HISTORY)
        elif self.watch_id is None:
            self._begin()
        else:
            self.connection.shared_watches().take(self)

    def hand_on[Successor](self, kind: Callable[[WatchCall, Any], Successor], group: object) -> Successor:
        """Make the call that goes on for this one among the connection's shared watches."""
        return kind(self, group)

    def _begin(self) -> None:
        edge = self.connection.edge
        self.selection = edge.watchers.selections.find(self.wanted)
        if self.selection is not None and self.position >= edge.state.applied_index:
            self._settle()  # as usual: it has come back for what comes next
        else:
            self.steps = self._follow()
            edge.scheduler.begin(self)

    def hurry(self) -> None:
        """The client sends nothing more: say at once that nothing has changed, if so."""
        if self.connection.edge.watchers.leave(self):
            self._start_over()
            self.connection.edge.scheduler.add(self)

    def resume(self) -> None:
        """Go on at once: something has changed, time is up, or `refusal` says why it ends."""
        self.connection.edge.watchers.leave(self)
        self._start_over()
        self.proceed()

    def _start_over(self) -> None:
        # The time of an answer counts from when there was one to give.
        self.received = self.connection.edge.clock()
        self.steps = self._follow()

    def proceed(self) -> None:
        """See `consensus.loop.scheduler.Job`."""
        try:
            pause_s = next(self.steps, None) if self.reply is None else None
            if pause_s is not None and self.reply is None:
                self._come_back(pause_s)
        except Exception as problem:  # noqa: BLE001 - as in `begin`
            self.fail_with(problem)

    def _come_back(self, pause_s: float) -> None:
        """Have the next step follow after a pause."""
        edge = self.connection.edge
        if pause_s:
            edge.later(pause_s, lambda: edge.scheduler.add(self))
        else:
            edge.scheduler.add(self)

    # --- the work -----------------------------------------------------------------------------------------------------

    def _follow(self) -> Iterator[float]:
        """Gather events up to what is applied, then answer, or wait; yields pauses in seconds, mostly 0."""
        edge = self.connection.edge
        state, watchers = edge.state, edge.watchers
        if self.selection is None:
            self.selection = watchers.selections.make(self.wanted, state.feed)
        if self.selection is None:
            watchers.lacks_memory("ranges")
            self.refusal = _CROWDED
        if self.refusal is not None:
            self.fail(self.refusal)
            return
        asked = (self.wanted, self.position, self.limit, state.applied_index, state.feed)
        if (answer := watchers.answer) is not None and answer.asked == asked:
            yield from self._repeat(answer)
            return
        yield from self._gather()
        if self.reply is not None:
            return
        if self.events:
            answer = Answer(asked, len(self.events), WATCH_TEMPLATE.rest(self.events, self.position, has_more=False))
            if len(answer.rest) <= ANSWER_KEPT_BYTES_MAX:
                watchers.answer = answer
            self._send(answer)
        else:
            self._settle()

    def _repeat(self, answer: Answer) -> Iterator[float]:
        """Send what another call got. A large reply takes a second step, as if it were gathered."""
        if len(answer.rest) >= FIRST_STEP_BYTES:
            if self._makes_way():
                return
            yield 0
        self._send(answer)

    def _makes_way(self) -> bool:
        """Whether its reply, which is large, has to wait for others; it will then start over."""
        return False

    def _gather(self) -> Iterator[float]:
        """Take the events up to what is applied, unless the call is answered on the way."""
        state, watchers, selection = self.connection.edge.state, self.connection.edge.watchers, self.selection
        assert selection is not None
        self.events = []
        self.whole = self.size = 0
        while self.position < state.applied_index:
            if self._is_gone() or self._is_late():
                return
            commits = watchers.recent.after(self.position)
            located = selection.located
            if not located.complete:
                located = watchers.selections.refresh(selection, state.feed)
            if places := commits.select(located, self.position):
                if not self.events:
                    self.before_events = commits.versions[places[0]] - 1
                yield from self._take(commits, places, located)
                if self.reply is not None:
                    return
            self.position = commits.upto
            if self.position < state.applied_index:
                yield 0

    def _settle(self) -> None:
        """Nothing has changed up to now: wait, or say so."""
        edge = self.connection.edge
        applied_index, now = edge.state.applied_index, edge.clock()
        if now < self.deadline and not self.connection.half_closed:
            if edge.watchers.refusal is None:
                edge.watchers.wait(self, self.deadline)
            else:
                self.fail(edge.watchers.refusal)
        elif self.position > applied_index:
            text = f"version {self.position} is not applied on this node yet (it shows {applied_index})"
            self.fail(Refusal(ErrorCode.FUTURE_VERSION, f"{text}; retry later or on another node"))
        else:
            self._answer(has_more=False)

    def _take(self, commits: Commits, places: Sequence[int], ranges: Located) -> Iterator[float]:
        """Add events, whole commits only; answers if there is no room for the next one."""
        edge = self.connection.edge
        event_of, versions, events = edge.watchers.recent.event, commits.versions, self.events
        bytes_max = self.bytes_max
        step_size = self.size + FIRST_STEP_BYTES
        version = 0
        for count, place in enumerate(places, 1):
            if versions[place] != version:
                self.whole = len(events)
                version = versions[place]
                self.position = version - 1
            event = event_of(commits, place, ranges)
            events.append(event)
            self.size += len(event)
            if self.whole and (len(events) > self.limit or self.size > bytes_max):
                self._answer(has_more=True)
                return
            if self.size >= step_size or count % STEP_EVENTS == 0:
                step_size = self.size + STEP_BYTES
                yield from self._reserve()
                yield 0
                if self.reply is not None or self._is_gone():
                    return
        self.whole = len(events)

    def _reserve(self) -> Iterator[float]:
        """Take memory for a large reply, which exists twice for a moment; without any, answer what is complete."""
        if self.size < SMALL_REPLY_BYTES or self.reserved:
            return
        edge = self.connection.edge
        size = 2 * self.bytes_max
        while self.reply is None and not edge.backlog.reserve(size):
            if self.whole:
                self._answer(has_more=True)
            elif not self._is_late():
                edge.watchers.lacks_memory("replies")
                yield ROOM_POLL_S
        if self.reply is None:
            self.reserved = size

    def _is_gone(self) -> bool:
        """Whether history ends above the position; then what was gathered is the answer, or an error."""
        low_watermark = self.connection.edge.state.low_watermark
        if self.position >= low_watermark:
            return False
        if self.whole:
            self._answer(has_more=True)
        else:
            text = f"the changes up to version {low_watermark} are gone; read what is there now and watch on from there"
            self.fail(Refusal(ErrorCode.TRANSACTION_TOO_OLD, f"{text} (history has ended, or a backup was restored)"))
        return True

    def _is_late(self) -> bool:
        """Whether reading has taken so long that the client should hear how far it came."""
        edge = self.connection.edge
        if edge.clock() < max(self.deadline, self.received + edge.timeout_s):
            return False
        self._answer(has_more=True)
        return True

    def _answer(self, *, has_more: bool) -> None:
        """Answer with the commits that are complete."""
        events = self.events[: self.whole]
        self._send(Answer(None, len(events), WATCH_TEMPLATE.rest(events, self.position, has_more=has_more)))

    def _send(self, answer: Answer) -> None:
        edge = self.connection.edge
        edge.watchers.events_total += answer.events
        history = newest_point(edge.state) if self.with_history else b""
        self.finish(b"".join((WATCH_TEMPLATE.head, self.seqid, answer.rest, ending(history))))

    # --- the end ------------------------------------------------------------------------------------------------------

    def finish(self, reply: bytes) -> None:
        """Answer with success."""
        self._release()
        super().finish(reply)

    def fail(self, refusal: Refusal) -> None:
        """Answer with failure."""
        self._release()
        super().fail(refusal)

    def failure_reply(self, refusal: Refusal) -> bytes:
        """The client goes on from where it asked. If that is gone, it hears from where on all changes are new to it."""
        is_gone = self.with_history and refusal.code == ErrorCode.TRANSACTION_TOO_OLD
        history = start_of_term(self.connection.edge.state) if is_gone else b""
        return self.method.failure_reply(self.seqid, refusal, resume_version=self.from_version, history=history or None)

    def drop(self) -> None:
        """The client is gone."""
        self._release()
        super().drop()
        self.reply = b""

    def _release(self) -> None:
        """Give back all that others need."""
        edge = self.connection.edge
        # The steps refer to this call: kept, they would leave megabytes to the garbage collector.
        self.steps = _NO_STEPS
        self._drop_events()
        if self.selection is not None:
            edge.watchers.leave(self)
            edge.watchers.selections.release(self.selection)
            self.selection = None

    def _drop_events(self) -> None:
        self.events = []
        if self.reserved:
            self.connection.edge.backlog.budget.give_back(self.reserved)
            self.reserved = 0
