"""The loop of `AsyncQueue.work`: it runs a handler for each job, and decides what its end means for the job."""

from __future__ import annotations

import asyncio
import contextlib
import traceback
from functools import partial
from typing import TYPE_CHECKING, Final

from kvorum_client._base import log_thread
from kvorum_client._base.outage import Outage, outlasted
from kvorum_client._jobs.rules import LAPSED, JobLostError
from kvorum_client.database import KvorumError
from kvorum_client.queues.jobs import BLOCKED
from kvorum_client.queues.taker import log
from kvorum_client.recipes.stop import watch_task
from kvorum_client.toolkit import is_interrupt, monotonic, on_loop

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client.database import AsyncDatabase, AsyncTransaction
    from kvorum_client.queues.jobs import Claim, Job, Jobs
    from kvorum_client.queues.taker import Taker

type Handler = Callable[[AsyncTransaction, Job], Awaitable[object]]

_WAITS: Final = "queue %r: job %s waits for the cluster, and goes back only if this worker ends: %s"


class Worker:
    """One call of `work`."""

    def __init__(self, db: AsyncDatabase, name: str, stored: Jobs, taker: Taker) -> None:
        self._db, self._name, self._jobs, self._taker = db, name, stored, taker
        self._in_handler = False
        """Stays True if the handler raises."""
        self._in_doubt = False
        """A commit of the present job was repeated, and may have been done before."""
        self._stopped_waiting = False
        """`stop` has ended such a wait: the error that the handler then raises is not the job's."""

    async def run(self, handler: Handler, idle_s: float | None) -> int:
        """Returns how many jobs were finished."""
        finished, died = 0, False
        try:
            with log_thread.patient(log_thread.PATIENCE_S):
                while (job := await self._taker.take(idle_s)) is not None:
                    finished += await self._handle(job, handler)
                reason = "of stop" if self._taker.stop.is_set else "it is idle"
                log.info("queue %r: the worker ends because %s", self._name, reason)
        except BaseException as problem:
            died = self._in_handler and _may_be_the_jobs(problem)  # else that job would end workers for ever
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
        tr.client.on_failure = partial(self._wait_out, Outage(self._db.client, _WAITS, self._name, job.id), claim)
        if claim.transaction is not None:  # it is begun again, perhaps because the job was lost
            await self._jobs.find(tr.client, claim)
        claim.transaction, self._in_handler = tr.client, True
        await handler(tr, job)
        self._in_handler = False
        await tr.client.await_steps()  # a joined function that still runs may end the job itself
        if claim.failed:
            tr.cancel()
        else:
            await self._jobs.finish(tr.client, claim, self._taker.recent_claim)

    async def _wait_out(self, outage: Outage, claim: Claim, problem: KvorumError) -> bool:
        """Keep a job's reads and its commit waiting through an outage, so that its handler need not run again."""
        if not _is_trouble(problem) or claim.failed:
            return False
        self._in_doubt |= not problem.outcome_known
        self._stopped_waiting = not await self._taker.pause(outage.pause_s(problem))
        return not self._stopped_waiting

    async def _handle(self, job: Job, handler: Handler) -> bool:
        claim, is_cancelled = self._jobs.claim_of(job), watch_task()
        self._in_doubt = self._stopped_waiting = False
        if job.error == LAPSED:
            log.warning("queue %r: job %s runs again: %s, %s", self._name, job.id, LAPSED, BLOCKED)
        try:
            await self._db.run(partial(self._attempt, handler, job, claim))
        except BaseException as problem:  # whatever a handler raises fails its job
            if _ends_worker(problem, is_cancelled) or not (self._in_handler or _is_ordinary(problem)):
                raise
            raised = self._in_handler and not (self._stopped_waiting and _is_trouble(problem))
            self._in_handler = False
            if not await self._settle(job, claim, problem, raised=raised):
                return False
        return not claim.failed and claim.fails_with != claim.transaction

    async def _settle(self, job: Job, claim: Claim, problem: BaseException, *, raised: bool) -> bool:
        """Fail the job or give it back; True if it has turned out to be committed. ``raised``: by its handler."""
        if raised or not (isinstance(problem, JobLostError) or _is_trouble(problem)):
            await self._fail(job, _from_the_handler(problem))
            return False
        if not isinstance(problem, JobLostError):
            log.warning("queue %r: job %s goes back, unless its commit was done: %s", self._name, job.id, problem)
            self._taker.give_back([claim.key])
            return False
        if await self._was_committed(claim):
            return True
        text = "queue %r: a commit %s refused, and its writes dropped: %s. This worker lost the cluster, %s"
        log.warning(text, self._name, "may have been" if self._in_doubt else "was", problem, BLOCKED)
        return False

    async def _was_committed(self, claim: Claim) -> bool:
        """Whether a job that is gone was ended by a commit of this worker whose reply got lost."""
        with contextlib.suppress(KvorumError):
            return self._in_doubt and await self._db.client.run(partial(self._jobs.is_signed, claim=claim))
        return False

    async def _fail(self, job: Job, problem: BaseException) -> None:
        claim = self._jobs.claim_of(job)
        if not claim.failed:
            pause_s = self._jobs.backoff_s(claim.record)
            then = "it is now a dead letter" if pause_s is None else f"it is tried again in {pause_s:g} s"
            text = "queue %r: attempt %d of job %s failed; %s"
            log.warning(text, self._name, job.attempt, job.id, then, exc_info=problem)
            claim.failed = True
        try:
            await self._taker.persist(partial(self._jobs.fail, claim=claim, error=problem))
        except KvorumError as refusal:
            # After `stop` in an outage, the job comes back with the end of this worker.
            if not (isinstance(refusal, JobLostError) or outlasted(refusal)):
                raise


def _ends_worker(problem: BaseException, is_cancelled: Callable[[], bool]) -> bool:
    """Whether this exception from a handler is meant for the program, the task or the greenlet that runs it."""
    if isinstance(problem, BaseExceptionGroup):
        return any(_ends_worker(each, is_cancelled) for each in problem.exceptions)
    if isinstance(problem, asyncio.CancelledError | GeneratorExit):
        return is_cancelled()
    if type(problem).__name__ == "GreenletExit":  # that of `kill` comes out of gevent, where the handler waited
        modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(problem.__traceback__)]
        return any(name.startswith("gevent.") for name in modules[-1:])
    is_signalled = is_interrupt(problem) and not isinstance(problem, Exception)
    return is_signalled or isinstance(problem, KeyboardInterrupt | SystemExit)


def _may_be_the_jobs(ending: BaseException) -> bool:
    """Whether a handler may have brought about the end of its worker, as with sys.exit or an alarm."""
    is_signalled = is_interrupt(ending) and not isinstance(ending, KeyboardInterrupt)
    return is_signalled or isinstance(ending, SystemExit | BaseExceptionGroup)


def _is_ordinary(problem: BaseException) -> bool:
    """Whether it is an error of a call, and does not come from a signal handler."""
    return isinstance(problem, Exception) and not is_interrupt(problem)


def _is_trouble(problem: BaseException) -> bool:
    """Whether a call has failed for a reason that is not the job's."""
    return isinstance(problem, KvorumError) and outlasted(problem) and not problem.retry_transaction


def _from_the_handler(problem: BaseException) -> BaseException:
    """Cut the frames of this package from the beginning of a traceback."""
    frames = problem.__traceback__
    while frames is not None and frames.tb_frame.f_globals.get("__name__", "").startswith("kvorum_client."):
        frames = frames.tb_next
    return problem.with_traceback(frames)
