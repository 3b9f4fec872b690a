"""
The listening edge: sockets, the table of connections, start and stop, and the counters others look at.

Connections are never closed for being idle, except to make room when the table is full (contract section 9).
"""

from __future__ import annotations

import asyncio
import math
import random
import socket
from collections import Counter
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.config.listening import is_loopback, listening_sockets
from kvorum.config.ports import client_port_error
from kvorum.core.damage import UNMONITORED
from kvorum.core.ports import EngineStatistics
from kvorum.security import handshakes
from kvorum.thrift._overflow import Overflow
from kvorum.thrift._spare_room import SpareRoom
from kvorum.thrift.adapter.aside import Aside
from kvorum.thrift.adapter.edge import Edge
from kvorum.thrift.budget import LOG_INTERVAL_S
from kvorum.thrift.connection import Connection
from kvorum.thrift.dialects import STARTS, TranslatedConnection
from kvorum.thrift.enforcement import Enforcement
from kvorum.thrift.protocol.scanner import MALFORMED_REASONS
from kvorum.thrift.routes import routes_of
from kvorum.thrift.rules import DAMAGED, DEFECT
from kvorum_idl import clock

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.core.errors import Refusal
    from kvorum.security.handshakes import Handshakes, Secured
    from kvorum.thrift.adapter.ports import AppliedState, Routing
    from kvorum.thrift.connection import Unsent
    from kvorum.thrift.settings import ThriftSettings

ACCEPT_BACKLOG: Final = 1024
"""Connections the kernel may hold until the loop accepts them; every client of a restarted node comes at once. No more
than an eighth of the table: all of them may be accepted in one turn, before the first is refused."""

KEEPALIVE: Final = (("TCP_KEEPIDLE", 60), ("TCP_KEEPINTVL", 15), ("TCP_KEEPCNT", 4))
"""A peer that vanished is noticed after two minutes; seconds and counts."""

_EXPOSED: Final = (
    "this cluster has no login and listens beyond loopback: whoever reaches this node can read and change all data. "
    "Close the cluster (kvorum access close), or let the node listen on localhost"
)


SEARCH_S: Final = 0.1
"""How soon a full table is searched again for an address for which there was no room; that takes a millisecond."""

ADDRESSES_LOGGED: Final = 3
"""Of a full table, those with the most connections."""

TLS_STRANGERS_MAX: Final = 1024
"""TLS connections without any rights; each can keep 150 KiB of buffers. With more, the oldest one is closed."""

FLUSH_CONNECTIONS_MAX: Final = 64
"""Connections whose small replies are made before the first of them is sent: about half a millisecond."""

log = structlog.get_logger("kvorum.thrift")


class ThriftServer:
    """Service TransactionalKV on the client port."""

    _searched_at = -math.inf
    _searched_for: frozenset[str] = frozenset()
    """Addresses for which no room was found since then."""

    tls: Handshakes | None = None
    """Makes connections that begin with TLS encrypted ones; None: they are malformed. Set before `start`."""

    _malformed_logged = _defect_logged = _full_logged = -LOG_INTERVAL_S
    _malformed_unlogged = 0

    _will_flush = False
    """Within `flush_after`."""

    def __init__(
        self,
        routing: Routing,
        state: AppliedState,
        settings: ThriftSettings,
        scheduler: Scheduler,
        *,
        clock: Callable[[], float] = clock.monotonic,
        wall: Callable[[], float] = clock.wall,
        draw: Callable[[], float] = random.random,
        engine_statistics: Callable[[], EngineStatistics] = EngineStatistics,
        on_defect: Callable[[BaseException], None] | None = None,
        report_if_damage: Callable[[BaseException], bool] = UNMONITORED.report_if_damage,
        logger: structlog.typing.FilteringBoundLogger | None = None,
    ) -> None:
        """
        Build the edge; nothing listens yet.

        Args:
            routing: Decides when reads are legal and takes writes.
            state: The applied state of this node.
            settings: Port and bounds.
            scheduler: Shares time among range reads and other long work.
            clock: Monotonic seconds, the same clock that routing uses.
            wall: Seconds since the Unix epoch.
            draw: Random number in [0, 1).
            engine_statistics: Cheap figures of the storage engine.
            on_defect: Told of every exception a request caused; it may end the process if a disk failed.
            report_if_damage: Told of it first; says whether damaged data is the cause.
            logger: Where to log; by default the room's own logger.
        """
        self.settings = settings
        self._log = logger or log
        self.edge = Edge(
            routing,
            state,
            settings,
            scheduler,
            clock=clock,
            wall=wall,
            draw=draw,
            engine_statistics=engine_statistics,
            on_defect=self._defect,
            logger=self._log,
        )
        self.routes, self.plain_routes = routes_of(self.edge, settings)
        self._overflow = Overflow(settings, self.routes, clock)
        self._on_defect = on_defect
        self._report_if_damage = report_if_damage
        self._listeners: list[asyncio.Server] = []
        self._sockets: list[socket.socket] = []
        self._came_as_strangers: dict[Connection, None] = {}
        self._connections: dict[Connection, None] = {}
        """All that are open, oldest first: a set's order would differ from run to run."""
        self.edge.spare_room = SpareRoom(self._connections, settings.connections_max)
        self.edge.meter.switch = self.routes.measure
        self.edge.meter.callers = lambda: (connection.caller for connection in self._connections)
        routing.when_barred(self._bar)
        self._marked: list[Connection] = []
        self._loop: asyncio.AbstractEventLoop | None = None
        self._empty = asyncio.Event()
        self._empty.set()
        self._stopping = False
        self.malformed_counts = dict.fromkeys(MALFORMED_REASONS, 0)
        self.connections_refused = self.connections_displaced = 0
        """New connections closed because the table was full of busy ones; others closed to make room."""

    # --- life -------------------------------------------------------------------------------------------------------

    @property
    def port(self) -> int:
        """The port that is listened on."""
        return int(self._sockets[0].getsockname()[1]) if self._sockets else self.settings.port

    @property
    def connection_count(self) -> int:
        """Open client connections."""
        return len(self._connections)

    def attach(self, loop: asyncio.AbstractEventLoop) -> None:
        """Work on this loop from now on; whoever has a client's bytes gives them to a `connection`."""
        self._loop = loop
        self.edge.later = loop.call_later
        self.enforcement = Enforcement(self.edge, self._connections, loop)

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The loop everything runs on."""
        assert self._loop is not None, "the server is attached to no loop"
        return self._loop

    def connection(self) -> Connection:
        """Make the protocol of one accepted client."""
        return Connection(self)

    async def start(self) -> None:
        """
        Listen.

        Raises:
            StartupError: The port is taken or not allowed; the text says how to choose another.
        """
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self.attach(loop)
        backlog = min(ACCEPT_BACKLOG, self.settings.connections_max // 8 or 1)
        try:
            self._sockets = listening_sockets(self.settings.hosts, self.settings.port, backlog)
        except OSError as error:
            raise client_port_error(self.settings.port, error) from error
        addresses = [listener.getsockname()[0] for listener in self._sockets]
        if exposed := [address for address in addresses if not is_loopback(address)]:
            self.enforcement.on_open = lambda: self._log.warning(_EXPOSED, addresses=exposed, port=self.port)
        for listener in self._sockets:
            _set_options(listener)
        for listener in self._sockets:
            server = await loop.create_server(self.connection, sock=listener, backlog=backlog)
            self._listeners.append(server)
        self._log.info("listening for clients", port=self.port, addresses=addresses)

    async def stop(self, grace_s: float) -> None:
        """Stop accepting, answer what is in flight within the bound, close everything."""
        self._stopping = True
        for listener in self._listeners:
            listener.close()
        self._listeners.clear()
        if self.tls is not None:
            self.tls.stop()
        self._overflow.stop()
        self.edge.watchers.stop()
        for connection in list(self._connections):
            connection.drain()
        try:
            await asyncio.wait_for(self._empty.wait(), grace_s)
        except TimeoutError:
            self._log.warning("closing connections with unanswered requests", connections=len(self._connections))
            self.abort()
            await self._empty.wait()
        self._sockets.clear()

    def abort(self) -> None:
        """Close all connections without answering, and take no new ones."""
        self._stopping = True
        self._overflow.stop()
        for connection in list(self._connections):
            connection.abort()

    def step_aside(self, refusal: Callable[[], Refusal] | None) -> None:
        """Send the clients away that retry, with this answer; with None, serve all again."""
        self.edge.aside = None if refusal is None else Aside(refusal)
        if refusal is not None:
            answer = refusal()
            for connection in list(self._connections):
                connection.send_away(answer)

    def _bar(self, refusal: Refusal) -> None:
        for connection in list(self._connections):
            connection.bar(refusal)

    # --- for connections ----------------------------------------------------------------------------------------------

    def opened(self, connection: Connection) -> bool:
        """Take a connection into the table; the longest idle one of the greediest address may have to leave."""
        if self._stopping:
            return False
        if not self._admits(connection.caller.address):
            self._turn_away(connection)
            return False
        self._connections[connection] = None
        self._empty.clear()
        if connection.stream.secured is not None and connection.caller.is_stranger:
            self._note_stranger(connection)
        return True

    def _admits(self, address: str) -> bool:
        """Whether the table has or gets room for a connection. A full table is logged now and then."""
        self.connections_displaced += self.edge.spare_room.reclaim()
        if len(self._connections) < self.settings.connections_max:
            return True
        has_room = self._make_room(address)
        self.connections_refused += not has_room
        now = self.edge.clock()
        if now - self._full_logged >= LOG_INTERVAL_S:
            self._full_logged = now
            by_address = Counter(each.caller.address for each in self._connections)
            self._log.warning(
                "the limit of connections is reached: new ones are refused, or replace others",
                limit=self.settings.connections_max,
                set_by=self.settings.connections_set_by,
                most_from=dict(by_address.most_common(ADDRESSES_LOGGED)),
                refused_total=self.connections_refused,
                displaced_total=self.connections_displaced,
            )
        return has_room

    def _turn_away(self, connection: Connection) -> None:
        if (transport := connection.give_up()) is not None:
            refused = self._overflow.protocol(self.tls)
            transport.set_protocol(refused)
            refused.connection_made(transport)

    def _note_stranger(self, connection: Connection) -> None:
        strangers = self._came_as_strangers
        strangers[connection] = None
        if len(strangers) > TLS_STRANGERS_MAX:
            oldest = next(iter(strangers))
            del strangers[oldest]
            if oldest.caller.is_stranger:
                self.connections_displaced += 1
                oldest.abort()

    def _make_room(self, address: str) -> bool:
        """
        Close a connection for a new one from this address.

        Somebody else's address that has more than half of all loses one whatever it does: it must not keep others out.
        """
        now = self.edge.clock()
        if now - self._searched_at < SEARCH_S and address in self._searched_for:
            return False
        by_address: dict[str, list[Connection]] = {}
        for connection in self._connections:
            by_address.setdefault(connection.caller.address, []).append(connection)
        greediest = max(by_address.values(), key=len, default=[])
        found = min((c for c in greediest if c.idle), key=lambda c: c.received, default=None)
        if found is None or now - found.received < self.settings.connection_idle_s:
            if len(greediest) * 2 <= self.settings.connections_max or greediest[0].caller.address == address:
                if now - self._searched_at >= SEARCH_S:
                    self._searched_at, self._searched_for = now, frozenset()
                self._searched_for |= {address}
                return False
            found = found or greediest[0]
        self.connections_displaced += 1
        self._connections.pop(found, None)
        found.abort()
        return True

    def lost(self, connection: Connection) -> None:
        """Forget a connection."""
        self.edge.spare_room.forget(connection)
        self._came_as_strangers.pop(connection, None)
        self._connections.pop(connection, None)
        if not self._connections:
            self._empty.set()

    def hand_over(self, connection: Connection, data: bytes) -> bool:
        """Let another kind of connection go on, if these bytes begin TLS or another form of Thrift."""
        if data[0] == handshakes.START and self.tls is not None and connection.stream.secured is None:
            socket = connection.give_up()
            self.lost(connection)
            if socket is not None:
                self.tls.begin(socket, data, self._secured)
            return True
        if data[0] not in STARTS:
            return False
        transport = connection.give_up()
        self._connections.pop(connection, None)
        self._came_as_strangers.pop(connection, None)
        if transport is not None:
            other = TranslatedConnection(self, data[0], connection.stream.secured)
            transport.set_protocol(other)
            other.connection_made(transport)
            other.data_received(data)
        return True

    def _secured(self, transport: asyncio.Transport, secured: Secured) -> None:
        """A handshake is complete. The table may have filled up meanwhile."""
        assert self.tls is not None
        peer = transport.get_extra_info("peername")
        has_room = self._admits(str(peer[0]) if peer else "")
        self.tls.adopt(transport, secured, Connection(self, secured) if has_room else self._overflow.protocol())

    def malformed(self, connection: Connection, reason: str) -> None:
        """Count bytes that are no message, and log one line now and then."""
        self.malformed_counts[reason] += 1
        now = self.edge.clock()
        if now - self._malformed_logged >= LOG_INTERVAL_S:
            self._malformed_logged = now
            self._log.warning(
                "malformed input, connection closed",
                reason=reason,
                peer=connection.caller.address,
                unlogged_before=self._malformed_unlogged,
            )
            self._malformed_unlogged = 0
        else:
            self._malformed_unlogged += 1

    def mark(self, connection: Connection) -> None:
        """Flush a connection when the present group of completions is over."""
        if not self._marked and not self._will_flush:
            self.loop.call_soon(self.flush)
        self._marked.append(connection)

    def flush_after(self, work: Callable[[], None]) -> None:
        """Do what may decide requests, and write their replies in the same turn of the loop."""
        self._will_flush = True
        try:
            work()
        finally:
            self._will_flush = False
        if self._marked:
            self.flush()

    def flush(self) -> None:
        """Write what is decided, usually with one write per connection."""
        marked, self._marked = self._marked, []
        now = self.edge.clock()
        # Making many replies and then sending them all is faster than changing between Python and the kernel for each.
        for first in range(0, len(marked), FLUSH_CONNECTIONS_MAX):
            unsent: Unsent = []
            for connection in marked[first : first + FLUSH_CONNECTIONS_MAX]:
                connection.flush(now, unsent)
            for transport, data in unsent:
                transport.write(data)
        self.edge.scheduler.reading_s += self.edge.clock() - now

    def _defect(self, method: str, defect: BaseException) -> Refusal:
        """Report the exception that has failed a request; returns the answer for the client."""
        now, is_damage = self.edge.clock(), self._report_if_damage(defect)
        if now - self._defect_logged >= LOG_INTERVAL_S and not is_damage:
            self._defect_logged = now
            self._log.error("a request failed with a defect", method=method, exc_info=defect)
        if self._on_defect is not None:
            self._on_defect(defect)
        return DAMAGED if is_damage else DEFECT


def _set_options(listener: socket.socket) -> None:
    """Set the options that accepted sockets inherit."""
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for name, value in KEEPALIVE:
        if hasattr(socket, name):
            listener.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
