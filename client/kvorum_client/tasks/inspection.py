"""Tasks as kvorum's command, console and metrics see them. No other part of the server knows how jobs are stored."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from kvorum_client.database.values.codecs import CODECS
from kvorum_client.subspace import Subspace
from kvorum_client.tasks._stored import damage, joins, schema, stored_schedules
from kvorum_client.tasks._stored.records import STATES
from kvorum_client.tasks._stored.store import COUNTED, Store, number
from kvorum_client.tasks._stored.tally import name_of
from kvorum_client.tasks._stored.usage import HOME

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum_client import KvorumClient, Transaction
    from kvorum_client.tasks._stored.records import JobInfo, ScheduleInfo, WorkerInfo

__all__ = ["COUNTED", "HOME", "NO_TOTALS", "SCANNED", "STATES", "Inspection", "is_held", "is_of_task"]

SCANNED: Final = 1000
"""Jobs that one transaction counts or searches."""


def _figures(stored: Counter[str]) -> dict[str, Any]:
    return {name: stored[name] for name in ("done", "cancelled", "failures")} | {
        "mean_s": round(stored["run_ms"] / stored["done"] / 1000, 3) if stored["done"] else None,
        "longest_s": stored["longest_ms"] / 1000 or None,
    }


NO_TOTALS: Final = _figures(Counter())


def is_of_task(info: JobInfo, task: str) -> bool:
    """The task may be named as `Inspection.totals` names it, which cuts a long name."""
    return name_of(info.task) == name_of(task)


def is_held(info: JobInfo) -> bool:
    """Whether a job is delayed because it waits for other jobs."""
    return info.state == "delayed" and "held" in info._record  # noqa: SLF001 - of this package


class Inspection(Store):
    """Adds to `Store` what only an operator asks. Its callers use no key and no record."""

    @classmethod
    def at(cls, home: Sequence[Any]) -> Self | None:
        """The tasks whose keys begin with these elements, if that is a home of tasks. Values stay encoded."""
        return cls(Subspace(tuple(home[:-1])), CODECS["bytes"]) if home and home[-1] == HOME.name else None

    # --- queues ---

    def queue_stem(self, *, scheduled: bool = False) -> bytes:
        """What the name of each queue follows in keys; or that of each queue with stored schedules."""
        return (schema.DUE if scheduled else schema.COUNT).key(self.space)

    async def ever(self, tr: Transaction, queue: str, end: str) -> int:
        """How many jobs of a queue have ended as ``done``, ``cancelled`` or ``expired``."""
        return number(await tr.get(schema.COUNT.key(self.space, queue, end)))

    async def totals(self, tr: Transaction, queue: str) -> dict[str, dict[str, Any]]:
        """The ends of attempts and the run times of each task that has some."""
        await self.check_format(tr)
        found: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for key, value in await tr.snapshot.get_range(*schema.TOTAL.range(self.space, queue)):
            if not (total := self.parse(key)).surplus:
                found[total.task][total.name] = int.from_bytes(value, "little")
        return {task: _figures(stored) for task, stored in found.items()}

    async def count(
        self, tr: Transaction, queue: str, state: str, after: bytes = b"", limit: int = SCANNED
    ) -> tuple[Counter[str], bytes | None]:
        """
        How many of the next jobs of a list each task has; and the ``after`` of the rest, if there is a rest.

        It reads the list, so that no job pays for an index.
        """
        (begin, end), stem = self.listed(queue, state), schema.ENTRY.key(self.space, queue, state)
        begin = min(max(begin, stem + after + b"\x00"), end)
        found = await tr.snapshot.get_range(begin, end, limit=limit + 1)
        entries = found[:limit]
        if state == "waiting":
            records = [damage.load(value) for _, value in entries]
        else:
            records = await self.records(tr, entries, tidy=False)
        rest = entries[-1].key.removeprefix(stem) if len(found) > limit else None
        return Counter(name_of(each["task"]) for each in records), rest

    # --- workers ---

    async def served(self, tr: Transaction) -> Counter[str]:
        """How many living workers each queue has."""
        return Counter(queue for each in await self.workers(tr) if each.alive for queue in set(each.queues))

    async def loads(self, tr: Transaction, workers: list[WorkerInfo], queues_max: int) -> list[dict[str, Any]]:
        """For each worker, its slots for async jobs, and how many jobs of its first queues it holds."""
        stored = await tr.get_many(schema.WORKER.key(self.space, each.id) for each in workers)
        loads = []
        for each, about in zip(workers, stored, strict=True):
            spans = [schema.RUNNING.range(self.space, queue, each.id) for queue in each.queues[:queues_max]]
            running = sum([await tr.count(*span) for span in spans])
            loads.append({"running": running, "async_slots": (damage.parsed(about, dict) or {}).get("async_slots")})
        return loads

    # --- jobs ---

    async def waits_for(self, tr: Transaction, info: JobInfo) -> list[dict[str, str | None]]:
        """The id, task and state of each predecessor that is not done; the last two are None for one that is gone."""
        found = await joins.read(self, tr, await joins.awaited_by(self, tr, info.id)) if info.after else {}
        return [
            {"id": each, "task": job["task"] if job else None, "state": job["state"] if job else None}
            for each, job in found.items()
            if job is None or job["state"] != "done"
        ]

    async def cancelled_with(self, tr: Transaction, ids: list[str], limit: int) -> tuple[int, bool]:
        """Count the other jobs that a cancellation of these would be passed on to; False if there may be more."""
        reached, read = [*ids], 0
        for job_id in reached:  # the list grows
            keys = await tr.get_keys(*schema.FOLLOWER.range(self.space, job_id), limit=limit + 1)
            for each, job in (await joins.read(self, tr, [self.parse(key).follower for key in keys])).items():
                if job and joins.is_held(job) and job_id in job.get("after", ()) and each not in reached:
                    reached.append(each)
            if (read := read + len(keys)) > limit:
                break
        return len(reached) - len(ids), read <= limit

    async def requeue_all(self, client: KvorumClient, ids: list[str]) -> tuple[int, dict[str, str]]:
        """Retry jobs; returns how many, and why the others stay. A follower may stand before its predecessor."""
        count = 0
        while True:
            reasons = [await client.run(partial(self.requeue, job_id=each)) for each in ids]
            refused = {each: why for each, why in zip(ids, reasons, strict=True) if why}
            if None not in reasons:
                return count, refused
            count, ids = count + reasons.count(None), [*refused]

    async def discard(self, tr: Transaction, job_id: str) -> bool:
        """Delete a dead letter; returns whether the job was one."""
        record = await self.movable(tr, job_id)
        if record is None or record["state"] != "dead":
            return False
        self.move(tr, [(record, None)])
        return True

    # --- schedules ---

    async def schedule_page(
        self, tr: Transaction, prefix: str, after: str | None, limit: int
    ) -> list[tuple[ScheduleInfo, str | None]]:
        """Stored and declared schedules by name, each with the state of its latest job."""
        found = await stored_schedules.page(self, tr, prefix, after, limit)
        latest = await tr.get_many(schema.JOB.key(self.space, each.job) for each in found)
        return [(each, json.loads(job)["state"] if job else None) for each, job in zip(found, latest, strict=True)]

    async def next_run(self, tr: Transaction, queue: str) -> float | None:
        """The earliest ``next_at`` among the stored schedules of a queue."""
        heads = [await tr.get_keys(*kind.range(self.space, queue), limit=1) for kind in (schema.DUE, schema.SKIPPING)]
        return min((self.parse(key).time for keys in heads for key in keys), default=None)

    async def run_schedule(self, tr: Transaction, name: str) -> bool:
        """Enqueue a schedule's job now; False if its last job is still in the way."""
        return tr.written(schema.JOB.key(self.space, await stored_schedules.run_now(self, tr, name)))[0]

    pause_schedule = stored_schedules.pause
    delete_schedule = stored_schedules.delete
