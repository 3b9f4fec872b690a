"""
The connections to one node: a bounded number, dialled when needed, the least loaded one first.

Calls that find no connection wait for one dial. Further connections are opened beside the calls, and take calls once
they have answered: a node that is full hangs up on new connections, and goes on serving those it has.

Every connection begins with the node's status. A node that the client has discovered gets nothing else before that has
shown it to be of the client's cluster. Neither does a node with TLS: it judges the client's certificate only after the
client's handshake has ended, and a write that was sent meanwhile would be in doubt.

A node that cannot be reached rests for a growing, jittered time; `rest_s` says how long, so that callers go elsewhere.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import math
import re
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from kvorum_client._base.retry import Backoff, Deadline
from kvorum_client._connections.connection import Connection
from kvorum_client._connections.dialling import FIRST_ADDRESS
from kvorum_client._connections.dialling import connect_tcp as connect_tcp  # noqa: PLC0414 - 0.5.0 had it here
from kvorum_client._connections.dials import REACHED_REDIAL_S, REDIAL_S, REDIALS_MAX, Dial, Lateness, LeftDials
from kvorum_client._connections.line import Lines
from kvorum_client._connections.watching import WatchConnection
from kvorum_client.errors import CertificateRefusedError, ClientClosedError, KvorumError, UnavailableError
from kvorum_client.results import node_status

if TYPE_CHECKING:
    import selectors
    from collections.abc import Callable
    from random import Random

    from kvorum_client._connections.tokens import Token
    from kvorum_client.results import NodeStatus

_GIVEN_REST: Final = Backoff(first_s=0.05, longest_s=2.0)
_DISCOVERED_REST: Final = Backoff(first_s=2.0, longest_s=60.0)
"""An endpoint learned from a hint may not be reachable from here at all; trying it often would cost every call."""
_GROWTH_REST: Final = Backoff(first_s=0.5, longest_s=30.0)
"""After a further connection was refused; meanwhile the open ones do."""

_GROWTH_PACE: Final = 20
"""After a TLS handshake, the pool does not grow for so many times as long: slow handshakes mean a busy node."""

_SLOW_HANDSHAKE_S: Final = 1.0
_RUSH_S: Final = 5.0
"""
A node that ends drops all its clients, and they all dial at once. So after a drop, the pool expects a slow handshake.

This *rush* lasts until a dial succeeds or is refused, and at most for this time.
"""

_SETTLE_S: Final = 0.05

LATENCY_CALLS: Final = 16
"""Reads over which the latency of a node is averaged."""

_BETWEEN_ENDPOINTS: Final = re.compile(r"[\s,;]")


class Connector(Protocol):
    """Opens a byte stream to ``host:port``; the default is the running loop's `create_connection`."""

    async def __call__(
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """Connect and return what `asyncio.loop.create_connection` returns."""
        ...


def split_endpoint(endpoint: str) -> tuple[str, int]:
    """
    Split ``host:port`` or ``[v6]:port`` into the host and the port.

    Raises:
        ValueError: The endpoint has neither form.
    """
    scheme, separator, _ = endpoint.partition("://")
    if separator:
        text = f"endpoint {endpoint!r}: write host:port, without {scheme.strip()}://"
        raise ValueError(text)
    if _BETWEEN_ENDPOINTS.search(endpoint.strip()):
        text = f"endpoint {endpoint!r} is more than one: separate endpoints by commas, in Python as items of a list"
        raise ValueError(text)
    host, separator, port = endpoint.strip().rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    if not separator or not host or not port.isdigit() or not 0 < int(port) < 65536:
        text = f"endpoint {endpoint!r} is not host:port"
        raise ValueError(text)
    return host, int(port)


class _RefusedError(ConnectionError):
    """The node has refused the client's certificate."""


class NodePool:
    """
    All connections of one client to one endpoint.

    ``greeted`` is given the status that each new connection begins with, and says why it must not be used, if so.
    ``on_silence`` is told while calls or dials get no answer, and ``on_failure`` when the node begins to rest.
    """

    node_id: int | None = None
    """The one node to which this address can lead; None if it may lead to several."""
    hides_token: bool | None = None
    """Whether the token could not be sent on the latest connection; None before the first."""
    replies = 0
    """Calls that were answered since the monitor took the count."""
    _handshake_s = 0.0
    _paced_until = 0.0
    _rush_until = -math.inf
    _given_up_at = -math.inf
    _opening = False
    """Whether the first connection for calls is being dialled."""
    _open_failure: KvorumError | None = None
    """The latest error of such a dial."""
    _first_address = 0
    """Which of the name's addresses has answered last."""

    def __init__(
        self,
        endpoint: str,
        *,
        connections_max: int,
        in_flight_max: int,
        connect_timeout_s: float,
        connector: Connector,
        random: Random,
        discovered: bool,
        greeted: Callable[[NodeStatus], str],
        on_silence: Callable[[], None],
        on_failure: Callable[[], None] = lambda: None,
        token: Token | None = None,
    ) -> None:
        self._token = token
        self.endpoint = endpoint
        self._host, self._port = split_endpoint(endpoint)
        self._connections_max = connections_max
        self._in_flight_max = in_flight_max
        self._connect_timeout_s = connect_timeout_s
        self._connector = connector
        self._random = random
        self._connections: list[Connection] = []
        self._private: list[Connection] = []
        """Those that take no ordinary calls: of watches, for renewals, or not greeted yet."""
        self._reserved: Connection | None = None
        """The one for renewals."""
        self._reserving: asyncio.Task[None] | None = None
        self._reserve_after = 0.0
        """Not zero while the node serves the connections that it has, but refuses one for renewals."""
        self._dialling = 0
        self._changed: asyncio.Event = asyncio.Event()
        self.lines = Lines(self._wake)
        """Connections that are lent to the threads of blocking callers; they count among the others."""
        self.discovered = discovered
        """Whether a node has named this endpoint; else the client was given it."""
        self._backoff = _DISCOVERED_REST if discovered else _GIVEN_REST
        self._failures = 0
        self.rest_until = 0.0
        """Until when it makes no sense to dial, on the loop's clock."""
        self.unreachable = False
        """Whether the latest connection could not be opened."""
        self.refusal: str | None = None
        """The error of the latest connection, if the node has refused the client's certificate."""
        self.heard_at = -math.inf
        """When it answered last, on the loop's clock."""
        self.latency_s = 0.0
        """How long it takes to answer, averaged over the latest calls; 0 before the first, so that it is tried."""
        self._redials: list[Dial] = []
        self._lateness = Lateness()
        self._left = LeftDials()
        self._on_failure = on_failure
        self._closed = False
        self._forgotten = False
        self._greeted = greeted
        self._on_silence = on_silence
        self._growth: asyncio.Task[None] | None = None
        self._growth_failures = 0
        self._grow_after = 0.0

    @property
    def rest_s(self) -> float:
        """Seconds until it makes sense to dial again; zero or less if it does now."""
        return self.rest_until - asyncio.get_running_loop().time()

    @property
    def handshake_s(self) -> float:
        """How long a dial with TLS may take, judging by the latest one; zero if that is long ago."""
        if self.in_rush:
            return _SLOW_HANDSHAKE_S
        return self._handshake_s if asyncio.get_running_loop().time() < self._paced_until else 0.0

    @property
    def in_rush(self) -> bool:
        """See `_RUSH_S`."""
        return asyncio.get_running_loop().time() < self._rush_until

    @property
    def has_reached(self) -> bool:
        """Whether a connection for calls stands, or a dial has reached a node and has only outlasted its caller."""
        return bool(self.connections or self._left)

    @property
    def has_failed(self) -> bool:
        """Whether it has not answered since its last failure."""
        return self._failures > 0

    @property
    def connections(self) -> int:
        """Open connections that take calls."""
        return sum(not connection.retired for connection in self._connections)

    def note_failure(self) -> None:
        """Let the node rest, because it could not be reached or did not answer; many calls fail as one."""
        if self.rest_s > 0:
            return
        self._failures += 1
        pause = self._backoff.pause(self._failures, self._random)
        self.rest_until = asyncio.get_running_loop().time() + pause
        self._on_failure()

    def note_success(self, asked_at: float, now: float, *, read: bool) -> None:
        """A reply came to a call of that time: the node is well. A write tells of the others' latency, not of its."""
        self._failures = 0
        self.rest_until = 0.0
        self.heard_at = now
        self.replies += 1
        if read:
            self.latency_s += (now - asked_at - self.latency_s) / LATENCY_CALLS

    async def acquire(self, deadline: Deadline, *, idle: bool = False) -> Connection:
        """
        Give a connection that can take one more call; the caller must use it without awaiting in between.

        Replies come in the order of the calls. With ``idle`` a connection without calls is opened if there may be one
        more, so that the answer does not wait for theirs.

        Raises:
            UnavailableError: The node cannot be reached, or all connections stayed full until the deadline.
            ClientClosedError: The pool was closed.
        """
        while True:
            best = self._least_loaded()
            if best is not None and not best.in_flight:
                return best
            if (best is None or idle) and self.lines.recall():
                continue
            if best is None:
                await self._await_room(deadline)
                continue
            self._grow(urgent=idle)
            if not idle or self._growth is None:
                return best
            idle = False
            await asyncio.wait((self._growth,), timeout=deadline.remaining / 2)

    def _least_loaded(self) -> Connection | None:
        """The best connection with room; raises if the pool takes no more calls."""
        if self._closed:
            text = "the client is closed"
            raise ClientClosedError(text)
        if self._forgotten:
            text = f"{self.endpoint} is no member of the cluster any more"
            raise UnavailableError(text, endpoint=self.endpoint)
        best, least = None, self._in_flight_max
        for connection in self._connections:
            if connection.in_flight < least and not (connection.retired or connection.paused or connection.lent):
                best, least = connection, connection.in_flight
        return best

    async def _await_room(self, deadline: Deadline) -> None:
        if self.connections:
            self._grow()
            await self._wait_for_change(deadline)
        else:
            await self.open(deadline)

    def _lacks_connection(self) -> bool:
        return not self.connections and not self._closed

    async def open(self, deadline: Deadline) -> bool:
        """Dial the first connection for calls, or wait for that dial; whether the node has answered its greeting."""
        earlier = self._open_failure
        while self._opening and self._lacks_connection():
            await self._wait_for_change(deadline)
            if self._open_failure is not earlier and self._open_failure is not None:
                raise copy.copy(self._open_failure)
        if self._lacks_connection():
            self._opening = True
            try:
                self._share(await self._dial(deadline))
            except KvorumError as problem:
                self._open_failure = copy.copy(problem)  # a traceback would keep the caller alive
                raise
            finally:
                self._opening = False
        return any(each.greeted and not each.retired for each in self._connections)

    async def settle(self) -> None:
        """Wait briefly if a single call is under way: a question beside that call would need a second connection."""
        if [(each.in_flight, each.is_silent) for each in self._connections] == [(1, False)]:
            with contextlib.suppress(UnavailableError):
                await self._wait_for_change(Deadline(_SETTLE_S))

    def lend(self, selector: selectors.BaseSelector) -> None:
        """Make a line of one idle connection, unless the loop needs them."""
        idle = next((connection for connection in self._connections if connection.is_idle), None)
        if idle is not None and not self.lines.wanted:
            self.lines.lend(idle, selector)

    async def acquire_reserved(self, deadline: Deadline) -> Connection:
        """
        Like `acquire`, within the time of one attempt: give a connection on which a renewal waits behind no other call.

        An idle connection will do. If there is none, or the program has many, a connection is opened that carries
        nothing but renewals. Only at a node that refuses it do renewals queue among the other calls.
        """
        attempt = Deadline(min(deadline.remaining, deadline.attempt_s))
        if self._open_reserved() is None:
            if self.in_rush:
                await self.open(attempt)
            if self._idle() is None or self.connections > 2:
                self._begin_to_reserve(attempt.begun)
            while (idle := self._idle()) is None and self._reserving is not None and not self._reserve_after:
                await self._wait_for_change(attempt)
            if idle is not None:
                return idle
        return self._open_reserved() or await self.acquire(attempt)

    def _open_reserved(self) -> Connection | None:
        return None if self._reserved is None or self._reserved.retired else self._reserved

    def _idle(self) -> Connection | None:
        self.lines.recall()
        return next((each for each in self._connections if not (each.in_flight or each.retired or each.lent)), None)

    def _begin_to_reserve(self, now: float) -> None:
        if self._reserving is None and now >= self._reserve_after and not self._closed:
            self._reserving = asyncio.create_task(self._reserve(), name=f"kvorum client renews at {self.endpoint}")

    async def _reserve(self) -> None:
        try:
            self._reserved = await self._connect(Deadline(math.inf), answered=True)
            self._reserve_after = 0.0
        except (OSError, UnicodeError, KvorumError):
            self._reserve_after = asyncio.get_running_loop().time() + _GROWTH_REST.first_s if self.connections else 0.0
        finally:
            self._reserving = None
            self._wake()

    async def connect(self, deadline: Deadline) -> WatchConnection:
        """
        Open a connection for watches.

        Raises:
            UnavailableError: The node cannot be reached.
            ClientClosedError: The pool was closed.
        """
        connection = await self._dial(deadline, WatchConnection)
        if self.connections:
            self._rush_until = -math.inf
        return cast("WatchConnection", connection)

    async def _dial(self, deadline: Deadline, kind: type[Connection] = Connection) -> Connection:
        """
        Open a connection where there is none; a failure is the node's.

        A request may follow the greeting at once. But where a silent node may be one of several, only the first dial
        takes that risk. Watches wait for the greeting, which says whether they can share the connection.
        """
        wary = kind is WatchConnection or (self.node_id is None and (self.has_failed or self._dialling > 0))
        self._dialling += 1
        try:
            connection = await self._connect(deadline, kind, answered=self.discovered or wary)
        except (OSError, UnicodeError) as problem:  # TimeoutError is one of them; no name can be like this one
            self.unreachable = True
            self.note_failure()
            reason = str(problem) or "no answer in time"
            text = f"cannot connect to {self.endpoint}: {reason}"
            is_refused = isinstance(problem, _RefusedError)
            if not isinstance(problem, TimeoutError):  # a call's last attempt may have had next to no time
                self.refusal, self._rush_until = text if is_refused else None, -math.inf
            error = CertificateRefusedError if is_refused else UnavailableError
            raise error(text, endpoint=self.endpoint) from problem
        finally:
            self._dialling -= 1
            self._wake()
        self.unreachable, self.refusal = False, None
        return connection

    async def _connect(self, deadline: Deadline, kind: type[Connection] = Connection, *, answered: bool) -> Connection:
        """Open a private connection with the first dial that succeeds. Only the first dial's error counts."""
        begun, first, kept = deadline.loop.time(), self._first_address, None
        dials = self._left.take(kind)
        try:
            while kept is None:
                if not dials or self._may_redial(dials, deadline.loop.time() - begun):
                    work = partial(self._open, first_address=first + len(dials), answered=answered)
                    dials.append(Dial(kind, work, f"kvorum client dials {self.endpoint}"))
                    self._redials = [each for each in (*self._redials, *dials[1:][-1:]) if not each.task.done()]
                kept = await self._await_dials(dials, begun, deadline)
            self._check(kept.task.result())
            self._first_address = first + dials.index(kept)
            return kept.task.result()
        finally:
            self._end_dials(dials, kept)

    def _end_dials(self, dials: list[Dial], kept: Dial | None) -> None:
        """Discard the other dials. If none was kept, leave the most promising one to the next caller."""
        if kept is None and not self._closed and (alive := [dial for dial in dials if dial.is_alive]):
            kept = max(alive, key=lambda dial: dial.has_reached(only_node=False))
            self._left.keep(kept)
        for other in dials:
            if other is not kept:
                other.discard()

    def _may_redial(self, dials: list[Dial], waited_s: float) -> bool:
        """Whether another dial may get further than these. It cannot if the address has led to its only node before."""
        only_node = self.node_id is not None
        if only_node and self.heard_at > -math.inf:
            return False
        gap_s = REACHED_REDIAL_S if any(dial.has_reached(only_node=only_node) for dial in dials) else REDIAL_S
        gap_s = max(gap_s, min(4 * self.handshake_s, REACHED_REDIAL_S)) + self._lateness.delay_s
        return waited_s >= len(dials) * gap_s and sum(not each.task.done() for each in self._redials) < REDIALS_MAX

    async def _await_dials(self, dials: list[Dial], begun: float, deadline: Deadline) -> Dial | None:
        """Wait a while, and give a dial that has succeeded, or the first dial if that has ended."""
        left_s = min(deadline.at, max(begun, dials[0].opened_at) + self._connect_timeout_s) - deadline.loop.time()
        under_way = [dials[0].task, *(dial.task for dial in dials if not dial.task.done())]
        wait_s = max(0, min(REDIAL_S, left_s))
        due = deadline.loop.time() + wait_s
        await asyncio.wait(under_way, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        delay_s = self._lateness.note(due)
        ended = next((dial for dial in dials if dial.has_succeeded), dials[0])
        if ended.task.done():
            return ended
        if self._given_up_at > begun or left_s < 0.001:
            raise TimeoutError
        if self._is_trusted() and due > begun + delay_s + 2 * self.handshake_s:
            self._on_silence()
        return None

    def _is_trusted(self) -> bool:
        """Whether an answer is expected here, so that silence is news."""
        return not self.has_failed and (self.heard_at > -math.inf or not self.discovered)

    async def _open(self, dial: Dial, *, first_address: int, answered: bool) -> Connection:
        """Dial once and greet the node; if ``answered``, wait until its status is accepted."""
        FIRST_ADDRESS.set(first_address)
        begun = asyncio.get_running_loop().time()
        _, protocol = await self._connector(partial(self._new_connection, dial), self._host, self._port)
        dial.opened_at = asyncio.get_running_loop().time()
        connection = cast("Connection", protocol)
        if connection.refusal is not None:
            self._handshake_s = min(dial.opened_at - begun, _SLOW_HANDSHAKE_S)
            self._paced_until = dial.opened_at + _GROWTH_PACE * self._handshake_s
        try:
            self._check(connection)
            self._private.append(connection)
            connection.node_id, self.hides_token = self.node_id, connection.hides_token
            greeting = connection.greet()
            if answered or connection.refusal is not None:
                await asyncio.wait((greeting,))
                self._check(connection)
                if objection := self._hear(connection, greeting):
                    raise ConnectionError(objection)
            else:
                # It runs before any later reply is looked at, so no hint is followed before it.
                greeting.add_done_callback(lambda _: self._hear(connection, greeting))
        except BaseException:
            connection.abort()
            raise
        return connection

    def _check(self, connection: Connection) -> None:
        """Raise unless a new connection can be used."""
        if self._closed:
            text = "the client is closed"
            raise ClientClosedError(text)
        if connection.failure is not None and not self.discovered:
            self.note_failure()
            raise connection.failure
        if connection.retired:
            if connection.failure is None and connection.refusal and (why := connection.refusal(connection.lost_by)):
                raise _RefusedError(why)
            raise ConnectionResetError(str(connection.failure or "it hung up at once"))

    def _hear(self, connection: Connection, greeting: asyncio.Future[Any]) -> str:
        """Take in the answer to a greeting; gives why the connection must not be used, if so."""
        if greeting.exception() is not None or not greeting.result().success:
            return "it does not say which cluster it belongs to" if self.discovered else ""
        status = node_status(self.endpoint, greeting.result())
        connection.applied_index, connection.node_id = status.applied_index, status.node_id
        connection.shares_watches = bool(greeting.result().shares_watches)
        objection = self._greeted(status)
        if not objection:
            self.heard_at, connection.greeted = connection.heard_at, True
            self._failures, self.rest_until = 0, 0.0
        return objection

    def _share(self, connection: Connection) -> Connection:
        """Let a connection take ordinary calls."""
        self._private.remove(connection)
        self._connections.append(connection)
        self._rush_until = -math.inf
        return connection

    def pace_growth(self, until: float) -> None:
        """Let the open connections do until this time."""
        self._paced_until = max(self._paced_until, until)

    def _grow(self, *, urgent: bool = False) -> None:
        """Open one more connection beside the calls, if there may be one and that has not failed lately."""
        if self._growth is not None or (count := self.connections) + self._dialling >= self._connections_max:
            return
        paced_until = 0.0 if urgent and count == 1 else self._paced_until
        if asyncio.get_running_loop().time() >= max(self._grow_after, paced_until):
            self._growth = asyncio.create_task(self._open_another(), name=f"kvorum client connects to {self.endpoint}")

    async def _open_another(self) -> None:
        try:
            self._share(await self._connect(Deadline(math.inf), answered=True))
            self._growth_failures = 0
        except (OSError, KvorumError):
            self._growth_failures += 1
            pause_s = _GROWTH_REST.pause(self._growth_failures, self._random)
            self._grow_after = asyncio.get_running_loop().time() + pause_s
        finally:
            self._growth = None
            self._wake()

    def _new_connection(self, dial: Dial) -> Connection:
        dial.connection = dial.kind(self.endpoint, self._lost, self._wake, self._on_silence, self._stalled, self._token)
        return dial.connection

    async def _wait_for_change(self, deadline: Deadline) -> None:
        self._changed.clear()
        self.lines.wanted += 1
        try:
            if not self.lines.idle:  # else one came back before its thread could know that it is wanted
                async with asyncio.timeout(max(0.0, deadline.remaining)):
                    await self._changed.wait()
        except TimeoutError:
            text = f"all connections to {self.endpoint} are full"
            if not self.connections:  # it has waited for the dials of other calls
                text = f"cannot connect to {self.endpoint}: no answer in time"
            raise UnavailableError(text, endpoint=self.endpoint) from None
        finally:
            self.lines.wanted -= 1

    def _wake(self) -> None:
        self._changed.set()

    def _lost(self, connection: Connection) -> None:
        if connection.dropped and connection.greeted and connection.refusal is not None and self.node_id is None:
            self._rush_until = asyncio.get_running_loop().time() + _RUSH_S
        if connection in self._private:
            self._private.remove(connection)
        if connection in self._connections:
            self._connections.remove(connection)
            if not self._closed and not self.connections:
                self.note_failure()
        self._wake()

    def _stalled(self, stalled: Connection, sent: float) -> None:
        """
        A call got no answer in time: retire its connection, and every other that was not heard since it was sent.

        A NAT or a load balancer forgets idle connections together, and each would cost a call its time.
        """
        stalled.retire()
        for connection in self.asked:
            if connection.heard_at <= sent:
                connection.retire()
        if not self.connections:  # else the node is only slow
            self.note_failure()
        self._wake()

    @property
    def asked(self) -> list[Connection]:
        """The connections whose calls should be answered at once."""
        return [*self._connections] if self._reserved is None else [*self._connections, self._reserved]

    @property
    def all_connections(self) -> list[Connection]:
        """Every open connection."""
        return [*self._connections, *self._private]

    @property
    def watches(self) -> list[WatchConnection]:
        """The connections on which watches wait, or which are kept for the next watch."""
        opened = (each for each in self._private if isinstance(each, WatchConnection))
        return [each for each in opened if each.is_watched or each.is_kept]

    def give_up(self, connection: Connection, *, astray: bool) -> None:
        """Have a connection's calls go elsewhere. It is ``astray`` if other connections lead to another node."""
        if astray:
            connection.retire()
        if connection.in_flight:
            connection.give_up()

    def give_up_dials(self) -> None:
        """End the dials under way, once until the node is heard again: a slow node must be able to come back."""
        if self._given_up_at <= self.heard_at:
            self._given_up_at = asyncio.get_running_loop().time()

    def forget(self) -> bool:
        """Take no more calls; False if there are connections, or may be in a moment."""
        self._forgotten = not (self.all_connections or self._left or self._dialling or self._growth or self._reserving)
        return self._forgotten

    def hang_up(self) -> list[asyncio.Future[None]]:
        """End every connection; gives what is done when the sockets are gone."""
        while self.lines.recall():
            pass
        connections = self.all_connections
        for connection in connections:
            connection.abort()
        return [connection.closed for connection in connections]

    def abort(self) -> list[asyncio.Future[None]]:
        """Like `hang_up`, for good."""
        self._closed = True
        self._wake()
        tasks = [task for task in (self._growth, self._reserving) if task and task.cancel()]
        return [*self.hang_up(), *self._left.abort(), *tasks]
