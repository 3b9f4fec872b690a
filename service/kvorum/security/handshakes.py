"""
TLS on connections that have begun as plain ones: whoever reads the first byte gives them to `Handshakes`.

A handshake costs up to a millisecond of processor time before we know who asks for it. So one at most begins in each
turn of the event loop, and their number is limited, for each address too. The time for them is limited by asyncio.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
import ssl
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import structlog

from kvorum.security.certificates import Certificate, RefusedHandshakeError

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.security.certificates import Credentials

log = structlog.get_logger("kvorum.security")

START: Final = 0x16
"""First byte of every TLS connection: a record that belongs to a handshake."""

HELLO_BYTES_MAX: Final = 16 * 1024
"""A client's first message has between 200 and 2,000 bytes, and it sends nothing else before it is answered."""

HANDSHAKE_S: Final = 5.0
"""From the first byte to the last of the handshake."""

SHUTDOWN_S: Final = 5.0
"""How long a closed connection may take for its last bytes and for the other side's farewell."""

OPENINGS_MAX: Final = 1024
"""Handshakes that may be under way: all clients of a restarted node come at once."""

ADDRESS_SHARE: Final = 4
"""One address may have a quarter of them: many clients may stand behind one address."""

PIECE_BYTES_MAX: Final = 32 * 1024
"""
Given to TLS at once, in both directions. It keeps buffers of the largest size that it was ever given, as long as the
connection lives: without this bound a client would cost half a megabyte once it has sent or asked for that much.
"""

LOG_INTERVAL_S: Final = 10.0

_NO_LIMIT: Final = 2**30
"""Of bytes above a socket that has a limit of its own; uvloop takes no larger number."""


class Secured(NamedTuple):
    """What is known of a connection that speaks TLS."""

    socket: asyncio.Transport
    """The transport below, which carries the encrypted bytes."""
    certificate: Certificate | None
    """The other side's; None if it has shown none. What is here was signed by our CA."""


class _Opening:
    """One connection whose handshake is under way, or waits for its turn."""

    __slots__ = ("address", "done", "hello", "is_refused", "task", "transport")

    def __init__(self, transport: asyncio.Transport, hello: bytes, done: Done) -> None:
        peer = transport.get_extra_info("peername")
        self.address = str(peer[0]) if peer else ""
        self.transport = transport
        self.hello = hello
        self.done = done
        self.is_refused = False
        self.task: asyncio.Task[None] | None = None


class Handshakes:
    """The TLS handshakes of one port, which are limited in number and begin one per turn of the event loop."""

    def __init__(self, credentials: Credentials, openings_max: int = OPENINGS_MAX) -> None:
        """``openings_max`` limits the handshakes under way."""
        self.credentials = credentials
        self.openings_max = max(ADDRESS_SHARE, openings_max)
        self._openings: dict[_Opening, None] = {}
        """Oldest first."""
        self._by_address: dict[str, int] = {}
        self._waiting: deque[_Opening] = deque()
        self._decrypted = memoryview(bytearray(2 * PIECE_BYTES_MAX))
        """Shared by all connections. It has room for a piece, and for a record that began in the piece before."""
        self._stopping = False
        self._logged = -LOG_INTERVAL_S
        self.counts = {"ok": 0, "failed": 0, "refused": 0}
        """Handshakes by result; refused are those that never began, because too many were under way."""

    def begin(self, transport: asyncio.Transport, hello: bytes, done: Done) -> None:
        """
        Go on with a connection as TLS.

        Args:
            transport: The connection; its protocol gets no further calls.
            hello: What was read from it.
            done: Called with the transport for decrypted bytes, unless the handshake fails. It must give it a protocol
                at once, with `adopt`.
        """
        opening = _Opening(transport, hello, done)
        transport.set_protocol(asyncio.Protocol())
        if self._stopping or len(hello) > HELLO_BYTES_MAX or not self._has_room(opening.address):
            self.counts["refused"] += 1
            transport.abort()
            return
        transport.pause_reading()
        self._openings[opening] = None
        self._by_address[opening.address] = self._by_address.get(opening.address, 0) + 1
        self._waiting.append(opening)
        if len(self._waiting) == 1:
            asyncio.get_running_loop().call_soon(self._turn)

    def adopt(self, transport: asyncio.Transport, secured: Secured, protocol: asyncio.Protocol) -> None:
        """As `hand_over`, for a protocol that sets the limits of ``secured.socket``: they say when it may write."""
        transport.set_write_buffer_limits(high=_NO_LIMIT)
        cast("_Socket", secured.socket.get_protocol()).secure(transport)
        hand_over(transport, protocol)
        if not transport.is_closing():
            # The first bytes may have given the connection another protocol.
            transport.set_protocol(_Decrypted(cast("asyncio.Protocol", transport.get_protocol()), self._decrypted))

    def stop(self) -> None:
        """End all handshakes, and begin no more."""
        self._stopping = True
        for opening in self._openings:
            opening.transport.abort()

    def _has_room(self, address: str) -> bool:
        """Whether one more may begin. If all places are taken, the address that has most loses its oldest one."""
        if self._by_address.get(address, 0) >= self.openings_max // ADDRESS_SHARE:
            return False
        if len(self._openings) >= self.openings_max:
            greediest = max(self._by_address, key=self._by_address.__getitem__)
            oldest = next(opening for opening in self._openings if opening.address == greediest)
            self.counts["refused"] += 1
            oldest.transport.abort()
            self._forget(oldest)
        return True

    def _forget(self, opening: _Opening) -> None:
        if opening not in self._openings:
            return
        del self._openings[opening]
        left = self._by_address[opening.address] - 1
        if left:
            self._by_address[opening.address] = left
        else:
            del self._by_address[opening.address]

    def _turn(self) -> None:
        """Begin the next handshake."""
        loop = asyncio.get_running_loop()
        opening = self._waiting.popleft()
        if self._waiting:
            loop.call_soon(self._turn)
        if opening.transport.is_closing() or _has_hung_up(opening.transport):
            opening.transport.abort()
            self._forget(opening)
            return
        opening.task = loop.create_task(self._shake_hands(opening), name="tls-handshake")
        # `start_tls` begins in the next turn, with a callback; what was read already must come after that.
        loop.call_soon(loop.call_soon, _give, opening, partial(self._refuse, opening))

    async def _shake_hands(self, opening: _Opening) -> None:
        loop = asyncio.get_running_loop()
        try:
            secured = await loop.start_tls(
                opening.transport,
                _Early(),
                self.credentials.accepting,
                server_side=True,
                ssl_handshake_timeout=HANDSHAKE_S,
                ssl_shutdown_timeout=SHUTDOWN_S,
            )
        except OSError as problem:  # a handshake that fails is an SSLError, which is one of them
            self._failed(opening, problem)
            return
        finally:
            self._forget(opening)
        if secured is None or secured.is_closing() or secured.get_extra_info("ssl_object") is None:
            self._failed(opening, None)
            return
        self.counts["ok"] += 1
        certificate = Certificate.of(secured.get_extra_info("peercert"))
        opening.done(secured, Secured(opening.transport, certificate))

    def _refuse(self, opening: _Opening, refusal: RefusedHandshakeError) -> None:
        """
        Send the alert that says why, and leave the closing to the client or to `HANDSHAKE_S`.

        A client of TLS 1.3 sends its first request at once. A closed socket would answer that with a reset, and the
        client would lose the alert.
        """
        self._failed(opening, refusal.problem)
        opening.is_refused = True
        opening.transport.write(refusal.alert)
        with contextlib.suppress(OSError):  # the client has gone
            opening.transport.write_eof()

    def _failed(self, opening: _Opening, problem: OSError | None) -> None:
        if opening.is_refused:  # counted and logged already
            return
        self.counts["failed"] += 1
        now = asyncio.get_running_loop().time()
        if now - self._logged >= LOG_INTERVAL_S and not self._stopping:
            self._logged = now
            log.warning("a TLS handshake failed", address=opening.address, reason=_reason(problem))


def _has_hung_up(transport: asyncio.Transport) -> bool:
    """Whether the client has left while it waited for its turn. Only Linux tells that without a read."""
    raw = transport.get_extra_info("socket")
    if raw is None or not hasattr(select, "POLLRDHUP"):
        return False
    poll = select.poll()
    poll.register(raw.fileno(), select.POLLRDHUP)
    return bool(poll.poll(0))


def _reason(problem: OSError | None) -> str:
    """What OpenSSL says, without its name for the place in its code."""
    if isinstance(problem, ssl.SSLCertVerificationError):
        return f"the client's certificate is not accepted: {problem.verify_message}"
    if reason := getattr(problem, "reason", None):  # of an SSLError that comes from OpenSSL
        return str(reason).lower().replace("_", " ")
    return str(problem or "") or "the connection was lost"


def _give(opening: _Opening, refuse: Callable[[RefusedHandshakeError], None]) -> None:
    """Hand over what was read before the handshake began."""
    transport = opening.transport
    if not transport.is_closing():
        socket = _Socket(cast("asyncio.BufferedProtocol", transport.get_protocol()), refuse)
        transport.pause_reading()
        transport.set_protocol(socket)
        transport.resume_reading()
        deliver(socket, opening.hello)
    opening.hello = b""


def deliver(protocol: asyncio.BaseProtocol, data: bytes) -> None:
    """Give bytes to a protocol as its transport would."""
    if isinstance(protocol, asyncio.Protocol):
        protocol.data_received(data)
        return
    # Not checked by isinstance: uvloop's own protocols only look like asyncio's.
    buffered = cast("asyncio.BufferedProtocol", protocol)
    while data:
        room = memoryview(buffered.get_buffer(len(data)))
        taken = min(len(data), len(room))
        room[:taken] = data[:taken]
        buffered.buffer_updated(taken)
        data = data[taken:]


class _Early(asyncio.Protocol):
    """Keeps what the client sends right after its handshake, until the connection has an owner."""

    def __init__(self) -> None:
        self.data = b""

    def data_received(self, data: bytes) -> None:
        self.data += data


class _Socket(asyncio.BufferedProtocol):
    """
    Between a socket and TLS: reads little at once, and tells the owner when the other side does not read.

    asyncio's TLS tells it only of bytes that wait above the socket, and passes all of them on as soon as a few were
    taken. Megabytes for clients that do not read would then be counted nowhere.
    """

    def __init__(self, tls: asyncio.BufferedProtocol, refuse: Callable[[RefusedHandshakeError], None]) -> None:
        self.secured: asyncio.Transport | None = None
        """The transport above TLS, if its owner wants to be told."""
        self._tls = tls
        self._full = False
        self._refuse: Callable[[RefusedHandshakeError], None] | None = refuse
        """None once it was called; what arrives afterwards is dropped."""
        self.eof_received = tls.eof_received  # type: ignore[method-assign]
        self.connection_lost = tls.connection_lost  # type: ignore[method-assign]

    def secure(self, secured: asyncio.Transport) -> None:
        """The handshake is complete, and the owner of this transport wants to be told."""
        self.secured = secured
        self.buffer_updated = self._tls.buffer_updated  # type: ignore[method-assign]  # without a call in between

    def buffer_updated(self, nbytes: int) -> None:
        if (refuse := self._refuse) is not None:
            try:
                self._tls.buffer_updated(nbytes)
            except RefusedHandshakeError as refusal:
                self._refuse = None
                refuse(refusal)

    def get_buffer(self, sizehint: int) -> memoryview:
        return memoryview(self._tls.get_buffer(sizehint))[:PIECE_BYTES_MAX]

    def pause_writing(self) -> None:
        self._full = True
        self._tls.pause_writing()
        if self.secured is not None:
            cast("asyncio.Protocol", self.secured.get_protocol()).pause_writing()

    def resume_writing(self) -> None:
        self._full = False
        self._tls.resume_writing()
        if self.secured is not None and not self._full:  # what waited above did not fill it again
            cast("asyncio.Protocol", self.secured.get_protocol()).resume_writing()


class _Decrypted(asyncio.BufferedProtocol):
    """
    Between TLS and a protocol that takes bytes: gives TLS a buffer to decrypt into.

    Without one, TLS allocates 256 KiB for each read, however small the request is.
    """

    def __init__(self, protocol: asyncio.Protocol, buffer: memoryview) -> None:
        self._protocol = protocol
        self._buffer = buffer

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - the size is ours to choose
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._protocol.data_received(self._buffer[:nbytes].tobytes())

    def eof_received(self) -> bool | None:
        return self._protocol.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._protocol.connection_lost(exc)

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()


def write(transport: asyncio.Transport, data: bytes) -> None:
    """Write to a TLS connection, in pieces."""
    view = memoryview(data)
    for at in range(0, len(view), PIECE_BYTES_MAX):
        transport.write(view[at : at + PIECE_BYTES_MAX])


def hand_over(transport: asyncio.Transport, protocol: asyncio.BaseProtocol) -> None:
    """Make a protocol the owner of a TLS connection whose handshake is complete."""
    early = cast("_Early", transport.get_protocol())
    transport.set_protocol(protocol)
    protocol.connection_made(transport)
    if early.data and not transport.is_closing():
        deliver(protocol, early.data)


if TYPE_CHECKING:
    Done = Callable[[asyncio.Transport, Secured], None]
