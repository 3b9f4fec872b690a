"""
The Thrift edge of simulated nodes, on simulated sockets.

It records every attempt of every write and its outcome. This shows whether clients have met the rare situations that
their retries are made for.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NoReturn

from kvorum.core.codec import IDENTIFIED, OPCODE_COMMIT, identity_of
from kvorum.core.operations import Applied
from kvorum.thrift.protocol.scanner import Malformed
from kvorum.thrift.server import ThriftServer
from kvorum.thrift.settings import ThriftSettings
from kvorum_client import KvorumClient
from kvorum_sim.abandoned import Ledger
from kvorum_sim.calls import DEADLINE_SLACK_S, UNKNOWN_CODES
from kvorum_sim.probes import Probe
from kvorum_sim.sockets import SimulatedSockets

if TYPE_CHECKING:
    import asyncio
    from collections import Counter
    from collections.abc import Callable

    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import PendingRead, PendingRenewal, PendingWrite
    from kvorum.core.status import NodeReport
    from kvorum_sim.blocking.host import Host
    from kvorum_sim.loop import VirtualLoop
    from kvorum_sim.network import SimulatedNetwork
    from kvorum_sim.process import Process


class Clients:
    """
    The connections between the clients and the nodes of one world.

    Args:
        loop: The virtual loop.
        network: Gives the delays.
        seed: Seed of the sockets.
        probes: Counts rare states.
        violated: Ends the run.
    """

    def __init__(
        self,
        loop: VirtualLoop,
        network: SimulatedNetwork,
        seed: int,
        probes: Counter[str],
        violated: Callable[[str], NoReturn],
    ) -> None:
        self.loop = loop
        self.probes = probes
        self.sockets = SimulatedSockets(loop, network, seed=seed, probes=probes)
        self.attempts: dict[tuple[bytes, int], list[Attempt]] = {}
        """Every attempt of every write that has an identity."""
        self.ledger = Ledger()
        self.violated = violated

    def new_client(
        self, place: str, endpoints: list[str], seed: str, blocking: Host | None = None, **options: Any
    ) -> KvorumClient:
        """Create a client at a place in the network, with random numbers from the seed."""
        chance = random.Random(seed)

        async def connect(
            protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
        ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
            return await self.sockets.connect(place, protocol_factory, host, port)

        connector = connect if blocking is None else blocking.lending(connect)
        options.setdefault("dial_witnesses", True)  # as with TLS
        return KvorumClient(
            endpoints, connector=connector, random=chance, new_client_id=lambda: chance.randbytes(16), **options
        )

    def serve(self, process: Process) -> ThriftServer:
        """Accept clients at a process."""
        server = ThriftServer(
            _WatchedRouting(process, self),
            process.executor,
            ThriftSettings(),
            process.scheduler,
            clock=process.clock,
            wall=lambda: process.wall_ms() / 1000,
            draw=lambda: 1.0,
            on_defect=process.request_failed,
            report_if_damage=process.damage.report_if_damage,
            logger=process.logger,
        )
        server.edge.cache = process.cache
        server.attach(process.loop)
        process.consensus.health.on_aside = server.step_aside
        self.sockets.listen(process.node_id, process.loop, server.connection)
        return server

    def close(self, node_id: NodeId) -> None:
        """Stop accepting clients at a process."""
        self.sockets.close(node_id)

    def crash(self, process: Process, *, power: bool) -> None:
        """A process ends."""
        self.judge(process)
        self.sockets.crash(process.node_id, power=power)

    def judge(self, process: Process) -> None:
        """Check that clients sent only valid messages, unless cut short, and that every write was answered in time."""
        assert process.server is not None
        odd = {
            reason: count
            for reason, count in process.server.malformed_counts.items()
            if count and reason != Malformed.CUT_SHORT
        }
        if odd:
            self.violated(f"{process!r} took what a client sent for malformed: {odd}")
        for attempts in self.attempts.values():
            for attempt in attempts:
                if attempt.process is process and attempt.outcome is None and attempt.is_late:
                    self.violated(f"{attempt} is not decided")


@dataclass(slots=True)
class Attempt:
    """One attempt of a write, at one node."""

    process: Process
    deadline: float
    """By the clock of the process."""
    outcome: Applied | Refusal | None = None
    """None until the write is decided, or if the node crashed first."""

    @property
    def node_id(self) -> NodeId:
        """The node that was asked."""
        return self.process.node_id

    @property
    def is_late(self) -> bool:
        """Whether the answer is overdue (contract section 1.3). A process gets some time after a pause."""
        process = self.process
        rested = process.loop.time() - process.loop.resumed_at > DEADLINE_SLACK_S
        return process.alive and not process.paused and rested and process.clock() - self.deadline > DEADLINE_SLACK_S

    @property
    def certainly_failed(self) -> bool:
        """Whether the client knows that this attempt had no effect."""
        return (
            self.outcome is not None
            and not isinstance(self.outcome, Applied)
            and (self.outcome.code not in UNKNOWN_CODES)
        )


class _WatchedWrite:
    """A write that records its outcome."""

    __slots__ = ("_attempt", "_clients", "_earlier", "_is_commit", "_pending")

    def __init__(
        self, pending: PendingWrite, attempt: Attempt, earlier: list[Attempt], clients: Clients, *, is_commit: bool
    ) -> None:
        self._pending = pending
        self._attempt = attempt
        self._earlier = earlier
        self._clients = clients
        self._is_commit = is_commit

    def decided(self, index: Index, outcome: Applied | Refusal) -> None:
        """Record the outcome and pass it on."""
        attempt, probes = self._attempt, self._clients.probes
        if attempt.is_late:
            self._clients.violated(f"{attempt} is decided late: {outcome}")
        attempt.outcome = outcome
        open_ones = [earlier for earlier in self._earlier if not earlier.certainly_failed]
        if isinstance(outcome, Applied) and open_ones:
            probes[Probe.CLIENT_RESOLVED] += 1
            if self._is_commit and any(earlier.node_id != attempt.node_id for earlier in open_ones):
                probes[Probe.CLIENT_FAILOVER] += 1
        self._pending.decided(index, outcome)


class _WatchedRouting:
    """The real routing; records every write."""

    def __init__(self, process: Process, clients: Clients) -> None:
        self._process = process
        self._routing = process.routing
        self._clients = clients
        self.default_level = process.routing.default_level
        self.witnesses = process.routing.witnesses
        self.barred, self.when_barred = process.routing.barred, process.routing.when_barred

    def write(self, body: bytes, pending: PendingWrite, received: float, deadline: float) -> None:
        identity = identity_of(body)
        if identity is not None:
            earlier = self._clients.attempts.setdefault(identity, [])
            # It may have waited behind earlier requests of its connection, whose replies must leave first.
            attempt = Attempt(self._process, max(deadline, self._process.clock()))
            is_commit = body[0] & ~IDENTIFIED == OPCODE_COMMIT
            pending = _WatchedWrite(pending, attempt, list(earlier), self._clients, is_commit=is_commit)
            earlier.append(attempt)
        self._routing.write(body, pending, received, deadline)

    def read(self, level: str, pending: PendingRead, received: float, deadline: float, marks: bytes = b"") -> bool:
        return self._routing.read(level, pending, received, deadline, marks)

    def read_at(self, version: Index, pending: PendingRead, received: float, deadline: float) -> bool:
        return self._routing.read_at(version, pending, received, deadline)

    def knows(self, pending: PendingRead, received: float, deadline: float) -> bool:
        return self._routing.knows(pending, received, deadline)

    def follow(self, pending: PendingRead) -> None:
        self._routing.follow(pending)

    def renew(self, lease_id: Index, pending: PendingRenewal, received: float, deadline: float) -> None:
        self._routing.renew(lease_id, pending, received, deadline)

    def rights_changed(self) -> None:
        self._routing.rights_changed()

    def is_recent(self, moment: float) -> bool:
        return self._routing.is_recent(moment)

    def report(self) -> NodeReport:
        return self._routing.report()
