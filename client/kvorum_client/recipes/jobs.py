"""
How a queue is stored (docs/formats/queue.md), and each step of a job as a part of a transaction.

A job is one record, which is under exactly one of the keys ``waiting``, ``delayed``, ``running`` and ``dead``.
"""

from __future__ import annotations

import base64
import json
import math
import secrets
import time
import traceback
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, cast

from kvorum_client.database.codecs import decode_value
from kvorum_client.errors import KvorumError
from kvorum_client.recipes.bridge import must_be

if TYPE_CHECKING:
    from kvorum_client.database.codecs import Codec
    from kvorum_client.subspace import Subspace
    from kvorum_client.transaction import Transaction

QUEUES: Final = "kvorum.queues"
FORMAT: Final = 1
INLINE_BYTES: Final = 1000
"""A larger value has a key of its own, so that looking at the head of the queue stays cheap."""
ERROR_CHARACTERS: Final = 2000
MOVES_MAX: Final = 200
"""Delayed jobs that one transaction makes ready."""
BACKOFF_S_MAX: Final = 3600.0

Record: TypeAlias = dict[str, Any]

_latest_us = 0


def wall() -> float:
    """The clock of delays, of schedules and of the order of jobs."""
    return time.time()


def new_id() -> str:
    """A name for a job, a place in the queue or a worker. They sort by age; those of one thread do so strictly."""
    global _latest_us  # noqa: PLW0603 - the order holds over all objects of a queue
    _latest_us = micros = max(_latest_us + 1, int(wall() * 1e6))
    return f"{micros:014x}{secrets.token_hex(7)}"


class JobLostError(KvorumError):
    """The worker does not hold this job any more: it was finished, or went back to the queue. Nothing was written."""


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


class Job:
    """One job of a queue."""

    def __init__(self, record: Record, stored: bytes, codec: Codec, claim: Claim | None = None) -> None:
        self.id: str = record["id"]
        """What `Queue.put` returned."""
        self.attempt: int = record["attempts"]
        """How often it was taken, this time included."""
        self.due_at: float = record["due"]
        """When it was put, plus its delay; or the due time of its schedule. As `time.time` counts."""
        self.error: str | None = record.get("error")
        """Why the latest attempt failed."""
        self._stored, self._codec, self._claim = stored, codec, claim

    @cached_property
    def value(self) -> Any:
        """What was put; raises ValueError if the database's codec cannot read it."""
        return decode_value(self._codec, self.id, self._stored)

    def __repr__(self) -> str:
        return f"Job(id={self.id!r}, attempt={self.attempt})"


class QueueStats(NamedTuple):
    """A queue at one moment."""

    waiting: int
    delayed: int
    """Those that wait for a retry too. One that is due counts as delayed until a worker sees it."""
    running: int
    dead: int
    done: int
    """Since the queue was made."""
    workers: int
    oldest: Job | None
    """The first of those that wait."""


class Jobs:
    """The keys of one queue, and the rules for its failed jobs."""

    def __init__(self, space: Subspace, codec: Codec, attempts: int, backoff_s: float) -> None:
        self.space = space
        self.codec = codec
        self._attempts = attempts
        self._backoff_s = backoff_s
        self._format_known = False

    async def check_format(self, tr: Transaction) -> None:
        """Refuse a queue of a later release; it is read once."""
        if not self._format_known:
            found = _number(await tr.stored(self.space.pack("format")))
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
            tr.set(self.space.pack(("waiting", new_id())), _encode(record))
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
        name = new_id()
        record: Record = {"id": name, "due": due, "attempts": 0}
        if key:
            record |= {"key": key.hex(), "remember": remember_s}
            if await tr.get(self._key_of(record)) is not None:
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

    def _let_go(self, tr: Transaction, key: bytes, record: Record, claimed: int | None = None) -> None:
        tr.require(key, otherwise=_lost(record), seen_at=claimed)
        tr.delete(key)

    def finish(self, tr: Transaction, claim: Claim, claimed: int | None = None) -> None:
        """Remove a running job; the commit fails unless it still runs under the key that it got at that version."""
        key, record = claim.key, claim.record
        if not tr.written(key)[0]:
            self._let_go(tr, key, record, claimed)
            self._forget(tr, record, record.get("remember", 0))
            self._count(tr, "done", 1)

    def _forget(self, tr: Transaction, record: Record, remember_s: float) -> None:
        if "value" not in record:
            tr.delete(self.space.pack(("value", record["id"])))
        if remember_s:
            tr.set(self._key_of(record), _encode(record["id"]), ttl_s=remember_s)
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
        self._let_go(tr, claim.key, claim.record)
        record = _at_rest(claim.record) | {"error": _describe(error)}
        if retry and (pause_s := self.backoff_s(record)) is not None:
            self._line_up(tr, record, wall() + pause_s)
        else:
            self._bury(tr, record)

    def _bury(self, tr: Transaction, record: Record) -> None:
        tr.set(self.space.pack(("dead", record["id"])), _encode(record))
        self._count(tr, "dead", 1)

    def _put_back(self, tr: Transaction, key: bytes, record: Record, *, tried: bool) -> None:
        """Give a running job its old place."""
        tr.delete(key)
        rested = _at_rest(record)
        rested |= {"error": "its worker died, or lost the cluster"} if tried else {"attempts": record["attempts"] - 1}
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
        tr.delete(self.space.pack(("worker", worker, "alive")))

    async def _workers(self, tr: Transaction) -> dict[str, bool]:
        """Whether each is alive."""
        found = await tr.snapshot.get_range(*self.space.range("worker"))
        keys = [cast("tuple[str, ...]", self.space.unpack(key)) for key, _ in found]
        return {key[1]: len(key) > 2 for key in keys}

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
        for worker, alive in (await self._workers(tr)).items():
            if not alive:
                await self.dismiss(tr, worker, died=True)
                return 0
        begin, end = self.space.range("delayed")
        first = await tr.snapshot.get_range(begin, end, limit=1)
        due = cast("tuple[str, int]", self.space.unpack(first[0].key))[1] / 1000 if first else math.inf
        if due > (now := wall()):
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
        states = ("waiting", "delayed", "dead", "done")
        waiting, delayed, dead, done = [_number(await tr.get(self.space.pack(("count", each)))) for each in states]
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

    async def unbury(self, tr: Transaction, name: str, *, retry: bool) -> bool:
        """Line a dead letter up as a new job, or delete it; returns whether there was one."""
        must_be(name, str, "this needs job.id, which is a string")
        await self.check_format(tr)
        key = self.space.pack(("dead", name))
        if (stored := await tr.get(key)) is None:
            return False
        tr.delete(key)
        self._count(tr, "dead", -1)
        if retry:
            self._line_up(tr, json.loads(stored) | {"attempts": 0})
        else:
            self._forget(tr, json.loads(stored), 0)
        return True


def _describe(error: object) -> str:
    """The end of a traceback; a long message is cut first, so that its type and the last frames stay."""
    if not isinstance(error, BaseException):
        return str(error)[:ERROR_CHARACTERS]
    most = ERROR_CHARACTERS // 2
    parts = [part if len(part) <= most else part[:most] + "...\n" for part in traceback.format_exception(error)]
    return "".join(parts).strip()[-ERROR_CHARACTERS:]


def _at_rest(record: Record) -> Record:
    return {name: field for name, field in record.items() if name not in {"place", "ahead"}}


def _encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def _number(stored: bytes | None) -> int:
    return int.from_bytes(stored or b"", "little", signed=True)


def _lost(record: Record) -> JobLostError:
    return JobLostError(f"job {record['id']} is not this worker's any more: it was finished, or went back to the queue")
