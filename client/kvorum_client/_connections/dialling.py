"""
Opens the connections to one address. The core's `Address` says when a dial is joined by another, and when all end.

An address may lead to several nodes, so the first dial that succeeds is kept. A dial outlasts a caller who gives up,
and the next caller takes it over: after a failover, dials that began anew would keep the nodes too busy to finish any.

Every connection begins with the node's status. A discovered node gets nothing else before that has shown it to be of
the client's cluster. Neither does a node with TLS: it judges the client's certificate only after the client's
handshake has ended, and a write that was sent meanwhile would be in doubt.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import ssl
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from kvorum_client._base.times import HANDSHAKE_LIMIT_S, QUESTION_S, REDIAL_S, STATUS_OVERDUE_S
from kvorum_client._connections.connection import Connection, TurnedAwayError
from kvorum_client._connections.names import Name, look_up
from kvorum_client._nodes.agreement import objection_to
from kvorum_client.errors import CertificateRefusedError, ClientClosedError, KvorumError, UnavailableError
from kvorum_client.results import node_status
from kvorum_idl.endpoints import split_endpoint

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable

    from kvorum_client._base.retry import Deadline
    from kvorum_client._nodes.address import Address
    from kvorum_client.results import NodeStatus

FIRST_ADDRESS: Final = ContextVar("first_address", default=0)
"""Which of a name's addresses is tried first. It is no argument, because a program's connector may stand in between."""
NAMES: Final[ContextVar[dict[tuple[str, int], Name] | None]] = ContextVar("names", default=None)
"""The lookups of the `Dialler` that dials, by host and port. It is no argument for the same reason."""
ONLY_ADDRESS: Final = ContextVar("only_address", default="")
"""The one address of a name that is to be dialled, if any."""

_REACHED: Final = (ssl.SSLError, ConnectionResetError, ConnectionAbortedError)
"""Errors of an address that has accepted TCP. They say more than the refusal of another address."""


class Plain:
    """Connects without TLS. Loopback may be a tunnel, so other machines are dialled only if a given address is one."""

    def __init__(self, given: Iterable[str]) -> None:
        self._given, self.may_leave = {each.strip() for each in given}, False

    async def __call__(
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """See `pool.Connector`."""
        is_given = (host, port) in map(split_endpoint, self._given)
        return await connect_tcp(protocol_factory, host, port, allowed=partial(self._allowed, is_given=is_given))

    def _allowed(self, addresses: list[str], *, is_given: bool) -> list[str]:
        local = [each for each in addresses if (ip := ipaddress.ip_address(each)).is_loopback or ip.is_unspecified]
        self.may_leave |= is_given and local != addresses
        if not (self.may_leave or local):
            text = "without TLS, a client that was given only loopback addresses stays on its machine"
            raise OSError(text)
        return addresses if self.may_leave else local


async def connect_tcp(
    protocol_factory: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    tls: ssl.SSLContext | None = None,
    allowed: Callable[[list[str]], list[str]] = list,
) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
    """Open a TCP connection on the running loop, trying every address of a name in turn; with ``tls`` encrypted."""
    begun = asyncio.get_running_loop().time()
    addresses = allowed(await _addresses(host, port))
    try:
        return await _connect_to(addresses, protocol_factory, host, port, tls)
    except _REACHED:
        raise
    except OSError:  # the answer may be a kept one, and the name may have moved since
        name = (NAMES.get() or {}).get((host, port))
        present = addresses if name is None else allowed(await name.addresses_since(begun))
        untried = [address for address in present if address not in addresses]
        if not untried:
            raise
    return await _connect_to(untried, protocol_factory, host, port, tls)


async def _connect_to(
    addresses: list[str],
    protocol_factory: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    tls: ssl.SSLContext | None,
) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
    loop = asyncio.get_running_loop()
    first = FIRST_ADDRESS.get() % len(addresses)
    *others, last = addresses[first:] + addresses[:first]
    name = host if tls else None
    for address in others:
        try:
            return await loop.create_connection(protocol_factory, address, port, ssl=tls, server_hostname=name)
        except _REACHED:
            raise
        except OSError:
            continue
    return await loop.create_connection(protocol_factory, last, port, ssl=tls, server_hostname=name)


async def _addresses(host: str, port: int) -> list[str]:
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host := ONLY_ADDRESS.get() or host)
        return [host]
    names = NAMES.get()
    if names is None:
        return await look_up(host, port)
    if (host, port) not in names:
        names[host, port] = Name(host, port)
    return await names[host, port].addresses()


def _in_words(problem: Exception) -> str:
    """For an error of the system, asyncio gives only its number and the address. TLS and names have other numbers."""
    if type(problem).__module__ == "builtins" and (number := getattr(problem, "errno", None)):
        return os.strerror(number)
    return getattr(problem, "strerror", None) or str(problem) or "no answer in time"


class Monitor(NamedTuple):
    """Hears what concerns other addresses too."""

    greeted: Callable[[NodeStatus], str]
    """Given the status that a connection begins with; says why the connection must not be used, if so."""
    on_silence: Callable[[], None]
    on_failure: Callable[[], None]
    note_history: Callable[[str | None], None]


class _RefusedError(ConnectionError):
    """The node has refused the client's certificate."""


class Dial:
    """One try to open and greet a connection."""

    connection: Connection | None = None
    """There once the other side has accepted TCP."""
    was_left = False
    is_open = False
    """Whether the stream stands, with its TLS handshake if it has one."""

    def __init__(self, kind: type[Connection], work: Callable[[Dial], Coroutine[Any, Any, Connection]]) -> None:
        self.kind = kind
        self.task = asyncio.create_task(work(self), name="kvorum client dials")
        self.begun = self.opened_at = self.task.get_loop().time()

    @property
    def has_succeeded(self) -> bool:
        """Whether its task has given a connection."""
        return self.task.done() and not self.task.cancelled() and self.task.exception() is None

    @property
    def is_alive(self) -> bool:
        """Whether TCP stands, and nothing has failed."""
        return bool(self.connection and not self.connection.retired and (self.has_succeeded or not self.task.done()))

    @property
    def has_reached(self) -> bool:
        """Whether it has got past a balancer, which does no TLS, or its handshake has outlasted a caller."""
        is_slow_handshake = self.was_left and not self.is_open
        return bool(self.connection and self.is_alive and (is_slow_handshake or self.connection.refusal))

    def discard(self) -> None:
        """End it, and close its connection."""
        self.task.cancel()
        self.task.add_done_callback(lambda task: task.result().abort() if self.has_succeeded else None)


class Dialler:
    """``stream`` opens a byte stream, ``new`` makes its connection, and ``on_open`` is given each that stands."""

    under_way = 0
    """Calls of `dial` that have not returned."""
    _first_address = 0
    """Which of the name's addresses has answered last."""
    _agreed_on: str | None = None
    """The cluster beside which no other has answered at the name's addresses."""
    _closed = False

    def __init__(
        self,
        address: Address,
        monitor: Monitor,
        *,
        timeout_s: float,
        stream: Callable[[Callable[[], Connection]], Awaitable[tuple[object, object]]],
        new: Callable[[type[Connection]], Connection],
        on_open: Callable[[Connection], None],
    ) -> None:
        self._address, self._monitor, self._timeout_s = address, monitor, timeout_s
        self._stream, self._new, self._on_open = stream, new, on_open
        self._names: dict[tuple[str, int], Name] = {}
        self._redials: list[Dial] = []
        self._overdue: list[asyncio.Future[None]] = []
        """One for each caller whose dial is overdue. `leave` wakes these callers; a new dial still gets its time."""
        self.left: dict[Dial, asyncio.TimerHandle] = {}
        """The dials whose callers have given up, with the timers that end them."""

    @property
    def redials(self) -> int:
        """How many dials are under way beside the first ones."""
        return sum(not dial.task.done() for dial in self._redials)

    def leave(self, now: float) -> None:
        """The core gives up the dials under way."""
        self._address.leave_dials(now)
        if self._address.dials_left_at == now:
            for given_up in self._overdue:
                given_up.cancel()

    async def dial(self, deadline: Deadline, kind: type[Connection], *, answered: bool = False) -> Connection:
        """Like `connect`, where there is no connection: a failure is the node's, and raises `UnavailableError`."""
        answered = answered or self._address.is_wary(self.under_way)
        self.under_way += 1
        try:
            return await self.connect(deadline, kind, answered=answered)
        except (OSError, UnicodeError) as problem:  # TimeoutError is one of them; no name can be like this one
            text = f"cannot connect to {self._address.endpoint}: {_in_words(problem)}"
            refusal, timed_out = text if isinstance(problem, _RefusedError) else None, isinstance(problem, TimeoutError)
            is_crowded = isinstance(problem, TurnedAwayError)
            self._address.dial_failed(deadline.loop.time(), timed_out=timed_out, refusal=refusal, is_crowded=is_crowded)
            self._monitor.on_failure()
            error = CertificateRefusedError if refusal else UnavailableError
            raise error(text, endpoint=self._address.endpoint) from problem
        finally:
            self.under_way -= 1

    async def connect(self, deadline: Deadline, kind: type[Connection], *, answered: bool = True) -> Connection:
        """Open a connection, and wait for its greeting if that must be ``answered``. The first dial's error counts."""
        begun, first, kept = deadline.loop.time(), self._first_address, None
        dials = [dial for dial in self.left if dial.kind is kind and dial.is_alive][:1]
        for dial in dials:
            self.left.pop(dial).cancel()
        try:
            while kept is None:
                if not dials or self._redials_now(dials, begun, deadline.loop.time()):
                    dials.append(Dial(kind, partial(self._open, first_address=first + len(dials), answered=answered)))
                    self._redials += dials[1:][-1:]
                kept = await self._await_dials(dials, begun, deadline)
            self._check(kept.task.result())
            self._first_address = first + dials.index(kept)
            return kept.task.result()
        finally:
            self._end_dials(dials, kept)

    def _redials_now(self, dials: list[Dial], begun: float, now: float) -> bool:
        self._redials = [each for each in self._redials if not each.task.done()]
        accepted, reached = any(dial.is_alive for dial in dials), any(dial.has_reached for dial in dials)
        waited_s = (now - begun) / len(dials)
        return self._address.redials(waited_s, now, accepted=accepted, reached=reached, under_way=len(self._redials))

    async def _await_dials(self, dials: list[Dial], begun: float, deadline: Deadline) -> Dial | None:
        """Wait a while, and give a dial that has succeeded, or the first dial if that has ended."""
        clock, address = deadline.loop.time, self._address
        left_s = min(deadline.at, max(begun, dials[0].opened_at) + self._timeout_s) - clock()
        under_way = [dials[0].task, *(dial.task for dial in dials if not dial.task.done())]
        wait_s = max(0, min(REDIAL_S, left_s))
        due = clock() + wait_s
        await self._wait(under_way, wait_s, is_overdue=clock() - begun >= STATUS_OVERDUE_S)
        address.lateness.note(due, clock())
        ended = next((dial for dial in dials if dial.has_succeeded), dials[0])
        if ended.task.done():
            return ended
        if address.dials_left_at > begun or left_s < 0.001:
            raise TimeoutError
        if address.is_dial_overdue(due - begun, clock()):
            self._monitor.on_silence()
        return None

    async def _wait(self, tasks: list[asyncio.Task[Connection]], wait_s: float, *, is_overdue: bool) -> None:
        """Wait until one of the tasks ends, or until the core gives up dials that are overdue."""
        given_up: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        if is_overdue:
            self._overdue.append(given_up)
        try:
            await asyncio.wait((*tasks, given_up), timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            if is_overdue:
                self._overdue.remove(given_up)

    def _end_dials(self, dials: list[Dial], kept: Dial | None) -> None:
        """Discard the other dials. If none was kept, leave the most promising one to the next caller."""
        if kept is None and not self._closed and (alive := [dial for dial in dials if dial.is_alive]):
            kept = max(alive, key=lambda dial: dial.has_reached)
            kept.was_left, ends_at = True, kept.begun + HANDSHAKE_LIMIT_S + QUESTION_S
            self.left[kept] = kept.task.get_loop().call_at(ends_at, self._discard, kept)
        for other in dials:
            if other is not kept:
                other.discard()

    def _discard(self, dial: Dial) -> asyncio.Future[Any]:
        self.left.pop(dial).cancel()
        dial.discard()
        return dial.task

    async def _open(self, dial: Dial, *, first_address: int, answered: bool) -> Connection:
        """Dial once and greet the node; if ``answered``, wait until its status is accepted."""

        def new() -> Connection:
            dial.connection = self._new(dial.kind)
            return dial.connection

        FIRST_ADDRESS.set(first_address)
        NAMES.set(self._names)
        try:
            connection = cast("Connection", (await self._stream(new))[1])
        except asyncio.CancelledError:
            if dial.connection is not None:  # asyncio waits for the node to end TLS too, which can outlast the loop
                dial.connection.abort()
            raise
        dial.is_open = True
        dial.opened_at = now = asyncio.get_running_loop().time()
        if connection.refusal is not None:
            self._address.shook_hands(now - dial.begun, now)
        try:
            self._check(connection)
            self._on_open(connection)
            connection.node_id = self._address.only_node
            connection.gives_way = self._address.gives_way
            greeting = connection.greet()
            connection.tell_name()
            others = self._other_addresses(connection)
            if answered or others or connection.refusal is not None:
                await asyncio.wait((greeting,))
                self._check(connection)
                if objection := await self._compare(greeting, others) or self._hear(connection, greeting):
                    raise ConnectionError(objection)
            else:
                # It runs before any later reply is looked at, so no hint is followed before it.
                greeting.add_done_callback(partial(self._hear, connection))
        except BaseException:
            connection.abort()
            raise
        return connection

    def _other_addresses(self, connection: Connection) -> list[str]:
        """The other IP addresses of a host name that the program gave, beside the one that this connection reached."""
        known = [each for name in self._names.values() for each in name.known] if self._address.given else []
        return [each for each in known if each not in (connection.extra_info("peername") or ())] if known[1:] else []

    async def _compare(self, greeting: asyncio.Future[Any], others: list[str]) -> str:
        """A cluster that is new here must be the only one at the name's addresses; gives the objection if it is not."""
        if not others or greeting.exception() or (own := greeting.result()).cluster_id in (None, "", self._agreed_on):
            return ""
        patience_s = STATUS_OVERDUE_S + self._address.handshake_s if len(own.members or ()) > 1 else QUESTION_S
        found = await asyncio.gather(*(self._cluster_at(each, patience_s) for each in others))
        claims = {self._address.endpoint: own.cluster_id} | dict(zip(others, found, strict=True))
        if not (objection := objection_to(claims)):
            self._agreed_on = own.cluster_id
        return objection

    async def _cluster_at(self, address: str, patience_s: float) -> str | None:
        """Ask one of the name's addresses, on a connection for nothing else. It needs a task of its own."""
        ONLY_ADDRESS.set(address)
        connection = self._new(Connection)
        try:
            async with asyncio.timeout(patience_s):
                await self._stream(lambda: connection)
                return cast("str | None", (await connection.greet()).cluster_id)
        except OSError, KvorumError:
            return None
        finally:
            connection.abort()

    def _check(self, connection: Connection) -> None:
        """Raise unless a new connection can be used."""
        if self._closed:
            text = "the client is closed"
            raise ClientClosedError(text)
        if connection.failure is not None and self._address.given:
            self._address.failed(asyncio.get_running_loop().time())
            self._monitor.on_failure()
            raise connection.failure
        if connection.turned_away:
            raise TurnedAwayError(connection.turned_away)
        if connection.retired:
            if connection.failure is None and connection.refusal and (why := connection.refusal(connection.lost_by)):
                raise _RefusedError(why)
            raise ConnectionResetError(
                str(connection.failure or "it hung up at once; it may have too many connections")
            )

    def _hear(self, connection: Connection, greeting: asyncio.Future[Any]) -> str:
        """Take in the answer to a greeting; gives why the connection must not be used, if so."""
        if greeting.exception() is not None or not greeting.result().success:
            return "" if self._address.given else "it does not say which cluster it belongs to"
        self._address.has_spare_room = bool(greeting.result().has_spare_room)
        self._address.adds_no_login = bool(greeting.result().is_anonymous)
        if self._address.gives_way and not self._address.has_spare_room:
            self._address.shun(asyncio.get_running_loop().time())
            self._monitor.on_failure()
            return "it has no spare room"
        status = node_status(self._address.endpoint, greeting.result())
        connection.applied_index, connection.node_id = status.applied_index, status.node_id
        objection = self._monitor.greeted(status)
        connection.greeted = not objection
        if not objection:
            self._monitor.note_history(greeting.result().history)
        return objection

    def abort(self) -> list[asyncio.Future[Any]]:
        """Dial no more; gives the tasks that are still to end."""
        self._closed = True
        lookups = [lookup for name in self._names.values() for lookup in name.abort()]
        return [*map(self._discard, [*self.left]), *lookups]
