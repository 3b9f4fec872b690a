"""Ordinary programs that time their calls while a node is sick. They have a process of their own, away from relays."""

import contextlib
import itertools
import json
import math
import multiprocessing
import os
import random
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from multiprocessing.connection import Connection
from typing import Any, Final

import kvorum
from bench.clusters import BenchError
from bench.sick.clusters import metric

RATE: Final = 20
"""Calls a second of the writer, and of the reader."""
NEW_RATE: Final = 2
HOLD_S: Final = 0.2
"""How long a turn at the lock lasts."""
WATCH_TRIES: Final = 60
EVENTS_METRIC: Final = "kvorum_watch_events_total"
START_S: Final = 120.0
ETCD_ATTEMPT_S: Final = 1.0
ETCD_CALL_S: Final = 15.0
ETCD_LEASE_S: Final = 10
KINDS: Final = ("write", "read", "new", "event", "hand-over")

Span = list[float]
"""A wait's begin and end on the monotonic clock. The end is infinite while the wait lasts."""


@dataclass
class Record:
    """What the programs have felt."""

    spans: dict[str, list[Span]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    problems: list[str] = field(default_factory=list)
    """Failed calls, lost locks and wrong events."""
    watch_was_placed: bool = False
    """Whether the watch was at the wanted node when the programs had started."""


class Programs:
    """Threads that run until their process is killed. The writer numbers its values, and the watcher reads them."""

    def __init__(self) -> None:
        self._record = Record()
        self._acknowledged: dict[int, float] = {}
        self._events: dict[int, float] = {}

    def start(self) -> None:
        """Connect and begin."""
        raise NotImplementedError

    def serve(self, pipe: Connection) -> None:
        """Start, say so, and send the record when asked for it."""
        try:
            self.start()
        except (BenchError, kvorum.KvorumError, OSError) as error:
            pipe.send(f"the programs did not start: {error!r}")
            return
        pipe.send(None)
        pipe.recv()
        for number, answered in self._acknowledged.copy().items():
            self._record.spans["event"].append([answered, max(answered, self._events.get(number, math.inf))])
        pipe.send(self._record)

    def _thread(self, name: str, work: Callable[..., object], *arguments: object) -> None:
        def guarded() -> None:
            with self._noting(name):
                work(*arguments)

        threading.Thread(target=guarded, daemon=True).start()

    @contextlib.contextmanager
    def _noting(self, name: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - whatever a program meets is a result
            self._record.problems.append(f"{name}: {error!r}")

    def _repeat(self, kind: str, rate: float, call: Callable[[], object]) -> None:
        def work() -> None:
            while True:
                self._record.spans[kind].append(span := [time.monotonic(), math.inf])
                with self._noting(kind):
                    call()
                span[1] = time.monotonic()
                time.sleep(max(0, span[0] + random.uniform(0.5, 1.5) / rate - span[1]))

        self._thread(kind, work)

    def _write(self, put: Callable[[int], object]) -> None:
        numbers = itertools.count(1)

        def write() -> None:
            put(number := next(numbers))
            self._acknowledged[number] = time.monotonic()

        self._repeat("write", RATE, write)


class KvorumPrograms(Programs):
    """
    Each program has a `kvorum.connect` of its own.

    Args:
        url: What they connect to.
        watched: The HTTP endpoint of the node at which the watch must begin; None for any node.
        keys: How many values of 2 KB the reader chooses from.
        value_bytes: The size of the writer's values.
        reader_options: The end of the reader's URL.
    """

    def __init__(
        self, url: str, watched: str | None, keys: int = 100, value_bytes: int = 50, reader_options: str = ""
    ) -> None:
        super().__init__()
        self._url, self._watched, self._keys = url, watched, keys
        self._padding, self._reader_options = "x" * value_bytes, reader_options

    def start(self) -> None:
        """The locks come last, because their waiters get events too."""
        writer, reader = kvorum.connect(self._url), kvorum.connect(self._url + self._reader_options)
        for first in range(0, self._keys, 100):
            writer.set_many({("cold", key): os.urandom(1000).hex() for key in range(first, first + 100)})
        self._thread("event", self._follow, self._placed_watch())
        self._write(lambda number: writer.set(("hot", number % 10), f"{number} {self._padding}"))
        self._repeat("read", RATE, lambda: len(reader.get(("cold", random.randrange(self._keys)))))
        self._repeat("new", NEW_RATE, self._connect_and_read)
        self._record.watch_was_placed = self._is_at_its_node(self._await_events)
        self._thread("holder", self._hold, kvorum.connect(self._url))
        for _ in range(2):
            self._thread("hand-over", self._take_turns, kvorum.connect(self._url))

    def _is_at_its_node(self, await_events: Callable[[], object]) -> bool:
        """Whether the next events of the only watch come from the right node."""
        if self._watched is None:
            return True
        before = metric(self._watched, EVENTS_METRIC)
        await_events()
        return metric(self._watched, EVENTS_METRIC) > before

    def _placed_watch(self) -> Iterator[kvorum.Change]:
        """The client chooses one node for its watches, so connect until the watch is at the right node."""
        for _ in range(WATCH_TRIES):
            db = kvorum.connect(self._url)
            changes = db.watch("hot")
            if self._is_at_its_node(lambda db=db, changes=changes: (db.set(("hot", 0), "probe"), next(changes))):
                return changes
            db.close()
        return kvorum.connect(self._url).watch("hot")

    def _await_events(self) -> None:
        wanted = len(self._events) + RATE // 4
        while len(self._events) < wanted and not self._record.problems:
            time.sleep(0.02)

    def _follow(self, changes: Iterable[kvorum.Change]) -> None:
        for expected, change in enumerate(changes, 1):
            if (number := int(change.value.split()[0])) != expected:
                raise BenchError(f"got write {number} in place of {expected}")
            self._events[number] = time.monotonic()

    def _connect_and_read(self) -> None:
        with kvorum.connect(self._url) as db:
            db.get(("cold", 0))

    def _hold(self, db: kvorum.Database) -> None:
        with db.lock("held") as lock:
            while not lock.lost:
                time.sleep(0.1)
            self._record.problems.append("holder: the lock is lost")

    def _take_turns(self, db: kvorum.Database) -> None:
        gaps = self._record.spans["hand-over"]
        while True:
            with self._noting("hand-over"), db.lock("turns"):
                if gaps:
                    gaps[-1][1] = time.monotonic()
                time.sleep(HOLD_S)
                gaps.append([time.monotonic(), math.inf])


class _Gateway:
    """One connection to etcd's JSON gateway. A call is repeated until it is answered."""

    def __init__(self, endpoint: str) -> None:
        self._connection = HTTPConnection(endpoint, timeout=ETCD_ATTEMPT_S)

    def __call__(self, path: str, **fields: object) -> dict[str, Any]:
        deadline = time.monotonic() + ETCD_CALL_S
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError, HTTPException):
                self._connection.request("POST", f"/v3/{path}", json.dumps(fields).encode())
                response = self._connection.getresponse()
                answer = json.loads(response.read())
                if response.status == HTTPStatus.OK and "error" not in answer:
                    return answer
            self._connection.close()
            time.sleep(0.02)
        raise TimeoutError(f"no answer to {path}")


def _base64(text: object) -> str:
    return b64encode(str(text).encode()).decode()


class EtcdPrograms(Programs):
    """A writer, a reader and the holder of a lease at a healthy node, and a watch that stays at the sick node."""

    def __init__(self, healthy: str, watched: str) -> None:
        super().__init__()
        self._healthy, self._watched = healthy, watched

    def start(self) -> None:
        """The watch comes first, so that it sees every write."""
        writer, reader, holder = (_Gateway(self._healthy) for _ in range(3))
        watch = HTTPConnection(self._watched)
        watch.request("POST", "/v3/watch", json.dumps({"create_request": {"key": _base64("hot")}}))
        self._thread("event", self._follow, watch, watch.getresponse())
        self._record.watch_was_placed = True
        self._thread("holder", self._hold, holder, holder("lease/grant", TTL=ETCD_LEASE_S)["ID"])
        self._write(lambda number: writer("kv/put", key=_base64("hot"), value=_base64(number)))
        self._repeat("read", RATE, lambda: reader("kv/range", key=_base64("hot")))

    def _follow(self, watch: HTTPConnection, lines: Iterable[bytes]) -> None:
        """A repeated put may take effect twice, so the order of events is not judged."""
        with contextlib.closing(watch):
            for line in lines:
                for event in json.loads(line)["result"].get("events", ()):
                    self._events.setdefault(int(b64decode(event["kv"]["value"])), time.monotonic())

    def _hold(self, call: _Gateway, lease: str) -> None:
        while "TTL" in call("lease/keepalive", ID=lease)["result"]:
            time.sleep(ETCD_LEASE_S / 3)
        self._record.problems.append("holder: the lease is lost")


@contextlib.contextmanager
def running(programs: Programs) -> Iterator[Callable[[], Record]]:
    """Start the programs' process. The function that this gives fetches their record, once."""
    pipe, far_end = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=programs.serve, args=(far_end,))
    process.start()
    far_end.close()

    def receive() -> Any:
        with contextlib.suppress(EOFError):
            if pipe.poll(START_S):
                return pipe.recv()
        raise BenchError("the programs do not answer")

    def fetch() -> Record:
        pipe.send(None)
        return receive()

    try:
        if refusal := receive():
            raise BenchError(refusal)
        yield fetch
    finally:
        process.kill()
        process.join()
        pipe.close()
