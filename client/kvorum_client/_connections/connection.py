"""
One connection to one node: calls go out at once, replies come back in the order of the calls.

A connection that failed to answer in time is *retired*: it takes no new calls, what is in flight may still finish, and
it closes when nobody waits on it any more, for everything behind a stuck reply is stuck as well.

A call's *patience* counts only while no bytes come: on a slow link it may take all the time that it has.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client._base.times import DEAD_LINK_S, SUSPECT_S
from kvorum_client._connections.own_name import own_name
from kvorum_client._connections.tokens import is_private, missing_in_pod, stamp_of
from kvorum_client._connections.wire import MessageScanner, Method
from kvorum_client.errors import (
    KvorumError,
    NotOfferedError,
    ProtocolViolationError,
    TooLargeError,
    UnavailableError,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client._connections.tokens import Token

REQUEST_BYTES_MAX: Final = 16 * 1024 * 1024
"""A node's default for the largest message, ``[limits] max_message_bytes``."""

LOOK_S: Final = SUSPECT_S
"""A connection counts as silent when calls wait on it and no bytes came for so long."""
LOOKS: Final = 5
"""How often the calls are looked at within that time."""

LARGE_BYTES: Final = 32 * 1024
UPLOAD_BYTES_PER_S: Final = 8 * 1024
"""A large request may leave as slowly as this. Its progress cannot be seen: kernels and tunnels buffer megabytes."""

SHOW_AGAIN_S: Final = 20.0

_AUTHENTICATE: Final = Method("authenticate")
_PING: Final = Method("ping")
_STATUS: Final = Method("getStatus")
_OWN: Final = 0
"""Sequence number of the calls that a connection makes for itself. Numbers need not rise, and no other has this one."""
_SEQUENCE_MAX: Final = 2**31 - 1
_TCP_OPTIONS: Final = {
    "TCP_NODELAY": 1,
    "TCP_KEEPIDLE": int(DEAD_LINK_S / 2),
    "TCP_KEEPALIVE": int(DEAD_LINK_S / 2),  # the same on macOS
    "TCP_KEEPINTVL": int(DEAD_LINK_S / 5),
    "TCP_KEEPCNT": 3,
    "TCP_USER_TIMEOUT": int(DEAD_LINK_S * 1000),
}
"""By name, because no system has all of them."""


class ConnectionLostError(KvorumError):
    """The connection broke after the call was handed to it: a write may have been done. Never leaves this package."""

    outcome_known = False


class TurnedAwayError(ConnectionError):
    """The node is at its limit of connections. Callers see it as the cause of an `UnavailableError`."""


@dataclass(slots=True)
class _Call:
    method: Method
    sequence: int
    reply: asyncio.Future[Any]
    sent: float
    size: int = 0
    patience_s: float = math.inf
    latest: float = math.inf
    movable: bool = False
    telling: bool = False


class Connection(asyncio.Protocol):
    """Pipelined calls over one transport. A connector creates it; the callbacks run on the loop."""

    greeted = False
    """Whether the node has said its status, and was accepted."""
    node_id: int | None = None
    """The node at the other end, if that is known."""
    gives_way = False
    """Whether the node may close it to make room."""
    dropped = False
    """Whether the other side has ended it while it was in use."""
    turned_away = ""
    """The node's words, if it has no room for this connection. It has then done none of the calls."""
    logins = 0
    """How often a token was shown."""
    was_known = False
    """Whether the node has taken a token since the latest refusal."""
    certificate_stamp: object = None
    """That of the certificate's file before the handshake."""

    def __init__(
        self,
        endpoint: str,
        on_lost: Callable[[Connection], None],
        on_room: Callable[[], None],
        on_silence: Callable[[], None],
        on_stall: Callable[[Connection, float], None],
        token: Token | None = None,
    ) -> None:
        self._endpoint = endpoint
        self._token = token
        self._shown = ""
        """The token that the node was given last."""
        self._show_again_at = 0.0
        """When to try a token once more that the node did not take: its user may be made later."""
        self._accepted_before = 0
        """The token's count of accepted logins at the latest refusal here."""
        self.stranger = ""
        """Why the node does not know who we are, although there is a token."""
        self._on_room = on_room
        self._on_lost = on_lost
        self._on_silence = on_silence
        self._on_stall = on_stall
        """Told when a call was sent that got no answer in time."""
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._calls: deque[_Call] = deque()
        self._alarm: asyncio.TimerHandle | None = None
        """Looks after the calls; one for all of them, for a timer per call would cost each of them."""
        self._alarm_at = math.inf
        self._looked_at = -math.inf
        self.heard_at = self._loop.time()
        """When bytes came last, or it was opened."""
        self.look_s = LOOK_S
        """Infinite where silence is what a call asks for."""
        self.is_silent = False
        """Whether calls wait and nothing has come for `look_s`."""
        self.applied_index = 0
        """What the node had applied when it was greeted."""
        self.starts = 0
        """Watches whose start the node is known to have applied; see `starts.Starts`."""
        self.in_flight = 0
        """Calls whose reply has not come yet, including those nobody waits for any more."""
        self._sequence = 0
        self._buffer = bytearray()
        self._scanner = MessageScanner()
        self.closed: asyncio.Future[None] = self._loop.create_future()
        """Done when the transport is gone."""
        self.failure: ProtocolViolationError | None = None
        """What the peer sent that is no reply."""
        self.lost_by: Exception | None = None
        """The error with which the transport has ended."""
        self.certificate: str | None = None
        """The file of the client's certificate, if it has shown one."""
        self.refusal: Callable[[Exception | None], str | None] | None = None
        """With TLS: given `lost_by` before the first reply, says whether the client's certificate was the cause."""
        self.retired = False
        """True once no new call may be given to it."""
        self.paused = False
        """True while the peer reads more slowly than we write."""
        self.lent = False
        """True while it is a `line.Line`."""

    # --- for the pool -------------------------------------------------------------------------------------------

    def greet(self) -> asyncio.Future[Any]:
        """Ask for the node's status, without showing the token: it may be anybody."""
        fields: dict[str, object] = {"backs_off": True, "hears_refusal": True, "gives_way": self.gives_way or None}
        greeting = self._call_own(_STATUS, fields)
        greeting.add_done_callback(self._end_if_turned_away)
        return greeting

    def tell_name(self) -> None:
        """Call it after `greet`, which must be the first call."""
        if self.extra_info("socket") is not None:  # else the node runs in this process
            self._call_own(_STATUS, own_name())

    def _end_if_turned_away(self, greeting: asyncio.Future[Any]) -> None:
        if not greeting.cancelled() and greeting.exception() is None and greeting.result().turned_away:
            self.turned_away = greeting.result().error
            self.abort()

    def _call_own(self, method: Method, fields: dict[str, object]) -> asyncio.Future[Any]:
        assert self._transport is not None
        reply: asyncio.Future[Any] = self._loop.create_future()
        reply.add_done_callback(look_at)
        self._calls.append(_Call(method, _OWN, reply, self._loop.time()))
        self._transport.write(method.encode(method.request(fields), _OWN))
        return reply

    @property
    def is_free(self) -> bool:
        """Whether the loop has it, and nothing is on its way in either direction."""
        return not (self._calls or self._buffer or self.retired or self.paused or self.lent)

    @property
    def is_idle(self) -> bool:
        """Whether it is free, and has logged in."""
        return self.is_free and self.is_known()

    @property
    def only_renews(self) -> bool:
        """Whether the loop has it, and a call would wait behind none of the program's calls but renewals."""
        names = (call.method.name for call in self._calls if call.sequence != _OWN)
        return not (self.retired or self.lent) and all(name == "renewLease" for name in names)

    @property
    def is_uploading(self) -> bool:
        """Whether the first request in line is so large that it may still be on its way."""
        return bool(self._calls) and self._calls[0].size > LARGE_BYTES

    def is_known(self) -> bool:
        """Whether the node has taken the present token, if there is one."""
        return self._token is None or (self._token.current() == self._shown and not self.stranger)

    def extra_info(self, name: str) -> Any:
        """What asyncio tells of the transport."""
        assert self._transport is not None
        return self._transport.get_extra_info(name)

    def next_sequence(self) -> int:
        """The number of one more call."""
        self._sequence = sequence = self._sequence % _SEQUENCE_MAX + 1
        return sequence

    def call(
        self,
        method: Method,
        sequence: int,
        message: bytes | None,
        bytes_max: int = REQUEST_BYTES_MAX,
        *,
        now: float,
        patience_s: float,
        latest: float = math.inf,
        movable: bool = False,
        telling: bool = True,
    ) -> asyncio.Future[Any]:
        """
        Send one call; the future gives the reply struct or a TimeoutError. Cancelling it only forgets the reply.

        Args:
            method: What to call.
            sequence: From `next_sequence`.
            message: Its bytes; None if a line has sent them.
            bytes_max: Largest message that a node takes.
            now: On the loop's clock.
            patience_s: How long to wait while nothing comes.
            latest: When to stop waiting in any case.
            movable: It can be made at another node, and may end earlier if this one is silent.
            telling: If it is not answered in time, the connection has stalled.

        Raises:
            TooLargeError: It needs more than ``bytes_max`` bytes, for which a node hangs up; nothing was sent.
        """
        assert self._transport is not None, "call before the connection stands"
        size = 0 if message is None else self._prepare(len(message), bytes_max, now)
        reply: asyncio.Future[Any] = self._loop.create_future()
        self._calls.append(_Call(method, sequence, reply, now, size, patience_s, latest, movable, telling))
        self.in_flight += 1
        if now + patience_s < self._alarm_at:
            self._wake_at(now + patience_s)
        if self.closed.done():  # while it was lent
            self.connection_lost(None)
        elif message is not None and not self._transport.is_closing():  # else asyncio prints a warning for each call
            self._transport.write(message)
        return reply

    def _prepare(self, size: int, bytes_max: int, now: float) -> int:
        """Send what must stand before a request of this size; gives the size."""
        if self._token is not None:
            if not self.logins:  # a node takes a second to refuse an old token, and a renewal may not wait so long
                self._token._doubt()  # noqa: SLF001 - of this package
            token = self._token.current()
            if token != self._shown or (self.stranger and now >= self._show_again_at):
                self._show(self._token, token)
        if size > bytes_max:
            text = f"the request needs {size:,} bytes, and nodes take at most {bytes_max:,}; split it"
            raise TooLargeError(text)
        if size > LARGE_BYTES and not self._calls:
            self._call_own(_PING, {})  # only the first in line gets time to upload: not on a connection that is dead
        return size

    def _wake_at(self, due: float) -> None:
        """Look at the calls when the next one is due, and until then `LOOKS` times in every `look_s`."""
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        self._alarm_at = due
        if due < math.inf:
            self._alarm_at = min(due, self._loop.time() + self.look_s / LOOKS)
            self._alarm = self._loop.call_at(self._alarm_at, self._look)

    def _look(self) -> None:
        """End the calls that have waited long enough, also those that nobody waits for; come back for the others."""
        if not self._calls:
            self._wake_at(math.inf)
            return
        now, first = self._loop.time(), self._calls[0]
        quiet_since = max(self.heard_at, first.sent)
        uploaded = quiet_since + (first.size / UPLOAD_BYTES_PER_S if first.size > LARGE_BYTES else 0.0)
        next_due, stalled, waiting = math.inf, None, False
        for call in self._calls:
            due = min(call.latest, max(call.sent, uploaded) + call.patience_s)
            if due > now:
                next_due = min(next_due, due)
                waiting |= call.sequence != _OWN and not call.reply.done()
                continue
            call.patience_s = call.latest = math.inf
            if call.telling:
                stalled = call.sent
            if not call.reply.done():
                call.reply.set_exception(TimeoutError())
        self._wake_at(next_due)
        self.is_silent = waiting and quiet_since < self._looked_at and now - quiet_since >= self.look_s
        self._looked_at = now
        if stalled is not None:
            self._on_stall(self, stalled)
        if self.is_silent:
            self._on_silence()

    def give_up(self) -> None:
        """Another node serves better: end what can be done there, as if it were overdue."""
        for call in self._calls:
            if call.movable:
                call.latest = -math.inf
        self._look()

    def _show(self, source: Token, token: str) -> None:
        """Say who we are, in front of the next call; the node takes one after the other."""
        self._shown = token
        self.logins += 1
        self.stranger = ""
        self._show_again_at = self._loop.time() + SHOW_AGAIN_S
        assert self._transport is not None
        if not is_private(self._transport):
            self.stranger = f"the token from {source.source} was not sent, because others could read it: use kvorums://"
            return
        self._call_own(_AUTHENTICATE, {"token": token}).add_done_callback(self._known)

    def explained(self, code: str, text: str) -> str:
        """The text of a refusal, and what keeps the node from knowing who asks."""
        if code != "UNAUTHENTICATED":
            return text
        if self.stranger:
            return self.stranger  # the node's advice is for a client without a token
        if self._shown and self._token is not None:
            return f"the token from {self._token.source} is not valid any more; {text}"
        why = missing_in_pod()
        if self.certificate is not None:
            why = f"the node knows no user by the client certificate in {self.certificate}"
        return f"{why}; {text}" if why else text

    def _known(self, reply: asyncio.Future[Any]) -> None:
        """The node has looked at the token."""
        if reply.cancelled() or reply.exception() is not None:
            return
        if reply.result().success:
            self.was_known = True
            assert self._token is not None
            self._token._accepted += 1  # noqa: SLF001 - of this package
        else:
            self.stranger = reply.result().error or "the node did not take the token"

    def refused(self, logins: int) -> bool:
        """A call that was sent after so many logins was refused. Gives whether there are newer credentials to show."""
        if self.certificate is not None and stamp_of(self.certificate) != self.certificate_stamp:
            self.retire()
            return True
        if self._token is None:
            return False
        self._token._doubt()  # noqa: SLF001 - of this package
        accepted = self._token._accepted  # noqa: SLF001 - of this package
        if self.stranger and accepted != self._accepted_before:  # the nodes may know the token by now
            self._shown = ""
        self.was_known, self._accepted_before = False, accepted
        return logins != self.logins or self._token.current() != self._shown

    def retire(self) -> None:
        """Take no new calls, and close as soon as nobody waits for a reply."""
        self.retired = True
        if all(call.reply.done() or call.sequence == _OWN for call in self._calls):
            self.abort()

    def abort(self) -> None:
        """Close now; calls in flight fail."""
        self.retired = True
        if self._transport is not None:
            if self.lent and not self.closed.done():  # its thread has a descriptor of its own, and may wait on it
                with contextlib.suppress(AttributeError, OSError):
                    self.extra_info("socket").shutdown(socket.SHUT_RDWR)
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
        self.heard_at = self._loop.time()
        self.is_silent = False
        buffer, calls = self._buffer, self._calls
        if not buffer and calls and (reply := calls[0].method.take(data, calls[0].sequence)) is not None:
            self._answer(reply)
            return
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
        call, reply = self._calls[0], None
        try:
            reply = call.method.decode(message, call.sequence)
        except Exception as problem:
            violation = _as_violation(problem, self._endpoint)
            if not call.reply.done():
                call.reply.set_exception(violation)
            if not isinstance(problem, NotOfferedError):  # an older release; the other calls go on
                raise violation from problem
        self._answer(reply)

    def _answer(self, reply: Any) -> None:
        call = self._calls.popleft()
        self.in_flight -= call.sequence != _OWN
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
        self.dropped |= not self.retired
        self.retired = True
        self.lost_by = self.lost_by or exc
        if not self.closed.done():
            self.closed.set_result(None)
        calls, self._calls = self._calls, deque()
        self.in_flight = 0
        self.is_silent = False
        self._wake_at(math.inf)
        if self.paused and calls and not self.turned_away and not calls[-1].reply.done():
            # The end of the latest request was still waiting here, and a node does nothing with a part of one.
            text = (
                f"the connection to {self._endpoint} was lost while it took {calls[-1].method.name}. If that happens "
                "with every large request, [limits] max_message_bytes of the node is smaller than the client's"
            )
            calls[-1].reply.set_exception(UnavailableError(text, endpoint=self._endpoint))
        for call in calls:
            if not call.reply.done():
                call.reply.set_exception(self.failure or self._loss_of(call, exc))
        self._on_lost(self)

    def _loss_of(self, call: _Call, cause: Exception | None) -> KvorumError:
        if self.turned_away:
            error = UnavailableError(f"cannot connect to {self._endpoint}: {self.turned_away}", endpoint=self._endpoint)
            error.__cause__ = TurnedAwayError(self.turned_away)
            return error
        text = f"the connection to {self._endpoint} was lost during {call.method.name}: {cause or 'closed'}"
        return ConnectionLostError(text, endpoint=self._endpoint)


def look_at(reply: asyncio.Future[Any]) -> None:
    """Keep the loop from reporting the failure of a call that nobody waits for."""
    if not reply.cancelled():
        reply.exception()


def _as_violation(problem: Exception, endpoint: str) -> ProtocolViolationError:
    """The error that names the node."""
    if not isinstance(problem, ProtocolViolationError):
        return ProtocolViolationError(f"{endpoint}: the reply cannot be read: {problem}", endpoint=endpoint)
    if problem.endpoint is not None:
        return problem
    return type(problem)(f"{endpoint}: {problem}", endpoint=endpoint)
