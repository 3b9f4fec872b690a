"""Clusters of kvorum and etcd whose disks, links and processes can be made sick while they run."""

import contextlib
import ctypes
import mmap
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterable, Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from bench.clusters import NODES, BenchError, Cluster, Etcd, Kvorum
from bench.generator import compiled
from bench.network import NODE_HOST, RELAY_HOST, Network
from kvorum_idl.endpoints import PEER_PORT_DISTANCE

SCRAPE_S: Final = 10.0
_SWITCHES: Final = ("sync_ms", "store_read_ms", "store_write_ms", "sync_error", "store_read_error", "write_error")


class _Switches(ctypes.Structure):
    """`struct switches` of disk.c."""

    _fields_ = tuple((name, ctypes.c_int64) for name in (*_SWITCHES, "met"))


def disk_library(folder: Path) -> Path:
    """Compile disk.c into a folder."""
    return compiled(Path(__file__).with_name("disk.c"), folder / "sick_disk.so", "-shared", "-fPIC", "-ldl")


def disk_switches(library: Path, path: Path, directory: Path) -> tuple[_Switches, dict[str, str]]:
    """New switches in a file, and the variables with which a process obeys them for the files of a directory."""
    path.write_bytes(bytes(_Switches()))
    variables = {"LD_PRELOAD": str(library), "SICK_SWITCHES": str(path), "SICK_DIRECTORY": str(directory.resolve())}
    with path.open("r+b") as file:
        return _Switches.from_buffer(mmap.mmap(file.fileno(), 0)), variables


def metric(endpoint: str, name: str) -> float:
    """The sum of a metric's samples at one node."""
    with contextlib.closing(HTTPConnection(endpoint, timeout=SCRAPE_S)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    if not any(line.startswith(f"# TYPE {name} ") for line in lines):
        raise BenchError(f"{endpoint} has no metric {name}")
    return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))


class SickCluster(Cluster):
    """The faults that both stores can have. Each lasts until `heal`."""

    leader_changes_metric = ""
    network: Network
    ports: list[int]
    """For clients."""
    http_endpoints: list[str]

    def _prepare(self, network: Network, ports: Sequence[int]) -> None:
        self.network, self.ports = network, [*ports]
        self._faults = contextlib.ExitStack()
        self._was_stopped = False

    def _relay(self, peer_ports: Sequence[int]) -> None:
        for node, (port, peer_port) in enumerate(zip(self.ports, peer_ports, strict=True)):
            self.network.relay(port, node)
            self.network.relay(peer_port, node, self.nodes)

    def __exit__(self, *_: object) -> None:
        """Kill the nodes: a sick one may take long to stop, and its data is not needed again."""
        self.heal()
        for node in self.nodes:
            node.kill()
        shutil.rmtree(self.folder)

    @property
    def leader_number(self) -> int:
        """The number of the node that leads."""
        return self.endpoints.index(self.leader)

    def leader_changes(self, node: int) -> int:
        """How many new leaders a node has seen."""
        return int(metric(self.http_endpoints[node], self.leader_changes_metric))

    def disk(self, node: int, **switches: int) -> None:
        """Delay a node's calls to its disk, or let them fail. disk.c has the switches."""
        raise NotImplementedError

    def links(self, node: int, others: Iterable[int], delay_s: float, *, to: bool = True, fro: bool = True) -> None:
        """Delay what goes to a node from the others, and what comes from the node."""
        for other in others:
            self.network.delays[other, node] = delay_s if to else 0
            self.network.delays[node, other] = delay_s if fro else 0

    def starve(self, node: int, stopped_s: float, running_s: float) -> None:
        """Stop and continue a node's process in turns, as a CPU limit does."""
        self._was_stopped = True
        self.in_turns(self.nodes[node].pause, stopped_s, self.nodes[node].resume, running_s)

    def in_turns(self, harm: Callable[[], None], harm_s: float, mend: Callable[[], None], mend_s: float) -> None:
        """Let a fault come and go."""
        healed = threading.Event()

        def repeat() -> None:
            while not healed.is_set():
                harm()
                healed.wait(harm_s)
                mend()
                healed.wait(mend_s)

        thread = threading.Thread(target=repeat, daemon=True)
        thread.start()
        self._faults.callback(thread.join)
        self._faults.callback(healed.set)

    def heal(self) -> None:
        """End all faults."""
        self._faults.close()
        self.network.delays.clear()

    def has_met_fault(self) -> bool:
        """Whether a fault has touched a call, a byte or a process."""
        return self._was_stopped or self.network.has_delayed


class SickKvorum(SickCluster, Kvorum):
    """kvorum with disk.c preloaded. Unless `relayed` is false, all its traffic passes the network's relays."""

    leader_changes_metric = "kvorum_raft_leader_changes_total"

    def __init__(
        self, folder: Path, network: Network, library: Path, settings: str, *, nodes: int = NODES, relayed: bool = True
    ) -> None:
        super().__init__(folder, settings, nodes=nodes)
        self._prepare(network, [node.port for node in self.nodes])
        self.http_endpoints = [node.http_endpoint for node in self.nodes]
        self._switches = [self._preload(number, library) for number in range(nodes)]
        if relayed:
            config = self._cluster.config
            config.write_text(config.read_text().replace(f'"{NODE_HOST}:', f'"{RELAY_HOST}:'))
            self.url = self.url.replace(NODE_HOST, RELAY_HOST)
            self._relay([port - PEER_PORT_DISTANCE for port in self.ports])

    def _preload(self, number: int, library: Path) -> _Switches:
        switches, variables = disk_switches(library, self.folder / f"switches_{number}", self.data_directory(number))
        self.nodes[number].environment |= variables
        return switches

    def start(self) -> None:
        """Also wait until all nodes vote and the cluster version has risen."""
        super().start()
        self._cluster.leader()

    def disk(self, node: int, **switches: int) -> None:
        """Set the switches in the memory that the node shares."""
        for name, value in switches.items():
            setattr(self._switches[node], name, value)
            self._faults.callback(setattr, self._switches[node], name, 0)

    def has_met_fault(self) -> bool:
        """The library notes the calls that it touches."""
        return super().has_met_fault() or any(switches.met for switches in self._switches)


class SickEtcd(SickCluster, Etcd):
    """etcd behind relays. Go does not use the C library, so strace delays or fails its syncs."""

    leader_changes_metric = "etcd_server_leader_changes_seen_total"
    advertised_host = RELAY_HOST

    def __init__(self, folder: Path, network: Network, binary: str, *, nodes: int = NODES) -> None:
        super().__init__(folder, binary, nodes=nodes)
        ports = self._ports(2 * nodes)
        self._prepare(network, ports[:nodes])
        self.http_endpoints = self.endpoints
        self._trace = self.folder / "syncs.txt"
        self._relay(ports[nodes:])

    def disk(self, node: int, sync_ms: int = 0, sync_error: int = 0) -> None:
        """Attach strace, which knows only these two switches."""
        fault = f"error={sync_error}" if sync_error else f"delay_enter={sync_ms}ms"
        syncs = ["-e", "trace=fsync,fdatasync", "-e", f"inject=fsync,fdatasync:{fault}"]
        command = ["strace", "-fqq", "-o", str(self._trace), *syncs, "-p", str(self.nodes[node].pid)]
        self._faults.callback(self._faults.enter_context(subprocess.Popen(command)).kill)

    def has_met_fault(self) -> bool:
        """The trace lists the syncs that strace touches."""
        return super().has_met_fault() or (self._trace.exists() and "sync(" in self._trace.read_text())
