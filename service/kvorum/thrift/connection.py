"""
One client connection: bytes to calls, calls started in order, replies in request order.

Requests of one kind (reads, or writes) may be under way together; a request of another kind starts when everything
before it is decided. Replies leave oldest first, joined into one write per group. A connection that outruns the server
or does not read its replies is simply read more slowly.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Final, cast

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.access import proofs_of_certificate
from kvorum.security.handshakes import write as write_secured
from kvorum.thrift.adapter.aside import is_retried
from kvorum.thrift.adapter.call import AbsentRequestCall, Call, UnknownMethodCall
from kvorum.thrift.adapter.shared_watches import RIGHTS_CHANGED, SharedWatches
from kvorum.thrift.admission import Flow
from kvorum.thrift.intake import LARGE_BYTES
from kvorum.thrift.protocol import codec
from kvorum.thrift.protocol.scanner import Malformed, MalformedError, Progress, Scanner
from kvorum.thrift.routes import NAME_START
from kvorum.thrift.rules import Order

if TYPE_CHECKING:
    from typing import Protocol

    from kvorum.security.handshakes import Secured
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.intake import Intake
    from kvorum.thrift.routes import Routes
    from kvorum.thrift.rules import Method

    Unsent = list[tuple[asyncio.Transport, bytes]]

    class Host(Protocol):
        """What a connection needs of its server."""

        edge: Edge
        routes: Routes
        plain_routes: Routes
        """Those of connections without TLS."""

        @property
        def loop(self) -> asyncio.AbstractEventLoop:
            """Where everything runs."""
            ...

        def opened(self, connection: Connection) -> bool:
            """Take a connection into the table; False if there is no room."""
            ...

        def lost(self, connection: Connection) -> None:
            """Forget a connection."""
            ...

        def hand_over(self, connection: Connection, data: bytes) -> bool:
            """Let another kind of connection go on, if these bytes begin TLS or another form of Thrift."""
            ...

        def malformed(self, connection: Connection, reason: str) -> None:
            """Count and log bytes that are no message."""
            ...

        def mark(self, connection: Connection) -> None:
            """Call `Connection.flush` at the end of this group of completions."""
            ...


BACKLOG_CALLS_MAX: Final = 1024
"""Unanswered requests of one connection; beyond it the connection is read more slowly."""

LARGE_CALLS_BYTES_MAX: Final = 16 * 1024 * 1024
"""Bytes of its unanswered requests, for the same reason: one more may always be read."""

READ_AHEAD_BYTES: Final = 512 * 1024
"""The same without writes that have started. These bytes use up the memory that all connections share."""

TURN_CALLS_MAX: Final = 64
"""Requests taken from one connection before others get a turn: about half a millisecond."""

FEW_BYTES: Final = 512
"""So little is parsed at once, as every renewal and probe is. More takes its turn in `Edge.parsing`."""

FEW_KEYS: Final = 16
"""A lone call with longer lists takes the general way, which counts their memory."""

SCAN_STEPS: Final = 1000
"""Values scanned before others get a turn: a quarter of a millisecond."""

HEAVY_BYTES: Final = 4096
"""A single request or reply up to this size takes the short way, on which its bytes are not counted."""

CALL_BYTES: Final = 256
"""Memory of a call beside its request and its reply."""

STRUCT_BYTES: Final = 512
ELEMENT_BYTES: Final = 64
"""Memory of a decoded struct in a list, and of any other element; on the wire it may have had one byte."""

UNCOUNTED_BYTES_MAX: Final = 8 * 1024
"""A connection whose calls have no more than this, such as one that waits in a watch, is not closed for memory."""

LARGE_REPLY_S: Final = 60.0
"""Time within which a client must take a large reply, whose memory others wait for: 9 Mbit/s for the largest."""

WRITE_CHUNK_BYTES: Final = 256 * 1024
"""Replies are handed to the socket at least this often, so that a client that does not read is noticed."""

REJECTED_BYTES: Final = 16 * 1024
"""If more bytes than this are rejected, the connection is not closed at once."""

REJECTED_S: Final = 1.0
"""
How long it stays open on average. Nothing is read meanwhile. A client that always sends the same would otherwise
connect and send again at once, and receiving these bytes costs a node more than judging them.
"""

UNREAD_BYTES_MAX: Final = 32 * 1024
"""Beyond this a client counts as not reading: what is below is not counted, and there may be 10,000 clients."""


_LATE_WRITE: Final = Refusal(
    ErrorCode.UNAVAILABLE, "requests before it on this connection took all its time; it was not proposed, retry"
)
_LATE_READ: Final = Refusal(
    ErrorCode.TIMEOUT, "requests before it on this connection took all its time; use several connections"
)


def _memory_of_lists(request: codec.Request) -> int:
    size = 0
    for value in filter(None, request):
        if type(value) is list:
            size += len(value) * (STRUCT_BYTES if isinstance(value[0], tuple) else ELEMENT_BYTES)
    return size


class Connection(asyncio.Protocol):
    """See the module text. One object per client; attributes without underscore are for its calls and its server."""

    __slots__ = (
        "_backlog",
        "_busy",
        "_calls",
        "_calls_bytes",
        "_choked",
        "_draining",
        "_has_form",
        "_host",
        "_in_line",
        "_lent",
        "_loop",
        "_order",
        "_partial",
        "_paused",
        "_paused_since",
        "_rest",
        "_retried",
        "_routes",
        "_scanner",
        "_source",
        "_stalled",
        "_transport",
        "_unread",
        "_waiting",
        "_watches",
        "_weight",
        "address",
        "closed",
        "edge",
        "flow",
        "half_closed",
        "held",
        "held_since",
        "marked",
        "proofs",
        "proven_by",
        "proven_until",
        "received",
        "rights",
        "running",
        "secured",
        "unscreened",
        "used_s",
    )

    def __init__(self, host: Host, secured: Secured | None = None, relayed_for: str = "") -> None:
        """``relayed_for``: the address of whoever asks through another port, which has seen to the encryption."""
        self._host = host
        self.secured = secured
        """The client's certificate, and the socket below the encryption; None on a plain connection."""
        self.edge = host.edge
        self._routes = host.routes if secured is not None or relayed_for else host.plain_routes
        self._loop = host.loop
        self._transport: asyncio.Transport | None = None
        self._calls: deque[Call] = deque()
        """Unanswered requests, oldest first."""
        self._waiting: deque[Call] = deque()
        """The youngest of them, which may not start yet."""
        self._watches: SharedWatches | None = None
        self._calls_bytes = 0  # of the requests and replies in `_calls`, but for writes that routing has taken
        self._has_form = False  # the first byte has told the form of Thrift, and no later one may change it
        self._unread = 0
        """Bytes of replies that the client has not taken; beside those of `_lent`."""
        self._order = Order.READ
        self._weight = 0
        self._scanner: Scanner | None = None
        self._partial = bytearray()
        """The beginning of a message that is not complete."""
        self._rest = b""
        """Complete bytes that are not looked at yet: the backlog is full, or the scanner had its turn."""
        self._paused_since = 0.0
        self._lent = 0
        """Bytes of large replies that the client has not taken."""
        self._stalled: asyncio.TimerHandle | None = None
        """Ends a connection that does not take them."""
        self._paused = False
        """We don't read from the socket, because too much is unanswered or the client doesn't take its replies."""
        self._choked = False
        """The client doesn't take its replies: nothing more is answered either."""
        self._draining = False
        """The connection ends once its replies are sent; what still comes is ignored."""
        self.half_closed = False
        """The client has ended its side, or sent what is no message: it only reads."""
        self._busy = False
        """Calls are being started or answered, further up the stack: don't begin again."""
        self._in_line = False
        """It waits for its turn among those that send large messages."""
        self.marked = False
        """No further `Host.mark` is needed: a flush will come, is under way, or is pointless."""
        self.running = 0
        self.flow = Flow()
        self.closed = False
        self.received = 0.0
        """When bytes last came, on the edge's clock."""
        self.address = relayed_for
        shown = None if secured is None else secured.certificate
        self.proofs = () if shown is None else proofs_of_certificate(shown)
        self.proven_until = math.inf
        self.proven_by = ""
        self.rights: Rights | None = None
        self._backlog = self.edge.backlog
        self.held = 0
        self.held_since = self.used_s = 0.0
        self.unscreened = {Order.READ, Order.WRITE}
        self._retried: tuple[int, ...] = ()  # the orders whose calls the client repeats elsewhere

    # --- asyncio.Protocol -------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Enter the table, or leave at once if it is full."""
        self._transport = cast("asyncio.Transport", transport)
        # Of a TLS connection we control the socket: above it, TLS reads on while we pause, and keeps what it read.
        self._source = self._transport if self.secured is None else self.secured.socket
        self._source.set_write_buffer_limits(high=UNREAD_BYTES_MAX)
        self.received = self.edge.clock()
        peer = transport.get_extra_info("peername")
        self.address = str(peer[0]) if peer else self.address
        self.refresh_rights()
        if not self._host.opened(self):
            self._draining = self.marked = True
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - a reset is a way to leave
        """Forget everything that was not begun; what was proposed is decided without us."""
        if self._partial and not self._draining:
            self._host.malformed(self, Malformed.CUT_SHORT)
        self.closed = self.marked = True
        for call in self._waiting:
            call.drop()
        for call in self._calls:
            if (call.ready or call.lasting) and call.reply is None:
                call.drop()
        if self._watches is not None:
            self._watches.drop()
        self._waiting.clear()
        self._calls_bytes = self._unread = 0
        self._calls.clear()
        self._partial = bytearray()
        self._rest = b""
        self._note_held()
        self._transport = None
        self._give_back()
        self._host.lost(self)

    def eof_received(self) -> bool:
        """Answer what is due, then close; an end inside a message is counted."""
        self._hurry()
        if not self._rest:
            self._ended()
        # A TLS connection closes in both directions at once.
        return self._transport is not None and self.secured is None and bool(self._calls or self._rest)

    def _hurry(self) -> None:
        """Nothing more can come from the client: have no watch wait for changes."""
        self.half_closed = True
        for call in tuple(self._calls):
            if call.lasting:
                call.hurry()  # type: ignore[attr-defined]  # only watches last

    def pause_writing(self) -> None:
        """The client does not read: stop reading and answering."""
        self._choked = True
        self._unread = max(0, self._unsent_bytes() - self._lent)
        self._note_held()
        self._pause()

    def _unsent_bytes(self) -> int:
        """Of replies that have left this connection's calls."""
        if self._transport is None:
            return 0
        waiting = self._transport.get_write_buffer_size()
        return waiting if self.secured is None else waiting + self._source.get_write_buffer_size()

    def resume_writing(self) -> None:
        """The client reads again."""
        self._choked = False
        self._unread = 0
        self._note_held()
        self._give_back()
        if self._watches is not None:
            self._watches.resume()
        self.flush(self.edge.clock())

    def data_received(self, data: bytes) -> None:
        """Take bytes."""
        self.received = self.edge.clock()
        if self._draining:
            return
        if self._rest:
            self._rest += data
            self._pause()
            self._note_held()
        elif self._partial:
            self._add_to_partial(data)
        elif data[NAME_START] in self._routes.lone and self._take_lone_call(data):
            return
        elif len(data) > FEW_BYTES:
            self._parse_in_turn(data)
        else:
            self._parse(data, 0)

    def _add_to_partial(self, data: bytes) -> None:
        self._partial += data
        self._scan_partial()
        self._note_held()
        scanner, size = self._scanner, len(self._partial)
        if size and scanner is not None and max(size, scanner.need - size) > LARGE_BYTES:
            self._wait_for_turn(len(data))

    def _take_lone_call(self, data: bytes) -> bool:
        """Begin a small call that has nothing before or behind it, and so needs no turn. False for all other bytes."""
        size, routes = len(data), self._routes
        is_idle = self._has_form and not (self._calls or self._choked or self._busy)
        if not is_idle or size > min(UNCOUNTED_BYTES_MAX, routes.message_bytes_max):
            return False
        read, method, call_type = routes.lone[data[NAME_START]]
        decoded = read(data, 0, FEW_KEYS)
        if decoded is None or decoded[0] != size:
            return False
        call = call_type(self, method, decoded[1], self.received, decoded[2])
        method.started += 1
        self._order = method.order
        self.running += 1
        call.begin()
        if call.reply is None:
            call.queued = True
            self._calls.append(call)
        else:
            self._answer_now([call.reply], [method])
        return True

    def _parse_in_turn(self, data: bytes) -> None:
        if self._busy or not self._has_form:
            self._parse(data, 0)
            return
        self._rest, self._busy = data, True
        self.edge.parsing.begin(self)
        if self._rest and len(data) > LARGE_BYTES // 2:
            self._pause()  # it waits for its turn, and the loop would read as much again before it goes on
        self._note_held()

    # --- bytes to calls ---------------------------------------------------------------------------------------------

    def _parse(self, data: bytes, at: int) -> None:
        """Make calls of all complete messages from ``at`` on; keep the rest."""
        routes, size = self._routes, len(data)
        fast = routes.fast if size <= routes.message_bytes_max else {}
        replies: list[bytes] = []
        answered: list[Method] = []
        calls, turn, unsent, reason = self._calls, TURN_CALLS_MAX, 0, ""
        while at < size:
            if not turn or self._choked or (calls and not self._has_room(BACKLOG_CALLS_MAX)):
                self._rest = data[at:]
                self._pause()
                self._note_held()
                break
            turn -= 1
            route = fast.get(data[at + 7]) if size - at > 7 else None  # by the length of the method's name
            decoded = route[0](data, at) if route is not None else None
            if decoded is None or route is None:
                if replies:
                    replies, answered, unsent = self._answer_now(replies, answered)
                try:
                    at = self._parse_any(data, at)
                except MalformedError as malformed:
                    reason = malformed.reason
                    if reason == Malformed.START and not at and not self._has_form and self._host.hand_over(self, data):
                        return
                    break
                continue
            start, at = at, decoded[0]
            call = route[2](self, route[1], decoded[1], self.received, decoded[2])
            if calls:
                self._admit(call, at - start)
                continue
            # The hot path: nothing stands before this call, and its answer may be at hand.
            method = route[1]
            method.started += 1
            self._order = method.order
            self.running += 1
            call.begin()
            if call.reply is None:
                call.queued = True
                calls.append(call)
                if at - start > HEAVY_BYTES:
                    self._add_weight(call, at - start)
            else:
                replies.append(call.reply)
                answered.append(method)
                unsent += len(call.reply)
            if replies and (calls or unsent > WRITE_CHUNK_BYTES):
                replies, answered, unsent = self._answer_now(replies, answered)
        self._has_form = True
        if replies:
            self._answer_now(replies, answered)
        if reason:
            self._reject(reason, size - at)
        elif self.marked or not turn:
            self.flush(self.edge.clock())
        elif self.half_closed and not self._rest:
            self._ended()
        if self._calls_bytes > UNCOUNTED_BYTES_MAX:
            self._note_held()

    def _answer_now(self, replies: list[bytes], answered: list[Method]) -> tuple[list[bytes], list[Method], int]:
        """Write replies of calls that never had to wait; gives fresh lists and their size."""
        self._write(replies)
        elapsed = self.edge.clock() - self.received
        self.edge.scheduler.reading_s += elapsed
        for method in answered:
            method.latency.observe(elapsed)
        return [], [], 0

    def _parse_any(self, data: bytes, at: int) -> int:
        """Take one message of any shape at ``at``; gives where the next begins, or the end if it is not complete."""
        if (usual := self._routes.read(data, at)) is not None:
            name, end, seqid, request = usual
            method, call_type = self._routes.by_name[name]
            self._admit(call_type(self, method, seqid, self.received, request), end - at + _memory_of_lists(request))
            return end
        scanner = self._scanner
        if scanner is None:
            scanner = self._scanner = Scanner(self._routes.message_bytes_max, self._routes.rules)
        else:
            scanner.reset()
        progress = scanner.scan(data, at, SCAN_STEPS)
        if progress == Progress.DONE:
            self._take(data, at, scanner)
            return at + scanner.end
        self._partial += data[at:]
        self.held_since = self.received
        self._note_held()
        if progress == Progress.BUDGET_SPENT:
            self._yield()
        elif scanner.need - len(self._partial) > LARGE_BYTES:
            self._wait_for_turn(len(self._partial))
        return len(data)

    def _scan_partial(self) -> None:
        """Go on with the message that came in pieces; what follows it is parsed as usual."""
        scanner = self._scanner
        assert scanner is not None
        if len(self._partial) < scanner.need or self._busy:
            return
        try:
            progress = scanner.scan(self._partial, 0, SCAN_STEPS)
        except MalformedError as malformed:
            self._reject(malformed.reason, len(self._partial))
            return
        if progress == Progress.BUDGET_SPENT:
            self._yield()
        elif progress == Progress.DONE:
            data = bytes(self._partial)
            self._partial = bytearray()
            if scanner.end > LARGE_BYTES:
                self._intake.completed(scanner.end)
            self._take_joined(data, scanner)
            self._parse(data, scanner.end)

    def _take_joined(self, data: bytes, scanner: Scanner) -> None:
        """A message that came in pieces is large, and the generated reader copies its values only once."""
        usual = self._routes.read(data, 0)
        if usual is None:
            self._take(data, 0, scanner)
            return
        name, end, seqid, request = usual
        method, call_type = self._routes.by_name[name]
        self._admit(call_type(self, method, seqid, self.received, request), end + _memory_of_lists(request))

    @property
    def _intake(self) -> Intake:
        return self.edge.intake_of_strangers if self.is_stranger else self.edge.intake

    def _wait_for_turn(self, size: int) -> None:
        """Read on when it is this connection's turn among those that send large messages."""
        self._pause()
        if not self._in_line:
            self._in_line = True
            self._intake.wait(self, size)

    def read_on(self) -> None:
        """It is this connection's turn; see `intake`."""
        self._in_line = False
        self._resume()

    def _yield(self) -> None:
        """Go on when others had their turn."""
        self._pause()
        if not self._busy:
            self._busy = True
            self.edge.scheduler.add(self)

    def proceed(self) -> None:
        """Go on with what was kept; see `consensus.loop.scheduler.Job`."""
        self._busy = False
        if self.closed or self._draining:
            return
        if self._rest:
            rest, self._rest = self._rest, b""
            self._parse(rest, 0)
        elif self._partial:
            self._scan_partial()
        self._note_held()
        self._resume()
        if not self._busy:
            self.used_s = 0.0

    def _take(self, data: bytes, at: int, scanner: Scanner) -> None:
        """Make a call of a message the scanner has passed."""
        route = self._routes.by_name.get(scanner.name)
        if route is None:
            self._admit(UnknownMethodCall(self, self._routes.unknown, scanner.seqid, self.received, scanner.name), 0)
            return
        method, call_type = route
        request = codec.decode_request(method.name, data, at, scanner)
        if request is None:
            self._admit(AbsentRequestCall(self, method, scanner.seqid, self.received, None), 0)
        else:
            call = call_type(self, method, scanner.seqid, self.received, request)
            self._admit(call, scanner.end + _memory_of_lists(request))

    def _reject(self, reason: str, size: int = 0) -> None:
        """The bytes are no message, and ``size`` of them came: answer what is due, then close without a word."""
        self._take_no_more()
        self._host.malformed(self, reason)
        self._hurry()
        if size > REJECTED_BYTES:
            self.edge.later(REJECTED_S * (0.5 + self.edge.draw()), self._close_if_done)  # not all at the same moment
        else:
            self._close_if_done()

    def _ended(self) -> None:
        """The client will send nothing more."""
        if self._partial:
            self._reject(Malformed.CUT_SHORT)
        else:
            self.drain()

    # --- order --------------------------------------------------------------------------------------------------------

    def _admit(self, call: Call, size: int) -> None:
        """Give a call its place in the order of replies, and start it if it may."""
        method = call.method
        method.started += 1
        self._add_weight(call, size + CALL_BYTES)
        self._calls.append(call)
        if self._waiting or (self.running and (method.order != self._order or method.order == Order.ALONE)):
            call.queued = True
            self._waiting.append(call)
            self._hold(call, call.weight)
        else:
            self._start(call)

    def _start(self, call: Call) -> None:
        """Begin a call whose turn it is; a reply that is at hand leaves with the next flush."""
        self._order = call.method.order
        self.running += 1
        call.begin()
        call.queued = True
        if call.reply is not None:
            self._hold(call, call.weight + len(call.reply))
        else:
            self._hold(call, 0 if call.method.order == Order.WRITE else call.weight)
        if call.reply is not None or call.ready:
            self.wake(call)

    def _start_waiting(self) -> None:
        """Start the calls that may run now."""
        waiting = self._waiting
        now = self.edge.clock()
        while waiting:
            call = waiting[0]
            order = call.method.order
            if self.running and (order != self._order or order == Order.ALONE):
                return
            waiting.popleft()
            if now >= call.received + self.edge.timeout_s:
                self.running += 1
                call.fail(_LATE_WRITE if order == Order.WRITE else _LATE_READ)
            else:
                self._start(call)

    def shared_watches(self) -> SharedWatches:
        """The watches that are answered out of order."""
        if self._watches is None:
            self._watches = SharedWatches(self.edge, self._write, lambda: self._choked)
        return self._watches

    def hold_back(self) -> None:
        """Start no call after the one that is being started, until `go_on`."""
        self._order = Order.HELD

    def go_on(self) -> None:
        """The write that held the others back is on its way, or refused."""
        self._order = Order.WRITE
        if self._waiting and not self.marked:
            self.marked = True
            self._host.mark(self)

    def is_next(self, call: Call) -> bool:
        """Whether nothing unanswered stands before this call, which is being started."""
        calls = self._calls
        return not calls or calls[0] is call

    def wake(self, call: Call) -> None:
        """A queued call was decided, or may read now."""
        if not self.marked and self._calls[0] is call:
            self.marked = True
            self._host.mark(self)

    # --- replies ------------------------------------------------------------------------------------------------------

    def flush(self, now: float, unsent: Unsent | None = None) -> None:
        """
        Answer what is decided, oldest first, start what may start now, and read on.

        Args:
            now: On the edge's clock.
            unsent: Takes small replies after which this connection has nothing to do. The caller must write them
                before it returns to the event loop.
        """
        if self.closed:
            return
        self.marked = True
        calls = self._calls
        while True:
            replies: list[bytes] = []
            size = 0
            while calls and not self._choked and size < WRITE_CHUNK_BYTES:
                call = calls[0]
                if call.reply is None and call.ready:
                    call.read_now()  # type: ignore[attr-defined]  # only reads are ever ready
                reply = call.reply
                if reply is None:
                    break
                calls.popleft()
                if call.weight:
                    self._weight -= call.weight
                    self._calls_bytes -= call.held
                call.method.latency.observe(now - call.received)
                replies.append(reply)
                size += len(reply)
            if replies:
                if unsent is None or calls or size > HEAVY_BYTES or self._paused or self.half_closed or self.held:
                    self._write(replies)
                    if not self._partial and not self._choked:
                        self.held_since = self._paused_since = now  # a client that takes replies does not stall
                elif self._transport is not None:
                    unsent.append((self._transport, b"".join(replies)))
                    self.marked = False
                    return
            if self._waiting:
                self._start_waiting()
            if self._choked or not calls or (calls[0].reply is None and not calls[0].ready):
                break
        self.marked = False
        if self.held or self._calls_bytes > UNCOUNTED_BYTES_MAX:
            self._note_held()
        if self._draining:
            self._close_if_done()
        elif self._paused or self._rest or self.half_closed:
            self._resume()

    def _write(self, replies: list[bytes]) -> None:
        if self._transport is not None:
            data = replies[0] if len(replies) == 1 else b"".join(replies)
            if self.secured is None:
                self._transport.write(data)
            else:
                write_secured(self._transport, data)

    def write_large(self, parts: list[bytes], size: int) -> None:
        """Write the reply of the oldest call, without joining it; its memory is given back once the client took it."""
        self._lent += size
        self._write_parts(parts, size)
        if not self._choked:
            self._give_back()
        elif self._stalled is None:
            self._stalled = self._loop.call_later(LARGE_REPLY_S, self.abort)

    def _write_parts(self, parts: list[bytes], size: int) -> None:  # noqa: ARG002 - for those that write frames
        if self._transport is not None:
            if self.secured is None:
                self._transport.writelines(parts)
            else:
                for part in parts:
                    write_secured(self._transport, part)

    def _give_back(self) -> None:
        if self._stalled is not None:
            self._stalled.cancel()
            self._stalled = None
        if self._lent:
            self.edge.large_replies.give_back(self._lent)
            self._lent = 0

    def _add_weight(self, call: Call, size: int) -> None:
        call.weight, call.held = size, 0
        self._weight += size

    def _hold(self, call: Call, size: int) -> None:
        """Have a call count for so many bytes at the next `_note_held`."""
        self._calls_bytes += size - call.held
        call.held = size

    # --- a node that has stepped aside ------------------------------------------------------------------------------

    def screen(self, call: Call) -> Refusal | None:
        """The first read and the first write tell whether the client retries; if so, it may be sent away."""
        order, aside = call.method.order, self.edge.aside
        self.unscreened.discard(order)
        self._retried = tuple(other for other in self._retried if other != order)
        if is_retried(call.method.name, call.request):
            self._retried += (order,)
            if aside is not None and aside.sends_away(self.address, call.method.name, call.request):
                self.unscreened.clear()
                return aside.refusal()
        return None

    def send_away(self, refusal: Refusal) -> None:
        """Refuse the calls under way that the client retries, or else its next one."""
        if self._watches is not None:
            self._watches.send_away(refusal)
        started = islice(self._calls, len(self._calls) - len(self._waiting))
        calls = [call for call in started if call.reply is None] if self._order in self._retried else []
        self.unscreened = {Order.READ, Order.WRITE}
        if self._order == Order.WRITE:
            # Safety: they may be in the log already. Clients up to 0.5.0 follow only the hint of the next refusal.
            refusal = refusal._replace(code=ErrorCode.TIMEOUT)
        elif calls:
            self.unscreened.clear()
        for call in calls:
            call.fail(refusal)

    # --- who it is ----------------------------------------------------------------------------------------------------

    def prove(self, proof: str, until: float = math.inf, token: str = "") -> None:
        """
        Note what the client has shown to say who it is. It comes before the client's certificate.

        Args:
            proof: See `security.access`.
            until: When it stops to count, on the edge's clock.
            token: The hash of the ServiceAccount's token, which can end earlier.
        """
        shown = None if self.secured is None else self.secured.certificate
        self.proofs = (proof, *(() if shown is None else proofs_of_certificate(shown)))
        self.proven_until = until
        self.proven_by = token
        self.refresh_rights()

    def refresh_rights(self) -> None:
        """Look up anew what the client may do; if it is less than before, refuse its reads and waiting writes."""
        access = self.edge.access
        before, self.rights = self.rights, access.rights_of(access.user_of(*self.proofs))
        if self.rights is not before:
            self._choose_backlog()
        if self.rights is None or self.rights is before or (before is not None and self.rights.covers(before)):
            return
        self._refuse_undone()

    def _refuse_undone(self) -> None:
        """Refuse the calls that the former rights have allowed, except writes that may be in the log."""
        for write, _ in self.flow.waiting:
            write.fail(RIGHTS_CHANGED)
        for call in tuple(islice(self._calls, len(self._calls) - len(self._waiting))):
            if call.reply is None and call.method.order == Order.READ:
                call.fail(RIGHTS_CHANGED)
        if self._watches is not None:
            self._watches.check()

    @property
    def is_stranger(self) -> bool:
        """Whether the cluster is closed and this client has no rights."""
        return self.rights is not None and self.rights.is_stranger

    def _choose_backlog(self) -> None:
        """Count what this connection holds among that of strangers, or of those who have rights."""
        backlog = self.edge.strangers if self.is_stranger else self.edge.backlog
        if backlog is not self._backlog:
            self._backlog.hold(self, 0)
            self._backlog = backlog
            self._note_held()

    # --- flow and end -------------------------------------------------------------------------------------------------

    @property
    def idle(self) -> bool:
        """Nothing is under way in either direction."""
        return not (self._calls or self._partial or self._rest or (self._watches and self._watches.calls))

    @property
    def is_receiving(self) -> bool:
        """Whether a message is not complete and the client could send the rest."""
        return bool(self._partial) and not self._paused

    def _unparsed_bytes(self) -> int:
        return len(self._partial) + len(self._rest)

    def _has_room(self, calls_max: int) -> bool:
        """Whether another request may be taken before some are answered."""
        return (
            len(self._calls) < calls_max
            # Writes that were answered stay in the flow for a moment, and no flush follows when they leave.
            and (min(len(self.flow.waiting), self.running) < calls_max // 8 or self.flow.backs_off)
            and self._weight <= LARGE_CALLS_BYTES_MAX
            and self._calls_bytes <= READ_AHEAD_BYTES
        )

    def _note_held(self) -> None:
        """Tell the server how much this connection holds of requests not answered and of replies not taken."""
        held = self._unparsed_bytes() + self._unread
        if self._calls_bytes > UNCOUNTED_BYTES_MAX:
            held += self._calls_bytes
        if held != self.held:
            if not self.held:
                self.held_since = self.received
            self._backlog.hold(self, held)

    def _pause(self) -> None:
        if not self._paused and self._transport is not None:
            self._paused = True
            self._paused_since = self.edge.clock()
            self._source.pause_reading()

    def _resume(self) -> None:
        """Read on, or first parse what was kept, if there is room again."""
        if self._choked or self._draining or self.closed or self._busy:
            return
        if self._rest:
            if self._has_room(BACKLOG_CALLS_MAX // 2 + 1):
                self._yield()
        elif self.half_closed:
            self._ended()
        elif self._paused and not self._in_line:
            self._paused = False
            self.held_since += self.edge.clock() - self._paused_since  # the client could not go on meanwhile
            if self._transport is not None and not self._transport.is_closing():
                self._source.resume_reading()

    def drain(self) -> None:
        """Take no further request, answer what is under way, then close."""
        if not self.closed:
            self._take_no_more()
            self._close_if_done()

    def _take_no_more(self) -> None:
        self._draining = True
        self._partial = bytearray()
        self._rest = b""
        self._note_held()
        self._pause()

    def _close_if_done(self) -> None:
        if not self._calls and self._transport is not None:
            if self._watches is not None:
                self._watches.drop()
            self._transport.close()
            if self.secured is not None:
                self._source.resume_reading()  # the end of TLS takes an answer

    def give_up(self) -> asyncio.Transport | None:
        """Leave the socket to somebody else."""
        transport, self._transport = self._transport, None
        self.closed = self.marked = True
        return transport

    def abort(self) -> None:
        """Close without answering."""
        if self._transport is not None:
            self._draining = True
            self._transport.abort()
