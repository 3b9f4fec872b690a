"""Reads the figures of queues and schedules from the store of this node: without a connection, rights or a quorum."""

from __future__ import annotations

import contextlib
import json
import math
import time
from collections import Counter, deque
from typing import TYPE_CHECKING, Any, Final, Self, cast
from urllib.parse import quote

from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum_client import KeyValue, KvorumError
from kvorum_client.celery import inspection
from kvorum_client.celery import stored as celery_stored
from kvorum_client.database.values.codecs import CODECS
from kvorum_client.queues import jobs
from kvorum_client.subspace import Subspace
from kvorum_client.tasks.inspection import HOME, Inspection
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from kvorum.queue_metrics.search import QueueSearch
    from kvorum_client import Transaction

ROWS_MAX: Final = 2000
BYTES_MAX: Final = 512 * 1024
"""Of one read."""
OMITTED_MAX: Final = 1000
"""Queues beyond the limit that are counted."""
STATES: Final = ("waiting", "delayed", "running", "dead")


class _Reads:
    """What `Inspection` needs of a transaction in order to count."""

    def __init__(self, search: QueueSearch) -> None:
        self._search, self._executor = search, search.executor

    @property
    def snapshot(self) -> Self:
        return self

    async def get(self, key: bytes) -> bytes | None:
        return self._executor.get(b"", key)

    stored = get

    async def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        return [self._executor.get(b"", key) for key in keys]

    async def get_keys(self, begin: bytes, end: bytes, limit: int) -> list[bytes]:
        return [pair.key for pair in await self.get_range(begin, end, limit, keys=True)]

    async def get_range(self, begin: bytes, end: bytes, limit: int = ROWS_MAX, *, keys: bool = False) -> list[KeyValue]:
        query = RangeQuery(begin=begin, end=end, limit=limit, bytes_max=BYTES_MAX, keys_only=keys)
        return [KeyValue(*pair) for pair in await self._search.read(query)]

    async def ttl_many(self, keys: list[bytes]) -> list[float | None]:
        return [self._ttl(key) if await self._search.first(key, key + b"\0") else None for key in keys]

    def _ttl(self, key: bytes) -> float | None:
        if self._executor.get(b"", key) is None:
            return None
        _, left_ms = self._executor.time_left(b"", key, time.time_ns() // 1_000_000)
        return math.inf if left_ms is None else left_ms / 1000


class Figures:
    """The metric samples of the queues and schedules in all homes; `read` fills them in."""

    def __init__(self, search: QueueSearch, limit: int) -> None:
        self.samples: list[tuple[str, dict[str, str], float]] = []
        self.omitted = Counter(limit=int(search.has_overflowed))
        self._search, self._reads = search, _Reads(search)
        self._room = {"queue": limit, "schedule": limit}

    def _has_room(self, what: str) -> bool:
        self._room[what] -= 1
        self.omitted["limit"] += self._room[what] < 0
        return self._room[what] >= 0

    @contextlib.contextmanager
    def _readable(self) -> Iterator[None]:
        """Anybody who may write can put other keys there."""
        try:
            yield
        except KvorumError, ValueError, LookupError, TypeError, AttributeError, ArithmeticError, RecursionError:
            self.omitted["unreadable"] += 1

    async def steps(self, home: bytes) -> AsyncIterator[bool]:
        """Read a home, a queue at a time. An empty one is forgotten."""
        self._search.homes.discard(home)  # first: a write meanwhile brings it back
        if await self._search.first(home, home + b"\xff") is None:
            return
        self._search.homes.add(home)
        try:
            *path, marker = unpack(home)
        except ValueError:  # no key of `kvorum.connect`
            return
        kinds: dict[object, str] = {HOME.name: "tasks", jobs.QUEUES: "queue"}
        labels = {"subspace": "/".join(map(_part, path)), "kind": kinds.get(marker, "celery")}
        with self._readable():
            read = {"tasks": self._tasks, "queue": self._plain_queues, "celery": self._celery}[labels["kind"]]
            async for _ in read(Subspace(tuple(path)), labels):
                yield True

    async def _names(self, stem: bytes) -> AsyncIterator[str]:
        """The queues whose names follow a stem in keys."""
        begin, end = stem + b"\x02", stem + b"\x03"
        while self._room["queue"] > -OMITTED_MAX and (key := await self._search.first(begin, end)):
            name = cast("str", unpack(key, len(stem))[0])
            begin = pack((name,), stem) + b"\xff"
            yield name

    async def _tasks(self, space: Subspace, labels: dict[str, str]) -> AsyncIterator[None]:
        store, tr = Inspection(space, CODECS["bytes"]), cast("Transaction", self._reads)
        workers = await store.served(tr)
        async for name in self._names(store.queue_stem()):
            if self._has_room("queue"):
                with self._readable():
                    stats = await store.stats(tr, name)
                    self._queue(labels | {"queue": name}, stats._asdict() | {"workers": workers[name]})
                    expired = await store.ever(tr, name, "expired")
                    self.samples += [
                        ("kvorum_queue_cancelled_total", labels | {"queue": name}, float(stats.cancelled)),
                        ("kvorum_queue_expired_total", labels | {"queue": name}, float(expired)),
                    ]
            yield
        async for name in self._names(store.queue_stem(scheduled=True)):
            # One series for all, since there may be thousands.
            self._schedule(labels | {"queue": name}, "*", next=await store.next_run(tr, name))
            yield
        for each in await store.schedules(tr):
            self._schedule(labels | {"queue": str(each.queue)}, each.name, last=each.last_at, next=each.next_at)
            yield

    async def _celery(self, space: Subspace, labels: dict[str, str]) -> AsyncIterator[None]:
        store = celery_stored.Store(space / inspection.COUNTERS[0], cast("Transaction", self._reads))
        await store.check_format()
        workers, stem = await store.workers(), space.pack(inspection.COUNTERS)
        async for name in self._names(stem):
            if self._has_room("queue"):
                with self._readable():
                    found = await store.survey(name)
                    stats = {"waiting": found.waiting, "running": found.held, "dead": found.aside}
                    more = {"oldest_due_at": found.oldest_at, "workers": workers[name]}
                    self._queue(labels | {"queue": name}, stats | more)
            yield

    async def _plain_queues(self, space: Subspace, labels: dict[str, str]) -> AsyncIterator[None]:
        stem = space.pack(jobs.QUEUES)
        async for name in self._names(stem):
            if self._has_room("queue"):
                with self._readable():
                    await self._plain_queue(space / jobs.QUEUES / name, labels | {"queue": name})
            yield

    async def _plain_queue(self, space: Subspace, labels: dict[str, str]) -> None:
        """Unlike `Queue.stats`, it loads no value and walks no long list; see docs/internals/formats/queue.md."""
        reads = self._reads

        async def keys(name: str, limit: int = ROWS_MAX) -> list[Any]:
            return [key for key, _ in await reads.get_range(*space.range(name), limit, keys=True)]

        await jobs.Jobs(space, CODECS["bytes"], 1, 0).check_format(cast("Transaction", reads))
        counted = ("waiting", "delayed", "dead", "done")
        stats: dict[str, Any] = {each: jobs.number(await reads.get(space.pack(("count", each)))) for each in counted}
        if stats["dead"] and await reads.get(space.pack(("count", "excess"))) is None:
            stats["dead"] = count if (count := len(await keys("dead"))) < ROWS_MAX else stats["dead"]
        start = len(space.prefix)
        dues = [int(cast("str", unpack(key, start)[1])[:14], 16) / 1e6 for key in await keys("waiting", 1)]
        dues += [cast("int", unpack(key, start)[1]) / 1000 for key in await keys("delayed", 1)]
        signs = [key for key in await keys("worker") if key.endswith((b"\0\x02alive\0", b"\0\x02busy\0"))]
        lives = zip(signs, await reads.ttl_many(signs), strict=True)
        stats["workers"] = len({unpack(key, start)[1] for key, ttl in lives if ttl not in {None, math.inf}})
        stats |= {"running": len(await keys("running")), "oldest_due_at": min(dues, default=None), "paused": False}
        self._queue(labels, stats)
        for key, value in await reads.get_range(*space.range("schedule")):
            self._schedule(labels, unpack(key, start)[1], last=json.loads(value)["last"])

    def _queue(self, labels: dict[str, str], stats: dict[str, Any]) -> None:
        """A figure that this kind of queue lacks gets no series."""
        now = time.time()
        samples = [
            *(("kvorum_queue_jobs", labels | {"state": state}, stats.get(state)) for state in STATES),
            ("kvorum_queue_finished_total", labels, stats.get("done")),
            ("kvorum_queue_oldest_job_age_seconds", labels, max(0.0, now - (stats["oldest_due_at"] or now))),
            ("kvorum_queue_workers", labels, stats["workers"]),
            ("kvorum_queue_paused", labels, stats.get("paused")),
        ]
        self.samples += [(name, of, float(value)) for name, of, value in samples if value is not None]

    def _schedule(self, labels: dict[str, str], name: object, **times: float | None) -> None:
        if isinstance(name, str) and self._has_room("schedule"):
            with self._readable():
                labels["queue"].encode()  # JSON can hold half a character
                self.samples += [
                    (f"kvorum_schedule_{which}_run_timestamp_seconds", labels | {"schedule": name}, float(at))
                    for which, at in times.items()
                    if at is not None
                ]


def _part(element: object) -> str:
    """A string as in the path of a URL, and anything else in brackets: no two subspaces get the same label."""
    return (quote(element, safe="") or "['']") if isinstance(element, str) else f"[{element!r}]"


async def read(search: QueueSearch, limit: int) -> Figures:
    """Up to so many queues, and as many schedules. Homes take turns, so that one with many crowds out no other."""
    figures = Figures(search, limit)
    turns = deque(figures.steps(home) for home in sorted(search.homes))
    while turns:
        if await anext(turn := turns.popleft(), False):
            turns.append(turn)
    return figures
