"""
Three nodes, a healthy client whose calls are timed, and hostile or harmless crowds beside it.

An attack is a number of hostile clients, all in a process of their own. While they are at work a healthy client reads
and writes on the leader. Afterwards as many harmless clients send their requests at the rate that the attack had, and
the healthy client is timed again. Both times are reported and not judged: they vary with the machine.
"""

from __future__ import annotations

import asyncio
import contextlib
import multiprocessing
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

import kvorum_idl
from kvorum.testing import LocalCluster, LocalNode, wait_for
from kvorum_client._connections.wire import MessageScanner, Method

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
    from multiprocessing.sharedctypes import Synchronized
    from types import TracebackType

    Client = Callable[["Target", int, Callable[[], None]], Awaitable[None]]

GROWTH_MIB_MAX: Final = 300.0
"""Memory of each node above what it had before."""

PAUSE_S: Final = 0.01
"""Between two calls of the healthy client."""

WARM_S: Final = 1.0
"""Before an attack, the calls of the healthy client are warmed up."""

DIGEST_S: Final = 4.0
"""Before that, if much was written: it still costs the nodes work, which would count as the attack's."""

SETTLED_S: Final = 0.1
SETTLE_S_MAX: Final = 30.0
"""A cluster has settled when calls take no longer than the former again; it must within the latter after an attack."""


class Missed(str):
    """A problem that a slow machine alone can cause. `--report-times` forgives it."""

    __slots__ = ()


def faults(problems: Iterable[str]) -> list[str]:
    """The problems that are no missed times."""
    return [problem for problem in problems if not isinstance(problem, Missed)]


def outcome(problems: Sequence[str]) -> str:
    """The first word of a part's line."""
    return "FAILED" if faults(problems) else "slow  " if problems else "ok    "


# --- the client contract -------------------------------------------------------------------------------------------

READ_VERSION: Final = Method("getReadVersion")
GET: Final = Method("get")
SET: Final = Method("setKey")
RANGE: Final = Method("getRange")
COMMIT: Final = Method("atomicCommit")
AUTHENTICATE: Final = Method("authenticate")


def get(key: bytes) -> bytes:
    """Bytes of a linearizable read."""
    return GET.encode(GET.request({"key": key}), 0)


def put(key: bytes, value: bytes) -> bytes:
    """Bytes of a write."""
    return SET.encode(SET.request({"key": key, "value": value}), 0)


def get_range(**fields: object) -> bytes:
    """Bytes of a range read."""
    return RANGE.encode(RANGE.request(fields), 0)


def commit(
    operations: Sequence[tuple[str, bytes, bytes, str | None]], read_version: int = 0, **fields: object
) -> bytes:
    """Bytes of a transaction of operations: type, key, value, column family."""
    made = [kvorum_idl.Operation(type=t, key=key, value=value, column_family=f) for t, key, value, f in operations]
    fields = {"read_conflict_keys": [], "read_version": read_version, "operations": made} | fields
    return COMMIT.encode(COMMIT.request(fields), 0)


class Line:
    """One connection to a node, for whole messages or parts of them."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._buffer = bytearray()

    async def send(self, data: bytes) -> None:
        """Write bytes; returns once the node, or a buffer, has most of them."""
        self.writer.write(data)
        await self.writer.drain()

    async def call(self, message: bytes) -> bytes:
        """Send one message; its reply."""
        await self.send(message)
        scanner = MessageScanner()
        while not (end := scanner.find_end(self._buffer, 0)):
            data = await self.reader.read(1 << 18)
            if not data:
                raise ConnectionResetError
            self._buffer += data
        reply = bytes(self._buffer[:end])
        del self._buffer[:end]
        return reply


@contextlib.asynccontextmanager
async def connect(port: int) -> AsyncIterator[Line]:
    """A connection that is cut off at the end, whatever still waits in it."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield Line(reader, writer)
    finally:
        writer.transport.abort()


# --- the cluster ---------------------------------------------------------------------------------------------------


@dataclass
class Target:
    """Where clients go."""

    ports: list[int]
    """Client ports of all nodes; the HTTP ports are 1000 below."""
    leader: int
    """Port of the one that leads."""
    version: int = 0
    """Read version from before there was anything; set by what prepares an attack."""


class Cluster:
    """Three nodes with a leader, and what has become of them since `mark`."""

    def __init__(self, settings: Callable[[Path], str] = lambda _: "") -> None:
        """``settings`` makes further TOML for a folder in which it may keep files."""
        self._folder = tempfile.TemporaryDirectory(prefix="kvorum-abuse-")
        folder = Path(self._folder.name)
        self._nodes = LocalCluster(folder, settings=settings(folder))
        self.growth_mib = [0.0] * len(self._nodes.nodes)
        """Most memory of each node above what it had at the mark."""

    def __enter__(self) -> Self:
        self._nodes.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        for node in self._nodes.nodes:
            node.kill()  # their data goes as well
        self._folder.cleanup()

    def target(self) -> Target:
        """Where clients go, once every node is ready."""
        nodes = self._nodes.nodes
        wait_for(lambda: all(node.ready() for node in nodes), "cluster that is ready", nodes)
        return Target([node.port for node in nodes], self._nodes.leader().port)

    def mark(self) -> None:
        """From now on memory and elections count."""
        self._term = self._nodes.nodes[0].status()["term"]
        self._memory = [_resident_mib(node) for node in self._nodes.nodes]
        self._files = [_open_files(node) for node in self._nodes.nodes]

    def look(self) -> None:
        """Note how much memory the nodes have now."""
        now = [_resident_mib(node) for node in self._nodes.nodes]
        self.growth_mib = [max(g, n - m) for g, n, m in zip(self.growth_mib, now, self._memory, strict=True)]

    @property
    def growth(self) -> str:
        """The same in words."""
        return ", ".join(f"{mib:.0f}" for mib in self.growth_mib) + " MiB"

    @property
    def files_kept(self) -> int:
        """Most connections and files that a node has open beyond those at the mark."""
        return max(_open_files(node) - before for node, before in zip(self._nodes.nodes, self._files, strict=True))

    def problems(self) -> list[str]:
        """Nodes that ended, defects in their logs, elections, too much memory."""
        found = []
        for node in self._nodes.nodes:
            if not node.running:
                found.append(f"node {node.node_id} ended:\n{node.tail()}")
            elif "Traceback" in (text := node.text):
                found.append(f"node {node.node_id} found a defect:\n{text[text.index('Traceback') :][:2000]}")
        if not found and (elections := self._nodes.nodes[0].status()["term"] - self._term):
            found.append(Missed(f"{elections} elections"))
        if max(self.growth_mib) > GROWTH_MIB_MAX:
            found.append(f"more than {GROWTH_MIB_MAX:g} MiB of memory")
        return found


def _resident_mib(node: LocalNode) -> float:
    """Of a process that ended: nothing."""
    with contextlib.suppress(OSError):
        return node.resident_mib()
    return 0.0


def _open_files(node: LocalNode) -> int:
    with contextlib.suppress(OSError):
        return len(list(Path(f"/proc/{node.pid}/fd").iterdir()))
    return 0


# --- the healthy client --------------------------------------------------------------------------------------------


@dataclass
class Calls:
    """How the calls of a healthy client went."""

    seconds: list[float] = field(default_factory=list)
    failed: int = 0
    """Connections that broke, and wrong answers."""

    @property
    def p99_ms(self) -> float:
        """99th percentile."""
        taken = sorted(self.seconds)
        return 1000 * taken[len(taken) * 99 // 100] if taken else float("inf")


async def time_calls(target: Target, done: Callable[[], bool], look: Callable[[], None] = lambda: None) -> Calls:
    """Write a value and read it back on the leader, again and again until it is done."""
    calls = Calls()
    while not done():
        try:
            async with connect(target.leader) as line:
                while not done():
                    value = b"value %d" % len(calls.seconds)
                    for message in (put(b"healthy", value), get(b"healthy")):
                        began = time.perf_counter()
                        reply = await line.call(message)
                        calls.seconds.append(time.perf_counter() - began)
                        await asyncio.sleep(PAUSE_S)
                    calls.failed += value not in reply
                    look()
        except OSError:
            calls.failed += 1
            await asyncio.sleep(PAUSE_S)
    return calls


def within(seconds: float) -> Callable[[], bool]:
    """Whether so much time has gone by since now."""
    end = time.monotonic() + seconds
    return lambda: time.monotonic() >= end


# --- attacks -------------------------------------------------------------------------------------------------------


@dataclass
class Attack:
    """Hostile clients, and what they need."""

    name: str
    client: Client
    """The life of client number N, begun again when it ends; it calls back for every request it sends."""
    clients: int
    prepare: Callable[[Target], Awaitable[None]] | None = None
    """Writes what the attack works on."""
    harmless: bytes = get(b"harmless")
    """What harmless clients send, to compare with."""


@dataclass
class Verdict:
    """What became of a cluster under attack."""

    text: str
    problems: list[str]

    def __str__(self) -> str:
        return "\n    ".join([f"{outcome(self.problems)}  {self.text}", *self.problems])


def judge(attack: Attack, seconds: float) -> Verdict:
    """Start a cluster, attack it for so long, compare with as long beside harmless requests, stop it."""
    with Cluster() as cluster:
        target = cluster.target()
        if attack.prepare is not None:
            asyncio.run(attack.prepare(target))
            asyncio.run(time_calls(target, within(DIGEST_S)))
        asyncio.run(time_calls(target, within(WARM_S)))
        cluster.mark()
        with _crowd(attack.client, attack.clients, target) as sent:
            attacked = asyncio.run(time_calls(target, within(seconds), cluster.look))
            requests = sent.value
        if faults(problems := cluster.problems()):
            return Verdict(f"{attack.name}: {requests} requests; memory + {cluster.growth}", problems)
        settled_s = asyncio.run(_settle(target))
        interval_s = attack.clients * seconds / max(1, requests)

        async def harmless(target: Target, number: int, sent: Callable[[], None]) -> None:
            async with connect(target.ports[number % len(target.ports)]) as line:
                due = time.monotonic() + interval_s * number / attack.clients
                await asyncio.sleep(due - time.monotonic())
                while True:
                    sent()
                    await line.call(attack.harmless)
                    due += interval_s
                    await asyncio.sleep(max(0.0, due - time.monotonic()))

        with _crowd(harmless, attack.clients, target):
            calm = asyncio.run(time_calls(target, within(seconds)))
    if attacked.failed:
        problems.append(f"{attacked.failed} calls of a healthy client failed")
    if settled_s >= SETTLE_S_MAX:
        problems.append(Missed(f"calls are still slow {SETTLE_S_MAX:g} s later"))
    text = (
        f"{attack.name}: {requests} requests; p99 of a healthy client {attacked.p99_ms:.1f} ms, beside harmless "
        f"requests {calm.p99_ms:.1f} ms; memory + {cluster.growth}"
    )
    return Verdict(text, problems)


async def _settle(target: Target) -> float:
    """Wait until calls are quick again; the seconds it took, or the longest time allowed."""
    began = time.monotonic()
    late = within(SETTLE_S_MAX)
    while not late():
        calls = await time_calls(target, within(0.5))
        if calls.seconds and max(calls.seconds) < SETTLED_S:
            break
    return time.monotonic() - began


@contextlib.contextmanager
def _crowd(client: Client, clients: int, target: Target) -> Iterator[Synchronized[int]]:
    """So many clients in a process of their own; gives a counter of their requests."""
    context = multiprocessing.get_context("fork")
    sent = context.Value("q", 0)
    process = context.Process(target=lambda: asyncio.run(_live(client, clients, target, sent)), daemon=True)
    process.start()
    try:
        yield sent
    finally:
        process.kill()
        process.join()


async def _live(client: Client, clients: int, target: Target, sent: Synchronized[int]) -> None:
    def count() -> None:
        sent.value += 1

    async def again(number: int) -> None:
        while True:
            with contextlib.suppress(OSError):
                await client(target, number, count)
            await asyncio.sleep(PAUSE_S)

    await asyncio.gather(*(again(number) for number in range(clients)))
