"""
The executor of `kvorum worker`: it hands each job to a child process, and ends the child to stop the job.

Only a job that had a child to itself is charged with that child's crash. DESIGN.md says how the others start again.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import signal
import socket
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base import log_thread
from kvorum_client._jobs import job_clock
from kvorum_client.tasks._attempt import stacks
from kvorum_client.tasks._attempt.stopwatch import SLOW_S, Stopwatch, options_for, timed_out
from kvorum_client.tasks._processes import forker
from kvorum_client.tasks._processes.child import ASYNC, BLOCKING, Messages
from kvorum_client.tasks._processes.link import MOVED, Answer, Link
from kvorum_client.tasks._stored import errors
from kvorum_client.tasks._stored.records import Leftovers, Options, Outcome
from kvorum_client.tasks._stored.steps import RETURNED
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._stored.records import Claim

CANCEL_S: Final = 2.0
"""How long an async task may take to end after its cancellation."""
EXIT_S: Final = 5.0
"""How long a child without jobs may take for its threads and exit handlers."""
START_S: Final = 600.0
"""How long a task with a timeout may wait for the start of a child."""
BLOCKED_S: Final = 10
"""How long one async job may block the loop that it shares with others, before the worker warns."""
SUSPECT_S: Final = 10.0
"""How long an async job waits for its turn to run alone, before it shares a child with half of the other suspects."""
ENDS: Final = ("done", "committed")
STOPPED: Final = Outcome("returned", error="its worker stopped it")

log: Final = logging.getLogger("kvorum")


async def _answers(child: Link, job: Answer, seconds: float) -> bool:
    """Whether the loop of an async child turns within this time, or the job ends."""
    either: list[asyncio.Future[Any]] = [job, child.ping()]
    return bool((await asyncio.wait(either, timeout=seconds, return_when=asyncio.FIRST_COMPLETED))[0])


async def _blocks_in_a_read(child: Link, job: Answer, stopwatch: Stopwatch) -> bool:
    """A task that blocks its loop during a read would keep its stopwatch from going on."""
    is_alone = child.kind == ASYNC and len(child.jobs) == 1 and stopwatch.has_started
    return is_alone and stopwatch.deadline is None and not await _answers(child, job, stopwatch.seconds + CANCEL_S)


def _logged(claim: Claim, outcome: Outcome, began: float) -> Outcome:
    if outcome.kind in ENDS:
        record = claim.record
        with contextlib.suppress(Exception), log_thread.patient(0):  # a factory of records must not fail the job
            log.info("job %s of %s has ended after %.3f s", record["id"], record["task"], monotonic() - began)
    return outcome


class Children:
    """
    An `Executor`. Children are forked when they are needed: one for each blocking job, and one for all async jobs.

    Args:
        app: Says which tasks are async.
        server: The socket of the `forker`.
        slots: How many blocking jobs may run at once, and how many suspected async ones may run alone.
        max_jobs: After so many a child is replaced; 0: never.
        margin_s: How long a job with a limit may take to stop.
    """

    def __init__(self, app: Tasks, server: socket.socket, slots: int, max_jobs: int, margin_s: float) -> None:
        self._app, self._server, self.slots, self._max_jobs, self._margin_s = app, server, slots, max_jobs, margin_s
        self._loop, self._numbers = asyncio.get_running_loop(), itertools.count()
        self._all: dict[int, Link] = {}
        self._idle: dict[bytes, list[Link]] = {BLOCKING: [], ASYNC: []}
        self._starting: set[Link] = set()
        self._waits: deque[asyncio.Future[Link]] = deque()
        """Those of blocking jobs for a child. As many children are starting, or more."""
        self._suspects, self._culprits = asyncio.Semaphore(slots), asyncio.Semaphore(slots)
        """The turns of async jobs to run alone. Long innocent jobs must not hold up a culprit's next attempt."""
        self._queued = 0
        self._general: list[Link] = []
        """The children that take any async job."""
        self.broken = self._loop.create_future()
        """Done when the fork server has died, and all children with it."""
        self._loop.add_reader(server, self._hear)

    async def run(self, claim: Claim) -> Outcome:
        """See `Executor.run`. An attempt whose child ends through no known fault of its own begins again."""
        task = self._app.find(claim.record["task"])
        options = options_for(task.options if task else Options(), claim.record)
        return await (self._run_async if task and task.is_async else self._run_blocking)(claim, options)

    async def _run_blocking(self, claim: Claim, options: Options) -> Outcome:
        while True:
            try:
                child = await self._for_blocking(options.timeout and START_S)
            except TimeoutError:
                return timed_out(options)
            except asyncio.CancelledError:
                return RETURNED
            began = monotonic()
            if (outcome := await self._run_in(child, claim, options)) is not None:
                return _logged(claim, outcome, began)
            claim = claim._replace(is_repeated="interrupted" in claim.record)

    async def _run_async(self, claim: Claim, options: Options) -> Outcome:
        began, lost = monotonic(), None
        while True:
            if lost or "alone" in claim.record:
                child, outcome = await self._run_suspect(claim, options, lost)
            else:
                outcome = await self._run_in(child := await self._for_async(), claim, options)
            if outcome is None:
                claim, lost = claim._replace(is_repeated="interrupted" in claim.record), child
            elif outcome is not MOVED:
                return _logged(claim, outcome, max(began, child.up_at))

    async def _run_suspect(self, claim: Claim, options: Options, lost: Link | None) -> tuple[Link, Outcome | None]:
        """Run an async job alone, unless it is cleared before its turn. The job that ran last does not queue."""
        if "alone" in claim.record or lost is None:
            async with self._culprits:
                return await self._run_alone(claim, options, None)
        if abs(lost.last) == claim.record["claim"]:
            return await self._run_alone(claim, options, lost)
        if await self._wait_for_turn(lost):
            try:
                return await self._run_alone(claim, options, lost)
            finally:
                self._suspects.release()
        lost.heirs.rotate()
        if (child := lost.heirs[0]) is None or child.killed or child.moved or not child.jobs:
            child = lost.heirs[0] = self._fork(ASYNC, is_shared=True)
            child.spent = True
        return child, await self._run_in(child, claim, options)

    async def _run_alone(self, claim: Claim, options: Options, lost: Link | None) -> tuple[Link, Outcome | None]:
        outcome = await self._run_in(child := self._for_one(ASYNC), claim, options)
        if lost is not None and outcome is not None and outcome.alone:
            lost.acquit()
        self._dismiss_idle()
        return child, outcome

    def _dismiss_idle(self) -> None:
        while len(self._idle[ASYNC]) > self._queued:
            self._dismiss(self._idle[ASYNC][-1])

    async def _wait_for_turn(self, lost: Link) -> bool:
        """False if the job is cleared of ending that child, or has waited too long."""
        if (waits := lost.suspects) is None or lost.killed:  # the worker knew why it killed
            return False
        self._queued += 1
        wait = asyncio.timeout(SUSPECT_S)
        try:
            async with wait:
                waits.add(wait)
                return await self._suspects.acquire()
        except TimeoutError:
            return False
        finally:
            self._queued -= 1
            waits.discard(wait)
            self._loop.call_soon(self._dismiss_idle)

    async def _run_in(self, child: Link, claim: Claim, options: Options) -> Outcome | None:
        """None if the child has ended, and the job is not known to be the cause."""
        if self.broken.done():
            self._all.pop(child.number, None)
            return RETURNED
        if child.gone.is_set():
            return None if child.up_at else child.crash()
        number = claim.record["claim"]
        child.given += 1
        child.spent |= child.given == self._max_jobs
        job = child.jobs[number] = Answer(self._loop)
        child.claims[number] = claim
        child.offer(number)
        try:
            outcome = await self._outcome(child, number, job, options)
        except asyncio.CancelledError:
            outcome = await self._cancel(child, number, job, options)
        finally:
            del child.claims[number]
            child.begun.discard(number)
            child.stopping.pop(number, None)
            self._release(child)
        if outcome is not None and (left := child.leftovers.get(number)) is not None:
            if options.timeout is not None:
                timer = self._loop.call_later(options.timeout, self._replace, child)
                left.add_done_callback(lambda _: timer.cancel())
            return outcome._replace(leftovers=Leftovers(left, partial(self._kill, child)))
        return outcome

    async def _outcome(self, child: Link, number: int, job: Answer, options: Options) -> Outcome | None:
        if options.timeout is not None and await self._is_overdue(child, number, options.timeout):
            outcome = await self._time_out(child, number, job, options)
        elif (outcome := await job.shielded) is None and child.is_ended_by(number):
            outcome = child.crash()
        if outcome is None and child.has_begun(number):
            claim, reason = child.claims[number], f"its process {child.how}"
            if claim.is_once:
                return Outcome("returned", error=reason)
            claim.record.update(errors.interrupted(claim.record, reason, job_clock.wall()))  # the engine has it too
        return outcome

    async def _cancel(self, child: Link, number: int, job: Answer, options: Options) -> Outcome:
        """Stop a job for the engine. A job with a limit cannot wait for a blocked loop: the lease may be ending."""
        is_urgent = bool(options.limit) and number in child.begun
        await self._stop(child, number, min(self._margin_s, CANCEL_S) if is_urgent else CANCEL_S, is_urgent=is_urgent)
        if (ended := job.result()) is None:
            return STOPPED if child.has_begun(number) else RETURNED
        return ended if ended.kind in ENDS else STOPPED if ended.kind == "failed" else RETURNED

    async def _holder(self, child: Link) -> int | None:
        """The job whose step the loop of a child is running."""
        if not child.gone.is_set():
            child.noted.clear()
            self._order(forker.ASK + child.number)
            await child.noted.wait()
        return child.last if child.last in child.jobs else None

    async def _has_used_its_time(self, child: Link, number: int) -> bool | None:
        """For a job past its deadline in a shared child. None if another job has taken that time, or still does."""
        job, stopwatch, pong = child.jobs[number], child.stopwatches[number], child.ping()
        deadline = stopwatch.deadline
        if await _answers(child, job, CANCEL_S):
            return True if stopwatch.deadline == deadline and not job.done() else None
        if (
            await self._holder(child) not in {number, None}
            or job.done()
            or pong.done()
            or stopwatch.deadline != deadline
        ):
            return None
        self._kill(child)
        await asyncio.wait([job])
        return job.result() is None and child.last == number

    async def _is_overdue(self, child: Link, number: int, seconds: float) -> bool:
        """Wait until the job has ended, or its time is up."""
        job, stopwatch, sent_at = child.jobs[number], Stopwatch(seconds), monotonic()
        child.stopwatches[number] = stopwatch
        try:
            while not job.done():
                if (deadline := stopwatch.deadline) is None:
                    await asyncio.wait([job], timeout=min(seconds, SLOW_S))
                    never_starts = not stopwatch.has_started and monotonic() > sent_at + START_S
                    if never_starts or await _blocks_in_a_read(child, job, stopwatch):
                        return True
                elif deadline > monotonic():
                    await asyncio.wait([job], timeout=deadline - monotonic())
                elif not child.is_shared or len(child.jobs) == 1 == child.given:
                    return True
                elif (verdict := await self._has_used_its_time(child, number)) is not None:
                    return verdict
            return False
        finally:
            del child.stopwatches[number]

    async def _time_out(self, child: Link, number: int, job: Answer, options: Options) -> Outcome | None:
        await self._stop(child, number, CANCEL_S)
        if (outcome := job.result()) is not None:
            return (
                outcome if outcome.kind in ENDS or outcome.logged else timed_out(options)._replace(stack=outcome.stack)
            )
        if child.is_shared and child.given > 1 and child.last > 0 and child.last != number:
            return None  # another job has blocked the loop
        return timed_out(options)._replace(alone=child.kind == ASYNC, stack=child.stack)

    def _for_one(self, kind: bytes) -> Link:
        return self._idle[kind].pop() if self._idle[kind] else self._fork(kind)

    async def _for_blocking(self, timeout_s: float | None) -> Link:
        """The first that is free: a new one may import for long. One that has died at its start is the job's too."""
        if self._idle[BLOCKING] or self.broken.done():
            return self._for_one(BLOCKING)
        wait: asyncio.Future[Link] = self._loop.create_future()
        self._waits.append(wait)
        if len(self._starting) < len(self._waits):
            self._starting.add(child := self._fork(BLOCKING))
            child.ping().add_done_callback(lambda _: self._started(child))
        try:
            async with asyncio.timeout(timeout_s):
                return await asyncio.shield(wait)
        except asyncio.CancelledError, TimeoutError:
            if wait.done():
                self._release(wait.result())
            else:
                self._waits.remove(wait)
                self._kill(min(self._starting, key=lambda each: each.number))  # its import may hang
            raise

    def _started(self, child: Link) -> None:
        if child in self._starting:
            self._starting.remove(child)
            self._release(child)

    async def _for_async(self) -> Link:
        """One whose loop is not blocked. A spent child goes on taking jobs while the one before it still has some."""
        while True:
            free = [each for each in self._general if not each.moved]
            if fresh := [each for each in free if not each.spent]:
                return fresh[0]
            if len(free) < 2 and len(self._general) <= self.slots:
                self._general.append(self._fork(ASYNC, is_shared=True))
            elif free:
                return free[-1]
            else:
                await asyncio.sleep(SLOW_S)

    def _guard(self, child: Link, pong: asyncio.Future[None], seconds: int) -> None:
        """Warn of a shared child whose loop stays blocked. It counts its own turns, as the worker may stand still."""
        if child.gone.is_set():
            return
        if pong.done() or not child.up_at or len(child.jobs) < 2:
            pong, seconds = child.ping() if len(child.jobs) > 1 else pong, 0
        self._loop.call_later(1, self._guard, child, pong, seconds + 1)
        if seconds == BLOCKED_S - 1:
            self._order(forker.ASK + child.number)
        elif seconds == BLOCKED_S:
            holder = child.name_of(child.last) if child.last in child.claims else "a thread or a callback"
            log.warning("%s has blocked the loop of %d async jobs for %d s", holder, len(child.jobs), seconds)

    def _fork(self, kind: bytes, *, is_shared: bool = False) -> Link:
        ours, theirs = socket.socketpair()
        child = Link(next(self._numbers), ours, theirs, kind, is_shared=is_shared)
        self._all[child.number] = child
        with contextlib.suppress(ConnectionError):  # `_hear` learns of that
            socket.send_fds(self._server, [forker.ORDER.pack(child.number)], [theirs.fileno()])
        pong = child.ping()
        if is_shared:
            self._guard(child, pong, 0)
        return child

    async def _stop(self, child: Link, number: int, patience_s: float, *, is_urgent: bool = False) -> None:
        """What an async task has started ends with its child, once the other jobs there have ended."""
        child.spent = True
        if child.kind == ASYNC and (job := child.jobs.get(number)):
            child.send(Messages.pack(number, None))
            child.stopping[number] = monotonic() + patience_s
            await asyncio.wait([job], timeout=patience_s)
            while not (job.done() or is_urgent) and await self._has_more_time(child, number):
                await asyncio.wait([job], timeout=SLOW_S)
        if number in child.jobs or not child.jobs:
            child.stopped = child.stopped if child.killed else number
            self._kill(child)
            await child.gone.wait()

    async def _has_more_time(self, child: Link, number: int) -> bool:
        """For a cancelled job, the time in which another job holds the loop does not count."""
        return await self._holder(child) not in {number, None} or child.stopping[number] > monotonic()

    def _kill(self, child: Link) -> None:
        self._retire(child)
        if not child.killed and not child.gone.is_set():
            child.killed = True
            self._order(child.number)

    def _order(self, order: int) -> None:
        with contextlib.suppress(ConnectionError):  # `_hear` learns of that
            self._server.sendall(forker.ORDER.pack(order))

    def _retire(self, child: Link) -> None:
        child.spent = True
        self._starting.discard(child)
        if child in self._general:
            self._general.remove(child)
        elif child in self._idle[child.kind]:
            self._idle[child.kind].remove(child)

    def _replace(self, child: Link) -> None:
        self._retire(child)
        self._release(child)

    def _release(self, child: Link) -> None:
        if child.spent and not child.jobs:
            self._dismiss(child)
        elif child.kind == BLOCKING and not child.spent and self._waits:
            self._waits.popleft().set_result(child)
        elif not child.is_shared and not child.spent:
            self._idle[child.kind].append(child)

    def _dismiss(self, child: Link) -> None:
        self._retire(child)
        child.dismiss()
        self._loop.call_later(EXIT_S, self._kill, child)

    def _hear(self) -> None:
        if (report := forker.Report.read(self._server)) is None:
            self._loop.remove_reader(self._server)
            self.broken.set_result(None)
            for child in [*self._all.values()]:
                if child.pid:
                    forker.kill_group(child.pid)
                child.theirs.close()
                self._ended(child, "has ended with the worker's fork server", None)
            return
        has_ended, number, value, last, dump = report
        self._all[number].theirs.close()
        self._all[number].stack = stacks.of_dump(dump)
        if not has_ended:
            self._all[number].pid, self._all[number].last = value, last
            self._all[number].noted.set()
        elif value >= 0:
            self._ended(self._all[number], f"has exited with code {value}", last)
        else:
            name = next((each.name for each in signal.Signals if each == -value), f"signal {-value}")
            hint = ", perhaps for lack of memory" * (-value == signal.SIGKILL)
            self._ended(self._all[number], f"was killed by {name}{hint}", last)

    def _ended(self, child: Link, how: str, last: int | None) -> None:
        self._retire(self._all.pop(child.number))
        if len(self._waits) > len(self._starting):
            self._waits.popleft().set_result(child)
        child.last = last or 0
        if last is None and child.kind == BLOCKING:  # the note is lost, so its job may have begun
            child.begun.update(child.jobs)
        how = child.why_killed() if child.killed else how
        if child.is_shared and len(child.jobs) > 1:
            self._loop.call_soon(log.warning, "the process of %d async jobs %s; they start again", len(child.jobs), how)
        child.ended(how)

    async def close(self) -> None:
        """Have all children exit."""
        children = [*self._all.values()]
        for child in children:
            self._dismiss(child)
        for child in children:
            await child.gone.wait()
        self._loop.remove_reader(self._server)
