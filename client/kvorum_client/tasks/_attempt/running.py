"""One attempt of one job: its arguments, its hooks, the call, and the commit of a task that takes ``tr``."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import math
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.outage import Outage
from kvorum_client._jobs import job_clock
from kvorum_client._jobs.rules import JobLostError
from kvorum_client._jobs.tracebacks import describe
from kvorum_client.database import KvorumError, TooLargeError
from kvorum_client.database.bridge import drive_on_loop
from kvorum_client.recipes.stop import watch_task
from kvorum_client.tasks._api.handles import JobFailedError
from kvorum_client.tasks._attempt import progress, stopwatch
from kvorum_client.tasks._attempt.soft_timeout import SoftTimeout
from kvorum_client.tasks._stored import errors, joins, steps
from kvorum_client.tasks._stored.records import JobInfo, Outcome, current
from kvorum_client.tasks._stored.store import Store
from kvorum_client.toolkit import Bridge, encode_value, seconds_of, sleep
from kvorum_idl import clock

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from kvorum_client.database import AsyncDatabase, AsyncTransaction, Codec
    from kvorum_client.tasks._api.app import Task, Tasks
    from kvorum_client.tasks._stored.records import Claim
    from kvorum_client.toolkit import Seconds

RESULT_BYTES_MAX: Final = 1024 * 1024

type OnFailure = Callable[[Outcome, BaseException], Outcome]
"""Gets a failed attempt with its exception, while `current_job` still gives the job."""


class RetryTask(Exception):  # noqa: N818 - a request, no error
    """Raise this in a task to retry the job in ``after`` seconds, if the job has an attempt left."""

    after: float | None = None

    def __init__(self, *args: object, after: Seconds | None = None) -> None:
        super().__init__(*args)
        self.after = None if after is None else max(0.0, seconds_of("after", after))


def current_job() -> JobInfo | None:
    """Return the job that the calling task is running, or None outside of a task."""
    return current.get()


def stored_result(codec: Codec, result: object) -> bytes:
    """Raises if a task's result cannot be stored."""
    stored = encode_value(codec, "result", [result])
    if len(stored) > RESULT_BYTES_MAX:
        msg = f"a task's result may have {RESULT_BYTES_MAX} bytes, not {len(stored)}"
        raise TooLargeError(msg)
    return stored


class _Attempt:
    def __init__(self, app: Tasks, claim: Claim, db: AsyncDatabase, clock: Callable[[], float]) -> None:
        self._app, self._claim, self._db = app, claim, db
        self._clock, self._called_at = clock, 0.0
        self._store = Store(db.space, db.codec, app.hooks.stamp)
        self._job = JobInfo(claim.record, db.codec, claim.arguments)
        self._job._results = claim.results  # noqa: SLF001 - of this package
        self._is_final = True
        """Outside of the task and its hooks, another attempt would fail alike."""
        self._has_waited = False
        self._report = stopwatch.report.get()
        self.task = app.find(self._job.task)
        seconds = self.task and self.task.options.soft_timeout
        self._soft = SoftTimeout(seconds, self._job, is_async=self.task.is_async) if self.task and seconds else None
        self._progress = progress.Progress(app, claim.record)
        self._undo = contextlib.ExitStack()
        """The caller's context lasts until a failure is logged."""
        self.outcome = Outcome("failed", error="a hook of app.around has swallowed the task's exception")

    @contextlib.contextmanager
    def watched(self, passes: Callable[[BaseException], bool], on_failure: OnFailure | None) -> Iterator[None]:
        """Make an outcome of whatever is raised, unless it ``passes``."""
        token, reporting = current.set(self._job), progress.present.set(self._progress)
        try:
            yield
        except BaseException as problem:
            if passes(problem):
                raise
            if self.outcome.kind != "committed":
                final = self._is_final or _find(problem, self.task.options.final if self.task else ()) is not None
                self.outcome = failure(problem, final=final)
                if on_failure is not None:
                    self.outcome = on_failure(self.outcome, problem)
        finally:
            self._progress.close()
            if self._progress.latest:
                self.outcome = self.outcome._replace(progress=self._progress.latest)
            progress.present.reset(reporting)
            current.reset(token)
            with contextlib.suppress(Exception):  # the program's own, and the outcome stands
                self._undo.close()

    async def may_restart(self) -> bool:
        """Store the interruption now, since the worker may never store an end. False if the job has ended meanwhile."""
        record = self._claim.record
        try:
            return await self._db.client.run(
                partial(steps.amend, self._store, record=record, fields={"interrupted": record.get("interrupted", [])})
            )
        except KvorumError:  # the attempt's end stores it too
            return True

    def begin(self) -> tuple[Task[..., Any], list[Any], dict[str, Any]]:
        """Check the arguments, and bind the caller's context."""
        if self.task is None:
            self._is_final = False
            msg = f"this process has no task {self._job.task!r}"
            raise LookupError(msg)
        if "broken" in self._claim.record:
            raise JobFailedError(self._claim.record["broken"])
        args, kwargs = self._job.arguments
        self.task.check(args, kwargs)
        self._is_final = False
        self._mark("start")
        if self._job.context:
            self._app.hooks.bind(self._job.context, self._undo)
        return self.task, args, kwargs

    def around(self) -> Iterator[Any]:
        """The context managers of `Tasks.around`, each made once the one before it is entered."""
        return (hook(self._job) for hook in self._app.around)

    def limited(self, task: Task[..., Any]) -> Callable[..., Any]:
        """A task's function, within its soft timeout; call it next."""
        self._called_at = self._clock()
        if self._soft is None:
            return task.function
        return partial(self._soft.acall if task.is_async else self._soft.call, task.function)

    def _on_read(self, mark: stopwatch.Mark) -> None:
        """The soft timeout hears first of a read's beginning and last of its end, so it interrupts no report."""
        assert self._soft is not None, "else the marks go straight to the worker"
        for hear in (self._soft.mark, self._mark) if mark == "wait" else (self._mark, self._soft.mark):
            hear(mark)

    def _mark(self, mark: stopwatch.Mark) -> None:
        if self._report is not None:
            self._report(mark)

    def done(self, result: object) -> Outcome:
        """Encode a result."""
        run_us = int((self._clock() - self._called_at) * 1e6)
        self._is_final = True
        if inspect.iscoroutine(result):
            result.close()
            msg = "the task has returned a call that nobody awaited: make it async def, and await that"
            raise TypeError(msg)
        stored = stored_result(self._db.codec, result)
        self._is_final = False
        return Outcome("done", stored, run_us=run_us)

    async def commit(self, call: Callable[[AsyncTransaction], Awaitable[object]]) -> None:
        """Commit the task's writes together with the end of its job, if that is still this claim's."""
        record, entry = self._claim.record, self._store.entry(self._claim.record)
        lost = JobLostError(f"job {record['id']} was cancelled, or went back to the queue; nothing was written")

        self._db.client.caller.refusals.was_served = True  # the parent has made the claim with these credentials
        tries, calls = itertools.count(self._claim.is_repeated), itertools.count()

        async def body(tr: AsyncTransaction) -> Outcome:
            tr.client.on_failure = partial(self._wait_out, Outage(self._db.client))
            tr.client.on_read = self._on_read if self._soft else self._report
            if next(tries) and await tr.client.stored(entry) is None:
                raise lost
            if next(calls):
                reason = "its transaction had to begin again, as after a conflict"
                progress.note(record, errors.interrupted(record, reason, job_clock.wall()))
            self._mark("start")
            self._called_at = self._clock()
            try:
                outcome = self.done(await call(tr))
            finally:
                self._mark("stop")
            await tr.client.await_steps()  # a joined function that still runs may add a follower
            if tr.client.closed:  # by `tr.cancel()`
                return outcome
            outcome = outcome._replace(progress=self._progress.latest)
            is_recent = abs(job_clock.wall() - record["started"]) < 1  # a cluster that was restored has other versions
            must_read = steps.end_with(self._store, tr.client, record, outcome) or not is_recent
            tr.client.require(entry, otherwise=lost, seen_at=None if must_read else self._claim.version)
            return Outcome("committed")

        while True:
            self._has_waited = False
            try:
                self.outcome = await self._db.run(body)
            except JobLostError as problem:
                if problem is not lost:
                    raise
                self.outcome = Outcome("committed")  # or by an earlier try, whose reply was lost
            except KvorumError as problem:
                if self._has_waited and problem.transient:  # the wait has used up the time for further tries
                    continue
                raise
            finally:
                self._mark("start")  # for the hooks
            return

    async def _wait_out(self, outage: Outage, problem: KvorumError) -> bool:
        """Reads and the commit wait through an outage. The commit deletes a key that it needs, so it is done once."""
        if waits := outage.waits_out(problem) and not problem.retry_transaction:
            self._has_waited = True
            await sleep(outage.pause_s(problem))
        return waits


def _is_late(claim: Claim) -> bool:
    """A job may expire between its claim and its start. It goes back, and the next claim cancels it."""
    return not claim.is_repeated and joins.is_expired(claim.record, claimed=True)


def run_job(app: Tasks, claim: Claim, on_failure: OnFailure | None = None) -> Outcome:
    """Run a blocking task in this thread, an async one on the client's loop. Only KeyboardInterrupt comes out."""
    if _is_late(claim):
        return steps.RETURNED
    bridge = Bridge(app.db)
    attempt = _Attempt(app, claim, bridge.db, clock.monotonic)
    if attempt.task is not None and attempt.task.is_async:
        return bridge.call(arun_job(app, claim, bridge.db, on_failure))
    with attempt.watched(lambda problem: isinstance(problem, KeyboardInterrupt), on_failure):
        task, args, kwargs = attempt.begin()

        def call() -> None:
            function = attempt.limited(task)
            if task.takes_tr:
                bridge.drive(attempt.commit(bridge.handler(lambda tr: function(tr, *args, **kwargs))))
            else:
                attempt.outcome = attempt.done(function(*args, **kwargs))

        _call_within(bridge, attempt.around(), call)
    return attempt.outcome


def _call_within(bridge: Bridge, managers: Iterator[Any], call: Callable[[], None]) -> None:
    """Make a blocking call in this thread, inside of all context managers. Async ones run on the client's loop."""
    with contextlib.ExitStack() as hooks:
        for manager in managers:
            if hasattr(manager, "__aenter__") and not hasattr(manager, "__enter__"):
                return drive_on_loop(bridge.thread, _await_within(bridge, manager, managers, call))
            hooks.enter_context(manager)
        return call()


async def _await_within(bridge: Bridge, manager: Any, inner: Iterator[Any], call: Callable[[], None]) -> None:
    async with manager:
        await bridge.handler(copy_context().run)(_call_within, bridge, inner, call)


async def _unless_stopped(
    is_stopped: Callable[[], bool], function: Callable[..., Awaitable[object]], /, *args: Any, **kwargs: Any
) -> object:
    """A task that catches its worker's stop may return half a result."""
    result = await function(*args, **kwargs)
    if is_stopped():
        raise asyncio.CancelledError
    return result


async def arun_job(
    app: Tasks,
    claim: Claim,
    db: AsyncDatabase,
    on_failure: OnFailure | None = None,
    is_stopped: Callable[[], bool] | None = None,
) -> Outcome:
    """
    Run an async task; ``db`` is of this loop. Only KeyboardInterrupt and the cancellation of this call come out.

    ``is_stopped`` says whether the worker has cancelled the call. Libraries can falsify asyncio's own count.
    """
    if _is_late(claim):
        return steps.RETURNED
    attempt, is_cancelled = _Attempt(app, claim, db, asyncio.get_running_loop().time), watch_task()
    if claim.is_repeated and not await attempt.may_restart():
        return Outcome("committed")

    def passes(problem: BaseException) -> bool:
        is_ours = isinstance(problem, asyncio.CancelledError | GeneratorExit) and is_cancelled()
        return is_ours or isinstance(problem, KeyboardInterrupt)

    with attempt.watched(passes, on_failure):
        async with contextlib.AsyncExitStack() as hooks:
            task, args, kwargs = attempt.begin()
            for manager in attempt.around():
                if hasattr(manager, "__aenter__"):
                    await hooks.enter_async_context(manager)
                else:
                    hooks.enter_context(manager)
            function = attempt.limited(task)
            if task.is_async:
                function = partial(_unless_stopped, is_stopped or is_cancelled, function)
            if task.takes_tr:
                await attempt.commit(lambda tr: function(tr, *args, **kwargs))
            else:
                result = function(*args, **kwargs)
                attempt.outcome = attempt.done(await result if task.is_async else result)
    return attempt.outcome


def failure(problem: BaseException, *, final: bool = False) -> Outcome:
    """The outcome of an exception. Its traceback begins with the task's own frame from now on."""
    frames, kind = problem.__traceback__, type(problem)
    while frames is not None and frames.tb_frame.f_globals.get("__name__", "").startswith("kvorum_client."):
        frames = frames.tb_next
    error, name = describe(problem.with_traceback(frames)), f"{kind.__module__}.{kind.__qualname__}"
    if isinstance(retry := _find(problem, RetryTask), RetryTask) and (retry is problem or not final):
        return Outcome("failed", error=error, error_type=name, after=_pause_of(retry))
    return Outcome("failed", error=error, error_type=name, final=final)


def _find(problem: BaseException, kinds: type | tuple[type, ...]) -> BaseException | None:
    """The first exception of these classes, also inside the groups that a TaskGroup raises."""
    if isinstance(problem, kinds):
        return problem
    inner = problem.exceptions if isinstance(problem, BaseExceptionGroup) else ()
    return next((found for each in inner if (found := _find(each, kinds)) is not None), None)


def _pause_of(retry: RetryTask) -> float | None:
    """A subclass may have set ``after`` to a timedelta or a header's text. If it is no time, the back-off applies."""
    with contextlib.suppress(Exception):
        after: Any = retry.after
        seconds = float(after.total_seconds() if hasattr(after, "total_seconds") else after)
        return None if math.isnan(seconds) else max(0.0, seconds)
    return None
