"""
The connections to one address: a bounded number, dialled when needed, the least loaded one first.

Calls that find no connection wait for one dial. Further connections are opened beside the calls, and take calls once
they have answered: a node that is full hangs up on new connections, and goes on serving those it has.

A pool judges no node. It tells the core's `Address` what happens to its connections, and obeys.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import math
from typing import TYPE_CHECKING, Protocol, cast

from kvorum_client._base.hiding import hide_secrets
from kvorum_client._base.retry import Deadline
from kvorum_client._base.times import SUSPECT_S, USUAL_REPLY_S
from kvorum_client._connections.connection import Connection
from kvorum_client._connections.dialling import Dialler
from kvorum_client._connections.line import Lines
from kvorum_client._connections.watching import WatchConnection
from kvorum_client.errors import ClientClosedError, KvorumError, UnavailableError
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    import selectors
    from collections.abc import Callable

    from kvorum_client._connections.dialling import Monitor
    from kvorum_client._connections.tokens import Token
    from kvorum_client._nodes.address import Address


class Connector(Protocol):
    """Opens a byte stream to ``host:port``; the default is the running loop's `create_connection`."""

    async def __call__(
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """Connect and return what `asyncio.loop.create_connection` returns."""
        ...


class NodePool:
    """All connections of one client to one endpoint."""

    _ended: KvorumError | None = None
    """Why it takes no more calls."""
    _opening = False
    """Whether the first connection for calls is being dialled."""
    _open_failure: KvorumError | None = None
    """The latest error of such a dial."""
    _growth: asyncio.Task[None] | None = None
    _reserving: asyncio.Task[None] | None = None
    _reserved: Connection | None = None
    """The connection for renewals."""
    _reserve_after = 0.0
    """Not zero while the node serves the connections that it has, but refuses one for renewals."""

    def __init__(
        self,
        address: Address,
        monitor: Monitor,
        *,
        connections_max: int,
        in_flight_max: int,
        connect_timeout_s: float,
        connector: Connector,
        token: Token | None = None,
    ) -> None:
        try:
            host, port = split_endpoint(endpoint := address.endpoint)
        except ValueError as problem:
            text = f"endpoint {hide_secrets(endpoint)!r}: {problem}"
            raise ValueError(text) from None
        self.endpoint, self.address, self._on_failure = endpoint, address, monitor.on_failure
        self._connections_max, self._in_flight_max = connections_max, in_flight_max
        self._connections: list[Connection] = []
        self._private: list[Connection] = []
        """Those that take no ordinary calls: of watches, for renewals, or not greeted yet."""
        self._changed = asyncio.Event()
        self.lines = Lines(self._changed.set)
        """Connections that are lent to the threads of blocking callers; they count among the others."""
        self._dialler = Dialler(
            address,
            monitor,
            timeout_s=connect_timeout_s,
            stream=lambda factory: connector(factory, host, port),
            new=lambda kind: kind(endpoint, self._lost, self._changed.set, monitor.on_silence, self._stalled, token),
            on_open=self._private.append,
        )

    @property
    def rest_s(self) -> float:
        """Seconds until it makes sense to dial again; zero or less if it does now."""
        return self.address.rest_until - asyncio.get_running_loop().time()

    @property
    def has_reached(self) -> bool:
        """Whether a connection for calls stands, or its dial is past the TLS handshake or has outlasted its caller."""
        ungreeted = (each for each in self._private if type(each) is Connection and not (each.greeted or each.retired))
        return bool(self.connections or self._dialler.left) or any(each.refusal is not None for each in ungreeted)

    @property
    def _is_rushed(self) -> bool:
        """Whether all clients of a node that has ended may be dialling this address."""
        return asyncio.get_running_loop().time() < self.address.rush_until

    @property
    def awaits_handshake(self) -> bool:
        """Whether the next attempt would only go on waiting for a dial that is expected to be slow."""
        return self._is_rushed and self.has_reached and not self.connections

    @property
    def connections(self) -> int:
        """Open connections that take calls."""
        return sum(not connection.retired for connection in self._connections)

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
        if self._ended:
            raise copy.copy(self._ended)
        best, least = None, self._in_flight_max
        for connection in self._connections:
            if connection.in_flight < least and not (connection.retired or connection.paused or connection.lent):
                best, least = connection, connection.in_flight
        return best

    async def _await_room(self, deadline: Deadline) -> None:
        if self.connections:
            self._grow()
            await self._wait_for_change(deadline)
            return
        was_rushed = self._is_rushed
        await self.open(deadline)
        if was_rushed:
            await asyncio.sleep(0)  # renewals go first, or they would need a second slow handshake

    def _lacks_connection(self) -> bool:
        return not self.connections and not self._ended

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
                self._share(await self._dialler.dial(deadline, Connection))
            except KvorumError as problem:
                self._open_failure = copy.copy(problem)  # a traceback would keep the caller alive
                raise
            finally:
                self._opening = False
                self._changed.set()
        return self._is_greeted

    @property
    def _is_greeted(self) -> bool:
        return any(each.greeted and not each.retired for each in self._connections)

    async def await_greeting(self) -> bool:
        """Wait briefly for the greeting of a connection that `open` has just dialled; whether it was answered."""
        with contextlib.suppress(UnavailableError):
            await self._wait_for_change(Deadline(USUAL_REPLY_S))
        return self._is_greeted

    async def settle(self) -> None:
        """Wait briefly if a single call is under way: a question beside that call would need a second connection."""
        if [(each.in_flight + each.lent, each.is_silent) for each in self._connections] == [(1, False)]:
            with contextlib.suppress(UnavailableError):
                await self._wait_for_change(Deadline(USUAL_REPLY_S))

    def lend(self, selector: selectors.BaseSelector, *, needs_login: bool = True) -> None:
        """Make a line of one idle connection, unless the loop needs them."""
        idle = next((each for each in self._connections if (each.is_idle if needs_login else each.is_free)), None)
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
            if shared := await self._share_in_rush(attempt):
                return shared
            if self._idle() is None or self.connections > 2:
                self._begin_to_reserve(attempt.begun)
            while (idle := self._idle()) is None and self._reserving is not None and not self._reserve_after:
                await self._wait_for_change(attempt)
            if idle is not None:
                return idle
        return self._open_reserved() or await self.acquire(attempt)

    async def _share_in_rush(self, attempt: Deadline) -> Connection | None:
        """While all clients of a node dial at once, renewals wait for the dial of the other calls."""
        if not self._is_rushed:
            return None
        await self.open(attempt)
        return next((each for each in self._connections if each.only_renews), None)

    def _open_reserved(self) -> Connection | None:
        return None if self._reserved is None or self._reserved.retired else self._reserved

    def _idle(self) -> Connection | None:
        self.lines.recall()
        return next((each for each in self._connections if not (each.in_flight or each.retired or each.lent)), None)

    def _begin_to_reserve(self, now: float) -> None:
        if self._reserving is None and now >= self._reserve_after and not self._ended:
            self._reserving = asyncio.create_task(self._reserve(), name=f"kvorum client renews at {self.endpoint}")

    async def _reserve(self) -> None:
        try:
            self._reserved = await self._dialler.connect(Deadline(math.inf), Connection)
            self._reserve_after = 0.0
        except OSError, UnicodeError, KvorumError:
            self._reserve_after = asyncio.get_running_loop().time() + SUSPECT_S if self.connections else 0.0
        finally:
            self._reserving = None
            self._changed.set()

    async def connect(self, deadline: Deadline) -> WatchConnection:
        """Open a connection for watches, whose greeting says whether they can share it. Raises like `acquire`."""
        connection = await self._dialler.dial(deadline, WatchConnection, answered=True)
        self.address.dialled(serves_calls=bool(self.connections))
        return cast("WatchConnection", connection)

    def leave_dials(self, now: float) -> None:
        """Have the callers that wait for a dial go to another address."""
        self._dialler.leave(now)

    def _share(self, connection: Connection) -> None:
        """Let a connection take ordinary calls."""
        self._private.remove(connection)
        self._connections.append(connection)
        self.address.dialled(serves_calls=True)

    def _grow(self, *, urgent: bool = False) -> None:
        """Open one more connection beside the calls, if there may be one."""
        if self._growth is not None or (count := self.connections) + self._dialler.under_way >= self._connections_max:
            return
        if self.address.may_grow(asyncio.get_running_loop().time(), urgent=urgent and count == 1):
            self._growth = asyncio.create_task(self._open_another(), name=f"kvorum client connects to {self.endpoint}")

    async def _open_another(self) -> None:
        try:
            self._share(await self._dialler.connect(Deadline(math.inf), Connection))
        except (OSError, KvorumError) as problem:
            # If no node has answered here yet, only further dials lead past a silent node.
            if not isinstance(problem, TimeoutError) or any(each.greeted for each in self._connections):
                self.address.growth_failed(asyncio.get_running_loop().time())
        finally:
            self._growth = None
            self._changed.set()

    async def _wait_for_change(self, deadline: Deadline) -> None:
        self._changed.clear()
        self.lines.wanted += 1
        try:
            if not self.lines.recall():  # else one came back before its thread could know that it is wanted
                async with asyncio.timeout(max(0.0, deadline.remaining)):
                    await self._changed.wait()
        except TimeoutError:
            text = f"all connections to {self.endpoint} are full"
            if not self.connections:  # it has waited for the dials of other calls
                text = f"cannot connect to {self.endpoint}: no answer in time"
            raise UnavailableError(text, endpoint=self.endpoint) from None
        finally:
            self.lines.wanted -= 1

    def _lost(self, connection: Connection) -> None:
        if connection.turned_away:  # its dial may not have waited for the greeting
            self.address.is_crowded = True
        if connection.dropped and connection.greeted and connection.refusal is not None:
            self.address.dropped(asyncio.get_running_loop().time())
        if connection in self._private:
            self._private.remove(connection)
        if connection in self._connections:
            self._connections.remove(connection)
            if connection.gives_way == self.address.gives_way:  # else an ordinary connection can take its place at once
                self._report_if_empty()
        self._changed.set()

    def _stalled(self, stalled: Connection, sent: float) -> None:
        """A call of that time got no answer in time."""
        stalled.retire()
        for connection in self.asked:
            if self.address.shares_stall(connection.heard_at, sent):
                connection.retire()
        self._report_if_empty()
        self._changed.set()

    def _report_if_empty(self) -> None:
        if self._lacks_connection() and self.address.failed(asyncio.get_running_loop().time()):
            self._on_failure()

    @property
    def asked(self) -> list[Connection]:
        """The connections whose calls should be answered at once."""
        return [*self._connections] if self._reserved is None else [*self._connections, self._reserved]

    @property
    def all_connections(self) -> list[Connection]:
        """Every open connection."""
        return [*self._connections, *self._private]

    @property
    def redials(self) -> int:
        """See `Dialler.redials`."""
        return self._dialler.redials

    @property
    def watches(self) -> list[WatchConnection]:
        """The connections on which watches wait, or which are kept for the next watch."""
        opened = (each for each in self._private if isinstance(each, WatchConnection))
        return [each for each in opened if each.is_watched or each.is_kept]

    def shrink(self) -> None:
        """Keep one connection for calls, if possible to the node that has answered last."""
        serving = [each for each in self._connections if not each.retired]
        kept = max(serving, key=lambda each: each.node_id == self.address.node_id, default=None)
        self.release([each for each in self.asked if each is not kept])
        if self._growth is not None and not self._growth.done():
            self._growth.add_done_callback(lambda _: self.shrink())

    def release(self, connections: list[Connection]) -> None:
        """Close these connections once their calls are answered."""
        for connection in connections:
            if connection.lent:
                connection.retired = True  # it closes when its line ends
            else:
                connection.retire()
        while connections and self.lines.recall():
            pass

    def forget(self) -> bool:
        """Take no more calls; False if there are connections, or may be in a moment."""
        if self.all_connections or self._dialler.left or self._dialler.under_way or self._growth or self._reserving:
            return False
        self._ended = UnavailableError(f"{self.endpoint} is no member of the cluster any more", endpoint=self.endpoint)
        self._dialler.abort()
        return True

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
        self._ended = ClientClosedError("the client is closed")
        self._changed.set()
        tasks = [task for task in (self._growth, self._reserving) if task and task.cancel()]
        return [*self.hang_up(), *self._dialler.abort(), *tasks]
