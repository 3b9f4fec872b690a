"""Implements `core.ports.PeerLinks` over TCP: one port, and one dialled connection per peer."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from typing import TYPE_CHECKING, Any

from kvorum.config.listening import EVERYWHERE, listening_sockets
from kvorum.config.ports import peer_port_error
from kvorum.core.errors import RemoteError
from kvorum.peers.connection import AcceptedConnection
from kvorum.peers.limits import (
    GREETING_CONNECTIONS_MAX,
    LARGE_FRAMES_BYTES_MAX,
    RECEIVE_BUFFER_BYTES,
    STOP_FLUSH_S,
    STREAMS_MAX,
    TICK_S,
)
from kvorum.peers.link import OutgoingLink
from kvorum.peers.quiet_log import QuietLog
from kvorum.peers.streams import StreamReader, serve_items

if TYPE_CHECKING:
    import random
    import socket
    import ssl
    from collections.abc import AsyncGenerator, Coroutine, Mapping, Sequence

    from kvorum.core.ids import Incarnation, NodeId
    from kvorum.core.ports import Greeting, PeerHandler
    from kvorum.observe.histogram import LatencyHistogram
    from kvorum.peers.encryption import PeerEncryption
    from kvorum.security.handshakes import Secured

_BACKLOG = 128


def _listen(hosts: Sequence[str], port: int) -> list[socket.socket]:
    """Open the peer port; raises StartupError if it cannot be opened."""
    try:
        return listening_sockets(hosts, port, _BACKLOG)
    except OSError as error:
        raise peer_port_error(port, error) from error


class TcpPeerLinks:
    """
    `core.ports.PeerLinks` over TCP.

    Args:
        node_id: This node; an entry for it in ``peers`` is ignored.
        listen_port: Port for incoming connections; 0 lets the system choose, see `port`.
        peers: Endpoint ``host:port`` of each node, read and resolved again at every dial.
        chance: Draws the jitter of the pauses between attempts.
        hosts: The addresses to listen on.
    """

    def __init__(
        self,
        node_id: NodeId,
        listen_port: int,
        peers: Mapping[NodeId, str],
        *,
        chance: random.Random,
        hosts: Sequence[str] = EVERYWHERE,
    ) -> None:
        self._hosts = hosts
        self._node_id = node_id
        self._listen_port = listen_port
        self._endpoints = peers
        self._chance = chance
        self._links: dict[NodeId, OutgoingLink] = {}
        self._dialling: dict[NodeId, asyncio.Task[None]] = {}
        """Task of each link. The task of a removed link stays here until it has ended, or a new link of that peer waits
        for it."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._served: set[AcceptedConnection] = set()
        """Connections on which this node serves a stream, or soon will."""
        self._taken: set[StreamReader] = set()
        """Streams that this node receives."""
        self._large_frames: dict[AcceptedConnection, int] = {}
        """Callers that are sending one, and its bytes; oldest first."""
        self._strangers: set[AcceptedConnection] = set()
        """Connections without a finished handshake, or refused and closing."""
        self._callers: dict[NodeId, AcceptedConnection] = {}
        self._hung_up: set[NodeId] = set()
        """Peers that have closed their connection to this node and opened no other, until they are reported gone."""
        self._frames_received: dict[NodeId, int] = {}
        self._bytes_received: dict[NodeId, int] = {}
        self.encryption: PeerEncryption | None = None
        """Set before `start`; None: all connections are plain."""
        self._servers: list[asyncio.Server] = []
        self._tick: asyncio.TimerHandle | None = None
        self._started = False
        self._stopping = False
        self.port = listen_port
        """The port in use, once started."""

    # --- core.ports.PeerLinks ---

    def start(self, handler: PeerHandler) -> None:
        """
        Listen and connect to the peers; must be called on the event loop.

        Raises:
            StartupError: The port is taken.
        """
        assert not self._started, "links start once"
        self._started = True
        self._loop = asyncio.get_running_loop()
        self._handler = handler
        self._log = QuietLog(self._node_id, self._loop.time)
        self._listeners = _listen(self._hosts, self._listen_port)
        self.port = self._listeners[0].getsockname()[1]
        self._begin(self._serve(), "peers-listen")
        for peer in self._endpoints:
            self._add(peer)
        self._tick = self._loop.call_later(TICK_S, self._ticked)

    def set_peers(self, endpoints: Mapping[NodeId, str]) -> None:
        """See `core.ports.PeerLinks.set_peers`; a peer with another endpoint than before is dialled there."""
        before, self._endpoints = self._endpoints, dict(endpoints)
        if self._stopping or not self._started:
            return
        for peer in [peer for peer in self._links if peer not in endpoints]:
            self._links.pop(peer).leave(self._dialling[peer])
        for peer in before:
            caller = self._callers.get(peer)
            if caller is not None and peer not in endpoints:
                caller.finish("it is no member of the cluster any more")
        for peer in endpoints:
            link = self._links.get(peer)
            if link is not None:
                link.moved(self._endpoints)
            else:
                self._add(peer)

    def _add(self, peer: NodeId) -> None:
        """Dial a peer from now on."""
        if peer == self._node_id:
            return
        link = OutgoingLink(
            peer, self._endpoints, self._handler, self._chance, self._log, self._dialling_tls, self._report_if_gone
        )
        self._hung_up.discard(peer)
        self._links[peer] = link
        before = self._dialling.get(peer)
        self._dialling[peer] = self._begin(_run_after(before, link), f"peers-dial-{peer}")

    def _begin(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        task = self._loop.create_task(work, name=name)
        task.add_done_callback(self._task_ended)
        self._tasks.add(task)
        return task

    def _task_ended(self, task: asyncio.Task[None]) -> None:
        """Report a task that has failed: otherwise its link would stay down unnoticed (catalogue bug 79)."""
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._loop.call_exception_handler(
                {"message": f"{task.get_name()} failed", "exception": error, "task": task}
            )

    def send(self, peer: NodeId, kind: int, parts: Sequence[bytes], *, urgent: bool = False) -> bool:
        """See `core.ports.PeerLinks.send`; also False for a node that is no peer."""
        link = self._links.get(peer)
        return link is not None and link.send(kind, parts, urgent=urgent)

    def fetch(self, peer: NodeId, request: bytes) -> AsyncGenerator[bytes]:
        """See `core.ports.PeerLinks.fetch`; ending the iterator early (``aclose``) closes the connection."""
        return self._fetch(peer, request)

    async def _fetch(self, peer: NodeId, request: bytes) -> AsyncGenerator[bytes]:
        endpoint = self._endpoints.get(peer)
        if endpoint is None or peer == self._node_id or self._stopping:
            msg = f"node {peer} cannot be asked for a stream: it is no peer of this node, or this node stops"
            raise RemoteError(msg)
        reader = StreamReader(peer, endpoint, self._handler, self._dialling_tls())
        self._taken.add(reader)
        try:
            async with contextlib.aclosing(reader.items(request)) as items:
                async for item in items:
                    yield item
        finally:
            self._taken.discard(reader)

    async def stop(self) -> None:
        """Give written frames a moment to be sent, then close everything; no callback comes afterwards."""
        self._stopping = True
        if self._tick is not None:
            self._tick.cancel()
        for reader in self._taken:
            reader.cut("this node stops")
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for server in self._servers:
            server.close()
        for listener in self._listeners:
            listener.close()
        callers = [*self._strangers, *self._callers.values(), *self._served]
        for caller in callers:
            caller.finish("this node stops")
        ends = [link.drained() for link in self._links.values()] + [_end_of(caller) for caller in callers]
        try:
            async with asyncio.timeout(STOP_FLUSH_S):
                await asyncio.gather(*ends)
        except TimeoutError:
            for link in self._links.values():
                link.cut()
            for caller in callers:
                if caller.transport is not None:
                    caller.transport.abort()
            await asyncio.sleep(0)

    def statistics(self) -> dict[NodeId, dict[str, float]]:
        """Per peer: traffic in both directions, dials, lost links, bytes waiting, last round trip in seconds."""
        figures = {}
        for peer, link in self._links.items():
            caller = self._callers.get(peer)
            figures[peer] = link.statistics() | {
                "frames_received": self._frames_received.get(peer, 0) + (caller.frames_received if caller else 0),
                "bytes_received": self._bytes_received.get(peer, 0) + (caller.bytes_received if caller else 0),
            }
        return figures

    # --- figures beside the port ---

    def round_trips(self) -> dict[NodeId, LatencyHistogram]:
        """Histogram of ping round trips per peer."""
        return {peer: link.round_trips for peer, link in self._links.items()}

    def dns_failures(self) -> dict[NodeId, dict[str, int]]:
        """Dials that failed because a peer's name was not found, by reason."""
        return {peer: link.dns_failures for peer, link in self._links.items()}

    # --- listening ---

    async def _serve(self) -> None:
        accept = self._new_caller if self.encryption is None else self.encryption.entrance(self._new_caller)
        for listener in self._listeners:
            self._servers.append(await self._loop.create_server(accept, sock=listener))

    def _new_caller(self, secured: Secured | None = None) -> AcceptedConnection:
        flaw = None
        if secured is not None and self.encryption is not None:
            flaw = self.encryption.flaw(secured, self._endpoints.values())
        return AcceptedConnection(self._node_id, self._handler, self, flaw)

    def _dialling_tls(self) -> ssl.SSLContext | None:
        return None if self.encryption is None else self.encryption.dialling

    def _ticked(self) -> None:
        self._tick = self._loop.call_later(TICK_S, self._ticked)
        now = self._loop.time()
        for link in self._links.values():
            link.tick(now)
        for caller in list(self._callers.values()):
            caller.tick()

    def caller_came(self, connection: AcceptedConnection) -> None:
        """Refuse the connection if too many others have not finished their handshake."""
        self._strangers.add(connection)
        if self._stopping or len(self._strangers) > GREETING_CONNECTIONS_MAX:
            connection.fail(f"more than {GREETING_CONNECTIONS_MAX} connections wait for their handshake")

    def caller_admitted(self, connection: AcceptedConnection, greeting: Greeting) -> None:
        """Accept frames from this connection, and end an older one of the same peer."""
        self._strangers.discard(connection)
        peer = greeting.node_id
        older = self._callers.get(peer)
        self._callers[peer] = connection
        self._hung_up.discard(peer)
        if older is not None:
            self._count(peer, older)
            older.fail("the peer dialled anew")
        link = self._links.get(peer)
        if link is not None:
            link.hurry()

    def caller_needs(self, connection: AcceptedConnection, size: int) -> None:
        """Count the memory of large frames, and end the oldest ones if it is too much: peers finish theirs quickly."""
        large = self._large_frames
        large.pop(connection, None)
        if size > RECEIVE_BUFFER_BYTES:
            large[connection] = size
        while sum(large.values()) > LARGE_FRAMES_BYTES_MAX:
            oldest = next(iter(large))
            del large[oldest]
            oldest.fail("it did not finish a large frame, and other callers need the memory")

    def caller_left(self, connection: AcceptedConnection, reason: str) -> None:
        """Forget a connection, and log why it ended, unless it was to end."""
        self._large_frames.pop(connection, None)
        greeting = connection.greeting
        if connection in self._served:
            self._served.discard(connection)
            return
        if greeting is None:
            self._strangers.discard(connection)
            if not self._stopping:
                host = connection.address.rpartition(":")[0]
                self._log.warning(
                    "caller turned away", subject=f"stranger {host}", reason=reason, address=connection.address
                )
            return
        peer = greeting.node_id
        if self._callers.get(peer) is connection:
            self._count(peer, connection)
            del self._callers[peer]
            if not self._stopping:
                self._log.warning("caller gone", subject=f"caller {peer}", reason=reason, peer=peer)
            if connection.hung_up and peer in self._links:
                self._hung_up.add(peer)
                self._report_if_gone(peer)

    def _report_if_gone(self, peer: NodeId) -> None:
        """A peer is gone when both directions say so. Its last frame has been read then."""
        link = self._links.get(peer)
        if link is not None and link.is_unanswered and peer in self._hung_up and not self._stopping:
            self._hung_up.discard(peer)
            self._handler.peer_gone(peer, max(each.round_trip_s for each in self._links.values()))

    # --- streams to peers ---

    def stream_refused(self) -> str | None:
        """Limit the number of streams that this node serves at once."""
        if self._stopping:
            return "this node stops"
        if len(self._served) >= STREAMS_MAX:
            return f"this node serves {STREAMS_MAX} streams already; ask again later"
        return None

    def stream_admitted(self, connection: AcceptedConnection) -> None:
        """Count the stream; its request must arrive within the time of a handshake."""
        self._strangers.discard(connection)
        self._served.add(connection)

    def stream_asked(
        self, connection: AcceptedConnection, peer: NodeId, incarnation: Incarnation, request: bytes
    ) -> None:
        """Serve the stream, in a task of its own."""
        serve = functools.partial(self._handler.serve_stream, peer, incarnation, request)
        self._begin(serve_items(connection, serve), f"peers-stream-{peer}")

    def _count(self, peer: NodeId, connection: AcceptedConnection) -> None:
        self._frames_received[peer] = self._frames_received.get(peer, 0) + connection.frames_received
        self._bytes_received[peer] = self._bytes_received.get(peer, 0) + connection.bytes_received


async def _run_after(before: asyncio.Task[None] | None, link: OutgoingLink) -> None:
    """Run a link after the former one of the same peer has ended, so that reports of up and down alternate."""
    if before is not None:
        await asyncio.wait([before])
    await link.run()


async def _end_of(connection: AcceptedConnection) -> None:
    await connection.over
