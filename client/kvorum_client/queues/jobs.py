"""
How a queue is stored (docs/internals/formats/queue.md), and each step of a job as a part of a transaction.

A job is one record, which is under exactly one of the keys ``waiting``, ``delayed``, ``running`` and ``dead``.
"""

from __future__ import annotations

import base64
import contextlib
import json
import math
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from kvorum_client._jobs import job_clock
from kvorum_client._jobs.rules import BACKOFF_S_MAX, INLINE_BYTES, LAPSED, JobLostError
from kvorum_client._jobs.tracebacks import describe
from kvorum_client.database import KvorumError
from kvorum_client.recipes.checks import must_be
from kvorum_client.toolkit import decode_value

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.database import Codec, Subspace

QUEUES: Final = "kvorum.queues"
FORMAT: Final = 1
MOVES_MAX: Final = 200
"""Delayed jobs that one transaction makes ready."""
LEASE_GROWTH: Final = 4
LEASE_S_MAX: Final = 3600.0
"""Each time that a job's worker is taken for dead, its next lease is so many times longer, up to this."""
BLOCKED: Final = "or was blocked for longer than the queue's ttl, as by one long call into C: then raise ttl"

type Record = dict[str, Any]


@dataclass
class Claim:
    """A worker's hold on a job."""

    key: bytes
    """Under which the job runs."""
    record: Record
    keeper: object
    """Keeps the worker's lease alive."""
    transaction: Transaction | None = None
    """The latest one that `work` has given to its handler."""
    failed: bool = False
    """By a commit of its own."""
    fails_with: Transaction | None = None
    """The latest one that was given to `fail`."""


class Job:
    """One job of a queue."""

    def __init__(self, record: Record, stored: bytes, codec: Codec, claim: Claim | None = None) -> None:
        self.id: str = record["id"]
        """The id of the job, as `Queue.put` returned it."""
        self.attempt: int = record["attempts"]
        """The number of times that the job was taken, including this time."""
        self.due_at: float = record["due"]
        """The job's due time as a Unix timestamp: the enqueue time plus the delay, or the schedule's due time."""
        self.error: str | None = record.get("error")
        """Why the latest attempt failed."""
        self._stored, self._codec, self._claim = stored, codec, claim

    @cached_property
    def value(self) -> Any:
        """The payload that was passed to ``put``. Raises ValueError if the database's codec cannot decode it."""
        return decode_value(self._codec, self.id, self._stored)

    def __repr__(self) -> str:
        return f"Job(id={self.id!r}, attempt={self.attempt})"


class QueueStats(NamedTuple):
    """The job counts of a queue, and its oldest waiting job."""

    waiting: int
    delayed: int
    """The number of delayed jobs, retries included. A job that is due counts until a worker notices it."""
    running: int
    dead: int
    done: int
    """The number of jobs finished since the queue was created."""
    workers: int
    oldest: Job | None
    """The first waiting job, or None."""


class Jobs:
    """The keys of one queue, and the rules for its failed jobs."""

    def __init__(self, space: Subspace, codec: Codec, attempts: int, backoff_s: float) -> None:
        self.space = space
        self.codec = codec
        self._attempts = attempts
        self._backoff_s = backoff_s
        self._format_known = False
        self._dead: list[str] = []
        """Workers that `tend` has found dead, and has yet to dismiss."""

    async def check_format(self, tr: Transaction) -> None:
        """Refuse a queue of a later release; it is read once."""
        if not self._format_known:
            found = number(await tr.stored(self.space.pack("format")))
            if found > FORMAT:
                msg = f"the queue is stored in format {found}, and this release knows {FORMAT}: upgrade kvorum here"
                raise KvorumError(msg)
            self._format_known = True

    def mark_format(self, tr: Transaction) -> None:
        """Say how the queue is stored; no conflict, and no write if it is said already."""
        tr.max(self.space.pack("format"), FORMAT)

    def _count(self, tr: Transaction, state: str, amount: int) -> None:
        tr.add(self.space.pack(("count", state)), amount)

    def _line_up(self, tr: Transaction, record: Record, not_before: float | None = None) -> None:
        if not_before is None:
            # No versionstamp: after an import, those of the new store may be lower than the old ones, or the same.
            tr.set(self.space.pack(("waiting", job_clock.new_id())), _encode(record))
        else:
            tr.set(self.space.pack(("delayed", math.ceil(not_before * 1000), record["id"])), _encode(record))
        self._count(tr, "waiting" if not_before is None else "delayed", 1)

    async def load(self, tr: Transaction, record: Record, claim: Claim | None = None) -> Job:
        """A job with its value."""
        if "value" in record:
            return Job(record, base64.b64decode(record["value"]), self.codec, claim)
        stored = await tr.stored(self.space.pack(("value", record["id"])))
        if stored is None:
            raise _lost(record)
        return Job(record, stored, self.codec, claim)

    # --- producers ---

    async def put(
        self, tr: Transaction, stored: bytes, due: float, *, delayed: bool, key: bytes = b"", remember_s: float = 0
    ) -> str | None:
        """Add a job, unless the packed key is taken."""
        await self.check_format(tr)
        name = job_clock.new_id()
        record: Record = {"id": name, "due": due, "attempts": 0}
        if key:
            record |= {"key": key.hex(), "remember": remember_s}
            if await _is_taken(tr, self._key_of(record)):
                return None
            tr.set(self._key_of(record), _encode(name))
        if len(stored) <= INLINE_BYTES:
            record["value"] = base64.b64encode(stored).decode()
        else:
            tr.set(self.space.pack(("value", name)), stored)
        self.mark_format(tr)
        self._line_up(tr, record, due if delayed else None)
        return name

    def _key_of(self, record: Record) -> bytes:
        return self.space.pack("key") + bytes.fromhex(record["key"])

    # --- workers ---

    def sign(self, tr: Transaction, worker: str, lease: int, name: str) -> None:
        """Have a claim commit only while the lease lasts, and only if the worker has given nothing back meanwhile."""
        tr.add_read_conflict_key(self.space.pack(("worker", worker)))
        tr.set(self.space.pack(("worker", worker)), b"true")
        tr.set(self.space.pack(("worker", worker, "alive")), _encode(name), lease=lease)

    def prolong(self, tr: Transaction, worker: str, lease: int) -> None:
        """Have a worker count as alive for as long as a second lease lasts."""
        tr.set(self.space.pack(("worker", worker, "busy")), b"true", lease=lease)

    def claim(self, tr: Transaction, place: bytes, stored: bytes, key: bytes, *, ahead: bool) -> Record:
        """Move a waiting job to a running key. The transaction depends on this job alone, not on the queue's head."""
        record: Record = json.loads(stored)
        _, name = cast("tuple[str, str]", self.space.unpack(place))
        record |= {"attempts": record["attempts"] + 1, "place": name, "ahead": ahead}
        tr.add_read_conflict_key(place)
        tr.delete(place)
        tr.set(key, _encode(record))
        self._count(tr, "waiting", -1)
        return record

    def claim_of(self, job: Job) -> Claim:
        """Refuse what was not taken from this queue."""
        must_be(job, Job, "this needs the job that was taken")
        claim = job._claim  # noqa: SLF001 - of this module
        if claim is None or not claim.key.startswith(self.space.pack("running")):
            msg = f"{job!r} is no job that was taken from this queue"
            raise ValueError(msg)
        return claim

    async def find(self, tr: Transaction, claim: Claim) -> tuple[str, bytes]:
        """
        The state and the key of a claimed job; raises JobLostError if it is not the claim's any more.

        A worker that was taken for dead keeps its right to the job until another takes it, so its work is not wasted.
        """
        record = claim.record
        if await tr.get(claim.key) is not None:
            return "running", claim.key
        for state, name in (("waiting", record["place"]), ("dead", record["id"])):
            key = self.space.pack((state, name))
            found = json.loads(await tr.get(key) or "{}")
            if found.get("attempts") == record["attempts"] and found.get("error") == LAPSED:
                return state, key
        raise _lost(record)

    async def _let_go(self, tr: Transaction, claim: Claim, claimed: int | None = None) -> None:
        """Take a claimed job from its place; if it is lost, the commit fails, whatever the caller catches."""
        found = None
        if claimed is None:
            with contextlib.suppress(JobLostError):
                found = await self.find(tr, claim)
        if found is None:
            tr.require(claim.key, otherwise=_lost(claim.record), seen_at=claimed)
        elif found[0] != "running":
            tr.delete(found[1])
            self._count(tr, found[0], -1)
        tr.delete(claim.key)

    async def finish(self, tr: Transaction, claim: Claim, claimed: int | None = None) -> None:
        """Remove a claimed job, unless the transaction does so already. The version of a recent claim spares a read."""
        if not tr.written(claim.key)[0]:
            claim.fails_with = None  # a joined function may have failed the job, and was undone
            await self._let_go(tr, claim, claimed)
            self._forget(tr, claim.record, claim.record.get("remember", 0))
            self._count(tr, "done", 1)

    def _forget(self, tr: Transaction, record: Record, remember_s: float) -> None:
        if "value" not in record:
            tr.delete(self.space.pack(("value", record["id"])))
        if remember_s:
            tr.set(self._key_of(record), _encode({"until": job_clock.wall() + remember_s}), ttl_s=remember_s)
        elif "key" in record:
            tr.delete(self._key_of(record))

    def backoff_s(self, record: Record) -> float | None:
        """The time until the next attempt of a job that fails; None after its last one."""
        if record["attempts"] >= self._attempts:
            return None
        pause_s: float = self._backoff_s * 2 ** min(record["attempts"] - 1, 40)
        return min(pause_s, max(BACKOFF_S_MAX, self._backoff_s))

    async def fail(self, tr: Transaction, claim: Claim, error: object, *, retry: bool = True) -> None:
        """Have a running job tried again later, or make it a dead letter."""
        if tr.written(claim.key)[0]:
            msg = f"this transaction has finished or failed job {claim.record['id']} already"
            raise ValueError(msg)
        record = _at_rest(claim.record) | {"error": describe(error)}
        if (pause_s := self.backoff_s(record) if retry else None) is None:
            await self._recount(tr)
        await self._let_go(tr, claim)
        claim.fails_with = tr
        if pause_s is None:
            self._bury(tr, record)
        else:
            self._line_up(tr, record, job_clock.wall() + pause_s if pause_s else None)

    def _bury(self, tr: Transaction, record: Record) -> None:
        tr.set(self.space.pack(("dead", record["id"])), _encode(record))
        self._count(tr, "dead", 1)

    def _put_back(self, tr: Transaction, key: bytes, record: Record, *, tried: bool) -> None:
        """Give a running job its old place."""
        tr.delete(key)
        rested = _at_rest(record)
        if tried:
            rested |= {"error": LAPSED, "lapses": record.get("lapses", 0) + 1}
        else:
            rested["attempts"] -= 1
        if tried and record["attempts"] >= self._attempts:
            self._bury(tr, rested)
        else:
            tr.set(self.space.pack(("waiting", record["place"])), _encode(rested))
            self._count(tr, "waiting", 1)

    async def give_back(self, tr: Transaction, worker: str, keys: list[bytes]) -> None:
        """Undo claims, as far as they took effect. One that is still on its way will conflict: see `sign`."""
        tr.set(self.space.pack(("worker", worker)), b"true")
        for key in keys:
            if (stored := await tr.get(key)) is not None:
                self._put_back(tr, key, json.loads(stored), tried=False)

    async def dismiss(self, tr: Transaction, worker: str, *, died: bool) -> None:
        """Remove a worker, and put its jobs back. Of those that it took ahead, only the first can have begun."""
        running = await tr.get_range(*self.space.range(("running", worker)), limit=MOVES_MAX)
        for number, (key, stored) in enumerate(running):
            record = json.loads(stored)
            self._put_back(tr, key, record, tried=died and not (number and record["ahead"]))
        if len(running) < MOVES_MAX:
            tr.delete(self.space.pack(("worker", worker)))
        for sign in ("alive", "busy"):
            tr.delete(self.space.pack(("worker", worker, sign)))

    async def is_signed(self, tr: Transaction, claim: Claim) -> bool:
        """Whether the worker of a claim is stored as one; then no other has taken jobs from it."""
        _, worker, _ = cast("tuple[str, str, int]", self.space.unpack(claim.key))
        return await tr.stored(self.space.pack(("worker", worker))) is not None

    async def _workers(self, tr: Transaction, *only: str) -> dict[str, bool]:
        """Whether each is alive, or ``only`` one. An import may have brought its sign of life without the lease."""
        found = await tr.snapshot.get_range(self.space.pack(("worker", *only)), self.space.range(("worker", *only))[1])
        keys = {key: cast("tuple[str, ...]", self.space.unpack(key)) for key, _ in found}
        signs = [key for key, parts in keys.items() if len(parts) > 2]
        alive = {keys[key][1] for key in {*signs} - await _permanent(tr, signs)}
        return {parts[1]: parts[1] in alive for parts in keys.values()}

    async def _dismiss_next(self, tr: Transaction) -> bool:
        """Dismiss a dead worker, unless it has come back; False if none is dead."""
        self._dead = self._dead or [worker for worker, alive in (await self._workers(tr)).items() if not alive]
        if (found := bool(self._dead)) and not (await self._workers(tr, worker := self._dead.pop(0))).get(worker, True):
            await self.dismiss(tr, worker, died=True)
        return found

    async def tend(self, tr: Transaction, idle: str | None) -> float:
        """
        Bring back the jobs of a dead worker, or line up those that are due; returns when there is more to do.

        ``idle`` is a worker that holds no job. A restored backup may say otherwise, and has its lease too.
        """
        await self.check_format(tr)
        if idle and (strays := await tr.get_range(*self.space.range(("running", idle)), limit=MOVES_MAX)):
            for key, stored in strays:
                self._put_back(tr, key, json.loads(stored), tried=False)
            return 0
        if await self._dismiss_next(tr):
            return 0
        begin, end = self.space.range("delayed")
        first = await tr.snapshot.get_range(begin, end, limit=1)
        due = cast("tuple[str, int]", self.space.unpack(first[0].key))[1] / 1000 if first else math.inf
        if due > (now := job_clock.wall()):
            return due
        end = self.space.pack(("delayed", max(int(now * 1000), round(due * 1000)) + 1))
        for key, stored in await tr.snapshot.get_range(begin, end, limit=MOVES_MAX):
            tr.add_read_conflict_key(key)
            tr.delete(key)
            self._count(tr, "delayed", -1)
            self._line_up(tr, json.loads(stored))
        return 0

    # --- operators ---

    async def stats(self, tr: Transaction) -> QueueStats:
        """Count without walking through the jobs that wait."""
        await self.check_format(tr)
        counts = [self.space.pack(("count", each)) for each in ("waiting", "delayed", "dead", "done", "excess")]
        waiting, delayed, dead, done, _ = map(number, await tr.get_many(counts))  # `_excess` need not ask then
        if dead:
            dead -= await self._excess(tr) or 0
        workers = await self._workers(tr)
        running = sum([len(await tr.get_range(*self.space.range(("running", worker)))) for worker in workers])
        first = await tr.get_range(*self.space.range("waiting"), limit=1)
        oldest = await self.load(tr, json.loads(first[0].value)) if first else None
        return QueueStats(waiting, delayed, running, dead, done, sum(workers.values()), oldest)

    async def dead(self, tr: Transaction, after: str | None, limit: int) -> list[Job]:
        """Dead letters, by id."""
        await self.check_format(tr)
        span = self.space.range("dead", begin=None if after is None else ("dead", after, None))
        return [await self.load(tr, json.loads(stored)) for _, stored in await tr.get_range(*span, limit=limit)]

    async def _excess(self, tr: Transaction) -> int | None:
        """By how much the count of dead letters is too high; None if it is known to be right."""
        if await tr.get(self.space.pack(("count", "excess"))) is not None:
            return None
        counted = number(await tr.snapshot.get(self.space.pack(("count", "dead"))))
        return counted - await tr.snapshot.count(*self.space.range("dead"))

    async def _recount(self, tr: Transaction) -> None:
        if (excess := await self._excess(tr)) is not None:
            self._count(tr, "dead", -excess)
            tr.set(self.space.pack(("count", "excess")), bytes(8))

    async def unbury(self, tr: Transaction, name: str, *, retry: bool, at_quota: bool = False) -> bool:
        """
        Line a dead letter up as a new job, or delete it; returns whether there was one.

        The quota lets only deletes pass. So the count then stays, and the key goes which says that it is right.
        """
        must_be(name, str, "this needs job.id, which is a string")
        await self.check_format(tr)
        key = self.space.pack(("dead", name))
        if (stored := await tr.get(key)) is None:
            return False
        if at_quota:
            tr.delete(self.space.pack(("count", "excess")))
        else:
            await self._recount(tr)
            self._count(tr, "dead", -1)
        tr.delete(key)
        if retry:
            self._line_up(tr, json.loads(stored) | {"attempts": 0})
        else:
            self._forget(tr, json.loads(stored), 0)
        return True


def lease_s(record: Record, ttl: float) -> float:
    """How long the worker of a job may be silent. The last one may have been alive, and kept from saying so."""
    longer: float = ttl * LEASE_GROWTH ** min(record.get("lapses", 0), 10)
    return min(longer, max(LEASE_S_MAX, ttl))


async def _permanent(tr: Transaction, keys: list[bytes]) -> set[bytes]:
    """Return the keys, among the given ones, that are stored now without a lease or a time to live."""
    return {key for key, left in zip(keys, await tr.ttl_many(keys), strict=True) if left == math.inf}


async def _is_taken(tr: Transaction, key: bytes) -> bool:
    """Whether a job has this key, or it is remembered. If an import has dropped its time to live, the clock decides."""
    if (stored := await tr.get(key)) is None:
        return False
    holder = json.loads(stored)
    return isinstance(holder, str) or holder["until"] > job_clock.wall() or not await _permanent(tr, [key])


def _at_rest(record: Record) -> Record:
    return {name: field for name, field in record.items() if name not in {"place", "ahead"}}


def _encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def number(stored: bytes | None) -> int:
    """The value of a counter."""
    return int.from_bytes(stored or b"", "little", signed=True)


def _lost(record: Record) -> JobLostError:
    return JobLostError(f"job {record['id']} is not this worker's any more: it was finished, or went back to the queue")
