"""Three nodes of kvorum or etcd with a large store: how to fill them, write to them, and run their command line."""

import os
import shutil
import sys
import time
from abc import ABC, abstractmethod
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Final, NamedTuple, cast

import kvorum
from bench.clusters import BenchError, Cluster, Etcd, Kvorum, Pair
from kvorum.testing import LocalNode, Process
from kvorum.testing.settling import is_settled

COMMIT_BYTES: Final = 1_000_000
COMMIT_ROWS_MAX: Final = 2000
WRITTEN_VALUE: Final = "x" * 200
LOOK_EVERY_S: Final = 0.1
CALM_CORES: Final = 0.5
"""Of all nodes together. The light writer alone costs them up to half of this."""
CALM_S_MAX: Final = 180

ETCD_VALUE_BYTES_MAX: Final = 1_000_000
ETCD_COMMITS_MIN: Final = 6000
"""etcd keeps its last 5,000 entries. With more, a new member needs a snapshot, as one of kvorum does."""
ETCD_FLAGS: Final = (
    f"--max-txn-ops={COMMIT_ROWS_MAX}",
    f"--quota-backend-bytes={16 * 2**30}",
    "--snapshot-count=500",
    "--strict-reconfig-check=false",  # else it refuses to change members for five seconds after a new connection
)
ETCD_TIMEOUT_S: Final = 10.0

Write = Callable[[int], object]
"""Writes the key with this number, or raises."""


class Store(NamedTuple):
    """What the nodes hold."""

    rows: int
    value_bytes: int

    def __str__(self) -> str:
        return f"{self.rows:,} values of {self.value_bytes:,} bytes"

    @property
    def rows_per_commit(self) -> int:
        """For a quick load."""
        return max(1, min(COMMIT_ROWS_MAX, COMMIT_BYTES // self.value_bytes))

    def tenth(self) -> Store:
        """A tenth as many values of the same size."""
        return Store(max(1, self.rows // 10), self.value_bytes)

    def pair(self, number: int) -> Pair:
        """The value does not compress."""
        return b"row/%012d" % number, os.urandom(self.value_bytes)


class Site(ABC):
    """A cluster, and a folder for its backup."""

    def __init__(self, cluster: Cluster, backups: Path, patience_s: float) -> None:
        self.cluster = cluster
        self.backup = backups / "backup.snapshot"
        self.patience_s = patience_s

    @abstractmethod
    def version(self) -> str:
        """The release that the nodes run."""

    @abstractmethod
    def fill(self, store: Store) -> None:
        """Write all rows, in the order of their keys."""

    @abstractmethod
    def connect(self) -> AbstractContextManager[Write]:
        """A client for the light writer."""

    @abstractmethod
    def written(self) -> set[int]:
        """The numbers of the light writer's keys that the store holds."""

    @abstractmethod
    def term(self) -> int:
        """It rises with each election."""

    def is_whole(self) -> bool:
        """Whether all nodes serve."""
        return all(map(self.cluster.serves, self.cluster.endpoints))

    def make_whole(self) -> None:
        """Start the nodes that do not run, and wait for all."""
        for node in self.cluster.nodes:
            if not node.running:
                node.start()
        self.cluster.wait(self.is_whole, "three nodes that serve")

    def finish_compactions(self) -> None:
        """Wait for a second in which the nodes do little but serve the writer."""
        for _ in range(CALM_S_MAX):
            before = sum(self.cluster.cpu_seconds())
            time.sleep(1)
            if sum(self.cluster.cpu_seconds()) - before < CALM_CORES:
                return
        print(f"the nodes are still busy after {CALM_S_MAX} s; measuring anyway", flush=True)

    def wipe_follower(self) -> int:
        """Kill a follower and delete its data; returns its number."""
        number = self.cluster.endpoints.index(self.cluster.followers[0])
        self.cluster.nodes[number].kill()
        shutil.rmtree(self.cluster.data_directory(number))
        return number

    def wait(self, is_done: Callable[[], object], what: str, every_s: float = LOOK_EVERY_S) -> None:
        """Look so seldom that it costs the nodes little, and give up as soon as one of them ends."""
        deadline = time.monotonic() + self.patience_s
        while time.monotonic() < deadline:
            self.cluster.check()
            with suppress(OSError, HTTPException):
                if is_done():
                    return
            time.sleep(every_s)
        raise BenchError(f"no {what} within {self.patience_s:g} s")

    def _run(self, program: Sequence[str], arguments: Sequence[object]) -> None:
        command = Process(program, [*map(str, arguments)], self.cluster.folder / "command.out")
        command.not_inherited += ("ETCDCTL_",)
        command.environment = self.cluster.nodes[0].environment
        command.output.unlink(missing_ok=True)
        command.start()
        try:
            if status := command.wait(self.patience_s):
                raise BenchError(f"{arguments[0]} ended with status {status}: {command.tail().strip()}")
        finally:
            command.kill()


class KvorumSite(Site):
    """The commands are of the same commit as the nodes."""

    cluster: Kvorum
    _loaded_version = 0.0

    @property
    def nodes(self) -> Sequence[LocalNode]:
        """With their HTTP ports."""
        return cast("Sequence[LocalNode]", self.cluster.nodes)

    def version(self) -> str:
        """As a node reports it."""
        return str(self.nodes[0].status()["version"])

    def fill(self, store: Store) -> None:
        """Through ordinary commits."""
        self.cluster.fill(range(store.rows), store.pair, store.rows_per_commit)
        self._loaded_version = max(node.metrics()["kvorum_backend_revision"] for node in self.nodes)

    def is_load_past_retention(self) -> bool:
        """Whether a sweep would have to look at all rows."""
        return all(node.metrics()["kvorum_backend_compacted_revision"] >= self._loaded_version for node in self.nodes)

    @contextmanager
    def connect(self) -> Iterator[Write]:
        """With the default settings."""
        with kvorum.connect(self.cluster.url) as db:
            yield lambda number: db.set(("light", number), WRITTEN_VALUE)

    def written(self) -> set[int]:
        """By a linearizable read."""
        with kvorum.connect(self.cluster.url) as db:
            return {cast("int", key[1]) for key, value in db.items("light") if value == WRITTEN_VALUE}

    def term(self) -> int:
        """The highest of any node."""
        return max(int(node.status()["term"]) for node in self.nodes if node.running)

    def is_whole(self) -> bool:
        """All nodes must vote, too."""
        return super().is_whole() and is_settled([node.status() for node in self.nodes])

    def command(self, *arguments: object) -> None:
        """Run a command of `kvorum` on the cluster."""
        self.offline_command(*arguments, "--endpoints", ",".join(self.cluster.endpoints))

    def offline_command(self, *arguments: object) -> None:
        """Run a command of `kvorum` that takes no endpoints."""
        self._run([sys.executable, "-m", "kvorum"], arguments)


def find_etcdctl(etcd: str) -> str:
    """The one beside etcd, or else the one on PATH."""
    if found := shutil.which(Path(etcd).with_name("etcdctl")) or shutil.which("etcdctl"):
        return str(found)
    raise BenchError(f"there is no etcdctl beside {etcd} or on PATH; install it, or give --no-etcd")


class EtcdSite(Site):
    """All calls go to the JSON gateway of the leader."""

    cluster: Etcd

    def version(self) -> str:
        """As the binary reports it."""
        return self.cluster.version().split()[-1]

    def fill(self, store: Store) -> None:
        """Through ordinary transactions."""
        batch = max(1, min(store.rows_per_commit, store.rows // ETCD_COMMITS_MIN))
        self.cluster.fill(range(store.rows), store.pair, batch)

    @contextmanager
    def connect(self) -> Iterator[Write]:
        """It repeats no write."""
        leader = self.leader()

        def write(number: int) -> None:
            if not self.cluster.put(leader, b"light/%d" % number, WRITTEN_VALUE.encode(), ETCD_TIMEOUT_S):
                raise BenchError("etcd has not acknowledged a write")

        yield write

    def written(self) -> set[int]:
        """By a linearizable read."""
        bounds = {"key": b64encode(b"light/").decode(), "range_end": b64encode(b"light0").decode()}
        found = self.cluster.ask(self.leader(), "/v3/kv/range", bounds, ETCD_TIMEOUT_S)
        return {int(b64decode(row["key"]).removeprefix(b"light/")) for row in found.get("kvs", ())}

    def term(self) -> int:
        """The leader's."""
        return int(self.cluster.ask(self.leader(), "/v3/maintenance/status", {})["raftTerm"])

    def leader(self) -> str:
        """Its endpoint, also while a follower is down."""
        return str(self.cluster.wait(self.cluster.find_leader, "leader"))

    def command(self, *arguments: object, at: Sequence[str] = ()) -> None:
        """Run `etcdctl` on some members; by default, on the leader."""
        flags = f"--endpoints={','.join(at or [self.leader()])}", f"--command-timeout={self.patience_s:.0f}s"
        self._run([find_etcdctl(self.cluster.binary), *flags], arguments)
