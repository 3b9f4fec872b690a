"""Three nodes of kvorum, etcd or Redis on loopback, and what can be seen of their processes."""

import asyncio
import contextlib
import http.client
import json
import signal
import subprocess
import time
from base64 import b64encode
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from bench import machine
from kvorum.testing import Certificates, LocalCluster, Process, find_free_ports, stop_all, wait_for
from kvorum_client import KvorumClient, Tls

NODES = 3
START_S_MAX = 120.0
STOP_S_MAX = 20.0
SETTLE_S_MAX = 600.0
HTTP_OK = 200
WRITERS = 3

Pair = tuple[bytes, bytes]


class BenchError(Exception):
    """The benchmark cannot go on; the text says why."""


class Cluster:
    """
    Processes that were started for one bench and end with it; with certificates, every port has TLS.

    They go on with the data and the ports that an earlier cluster left in the folder.
    """

    name = "cluster"
    protocol = ""
    log_folder = ""

    def __init__(self, folder: Path, certificates: Certificates | None = None) -> None:
        self.certificates = certificates
        self.folder = folder / self.name
        self.folder.mkdir(parents=True, exist_ok=True)
        self.nodes: Sequence[Process] = []
        self.endpoints: list[str] = []

    def __enter__(self) -> Self:
        """Start, and stop again if that fails."""
        try:
            self.start()
        except BaseException:
            stop_all(self.nodes, STOP_S_MAX)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        """End every node, by force if need be."""
        stop_all(self.nodes, STOP_S_MAX)

    def start(self) -> None:
        """Start all nodes and wait until one of them leads."""
        for node in self.nodes:
            node.detached = False  # Linux shares the CPU out by sessions: the nodes stay in that of their load
            node.start()
        self.wait(self.find_leader, "leader")

    def find_leader(self) -> str | None:
        """Endpoint of the node that leads, or None."""
        raise NotImplementedError

    def serves(self, endpoint: str) -> bool:
        """Whether a node has caught up with a leader."""
        raise NotImplementedError

    @property
    def leader(self) -> str:
        """Endpoint of the node that leads."""
        self.check()
        return self.wait(self.find_leader, "leader")

    @property
    def followers(self) -> list[str]:
        """Endpoints of the others."""
        leader = self.leader
        return [endpoint for endpoint in self.endpoints if endpoint != leader]

    def check(self) -> None:
        """Raise if a node has ended."""
        for number, node in enumerate(self.nodes):
            if not node.running:
                raise BenchError(f"{self.name} node {number} ended with status {node.wait()}:\n{node.tail()}")

    def resident_mib(self) -> list[float]:
        """Resident memory of each node now."""
        return [node.resident_mib() for node in self.nodes]

    def cpu_seconds(self) -> list[float]:
        """CPU time of each node since its start."""
        self.check()
        return [machine.cpu_seconds(node.pid) for node in self.nodes]

    def disk_bytes(self) -> list[tuple[int, int]]:
        """For each node, the bytes that its log takes on disk, and those of its other files."""
        return [_allocated(self.data_directory(number), self.log_folder) for number in range(len(self.nodes))]

    def data_directory(self, number: int) -> Path:
        """Where a node keeps its data."""
        return self.folder / f"node_{number}"

    def _ports(self, count: int) -> list[int]:
        kept = self.folder / "ports.json"
        if not kept.exists():
            kept.write_text(json.dumps(find_free_ports(count)))
        return json.loads(kept.read_text())

    def wait(self, look: Callable[[], Any], what: str, timeout_s: float = START_S_MAX) -> Any:
        """The first result of `look` that is true."""
        try:
            return wait_for(look, what, self.nodes, timeout_s)
        except (RuntimeError, TimeoutError) as error:
            raise BenchError(f"{self.name}: {error}") from error


def _allocated(folder: Path, log_folder: str) -> tuple[int, int]:
    sizes = {True: 0, False: 0}
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            sizes[path.is_relative_to(folder / log_folder)] += path.stat().st_blocks * 512
    return sizes[True], sizes[False]


def settle(clusters: Sequence[Cluster]) -> None:
    """Wait until the servers have finished what they do after a start, so that none takes another's CPU."""
    deadline = time.monotonic() + SETTLE_S_MAX
    idle_s = 0.6 * max(1, sum(isinstance(cluster, Kvorum) for cluster in clusters))
    while time.monotonic() < deadline:
        before = sum(sum(cluster.cpu_seconds()) for cluster in clusters)
        time.sleep(5)  # longer than the pause between two passes of kvorum's sweep
        if sum(sum(cluster.cpu_seconds()) for cluster in clusters) - before < idle_s:
            return
    print(f"the servers are still busy {SETTLE_S_MAX:.0f} s after their start; measuring anyway", flush=True)


class Kvorum(Cluster):
    """Some `kvorum serve` processes of this interpreter, with the default settings but for what is given as TOML."""

    name = "kvorum"
    protocol = "thrift"
    log_folder = "log"

    def __init__(
        self, folder: Path, settings: str = "", *, nodes: int = NODES, certificates: Certificates | None = None,
        name: str = "kvorum",
    ) -> None:  # fmt: skip
        self.name = name
        super().__init__(folder, certificates)
        self._cluster = LocalCluster(self.folder, size=nodes, settings=settings, certificates=certificates)
        chosen = json.dumps(self._cluster.endpoints)
        self._cluster.nodes = [self._cluster.make_node(*each) for each in enumerate(self._ports(nodes))]
        config = self._cluster.config
        config.write_text(config.read_text().replace(chosen, json.dumps(self._cluster.endpoints)))
        self.nodes = self._cluster.nodes
        self.endpoints = self._cluster.endpoints
        self.url = f"kvorum://{','.join(self.endpoints)}/bench"

    def fill(self, numbers: range, pair: Callable[[int], Pair], batch: int, **lifetime: float) -> None:
        """Write a key for each number, in commits of `batch` keys."""
        starts = iter(range(0, len(numbers), batch))

        async def write(client: KvorumClient) -> None:
            for start in starts:
                async with client.transaction() as transaction:
                    for number in numbers[start : start + batch]:
                        transaction.set(*pair(number), **lifetime)

        async def write_all() -> None:
            async with KvorumClient(self.endpoints, timeout_s=120.0) as client:
                await asyncio.gather(*(write(client) for _ in range(WRITERS)))

        asyncio.run(write_all())

    def end(self, number: int, how: signal.Signals) -> None:
        """Send a node a signal and wait until its process is gone."""
        node = self.nodes[number]
        node.signal(how)
        try:
            node.wait(STOP_S_MAX)
        except subprocess.TimeoutExpired as error:
            raise BenchError(
                f"{self.name} node {number} goes on {STOP_S_MAX:.0f} s after {how.name}:\n{node.tail()}"
            ) from error

    def grant_lease(self, seconds: int) -> int:
        """A new lease; its id."""

        async def grant() -> int:
            tls = Tls(self.certificates.ca) if self.certificates else None
            async with KvorumClient(self.endpoints, tls=tls) as client:
                return await client.grant_lease(seconds)

        return asyncio.run(grant())

    def serves(self, endpoint: str) -> bool:
        """Ask its readiness probe."""
        return self.nodes[self.endpoints.index(endpoint)].ready()

    def find_leader(self) -> str | None:
        """Ask each node whether it leads."""
        return next((node.endpoint for node in self.nodes if node.leads()), None)


class Etcd(Cluster):
    """Some etcd processes with their default settings, but for the flags."""

    name = "etcd"
    protocol = "grpc"
    log_folder = "member/wal"
    advertised_host = "127.0.0.1"

    def __init__(self, folder: Path, binary: str, *, flags: Sequence[str] = (), nodes: int = NODES) -> None:
        super().__init__(folder)
        self.binary = binary
        self.flags = flags
        ports = self._ports(2 * nodes)
        self._pairs = list(zip(ports[:nodes], ports[nodes:], strict=True))
        """The client port and the peer port of each node."""
        self.endpoints = [f"127.0.0.1:{client}" for client, _ in self._pairs]
        self.nodes = [self._node(number) for number in range(nodes)]

    def version(self) -> str:
        """First line of `etcd --version`."""
        output = subprocess.run([self.binary, "--version"], capture_output=True, text=True, check=True)
        return output.stdout.splitlines()[0]

    def _node(self, number: int) -> Process:
        """One member of a static cluster."""
        client, peer = self._pairs[number]
        advertised = f"http://{self.advertised_host}"
        options = {
            "name": f"n{number}",
            "data-dir": str(self.data_directory(number)),
            "log-level": "error",
            "listen-client-urls": f"http://127.0.0.1:{client}",
            "advertise-client-urls": f"{advertised}:{client}",
            "listen-peer-urls": f"http://127.0.0.1:{peer}",
            "initial-advertise-peer-urls": f"{advertised}:{peer}",
            "initial-cluster": ",".join(f"n{each}={advertised}:{port}" for each, (_, port) in enumerate(self._pairs)),
            "initial-cluster-state": "new",
        }
        flags = [f"--{key}={value}" for key, value in options.items()]
        node = Process([self.binary, *self.flags], flags, self.folder / f"node{number}.out")
        node.not_inherited = ("ETCD_",)
        return node

    def find_leader(self) -> str | None:
        """Ask each node's status through the JSON gateway of its client port; it needs no etcdctl."""
        for node, endpoint in zip(self.nodes, self.endpoints, strict=True):
            status = self.ask(endpoint, "/v3/maintenance/status", {}) if node.running else {}
            if status and status.get("leader") == status["header"]["member_id"]:
                return endpoint
        return None

    def serves(self, endpoint: str) -> bool:
        """Ask it for a linearizable read."""
        return bool(self.ask(endpoint, "/v3/kv/range", {"key": "AA=="}))

    def put(self, endpoint: str, key: bytes, value: bytes, timeout_s: float) -> bool:
        """Whether a node acknowledges a write in time."""
        body = {"key": b64encode(key).decode(), "value": b64encode(value).decode()}
        try:
            return bool(self.ask(endpoint, "/v3/kv/put", body, timeout_s))
        except TimeoutError:
            return False

    def fill(self, numbers: range, pair: Callable[[int], Pair], batch: int) -> None:
        """Write a key for each number, in transactions of `batch` keys, which `--max-txn-ops` must allow."""
        leader = self.leader

        def write(start: int) -> None:
            pairs = ([b64encode(part).decode() for part in pair(number)] for number in numbers[start : start + batch])
            puts = [{"requestPut": {"key": key, "value": value}} for key, value in pairs]
            if not self.ask(leader, "/v3/kv/txn", {"success": puts}, 120):
                raise BenchError(f"etcd refused a transaction of {len(puts)} keys")

        with ThreadPoolExecutor(WRITERS) as writers:
            list(writers.map(write, range(0, len(numbers), batch)))

    def ask(self, endpoint: str, path: str, body: dict[str, Any], timeout_s: float = 5) -> dict[str, Any]:
        """The answer of a node's JSON gateway; empty if it refuses."""
        with contextlib.closing(http.client.HTTPConnection(endpoint, timeout=timeout_s)) as connection:
            connection.request("POST", path, body=json.dumps(body))
            response = connection.getresponse()
            return json.loads(response.read()) if response.status == HTTP_OK else {}


class Redis(Cluster):
    """A primary and its replicas, which sync every write if durable. It needs the Python package `redis`."""

    name = "redis"

    def __init__(self, folder: Path, *, nodes: int = NODES, durable: bool = True) -> None:
        super().__init__(folder)
        self._size, self._durable = nodes, durable

    def start(self) -> None:
        """Start them and wait until the replicas have everything on their disks."""
        ports = self._ports(self._size)
        self.endpoints = [f"127.0.0.1:{port}" for port in ports]
        for number, port in enumerate(ports):
            data = self.data_directory(number)
            data.mkdir(exist_ok=True)
            flags = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(data), "--save", ""]
            flags += ["--appendonly", "yes" if self._durable else "no", "--appendfsync", "always"]
            flags += ["--repl-diskless-sync-delay", "0"]
            flags += ["--hz", "100"]  # how often it looks for timeouts, such as that of WAITAOF
            flags += ["--replicaof", "127.0.0.1", str(ports[0])] if number else []
            self.nodes = [*self.nodes, Process(["redis-server"], flags, self.folder / f"node{number}.out")]
        super().start()

    def find_leader(self) -> str | None:
        """The primary, if no node is still loading, copying or rewriting its data."""
        import redis  # noqa: PLC0415 - the other clusters work without it

        for endpoint in self.endpoints:
            try:
                with redis.Redis.from_url(f"redis://{endpoint}") as client:
                    info = client.info()
            except redis.ConnectionError:
                return None
            busy = info["loading"] or info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"]
            if busy or info.get("master_link_status") == "down":
                return None
        return self.endpoints[0]
