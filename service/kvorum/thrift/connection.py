"""
One client connection. `Connection` passes the events of its socket to its parts in `_connection/`.

    stream -> parser -> pipeline -> stream      bytes become calls, and replies leave in the order of the requests
    memory                                      counts what these three hold
    caller, retries                             who the client is, and whether it retries at another node

Bytes come in by one of two ways:

1. The lone way, `_take_lone_call`: the bytes are exactly one small request, and the connection has nothing else to do.
2. The general way, `_take_bytes`: everything else, and a connection's first bytes.

The general way parses one batch of requests in a *turn*, which is one step of a scheduler. New bytes get their turn
from `edge.parsing`. What that batch leaves is long work, and gets its turns from `edge.scheduler`, as ranges do.

Either way writes the replies that are at hand. A call that is decided later calls `wake`, and the server then calls
`flush`. While the pipeline is full or the client takes no replies, the connection does not read: that is back-pressure.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final, cast

from kvorum.security.access import RIGHTS_CHANGED, TOKEN_ENDED
from kvorum.thrift._connection.caller import Caller
from kvorum.thrift._connection.memory import Memory
from kvorum.thrift._connection.parser import Parser
from kvorum.thrift._connection.pipeline import BATCH_BYTES, Pipeline
from kvorum.thrift._connection.retries import Retries
from kvorum.thrift._connection.stream import Stream
from kvorum.thrift.adapter.shared_watches import SharedWatches
from kvorum.thrift.intake import LARGE_BYTES
from kvorum.thrift.protocol.scanner import Malformed, MalformedError
from kvorum.thrift.routes import FEW_BYTES

if TYPE_CHECKING:
    from typing import Protocol

    from kvorum.core.errors import Refusal
    from kvorum.security.handshakes import Secured
    from kvorum.thrift.adapter.call import Call
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.intake import Intake
    from kvorum.thrift.routes import Routes

    Unsent = list[tuple[asyncio.Transport, bytes]]

    class Server(Protocol):
        """What a connection needs of `server.ThriftServer`."""

        edge: Edge
        routes: Routes
        plain_routes: Routes
        """The routes of connections without TLS."""

        def opened(self, connection: Connection) -> bool:
            """Take a connection into the table; False if there is no room."""

        def lost(self, connection: Connection) -> None:
            """Forget a connection."""

        def hand_over(self, connection: Connection, data: bytes) -> bool:
            """Let another kind of connection go on, if these bytes begin TLS or another form of Thrift."""

        def malformed(self, connection: Connection, reason: str) -> None:
            """Count and log bytes that are no message."""

        def mark(self, connection: Connection) -> None:
            """Call `Connection.flush` soon, once for all calls that are decided together."""


BACKLOG_CALLS_MAX: Final = 1024
"""Parsing stops when the pipeline has so many calls."""

_RESUME_BELOW_CALLS: Final = BACKLOG_CALLS_MAX // 2 + 1
"""Bytes that were left unparsed get their next turn when the pipeline has fewer calls."""

TURN_CALLS_MAX: Final = 64
"""The batch of requests that one connection parses in a turn: about half a millisecond."""

HEAVY_BYTES: Final = 4096
"""Replies up to this size may wait for the server, which writes those of many connections together."""

REJECTED_BYTES: Final = 16 * 1024
"""If more bytes than this are rejected, the connection is not closed at once."""

REJECTED_S: Final = 1.0
"""
How long such a connection stays open on average, without being read. A client that always sends the same would
otherwise connect and send again at once, and receiving these bytes costs a node more than judging them.
"""


class Connection(asyncio.Protocol):
    """Decides when to read, to parse, to write and to close. `dialects.py` extends it for other forms of Thrift."""

    __slots__ = (
        "_awaits_intake",
        "_awaits_turn",
        "_is_new",
        "_memory",
        "_parser",
        "_server",
        "_watches",
        "caller",
        "closed",
        "edge",
        "flush_pending",
        "half_closed",
        "pipeline",
        "received",
        "retries",
        "stream",
        "used_s",
    )

    def __init__(self, server: Server, secured: Secured | None = None, relayed_for: str = "") -> None:
        """``relayed_for`` is the address of a client that asks through the console, which sees to the encryption."""
        self._server = server
        self.edge = server.edge
        """What all connections of the node share."""
        self.stream = Stream(secured)
        self._parser = Parser(server.routes if secured is not None or relayed_for else server.plain_routes)
        self.pipeline = Pipeline(self.stream)
        self.caller = Caller(relayed_for, secured)
        self.retries = Retries()
        self._memory = Memory(self.edge, self.caller, self._parser, self.stream)
        self._watches: SharedWatches | None = None
        self.received = 0.0
        """When bytes last came, on the edge's clock."""
        self._is_new = True
        """No byte has come. Only the first byte can begin TLS or another form of Thrift."""
        self._awaits_turn = False
        """A scheduler will call `proceed`."""
        self.used_s = 0.0
        """The time of this connection's latest turns in a row. The scheduler counts it."""
        self._awaits_intake = False
        """The intake of large messages will call `read_on`."""
        self.flush_pending = False
        """A flush is coming or running, so a decided call need not ask for one."""
        self.half_closed = False
        """The client sends no further request: it has ended its side, or has sent bytes that are no message."""
        self.closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Enter the server's table, or leave at once if the table is full."""
        self.stream.attach(cast("asyncio.Transport", transport))
        self.received = self.edge.clock()
        if peer := transport.get_extra_info("peername"):
            self.caller.address = str(peer[0])
        self.refresh_rights()
        if not self._server.opened(self):
            self.abort()

    @property
    def idle(self) -> bool:
        """Whether the connection has no call and no unparsed byte."""
        return not (self.pipeline.calls or self._parser.size or (self._watches and self._watches.calls))

    # --- requests -----------------------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Take bytes by the lone way, or else by the general way."""
        self.received = self.edge.clock()
        if data and not self.stream.is_draining and not self._take_lone_call(data):
            self._take_bytes(data)

    def _take_lone_call(self, data: bytes) -> bool:
        """The lone way needs no buffer, no turn and no count of memory. False: the bytes need the general way."""
        if self.pipeline.calls or self.stream.is_blocked or self._is_new:
            return False
        parsed = self._parser.lone_request(data)
        if parsed is None:
            return False
        route, seqid, request = parsed
        call = route.call_type(self, route.method, seqid, self.received, request)
        self.pipeline.add_lone(call)
        if call.reply is not None:
            self._write([call.reply])
            elapsed_s = self.edge.clock() - self.received
            self.edge.scheduler.reading_s += elapsed_s
            route.method.latency.observe(elapsed_s)
        elif call.may_read:  # routing has called `serve` from within `begin`
            self.wake(call)
        return True

    def _take_bytes(self, data: bytes) -> None:
        """The general way feeds the parser, and decides when `_parse` runs."""
        is_first, self._is_new = self._is_new, False
        if is_first and self._server.hand_over(self, data):
            return
        parser = self._parser
        is_behind = parser.is_ready
        parser.feed(data)
        if is_behind:
            self._pause()  # earlier bytes still wait for their turn, or for room
        elif parser.partial:
            self._continue_message(len(data))
        elif is_first or len(data) <= FEW_BYTES:
            self._parse()  # a login, a probe or a renewal does not wait behind the load of others
        else:
            self._awaits_turn = True
            self.edge.parsing.begin(self)  # calls `proceed`: at once, unless the node is busy
            if parser.is_ready and len(data) > LARGE_BYTES // 2:
                self._pause()  # the event loop would read as much again before the turn comes
        self._charge_memory()

    def proceed(self) -> None:
        """Parse in this connection's turn; see `consensus.loop.scheduler.Job`."""
        self._awaits_turn = False
        if self.stream.is_draining:
            return
        self._parse()
        if not self._awaits_turn:
            self.used_s = 0.0

    def _parse(self) -> None:
        """Make a batch of calls, and write the replies that are at hand. `_resume_input` sees to the rest."""
        began = self.edge.clock()
        replies: list[bytes] = []
        self.flush_pending = True
        try:
            self._add_calls(replies)
        except MalformedError as malformed:
            self._reply_and_start_waiting(replies, self.edge.clock())  # for the requests before the bad bytes
            self._reject(malformed.reason, self._parser.size)
            return
        self._parser.free_parsed()
        if self._parser.is_ready:
            self._pause()
        self._finish_flush(replies, self.edge.clock())
        if not self.pipeline.calls and not self._parser.partial:
            # Calls that are answered at once are reads. The node's health tells a slow store by their time.
            self.edge.scheduler.reading_s += self.edge.clock() - began

    def _add_calls(self, replies: list[bytes]) -> None:
        """Move requests from the parser to the pipeline, until the batch or the pipeline is full."""
        parser, pipeline = self._parser, self.pipeline
        if parser.partial and not self._complete_message():
            return
        for _ in range(TURN_CALLS_MAX):
            if not parser.is_ready or self.stream.is_blocked or not pipeline.has_room(BACKLOG_CALLS_MAX):
                return
            parsed = parser.next_request()
            if parsed is None:
                self._begin_message()
                return
            route, seqid, request, size = parsed
            call = route.call_type(self, route.method, seqid, self.received, request)
            pipeline.add(call, size)
            if call.reply is not None:
                self._gather_replies(replies)

    def _gather_replies(self, replies: list[bytes]) -> None:
        """Move the due replies to a batch, so that the next call is the oldest one and may read at once."""
        due, _ = self.pipeline.take_replies(self.edge.clock())
        replies.extend(due)
        if sum(map(len, replies)) >= BATCH_BYTES:
            self._write(replies)
            replies.clear()

    # --- partial messages ---------------------------------------------------------------------------------------------

    def _begin_message(self) -> None:
        self._memory.message_began(self.received)
        if self._parser.missing_bytes > LARGE_BYTES:
            self._wait_for_intake(self._parser.size)

    def _continue_message(self, received_bytes: int) -> None:
        parser = self._parser
        if parser.is_ready:
            self._parse()
        if parser.partial and max(parser.size, parser.missing_bytes) > LARGE_BYTES:
            self._wait_for_intake(received_bytes)

    def _complete_message(self) -> bool:
        """Scan more of the partial message; whether the scan has reached its end."""
        size = self._parser.scan_partial()
        if size > LARGE_BYTES:
            self._intake.completed(size)
        return size > 0

    @property
    def _intake(self) -> Intake:
        return self.edge.intake_of_strangers if self.caller.is_stranger else self.edge.intake

    def _wait_for_intake(self, received_bytes: int) -> None:
        """Pause until `read_on`: the connections with large messages are read one after another."""
        self._pause()
        if not self._awaits_intake:
            self._awaits_intake = True
            self._intake.wait(self, received_bytes)

    def read_on(self) -> None:
        """Read more of a large message; see `intake.Reader`."""
        self._awaits_intake = False
        self._resume_input()

    # --- replies ------------------------------------------------------------------------------------------------------

    def wake(self, call: Call) -> None:
        """Ask the server for a flush if this call, which was decided or may read now, is the oldest one."""
        if not self.flush_pending and self.pipeline.calls[0] is call:
            self.flush_pending = True
            self._server.mark(self)

    def end_hold_back(self) -> None:
        """End `Pipeline.hold_back`, and ask the server for a flush, which starts the waiting calls."""
        self.pipeline.end_hold_back()
        if self.pipeline.waiting and not self.flush_pending:
            self.flush_pending = True
            self._server.mark(self)

    def flush(self, now: float, unsent: Unsent | None = None) -> None:
        """
        Write the replies that are due, start the calls that have waited for them, and read on or close.

        Args:
            now: On the edge's clock.
            unsent: The server's batch of writes. It takes small replies after which this connection has nothing to do.
                The server must write them before it returns to the event loop.
        """
        stream = self.stream
        if stream.transport is None:
            return
        self.flush_pending = True
        replies, size = self.pipeline.take_replies(now)
        has_more_to_do = self.pipeline.calls or self._memory.held or stream.is_paused or self.half_closed
        if unsent is not None and 0 < size <= HEAVY_BYTES and not has_more_to_do:
            unsent.append((stream.transport, b"".join(replies)))
            self.flush_pending = False
        else:
            self._finish_flush(replies, now)

    def _finish_flush(self, replies: list[bytes], now: float) -> None:
        self._reply_and_start_waiting(replies, now)
        self._charge_memory()
        if self.stream.is_draining:
            self._close_if_done()
        else:
            self._resume_input()

    def _reply_and_start_waiting(self, replies: list[bytes], now: float) -> None:
        """Write this batch, and all further replies that are due. Between the batches, start the waiting calls."""
        pipeline = self.pipeline
        while True:
            if replies:
                self._write(replies)
                self._memory.replies_written(now)
            if pipeline.waiting:
                pipeline.start_waiting(late_until=self.edge.clock() - self.edge.timeout_s)
            replies, _ = pipeline.take_replies(now)
            if not replies:
                break
        self.flush_pending = False

    def write_large(self, parts: list[bytes], size: int) -> None:
        """Write the oldest call's reply in parts. Its memory is given back once the client has taken it."""
        self._memory.add_large_reply(size)
        self._write_parts(parts)
        if self.stream.is_blocked:
            self._memory.await_large_reply()
        else:
            self._memory.free_replies()

    def shared_watches(self) -> SharedWatches:
        """The watches that have left the pipeline, and are answered out of order."""
        if self._watches is None:
            self._watches = SharedWatches(self.edge, self._write, lambda: self.stream.is_blocked)
        return self._watches

    def _write(self, replies: list[bytes]) -> None:
        self.stream.write(b"".join(replies))

    def _write_parts(self, parts: list[bytes]) -> None:
        self.stream.write_parts(parts)

    # --- back-pressure ------------------------------------------------------------------------------------------------

    def pause_writing(self) -> None:
        """Stop answering and reading, because the client does not take its replies."""
        self.stream.is_blocked = True
        self._memory.note_unsent(self._unsent_bytes())
        self._charge_memory()
        self._pause()

    def resume_writing(self) -> None:
        """Answer and read again, because the client has taken its replies."""
        self.stream.is_blocked = False
        self._memory.free_replies()
        self._charge_memory()
        if self._watches is not None:
            self._watches.resume()
        self.flush(self.edge.clock())

    def _pause(self) -> None:
        if not self.stream.is_paused:
            self._memory.reading_paused()
            self.stream.pause_reading()

    def _resume_input(self) -> None:
        """Go on with the input: first with the unparsed bytes, and only then with the socket."""
        stream = self.stream
        if stream.is_blocked or stream.is_draining or self._awaits_turn:
            return
        if self._parser.is_ready:
            if self._parser.partial or self.pipeline.has_room(_RESUME_BELOW_CALLS):
                self._awaits_turn = True
                self.edge.scheduler.add(self)
        elif self.half_closed:
            self._end_input()
        elif stream.is_paused and not self._awaits_intake:
            self._memory.reading_resumed()
            stream.resume_reading()

    def _charge_memory(self) -> None:
        self._memory.charge(self._unparsed_bytes(), self.pipeline.held_bytes, self.received)

    def _unparsed_bytes(self) -> int:
        return self._parser.size

    def _unsent_bytes(self) -> int:
        return self.stream.unsent_bytes()

    # --- the caller ---------------------------------------------------------------------------------------------------

    def prove(self, proof: str, until: float = math.inf, token: str = "") -> None:
        """Give the client the rights of a token; `Caller` explains the arguments."""
        self.caller.prove(proof, until, token)
        self.refresh_rights(TOKEN_ENDED)

    def refresh_rights(self, cause: Refusal = RIGHTS_CHANGED) -> None:
        """Look the client's rights up. If the client has lost one, refuse the calls that can still be stopped."""
        has_lost_rights = self.caller.refresh_rights(self.edge.access)
        if self._memory.choose_backlog():
            self._charge_memory()
        if has_lost_rights:
            self.pipeline.refuse_unfinished(cause)
            if self._watches is not None:
                self._watches.check(cause)

    def send_away(self, refusal: Refusal) -> None:
        """Send a client that retries to another node: refuse its running calls, or else its next call."""
        if self._watches is not None:
            self._watches.send_away(refusal)
        self.retries.send_away(self.pipeline, refusal)

    def bar(self, refusal: Refusal) -> None:
        """The node's data is wrong: refuse the open calls of any client, and have its later calls screened."""
        self.retries.screen_anew()
        self.pipeline.refuse_unfinished(refusal)
        if self._watches is not None:
            self._watches.refuse_at_once(refusal)

    # --- the end ------------------------------------------------------------------------------------------------------

    def eof_received(self) -> bool:
        """Answer the requests that have come, then close. True keeps the transport open for the replies."""
        self._half_close()
        if not self._parser.is_ready:
            self._end_input()
        if self.stream.secured is not None:
            return False  # TLS closes both directions at once
        return bool(self.pipeline.calls) or self._parser.is_ready

    def _half_close(self) -> None:
        self.half_closed = True
        self.pipeline.hurry_watches()

    def _end_input(self) -> None:
        if self._parser.partial:
            self._reject(Malformed.CUT_SHORT)
        else:
            self.drain()

    def _reject(self, reason: str, size: int = 0) -> None:
        """Drop ``size`` bytes that are no message. Answer the earlier requests, then close without a word."""
        self._stop_input()
        self._server.malformed(self, reason)
        self._half_close()
        if size > REJECTED_BYTES:
            self.edge.later(REJECTED_S * (0.5 + self.edge.draw()), self._close_if_done)  # not all at the same moment
        else:
            self._close_if_done()

    def drain(self) -> None:
        """Take no further request, answer the calls in the pipeline, then close."""
        if not self.closed:
            self._stop_input()
            self._close_if_done()

    def _stop_input(self) -> None:
        self.stream.is_draining = True
        self._parser.clear()
        self._charge_memory()
        self._pause()

    def _close_if_done(self) -> None:
        if not self.pipeline.calls:
            if self._watches is not None:
                self._watches.drop()
            self.stream.close()

    def abort(self) -> None:
        """Close without answering."""
        self.stream.abort()

    def give_up(self) -> asyncio.Transport | None:
        """End this connection, but leave its transport as it is, for another protocol."""
        self.closed = self.flush_pending = True
        return self.stream.detach()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - a reset is a way to leave
        """Drop all calls, and give all memory back. A write that was proposed may still be committed."""
        if self._parser.partial and not self.stream.is_draining:
            self._server.malformed(self, Malformed.CUT_SHORT)
        self.give_up()
        self.pipeline.clear()
        if self._watches is not None:
            self._watches.drop()
        self._parser.clear()
        self._memory.free_replies()
        self._charge_memory()
        self._server.lost(self)
