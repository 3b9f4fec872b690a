"""The broker's keys, and what needs no kombu. docs/internals/formats/celery.md lists the keys."""

from __future__ import annotations

import json
import math
import uuid
from collections import Counter
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum_client.database import Versionstamp
from kvorum_client.errors import KvorumError
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client import Transaction
    from kvorum_client.database import Subspace

SUBSPACE: Final = "kvorum.celery"
FORMAT: Final = 1
LEASE_S: Final = 10.0
DEATHS_MAX: Final = 5
"""A message is set aside when so many workers have died with it."""
SUSPECT: Final = 3
"""A consumer holds only one message with so many deaths, so that a killer takes no other message aside with it."""
PAGE: Final = 1000
PART_BYTES: Final = 4 << 20
"""The largest value. A larger answer is stored in parts."""
SHIFT: Final = 1 << 50
"""A cluster's versions begin at the time of its birth, in microseconds. This is 35 years, so before any cluster."""
LINE, READY = 0, 1
_STAMP: Final = b"\x33" + bytes(12)

once: ContextVar[str | None] = ContextVar("while it is set, a queue gets each task id only once", default=None)


class Entry(NamedTuple):
    """What is known of a message without its body. ``place`` is its queue, its priority and its versionstamp."""

    place: tuple[Any, ...]
    id: str
    at: float = 0
    size: int = 0
    ttl: float | None = None
    eta: float = 0
    task: str = ""
    task_id: str = ""
    deaths: int = 0
    redelivered: bool = False
    why: str = ""

    @property
    def goes_last(self) -> bool:
        """Whether the place has no versionstamp yet, and gets that of the commit."""
        return len(self.place) == 2

    @property
    def is_suspect(self) -> bool:
        """Whether several workers have died with the message."""
        return self.deaths >= SUSPECT

    @property
    def is_spared(self) -> bool:
        """Whether a held message counts no death. Its consumer says so by the mark of a first delivery."""
        return self.eta > wall() or (self.deaths > 0 and not self.redelivered)

    @property
    def cause(self) -> str:
        """Why the message is set aside when it is given back. Empty if it may wait."""
        return self.why or (f"{self.deaths} workers died while they held it" if self.deaths >= DEATHS_MAX else "")

    @property
    def body_keys(self) -> list[tuple[Any, ...]]:
        """The keys of the body's parts. Only the messages of temporary queues have several."""
        count = math.ceil(self.size / PART_BYTES) if self.ttl else 1
        return [("body", self.id), *(("body", self.id, number) for number in range(1, count))]

    def before(self, version: int) -> Entry:
        """With a place before all that are sent after ``version``. Only a message of another cluster lacks one."""
        queue, priority, stamp = self.place
        if (sent := int.from_bytes(stamp.transaction)) <= max(version, SHIFT):
            return self
        return self._replace(place=(queue, priority, stamp_of(sent - SHIFT, stamp.user)))

    def value(self) -> bytes:
        """All but the place, which is in the key."""
        return json.dumps(self[1:], separators=(",", ":")).encode()


def stamp_of(version: int, position: int = 0) -> Versionstamp:
    """The stamp that a commit of this version gives to a message."""
    return Versionstamp(version.to_bytes(10), position)


def entry_of(place: tuple[Any, ...], value: bytes) -> Entry:
    """Decode an entry. An unreadable one has a ``why``, and no body."""
    kinds: Any = str, float, int, lambda ttl: ttl and float(ttl), float, str, str, int, bool, str
    try:
        fields: list[Any] = [kind(each) for kind, each in zip(kinds, json.loads(value), strict=True)]
        return Entry(place, *fields)
    except ValueError, TypeError, OverflowError, RecursionError:
        return Entry(place, uuid.uuid4().hex, why="its entry is unreadable")


class Survey(NamedTuple):
    """The state of a queue. ``aside`` is counted up to `PAGE`."""

    waiting: int
    held: int
    aside: int
    oldest_at: float | None


class Store:
    """The broker's keys within one transaction."""

    def __init__(self, space: Subspace, tr: Transaction) -> None:
        self.space, self.tr = space, tr

    async def check_format(self) -> bool:
        """Return whether the keys have a version yet. Raises KvorumError if it is one of a later release."""
        found = await self.tr.get(self.space.pack("format"))
        if found not in {None, b"%d" % FORMAT}:
            text = f"Celery's keys have the format {found!r}, and this release reads only {FORMAT}: upgrade kvorum"
            raise KvorumError(text)
        return found is not None

    async def entries(self, begin: bytes, end: bytes, limit: int = PAGE) -> list[Entry]:
        """The waiting, held or set-aside messages in a range of keys."""
        return [self.entry(key, value) for key, value in await self.tr.get_range(begin, end, limit=limit)]

    def entry(self, key: bytes, value: bytes) -> Entry:
        """Decode one of them."""
        *start, priority, stamp = parts(self.space, key)
        return entry_of((start[-1 if start[0] == "held" else 1], priority, stamp), value)

    def key(self, entry: Entry, state: str, consumer: str = "") -> bytes:
        """Where a message is in a state. Countdowns are the last of a consumer's, and so return last."""
        if state == "waiting":
            return self.space.pack(("queue", entry.place[0], READY, *entry.place[1:]))
        return self.space.pack((state, consumer, bool(entry.eta), *entry.place) if consumer else (state, *entry.place))

    def further_parts(self, entry: Entry) -> list[bytes]:
        """The keys of a body's parts, except the first."""
        return [self.space.pack(key) for key in entry.body_keys[1:]]

    def delete_body(self, entry: Entry) -> None:
        """Delete all its parts."""
        for key in entry.body_keys:
            self.tr.delete(self.space.pack(key))

    def put(self, entry: Entry, body: bytes) -> None:
        """Store a new message, with its body or the first part of it."""
        self.tr.set(self.space.pack(("body", entry.id)), body, ttl_s=entry.ttl)
        self.give_back([entry])

    def give_back(self, entries: list[Entry]) -> None:
        """Let messages wait in their places. Those with a ``cause`` are set aside."""
        waiting = []
        for each in entries:
            why = each.cause
            entry = each._replace(why=why, at=wall()) if why else each
            key = self.key(entry, "aside" if why else "waiting")
            if entry.goes_last:
                self.tr.set_versionstamped_key(key + _STAMP, entry.value(), ttl_s=entry.ttl)
            else:
                self.tr.set(key, entry.value(), ttl_s=entry.ttl)
            waiting += [] if why else [entry]
        self.count(waiting, "waiting", 1)
        for queue, ttl in {(entry.place[0], entry.ttl) for entry in waiting}:
            self.tr.set(self.space.pack(("queue", queue)), b"", ttl_s=ttl)

    def remove(self, entries: list[Entry], state: str, consumer: str = "") -> None:
        """Take messages out of the state "waiting" or "held". Their bodies stay."""
        for entry in entries:
            self.tr.delete(self.key(entry, state, consumer))
        self.count(entries, state, -1)

    def hold(self, entries: list[Entry], consumer: str) -> None:
        """Claim waiting messages that were read. Of two consumers that do so, one conflicts."""
        self.remove(entries, "waiting")
        self.count(entries, "held", 1)
        for entry in entries:
            self.tr.add_read_conflict_key(self.key(entry, "waiting"))
            self.tr.set(self.key(entry, "held", consumer), entry.value())

    def mark(self, entry: Entry, consumer: str, *, is_spared: bool) -> None:
        """Say whether a held message that has deaths is to count another."""
        self.tr.set(self.key(entry, "held", consumer), entry._replace(redelivered=not is_spared).value())

    async def held_ids(self, consumer: str) -> set[str]:
        """The ids of all messages that a consumer holds."""
        rows = await self.tr.get_range(*self.space.range(("held", consumer)))
        return {self.entry(*row).id for row in rows}

    def settle(self, settled: list[tuple[Entry, Entry | None]], consumer: str) -> None:
        """Delete held messages, or give back the entry that stands beside them."""
        self.remove([entry for entry, _ in settled], "held", consumer)
        self.give_back([back for _, back in settled if back])
        for entry, back in settled:
            if not back:
                self.delete_body(entry)

    def count(self, entries: Iterable[Entry], state: str, sign: int) -> None:
        """Change the counters. Temporary queues have none."""
        for queue, number in Counter(entry.place[0] for entry in entries if not entry.ttl).items():
            self.tr.add(self.space.pack(("count", queue, state)), sign * number)

    async def number(self, queue: str, state: str) -> int:
        """Read a counter."""
        found = await self.tr.get(self.space.pack(("count", queue, state)))
        return max(0, int.from_bytes(found or b"", "little", signed=True))

    async def survey(self, queue: str) -> Survey:
        """Takes four reads, and one for each priority in use."""
        times: list[float] = []
        begin, end = self.space.range(("queue", queue, READY))
        while len(times) < 10 and (first := await self.entries(begin, end, 1)):
            times.append(first[0].at)
            begin = self.space.range(("queue", queue, READY, first[0].place[1]))[1]
        aside = len(await self.tr.get_keys(*self.space.range(("aside", queue)), limit=PAGE))
        oldest_at = min(filter(None, times), default=None)
        return Survey(await self.number(queue, "waiting"), await self.number(queue, "held"), aside, oldest_at)

    async def workers(self) -> Counter[str]:
        """How many living consumers take from each queue."""
        rows = await self.tr.get_range(*self.space.range("consumer"), limit=10 * PAGE)
        return Counter(name for key, value in rows if len(parts(self.space, key)) == 3 for name in json.loads(value))

    async def aside(self, queue: str, limit: int = PAGE, after: Entry | None = None) -> list[Entry]:
        """A page of the messages that were set aside."""
        begin, end = self.space.range(("aside", queue))
        return await self.entries(self.key(after, "aside") + b"\0" if after else begin, end, limit)

    async def release(self, entry: Entry, *, drop: bool) -> bool:
        """Return a set-aside message to its queue, or drop it. False if it is gone. A full store allows a drop."""
        if await self.tr.get(self.key(entry, "aside")) is None:
            return False
        self.tr.delete(self.key(entry, "aside"))
        if drop:
            self.delete_body(entry)
        else:
            entry = entry.before(await self.tr.get_read_version())
            self.give_back([entry._replace(deaths=0, why="", redelivered=True, at=wall())])
        return True

    async def purge(self, queue: str, *, full: bool) -> int:
        """Delete a `PAGE` of waiting messages. With ``full`` it only deletes: the counter is wrong until the end."""
        span = self.space.range(("queue", queue, READY))
        entries = [self.entry(*row) for row in await self.tr.snapshot.get_range(*span, limit=PAGE, reverse=True)]
        for entry in entries:  # from the end, where no consumer claims
            self.tr.add_read_conflict_key(self.key(entry, "waiting"))
            self.tr.delete(self.key(entry, "waiting"))
            self.delete_body(entry)
        if not full:
            self.count(entries, "waiting", -1)
        if len(entries) < (PAGE if full else 1):
            self.tr.add_read_conflict_range(*span)
            self.tr.delete(self.space.pack(("count", queue, "waiting")))
        return len(entries)


def parts(space: Subspace, key: bytes) -> Any:
    """The elements of a key."""
    return space.unpack(key)
