"""Real nodes as processes: start, kill, pause, restart them, and look at them from outside."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import urllib.error
import urllib.request
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from kvorum.testing import LocalCluster, NodeProcess, find_free_ports
from kvorum.testing.settling import is_settled
from tests.support.fork_server import KVORUM, hasty, run
from tests.support.patience import with_patience
from tests.support.waiting import PATIENCE_S, eventually
from tests.support.wire import Connection, ConnectionLost, get, get_status, set_key

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.support.wire import Call, Reply

SMALL_SEGMENTS = f"[wal]\nsegment_bytes = {4 * 2**20}"
"""For a cluster without a `[wal]` of its own. Segments of 64 MiB take most of the CPU time of a node's restart."""
DEFAULT_SEGMENTS = "[wal]"


def kvorum(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run one command to its end."""
    return run([*KVORUM, *arguments])


async def save(file: Path, *flags: str) -> int:
    """Have `kvorum snapshot save` write a file; the index it ends at."""
    done = await asyncio.to_thread(kvorum, "snapshot", "save", str(file), *flags, "-o", "json")
    assert done.returncode == 0, done.stderr
    return int(json.loads(done.stdout)["index"])


async def restore(file: Path, cluster: Cluster, number: int = 0) -> Node:
    """Make a file the first node of a new cluster, and start that; the leader, once every running node serves."""
    flags = ["--config", str(cluster.config), "--node-id", str(number)]
    done = await asyncio.to_thread(kvorum, "snapshot", "restore", str(file), *flags)
    assert done.returncode == 0, done.stderr
    cluster.nodes[number].start()
    return await cluster.ready()


class Node(NodeProcess):
    """A node with any arguments, which is asked over Thrift by a client that owes nothing to kvorum's own."""

    def __init__(
        self, folder: Path, port: int, arguments: Sequence[str], environment: dict[str, str] | None = None
    ) -> None:
        super().__init__(port, arguments, folder / f"out-{port}.log")
        self.folder = self.cwd = folder
        self.environment = environment or {}
        self.program = KVORUM
        self._start_of_output = 0

    def start(self, *flags: str) -> None:
        self._start_of_output = len(self.text)
        super().start(*flags)

    def stop(self, seconds: float = PATIENCE_S) -> int:
        """SIGTERM and wait for the end, which must come; the exit status."""
        self.terminate()
        return self.wait(seconds)

    def wait(self, seconds: float = PATIENCE_S) -> int:
        return super().wait(seconds)

    end = NodeProcess.kill
    page = NodeProcess.status

    @property
    def pid(self) -> int:
        """Process id of its latest start, also after the end."""
        return self.process.pid

    @property
    def last_words(self) -> str:
        """What it has printed since its latest start."""
        return self.text[self._start_of_output :]

    def state_hash(self) -> tuple[int, str]:
        """Applied index and hash of the logical state there."""
        status, body = self.http("/state-hash", 60)
        assert status == 200, body
        found = json.loads(body)
        return found["applied_index"], found["hash"]

    async def connect(self) -> Connection:
        """A new client connection."""
        return await Connection.open(self.endpoint)

    async def call(self, call: Call, seconds: float = 30.0) -> Reply:
        """One call on a connection of its own."""
        async with await self.connect() as connection:
            return await connection.call(call, seconds)

    async def accepts(self) -> bool:
        """Whether something listens on the client port."""
        try:
            async with await self.connect():
                return True
        except OSError:
            return False

    async def status(self) -> Reply | None:
        """Its getStatus, or None if it cannot be asked."""
        try:
            return await self.call(get_status(), 10)
        except OSError, ConnectionLost, TimeoutError:
            return None

    def __repr__(self) -> str:
        return f"node {self.endpoint}"


class Cluster(LocalCluster):
    """Nodes that find their data by the configuration file, and what must become true of them."""

    def __init__(self, folder: Path, nodes: int = 3, settings: str = "", *, patient: bool = True) -> None:
        self.folder = folder
        if patient and nodes > 1:
            settings = with_patience(settings)
        wal = "" if "[wal]" in settings else SMALL_SEGMENTS
        super().__init__(folder, size=nodes, settings=f"\n{settings}\n{wal}\n")

    def make_node(self, number: int, port: int) -> Node:
        arguments = ["--config", str(self.config), "--node-id", str(number)]
        return Node(self.folder, port, [*arguments, "--log-dir", str(self.folder / f"logs{number}")])

    def data_directory(self, number: int) -> Path:
        return self.folder / "data" / f"node_{number}"

    def alone(self) -> Self:
        """No other node will ever call this cluster's only node, so that node need not listen for one."""
        (node,) = self.nodes
        node.program = hasty()
        return self

    def kill(self) -> None:
        """SIGKILL all of them at one moment."""
        for node in self.nodes:
            node.signal(signal.SIGKILL)
        for node in self.nodes:
            node.wait()

    end = kill

    @property
    def running(self) -> list[Node]:
        """Nodes whose process exists."""
        return [node for node in self.nodes if node.running]

    async def serve(self) -> Node:
        """Start every node that does not run, and wait as `ready` does; the leader."""
        self.start()
        return await self.ready()

    async def ready(self) -> Node:
        """
        Wait until each running node serves a write, and the cluster has settled; the leader.

        A test that wants to meet the rise of the cluster version, or a promotion, calls only `start`.
        """
        for node in self.running:
            await eventually(lambda node=node: _writes(node), f"{node} takes a write")  # type: ignore[misc]
        await self.settled()
        return await self.leader()

    async def settled(self) -> None:
        """Wait until the cluster version has risen as far as it can, and all running members vote."""

        async def so() -> bool:
            # A node without peers may have no HTTP port. It raises its version before it opens the client port.
            serves_alone = len(self.nodes) == 1 and await self.nodes[0].accepts()
            try:
                return is_settled([await asyncio.to_thread(node.page) for node in self.running])
            except ConnectionRefusedError:
                return serves_alone

        await eventually(so, "a settled cluster")

    async def leader(self) -> Node:
        """Wait until exactly one running node leads and every other one follows it."""
        found: list[Node] = []

        async def agreed() -> bool:
            replies = [(node, await node.status()) for node in self.running]
            leaders = [node for node, reply in replies if reply is not None and reply.ok and reply.text(5) == "leader"]
            known = {reply.fields.get(7) for _, reply in replies if reply is not None and reply.ok}
            found[:] = leaders
            return len(leaders) == 1 and known == {self.nodes.index(leaders[0])}

        await eventually(agreed, "one leader that all nodes know")
        return found[0]

    async def all_vote(self) -> None:
        """Wait until every node votes, and sees all others vote."""

        async def so() -> bool:
            pages = [await asyncio.to_thread(node.page) for node in self.nodes]
            return all(page["membership"] == "voter" and all(m["voter"] for m in page["members"]) for page in pages)

        await eventually(so, "all nodes vote")

    async def followers(self) -> list[Node]:
        """Running nodes that do not lead."""
        leader = await self.leader()
        return [node for node in self.running if node is not leader]

    async def same_state(self) -> tuple[int, str]:
        """Wait until all nodes show one state hash at one applied index."""
        hashes: list[tuple[int, str]] = []

        async def equal() -> bool:
            hashes[:] = [await asyncio.to_thread(node.state_hash) for node in self.nodes]
            by_index: dict[int, set[str]] = {}
            for index, digest in hashes:
                by_index.setdefault(index, set()).add(digest)
            assert all(len(digests) == 1 for digests in by_index.values()), f"replicas differ at one index: {hashes}"
            return len(by_index) == 1

        await eventually(equal, "the same applied index and state hash on all nodes")
        return hashes[0]

    async def holds(self, wanted: dict[bytes, bytes]) -> None:
        """Check that each node shows every pair by a local read, once all have applied the same entries."""
        await self.same_state()
        for node in self.nodes:
            await _holds(node, wanted)

    async def is_one(self, wanted: dict[bytes, bytes]) -> None:
        """Wait until all nodes vote in one cluster; each shows every pair by local and by linearizable reads."""
        await self.ready()
        await self.all_vote()
        assert len({node.page()["cluster_id"] for node in self.nodes}) == 1
        await self.holds(wanted)
        for node in self.nodes:
            await _holds(node, wanted, "read_index")

    def describe(self, lines: int = 60) -> str:
        """Ends of all nodes' outputs, for a test that failed."""
        parts = []
        for node in self.nodes:
            status = None if node.process is None else node.process.poll()
            parts += [f"=== {node}, exit status {status}", *node.text.splitlines()[-lines:]]
        return "\n".join(parts)


@contextlib.contextmanager
def shared(cluster: Cluster) -> Iterator[Cluster]:
    """Serve the tests of a file that break nothing. As with `make_cluster`, no node may print a traceback."""
    try:
        asyncio.run(cluster.serve())
        yield cluster
    finally:
        cluster.end()
    for node in cluster.nodes:
        assert "Traceback (most recent call last)" not in node.text, f"{node} printed a traceback:\n{node.text}"


async def _writes(node: Node) -> bool:
    try:
        return (await node.call(set_key(b"ready", b"1"))).ok
    except OSError, ConnectionLost, TimeoutError:
        assert node.running, f"{node} ended:\n{node.last_words}"
        return False


async def _holds(node: Node, wanted: dict[bytes, bytes], consistency: str = "local") -> None:
    items = list(wanted.items())
    async with await node.connect() as connection:
        for at in range(0, len(items), 500):
            part = items[at : at + 500]
            replies = await asyncio.gather(*(connection.submit(get(key, consistency)) for key, _ in part))
            for (key, value), reply in zip(part, replies, strict=True):
                assert reply.value == value, f"{node} shows {reply.value!r} for {key!r}, not {value!r}"


async def voters(node: Node, wanted: set[int]) -> None:
    """Wait until a node sees exactly these voters and no learners."""

    async def so() -> bool:
        members = (await asyncio.to_thread(node.page))["members"]
        return {member["node_id"] for member in members} == wanted and all(member["voter"] for member in members)

    await eventually(so, f"{node} sees the voters {wanted}")


async def says(node: Node, text: str) -> None:
    """Wait until a node has printed something since its latest start."""

    async def so() -> bool:
        return text in node.last_words

    await eventually(so, f"{node} says {text!r}")


async def waits_for(node: Node, what: str) -> None:
    """Wait until a node without data says on its status page and in its log what it waits for."""

    async def so() -> bool:
        return what in (await asyncio.to_thread(node.page)).get("waits_for", "") and what in node.last_words

    await eventually(so, f"{node} waits for {what!r}")


async def take_no_write(nodes: Sequence[Node], seconds: float = 3.0) -> None:
    """Ask each node for a write that may take so long: none of them acknowledges it."""
    call = set_key(b"nobody", b"takes this", deadline_ms=int(seconds * 1000))
    for node, reply in zip(nodes, await asyncio.gather(*(node.call(call) for node in nodes)), strict=True):
        assert reply.code in {"UNAVAILABLE", "TIMEOUT"}, f"{node}: {reply}"


# --- load ----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Outcomes:
    """What writers were told about their writes, each to a key of its own."""

    acknowledged: dict[bytes, bytes]
    refused: set[bytes]
    """Certainly not applied: the code promises it."""
    unknown: set[bytes]


CERTAINLY_NOT_APPLIED = {"UNAVAILABLE", "OVERLOADED", "NOT_LEADER"}
AHEAD = 10
"""Writes of each client at full speed after a wait, so that what the test does next meets some under way."""
WRITER_PAUSE_S = 0.02


async def write(node: Node, count: int, prefix: bytes = b"w") -> dict[bytes, bytes]:
    """Have so many writes acknowledged, or a few more; all of them."""
    async with Writers([node], 2, prefix) as writers:
        await writers.acknowledged(count)
        return (await writers.finish()).acknowledged


class Writers:
    """
    Clients that write one key after the other through given nodes until told to stop; each key once.

    They write at full speed while `acknowledged` waits, and with pauses while the test waits for something else.
    """

    def __init__(self, nodes: Sequence[Node], clients: int = 6, prefix: bytes = b"w") -> None:
        self._nodes = nodes
        self._clients = clients
        self._prefix = prefix
        self._stop = asyncio.Event()
        self._wanted = 0
        self._tasks: list[asyncio.Task[None]] = []
        self.outcomes = Outcomes({}, set(), set())

    def __len__(self) -> int:
        return len(self.outcomes.acknowledged)

    async def __aenter__(self) -> Self:
        self._tasks = [asyncio.create_task(self._write(number)) for number in range(self._clients)]
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.finish()

    async def finish(self) -> Outcomes:
        """Stop, wait for replies that are due, tell what happened."""
        self._stop.set()
        await asyncio.gather(*self._tasks)
        return self.outcomes

    async def acknowledged(self, more: int) -> None:
        """Wait for so many further acknowledgements."""
        self._wanted = wanted = len(self) + more
        await eventually(lambda: len(self) >= wanted, f"{more} more acknowledged writes", pause=0.002)

    async def _write(self, client: int) -> None:
        connection: Connection | None = None
        count = 0
        try:
            while not self._stop.is_set():
                node = self._nodes[(client + count) % len(self._nodes)] if connection is None else None
                try:
                    if node is not None:
                        connection = await node.connect()
                except OSError, TimeoutError:
                    count += 1
                    await asyncio.sleep(0.02)
                    continue
                assert connection is not None
                count += 1
                key = b"%s/%d/%06d" % (self._prefix, client, count)
                if not await self._one(connection, key, b"value of " + key):
                    await connection.close()
                    connection = None
                if len(self) >= self._wanted + self._clients * AHEAD:
                    await asyncio.sleep(WRITER_PAUSE_S)
        finally:
            if connection is not None:
                await connection.close()

    async def _one(self, connection: Connection, key: bytes, value: bytes) -> bool:
        """Write once and book the outcome; False if another connection is needed."""
        try:
            reply = await connection.call(set_key(key, value), 60)
        except ConnectionLost, TimeoutError:
            self.outcomes.unknown.add(key)
            return False
        if reply.ok:
            self.outcomes.acknowledged[key] = value
        elif reply.code in CERTAINLY_NOT_APPLIED:
            self.outcomes.refused.add(key)
        else:
            assert reply.code == "TIMEOUT", f"unexpected outcome of {key!r}: {reply}"
            self.outcomes.unknown.add(key)
        return True


def post(node: Node, action: str, content: dict[str, object]) -> dict[str, Any]:
    """Ask a node's admin page for a change."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{node.port - 1000}/admin/{action}",
        json.dumps(content).encode(),
        {"Content-Type": "application/json"},
        method="POST",
    )
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            found: dict[str, Any] = json.load(response)
    except urllib.error.HTTPError as refusal:
        refusal.close()
        raise
    return found


async def ask(node: Node, action: str, **content: object) -> dict[str, Any]:
    """The same, beside the load."""
    return await asyncio.to_thread(post, node, action, content)


def newcomers(cluster: Cluster, count: int) -> list[Node]:
    """Nodes whose file lists the running ones and themselves."""
    ports = [node.port for node in cluster.nodes] + find_free_ports(count)
    first = len(cluster.nodes)
    endpoints = json.dumps([f"127.0.0.1:{port}" for port in ports])
    config = cluster.folder / "grown.toml"
    config.write_text(
        f"[deployment]\nreplica_endpoints = {endpoints}\n\n"
        f"[database]\nbase_path = {json.dumps(str(cluster.folder / 'data'))}\n"
    )
    nodes = []
    for number, port in enumerate(ports[first:], first):
        arguments = ["--config", str(config), "--node-id", str(number)]
        nodes.append(Node(cluster.folder, port, [*arguments, "--log-dir", str(cluster.folder / f"logs{number}")]))
    cluster.nodes += nodes
    return nodes


DENIED = {"UNAUTHENTICATED", "PERMISSION_DENIED"}


async def refused_at_last(node: Node) -> None:
    """Write without a token, from before the node listens until it says that this is forbidden."""
    heard: set[str | None] = set()

    async def forbidden() -> bool:
        try:
            heard.add((await node.call(set_key(b"k", b"v", deadline_ms=500), 2.0)).code)
        except ConnectionLost, TimeoutError:
            return False
        return bool(heard & DENIED)

    await eventually(forbidden, f"{node} refuses the write", pause=0.01)
    assert None not in heard, "somebody without a token could write"


async def administer(node: Node, *arguments: str) -> str:
    """A command on the machine of a node."""
    done = await asyncio.to_thread(kvorum, *arguments, "--endpoints", node.endpoint)
    assert done.returncode == 0, done.stderr
    return done.stdout
