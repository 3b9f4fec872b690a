"""
One connection to one node: calls go out at once, replies come back in the order of the calls.

A connection that failed to answer in time is *retired*: it takes no new calls, what is in flight may still finish, and
it closes when nobody waits on it any more, for everything behind a stuck reply is stuck as well.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
from collections import deque
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client.errors import (
    KvorumError,
    NotOfferedError,
    ProtocolViolationError,
    TooLargeError,
    UnavailableError,
)
from kvorum_client.tokens import is_private, missing_in_pod
from kvorum_client.wire import MessageScanner, Method

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client.tokens import Token

REQUEST_BYTES_MAX: Final = 16 * 1024 * 1024
"""A node's default for the largest message, ``[limits] max_message_bytes``."""

LOOK_S: Final = 0.5
"""A connection counts as silent when calls wait on it and none was answered for so long, or up to twice that."""

SHOW_AGAIN_S: Final = 20.0

_AUTHENTICATE: Final = Method("authenticate", "Authenticate")
_SEQUENCE_MAX: Final = 2**31 - 1
_TCP_OPTIONS: Final = {
    "TCP_NODELAY": 1,
    "TCP_KEEPIDLE": 5,
    "TCP_KEEPALIVE": 5,  # the same on macOS
    "TCP_KEEPINTVL": 2,
    "TCP_KEEPCNT": 3,
    "TCP_USER_TIMEOUT": 10_000,
}
"""By name, because no system has all of them."""


class ConnectionLostError(KvorumError):
    """The connection broke after the call was handed to it: a write may have been done. Never leaves this package."""

    outcome_known = False


class _Call:
    __slots__ = ("due", "method", "movable", "reply", "sequence")

    def __init__(
        self,
        method: Method,
        sequence: int,
        reply: asyncio.Future[Any],
        due: float = math.inf,
        movable: bool = False,  # noqa: FBT001, FBT002 - one is made for each call
    ) -> None:
        self.method = method
        self.sequence = sequence
        self.reply = reply
        self.due = due
        self.movable = movable


class Connection(asyncio.Protocol):
    """Pipelined calls over one transport. A connector creates it; the callbacks run on the loop."""

    def __init__(
        self,
        endpoint: str,
        on_lost: Callable[[Connection], None],
        on_room: Callable[[], None],
        on_silence: Callable[[], None],
        token: Token | None = None,
    ) -> None:
        self._endpoint = endpoint
        self._token = token
        self._shown = ""
        """The token that the node was given last."""
        self._show_again_at = 0.0
        """When to try a token once more that the node did not take: its user may be made later."""
        self.stranger = ""
        """Why the node does not know who we are, although there is a token."""
        self._on_room = on_room
        self._on_lost = on_lost
        self._on_silence = on_silence
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._calls: deque[_Call] = deque()
        self._alarm: asyncio.TimerHandle | None = None
        """Looks after the calls; one for all of them, for a timer per call would cost each of them."""
        self._alarm_at = math.inf
        self._oldest: _Call | None = None
        """The first in line when the alarm went off last."""
        self._oldest_since = 0.0
        self._received = 0
        """Bytes of its reply that had come by then."""
        self._silent = False
        self.in_flight = 0
        """Calls whose reply has not come yet, including those nobody waits for any more."""
        self._sequence = 0
        self._buffer = bytearray()
        self._scanner = MessageScanner()
        self.closed: asyncio.Future[None] = self._loop.create_future()
        """Done when the transport is gone."""
        self.failure: ProtocolViolationError | None = None
        """What the peer sent that is no reply."""
        self.retired = False
        """True once no new call may be given to it."""
        self.paused = False
        """True while the peer reads more slowly than we write."""

    # --- for the pool -------------------------------------------------------------------------------------------

    def call(
        self,
        method: Method,
        request: object,
        bytes_max: int = REQUEST_BYTES_MAX,
        *,
        due: float = math.inf,
        movable: bool = False,
    ) -> asyncio.Future[Any]:
        """
        Send one call now; the future gives the reply struct, or a TimeoutError when it is ``due`` on the loop's clock.

        A ``movable`` one can be made at another node, and may end earlier if this one is silent.

        Cancelling the future forgets the reply and leaves the connection in order.

        Raises:
            TooLargeError: It needs more than ``bytes_max`` bytes, for which a node hangs up; nothing was sent.
            Exception: Whatever is wrong with the request's fields; nothing was sent then.
        """
        assert self._transport is not None, "call before the connection stands"
        assert not self.retired, "call on a retired connection"
        self._sequence = sequence = self._sequence % _SEQUENCE_MAX + 1
        message = method.encode(request, sequence)
        if self._token is not None:
            token = self._token.current()
            if token != self._shown or (self.stranger and self._loop.time() >= self._show_again_at):
                self._show(self._token, token)
        if len(message) > bytes_max:
            text = f"the request needs {len(message):,} bytes, and nodes take at most {bytes_max:,}; split it"
            raise TooLargeError(text)
        reply: asyncio.Future[Any] = self._loop.create_future()
        self._calls.append(_Call(method, sequence, reply, due, movable))
        self.in_flight += 1
        if due < self._alarm_at:
            self._wake_at(due)
        self._transport.write(message)
        return reply

    def _wake_at(self, due: float) -> None:
        """Look at the calls when the next one is due, and until then every `LOOK_S`."""
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        self._alarm_at = due
        if due < math.inf:
            self._alarm_at = min(due, self._loop.time() + LOOK_S)
            self._alarm = self._loop.call_at(self._alarm_at, self._look)

    def _look(self) -> None:
        """Tell whoever has waited long enough, and the client if nobody is answered; come back for the others."""
        now = self._loop.time()
        waiting = [call for call in self._calls if not call.reply.done()]
        for call in waiting:
            if call.due <= now:
                call.reply.set_exception(TimeoutError())
        oldest = self._calls[0] if waiting else None
        if oldest is not self._oldest or len(self._buffer) != self._received:
            self._oldest, self._oldest_since, self._received = oldest, now, len(self._buffer)
        self._silent = oldest is not None and now - self._oldest_since >= LOOK_S
        self._wake_at(min((call.due for call in waiting if call.due > now), default=math.inf))
        if self._silent:
            self._on_silence()

    @property
    def is_silent(self) -> bool:
        """Whether calls wait and none was answered for a while."""
        return self._silent and bool(self._calls) and self._calls[0] is self._oldest

    def give_up(self) -> None:
        """The node hangs, and another one leads: end what can be done there, as if it were overdue."""
        for call in self._calls:
            if call.movable and not call.reply.done():
                call.reply.set_exception(TimeoutError())

    def _show(self, source: Token, token: str) -> None:
        """Say who we are, in front of the next call; the node takes one after the other."""
        self._shown = token
        self.stranger = ""
        self._show_again_at = self._loop.time() + SHOW_AGAIN_S
        assert self._transport is not None
        if not is_private(self._transport):
            self.stranger = f"the token from {source.source} was not sent, because others could read it: use kvorums://"
            return
        # Numbers need not rise, and no call has this one.
        message = _AUTHENTICATE.encode(_AUTHENTICATE.request({"token": token}), 0)
        reply: asyncio.Future[Any] = self._loop.create_future()
        reply.add_done_callback(self._known)
        self._calls.append(_Call(_AUTHENTICATE, 0, reply))
        self.in_flight += 1
        self._transport.write(message)

    def explained(self, code: str, text: str) -> str:
        """The text of a refusal, and what keeps the node from knowing who asks."""
        if code != "UNAUTHENTICATED":
            return text
        why = self.stranger or ("" if self._shown else missing_in_pod())
        return f"{why}; {text}" if why else text

    def _known(self, reply: asyncio.Future[Any]) -> None:
        """The node has looked at the token."""
        if not reply.cancelled() and reply.exception() is None and not reply.result().success:
            self.stranger = reply.result().error or "the node did not take the token"

    def retire(self) -> None:
        """Take no new calls, and close as soon as nobody waits for a reply."""
        self.retired = True
        if all(call.reply.done() or call.method is _AUTHENTICATE for call in self._calls):
            self.abort()

    def abort(self) -> None:
        """Close now; calls in flight fail."""
        self.retired = True
        if self._transport is not None:
            self._transport.abort()

    # --- for asyncio --------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set the socket up: no delay for small calls, and dead peers found within seconds."""
        # Not checked by isinstance: other loops' transports only look like asyncio's.
        self._transport = cast("asyncio.Transport", transport)
        raw = transport.get_extra_info("socket")
        if raw is not None and raw.family in {socket.AF_INET, socket.AF_INET6}:
            with contextlib.suppress(OSError):
                raw.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for name, value in _TCP_OPTIONS.items():
                with contextlib.suppress(AttributeError, OSError):
                    raw.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)

    def data_received(self, data: bytes) -> None:
        """Cut the stream into replies and hand each to its call."""
        buffer = self._buffer
        buffer += data
        start = 0
        try:
            while start < len(buffer):
                end = self._scanner.find_end(buffer, start)
                if not end:
                    break
                self._deliver(bytes(buffer[start:end]))
                start = end
        except ProtocolViolationError as problem:
            self.failure = _as_violation(problem, self._endpoint)
            self.abort()
            buffer.clear()
            return
        if start == len(buffer):
            buffer.clear()
        elif start:
            del buffer[:start]

    def _deliver(self, message: bytes) -> None:
        if not self._calls:
            text = "a reply came that nobody asked for"
            raise ProtocolViolationError(text)
        call = self._calls.popleft()
        self.in_flight -= 1
        try:
            reply = call.method.decode(message, call.sequence)
        except Exception as problem:
            if call.method is _AUTHENTICATE and isinstance(problem, NotOfferedError):
                call.reply.set_exception(problem)
                return  # of a release that asks nobody who they are
            violation = _as_violation(problem, self._endpoint)
            if not call.reply.done():
                call.reply.set_exception(violation)
            raise violation from problem
        if not call.reply.done():
            call.reply.set_result(reply)
        self._on_room()
        if self.retired:
            self.retire()

    def pause_writing(self) -> None:
        """Hold back new calls until the transport has sent what it holds."""
        self.paused = True

    def resume_writing(self) -> None:
        """Let new calls through again."""
        self.paused = False
        self._on_room()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail what is in flight; what was sent to its end may have been done."""
        self.retired = True
        if not self.closed.done():
            self.closed.set_result(None)
        calls, self._calls = self._calls, deque()
        self.in_flight = 0
        self._wake_at(math.inf)
        if self.paused and calls and not calls[-1].reply.done():
            # The end of the latest request was still waiting here, and a node does nothing with a part of one.
            text = (
                f"the connection to {self._endpoint} was lost while it took {calls[-1].method.name}. If that happens "
                "with every large request, [limits] max_message_bytes of the node is smaller than the client's"
            )
            calls[-1].reply.set_exception(UnavailableError(text, endpoint=self._endpoint))
        for call in calls:
            if not call.reply.done():
                text = f"the connection to {self._endpoint} was lost during {call.method.name}: {exc or 'closed'}"
                call.reply.set_exception(self.failure or ConnectionLostError(text, endpoint=self._endpoint))
        self._on_lost(self)


def _as_violation(problem: Exception, endpoint: str) -> ProtocolViolationError:
    """The error that names the node."""
    if not isinstance(problem, ProtocolViolationError):
        return ProtocolViolationError(f"{endpoint}: the reply cannot be read: {problem}", endpoint=endpoint)
    if problem.endpoint is not None:
        return problem
    return type(problem)(f"{endpoint}: {problem}", endpoint=endpoint)
