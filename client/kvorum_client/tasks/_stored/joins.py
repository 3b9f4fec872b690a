"""
Jobs that wait for others, and jobs that expire, as parts of a transaction.

A follower is held as a delayed job that is never due. It has a key for each predecessor that it still awaits. The last
of those is its witness: whoever takes keys away depends on the witness alone, and sees to it that the witness is marked
as ``followed``. So the last end always knows that it is the last, and other ends don't conflict with each other.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from typing import TYPE_CHECKING, Final, Protocol

from kvorum_client._jobs import job_clock
from kvorum_client.tasks._stored import damage, schema
from kvorum_client.tasks._stored.records import FINISHED, RESULTS_BYTES_MAX, UNFINISHED, JobNotFoundError, Record

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client import Transaction
    from kvorum_client.database import Subspace

AFTER_MAX: Final = 1000
NEVER: Final = 32_503_680_000.0
"""The due time of a held job, which no worker of any release reaches."""
LANE: Final = " (needs kvorum 0.5.0)"
"""Ends the lane of a job that waits or expires. The text is part of the stored format."""
MARKS: Final = 32
"""Predecessors that one transaction depends on. With all of them it would lose against every claim and every end."""
FOLLOWERS: Final = 200
"""Of one job, that one commit tells of its end."""
FULL: Final = (5000, 4 * 1024 * 1024)
"""With so many writes or bytes a commit tells no further follower, because one may double them."""
LARGE_READ: Final = 32
"""Large results that one request reads."""
REVIEW_S: Final = (5.0, 600.0)
"""The shortest and the longest time between two checks of a follower."""
EXPIRED: Final = "it expired before it began"


class Store(Protocol):
    """What joins need of the store, which calls them in turn."""

    space: Subspace

    def parse(self, key: bytes) -> schema.Key:
        """The record of a key."""

    def move(self, tr: Transaction, moves: Sequence[tuple[Record | None, Record | None]]) -> None:
        """Replace records by others."""

    async def attached(self, tr: Transaction, record: Record, part: str) -> bytes | None:
        """The arguments or the result of a job."""

    def write(self, tr: Transaction, record: Record) -> None:
        """Store a job and its entry."""

    async def drop(self, tr: Transaction, record: Record, why: str | None = None) -> None:
        """Cancel a job."""

    async def drop_all(self, tr: Transaction, records: list[Record], why: str | None) -> list[Record]:
        """Cancel jobs."""

    def batch(self, records: list[Record]) -> list[Record]:
        """As many jobs as one transaction may move."""

    async def movable(self, tr: Transaction, job_id: str) -> Record | None:
        """A job, with its real entry."""

    async def bury(self, tr: Transaction, record: Record) -> None:
        """Make a dead letter of a damaged job."""


def review_at(store: Store, tr: Transaction, job_id: str, time: float = 0, why: str = "once") -> None:
    """Have a worker look at a job, by default now."""
    tr.set(schema.REVIEW.key(store.space, schema.microseconds(time), job_id, why), b"true")


def is_expired(record: Record, *, claimed: bool = False) -> bool:
    """Whether it is too late for the first attempt."""
    if "expires" not in record or "damaged" in record or record["attempts"] != claimed:
        return False
    return (claimed or record["state"] in {"waiting", "delayed"}) and record["expires"] <= job_clock.wall()


def _expiry_key(store: Store, record: Record) -> bytes:
    return schema.REVIEW.key(store.space, schema.microseconds(record["expires"]), record["id"], "expires")


def prolonged(store: Store, tr: Transaction, record: Record, expires: float | None) -> Record:
    """A job that expires no earlier than at this time; None is never. A first attempt may still be put back."""
    can_expire = "expires" in record and record["attempts"] == (record["state"] == "running")
    if not can_expire or (expires is not None and expires <= record["expires"]):
        return record
    tr.delete(_expiry_key(store, record))
    new = record.copy()
    del new["expires"]
    if expires is not None:
        new["expires"] = expires
        review_at(store, tr, new["id"], expires, "expires")
    return new


def count_expired(store: Store, tr: Transaction, records: list[Record]) -> None:
    """Add jobs to their queues' totals of expired ones. They need no review any more."""
    for record in records:
        tr.delete(_expiry_key(store, record))
    for queue, count in Counter(record["queue"] for record in records).items():
        tr.add(schema.COUNT.key(store.space, queue, "expired"), count)


def is_held(record: Record) -> bool:
    """Whether a job waits for its predecessors."""
    return "held" in record and record["state"] in UNFINISHED


def is_stuck(follower: Record) -> bool:
    """Whether a follower is so damaged that no end of a predecessor can release it."""
    is_unmarked = follower["state"] == "delayed" and follower["due"] == NEVER and "held" not in follower
    return is_unmarked or ("damaged" in follower and follower["state"] in {"waiting", "delayed"})


def held(record: Record) -> Record:
    """A job as one that waits for its predecessors."""
    return record | {"state": "delayed", "due": NEVER, "held": record.get("held", record["due"])}


async def read(store: Store, tr: Transaction, ids: Sequence[str]) -> dict[str, Record | None]:
    """Jobs by their ids, without depending on them."""
    found = await tr.snapshot.get_many(schema.JOB.key(store.space, each) for each in ids)
    return {each: _loaded(each, stored) for each, stored in zip(ids, found, strict=True)}


def _loaded(job_id: str, stored: bytes | None) -> Record | None:
    return None if stored is None else damage.load(stored, id=job_id)


async def awaited_by(store: Store, tr: Transaction, job_id: str) -> list[str]:
    """The ids of the predecessors that a follower still waits for."""
    return [store.parse(key).id for key, _ in await tr.snapshot.get_range(*schema.AWAITED.range(store.space, job_id))]


async def predecessors(store: Store, tr: Transaction, record: Record) -> dict[str, Record | None]:
    """Read the jobs that a new job waits for, by their ids; raises JobNotFoundError if one is missing."""
    found = await read(store, tr, record["after"])
    if missing := [each for each, job in found.items() if job is None]:
        msg = f"there is no job {missing[0]!r} to wait for: its keep is over, it was purged, or it has not committed"
        raise JobNotFoundError(msg)
    return found


async def link(store: Store, tr: Transaction, follower: Record, found: dict[str, Record | None]) -> None:
    """Have a job that was just stored as held wait for these."""
    for each, job in found.items():
        if job is None or job["state"] != "done":
            tr.set(schema.AWAITED.key(store.space, follower["id"], each), b"true")
            tr.set(schema.FOLLOWER.key(store.space, each, follower["id"]), b"true")
    await _settle(store, tr, follower, found, is_new=True)


async def retry(store: Store, tr: Transaction, job_id: str) -> dict[str, Record | None] | None:
    """The predecessors that a follower would wait for again; None if one of them has failed or is gone."""
    found = await read(store, tr, await awaited_by(store, tr, job_id))
    return (
        None
        if any(job is None or job["state"] in {"dead", "cancelled"} or is_expired(job) for job in found.values())
        else found
    )


async def _settle(
    store: Store, tr: Transaction, follower: Record, found: dict[str, Record | None], *, is_new: bool = False
) -> None:
    """Take in the state of some predecessors, and release the follower if it has nothing left to wait for."""
    tr.add_read_conflict_key(schema.JOB.key(store.space, follower["id"]))
    found = _with_turn(follower, found)
    await _take_results(store, tr, follower, found)
    _mark(store, tr, follower["id"], _to_mark(found, is_new=is_new))  # also for a failed follower, which may be retried
    if is_stuck(follower):
        await _bury(store, tr, follower["id"])
        return
    if not is_held(follower):
        return
    for each, job in found.items():
        if job is None or job["state"] in {"dead", "cancelled"}:
            await _fail(store, tr, follower, each, job)
            return
    await _check_witness(store, tr, follower, found)


def may_await(follower: Record) -> list[str]:
    """The ids of a follower's predecessors, and of the job that had its key."""
    return [*follower.get("after", ()), *filter(None, [follower.get("behind")])]


def _with_turn(follower: Record, found: dict[str, Record | None]) -> dict[str, Record | None]:
    """A successor awaits only the end of the job that had its key. So any such end counts as done, without a result."""
    ahead = follower.get("behind", "")
    if (
        ahead not in found
        or ahead in follower.get("after", ())
        or ((job := found[ahead]) and job["state"] in UNFINISHED)
    ):
        return found
    return found | {ahead: {"id": ahead, "state": "done", "result": ""}}


async def _bury(store: Store, tr: Transaction, job_id: str) -> None:
    """A follower whose only fault was the name of its list is filed again instead."""
    if (job := await store.movable(tr, job_id)) is not None and is_stuck(job):
        job.setdefault("damaged", "its record is damaged: it lacks the field 'held'")
        await store.bury(tr, job)
    elif job is not None:
        store.move(tr, [(job, job.copy())])
        review_at(store, tr, job_id)


def _to_mark(found: dict[str, Record | None], *, is_new: bool) -> list[Record]:
    """Dead and cancelled jobs are among them, since a retry may still give them a result."""
    sound = [job for _, job in sorted(found.items()) if job is not None and "damaged" not in job]
    return [job for job in sound if job["state"] != "done" and (is_new or "followed" not in job)]


async def _take_results(store: Store, tr: Transaction, follower: Record, found: dict[str, Record | None]) -> None:
    """Copy the results of the predecessors that are done. The follower no longer awaits those."""
    job_id = follower["id"]
    done = [job for job in found.values() if job is not None and job["state"] == "done"]
    share = RESULTS_BYTES_MAX // max(len(follower.get("after", ())), len(done), 1)
    for each, result in (await _copies(store, tr, done, share)).items():
        tr.set(schema.COPY.key(store.space, job_id, each), result)
        tr.delete(schema.AWAITED.key(store.space, job_id, each))
        tr.delete(schema.FOLLOWER.key(store.space, each, job_id))


async def _fail(store: Store, tr: Transaction, follower: Record, failed_id: str, failed: Record | None) -> None:
    """End the wait of a follower whose predecessor will give no result."""
    if failed is None:
        _release(store, tr, follower, f"it waited for job {failed_id}, which is gone")
    elif failed["state"] == "dead":
        _release(store, tr, follower, f"it waited for job {failed_id}, which is a dead letter of {failed['task']}")
    else:
        await store.drop(tr, follower, f"it waited for job {failed_id} of {failed['task']}, which was cancelled")


async def _check_witness(store: Store, tr: Transaction, follower: Record, found: dict[str, Record | None]) -> None:
    """Release a follower that has no witness. If the witness's end would not tell it, settle all predecessors."""
    if (witness := await _witness(store, tr, follower, found)) is None:
        _release(store, tr, follower)
    elif witness not in found:
        job = (await read(store, tr, [witness]))[witness]
        if job is None or job["state"] in FINISHED or "followed" not in job:
            await _settle(store, tr, follower, await read(store, tr, await awaited_by(store, tr, follower["id"])))


async def _witness(store: Store, tr: Transaction, follower: Record, found: dict[str, Record | None]) -> str | None:
    """The last predecessor that a follower awaits. ``tr`` depends on its key. If all were found, nothing is read."""
    if "after" not in follower or not found.keys() >= {*may_await(follower)}:
        last = await tr.get_keys(*schema.AWAITED.range(store.space, follower["id"]), limit=1, reverse=True)
        return store.parse(last[0]).id if last else None
    witness = max((each for each, job in found.items() if job is None or job["state"] != "done"), default=None)
    if witness is not None:
        tr.add_read_conflict_key(schema.AWAITED.key(store.space, follower["id"], witness))
    return witness


async def _copies(store: Store, tr: Transaction, done: list[Record], share: int) -> dict[str, bytes]:
    """Results by id; empty for one that is too large. The follower then gets none, so no more are read."""
    large = [job["id"] for job in done if job["result"] is True]
    found = {job["id"]: await store.attached(tr, job, "result") or b"" for job in done if job["result"] is not True}
    for start in range(0, len(large), LARGE_READ):
        ids = large[start : start + LARGE_READ]
        stored = await tr.snapshot.get_many([schema.PARTS["result"].key(store.space, each) for each in ids])
        found |= {
            each: value if value and len(value) <= share else b"" for each, value in zip(ids, stored, strict=True)
        }
        if b"" in found.values():
            break
    return dict.fromkeys(large, b"?") | found


def _mark(store: Store, tr: Transaction, follower: str, unmarked: list[Record]) -> None:
    """Have the ends of these jobs look for followers. A new entry makes a claim or an end under way look again."""
    others = size = 0
    for job in reversed(unmarked):
        key = schema.JOB.key(store.space, job["id"])
        is_own = tr.written(key)[0]
        others += not is_own
        if is_own or (others <= MARKS and size < damage.RECORD_BYTES_MAX):
            if not is_own:
                tr.add_read_conflict_key(key)
                size += damage.weight(job)
            if "followed" not in job:
                store.write(tr, job | {"followed": True})
    if others > MARKS or size >= damage.RECORD_BYTES_MAX:
        review_at(store, tr, follower)


def _release(store: Store, tr: Transaction, follower: Record, broken: str | None = None) -> None:
    """A ``broken`` job fails instead of calling its task, so logs and hooks hear of it as of any dead letter."""
    new, now = follower.copy(), job_clock.wall()
    due = max(new.pop("held"), now)
    if broken is not None:
        new["broken"], due = broken, now
    store.move(tr, [(follower, new | {"state": "delayed" if due > now or "behind" in new else "waiting", "due": due})])


async def _news(
    store: Store, tr: Transaction, ends: dict[str, Record | None]
) -> tuple[dict[str, dict[str, Record | None]], set[str]]:
    """The ends that concern each follower; and the jobs that may have further followers."""
    reads = [tr.get_keys(*schema.FOLLOWER.range(store.space, each), limit=FOLLOWERS + 1) for each in ends]
    links = await asyncio.gather(*reads) if len(reads) > 1 else [await reads[0]]  # a blocking task has no loop
    news: dict[str, dict[str, Record | None]] = {}
    for told in (store.parse(key) for keys in links for key in keys):
        news.setdefault(told.follower, {})[told.id] = ends[told.id]
    return news, {each for each, keys in zip(ends, links, strict=True) if len(keys) > FOLLOWERS}


async def tell(store: Store, tr: Transaction, ends: dict[str, Record | None]) -> None:
    """Tell the followers of jobs that have finished or are gone. `review` tells those that don't fit the commit."""
    news, later = await _news(store, tr, ends)
    followers = await read(store, tr, sorted(news))
    for job_id, found in news.items():
        if _is_full(tr):
            later |= {*found}
            continue
        for each in found:
            tr.delete(schema.FOLLOWER.key(store.space, each, job_id))
        if (follower := _latest(store, tr, job_id, followers[job_id])) is not None:
            await _settle(store, tr, follower, found)
    for each in sorted(later):
        review_at(store, tr, each)


async def tell_rest(store: Store, tr: Transaction, job: Record) -> bool:
    """Tell followers that have not heard of a job's end yet; returns whether there were any."""
    if not await tr.get_keys(*schema.FOLLOWER.range(store.space, job["id"]), limit=FOLLOWERS + 1):
        return False
    if _is_full(tr):
        msg = f"this transaction is too large to tell the followers of job {job['id']}: delete that outside of it"
        raise ValueError(msg)
    await tell(store, tr, {job["id"]: job})
    return True


def _is_full(tr: Transaction) -> bool:
    writes, size = tr.size()
    return writes > FULL[0] or size > FULL[1]


def _latest(store: Store, tr: Transaction, job_id: str, before: Record | None) -> Record | None:
    """A job that this transaction may have changed since it was read."""
    is_written, stored = tr.written(schema.JOB.key(store.space, job_id))
    return _loaded(job_id, stored) if is_written else before


async def admits(store: Store, tr: Transaction, record: Record) -> bool:
    """Whether a job in line may be claimed; if not, it leaves the line. The caller depends on its entry."""
    if is_expired(record):
        await store.drop(tr, record, EXPIRED)
    elif "held" in record:  # `retry` of 0.4.0 has lined it up
        store.move(tr, [(record, held(record))])
        review_at(store, tr, record["id"])
    else:
        return True
    return False


async def results(store: Store, tr: Transaction, record: Record) -> tuple[bytes, ...]:
    """Read the results of a released job's predecessors, in its order; empty bytes for one that was too large."""
    if "after" not in record or "broken" in record:
        return ()
    pairs = await tr.snapshot.get_range(*schema.COPY.range(store.space, record["id"]))
    found = {store.parse(key).id: value for key, value in pairs}
    return tuple(found.get(each, b"") for each in record["after"])


async def review(store: Store, tr: Transaction, now: float) -> float:
    """Expire jobs, pass failures on, and list followers for the `Survey`; returns when more is due."""
    begin, end = schema.REVIEW.range(store.space)
    if not (head := await tr.snapshot.get_range(begin, end, limit=1)):
        return math.inf
    if (first := store.parse(head[0].key)).time > now:
        return first.time
    if _is_routine(first, now):
        keys = [key for key, _ in await tr.snapshot.get_range(begin, end, limit=FOLLOWERS)]
        await _review_many(store, tr, [key for key in keys if _is_routine(store.parse(key), now)])
    else:  # it may fill the commit
        tr.add_read_conflict_key(head[0].key)
        tr.delete(head[0].key)
        if damage.is_name(first.get("id")):
            await _look(store, tr, first.id)
    return 0


def _is_routine(asked: schema.Key, now: float) -> bool:
    """Whether a review can share a commit now. New followers are listed ahead of their time, so that batches fill."""
    if not damage.is_name(asked.get("id")):
        return False
    return asked.time < NEVER if asked.get("why") == "again" else asked.get("why") == "expires" and asked.time <= now


async def _review_many(store: Store, tr: Transaction, keys: list[bytes]) -> None:
    asked = {key: store.parse(key) for key in keys}
    later = await _expire(store, tr, [each.id for each in asked.values() if each.why == "expires"])
    for key, each in asked.items():
        if each.id not in later:
            tr.add_read_conflict_key(key)
            tr.delete(key)
            if each.why == "again":
                review_at(store, tr, each.id, NEVER, "again")


async def _expire(store: Store, tr: Transaction, ids: list[str]) -> set[str]:
    """Cancel those of these jobs that have expired; returns the ids of those that don't fit the commit."""
    expired = [job for job in (await read(store, tr, ids)).values() if job is not None and is_expired(job)]
    for job in (batch := store.batch(expired)):
        tr.add_read_conflict_key(schema.JOB.key(store.space, job["id"]))
    await store.drop_all(tr, batch, EXPIRED)
    return {job["id"] for job in expired[len(batch) :]}


async def _look(store: Store, tr: Transaction, job_id: str) -> None:
    """Bring a job up to date with its predecessors, and its followers with its end."""
    job = (await read(store, tr, [job_id]))[job_id]
    if job is not None and job["state"] != "done" and ("after" in job or is_stuck(job)):
        await _settle(store, tr, job, await read(store, tr, await awaited_by(store, tr, job_id)))
    if job is None or job["state"] in FINISHED:
        await tell(store, tr, {job_id: job})


async def clear(store: Store, tr: Transaction, job_id: str) -> int:
    """Delete what a follower has of its predecessors; returns how many they were."""
    keys = await tr.get_keys(*schema.JOIN.range(store.space, job_id))
    for key in keys:
        tr.delete(key)
        if (parsed := store.parse(key)).kind is schema.AWAITED:
            tr.delete(schema.FOLLOWER.key(store.space, parsed.id, job_id))
    return len(keys)


async def clear_next(store: Store, tr: Transaction, begin: bytes) -> bytes | None:
    """Delete what the next follower has left, if it is done or gone; returns the next ``begin``. It only deletes."""
    first, end = schema.JOIN.range(store.space)
    if not (keys := await tr.get_keys(max(first, begin), end, limit=1)):
        return None
    job_id = store.parse(keys[0]).follower
    if (job := (await read(store, tr, [job_id]))[job_id]) is None or job["state"] == "done":
        await clear(store, tr, job_id)
    return schema.JOIN.range(store.space, job_id)[1]


def review_again(store: Store, tr: Transaction, follower: Record) -> None:
    """Have workers check a new follower from time to time, until it is done or gone."""
    review_at(store, tr, follower["id"], job_clock.wall() + REVIEW_S[0], "again")
