"""
How tasks are stored (docs/internals/formats/tasks.md), and what producers and operators do, as parts of a transaction.

A job is one record under its id, and one entry in the list of its queue and state. Only `Store.move` changes them.
"""

from __future__ import annotations

import base64
import json
import math
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, cast
from weakref import WeakKeyDictionary

from kvorum_client._jobs import job_clock, rules
from kvorum_client._jobs.rules import KEY_BYTES_MAX
from kvorum_client.database import KvorumError
from kvorum_client.tasks._stored import damage, errors, joins, schema, tally, timeline
from kvorum_client.tasks._stored.entries import is_filed, jobs_of, search
from kvorum_client.tasks._stored.records import (
    FINISHED,
    KEEP_S,
    STATES,
    UNFINISHED,
    JobInfo,
    Record,
    ScheduleInfo,
    TaskQueueStats,
    WorkerInfo,
    attempts_begun,
)
from kvorum_client.toolkit import KEY_TTL, codec_named, encode_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from kvorum_client import KeyValue, Transaction
    from kvorum_client.database import Codec, Subspace

TASKS: Final = schema.TASKS
FORMAT: Final = 1
PAGE: Final = 200
"""Jobs that one transaction moves."""
BATCH_BYTES: Final = 1024 * 1024
"""A transaction moves no further job after jobs of this `damage.weight`."""
DEAD_S: Final = 30 * 86_400.0
"""How long a dead letter stays."""
COUNTED: Final = (*UNFINISHED, "dead")
"""States whose count falls when a job leaves; the others count all that ever came."""
COMMON: Final = ""
"""The lane of jobs that any worker may take. Each task has another, for jobs that would block this one."""
NO_LANE: Final = "\0" * damage.NAME_BYTES_MAX
"""Stands for the lane of foreign entries that name none. It is too long for the lane of a sound job."""
BEHIND_S: Final = (0.02, 5.0)
"""The shortest and the longest time after which a successor asks again whether its predecessor has finished."""
ANY_RUNNING: Final = ""
"""As ``behind`` for `Store.put`: whichever job has the key, if that job is running. It is never stored."""
LISTED_BYTES_MAX: Final = 64 * 1024 * 1024
"""Of the large arguments and results that one listing loads."""
_COPY_BYTES: Final = 16 * 1024
"""The jobs of failure hooks go without a larger context or trace, since they all share one commit."""


class Store(schema.Keys):
    """The tasks in the subspace of a database. It needs none of the program's code."""

    def __init__(self, space: Subspace, codec: Codec, stamp: Callable[[Record], bool] | None = None) -> None:
        super().__init__(space)
        self._stamp = stamp
        self.codec = codec
        self._format_known = False
        self.batch_bytes = BATCH_BYTES
        """A worker lowers it if the cluster's limits are lower than usual."""
        self.dropped: WeakKeyDictionary[Transaction, list[Record]] = WeakKeyDictionary()
        """The jobs that each transaction ends without an attempt. A worker logs them after the commit."""

    async def check_format(self, tr: Transaction, *, mark: bool = False) -> None:
        """Refuse the tasks of a later release; with ``mark``, say how these are stored."""
        if not self._format_known:
            found = number(await tr.stored(schema.FORMAT.key(self.space)))
            if found > FORMAT:
                msg = f"tasks are stored in format {found}, and this release knows {FORMAT}: upgrade kvorum here"
                raise KvorumError(msg)
            self._format_known = found == FORMAT
            if mark and not found:
                tr.max(schema.FORMAT.key(self.space), FORMAT)

    def move(
        self, tr: Transaction, moves: Sequence[tuple[Record | None, Record | None]], *, count: bool = True
    ) -> None:
        """Replace records by others; None is no job. The caller makes the transaction depend on the old ones."""
        for old, new in moves:
            if old is not None:
                self._leave(tr, old, new["state"] if new else None, review=count)
            if new is not None:
                self._enter(tr, new, old["state"] if old else None)
        if count and moves:
            self._count(tr, moves)

    def _leave(self, tr: Transaction, old: Record, next_state: str | None, *, review: bool) -> None:
        """Take a job out of its list. Without a next state, the job is deleted."""
        tr.delete(self.entry(old))
        if "key" in old and old["state"] in UNFINISHED and next_state in (*FINISHED, None):
            tr.compare_and_clear(self._unique(old), encode(old["id"]))  # its successor may have the key
        if review and "followed" in old and next_state in {"dead", "cancelled", None}:
            joins.review_at(self, tr, old["id"])
        if next_state is None:
            for key in (schema.JOB.key(self.space, old["id"]), *self._large(old)):
                tr.delete(key)

    def _enter(self, tr: Transaction, new: Record, last_state: str | None) -> None:
        """Put a job into its list."""
        if self._stamp is not None:
            self._stamp(new)
        if new["state"] == "dead" and last_state != "dead":
            self._enqueue_hooks(tr, new)
        self.write(tr, new)

    def _count(self, tr: Transaction, moves: Sequence[tuple[Record | None, Record | None]]) -> None:
        """Update the counts of queues and the totals of tasks, with one write for each number."""
        counts: Counter[tuple[str, str]] = Counter()
        ends: list[tuple[Record, Record]] = []
        for old, new in moves:
            if old is not None and old["state"] in COUNTED:
                counts[old["queue"], old["state"]] -= 1
            if new is not None:
                counts[new["queue"], new["state"]] += 1
            if old is not None and new is not None:
                counts[new["queue"], "failures"] += new.get("failures", 0) - old.get("failures", 0)
                if new["state"] not in {"running", old["state"]}:
                    ends.append((old, new))
        if ends:
            tally.add(self.space, tr, ends)
        for (queue, name), amount in counts.items():
            if amount:
                tr.add(schema.COUNT.key(self.space, queue, name), amount)

    def _enqueue_hooks(self, tr: Transaction, failed: Record) -> None:
        self.move(tr, [(None, self._hook_job(tr, failed, name)) for name in failed.get("on_failure", ())])

    def _hook_job(self, tr: Transaction, dead: Record, hook: str) -> Record:
        """The job that tells a hook of a final failure."""
        now = job_clock.wall()
        copied = [name for name in ("context", "trace") if name in dead and len(encode(dead.get(name))) <= _COPY_BYTES]
        record = cast("Record", {name: dead.get(name) for name in ("queue", "priority", *copied)})
        record |= {"id": job_clock.new_id(), "task": hook, "state": "waiting", "lane": COMMON, "attempts": 0}
        record |= {"enqueued": now, "due": now, "keep": KEEP_S}
        if (codec := self.codec) is codec_named("bytes"):  # the command and the console don't know the program's
            codec, record["json"] = codec_named("json"), True
        return self.attach(tr, record, "arguments", encode_value(codec, hook, [[dead["id"]], {}]))

    def write(self, tr: Transaction, record: Record) -> None:
        """Store a record and its entry. Only `move` may change its state."""
        stored, ttl_s = encode(record), None if record["state"] in COUNTED else record["keep"]
        tr.set(schema.JOB.key(self.space, record["id"]), stored, ttl_s=ttl_s)
        is_next = record["state"] == "waiting"  # a claim then needs no second read
        brief = b'{"id":%s,"followed":true}' if "followed" in record else b'{"id":%s}'  # a text is quick to encode
        tr.set(self.entry(record), stored if is_next else brief % encode(record["id"]), ttl_s=ttl_s)
        for key in self._large(record) if ttl_s else ():
            tr.expire(key, ttl_s)

    def _unique(self, record: Record) -> bytes:
        return schema.UNIQUE.key(self.space, record["task"], bytes.fromhex(record["key"]))

    def _large(self, record: Record) -> list[bytes]:
        return [kind.key(self.space, record["id"]) for part, kind in schema.PARTS.items() if record.get(part) is True]

    def attach(self, tr: Transaction, record: Record, part: str, stored: bytes) -> Record:
        """A record with its arguments or its result. Large ones get a key of their own."""
        if len(stored) <= rules.INLINE_BYTES:
            return cast("Record", record | {part: base64.b64encode(stored).decode()})
        tr.set(schema.PARTS[part].key(self.space, record["id"]), stored)
        return cast("Record", record | {part: True})

    async def attached(self, tr: Transaction, record: Record, part: str) -> bytes | None:
        """What `attach` was given."""
        if record.get(part) is True:
            return await tr.snapshot.get(schema.PARTS[part].key(self.space, record["id"]))
        return inline(record, part)

    async def record(self, tr: Transaction, job_id: str) -> Record | None:
        """A job as it is stored. An id from a request may be too long for a key."""
        await self.check_format(tr)
        stored = await tr.get(schema.JOB.key(self.space, job_id)) if len(job_id) <= KEY_BYTES_MAX else None
        return None if stored is None else damage.load(stored, id=job_id)

    async def movable(self, tr: Transaction, job_id: str) -> Record | None:
        """A job for `move`, which then deletes the job's real entry, even if the record names another."""
        record = await self.record(tr, job_id)
        if record is None or await is_filed(self, tr, record):
            return record
        queues = dict.fromkeys([record["queue"], *await self.queues(tr)])
        spans = [self.listed(queue, state) for queue in queues for state in COUNTED]
        return await search(self, tr, job_id, spans) or record

    async def records(
        self, tr: Transaction, entries: Sequence[tuple[bytes, bytes]], *, tidy: bool = True
    ) -> list[Record]:
        """The jobs of a list's entries, each once. With ``tidy``, entries that are left over are deleted."""
        records: dict[str, Record] = {}
        for (key, _), record in zip(entries, await jobs_of(self, tr, entries), strict=True):
            if record is not None and record["id"] not in records:
                records[record["id"]] = record
            elif tidy:
                tr.delete(key)
        return [*records.values()]

    def batch(self, records: list[Record]) -> list[Record]:
        """The first of these jobs, as many as one transaction may move."""
        size = 0
        for count, record in enumerate(records[:PAGE], 1):
            if (size := size + damage.weight(record)) >= self.batch_bytes:
                return records[:count]
        return records[:PAGE]

    async def lanes(self, tr: Transaction, queue: str, limit: int) -> dict[str, list[KeyValue]] | None:
        """The first jobs of each lane, with one read for each long one; None while the queue is paused."""
        (begin, end), lanes = schema.WAITING.range(self.space, queue), dict[str, list["KeyValue"]]()
        while True:
            page = await tr.snapshot.get_range(begin, end, limit=limit)
            if page and page[0].key == self.pause_key(queue):
                return None
            fresh, lane, lane_end = dict[str, list["KeyValue"]](), None, b""
            for pair in page:
                if pair.key >= lane_end and (lane := self.lane_of(pair.key)) is not None:
                    lane_end = schema.WAITING.range(self.space, queue, lane)[1]
                fresh.setdefault(NO_LANE if lane is None else lane, []).append(pair)
            lanes |= fresh
            if NO_LANE in fresh:  # the caller clears these away first
                return {NO_LANE: fresh[NO_LANE]}
            if len(page) < limit:
                return lanes
            # A lane that the page has cut short is read again from its start.
            begin = schema.WAITING.range(self.space, queue, [*fresh][-1])[len(fresh) == 1]

    # --- producers ---

    async def put(self, tr: Transaction, fields: Record, arguments: bytes) -> str:
        """
        Add a job, unless an unfinished one of its task has its key; returns the id of whichever it is.

        The job that is named as ``behind`` hands its key on, and the new job stays delayed until that job has finished.
        With `ANY_RUNNING`, so does a job that waits for other predecessors than the new one.
        """
        await self.check_format(tr, mark=True)
        record = fields | {"id": fields.get("id") or job_clock.new_id(), "attempts": 0}
        behind = record.pop("behind", None)
        before = await joins.predecessors(self, tr, record) if "after" in record else None
        if "key" in record:
            holder = await self._holder(tr, record)
            if holder is not None and not self._hands_on(tr, holder, behind, record):
                await self._stand_for(tr, holder, record)
                return holder["id"]
            before = await self._line_up(tr, record, holder, before)
            tr.set(self._unique(record), encode(record["id"]))
        record = self.attach(tr, record if before is None else joins.held(record), "arguments", arguments)
        self.move(tr, [(None, record)])
        if "expires" in record:
            joins.review_at(self, tr, record["id"], record["expires"], "expires")
        if before is not None:
            joins.review_again(self, tr, record)
            await joins.link(self, tr, record, before)
        return record["id"]

    async def _line_up(
        self, tr: Transaction, record: Record, holder: Record | None, before: dict[str, Record | None] | None
    ) -> dict[str, Record | None] | None:
        """Put a new job behind the holder of its key, and return the jobs that it awaits."""
        if holder is not None:
            record |= {"state": "delayed", "behind": holder["id"]}
            if before is not None and holder["state"] != "running":  # in a long line, asking would be slow
                await self._unstrand(tr, holder, record)
                return before | await joins.read(self, tr, [holder["id"]])
        return before

    def _hands_on(self, tr: Transaction, holder: Record, behind: str | None, wanted: Record) -> bool:
        """Whether the holder of a key gets a successor."""
        if behind != ANY_RUNNING:
            return holder["id"] == behind
        if holder["state"] != "running":  # a claim may come before the commit
            tr.add_read_conflict_key(schema.JOB.key(self.space, holder["id"]))
        return holder["state"] == "running" or ("after" in wanted and wanted["after"] != holder.get("after"))

    async def _stand_for(self, tr: Transaction, holder: Record, wanted: Record) -> None:
        """Have the holder of a key stand for a new job: in a queue with workers, and until that job would expire."""
        if (new := joins.prolonged(self, tr, holder, wanted.get("expires"))) is not holder:
            self._amend(tr, holder, new)
        await self._unstrand(tr, new, wanted)

    async def _unstrand(self, tr: Transaction, holder: Record, wanted: Record) -> None:
        """Move the holder of a key, and the jobs that hold it back, out of queues that no worker takes."""
        old: Record | None = holder
        while old is not None:
            if await self._is_stranded(tr, old, wanted):
                lane = old["lane"] if old["lane"].endswith(joins.LANE) else wanted["lane"]
                self._amend(tr, old, old | {"queue": wanted["queue"], "lane": lane})
            elif old is not holder:
                return
            old = await self._predecessor(tr, old)

    def _amend(self, tr: Transaction, old: Record, new: Record) -> None:
        tr.add_read_conflict_key(key := schema.JOB.key(self.space, old["id"]))
        if old["state"] == "running":  # its entry and its hooks are its worker's
            tr.set(key, encode(new))
        else:
            self.move(tr, [(old, new)])

    async def read_keys(self, tr: Transaction, records: list[Record]) -> None:
        """Read the keys of many new jobs at once, so that `put` needs no request for those that are free."""
        await tr.get_many(self._unique(record) for record in records if "key" in record)

    async def unfinished(self, tr: Transaction, job_id: str | None) -> Record | None:
        """A job, unless it has finished or is gone. The transaction does not depend on it."""
        stored = await tr.snapshot.get(schema.JOB.key(self.space, job_id)) if job_id else None
        record = None if stored is None else damage.load(stored, id=job_id or "")
        return record if record and record["state"] in UNFINISHED else None

    async def _holder(self, tr: Transaction, record: Record) -> Record | None:
        """The job that has the key of a record. An import may have brought a key without its job."""
        holder = await self.unfinished(tr, damage.parsed(await tr.get(self._unique(record)), str))
        if holder is None or not joins.is_expired(holder):
            return holder
        tr.add_read_conflict_key(schema.JOB.key(self.space, holder["id"]))
        await self.drop(tr, holder, joins.EXPIRED)
        return await self._holder(tr, record)  # a successor hands its key back

    async def _predecessor(self, tr: Transaction, record: Record) -> Record | None:
        """The unfinished job that holds this one back."""
        return await self.ahead_of(tr, record) if record["state"] == "delayed" else None

    async def ahead_of(self, tr: Transaction, record: Record) -> Record | None:
        """The unfinished job that a successor is behind, also by way of successors that were cancelled."""
        job, seen = record, set[str]()
        while "behind" in job and job["id"] not in seen:
            seen.add(job["id"])
            found = (await joins.read(self, tr, [job["behind"]]))[job["behind"]]
            if found is None or found["state"] != "cancelled":
                return found if found and found["state"] in UNFINISHED else None
            job = found
        return None

    async def _hand_back_keys(self, tr: Transaction, removed: list[Record]) -> None:
        """After the last successors were cancelled or deleted, their unfinished predecessors have the keys again."""
        successors = [each for each in removed if "behind" in each and "key" in each and each["state"] == "delayed"]
        for each, holder in zip(successors, await tr.get_many(map(self._unique, successors)), strict=True):
            if holder is None and (ahead := await self.ahead_of(tr, each)) is not None:
                tr.add_read_conflict_key(schema.JOB.key(self.space, ahead["id"]))
                tr.set(self._unique(each), encode(ahead["id"]))

    async def _is_stranded(self, tr: Transaction, holder: Record, wanted: Record) -> bool:
        """Whether a job is in another queue than the wanted one, and no worker there takes it."""
        if holder["queue"] == wanted["queue"] or holder["state"] == "running":
            return False
        was_set_aside = holder["lane"] == holder["task"] and wanted["lane"] == COMMON
        return was_set_aside or not any(
            each.alive and holder["queue"] in each.queues for each in await self.workers(tr)
        )

    async def when_due(self, tr: Transaction, record: Record) -> Record:
        """What becomes of a delayed job at its due time: it waits in line, unless its predecessor is unfinished."""
        if await self._predecessor(tr, record) is None:
            return record | {"state": "waiting"}
        now = job_clock.wall()
        return record | {"due": now + min(max((now - record["enqueued"]) / 4, BEHIND_S[0]), BEHIND_S[1])}

    # --- operators ---

    async def info(self, tr: Transaction, job_id: str) -> JobInfo | None:
        """A job with its arguments and its result; None if there is none."""
        if (record := await self.record(tr, job_id)) is None:
            return None
        record = _shown(record)
        info = JobInfo(record, self.codec, *[await self.attached(tr, record, each) for each in ("arguments", "result")])
        await self.add_progress(tr, [(record, info)])
        return info

    def set_progress(self, tr: Transaction, record: Record, stored: bytes) -> Record:
        """A record with progress. Its key has a TTL, which outlasts the job."""
        tr.set(
            schema.PARTS["progress"].key(self.space, record["id"]),
            stored,
            ttl_s=min(record["keep"] + DEAD_S, KEY_TTL[1]),
        )
        return record | {"progress": True}

    async def add_progress(self, tr: Transaction, found: Iterable[tuple[Record, JobInfo]]) -> None:
        """Load the progress of those jobs that have any."""
        if infos := [info for record, info in found if "progress" in record]:
            stored = await tr.get_many(schema.PARTS["progress"].key(self.space, info.id) for info in infos)
            for info, each in zip(infos, stored, strict=True):
                info.progress = damage.parsed(each)

    async def _present(self, tr: Transaction, job_id: str) -> Record | None:
        """A `movable` job. If it has expired, it is cancelled first."""
        record = await self.movable(tr, job_id)
        if record is None or not joins.is_expired(record):
            return record
        return (await self.drop_all(tr, [record], joins.EXPIRED))[0]

    async def cancel(self, tr: Transaction, job_id: str) -> bool:
        """End a job that is not finished; returns whether it was such a one. Its worker is told to stop it."""
        record = await self._present(tr, job_id)
        if record is None or record["state"] in FINISHED:
            return False
        await self.drop(tr, record)
        if record["state"] == "running":
            tr.set(schema.CHECK.key(self.space, record["worker"]), b"true")
        return True

    async def delete(self, tr: Transaction, job_id: str) -> bool | None:
        """Delete a finished job; returns whether it existed. None asks for another call: followers were told first."""
        if (record := await self._present(tr, job_id)) is None:
            return False
        if record["state"] not in FINISHED:
            msg = f"job {job_id} is {record['state']}: let it finish, or cancel it first"
            raise ValueError(msg)
        ahead = await self.ahead_of(tr, record) if "key" in record else None
        if ahead is not None and await tr.get(self._unique(record)) != encode(ahead["id"]):
            msg = f"job {job_id} keeps a later job with its key behind job {ahead['id']}: let that finish first"
            raise ValueError(msg)
        if await joins.tell_rest(self, tr, record):
            return None
        if "after" in record:
            await joins.clear(self, tr, job_id)
        self.move(tr, [(record, None)], count=record["state"] in COUNTED)
        return True

    async def drop(self, tr: Transaction, record: Record, why: str | None = None) -> None:
        """Cancel an unfinished job. With a reason, the hooks for failures hear of it."""
        await self.drop_all(tr, [record], why)

    async def drop_all(self, tr: Transaction, records: list[Record], why: str | None) -> list[Record]:
        """`drop` a `batch` of jobs; returns what has become of them."""
        dropped = [each | {"state": "cancelled", "finished": job_clock.wall()} for each in records]
        if why is not None:
            await self._explain(tr, dropped, why)
        for new in dropped:
            if "followed" in new or (why and new.get("on_failure")):  # followers and hooks hear of it later
                new["keep"] = max(new["keep"], KEEP_S)
        self.move(tr, [*zip(records, dropped, strict=True)])
        for new in dropped if why else ():
            self._enqueue_hooks(tr, new)
        await self._hand_back_keys(tr, records)
        return dropped

    async def bury(self, tr: Transaction, record: Record) -> None:
        """Make a dead letter of a damaged job."""
        dead = record | {"state": "dead", "finished": job_clock.wall()}
        await self._explain(tr, [dead], dead.pop("damaged"))
        self.move(tr, [(record, dead)])
        await self._hand_back_keys(tr, [record])

    async def _explain(self, tr: Transaction, ended: list[Record], why: str) -> None:
        """Give jobs that end without an attempt their reason and their hooks, and note them for log and metrics."""
        hooks: dict[str, Any] = {}
        for new in ended:
            new.update(errors.dropped(new, why))
            if not (self._stamp and self._stamp(new)) and "on_failure" not in new:  # enqueued by its name
                if (queue := new["queue"]) not in hooks:
                    hooks[queue] = damage.parsed(await tr.snapshot.get(schema.HOOKS.key(self.space, queue)))
                new["on_failure"] = hooks[queue] if damage.is_names(hooks[queue]) else []
        self.dropped.setdefault(tr, []).extend(ended)
        if why == joins.EXPIRED:
            joins.count_expired(self, tr, ended)

    async def retry(self, tr: Transaction, job_id: str) -> bool:
        """Line up a dead or cancelled job with all its attempts, or a delayed one now; not if another has its key."""
        return await self.requeue(tr, job_id) is None

    async def requeue(self, tr: Transaction, job_id: str) -> str | None:
        """Like `retry`, but returns why the job stays as it is, or None."""
        if (old := await self._present(tr, job_id)) is None:
            return "it does not exist"
        if obstacle := await self._obstacle(tr, old):
            return obstacle
        new, before = old | {"state": "waiting", "due": job_clock.wall()}, None
        if "held" in old or "broken" in old:
            if (before := await joins.retry(self, tr, job_id)) is None:
                return "it waits for a job that is dead, cancelled or gone"
            new = joins.held(new) | {"held": job_clock.wall()}
        if old["state"] in FINISHED:
            self._revive(tr, new)
        self.move(tr, [(old, new)])
        if before is not None:
            await joins.link(self, tr, new, before)
        return None

    async def _obstacle(self, tr: Transaction, record: Record) -> str | None:
        state = record["state"]
        if state not in {"dead", "cancelled", "delayed"}:
            return f"it is {state}"
        if (ahead := await self.ahead_of(tr, record)) is not None:
            return f"job {ahead['id']} has its key"
        if state == "delayed":
            return "it waits for other jobs" if "held" in record or "broken" in record else None
        holder = await self._holder(tr, record) if "key" in record else None
        return None if holder is None else f"job {holder['id']} has its key"

    def _revive(self, tr: Transaction, record: Record) -> None:
        """Give a finished job all its attempts and its key again, and take the TTL off its keys."""
        record.pop("expires", None)
        if record.pop("dropped", None) == record.get("failures", 0):
            record.pop("error", None)
            record.pop("error_type", None)
        if "key" in record:
            tr.set(self._unique(record), encode(record["id"]))
        record["attempts_before"] = attempts_begun(record)
        record["attempts"] = 0
        record.pop("broken", None)
        del record["finished"]
        if record.pop("progress", None):
            tr.delete(schema.PARTS["progress"].key(self.space, record["id"]))
        for key in self._large(record):
            tr.expire(key, None)

    async def pause(self, tr: Transaction, queue: str, *, paused: bool = True) -> None:
        """Have no job of a queue claimed from now on, or again."""
        await self.check_format(tr, mark=paused)
        if paused:
            tr.set(self.pause_key(queue), b"true")
            tr.add(schema.COUNT.key(self.space, queue, "waiting"), 0)  # so that `queues` has it
        else:
            tr.delete(self.pause_key(queue))

    def listed(self, queue: str, state: str) -> tuple[bytes, bytes]:
        """The range of a list's jobs, without the `pause_key`."""
        begin, end = self.span(queue, must_be_state(state))
        return self.pause_key(queue) + b"\x00" if state == "waiting" else begin, end

    async def purge(
        self, tr: Transaction, queue: str, state: str, *, before: bytes | None = None, at_quota: bool = False
    ) -> list[bytes]:
        """
        Delete the last `PAGE` jobs of a list, or the last ``before`` an entry; returns their entries, last first.

        Workers take from the head of a list, and new jobs join its tail. So a purge from the tail meets neither.

        The quota lets only deletes pass. So the count then stays too high until the last page, which deletes it.
        """
        await self.check_format(tr)
        begin, end = self.listed(queue, state)
        entries = await tr.snapshot.get_range(begin, end if at_quota else before or end, limit=PAGE, reverse=True)
        records = await self.records(tr, entries)
        self.move(tr, [(record, None) for record in records], count=not at_quota)
        if not at_quota:
            await self._hand_back_keys(tr, records)
        elif len(entries) < PAGE and state in COUNTED:
            tr.add_read_conflict_range(begin, end)
            tr.delete(schema.COUNT.key(self.space, queue, state))
        return [key for key, _ in entries]

    async def must_be_empty(self, tr: Transaction, queue: str) -> None:
        """Raise ValueError if a queue has unfinished jobs or dead letters."""
        await self.check_format(tr)
        if left := [state for state in COUNTED if await tr.get_keys(*self.listed(queue, state), limit=1)]:
            msg = f"the queue {queue!r} still has {' and '.join(left)} jobs: let them finish, or purge them"
            raise ValueError(msg)

    async def forget(self, tr: Transaction, queue: str) -> None:
        """Delete the counts and the pause of an empty queue, so that `queues` no longer has it."""
        await self.must_be_empty(tr, queue)
        for key in (*await tr.get_keys(*schema.COUNT.range(self.space, queue)), self.pause_key(queue)):
            tr.delete(key)
        self.name_hooks(tr, queue, [])

    def name_hooks(self, tr: Transaction, queue: str, hooks: list[str]) -> None:
        """Note the failure hooks of a queue's workers, for a process that cancels a job without having its task."""
        key = schema.HOOKS.key(self.space, queue)
        tr.set(key, encode(hooks)) if hooks else tr.delete(key)

    async def recount(self, tr: Transaction, queue: str) -> None:
        """Mend the counts of short lists, which a purge at the quota or an import may have left wrong."""
        for state in COUNTED:
            key = schema.COUNT.key(self.space, queue, state)
            entries = await tr.snapshot.get_range(*self.listed(queue, state), limit=PAGE)
            if len(entries) < PAGE and (missing := len(entries) - number(await tr.snapshot.get(key))):
                tr.add_read_conflict_key(key)
                tr.add(key, missing)

    async def page(
        self, tr: Transaction, queue: str, state: str, *, after: str | None = None, limit: int = 50
    ) -> tuple[list[JobInfo], str | None]:
        """Jobs in one state, finished ones latest first; and the ``after`` of the next page, if there may be one."""
        await self.check_format(tr)
        (begin, end), reverse = self.listed(queue, state), state in FINISHED
        stem = schema.ENTRY.key(self.space, queue, state)
        if after is not None:
            last = stem + bytes.fromhex(after)
            begin, end = (begin, min(last, end)) if reverse else (max(last + b"\x00", begin), end)
        entries = await tr.get_range(begin, max(begin, end), limit=limit, reverse=reverse)
        found = [*map(_shown, await self.records(tr, entries, tidy=False))]
        infos = [JobInfo(each, self.codec, inline(each, "arguments"), inline(each, "result")) for each in found]
        await self.add_progress(tr, zip(found, infos, strict=True))
        return infos, entries[-1].key.removeprefix(stem).hex() if entries and len(entries) == limit else None

    async def listing(self, tr: Transaction, queue: str, state: str, limit: int) -> list[JobInfo]:
        """The first `page`, with large arguments and results up to `LISTED_BYTES_MAX`."""
        infos, room = (await self.page(tr, queue, state, limit=limit))[0], LISTED_BYTES_MAX
        missing = [(info, "arguments") for info in infos if info.stored_arguments is None]
        missing += [(info, "result") for info in infos if info.stored_result is None and state == "done"]
        while missing and room > 0:
            batch, missing = missing[:8], missing[8:]
            found = await tr.get_many(schema.PARTS[part].key(self.space, info.id) for info, part in batch)
            for (info, part), stored in zip(batch, found, strict=True):
                setattr(info, f"stored_{part}", stored)
                room -= len(stored or b"")
        return infos

    async def queues(self, tr: Transaction) -> list[str]:
        """All that have had a job or a worker, and were not deleted since."""
        await self.check_format(tr)
        (begin, end), names = schema.COUNT.range(self.space), set[str]()
        while True:
            keys = await tr.get_keys(begin, end, limit=PAGE)
            names |= {self.parse(key).queue for key in keys}
            if len(keys) < PAGE:
                return sorted(names)
            begin = schema.COUNT.range(self.space, self.parse(keys[-1]).queue)[1]  # past the totals of its tasks

    async def stats(self, tr: Transaction, queue: str) -> TaskQueueStats:
        """Count without walking through the jobs."""
        await self.check_format(tr)
        counters = [schema.COUNT.key(self.space, queue, name) for name in TaskQueueStats._fields[:-2]]
        *counts, paused = await tr.get_many([*counters, self.pause_key(queue)])
        found: list[Any] = [*map(number, counts), paused is not None, await self._oldest_due(tr, queue)]
        return TaskQueueStats(*found)

    async def _oldest_due(self, tr: Transaction, queue: str) -> float | None:
        """
        When the queue's longest-waiting job became due; None if no job is due.

        It reads at most 16 keys for each lane and priority. Pages grow only while those have few jobs.
        """
        (begin, end), dues, limit = self.listed(queue, "waiting"), list[float](), 1
        while len(dues) < PAGE and (keys := await tr.get_keys(begin, end, limit=limit)):
            ranked = [self.parse(key) for key in keys]
            ranks = [(each.get("lane"), each.get("negated_priority")) for each in ranked]
            dues += {rank: each.time for rank, each in zip(ranks[::-1], ranked[::-1], strict=True)}.values()
            limit = min(16 * len({*ranks}), PAGE)
            begin = max(schema.WAITING.range(self.space, queue, *ranks[-1])[1], keys[-1] + b"\x00")
        for key, _ in await tr.get_range(*schema.DELAYED.range(self.space, queue), limit=1):
            dues += [due for due in [self.parse(key).time] if due <= job_clock.wall()]
        return min(dues, default=None)

    async def workers(self, tr: Transaction, *only: str) -> list[WorkerInfo]:
        """All that have not left, oldest first; or ``only`` one. An import may bring signs of life without leases."""
        await self.check_format(tr)
        begin, end = schema.WORKER.range(self.space, *only)
        span = schema.WORKER.key(self.space, *only) if only else begin, end
        pairs = [(self.parse(key), value) for key, value in await tr.snapshot.get_range(*span)]
        found = {key.worker: value for key, value in pairs if key.kind is schema.WORKER and not key.surplus}
        left = await tr.ttl_many([schema.ALIVE.key(self.space, name) for name in found]) if found else []
        return [_worker_info(name, found[name], ttl) for name, ttl in zip(found, left, strict=True)]

    async def schedules(self, tr: Transaction) -> list[ScheduleInfo]:
        """The declared ones that a worker has run, by name."""
        await self.check_format(tr)
        found = await tr.get_range(*schema.DECLARED.range(self.space))
        return [schedule_info(self.parse(key).name, value) for key, value in found]


def _shown(record: Record) -> Record:
    """An expired job counts as cancelled before a worker has stored that."""
    if not joins.is_expired(record):
        return record
    return record | errors.dropped(record, joins.EXPIRED) | {"state": "cancelled", "finished": record["expires"]}


def _worker_info(worker: str, stored: bytes, ttl: float | None) -> WorkerInfo:
    about: Any = damage.parsed(stored, dict) or {}
    name, queues, slots, started_at = map(about.get, WorkerInfo._fields[1:-1])
    return WorkerInfo(
        worker, name, queues if damage.is_names(queues) else [], slots, started_at, ttl not in {None, math.inf}
    )


def schedule_info(name: str, stored: bytes) -> ScheduleInfo:
    """A paused schedule has no next time, even if one is stored."""
    task, queue, when, last_at, next_at, job, paused, rule = fields(stored, (*ScheduleInfo._fields[1:-1], "rule"))
    is_paused, when = paused is not None, timeline.readable(when)
    return ScheduleInfo(name, task, queue, when, last_at, None if is_paused else next_at, job, is_paused, bool(rule))


def must_be_state(state: str) -> str:
    """Refuse what is no state of a job."""
    if state not in STATES:
        msg = f"there is no state {state!r}, but {', '.join(STATES)}"
        raise ValueError(msg)
    return state


def fields(stored: bytes, names: Iterable[str]) -> list[Any]:
    """Some fields of a stored object."""
    return [*map(json.loads(stored).get, names)]


def inline(record: Record, part: str) -> bytes | None:
    """The arguments or the result of a job, if its record holds them."""
    return base64.b64decode(text) if isinstance(text := record.get(part), str) else None


encode_json: Final = json.JSONEncoder(separators=(",", ":")).encode


def encode(value: object) -> bytes:
    """Compact JSON."""
    return encode_json(value).encode()


def number(stored: bytes | None) -> int:
    """The value of a counter."""
    return int.from_bytes(stored or b"", "little", signed=True)
