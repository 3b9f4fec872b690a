"""A worker's copy of the first waiting jobs of each lane, and of the slots that count against limits."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum_client import FutureVersionError, TransactionTooOldError
from kvorum_client.tasks._stored import schema
from kvorum_client.tasks._stored.joins import LANE
from kvorum_client.tasks._stored.store import NO_LANE
from kvorum_client.toolkit import changes_since

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client import KeyValue, KvorumClient, Transaction
    from kvorum_client.tasks._stored.store import Store

WINDOW_MAX: Final = 256
"""How far behind the head of a lane a worker looks."""
REFILL: Final = 32
"""The least number of jobs to read when the copy of a lane has run out."""
EVENTS_PER_READ: Final = 32
"""So many changes cost about as much as one more request."""
READS_AFTER_FLOOD: Final = 8
"""After too many changes, so many claims don't ask for them."""

type Entry = tuple[bytes, bytes, bytes]
"""The rank of a waiting job, its stored copy, and the part of its key before the rank."""


class Lane:
    """The first jobs of one lane, by their rank: the part of their key that orders them across lanes."""

    def __init__(self, store: Store, queue: str, name: str) -> None:
        self.name, self._span = name, schema.WAITING.range(store.space, queue, name)
        self.prefix = b"" if name == NO_LANE else schema.WAITING.key(store.space, queue, name)
        self._stem = len(self.prefix)
        self.jobs: dict[bytes, bytes] = {}
        self.last: bytes | None = None
        """The rank up to which `jobs` is complete; None if it is the whole lane."""

    def fill(self, pairs: list[KeyValue], limit: int) -> None:
        """Take what a read with this limit has found."""
        self.jobs = {key[self._stem :]: value for key, value in pairs}
        self.last = pairs[-1].key[self._stem :] if len(pairs) >= limit else None

    async def refill(self, tr: Transaction, count: int) -> None:
        """Read at least so many jobs."""
        limit = max(count, REFILL)
        self.fill(await tr.snapshot.get_range(*self._span, limit=limit), limit)

    def apply(self, key: bytes, value: bytes | None) -> None:
        """Follow a change."""
        rank = key[self._stem :]
        if value is None:
            self.jobs.pop(rank, None)
        elif self.last is None or rank <= self.last:
            self.jobs[rank] = value
            if len(self.jobs) > 2 * WINDOW_MAX:
                self.jobs = dict(sorted(self.jobs.items())[:WINDOW_MAX])
                self.last = max(self.jobs)


class Heads:
    """
    The copy shows the store at `version`, so a claim at that version conflicts with whatever the copy has missed.

    Reading it anew takes a request for each queue and each long lane. With more than two of those, one request for the
    changes since `version` is cheaper.
    """

    def __init__(self, client: KvorumClient, store: Store, queues: Sequence[str]) -> None:
        self._client, self._store, self._queues = client, store, queues
        self.spans = [schema.SLOT.range(store.space), *(schema.WAITING.range(store.space, queue) for queue in queues)]
        self.version = 0
        self._lanes: dict[str, dict[str, Lane] | None] = {}
        """By queue and name; None while a queue is paused. A missing queue has to be read."""
        self._slots: dict[str, set[bytes]] | None = None
        """By task; None until a limit matters."""
        self._reads = 0
        """About how many requests it takes to read all anew."""
        self._flooded = 0
        self._crowded: set[str] = set()
        """Queues that had many lanes. Longer pages then take several lanes with one request."""

    def forget(self) -> None:
        """Have the next `update` read all anew."""
        self._lanes, self._slots, self._reads = {}, None, 0

    async def update(self, tr: Transaction, limit: int, *, is_current: bool) -> list[Lane]:
        """Catch up with the store, and give ``tr`` the version of the copy; returns the lanes that have jobs."""
        if self._lanes and (is_current or await self._follow()):
            tr.set_read_version(self.version)
        else:
            self.forget()
        fresh = {queue: await self._read(tr, queue, limit) for queue in self._queues if queue not in self._lanes}
        self.version = await tr.get_read_version()
        self._lanes |= fresh
        for queue, each in self._lanes.items():
            if each is not None:
                self._crowded.add(queue) if len(each) > 4 else self._crowded.discard(queue)
        lanes = [lane for each in self._lanes.values() if each for lane in each.values() if lane.jobs or lane.last]
        self._reads = len(self._queues) + int(sum(1 if each.last else min(len(each.jobs) / limit, 1) for each in lanes))
        return lanes

    async def _read(self, tr: Transaction, queue: str, limit: int) -> dict[str, Lane] | None:
        limit = max(limit, 2 * REFILL) if queue in self._crowded else limit
        if (found := await self._store.lanes(tr, queue, limit)) is None:
            return None
        lanes = {name: Lane(self._store, queue, name) for name in found}
        for name, pairs in found.items():
            lanes[name].fill(pairs, limit)
        return lanes

    async def _follow(self) -> bool:
        """Apply the changes since `version`; False if reading all is cheaper, or the only way."""
        self._flooded -= 1
        if (reads := self._reads + (self._slots is not None)) <= 2 or self._flooded >= 0:
            return False
        try:
            reply = await changes_since(self._client, self.spans, self.version, reads * EVENTS_PER_READ)
        except TransactionTooOldError, FutureVersionError:
            return False
        if reply.has_more or any(event.type == "clear" for event in reply.events):
            self._flooded = READS_AFTER_FLOOD
            return False
        for event in reply.events:
            self.apply(event.key, event.value)
        self.version = reply.resume_version
        return True

    def apply(self, key: bytes, value: bytes | None) -> str | None:
        """Follow a change; returns the name of the lane that may have a job to claim now, if any."""
        parsed = self._store.parse(key)
        if parsed.kind is schema.SLOT:
            return self._apply_slot(parsed.task, key, value)
        if not (isinstance(parsed.get("lane"), str) or (parsed.kind is schema.PAUSE and not parsed.surplus)):
            self.forget()  # the next read finds the foreign key
            return None
        return self._apply_entry(parsed, key, value)

    def _apply_entry(self, parsed: schema.Key, key: bytes, value: bytes | None) -> str | None:
        queue = parsed.queue
        if parsed.kind is schema.PAUSE:
            self._lanes[queue] = None
            if value is None:  # resumed
                del self._lanes[queue]
        elif (lanes := self._lanes.get(queue)) is not None:
            if (name := parsed.lane) not in lanes:
                lanes[name] = Lane(self._store, queue, name)
            lanes[name].apply(key, value)
            return None if value is None else name
        return None

    def _apply_slot(self, task: str, key: bytes, value: bytes | None) -> str | None:
        if self._slots is not None:
            taken = self._slots.setdefault(task, set())
            taken.discard(key) if value is None else taken.add(key)
        waiting = (each[name] for each in self._lanes.values() if each for name in (task, task + LANE) if name in each)
        return task if value is None and any(lane.jobs or lane.last for lane in waiting) else None

    @property
    def is_whole(self) -> bool:
        """False if a queue has to be read, as after its resumption."""
        return len(self._lanes) == len(self._queues)

    def taken(self, task: str) -> int | None:
        """How many slots of a task's limit are taken; None before `read_slots`."""
        return None if self._slots is None else len(self._slots.get(task, ()))

    async def read_slots(self, tr: Transaction) -> None:
        """Read the taken slots of all tasks, with one request."""
        slots: dict[str, set[bytes]] = {}
        for key, _ in await tr.snapshot.get_range(*self.spans[0]):
            slots.setdefault(self._store.parse(key).task, set()).add(key)
        self._slots = slots


async def first(tr: Transaction, lanes: dict[Lane, int], count: int) -> tuple[list[Entry], bool]:
    """The entries of the first jobs, with at most so many of each lane; and whether more may follow."""

    def merged() -> list[Entry]:
        return sorted([(*job, lane.prefix) for lane, most in lanes.items() for job in sorted(lane.jobs.items())[:most]])

    found = merged()
    short = [
        lane
        for lane, most in lanes.items()
        if lane.last and len(lane.jobs) < min(most, count) and (len(found) < count or lane.last < found[count - 1][0])
    ]
    for lane in short:
        await lane.refill(tr, count)
    found = merged() if short else found
    return found[:count], len(found) >= count
