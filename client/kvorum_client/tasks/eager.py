"""Runs jobs in the caller's own thread, one after the other: a worker for tests."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import math
from contextvars import copy_context
from typing import TYPE_CHECKING, Final

from kvorum_client._jobs import job_clock
from kvorum_client.database import AsyncDatabase, isolation
from kvorum_client.database.opening import owned
from kvorum_client.tasks._attempt.running import arun_job, run_job
from kvorum_client.tasks._logging.failures import log_failure
from kvorum_client.tasks._stored import joins, schema, steps
from kvorum_client.tasks._stored.records import Claim, JobInfo, Outcome, Record, urgency
from kvorum_client.tasks._stored.store import PAGE
from kvorum_client.toolkit import Bridge

if TYPE_CHECKING:
    from kvorum_client import Transaction
    from kvorum_client.tasks._api.app import Tasks

ATTEMPTS_MAX: Final = 1000
_claims: Final = itertools.count(1)
"""The numbers of claims. All eager workers have one id, and may run side by side."""


class _Raised:
    """The exception of an attempt. It is logged later, outside of any loop, so that a test sees all that follows."""

    problem: BaseException | None = None

    def keep(self, outcome: Outcome, problem: BaseException) -> Outcome:
        self.problem = problem
        return outcome


class EagerWorker:
    """
    A worker for tests, which runs jobs one by one in the calling thread. The fixture ``kvorum_tasks`` is one.

    It runs no schedules, and enforces only soft timeouts. Each job begins with the context variables as they were when
    the worker was made, and gets none from the caller of `run`.
    """

    def __init__(self) -> None:
        self._context = copy_context()

    def run(self, app: Tasks, *, delayed: bool = True, most: int = ATTEMPTS_MAX) -> list[JobInfo]:
        """
        Run jobs until none is left, including those that they enqueue. Returns a `JobInfo` for each attempt.

        Args:
            app: The application whose jobs to run. Jobs of paused queues and of unknown tasks are skipped.
            delayed: Whether to run delayed jobs and retries too, in their order, without waiting.
            most: The number of attempts after which RuntimeError is raised, in case a task enqueues itself forever.
        """
        for client in _async_clients():
            client.lend(Bridge(app.db).thread.loop)
        return self._context.copy().run(self._process, app, most, delayed=delayed)

    def _process(self, app: Tasks, most: int, *, delayed: bool) -> list[JobInfo]:
        hooks, loop = app.hooks, contextlib.AsyncExitStack()
        with hooks.process():
            Bridge(app.db).call(loop.enter_async_context(hooks.loop()))
            try:
                return self._run(app, most, delayed=delayed)
            finally:
                Bridge(app.db).call(loop.aclose())

    def _run(self, app: Tasks, most: int, *, delayed: bool) -> list[JobInfo]:
        seen: list[JobInfo] = []
        while (claim := app.connection.run(self._claim(app, most - len(seen), delayed=delayed))) is not None:
            task, raised = app.find(claim.record["task"]), _Raised()
            if task is not None and task.is_async and hasattr(task, "to_sync"):  # a framework's own way
                outcome = copy_context().run(task.to_sync(arun_job), app, claim, app.connection.db, raised.keep)
            else:
                outcome = copy_context().run(run_job, app, claim, raised.keep)
            log_failure(claim.record, outcome, raised.problem, app)
            seen += app.connection.run(_end(app, claim, outcome))
        return seen

    async def arun(self, app: Tasks, *, delayed: bool = True, most: int = ATTEMPTS_MAX) -> list[JobInfo]:
        """
        Run jobs until none is left. Async version of `run`.

        Async tasks run on the caller's event loop. Those that take ``tr`` run on the database's event loop.
        """

        async def process() -> list[JobInfo]:
            with app.hooks.process():
                async with app.hooks.loop():
                    return await self._arun(app, most, delayed=delayed)

        if isolation.is_on:  # the test's own `close` must still reach a real database
            for client in _async_clients():
                client.lend(asyncio.get_running_loop())
        return await asyncio.create_task(process(), context=self._context.copy())

    async def _arun(self, app: Tasks, most: int, *, delayed: bool) -> list[JobInfo]:
        seen: list[JobInfo] = []
        while (claim := await app.connection.arun(self._claim(app, most - len(seen), delayed=delayed))) is not None:
            task, raised = app.find(claim.record["task"]), _Raised()
            if task is not None and not task.is_async and not isinstance(app.connection.source, AsyncDatabase):
                outcome = copy_context().run(run_job, app, claim, raised.keep)
            else:
                running = arun_job(app, claim, app.connection.db, raised.keep)
                outcome = await (
                    app.connection.arun(running) if task and task.takes_tr else asyncio.create_task(running)
                )
            if outcome.kind == "failed":
                await asyncio.to_thread(log_failure, claim.record, outcome, raised.problem, app)
            seen += await app.connection.arun(_end(app, claim, outcome))
        return seen

    async def _claim(self, app: Tasks, left: int, *, delayed: bool) -> Claim | None:
        store = app.store

        async def claim(tr: Transaction) -> tuple[Claim, Transaction] | None:
            waiting, later = await _candidates(app, tr)
            now = math.inf if delayed and not waiting else job_clock.wall()
            due = sorted((each for each in later if each["due"] <= now), key=lambda each: each["due"])
            record = min(waiting + (due[:1] if now == math.inf else due), key=urgency, default=None)
            if record is None or (task := app.find(record["task"])) is None:
                return None
            if left <= 0:
                msg = f"the jobs do not end, and {record['task']} is next: pass delayed=False, or a larger most"
                raise RuntimeError(msg)
            tr.add_read_conflict_key(store.entry(record))
            if not await joins.admits(store, tr, record):
                return await claim(tr)
            store.move(tr, [(record, running := steps.claimed(record, task.options, "test", next(_claims)))])
            arguments = await store.attached(tr, record, "arguments") or b""
            return Claim(running, arguments, 0, results=await joins.results(store, tr, record)), tr

        while await app.connection.db.client.run(lambda tr: joins.review(store, tr, job_clock.wall())) == 0:
            pass
        found = await app.connection.db.client.run(claim)
        return None if found is None else found[0]._replace(version=found[1].committed_version or 0)


def _async_clients() -> set[owned.OwnedClient]:
    """The clients that a test client's views may use, on another event loop than the jobs."""
    return {*owned.clients} - {*owned.blocking_clients}


async def _candidates(app: Tasks, tr: Transaction) -> tuple[list[Record], list[Record]]:
    """The first waiting jobs, and the first delayed ones."""
    store, waiting, later = app.store, list[Record](), list[Record]()
    for queue in await store.queues(tr):
        if (lanes := await store.lanes(tr, queue, PAGE)) is not None:
            waiting += [json.loads(value) for pairs in lanes.values() for _, value in pairs]
            later += await store.records(tr, await tr.get_range(*schema.DELAYED.range(store.space, queue), limit=PAGE))
    later = [each for each in later if "held" not in each and not await store.ahead_of(tr, each)]
    return [each for each in waiting if app.find(each["task"])], [each for each in later if app.find(each["task"])]


async def _end(app: Tasks, claim: Claim, outcome: Outcome) -> list[JobInfo]:
    async def end(tr: Transaction) -> JobInfo | None:
        await steps.end(app.store, tr, [(claim.record, outcome)])
        return await app.store.info(tr, claim.record["id"])

    return [info] if (info := await app.connection.db.client.run(end)) else []
