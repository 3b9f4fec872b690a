"""Three nodes of kvorum, etcd or Redis on loopback, and what can be seen of their processes."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
import subprocess
import time
from typing import TYPE_CHECKING, Any, Self

from kvorum.testing import Certificates, LocalCluster, Process, find_free_ports, stop_all, wait_for
from kvorum_client import KvorumClient, Tls

if TYPE_CHECKING:
    import signal
    from collections.abc import Callable, Sequence
    from pathlib import Path

NODES = 3
START_S_MAX = 120.0
STOP_S_MAX = 20.0
SETTLE_S_MAX = 600.0
HTTP_OK = 200


class ClusterError(Exception):
    """A cluster did not start, has no leader, or lost a node."""


class Cluster:
    """
    Processes that were started for one bench and end with it; with certificates, every port has TLS.

    They go on with the data and the ports that an earlier cluster left in the folder.
    """

    name = "cluster"
    protocol = ""

    def __init__(self, folder: Path, certificates: Certificates | None = None) -> None:
        """Nothing runs before `start`."""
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
        self._wait(self.find_leader, "leader")

    def find_leader(self) -> str | None:
        """Endpoint of the node that leads, or None."""
        raise NotImplementedError

    def grant_lease(self, seconds: int) -> int:
        """A new lease; its id."""
        raise NotImplementedError

    @property
    def leader(self) -> str:
        """Endpoint of the node that leads."""
        self.check()
        return self._wait(self.find_leader, "leader")

    @property
    def followers(self) -> list[str]:
        """Endpoints of the others."""
        leader = self.leader
        return [endpoint for endpoint in self.endpoints if endpoint != leader]

    def check(self) -> None:
        """Raise if a node has ended."""
        for number, node in enumerate(self.nodes):
            if not node.running:
                msg = f"{self.name} node {number} ended with status {node.wait()}:\n{node.tail()}"
                raise ClusterError(msg)

    def resident_mib(self) -> list[float]:
        """Resident memory of each node now."""
        return [node.resident_mib() for node in self.nodes]

    def cpu_seconds(self) -> list[float]:
        """CPU time of each node since its start."""
        self.check()
        # The number is what clock_getcpuclockid gives; /proc counts in steps of 10 ms.
        return [time.clock_gettime(~node.pid << 3 | 2) for node in self.nodes]

    def _ports(self, count: int) -> list[int]:
        kept = self.folder / "ports.json"
        if not kept.exists():
            kept.write_text(json.dumps(find_free_ports(count)))
        return json.loads(kept.read_text())

    def _wait(self, look: Callable[[], Any], what: str, timeout_s: float = START_S_MAX) -> Any:
        try:
            return wait_for(look, what, self.nodes, timeout_s)
        except (RuntimeError, TimeoutError) as error:
            msg = f"{self.name}: {error}"
            raise ClusterError(msg) from error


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

    def __init__(
        self, folder: Path, settings: str = "", *, nodes: int = NODES, certificates: Certificates | None = None
    ) -> None:
        """Nothing runs before `start`."""
        super().__init__(folder, certificates)
        self._cluster = LocalCluster(self.folder, size=nodes, settings=settings, certificates=certificates)
        chosen = json.dumps(self._cluster.endpoints)
        self._cluster.nodes = [self._cluster.make_node(*each) for each in enumerate(self._ports(nodes))]
        config = self._cluster.config
        config.write_text(config.read_text().replace(chosen, json.dumps(self._cluster.endpoints)))
        self.nodes = self._cluster.nodes
        self.endpoints = self._cluster.endpoints
        self.data_directory = self._cluster.data_directory

    def end(self, number: int, how: signal.Signals) -> None:
        """Send a node a signal and wait until its process is gone."""
        node = self.nodes[number]
        node.signal(how)
        try:
            node.wait(STOP_S_MAX)
        except subprocess.TimeoutExpired as error:
            msg = f"{self.name} node {number} goes on {STOP_S_MAX:.0f} s after {how.name}:\n{node.tail()}"
            raise ClusterError(msg) from error

    def wait_for_leader_but(self, number: int) -> str:
        """Endpoint of the leader among the others, as soon as there is one; this node has ended."""
        return self._wait(self.find_leader, f"leader after node {number}")

    def restart(self, number: int, timeout_s: float) -> float:
        """Start a node that has ended; returns the seconds until its `/readyz` says 200."""
        began = time.monotonic()
        self.nodes[number].start()
        self._wait(self.nodes[number].ready, f"ready node {number}", timeout_s)
        return time.monotonic() - began

    def metrics(self, number: int) -> dict[str, float]:
        """Figures of a node's `/metrics`, labels being part of the name."""
        return self.nodes[number].metrics()

    def grant_lease(self, seconds: int) -> int:
        """Ask for it as a program does."""

        async def grant() -> int:
            tls = Tls(self.certificates.ca) if self.certificates else None
            async with KvorumClient(self.endpoints, tls=tls) as client:
                return await client.grant_lease(seconds)

        return asyncio.run(grant())

    def find_leader(self) -> str | None:
        """Ask each node whether it leads."""
        return next((node.endpoint for node in self.nodes if node.leads()), None)


class Etcd(Cluster):
    """Three etcd processes with their default settings, but for the flags."""

    name = "etcd"
    protocol = "grpc"

    def __init__(
        self, folder: Path, binary: str, certificates: Certificates | None = None, flags: Sequence[str] = ()
    ) -> None:
        """Nothing runs before `start`."""
        super().__init__(folder, certificates)
        self.binary = binary
        self.flags = flags

    def version(self) -> str:
        """First line of `etcd --version`."""
        output = subprocess.run([self.binary, "--version"], capture_output=True, text=True, check=True)
        return output.stdout.splitlines()[0]

    def start(self) -> None:
        """Start a static cluster and wait for its leader."""
        ports = self._ports(2 * NODES)
        pairs = list(zip(ports[:NODES], ports[NODES:], strict=True))
        self.endpoints = [f"127.0.0.1:{client}" for client, _ in pairs]
        scheme = "http" if self.certificates is None else "https"
        members = ",".join(f"n{number}={scheme}://127.0.0.1:{peer}" for number, (_, peer) in enumerate(pairs))
        for number, (client, peer) in enumerate(pairs):
            options = {
                "name": f"n{number}",
                "data-dir": str(self.folder / f"data{number}"),
                "log-level": "error",
                "listen-client-urls": f"{scheme}://127.0.0.1:{client}",
                "advertise-client-urls": f"{scheme}://127.0.0.1:{client}",
                "listen-peer-urls": f"{scheme}://127.0.0.1:{peer}",
                "initial-advertise-peer-urls": f"{scheme}://127.0.0.1:{peer}",
                "initial-cluster": members,
                "initial-cluster-state": "new",
            }
            if (tls := self.certificates) is not None:
                files = {"cert-file": tls.certificate, "key-file": tls.key, "trusted-ca-file": tls.ca}
                # Nodes prove to each other who they are, clients do not: as with kvorum.
                options |= {f"peer-{name}": path for name, path in files.items()} | {"peer-client-cert-auth": "true"}
                options |= {name: path for name, path in files.items() if name != "trusted-ca-file"}
            flags = [f"--{key}={value}" for key, value in options.items()]
            node = Process([self.binary, *self.flags], flags, self.folder / f"node{number}.out")
            node.not_inherited = ("ETCD_",)
            self.nodes = [*self.nodes, node]
        super().start()

    def find_leader(self) -> str | None:
        """Ask each node's status through the JSON gateway of its client port; it needs no etcdctl."""
        for endpoint in self.endpoints:
            status = self._asked(endpoint, "/v3/maintenance/status", {})
            if status and status.get("leader") == status["header"]["member_id"]:
                return endpoint
        return None

    def grant_lease(self, seconds: int) -> int:
        """The same way."""
        return int(self._asked(self.leader, "/v3/lease/grant", {"TTL": str(seconds)})["ID"])

    def _asked(self, endpoint: str, path: str, body: dict[str, str]) -> dict[str, Any]:
        if self.certificates is None:
            connection = http.client.HTTPConnection(endpoint, timeout=5)
        else:
            connection = http.client.HTTPSConnection(endpoint, timeout=5, context=self.certificates.context)
        with contextlib.closing(connection):
            connection.request("POST", path, body=json.dumps(body))
            response = connection.getresponse()
            return json.loads(response.read()) if response.status == HTTP_OK else {}


class Redis(Cluster):
    """A primary and two replicas, which all sync every write. It needs the Python package `redis`."""

    name = "redis"

    def start(self) -> None:
        """Start them and wait until the replicas have everything on their disks."""
        ports = self._ports(NODES)
        self.endpoints = [f"127.0.0.1:{port}" for port in ports]
        for number, port in enumerate(ports):
            data = self.folder / f"data{number}"
            data.mkdir(exist_ok=True)
            flags = ["--bind", "127.0.0.1", "--port", str(port), "--dir", str(data), "--save", ""]
            flags += ["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"]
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
