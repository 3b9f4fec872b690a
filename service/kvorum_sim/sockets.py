"""
Simulated TCP between clients and nodes: asyncio transports on virtual time.

Bytes arrive in order, but late and in pieces of any size. A cut of the network holds them back, a receiver that doesn't
read stops its sender, and a connection may break at any byte. One end may be gone without the other knowing: after a
power cut, or when a reset was lost.
"""

from __future__ import annotations

import asyncio
import errno
import random
from collections import Counter, deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_sim.loop import SimulationError
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.ids import NodeId
    from kvorum_sim.network import SimulatedNetwork
    from kvorum_sim.process_loop import ProcessLoop

    type Place = str | NodeId
    """A client by its name, a node by its id."""

SERVICE: Final = "kvorum"
"""
One address that a balancer spreads over the nodes, as a Kubernetes Service does.

The balancer leaves out a node whose process has ended. It does not notice that a machine is frozen or without power.
"""

WINDOWS: Final = (2_048, 65_536, 65_536, 262_144)
"""Sizes of the TCP window; each connection draws one."""

WRITE_BUFFER_HIGH: Final = 64 * 1024
BUFFER_BYTES_MAX: Final = 64 * 1024 * 1024
"""If more than this waits to be sent, the writer ignores `pause_writing`."""

DEAD_S: Final = 10.0
"""After a cut of this length the client gives a connection up (its TCP_USER_TIMEOUT)."""

SILENT_S: Final = 11.0
"""This long after a power cut the client gives a connection up (its TCP keep-alive)."""

SYN_AGAIN_S: Final = 1.0
SYN_TRIES: Final = 6


class _Kind:
    DATA: Final = "data"
    END: Final = "end"
    RESET: Final = "reset"


class _Segment(NamedTuple):
    due: float
    kind: str
    data: bytes
    whole: bool
    """Whether this is the end of a write."""


class Trap:
    """Breaks the next connection that sends in one direction, in the middle of a write."""

    def __init__(self, *, to_client: bool) -> None:
        self.to_client = to_client
        self.sprung = False


class SimulatedSockets:
    """
    All connections between clients and nodes of a simulated world.

    Args:
        loop: The virtual loop.
        network: Gives the delays.
        seed: Decides delays, pieces and windows.
        probes: Counts rare states.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, network: SimulatedNetwork, *, seed: int, probes: Counter[str]
    ) -> None:
        self.loop = loop
        self.chance = random.Random(f"sockets {seed}")
        self.probes = probes
        self.held = 0
        """How often a cut held bytes back."""
        self.tunnels: dict[str, NodeId] = {}
        """Clients that reach only one node, through `SERVICE`, as with a port-forward."""
        self._trap: Trap | None = None
        self._network = network
        self._cuts: Counter[tuple[Place, Place]] = Counter()
        self._listeners: dict[NodeId, tuple[ProcessLoop, Callable[[], asyncio.Protocol]]] = {}
        self._without_power: set[NodeId] = set()
        """Machines without power: they don't answer, not even with a reset."""
        self._ends: dict[End, None] = {}
        """All ends that are not closed; each knows its peer."""

    # --- for nodes and clients ---

    def listen(self, node_id: NodeId, loop: ProcessLoop, factory: Callable[[], asyncio.Protocol]) -> None:
        """Accept connections at a process; those to the node's earlier process are reset."""
        assert node_id not in self._listeners, f"node {node_id} listens already"
        self._listeners[node_id] = (loop, factory)
        if node_id in self._without_power:
            self._without_power.discard(node_id)
            for end in self._at(node_id, peers=True):
                self.loop.call_later(self.chance.uniform(0, 5.0), end.lost, _reset_error())

    async def connect(
        self, place: str, factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """
        Connect a client, as a `kvorum_client.Connector` does.

        Raises:
            OSError: Nobody listens there, or it can't be reached.
        """
        del port  # every node has its own name
        node_id = self._resolve(place, host)
        for _ in range(SYN_TRIES):
            await asyncio.sleep(self.delay())
            if not self._passes(place, node_id):
                self.held += 1
            elif node_id not in self._without_power:
                break
            await asyncio.sleep(SYN_AGAIN_S)
        else:
            raise TimeoutError(errno.ETIMEDOUT, "connection timed out")
        listener = self._listeners.get(node_id)
        if listener is None:
            await asyncio.sleep(self.delay())
            raise ConnectionRefusedError(errno.ECONNREFUSED, "connection refused")
        client = self._join(place, node_id, *listener)
        try:
            await asyncio.sleep(self.delay())
        except asyncio.CancelledError:
            client.abort()
            raise
        if client.gone:
            raise _reset_error()
        return client, client.serve(factory)

    def _resolve(self, place: str, host: str) -> NodeId:
        if place in self.tunnels:
            if host != SERVICE:
                raise OSError(errno.EHOSTUNREACH, "no route to host")
            return self.tunnels[place]
        if host == SERVICE:
            there = sorted(self._listeners.keys() | self._without_power)
            if not there:
                raise OSError(errno.EHOSTUNREACH, "no node is ready")
            return self.chance.choice(there)
        return int(host.removeprefix("node-"))

    def _join(self, place: str, node_id: NodeId, loop: ProcessLoop, factory: Callable[[], asyncio.Protocol]) -> End:
        client = End(self, place, self.loop, _at_once)
        server = End(self, node_id, loop, loop.now_or_held)
        window = self.chance.choice(WINDOWS)
        client.joined(server, window)
        server.joined(client, window)
        self._ends[client] = self._ends[server] = None
        loop.now_or_held(server.serve, factory)
        return client

    # --- for a nemesis ---

    def cut(self, sender: Place, receiver: Place) -> None:
        """Cut one direction, until `heal` was called as often as `cut`."""
        self._cuts[sender, receiver] += 1
        if self._cuts[sender, receiver] == 1:
            self.loop.call_later(DEAD_S, self._give_up, sender, receiver)

    def heal(self, sender: Place, receiver: Place) -> None:
        """Undo one `cut`; what it held back arrives."""
        self._cuts[sender, receiver] -= 1
        if self._cuts[sender, receiver] <= 0:
            del self._cuts[sender, receiver]
            for end in self._all(sender, receiver):
                end.outgoing.go_on()

    def hold(self, place: str, seconds: float) -> None:
        """Delay what a client sends on its present connections, as lost packets do. New connections are quick."""
        for end in self._at(place):
            end.outgoing.hold(self.loop.time() + seconds)

    def _give_up(self, sender: Place, receiver: Place) -> None:
        if (sender, receiver) in self._cuts:
            for end in (*self._all(sender, receiver), *self._all(receiver, sender)):
                if isinstance(end.place, str):
                    end.lost(TimeoutError(errno.ETIMEDOUT, "no acknowledgement came"))

    def close(self, node_id: NodeId) -> None:
        """Accept no more connections at a process; open ones stay."""
        self._listeners.pop(node_id, None)

    def crash(self, node_id: NodeId, *, power: bool) -> None:
        """A process has ended; if its machine has power, it resets or closes the connections."""
        self._listeners.pop(node_id, None)
        for end in self._at(node_id):
            end.vanish(silent=not power)
        if not power:
            self._without_power.add(node_id)
            for end in self._at(node_id, peers=True):
                self.loop.call_later(SILENT_S, end.lost, TimeoutError(errno.ETIMEDOUT, "the peer is silent"))

    def set_trap(self, *, to_client: bool) -> Trap | None:
        """Break the next connection that sends in this direction; None if there is a trap already."""
        if self._trap is not None:
            return None
        self._trap = Trap(to_client=to_client)
        return self._trap

    def spring(self, segment: _Segment, *, to_client: bool) -> bool:
        """Whether to break the connection inside these bytes."""
        trap = self._trap
        if trap is None or trap.to_client != to_client or len(segment.data) < 2:
            return False
        trap.sprung = True
        self._trap = None
        return True

    def clear_trap(self, trap: Trap) -> None:
        """Remove a trap that broke nothing."""
        if self._trap is trap:
            self._trap = None

    def reset_one(self) -> bool:
        """Break a random connection; False if there is none."""
        clients = [end for end in self._ends if isinstance(end.place, str) and not end.peer.gone]
        if not clients:
            return False
        self.break_both(self.chance.choice(clients))
        return True

    def reset(self, place: str) -> None:
        """Break all connections of a client."""
        for end in self._at(place):
            self.break_both(end)

    def break_both(self, end: End) -> None:
        """Break a connection; both ends notice."""
        end.lost(_reset_error())
        end.peer.lost(_reset_error())

    # --- what is there ---

    def open_at(self, place: Place) -> int:
        """Number of connections that look open from this place."""
        return len(self._at(place))

    def clients_of(self, node_id: NodeId) -> list[str]:
        """Names of the clients connected to a node."""
        return sorted({end.peer.place for end in self._at(node_id) if isinstance(end.peer.place, str)})

    # --- for ends ---

    def delay(self) -> float:
        """Draw a delay."""
        return self.chance.uniform(self._network.delay_s_min, self._network.delay_s_max)

    def is_cut(self, sender: Place, receiver: Place) -> bool:
        """Whether this direction is cut."""
        return (sender, receiver) in self._cuts

    def has_no_power(self, place: Place) -> bool:
        """Whether this machine has no power."""
        return place in self._without_power

    def forget(self, end: End) -> None:
        """Remove an end that is closed."""
        self._ends.pop(end, None)

    def _passes(self, one: Place, other: Place) -> bool:
        return not self.is_cut(one, other) and not self.is_cut(other, one)

    def _at(self, place: Place, *, peers: bool = False) -> list[End]:
        return [end for end in self._ends if (end.peer if peers else end).place == place]

    def _all(self, sender: Place, receiver: Place) -> list[End]:
        """Every end at one place whose peer is at another, also closed ones that still have bytes under way."""
        found: dict[End, None] = {}
        for end in self._ends:
            for one in (end, end.peer):
                if one.place == sender and one.peer.place == receiver:
                    found[one] = None
        return list(found)


class _Flow:
    """One direction of a connection."""

    def __init__(self, sender: End, receiver: End, window: int) -> None:
        self._sockets = sender.sockets
        self.sender = sender
        self.receiver = receiver
        self._window = window
        self._waiting: deque[bytes] = deque()
        self.waiting_bytes = 0
        self._flying: deque[_Segment] = deque()
        self._flying_bytes = 0
        self._last_due = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self.torn = False
        """Whether the receiver has only the beginning of a write."""

    def write(self, data: bytes) -> None:
        self._waiting.append(data)
        self.waiting_bytes += len(data)
        if self.waiting_bytes > BUFFER_BYTES_MAX:
            msg = f"{self.waiting_bytes} bytes wait at {self.sender.place!r}: it does not heed pause_writing"
            raise SimulationError(msg)
        self.pump()

    def hold(self, until: float) -> None:
        self._last_due = max(self._last_due, until)

    def forget_waiting(self) -> None:
        self._waiting.clear()
        self.waiting_bytes = 0

    def pump(self) -> None:
        """Send as much as the window allows, in random pieces."""
        while self._waiting:
            room = self._window - self._flying_bytes - len(self.receiver.unread)
            if room <= 0:
                break
            data = self._waiting.popleft()
            size = min(room, self._piece(len(data)))
            self._fly(_Kind.DATA, data[:size], whole=size == len(data))
            self._flying_bytes += size
            self.waiting_bytes -= size
            if size < len(data):
                self._waiting.appendleft(data[size:])
        self.sender.drained()

    def _piece(self, size: int) -> int:
        drawn = self._sockets.chance.random()
        if drawn < 0.85 or size == 1:
            return size
        return 1 if drawn < 0.88 else self._sockets.chance.randrange(1, size)

    def say(self, kind: str) -> None:
        """Send a close or a reset after the bytes under way."""
        self._fly(kind, b"", whole=True)

    def _fly(self, kind: str, data: bytes, *, whole: bool) -> None:
        self._last_due = max(self._last_due, self._sockets.loop.time() + self._sockets.delay())
        self._flying.append(_Segment(self._last_due, kind, data, whole))
        self._arm(self._flying[0].due)

    def _arm(self, due: float) -> None:
        if self._timer is None:
            self._timer = self._sockets.loop.call_at(due, self._arrive)

    def go_on(self) -> None:
        """Continue after a cut."""
        if self._flying and not self._sockets.is_cut(self.sender.place, self.receiver.place):
            self._arm(max(self._flying[0].due, self._sockets.loop.time() + self._sockets.delay()))

    def _arrive(self) -> None:
        self._timer = None
        sockets, flying = self._sockets, self._flying
        if sockets.is_cut(self.sender.place, self.receiver.place):
            sockets.held += 1
            return
        now = sockets.loop.time()
        data = b""
        last = _Kind.DATA
        while flying and flying[0].due <= now and last == _Kind.DATA:
            segment = flying.popleft()
            last = segment.kind
            if last == _Kind.DATA:
                if self._springs(segment):
                    data += segment.data[: sockets.chance.randrange(1, len(segment.data))]
                    self.torn = True
                    self.receiver.take(data)
                    sockets.break_both(self.receiver)
                    return
                data += segment.data
                self.torn = not segment.whole
                self._flying_bytes -= len(segment.data)
        if flying:
            self._arm(flying[0].due)
        if data:
            self.receiver.take(data)
        if last == _Kind.END:
            self.receiver.take_end()
        elif last == _Kind.RESET:
            self.receiver.lost(_reset_error())

    def _springs(self, segment: _Segment) -> bool:
        if self.receiver.gone or self.sender.gone:
            return False
        return self._sockets.spring(segment, to_client=isinstance(self.receiver.place, str))


class End(asyncio.Transport):
    """
    One end of a connection: the transport of its protocol.

    Args:
        sockets: All connections.
        place: Where this end is.
        loop: The loop of its owner.
        run: Calls a function now, or when the pause of its owner is over.
    """

    outgoing: _Flow
    incoming: _Flow
    peer: End

    def __init__(
        self,
        sockets: SimulatedSockets,
        place: Place,
        loop: asyncio.AbstractEventLoop,
        run: Callable[..., None],
    ) -> None:
        super().__init__()
        self.sockets = sockets
        self.place = place
        self._loop = loop
        self._run = run
        self._protocol: asyncio.Protocol | None = None
        self.unread = bytearray()
        self.gone = False
        self._reading = True
        self._ended = False
        """The peer has closed its side."""
        self._end_told = False
        self._closing = False
        self._high = WRITE_BUFFER_HIGH
        self._choked = False

    def __repr__(self) -> str:
        return f"<end at {self.place!r}, other at {self.peer.place!r}>"

    def joined(self, peer: End, window: int) -> None:
        """Connect to the other end."""
        self.peer = peer
        self.outgoing = _Flow(self, peer, window)
        if hasattr(peer, "outgoing"):
            self.incoming, peer.incoming = peer.outgoing, self.outgoing

    def serve(self, factory: Callable[[], asyncio.Protocol]) -> asyncio.Protocol:
        """Create its protocol, which then reads what has already arrived."""
        protocol = self._protocol = factory()
        protocol.connection_made(self)
        if self.gone:
            self._loop.call_soon(protocol.connection_lost, _reset_error())
        else:
            self._loop.call_soon(self._read)
        return protocol

    # --- asyncio.Transport ---

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Only the name of the peer is known."""
        return (str(self.peer.place), 4242) if name == "peername" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set how many bytes may wait before the protocol must pause."""
        del low
        self._high = WRITE_BUFFER_HIGH if high is None else high

    def get_write_buffer_size(self) -> int:
        """Bytes that wait to be sent."""
        return self.outgoing.waiting_bytes

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send bytes; after `close` they are dropped, as in asyncio."""
        assert getattr(self._loop, "alive", True), f"{self!r}: a dead process writes"
        if self._closing or self.gone or not data:
            return
        self.outgoing.write(bytes(data))
        if not self._choked and self.outgoing.waiting_bytes > self._high:
            self._choked = True
            assert self._protocol is not None
            self._protocol.pause_writing()

    def is_closing(self) -> bool:
        """Whether `close` or `abort` was called."""
        return self._closing or self.gone

    def is_reading(self) -> bool:
        """Whether the protocol receives data."""
        return self._reading and not self.is_closing()

    def pause_reading(self) -> None:
        """Pass no more data to the protocol."""
        self._reading = False

    def resume_reading(self) -> None:
        """Pass data to the protocol again."""
        if not self._reading:
            self._reading = True
            self._loop.call_soon(self._read)

    def close(self) -> None:
        """Read nothing more, and close when everything is sent."""
        if not self._closing:
            self._closing = True
            self.drained()

    def abort(self) -> None:
        """Close now: with a reset if there is unread data. The reset may get lost."""
        if not self.gone:
            unread = bool(self.unread)
            self.outgoing.forget_waiting()
            self._leave(None)
            if not unread:
                self.outgoing.say(_Kind.END)
            elif self.sockets.chance.random() < 0.7:
                self.outgoing.say(_Kind.RESET)

    # --- for flows and sockets ---

    def take(self, data: bytes) -> None:
        """Receive bytes."""
        if self.gone:
            if not self.sockets.has_no_power(self.place):
                self.outgoing.say(_Kind.RESET)
            return
        self.unread += data
        self._run(self._read)

    def take_end(self) -> None:
        """Receive the peer's close."""
        self._ended = True
        if not self.gone:
            self._note_torn()
            self._run(self._read)

    def lost(self, error: OSError) -> None:
        """The connection is broken."""
        if not self.gone:
            self.outgoing.forget_waiting()
            self._note_torn()
            self._leave(error)

    def _note_torn(self) -> None:
        if self.incoming.torn and isinstance(self.place, str):
            self.sockets.probes[Probe.REPLY_TORN] += 1

    def vanish(self, *, silent: bool) -> None:
        """The process has ended. Its machine closes or resets the connection, unless ``silent``."""
        self.gone = True
        self.sockets.forget(self)
        self.outgoing.forget_waiting()
        if not silent:
            self.outgoing.say(_Kind.RESET if self.unread or self.sockets.chance.random() < 0.3 else _Kind.END)

    def drained(self) -> None:
        """Continue after bytes were sent."""
        waiting = self.outgoing.waiting_bytes
        if self._closing and not waiting and not self.gone:
            self._leave(None)
            self.outgoing.say(_Kind.END)
        elif self._choked and waiting <= self._high // 4:
            self._choked = False
            if self._protocol is not None and not self.is_closing():
                self._loop.call_soon(self._protocol.resume_writing)

    def _leave(self, error: OSError | None) -> None:
        self.gone = True
        self.unread.clear()
        self.sockets.forget(self)
        if self._protocol is not None:
            self._loop.call_soon(self._protocol.connection_lost, error)

    def _read(self) -> None:
        """Pass received data to the protocol."""
        if not self.is_reading() or self._protocol is None:
            return
        if self.unread:
            data = bytes(self.unread)
            self.unread.clear()
            self.incoming.pump()
            self._protocol.data_received(data)
        if self._ended and not self.unread and not self._end_told and self.is_reading():
            self._end_told = True
            if not self._protocol.eof_received():
                self.close()


def _at_once(callback: Callable[..., object], *args: object) -> None:
    callback(*args)


def _reset_error() -> OSError:
    return ConnectionResetError(errno.ECONNRESET, "connection reset by peer")
