"""The loop of `AsyncQueue.work`: it runs a handler for each job, and decides what its end means for the job."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from kvorum_client.errors import KvorumError
from kvorum_client.recipes.bridge import monotonic, on_loop
from kvorum_client.recipes.jobs import JobLostError
from kvorum_client.recipes.stop import outlasted
from kvorum_client.recipes.taker import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client.database import AsyncDatabase, AsyncTransaction
    from kvorum_client.recipes.jobs import Claim, Job, Jobs
    from kvorum_client.recipes.taker import Taker

Handler: TypeAlias = "Callable[[AsyncTransaction, Job], Awaitable[object]]"


class Worker:
    """One call of `work`."""

    def __init__(self, db: AsyncDatabase, name: str, stored: Jobs, taker: Taker) -> None:
        self._db, self._name, self._jobs, self._taker = db, name, stored, taker
        self._in_handler = False
        """Stays True if the handler raises."""

    async def run(self, handler: Handler, idle_s: float | None) -> int:
        """Returns how many jobs were finished."""
        finished, died = 0, False
        try:
            while (job := await self._taker.take(idle_s)) is not None:
                finished += await self._handle(job, handler)
        except SystemExit:
            died = self._in_handler  # else a job that calls sys.exit would end workers for ever
            raise
        finally:
            await on_loop(self._taker.close(died=died))
        return finished

    def limited(self, handler: Handler, seconds: float, *, cancel: bool) -> Handler:
        """A handler whose job is failed after this time, also if it never returns."""

        async def limited(tr: AsyncTransaction, job: Job) -> None:
            late = JobLostError(f"job {job.id} was given up: it ran for longer than its job_timeout of {seconds:g} s")
            end = monotonic() + seconds

            async def give_up() -> None:
                await asyncio.sleep(seconds)
                with contextlib.suppress(KvorumError):  # the handler's end makes up for it
                    await self._fail(job, late)

            timer = asyncio.run_coroutine_threadsafe(give_up(), self._taker.loop)
            try:
                async with asyncio.timeout(seconds) if cancel else contextlib.nullcontext():
                    await handler(tr, job)
            except Exception as problem:
                if monotonic() < end:
                    raise
                raise late from _from_the_handler(problem)
            finally:
                timer.cancel()
            if monotonic() >= end:
                raise late

        return limited

    async def _attempt(self, handler: Handler, job: Job, claim: Claim, tr: AsyncTransaction) -> None:
        self._in_handler = False
        if claim.transaction is not None:  # it is begun again, perhaps because the job was lost
            self._jobs.finish(tr.client, claim)
            await tr.client.check_required()
        claim.transaction, self._in_handler = tr.client, True
        await handler(tr, job)
        self._in_handler = False
        if claim.failed:
            tr.cancel()
        else:
            self._jobs.finish(tr.client, claim, self._taker.recent_claim)

    async def _handle(self, job: Job, handler: Handler) -> bool:
        claim = self._jobs.claim_of(job)
        try:
            await self._db.run(partial(self._attempt, handler, job, claim))
        except Exception as problem:  # noqa: BLE001 - whatever a handler raises fails its job
            raised, self._in_handler = self._in_handler, False
            if not raised and isinstance(problem, JobLostError):
                log.warning("queue %r: a commit was refused: %s", self._name, problem)
            elif not raised and _is_trouble(problem):
                log.warning("queue %r: job %s goes back, unless its commit was done: %s", self._name, job.id, problem)
                self._taker.give_back([claim.key])
            else:
                await self._fail(job, _from_the_handler(problem))
            return False
        return not claim.failed

    async def _fail(self, job: Job, problem: BaseException) -> None:
        claim = self._jobs.claim_of(job)
        if not claim.failed:
            pause_s = self._jobs.backoff_s(claim.record)
            then = "it is now a dead letter" if pause_s is None else f"it is tried again in {pause_s:g} s"
            text = "queue %r: attempt %d of job %s failed; %s"
            log.warning(text, self._name, job.attempt, job.id, then, exc_info=problem)
            claim.failed = True
        with contextlib.suppress(JobLostError):
            await self._taker.persist(partial(self._jobs.fail, claim=claim, error=problem))


def _is_trouble(problem: Exception) -> bool:
    """Whether a commit has failed for a reason that is not the job's."""
    return isinstance(problem, KvorumError) and outlasted(problem) and not problem.retry_transaction


def _from_the_handler(problem: Exception) -> Exception:
    """Cut the frames of this package from the beginning of a traceback."""
    frames = problem.__traceback__
    while frames is not None and frames.tb_frame.f_globals.get("__name__", "").startswith("kvorum_client."):
        frames = frames.tb_next
    return problem.with_traceback(frames)
