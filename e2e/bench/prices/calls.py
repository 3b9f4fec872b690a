"""
The calls that `prices` counts. It runs this program under lockstep.c, with the kvorum of any checkout.

This process is the caller. It forks three nodes and a worker, and writes the counts of each call into counts.json.
Each call is counted for whole virtual seconds, and often enough that one more tick of a timer hardly moves its price.
"""

import asyncio
import ctypes
import importlib
import json
import os
import signal
import sys
import threading
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import thriftpy2.rpc

import kvorum
import kvorum.cli
import kvorum_idl
from kvorum.admin.client import AdminClient
from kvorum.testing import LocalCluster
from kvorum.testing.settling import is_settled

BENCHMARKS: Final = f"{Path(__file__).parents[1]}/"
"""Code in this folder has no price."""
NODES: Final = {"leader", "followers"}
ROLES: Final = {"caller", *NODES}
SECONDS: Final = 5
"""Of a count of paced calls. It spans the slow timers of nodes and clients, which a single second has only at times."""
CALLS: Final = 160
READS: Final = 640
"""A second. A read is so cheap that, at a lower rate, most of its price would be the nodes' idle work."""
WRITERS: Final = 64
ROUNDS: Final = 128
"""A node keeps so many outcomes of a client. After as many rounds of warming up, each write displaces one."""
TASKS: Final = 32
BACKLOG: Final = 2000
BATCH: Final = 100
RECORD: Final = {"name": "x" * 180, "n": 1}
SETTLE_S: Final = 1.0
WAIT_S: Final = 60.0

APP: Final = """
import kvorum
app = kvorum.Tasks({url!r})
@app.task
def echo(number): return number
"""

lockstep = ctypes.PyDLL(None)


def _trace_thread(*_: object) -> None:
    sys.setprofile(None)
    lockstep.lockstep_trace_thread()


def _fork(arguments: Sequence[str], after: Callable[[], object] = bool) -> int:
    """Run a command of kvorum in a fork; returns its pid. If the command ends, so does the whole run."""
    if pid := os.fork():
        return pid
    try:
        after()
        sys.argv = ["kvorum", *arguments]
        kvorum.cli.main()
    finally:
        traceback.print_exc()
        os.kill(os.getppid(), signal.SIGKILL)
        os._exit(1)


def _pass(gate: int) -> None:
    """Wait until the gate opens. With the pipe left open, the worker would spawn children, which are not traced."""
    os.read(gate, 1)
    os.close(gate)


class Counting:
    """The processes, and what each call has cost them."""

    def __init__(self) -> None:
        """Start the nodes, with the first one as the leader. The worker waits for `start_worker`."""
        self.cluster = LocalCluster("cluster")
        self.counts: dict[str, dict[str, dict[str, dict[str, float]]]] = {}
        """For one operation: by call, role, unit, and the name of a function, a system call or a method."""
        Path("priced.py").write_text(APP.format(url=self.cluster.url))
        self._roles = {os.getpid(): "caller"}
        for node in self.cluster.nodes:
            pid = _fork(["serve", *node.arguments])
            self._roles[pid] = "followers" if node.node_id else "leader"
        gate, self._opener = os.pipe()
        self._roles[_fork(["worker", "priced:app", "--concurrency", "2"], lambda: _pass(gate))] = "parent"
        time.sleep(SETTLE_S)
        while not is_settled([node.status() for node in self.cluster.nodes]):
            time.sleep(SETTLE_S)
        AdminClient([self.cluster.nodes[0].http_endpoint], WAIT_S).post("/admin/leader/move", {"node_id": 0})
        time.sleep(SETTLE_S)

    def start_worker(self) -> None:
        """Until now, its idling has counted for no call."""
        os.write(self._opener, b"!")
        time.sleep(SETTLE_S)

    def _requests(self) -> Counter[str]:
        found: Counter[str] = Counter()
        for node in self.cluster.nodes:
            for name, value in node.metrics().items():
                if name.startswith("kvorum_rpc_requests_total"):
                    found[name.partition('method="')[2].partition('"')[0]] += int(value)
        return found

    @contextmanager
    def count(self, call: str, operations: int, roles: set[str]) -> Iterator[None]:
        """Count what the processes with these roles do during the block."""
        before = self._requests()
        lockstep.lockstep_begin()
        yield
        lockstep.lockstep_end(b"rows")
        assert self.cluster.nodes[0].status()["role"] == "leader", f"the leader changed during {call}"
        counts = self.counts[call] = defaultdict(lambda: defaultdict(Counter))
        for row in Path("rows").read_text(errors="replace").splitlines():
            pid, count, unit, name = row.split("\t")
            if (role := self._roles.get(int(pid), "children")) in roles and not name.startswith(BENCHMARKS):
                counts[role][unit][name] += int(count) / operations
        assert all(counts[role]["byte codes"] for role in roles), f"{call}: a process was not traced"
        counts["all"]["requests"] = {name: count / operations for name, count in (self._requests() - before).items()}

    def paced(self, name: str, call: Callable[[int], object], rate: int, roles: set[str] = ROLES) -> None:
        """Count a call that is made `rate` times a second, after a second of warming up."""
        repeat(call, rate)
        with self.count(name, rate * SECONDS, roles):
            for _ in range(SECONDS):
                repeat(call, rate)


def repeat(call: Callable[[int], object], times: int) -> None:
    """Spread the calls evenly over one second."""
    began = time.monotonic()
    for number in range(times):
        call(number)
        time.sleep(max(0.0, began + (number + 1) / times - time.monotonic()))


def set_and_get(counting: Counting) -> None:
    """One blocking program."""
    with kvorum.connect(counting.cluster.url) as db:
        counting.paced("set", lambda n: db.set(("key", n % BATCH), RECORD), CALLS)
        counting.paced("get", lambda n: db.get(("key", n % BATCH)), READS)
        assert db.get(("key", 0)) == RECORD


def writers(counting: Counting, *, ids: bool) -> None:
    """Connections that write at the same moment, each as a client of its own."""
    port = counting.cluster.nodes[0].port
    clients = [thriftpy2.rpc.make_client(kvorum_idl.TransactionalKV, "127.0.0.1", port) for _ in range(WRITERS)]
    request_ids = iter(range(2 * ROUNDS))

    def write(_: int) -> None:
        request_id = next(request_ids)
        for number, client in enumerate(clients):
            identity = {"client_id": b"client-%09d" % number, "request_id": request_id} if ids else {}
            request = kvorum_idl.SetRequest(b"key-%012d" % (request_id * WRITERS + number), os.urandom(256), **identity)
            client._send("setKey", request=request)  # noqa: SLF001 - a public call would wait for its reply
        assert all(client._recv("setKey").success for client in clients)  # noqa: SLF001

    repeat(write, ROUNDS if ids else ROUNDS // 8)
    with counting.count(f"64 writers {'with' if ids else 'without'} ids", ROUNDS * WRITERS, NODES):
        repeat(write, ROUNDS)
    for client in clients:
        client.close()


async def gathered_writers(counting: Counting) -> None:
    """Coroutines of one program that write at the same moment."""

    async def write(rounds: int) -> None:
        began = time.monotonic()
        for done in range(1, rounds + 1):
            await asyncio.gather(*(db.set(("key", number), RECORD) for number in range(WRITERS)))
            await asyncio.sleep(began + done / rounds - time.monotonic())

    async with kvorum.connect_async(counting.cluster.url) as db:
        await write(ROUNDS // 8)
        with counting.count("64 writers of one program", ROUNDS // 4 * WRITERS, ROLES):
            await write(ROUNDS // 4)


def tasks(counting: Counting) -> None:
    """Single tasks from enqueue to result, and then a paused queue's backlog from its resumption to the last result."""
    counting.start_worker()
    priced = importlib.import_module("priced")

    def call(number: int) -> None:
        assert priced.echo.enqueue(number).result(timeout=WAIT_S) == number

    counting.paced("single task", call, TASKS, {"parent", "children", *ROLES})
    queue = priced.app.queue()
    queue.pause()
    for _ in range(BACKLOG // BATCH):
        jobs = priced.app.db.run(lambda tr: [priced.echo.using(tr=tr).enqueue(number) for number in range(BATCH)])
    last, done = priced.app.job(jobs[-1].id), queue.stats().done
    with counting.count("job of a backlog", BACKLOG, {"parent", "children", *NODES}):
        repeat(lambda _: (queue.resume(), last.result(timeout=WAIT_S)), 1)
    assert queue.stats().done - done == BACKLOG


def store_and_tasks(counting: Counting) -> None:
    """The calls of this program."""
    set_and_get(counting)
    writers(counting, ids=False)
    writers(counting, ids=True)
    asyncio.run(gathered_writers(counting))
    tasks(counting)


def _count(calls: Callable[[Counting], None]) -> None:
    for module in ("kvorum.cli.commands", "kvorum.app.run", "kvorum_client.tasks.worker"):
        importlib.import_module(module)  # once for all forks, and before tracing slows it
    threading.setprofile(_trace_thread)
    _trace_thread()
    counting = Counting()
    calls(counting)
    Path("counts.json").write_text(json.dumps(counting.counts))


def main(calls: Callable[[Counting], None]) -> None:
    """Count these calls on a new cluster, and end the process."""
    try:
        _count(calls)
    finally:
        if sys.exception():
            traceback.print_exc()
        os._exit(bool(sys.exception()))  # without any cleanup, which could wait for the forks


if __name__ == "__main__":
    main(store_and_tasks)
