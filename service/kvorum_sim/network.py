"""
Simulated links between nodes: `core.ports.PeerLinks` on virtual time.

A link behaves like a TCP connection: frames arrive in order, and single frames are never lost. If the connection
breaks, all frames under way are lost. A cut of the network delays frames until it is healed or both ends give up.
Faults use `SimulatedNetwork`; nodes use `SimulatedLinks`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import LocalError, RemoteError
from kvorum.core.limits import PEER_FRAME_BYTES_MAX, PEER_QUEUE_BYTES_MAX
from kvorum.peers.limits import REDIAL_PAUSES_S, SILENT_S_MIN
from kvorum_sim.streams import SimulatedStream
from kvorum_sim.wire import Wire

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping, Sequence

    from kvorum.core.ids import Incarnation, NodeId
    from kvorum.core.ports import Greeting, PeerHandler
    from kvorum_sim.loop import VirtualLoop

FIRST_FOREIGN_KIND: Final = 16
DEAD_S: Final = 5.0
"""After a cut of this length both ends give the connection up, as the pings of real links do."""
CONNECT_TIMEOUT_S: Final = 3.0
SYN_AGAIN_S: Final = 1.0
"""A dial to a machine without power is repeated after this time."""
BACKOFF_S_MIN: Final = 0.05
BACKOFF_S_MAX: Final = 1.0
IN_FLIGHT_BYTES: Final = 512 * 1024
"""If more than this is under way, frames wait at the sender, and urgent ones overtake the others."""
FRAME_OVERHEAD_BYTES: Final = 256
STREAMS_MAX: Final = 4
"""How many streams one process sends at once, as `peers.limits.STREAMS_MAX`."""


class SimulatedNetwork(Wire):
    """All links of a simulated world."""

    def __init__(self, loop: VirtualLoop, *, seed: int) -> None:
        super().__init__(loop, seed=seed)
        self._nodes: dict[NodeId, SimulatedLinks] = {}
        self._streams: list[SimulatedStream] = []
        self.forged: dict[tuple[NodeId, NodeId], str] = {}
        """Forged refusals, by caller and called node: the reason that the caller is given."""
        self.rejected: set[tuple[NodeId, NodeId]] = set()
        """Callers and called nodes between which every dial fails at once, as at a proxy that restarts."""
        self._without_power: dict[NodeId, list[_Channel]] = {}
        """Machines that answer nothing, and the connections to them that their peers still take for open."""
        self.frames_lost = 0
        self.links_broken = 0

    def links(self, node_id: NodeId, peers: Iterable[NodeId]) -> SimulatedLinks:
        """Create the links of a new process."""
        return SimulatedLinks(self, node_id, [peer for peer in peers if peer != node_id])

    # --- for a nemesis ---

    def cut(self, sender: NodeId, receiver: NodeId) -> None:
        """Cut the network in one direction."""
        if (sender, receiver) in self._cuts:
            return
        now = self.loop.now
        self._cuts[sender, receiver] = now
        self.loop.call_later(DEAD_S, self._give_up, sender, receiver, now)

    def heal(self, sender: NodeId, receiver: NodeId) -> None:
        """Undo a cut; connections that are still open deliver the frames that were held back."""
        if self._cuts.pop((sender, receiver), None) is not None:
            for channel in self._between(sender, receiver):
                channel.go_on(self.delay())

    def partition(self, *sides: Iterable[NodeId]) -> None:
        """Cut the network between nodes of different sides, both ways."""
        groups = [list(side) for side in sides]
        for one in groups:
            for other in groups:
                if one is not other:
                    for a in one:
                        for b in other:
                            self.cut(a, b)

    def heal_all(self) -> None:
        """Undo all cuts."""
        for sender, receiver in list(self._cuts):
            self.heal(sender, receiver)

    def break_link(self, sender: NodeId, receiver: NodeId) -> None:
        """Break the connection from one node to another; frames under way are lost."""
        for channel in self._between(sender, receiver):
            channel.reset("connection reset")
        for stream in self._streams_between(sender, receiver):
            stream.break_off("connection reset")

    def crash(self, node_id: NodeId, *, power: bool = True) -> None:
        """The process of this node has ended. With ``power`` its kernel closes the connections; else nobody is told."""
        links = self._nodes.pop(node_id, None)
        if links is None:
            return
        if not power:
            self._without_power[node_id] = self.into(node_id)
            for channel in self._without_power[node_id]:
                channel.vanish()
                self.loop.call_later(DEAD_S, channel.sender.lost, channel, f"no answer to pings for {DEAD_S:.0f} s")
            for channel in links.channels():
                channel.vanish()
        links.vanish("connection reset by the peer")

    def is_linked(self, sender: NodeId, receiver: NodeId) -> bool:
        """Whether one node has a connection to another, as far as it knows."""
        return bool(self._between(sender, receiver))

    # --- for links ---

    def refusal(self, caller: SimulatedLinks, there: SimulatedLinks, *, stream: bool = False) -> str | None:
        """Why the caller is refused; None if it isn't."""
        forged = self.forged.get((caller.node_id, there.node_id))
        return forged or there.handler.admit(caller.handler.greet(), stream=stream)

    def is_silent(self, caller: NodeId, called: NodeId) -> bool:
        """Whether a dial gets no answer at all."""
        return called in self._without_power or not self.passes(caller, called)

    def node(self, node_id: NodeId) -> SimulatedLinks | None:
        """The links of the process that listens there, if any."""
        return self._nodes.get(node_id)

    def add(self, links: SimulatedLinks) -> None:
        """A process begins to listen."""
        assert links.node_id not in self._nodes, f"node {links.node_id} listens already"
        self._nodes[links.node_id] = links
        for channel in self._without_power.pop(links.node_id, ()):  # the new kernel resets what it does not know
            self.loop.call_later(self.delay(), channel.sender.lost, channel, "connection reset by the peer")

    def remove(self, links: SimulatedLinks) -> None:
        """A process stops listening."""
        if self._nodes.get(links.node_id) is links:
            del self._nodes[links.node_id]

    @contextlib.contextmanager
    def stream(self, taker: SimulatedLinks, maker: SimulatedLinks) -> Iterator[SimulatedStream]:
        """A connection for one stream, closed at the end of the block."""
        stream = SimulatedStream(self, taker, maker)
        self._streams.append(stream)
        try:
            yield stream
        finally:
            self._streams.remove(stream)

    def break_streams(self, links: SimulatedLinks, reason: str) -> None:
        """Break all streams from and to a process that has ended."""
        for stream in list(self._streams):
            if stream.taker is links or stream.maker is links:
                stream.break_off(reason)

    def streams_served(self, maker: SimulatedLinks) -> int:
        """Number of streams that a process is sending."""
        return sum(stream.maker is maker for stream in self._streams)

    def into(self, node_id: NodeId) -> list[_Channel]:
        """Open connections from other nodes to this one."""
        return [
            channel
            for links in self._nodes.values()
            for channel in links.channels()
            if channel.receiver.node_id == node_id
        ]

    def _between(self, sender: NodeId, receiver: NodeId) -> list[_Channel]:
        return [channel for channel in self.into(receiver) if channel.sender.node_id == sender]

    def _give_up(self, sender: NodeId, receiver: NodeId, since: float) -> None:
        if self._cuts.get((sender, receiver)) == since:
            for channel in self._between(sender, receiver) + self._between(receiver, sender):
                channel.end(f"no answer to pings for {DEAD_S:.0f} s")

    def _streams_between(self, taker: NodeId, maker: NodeId) -> list[SimulatedStream]:
        return [one for one in self._streams if (one.taker.node_id, one.maker.node_id) == (taker, maker)]


class _Channel:
    """One open connection; frames travel from the node that dialled to the node that accepted."""

    def __init__(self, network: SimulatedNetwork, sender: SimulatedLinks, receiver: SimulatedLinks) -> None:
        self.sender = sender
        self.receiver = receiver
        self._network = network
        self._incarnation: Incarnation = sender.handler.greet().incarnation
        self._open = True
        self._flight: deque[tuple[float, int, bytes]] = deque()
        """Frames under way: when each is due, its kind and its payload."""
        self._flight_bytes = 0
        self._last_due = 0.0
        self._waiting: deque[tuple[int, bytes]] = deque()
        self._waiting_bytes = 0
        self._armed = False

    @property
    def waiting_bytes(self) -> int:
        """Bytes that wait at the sender."""
        return self._waiting_bytes

    def send(self, kind: int, payload: bytes, *, urgent: bool) -> bool:
        """Send a frame; False if too much waits already, which ends the connection."""
        if not self._open:
            # The connection is broken but the sender doesn't know it yet: the frame is lost.
            self._network.frames_lost += 1
            return True
        busy = self._flight_bytes >= IN_FLIGHT_BYTES
        size = len(payload) + FRAME_OVERHEAD_BYTES
        if busy and self._flight_bytes + self._waiting_bytes + size > PEER_QUEUE_BYTES_MAX:
            self.end("more waits for it than it may fall behind")
            return False
        if busy and not urgent:
            self._waiting.append((kind, payload))
            self._waiting_bytes += size
        else:
            self._launch(kind, payload)
        return True

    def _launch(self, kind: int, payload: bytes) -> None:
        network = self._network
        due = network.loop.now + network.delay() + len(payload) / network.bytes_per_s
        if network.slow_s:
            due += max(network.slow_s.get(end.node_id, 0.0) for end in (self.sender, self.receiver))
        if due > self._last_due:  # noqa: PLR1730 - `max` costs more
            self._last_due = due
        self._flight.append((self._last_due, kind, payload))
        self._flight_bytes += len(payload) + FRAME_OVERHEAD_BYTES
        if not self._armed:
            self._armed = True
            network.loop.schedule(self._last_due, self._arrive, (), None)

    def go_on(self, delay: float) -> None:
        """Deliver the frames that a cut held back."""
        if self._flight and not self._armed:
            self._armed = True
            self._network.loop.call_later(delay, self._arrive)

    def _arrive(self) -> None:
        self._armed = False
        network, sender, receiver = self._network, self.sender.node_id, self.receiver
        if network.is_cut(sender, receiver.node_id):
            return
        now = network.loop.now
        while self._open and self._flight and self._flight[0][0] <= now:
            _, kind, payload = self._flight.popleft()
            self._flight_bytes -= len(payload) + FRAME_OVERHEAD_BYTES
            network.frames_delivered += 1
            receiver.handler.frame_received(sender, self._incarnation, kind, payload)
        if not self._open:
            return
        while self._waiting and self._flight_bytes < IN_FLIGHT_BYTES:
            kind, payload = self._waiting.popleft()
            self._waiting_bytes -= len(payload) + FRAME_OVERHEAD_BYTES
            self._launch(kind, payload)
        if self._flight and not self._armed:
            self._armed = True
            network.loop.schedule(self._flight[0][0], self._arrive, (), None)

    def reset(self, reason: str) -> None:
        """The receiver or the network broke the connection; both ends learn this later."""
        if self._open:
            self.close()
            network = self._network
            reachable = not network.is_cut(self.receiver.node_id, self.sender.node_id)
            network.loop.call_later(network.delay() if reachable else DEAD_S, self.sender.lost, self, reason)

    def end(self, reason: str) -> None:
        """The sender gives the connection up."""
        if self._open:
            self.close()
            self.sender.forget(self)
            self._network.loop.call_soon(self.sender.lost, self, reason)

    def close(self) -> None:
        """Lose the connection, and tell the receiver unless the network is cut."""
        if self._open:
            self._lose()
            network = self._network
            if not network.is_cut(self.sender.node_id, self.receiver.node_id):
                network.loop.call_later(network.delay(), self.receiver.caller_left, self)

    def vanish(self) -> None:
        """Lose the connection; nobody is told."""
        if self._open:
            self._lose()

    def _lose(self) -> None:
        self._open = False
        self._network.links_broken += 1
        self._network.frames_lost += len(self._flight) + len(self._waiting)
        self._flight.clear()
        self._waiting.clear()
        self._flight_bytes = self._waiting_bytes = 0


class _Dialler:
    """The state of one process's link to one peer."""

    __slots__ = ("backoff_s", "channel", "counts", "is_unanswered", "pausing", "redials", "reported", "up_since")

    def __init__(self) -> None:
        self.channel: _Channel | None = None
        self.reported: _Channel | None = None
        """The channel that the handler knows to be up."""
        self.up_since = 0.0
        self.redials: list[float] = []
        self.is_unanswered = False
        self.backoff_s = BACKOFF_S_MIN
        self.pausing: asyncio.TimerHandle | None = None
        self.counts = dict.fromkeys(
            ("bytes_sent", "frames_sent", "frames_refused", "dials", "dials_failed", "links_lost"), 0
        )


class SimulatedLinks:
    """`core.ports.PeerLinks` of one simulated process."""

    handler: PeerHandler

    def __init__(self, network: SimulatedNetwork, node_id: NodeId, peers: Sequence[NodeId]) -> None:
        self.node_id = node_id
        self._network = network
        self._dials = {peer: _Dialler() for peer in peers}
        self._callers: dict[NodeId, _Channel] = {}
        """The newest connection from each peer."""
        self._hung_up: set[NodeId] = set()
        self._alive = False

    # --- core.ports.PeerLinks ---

    def start(self, handler: PeerHandler) -> None:
        """Listen and dial."""
        self.handler = handler
        self._alive = True
        self._network.add(self)
        for peer, dial in self._dials.items():
            self._network.loop.call_soon(self._dial, peer, dial)

    def set_peers(self, endpoints: Mapping[NodeId, str]) -> None:
        """See `core.ports.PeerLinks.set_peers`. Endpoints are ignored: nodes are found by their id."""
        wanted = [peer for peer in endpoints if peer != self.node_id]
        for peer in [peer for peer in self._dials if peer not in wanted]:
            dial = self._dials.pop(peer)
            if dial.pausing is not None:
                dial.pausing.cancel()
            if dial.channel is not None:
                dial.channel.vanish()
            if self._alive:
                if dial.reported is not None:
                    self._network.loop.call_soon(self._parted, peer)
                for channel in self._network.into(self.node_id):
                    if channel.sender.node_id == peer:
                        channel.reset("it is no member of the cluster any more")
        for peer in wanted:
            if peer not in self._dials:
                dial = self._dials[peer] = _Dialler()
                if self._alive:
                    self._network.loop.call_soon(self._dial, peer, dial)

    def _parted(self, peer: NodeId) -> None:
        """Report that the link to a removed peer is down, before a new one can come up."""
        if self._alive:
            self.handler.link_down(peer, "it is no member of the cluster any more")

    def fetch(self, peer: NodeId, request: bytes) -> AsyncGenerator[bytes]:
        """See `core.ports.PeerLinks.fetch`."""
        return self._fetch(peer, request)

    async def _fetch(self, peer: NodeId, request: bytes) -> AsyncGenerator[bytes]:
        network = self._network
        refused = ""
        if peer not in self._dials or not self._alive:
            refused = "it is no peer of this node, or this node stops"
        else:
            await asyncio.sleep(network.delay())
            there = network.node(peer)
            if not network.passes(self.node_id, peer) or there is None:
                await asyncio.sleep(CONNECT_TIMEOUT_S if there is not None else network.delay())
                refused = "no connection"
            elif network.streams_served(there) >= STREAMS_MAX:
                refused = f"refused: node {peer} serves {STREAMS_MAX} streams already; ask again later"
            else:
                mine, theirs = self.handler.greet(), there.handler.greet()
                refused = network.refusal(self, there, stream=True) or self.handler.admit(theirs) or ""
        if refused:
            msg = f"stream from node {peer}: {refused}"
            raise RemoteError(msg)
        assert there is not None
        with network.stream(self, there) as stream:
            async with contextlib.aclosing(stream.items(mine.incarnation, request)) as items:
                async for item in items:
                    yield item

    def send(self, peer: NodeId, kind: int, parts: Sequence[bytes], *, urgent: bool = False) -> bool:
        """See `core.ports.PeerLinks.send`."""
        dial = self._dials.get(peer)
        if dial is None or dial.channel is None or not self._alive:
            if dial is not None:
                dial.counts["frames_refused"] += 1
            return False
        payload = b"".join(parts)
        if len(payload) > PEER_FRAME_BYTES_MAX or kind < FIRST_FOREIGN_KIND:
            msg = (
                f"frame of kind {kind} and {len(payload)} bytes must not be sent; the largest is {PEER_FRAME_BYTES_MAX}"
            )
            raise LocalError(msg)
        if not dial.channel.send(kind, payload, urgent=urgent):
            dial.counts["frames_refused"] += 1
            return False
        dial.counts["frames_sent"] += 1
        dial.counts["bytes_sent"] += len(payload)
        return True

    async def stop(self) -> None:
        """Close everything."""
        self.vanish("connection closed by the peer")

    def statistics(self) -> dict[NodeId, dict[str, float]]:
        """Per peer, the figures of the real links as far as they mean something here."""
        return {
            peer: dial.counts
            | {
                "up": float(dial.channel is not None),
                "bytes_waiting": dial.channel.waiting_bytes if dial.channel is not None else 0,
            }
            for peer, dial in self._dials.items()
        }

    # --- for the network ---

    def channels(self) -> list[_Channel]:
        """Standing connections dialled here."""
        return [dial.channel for dial in self._dials.values() if dial.channel is not None]

    def vanish(self, reason: str) -> None:
        """This process is gone; peers' connections to it break."""
        if not self._alive:
            return
        self._alive = False
        for channel in self._network.into(self.node_id):
            channel.reset(reason)
        self._network.break_streams(self, reason)
        for dial in self._dials.values():
            if dial.channel is not None:
                dial.channel.close()
                dial.channel = None
            if dial.pausing is not None:
                dial.pausing.cancel()
        self._network.remove(self)

    def forget(self, channel: _Channel) -> None:
        """Take no more frames for this connection."""
        dial = self._dials.get(channel.receiver.node_id)
        if dial is not None and dial.channel is channel:
            dial.channel = None

    def lost(self, channel: _Channel, reason: str) -> None:
        """Tell the owner, then dial again."""
        peer = channel.receiver.node_id
        dial = self._dials.get(peer)
        if not self._alive or dial is None or dial.reported is not channel:
            return
        self.forget(channel)
        dial.reported = None
        dial.counts["links_lost"] += 1
        self.handler.link_down(peer, reason)
        if self._network.loop.now - dial.up_since >= BACKOFF_S_MIN:
            dial.redials = list(REDIAL_PAUSES_S)
        self._pause(peer, dial)

    def caller_came(self, channel: _Channel) -> None:
        """A peer has connected."""
        self._callers[channel.sender.node_id] = channel
        self._hung_up.discard(channel.sender.node_id)

    def caller_left(self, channel: _Channel) -> None:
        """The other side has closed a connection to this process."""
        peer = channel.sender.node_id
        if self._callers.get(peer) is channel:
            self._hung_up.add(peer)
            self._report_if_gone(peer)

    def _unanswered(self, peer: NodeId, dial: _Dialler) -> None:
        if dial.channel is None:
            dial.is_unanswered = True
            self._report_if_gone(peer)

    def _report_if_gone(self, peer: NodeId) -> None:
        """By the rule of `peers.tcp`."""
        dial = self._dials.get(peer)
        if self._alive and dial is not None and dial.is_unanswered and peer in self._hung_up:
            self._hung_up.discard(peer)
            self.handler.peer_gone(peer, self._network.delay() + self._network.delay())

    # --- dialling ---

    def _wants(self, peer: NodeId, dial: _Dialler) -> bool:
        """Whether this is still how the peer is dialled: it may have left, or left and come back."""
        return self._alive and self._dials.get(peer) is dial

    def _dial(self, peer: NodeId, dial: _Dialler) -> None:
        if not self._wants(peer, dial):
            return
        dial.pausing = None
        dial.counts["dials"] += 1
        network = self._network
        if network.is_silent(self.node_id, peer):
            network.loop.call_later(SILENT_S_MIN, self._unanswered, peer, dial)
            is_cut = not network.passes(self.node_id, peer)
            network.loop.call_later(CONNECT_TIMEOUT_S if is_cut else SYN_AGAIN_S, self._failed, peer, dial)
        else:
            network.loop.call_later(network.delay(), self._knock, peer, dial)

    def _failed(self, peer: NodeId, dial: _Dialler) -> None:
        if self._wants(peer, dial):
            dial.counts["dials_failed"] += 1
            self._pause(peer, dial)

    def _pause(self, peer: NodeId, dial: _Dialler) -> None:
        if dial.redials:
            dial.pausing = self._network.loop.call_later(dial.redials.pop(0), self._dial, peer, dial)
            return
        pause = dial.backoff_s * self._network.chance.uniform(0.5, 1.0)
        dial.backoff_s = min(2 * dial.backoff_s, BACKOFF_S_MAX)
        dial.pausing = self._network.loop.call_later(pause, self._dial, peer, dial)

    def _knock(self, peer: NodeId, dial: _Dialler) -> None:
        """The greeting arrives at the peer, which judges it."""
        if not self._wants(peer, dial):
            return
        network = self._network
        there = network.node(peer)
        if there is None or not network.passes(self.node_id, peer) or (self.node_id, peer) in network.rejected:
            if not dial.redials:
                self._unanswered(peer, dial)
            self._failed(peer, dial)
            return
        refused = network.refusal(self, there)
        if refused is not None:
            network.loop.call_later(network.delay(), self._refused, peer, dial, refused)
            return
        network.loop.call_later(network.delay(), self._answered, there, dial, there.handler.greet())
        there.hurry(self.node_id)

    def _refused(self, peer: NodeId, dial: _Dialler, reason: str) -> None:
        if self._wants(peer, dial):
            self._failed(peer, dial)
            self.handler.turned_away(peer, reason)

    def hurry(self, peer: NodeId) -> None:
        """The peer is certainly there: dial it now."""
        dial = self._dials.get(peer)
        if dial is not None and dial.pausing is not None:
            dial.pausing.cancel()
            dial.pausing = self._network.loop.call_later(BACKOFF_S_MIN / 2, self._dial, peer, dial)

    def _answered(self, there: SimulatedLinks, dial: _Dialler, greeting: Greeting) -> None:
        """The peer's answer arrives; we judge it as well."""
        peer = there.node_id
        if not self._wants(peer, dial):
            return
        network = self._network
        if network.node(peer) is not there or not network.passes(self.node_id, peer):
            self._failed(peer, dial)
            return
        if self.handler.admit(greeting) is not None:
            self._failed(peer, dial)
            return
        dial.backoff_s = BACKOFF_S_MIN
        dial.channel = dial.reported = _Channel(network, self, there)
        dial.up_since, dial.redials, dial.is_unanswered = network.loop.now, [], False
        there.caller_came(dial.channel)
        self.handler.link_up(peer, greeting)
