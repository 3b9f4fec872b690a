"""
Hostile bytes through the entry of the client port, `Connection.data_received`, without sockets: a million in a minute.

Behind it are the real edge and the real state machine, so a write that is accepted is also applied. Nothing may be
raised, no request may find a defect, every reply must be one, and a client that is gone leaves nothing behind.
"""

from __future__ import annotations

import argparse
import heapq
import itertools
import random
import sys
import time
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

from abuse.inputs import client_inputs, streams
from kvorum.cache.caches import Caches
from kvorum.cache.service import CacheService
from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.core.codec import TAG
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.status import NodeReport
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.expiry.expiry import lease_not_found
from kvorum.thrift.adapter.watch import TIMEOUT_MS_MAX
from kvorum.thrift.server import ThriftServer
from kvorum.thrift.settings import ThriftSettings
from kvorum_client._connections.wire import MessageScanner
from kvorum_sim.memory_engine import MemoryEngine

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from kvorum.thrift.connection import Connection

TURNS_MAX: Final = 10_000
"""Callbacks that one input may cause."""

CPU_S_MAX: Final = 1.0
"""Processor time of one input of a few kilobytes; a thousand times what the slowest takes."""

CACHE_BYTES: Final = 4 * 1024 * 1024


class Turns:
    """The part of an event loop that the edge needs, on a time of its own."""

    def __init__(self) -> None:
        self.now = 1000.0
        self._due: list[tuple[float, int, Timer]] = []
        self._numbers = itertools.count()

    def time(self) -> float:
        """Seconds."""
        return self.now

    def call_soon(self, callback: Callable[..., object], *arguments: object) -> Timer:
        """Call back in the next turn."""
        return self.call_later(0.0, callback, *arguments)

    def call_later(self, delay_s: float, callback: Callable[..., object], *arguments: object) -> Timer:
        """Call back after so long."""
        timer = Timer(callback, arguments)
        heapq.heappush(self._due, (self.now + delay_s, next(self._numbers), timer))
        return timer

    def run(self, seconds: float = 0.0) -> None:
        """Do what is due, and what will be within so long."""
        end = self.now + seconds
        for _ in range(TURNS_MAX):
            if not self._due or self._due[0][0] > end:
                self.now = end
                return
            self.now, _, timer = heapq.heappop(self._due)
            if not timer.cancelled:
                timer.callback(*timer.arguments)
        message = f"not done after {TURNS_MAX} turns"
        raise AssertionError(message)


class Timer:
    """What `Turns` gives for a callback."""

    def __init__(self, callback: Callable[..., object], arguments: tuple[object, ...]) -> None:
        self.callback = callback
        self.arguments = arguments
        self.cancelled = False

    def cancel(self) -> None:
        """Never call back."""
        self.cancelled = True


class Transport:
    """A client that takes everything."""

    def __init__(self) -> None:
        self.sent = bytearray()
        self.closing = False
        self.protocol: Connection | None = None

    def set_protocol(self, protocol: Connection) -> None:
        """Another kind of connection goes on: the client speaks another form of Thrift."""
        self.protocol = protocol

    def write(self, data: bytes) -> None:
        """Take bytes."""
        self.sent += data

    def writelines(self, parts: Iterable[bytes]) -> None:
        """Take bytes."""
        self.sent += b"".join(parts)

    def set_write_buffer_limits(self, high: int) -> None:
        """It never fills."""

    def pause_reading(self) -> None:
        """All is sent already."""

    def resume_reading(self) -> None:
        """All is sent already."""

    def get_write_buffer_size(self) -> int:
        """Nothing waits."""
        return 0

    def is_closing(self) -> bool:
        """Whether the node has hung up."""
        return self.closing

    def close(self) -> None:
        """Hang up."""
        self.closing = True

    abort = close

    def get_extra_info(self, _name: str) -> tuple[str, int]:
        """Where the client is."""
        return "192.0.2.1", 4242


class Node:
    """An edge over a state machine in memory; a write is applied at once."""

    default_level = "read_index"
    witnesses = None

    def __init__(self, *, faults: bool = False) -> None:
        self.turns = Turns()
        self.executor = KvStoreExecutor(MemoryEngine())
        settings = ThriftSettings(port=0, faults_enabled=faults)
        self.defects: list[BaseException] = []
        self._followers: list[Any] = []
        scheduler = Scheduler(self.turns.time, self.turns.call_soon)
        self.server = ThriftServer(
            self,
            self.executor,
            settings,
            scheduler,
            clock=self.turns.time,
            on_defect=self.defects.append,
            logger=_Silent(),
        )
        self.server.edge.cache = _cache_of_a_single_node(self.turns, scheduler)
        self.server.attach(self.turns)  # type: ignore[arg-type]

    def write(self, body: bytes, pending: Any, _received: float, _deadline: float) -> None:
        """Apply."""
        index = self.executor.applied_index + 1
        entry = Entry.create(index, 1, EntryKind.COMMAND, 1, TAG.pack(1, 1, index) + body)
        pending.decided(index, self.executor.apply_group([entry])[0])
        followers, self._followers = self._followers, []
        for follower in followers:
            follower.serve()

    def renew(self, lease_id: int, pending: Any, _received: float, _deadline: float) -> None:
        """Renew what there is."""
        lease = self.executor.lifetimes.leases.get(lease_id)
        if lease is None:
            pending.refused(lease_not_found(lease_id))
        else:
            pending.renewed(lease.ttl_ms)

    def knows(self, *_: object) -> bool:
        """It misses no change of rights, as it is alone."""
        return True

    def is_recent(self, _: float) -> bool:
        """The same."""
        return True

    def barred(self) -> None:
        """Nobody outvotes a node that is alone."""

    def when_barred(self, _: object) -> None:
        """That is never."""

    def follow(self, pending: Any) -> None:
        """Tell it of the next write."""
        self._followers.append(pending)

    def read(self, _level: str, _pending: Any, _received: float, _deadline: float, _marks: bytes = b"") -> bool:
        """Read now."""
        return True

    def read_at(self, version: int, pending: Any, _received: float, _deadline: float) -> bool:
        """Read now what is readable."""
        refusal = self.executor.check_readable(version)
        if refusal is None and version > self.executor.applied_index:
            refusal = Refusal(ErrorCode.FUTURE_VERSION, "not applied here")
        if refusal is not None:
            pending.refused(refusal)
        return refusal is None

    def report(self) -> NodeReport:
        """A cluster of nobody."""
        return NodeReport(0, "leader", 1, 0, "localhost:9090", 1, 1, 0, 1.0, ())

    def take(self, pieces: Iterable[bytes]) -> None:
        """
        Serve one client that sends these pieces and hangs up.

        Raises:
            AssertionError: Something is wrong with how it was served.
        """
        transport = Transport()
        first = connection = transport.protocol = self.server.connection()
        connection.connection_made(transport)  # type: ignore[arg-type]
        for piece in pieces:
            if not transport.closing:
                connection.data_received(piece)
                connection = transport.protocol
        self.turns.run()
        if not transport.closing:
            connection.eof_received()
            self.turns.run()
        if not transport.closing:
            self.turns.run(max(self.server.settings.request_timeout_s, TIMEOUT_MS_MAX / 1000))
            assert transport.closing, "a call was not answered in time"
        connection.connection_lost(None)
        assert not self.defects, f"a request found a defect: {self.defects[0]!r}"
        if connection is first:
            read_replies(transport.sent)
        edge = self.server.edge
        assert edge.large_replies.used == edge.backlog.budget.used == 0, "memory was not given back"


def _cache_of_a_single_node(turns: Turns, scheduler: Scheduler) -> CacheService:
    """The real memory cache, on a node that leads and has no peers to ask."""
    consensus: Any = SimpleNamespace(
        standing=SimpleNamespace(is_leader=True, may_serve=True, term=1, has_peers=False),
        contacts=SimpleNamespace(greetings={}),
        manager=SimpleNamespace(send=None),
        reads=None,
        clock=turns.time,
        nonce=1 << 32,
    )
    dependencies: Any = SimpleNamespace(
        loop=turns, scheduler=scheduler, logger=None, wall_ms=lambda: int(turns.time() * 1000)
    )
    return CacheService(consensus, dependencies, Caches(CACHE_BYTES), redirects=False)


class _Silent:
    """A log that nobody reads."""

    def __getattr__(self, _level: str) -> Callable[..., None]:
        return lambda *_, **__: None


def read_replies(sent: bytearray) -> None:
    """Check that these are whole replies and nothing else."""
    at, scanner = 0, MessageScanner()
    while at < len(sent):
        at = scanner.find_end(sent, at)
        assert at, "a reply was cut short"


def play(seed: int, block: int) -> list[str]:
    """One block; what went wrong."""
    node = Node(faults=block % 4 == 0)
    chance = random.Random(f"pieces {seed} {block}")
    problems = []
    for number, inputs in streams(client_inputs(seed, block)):
        data = b"".join(inputs)
        at = chance.randrange(len(data) + 1) if chance.random() < 0.3 else len(data)
        began = time.process_time()
        try:
            node.take((data[:at], data[at:]) if at < len(data) else (data,))
            used_s = time.process_time() - began
            assert used_s < CPU_S_MAX, f"it took {used_s:.1f} s"
        except Exception as error:  # noqa: BLE001 - whatever it is, it is a finding
            problems.append(
                f"parser: from input {number} of seed {seed}, block {block}: {type(error).__name__}: {error}"
            )
            node = Node()
    return problems


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Play one block of hostile bytes again.")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--block", type=int, required=True)
    taken = parser.parse_args()
    found = play(taken.seed, taken.block)
    print(*found or ["nothing is wrong"], sep="\n")
    sys.exit(bool(found))
