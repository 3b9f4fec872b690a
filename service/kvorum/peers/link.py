"""One outgoing link: reconnects to a peer until stopped, queues frames, and reports when the link goes up or down."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import deque
from typing import TYPE_CHECKING, Final

from kvorum.config.endpoints import dialable
from kvorum.core.checksum import crc32
from kvorum.core.errors import LocalError
from kvorum.core.limits import PEER_FRAME_BYTES_MAX, PEER_QUEUE_BYTES_MAX
from kvorum.observe.histogram import LatencyHistogram
from kvorum.peers.connection import DialledConnection
from kvorum.peers.dialling import dial
from kvorum.peers.frames import FRAME_HEADER, FRAME_HEADER_BYTES, FrameKind
from kvorum.peers.limits import (
    BACKOFF_S_MAX,
    BACKOFF_S_MIN,
    CONNECT_TIMEOUT_S,
    FRAME_OVERHEAD_BYTES,
    REDIAL_PAUSES_S,
    SILENT_ROUND_TRIPS,
    SILENT_S_MIN,
    STEADY_S,
    STOP_FLUSH_S,
)

if TYPE_CHECKING:
    import random
    import ssl
    from collections.abc import Callable, Mapping, Sequence

    from kvorum.core.ids import NodeId
    from kvorum.core.ports import Greeting, PeerHandler
    from kvorum.peers.quiet_log import QuietLog

DNS_REASONS: Final[dict[int | None, str]] = {
    socket.EAI_NONAME: "unknown_name",
    socket.EAI_AGAIN: "try_again",
    None: "other",
}
"""Errors of the resolver, as labels of the metrics."""

_FIRST_FOREIGN: Final = FrameKind.FIRST_FOREIGN
_pack_header = FRAME_HEADER.pack


class OutgoingLink:
    """
    Frames from this node to one peer.

    While the transport's buffer is full, bulk frames wait in a queue of our own, and urgent ones overtake them.
    """

    def __init__(
        self,
        peer: NodeId,
        endpoints: Mapping[NodeId, str],
        handler: PeerHandler,
        chance: random.Random,
        log: QuietLog,
        tls: Callable[[], ssl.SSLContext | None],
        on_unanswered: Callable[[NodeId], None],
    ) -> None:
        self._peer = peer
        self._endpoints = endpoints
        self._handler = handler
        self._chance = chance
        self._log = log
        self._tls = tls
        self._on_unanswered = on_unanswered
        self.is_unanswered = False
        """The link is down, and dials find no process: they are refused, closed before the handshake, or unheard."""
        self._redials: list[float] = []
        """What is left of `REDIAL_PAUSES_S`."""
        self._loop = asyncio.get_running_loop()
        self._connection: DialledConnection | None = None
        self._transport: asyncio.Transport | None = None
        """Where frames are written; None while the link is down, even if the socket is still open."""
        self._dialled = ""
        """The endpoint of the current connection, or of the last attempt."""
        self._leaving = False
        self._up_since: float | None = None
        """When the handler was told that the link is up; None if it is down."""
        self._paused = False
        self._waiting: deque[tuple[bytes, ...]] = deque()
        self._waiting_bytes = 0
        self._hurry = asyncio.Event()
        self._backoff_s = BACKOFF_S_MIN
        self._bytes_sent = 0
        self._frames_sent = 0
        self._frames_refused = 0
        self._dials = 0
        self._dials_failed = 0
        self.dns_failures = dict.fromkeys(DNS_REASONS.values(), 0)
        """Dials that failed because the peer's name was not found, by reason."""
        self._links_lost = 0
        self.round_trip_s = 0.0
        self.round_trips = LatencyHistogram(0.00005, 16)

    # --- sending ---

    def send(self, kind: int, parts: Sequence[bytes], *, urgent: bool) -> bool:
        """See `core.ports.PeerLinks.send`."""
        transport = self._transport
        if transport is None:
            self._frames_refused += 1
            return False
        length = sum(map(len, parts))
        if length > PEER_FRAME_BYTES_MAX or kind < _FIRST_FOREIGN:
            msg = f"frame of kind {kind} and {length} bytes must not be sent; the largest is {PEER_FRAME_BYTES_MAX}"
            raise LocalError(msg)
        header = _pack_header(length, kind, 0, crc32(parts, kind))
        size = FRAME_HEADER_BYTES + length
        if self._paused and not self._make_room(transport, size):
            return False
        self._bytes_sent += size
        self._frames_sent += 1
        if self._paused and not urgent:
            self._waiting.append((header, *parts))
            self._waiting_bytes += size + FRAME_OVERHEAD_BYTES
        else:
            transport.writelines((header, *parts))
        return True

    def _make_room(self, transport: asyncio.Transport, size: int) -> bool:
        """Drop the link if too much would wait for the peer with a frame of this size."""
        waiting = self._waiting_bytes + transport.get_write_buffer_size()
        if waiting + size + FRAME_OVERHEAD_BYTES <= PEER_QUEUE_BYTES_MAX:
            return True
        self._frames_refused += 1
        assert self._connection is not None
        self._connection.fail(f"the peer is too slow: {waiting} bytes wait for it")
        return False

    def _forget_transport(self) -> None:
        self._transport = None
        self._paused = False
        self._waiting.clear()
        self._waiting_bytes = 0

    # --- LinkOwner ---

    def established(self, connection: DialledConnection, greeting: Greeting) -> None:
        """Frames can be sent from now on."""
        assert self._transport is None
        assert self._up_since is None
        self._transport = connection.transport
        self._up_since = self._loop.time()
        self.is_unanswered = False
        self._redials = []
        self._log.forget(f"link {self._peer}")
        self._log.info("peer link up", peer=self._peer, endpoint=self._dialled)
        self._handler.link_up(self._peer, greeting)

    def broken(self) -> None:
        """Send nothing more; `run` reports the end once the connection is gone."""
        self._forget_transport()

    def writing_paused(self) -> None:
        """Let bulk frames wait."""
        self._paused = self._transport is not None

    def writing_resumed(self) -> None:
        """Write waiting frames until the transport is full again."""
        self._paused = False
        waiting, transport = self._waiting, self._transport
        while waiting and transport is not None and not self._paused:
            frame = waiting.popleft()
            self._waiting_bytes -= sum(map(len, frame)) + FRAME_OVERHEAD_BYTES
            transport.writelines(frame)  # may call `writing_paused` at once

    def answered(self, sent_at: float) -> None:
        """Measure a round trip."""
        self.round_trip_s = self._loop.time() - sent_at
        self.round_trips.observe(self.round_trip_s)

    # --- dialling ---

    def tick(self, now: float) -> None:
        """Ping the peer, if the link is up."""
        if self._transport is not None and self._connection is not None and not self._connection.closing:
            self._connection.tick(now)

    def hurry(self) -> None:
        """The peer has just connected to us, so it is up: dial now instead of waiting for the end of the pause."""
        if self._transport is None:
            self._hurry.set()

    async def run(self) -> None:
        """Connect again and again, until `leave` or cancellation."""
        while True:
            reason = await self._live_once()
            if self._leaving:
                return
            self._log.warning(
                "peer link down",
                subject=f"link {self._peer}",
                reason=reason,
                peer=self._peer,
                endpoint=self._dialled,
            )
            if self._redials:
                await asyncio.sleep(self._redials.pop(0))
                continue
            pause = self._backoff_s * (0.5 + 0.5 * self._chance.random())
            self._backoff_s = min(2 * self._backoff_s, BACKOFF_S_MAX)
            # Always sleep a little, so that two nodes that call `hurry` on each other do not spin.
            await asyncio.sleep(BACKOFF_S_MIN / 2)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause - BACKOFF_S_MIN / 2):
                    await self._hurry.wait()

    def moved(self, endpoints: Mapping[NodeId, str]) -> None:
        """Use these endpoints from now on; end the connection if the peer's endpoint has changed."""
        self._endpoints = endpoints
        endpoint = endpoints[self._peer]
        if self._dialled in {"", endpoint}:
            return
        self._hurry.set()
        if self._connection is not None and self._connection.transport is not None:
            self._part(f"the peer moved to {endpoint}")

    def leave(self, task: asyncio.Task[None]) -> None:
        """
        The node is no longer a peer: close the link and end the task of `run`.

        A link that was up is reported down.
        """
        self._leaving = True
        if self._up_since is not None:
            self._part("it is no longer a member of the cluster")
        else:
            task.cancel()

    def _part(self, reason: str) -> None:
        """Close the connection after written bytes are sent, or soon in any case."""
        connection = self._connection
        assert connection is not None
        self._forget_transport()
        connection.finish(reason)
        if connection.transport is not None:  # else it was lost just now
            self._loop.call_later(STOP_FLUSH_S, connection.transport.abort)

    async def _live_once(self) -> str:
        """Connect, and wait until the connection ends; returns why."""
        self._hurry.clear()
        self._dials += 1
        try:
            self._dialled = self._endpoints[self._peer]
            host, port = dialable(self._dialled)
            silence = max(SILENT_S_MIN, SILENT_ROUND_TRIPS * self.round_trip_s), self._unanswered
            _, connection = await dial(self._loop, self._new_connection, host, port, self._tls(), silence)
        except TimeoutError:
            self._dials_failed += 1
            return f"no connection within {CONNECT_TIMEOUT_S} s"
        except (OSError, ValueError) as error:
            self._dials_failed += 1
            if isinstance(error, socket.gaierror):
                self.dns_failures[DNS_REASONS.get(error.errno, "other")] += 1
            self._found_nobody()
            return f"cannot connect: {error}"
        if self._dialled != self._endpoints[self._peer]:
            connection.fail("the peer moved while it was dialled")
        try:
            # Shielded: cancelling this task must not cancel the future that `connection_lost` sets.
            reason = await asyncio.shield(connection.over)
        except asyncio.CancelledError:
            connection.finish("this node stops")
            raise
        self._ended(reason, hung_up=connection.hung_up)
        return reason

    def _found_nobody(self) -> None:
        """A dial has failed. That counts once the quick ones are used up: a proxy may be back by then."""
        if not self._redials:
            self._unanswered()

    def _unanswered(self) -> None:
        self.is_unanswered = True
        self._on_unanswered(self._peer)

    def _new_connection(self) -> DialledConnection:
        self._connection = DialledConnection(self._peer, self._handler, self)
        return self._connection

    def _ended(self, reason: str, *, hung_up: bool) -> None:
        self._connection = None
        self._forget_transport()
        since, self._up_since = self._up_since, None
        if since is None:
            self._dials_failed += 1
            if hung_up:  # as a proxy does that accepts, and then finds nobody behind it
                self._found_nobody()
            return
        self._links_lost += 1
        lasted_s = self._loop.time() - since
        if lasted_s >= STEADY_S:
            self._backoff_s = BACKOFF_S_MIN
        if hung_up and lasted_s >= BACKOFF_S_MIN:  # else a peer that closes every link would be dialled without a pause
            self._redials = list(REDIAL_PAUSES_S)
        self._handler.link_down(self._peer, reason)

    async def drained(self) -> None:
        """Wait until the last connection is gone; call it after the task of `run` was cancelled."""
        if self._connection is not None and self._connection.transport is not None:
            await self._connection.over

    def cut(self) -> None:
        """End the connection at once."""
        if self._connection is not None and self._connection.transport is not None:
            self._connection.transport.abort()

    def statistics(self) -> dict[str, float]:
        """Figures of this link; see `TcpPeerLinks.statistics`."""
        return {
            "up": float(self._transport is not None),
            "bytes_sent": self._bytes_sent,
            "frames_sent": self._frames_sent,
            "frames_refused": self._frames_refused,
            "dials": self._dials,
            "dials_failed": self._dials_failed,
            "links_lost": self._links_lost,
            "bytes_waiting": self._waiting_bytes,
            "round_trip_s": self.round_trip_s,
        }
