"""The cluster of the fleet's benchmark, plain or as the chart has it, and a meter for its work."""

import asyncio
import contextlib
import json
import math
import os
import random
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import Any, Final, Self
from urllib.parse import quote, urlencode

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

import kvorum
from bench.clusters import BenchError, Kvorum
from kvorum.testing import Certificates, find_free_ports

POD: Final = ContextVar("pod", default=0)
"""The number of the program that dials."""
USERS: Final = """closed = true
[users.web]
service_accounts = ["bench/web"]
grants = [{rights = ["read", "write"], subspace = "bench"}]
"""


class ServiceLoop(asyncio.SelectorEventLoop):
    """Imitates a Service without the CPU time of a proxy: each connection to its port reaches a random living node."""

    def __init__(self, service: int | None, ports: list[int]) -> None:
        super().__init__()
        self._service, self.ports = service, ports

    async def create_connection(self, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:
        """Behind a Service, each program also dials from an address of its own, as a pod does."""
        if self._service is not None:
            options["local_addr"] = f"127.1.{POD.get() // 200}.{POD.get() % 200 + 1}", 0
        *others, last = random.sample(self.ports, len(self.ports)) if port == self._service else [port]
        for other in others:
            with contextlib.suppress(ConnectionRefusedError):
                return await super().create_connection(factory, host, other, **options)
        return await super().create_connection(factory, host, last, **options)


def _require_login(folder: Path) -> str:
    """Write a ServiceAccount's token, and the files with which nodes check it. Returns the nodes' settings."""
    key = rsa.generate_private_key(65537, 2048)
    claims = {"iss": "bench", "aud": "kvorum", "sub": "system:serviceaccount:bench:web", "exp": time.time() + 86_400}
    signer = jwt.PyJWK(jwt.algorithms.RSAAlgorithm.to_jwk(key, as_dict=True))
    (folder / "token").write_text(jwt.encode(claims, signer, "RS256", {"kid": "bench"}))
    public = jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
    (keys := folder / "keys.json").write_text(json.dumps({"keys": [{"kid": "bench", "alg": "RS256", **public}]}))
    (users := folder / "users.toml").write_text(USERS)
    access = f'file = {json.dumps(str(users))}\nissuers = ["bench"]\nkey_sources = {json.dumps([str(keys)])}\n'
    return f"[cluster]\nform_closed = true\n[access]\n{access}"


class FleetCluster(Kvorum):
    """With `chart`, programs have one address, TLS and a login. They then need a `ServiceLoop`."""

    def __init__(self, folder: Path, settings: str = "", *, chart: bool = False) -> None:
        certificates = Certificates(folder) if chart else None
        super().__init__(folder, settings + (_require_login(folder) if chart else ""), certificates=certificates)
        self.ports = [node.port for node in self.nodes]
        self.service, self._direct_url = None, self.url
        if certificates:
            (self.service,) = find_free_ports(1)
            query = urlencode({"ca_file": certificates.ca, "token_file": folder / "token"}, quote_via=quote)
            self._direct_url = f"kvorums://{','.join(self.endpoints)}/bench?{query}"
            self.url = f"kvorums://127.0.0.1:{self.service}/bench?{query}"

    def start(self) -> None:
        """Also wait until all nodes vote and the user may write."""
        super().start()
        self._cluster.leader()
        self.wait(self._takes_write, "first write")

    def _takes_write(self) -> bool:
        with contextlib.suppress(kvorum.PermissionDeniedError), self.connect() as db:
            db.set("news", 0)
            return True
        return False

    def connect(self) -> kvorum.Database:
        """For the benchmark's own process, which knows all nodes."""
        return kvorum.connect(self._direct_url)

    def connect_to(self, endpoint: str) -> kvorum.Database:
        """Like `connect`, with the address of one node."""
        return kvorum.connect(self._direct_url.replace(",".join(self.endpoints), endpoint))

    def kill(self, endpoint: str) -> None:
        """End one node without a warning."""
        self.nodes[self.endpoints.index(endpoint)].kill()

    def samples(self, name: str, without: str = "") -> list[tuple[str, float]]:
        """The labels and values of a metric, from all running nodes but the one at `without`."""
        nodes = (node for node in self.nodes if node.running and node.endpoint != without)
        found = (sample for node in nodes for sample in node.metrics().items())
        return [(key.removeprefix(name), value) for key, value in found if key.partition("{")[0] == name]

    def total(self, name: str, without: str = "") -> float:
        """The sum of a metric."""
        return sum(value for _, value in self.samples(name, without))

    def term(self) -> float:
        """It rises with each election."""
        return max(value for _, value in self.samples("kvorum_raft_term"))

    @contextlib.contextmanager
    def on_own_core(self) -> Iterator[None]:
        """Give the nodes one core. This thread and the crowds that it starts get the others."""
        first, *others = sorted(os.sched_getaffinity(0))
        if not others:
            raise BenchError("overload needs two cores")
        for node in self.nodes:
            for thread in Path(f"/proc/{node.pid}/task").iterdir():
                with contextlib.suppress(ProcessLookupError):
                    os.sched_setaffinity(int(thread.name), [first])
        os.sched_setaffinity(0, others)
        try:
            yield
        finally:
            os.sched_setaffinity(0, [first, *others])


class Meter:
    """The requests and the CPU time of all nodes, from its making until `stop`."""

    def __init__(self, cluster: FleetCluster) -> None:
        self._cluster = cluster
        self.requests, self.cpu_s = self._read()
        self.begin = self.end = time.monotonic()

    def _read(self) -> tuple[Counter[str], float]:
        requests: Counter[str] = Counter()
        for labels, value in self._cluster.samples("kvorum_rpc_requests_total"):
            requests[re.search(r'method="(.*?)"', labels)[1]] += int(value)
        return requests, sum(self._cluster.cpu_seconds())

    def stop(self, after_s: float = 0) -> Self:
        """Wait, and take the second reading."""
        time.sleep(after_s)
        requests, cpu_s = self._read()
        self.requests, self.cpu_s, self.end = requests - self.requests, cpu_s - self.cpu_s, time.monotonic()
        return self

    @property
    def seconds(self) -> float:
        """Between the readings."""
        return self.end - self.begin

    def requests_for_each(self, count: float, idle: Self | None = None) -> float:
        """Requests for each of so many things, without those that an idle fleet makes in the same time."""
        usual = {name: seen * self.seconds / idle.seconds for name, seen in idle.requests.items()} if idle else {}
        return (self.requests - Counter(usual)).total() / count if count else math.inf
