"""
The executor of `kvorum worker`: it hands each job to a child process, and ends the child to stop the job.

Only a job that had a child to itself is charged with that child's crash. DESIGN.md says how the others start again.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import math
import signal
import socket
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvorum_client.recipes import jobs
from kvorum_client.tasks._attempt import stacks
from kvorum_client.tasks._attempt.stopwatch import SLOW_S, Stopwatch, options_for, timed_out
from kvorum_client.tasks._processes import forker
from kvorum_client.tasks._processes.child import ASYNC, BLOCKING, PING, Messages, shared_clock
from kvorum_client.tasks._stored import errors
from kvorum_client.tasks._stored.records import Leftovers, Options, Outcome
from kvorum_client.tasks._stored.steps import RETURNED
from kvorum_client.toolkit import monotonic

if TYPE_CHECKING:
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._stored.records import Claim, Stack

CANCEL_S: Final = 2.0
"""How long an async task may take to end after its cancellation."""
EXIT_S: Final = 5.0
"""How long a child without jobs may take for its threads and exit handlers."""
START_S: Final = 600.0
"""How long a task with a timeout may wait for the start of a child."""
BLOCKED_S: Final = 10
"""How long one async job may block the loop that it shares with others, before the worker warns."""
BEGIN_S: Final = 2.0
"""How long an async job waits for a blocked loop, before it moves to another child."""
SUSPECT_S: Final = 10.0
"""How long an async job waits for its turn to run alone, before it shares a child with half of the other suspects."""
ENDS: Final = ("done", "committed")
MOVED: Final = Outcome("returned")
"""A job has not begun in its child, and never will. Only its identity tells it from `RETURNED`."""
STOPPED: Final = Outcome("returned", error="its worker stopped it")

_Answer: TypeAlias = "asyncio.Future[Outcome | None]"
"""None if the child ends before the job does."""

log: Final = logging.getLogger("kvorum")


class _Child:
    """The parent's end of one."""

    def __init__(
        self, number: int, line: socket.socket, theirs: socket.socket, kind: bytes, *, is_shared: bool
    ) -> None:
        self.number, self.kind, self.is_shared, self.pid = number, kind, is_shared, 0
        self._loop, self._line, self._messages = asyncio.get_running_loop(), line, Messages(line)
        self._unsent = bytearray()
        self.jobs: dict[int, _Answer] = {}
        """By the number of their claim."""
        self.claims: dict[int, Claim] = {}
        self.begun: set[int] = set()
        """The async jobs that have begun here."""
        self.moved: set[int] = set()
        """The jobs that were taken back, until the child has declined them. Meanwhile it counts as blocked."""
        self._offers: dict[int, asyncio.TimerHandle] = {}
        self._heard_at = math.inf
        self.stopping: dict[int, float] = {}
        """When the patience with each cancelled job ends."""
        self.noted = asyncio.Event()
        """The fork server has told the note."""
        self.failed_start: Outcome | None = None
        self.stopwatches: dict[int, Stopwatch] = {}
        self.leftovers: dict[int, asyncio.Future[None]] = {}
        self._pong: asyncio.Future[None] | None = None
        self.up_at = 0.0
        """When it answered its first ping, and so was past its start."""
        self.how, self.last = "", 0
        """How it has ended, and its note."""
        self.suspects: set[asyncio.Timeout] | None = set()
        """After its end: the waits of its jobs for children of their own. None once the culprit is known."""
        self.heirs: deque[_Child | None] = deque([None, None])
        """The two children that its other jobs share then."""
        self.given = 0
        """How many jobs it has got."""
        self.spent = False
        """It is to be replaced."""
        self.killed = False
        self.stopped = 0
        """The claim whose job it was killed to stop."""
        self.stack: Stack = ()
        """Where its task stood at its end."""
        self.theirs = theirs
        """The other end, until the fork server has it: on macOS, one that is closed on its way may arrive dead."""
        self.gone = asyncio.Event()
        line.setblocking(False)
        self._loop.add_reader(line, self._read)
        self.send(kind)

    def send(self, message: bytes) -> None:
        """Never waits: the child may be stopped, or busy."""
        waits = bool(self._unsent)
        self._unsent += message
        if not waits and not self._write():
            self._loop.add_writer(self._line, lambda: self._write() and self._loop.remove_writer(self._line))

    def offer(self, number: int) -> None:
        """Send one of `claims`. Beside other jobs, it must begin within `BEGIN_S`."""
        begin_by = shared_clock() + BEGIN_S if len(self.jobs) > 1 else math.inf
        self.send(Messages.pack(number, (self.claims[number], begin_by)))
        if begin_by < math.inf:
            self._offers[number] = self._loop.call_later(BEGIN_S, self._move_if_blocked, number, begin_by)

    def _move_if_blocked(self, number: int, begin_by: float) -> None:
        now, offer = shared_clock(), self._offers[number]
        while self._read():
            pass
        if offer.cancelled():
            return
        if now < max(begin_by, self._heard_at + BEGIN_S):  # the child is starting, or only busy
            self._offers[number] = self._loop.call_later(BEGIN_S / 4, self._move_if_blocked, number, begin_by)
        else:
            del self._offers[number]
            self.moved.add(number)
            self.given -= 1
            self.jobs.pop(number).set_result(MOVED)

    def _hear_of_offer(self, number: int, news: str) -> None:
        """A job that comes too late is "begun" and at once "late", and "declined" once the child has dropped it."""
        if number in self.moved:
            if news == "declined":
                self.moved.remove(number)
            return
        if (offer := self._offers.pop(number, None)) is not None:
            offer.cancel()
        self.begun.add(number) if news == "begun" else self.begun.discard(number)
        if news == "declined":
            self.jobs.pop(number).set_result(RETURNED) if number in self.stopping else self.offer(number)

    def _write(self) -> bool:
        try:
            del self._unsent[: self._line.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:  # the fork server reports its end
            self._unsent.clear()
        return not self._unsent

    def _read(self) -> bool:
        try:
            for number, news in self._messages.read():
                self._heard_at = shared_clock()
                if isinstance(news, Outcome) and number == PING:
                    self.failed_start = news
                elif isinstance(news, Outcome):
                    self.jobs.pop(number).set_result(news)
                elif news in {"begun", "late", "declined"}:
                    self._hear_of_offer(number, news)
                else:
                    self._hear(number, news)
        except BlockingIOError:
            return False
        except EOFError:
            self._loop.remove_reader(self._line)
            return False
        return True

    def _hear(self, number: int, news: Any) -> None:
        if number == PING and self._pong is not None:
            self.up_at = self.up_at or monotonic()
            self._pong.set_result(None)
        elif isinstance(news, float):  # this job has blocked the loop for so long
            for other in self.stopwatches.keys() - {number}:
                self.stopwatches[other].credit(news)
            for other in self.stopping.keys() - {number}:
                self.stopping[other] += news
        elif news == "left":
            self.leftovers[number] = self._loop.create_future()
        elif news == "progress" and number in self.claims:
            self.claims[number].record["progress"] = True  # the engine ends the job from this record
        elif news == "clear":
            self.leftovers.pop(number).set_result(None)
        elif number in self.stopwatches:
            self.stopwatches[number].mark(news)

    def ping(self) -> asyncio.Future[None]:
        """Done once the child's loop has turned, and all that it said before has been heard."""
        if self._pong is None or self._pong.done():
            self._pong = self._loop.create_future()
            self.send(Messages.pack(PING, None))
        return self._pong

    def dismiss(self) -> None:
        """Have it exit."""
        with contextlib.suppress(OSError):
            self._line.shutdown(socket.SHUT_WR)

    def ended(self, how: str) -> None:
        """Tell all who wait for it."""
        while self._read():
            pass
        self._loop.remove_reader(self._line)
        self._loop.remove_writer(self._line)
        self._line.close()
        self.how = how
        self.noted.set()
        for offer in self._offers.values():
            offer.cancel()
        for job in self.jobs.values():
            job.set_result(None)
        for left in self.leftovers.values():
            left.set_result(None)
        self.jobs.clear()
        self.leftovers.clear()
        self.gone.set()

    def is_ended_by(self, number: int) -> bool:
        """Whether this job is sure to have caused its end. Between two jobs, the note names the earlier one."""
        return not self.killed and (self.given == 1 or (not self.is_shared and abs(self.last) == number))

    def crash(self) -> Outcome:
        """That of the job which is charged with its end."""
        error = f"the task's process {self.how}"
        return self.failed_start or Outcome("failed", error=error, alone=self.kind == ASYNC, stack=self.stack)

    def has_begun(self, number: int) -> bool:
        """Whether a job that has ended here, or with this child, had begun."""
        return number in self.begun if self.kind == ASYNC else self.last == number

    def name_of(self, number: int) -> str:
        """A job, for people."""
        return "job {id} of {task}".format_map(self.claims[number].record)

    def why_killed(self) -> str:
        """Its note names the job in which its loop stood."""
        aim = f" to stop {self.name_of(self.stopped)}" if self.stopped in self.claims else ""
        holds = self.last in self.claims and self.last != self.stopped
        return f"was killed{aim}" + (f" while {self.name_of(self.last)} held its loop" if holds else "")

    def acquit(self) -> None:
        """The job that has ended it is known, so the others need no children of their own."""
        waits, self.suspects = self.suspects, None
        for wait in waits or ():
            if not wait.expired():
                wait.reschedule(0)


async def _answers(child: _Child, job: _Answer, seconds: float) -> bool:
    """Whether the loop of an async child turns within this time, or the job ends."""
    either: list[asyncio.Future[Any]] = [job, child.ping()]
    return bool((await asyncio.wait(either, timeout=seconds, return_when=asyncio.FIRST_COMPLETED))[0])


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
        self._all: dict[int, _Child] = {}
        self._idle: dict[bytes, list[_Child]] = {BLOCKING: [], ASYNC: []}
        self._starting: set[_Child] = set()
        self._waits: deque[asyncio.Future[_Child]] = deque()
        """Those of blocking jobs for a child. As many children are starting, or more."""
        self._suspects, self._culprits = asyncio.Semaphore(slots), asyncio.Semaphore(slots)
        """The turns of async jobs to run alone. Long innocent jobs must not hold up a culprit's next attempt."""
        self._queued = 0
        self._general: list[_Child] = []
        """The children that take any async job."""
        self.broken = self._loop.create_future()
        """Done when the fork server has died, and all children with it."""
        self._loop.add_reader(server, self._hear)

    async def run(self, claim: Claim) -> Outcome:
        """See `Executor.run`. An attempt whose child ends through no known fault of its own begins again."""
        record, began = claim.record, monotonic()
        task = self._app.find(record["task"])
        options = options_for(task.options if task else Options(), record)
        kind = ASYNC if task and task.is_async else BLOCKING
        lost: _Child | None = None
        while True:
            if kind == BLOCKING:
                try:
                    async with asyncio.timeout(options.timeout and START_S):
                        child = await self._for_blocking()
                except TimeoutError:
                    return timed_out(options)
                except asyncio.CancelledError:
                    return RETURNED
                began, outcome = monotonic(), await self._run_in(child, claim, options)
            elif not (lost or "alone" in record):
                outcome = await self._run_in(child := await self._for_async(), claim, options)
            else:
                child, outcome = await self._run_suspect(claim, options, lost)
            if outcome is None:
                claim, lost = claim._replace(is_repeated="interrupted" in record), child
            elif outcome is not MOVED:
                break
        if outcome.kind in ENDS:
            began = max(began, child.up_at)
            with contextlib.suppress(Exception):  # a filter of the program's log must not fail the job
                log.info("job %s of %s has ended after %.3f s", record["id"], record["task"], monotonic() - began)
        return outcome

    async def _run_suspect(self, claim: Claim, options: Options, lost: _Child | None) -> tuple[_Child, Outcome | None]:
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

    async def _run_alone(self, claim: Claim, options: Options, lost: _Child | None) -> tuple[_Child, Outcome | None]:
        outcome = await self._run_in(child := self._for_one(ASYNC), claim, options)
        if lost is not None and outcome is not None and outcome.alone:
            lost.acquit()
        self._dismiss_idle()
        return child, outcome

    def _dismiss_idle(self) -> None:
        while len(self._idle[ASYNC]) > self._queued:
            self._dismiss(self._idle[ASYNC][-1])

    async def _wait_for_turn(self, lost: _Child) -> bool:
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

    async def _run_in(self, child: _Child, claim: Claim, options: Options) -> Outcome | None:
        """None if the child has ended, and the job is not known to be the cause."""
        if self.broken.done():
            self._all.pop(child.number, None)
            return RETURNED
        if child.gone.is_set():
            return None if child.up_at else child.crash()
        number = claim.record["claim"]
        child.given += 1
        child.spent |= child.given == self._max_jobs
        job = child.jobs[number] = self._loop.create_future()
        child.claims[number] = claim
        child.offer(number)
        try:
            if options.timeout is not None and await self._is_overdue(child, number, options.timeout):
                outcome = await self._time_out(child, number, job, options)
            elif (outcome := await asyncio.shield(job)) is None and child.is_ended_by(number):
                outcome = child.crash()
            if outcome is None and child.has_begun(number):  # the engine ends the job from this record
                claim.record.update(errors.interrupted(claim.record, f"its process {child.how}", jobs.wall()))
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

    async def _cancel(self, child: _Child, number: int, job: _Answer, options: Options) -> Outcome:
        """Stop a job for the engine. A job with a limit cannot wait for a blocked loop: the lease may be ending."""
        is_urgent = bool(options.limit) and number in child.begun
        await self._stop(child, number, min(self._margin_s, CANCEL_S) if is_urgent else CANCEL_S, is_urgent=is_urgent)
        if (ended := job.result()) is None:
            return STOPPED if child.has_begun(number) else RETURNED
        return ended if ended.kind in ENDS else STOPPED if ended.kind == "failed" else RETURNED

    async def _holder(self, child: _Child) -> int | None:
        """The job whose step the loop of a child is running."""
        if not child.gone.is_set():
            child.noted.clear()
            self._order(forker.ASK + child.number)
            await child.noted.wait()
        return child.last if child.last in child.jobs else None

    async def _has_used_its_time(self, child: _Child, number: int) -> bool | None:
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

    async def _is_overdue(self, child: _Child, number: int, seconds: float) -> bool:
        """Wait until the job has ended, or its time is up."""
        job, stopwatch, sent_at = child.jobs[number], Stopwatch(seconds), monotonic()
        child.stopwatches[number] = stopwatch
        try:
            while not job.done():
                deadline = stopwatch.deadline
                if deadline is not None and deadline > monotonic():
                    await asyncio.wait([job], timeout=deadline - monotonic())
                elif deadline is None:
                    await asyncio.wait([job], timeout=min(seconds, SLOW_S))
                    if not stopwatch.has_started and monotonic() > sent_at + START_S:
                        return True
                    # A task that blocks its loop during a read would keep its stopwatch from going on.
                    is_alone = child.kind == ASYNC and len(child.jobs) == 1 and stopwatch.has_started
                    if is_alone and stopwatch.deadline is None and not await _answers(child, job, seconds + CANCEL_S):
                        return True
                elif not child.is_shared or len(child.jobs) == 1 == child.given:
                    return True
                elif (verdict := await self._has_used_its_time(child, number)) is not None:
                    return verdict
            return False
        finally:
            del child.stopwatches[number]

    async def _time_out(self, child: _Child, number: int, job: _Answer, options: Options) -> Outcome | None:
        await self._stop(child, number, CANCEL_S)
        if (outcome := job.result()) is not None:
            return (
                outcome if outcome.kind in ENDS or outcome.logged else timed_out(options)._replace(stack=outcome.stack)
            )
        if child.is_shared and child.given > 1 and child.last > 0 and child.last != number:
            return None  # another job has blocked the loop
        return timed_out(options)._replace(alone=child.kind == ASYNC, stack=child.stack)

    def _for_one(self, kind: bytes) -> _Child:
        return self._idle[kind].pop() if self._idle[kind] else self._fork(kind)

    async def _for_blocking(self) -> _Child:
        """The first that is free: a new one may import for long. One that has died at its start is the job's too."""
        if self._idle[BLOCKING] or self.broken.done():
            return self._for_one(BLOCKING)
        self._waits.append(wait := self._loop.create_future())
        if len(self._starting) < len(self._waits):
            self._starting.add(child := self._fork(BLOCKING))
            child.ping().add_done_callback(lambda _: self._started(child))
        try:
            return await asyncio.shield(wait)
        except asyncio.CancelledError:
            if wait.done():
                self._release(wait.result())
            else:
                self._waits.remove(wait)
                self._kill(min(self._starting, key=lambda each: each.number))  # its import may hang
            raise

    def _started(self, child: _Child) -> None:
        if child in self._starting:
            self._starting.remove(child)
            self._release(child)

    async def _for_async(self) -> _Child:
        """One whose loop is not blocked. A spent child goes on taking jobs while the one before it still has some."""
        while True:
            free = [each for each in self._general if not each.moved]
            if fresh := [each for each in free if not each.spent]:
                return fresh[0]
            if self.broken.done() or (len(free) < 2 and len(self._general) <= self.slots):
                self._general.append(self._fork(ASYNC, is_shared=True))
            elif free:
                return free[-1]
            else:
                await asyncio.sleep(SLOW_S)

    def _guard(self, child: _Child, pong: asyncio.Future[None], seconds: int) -> None:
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

    def _fork(self, kind: bytes, *, is_shared: bool = False) -> _Child:
        ours, theirs = socket.socketpair()
        child = _Child(next(self._numbers), ours, theirs, kind, is_shared=is_shared)
        self._all[child.number] = child
        with contextlib.suppress(ConnectionError):  # `_hear` learns of that
            socket.send_fds(self._server, [forker.ORDER.pack(child.number)], [theirs.fileno()])
        pong = child.ping()
        if is_shared:
            self._guard(child, pong, 0)
        return child

    async def _stop(self, child: _Child, number: int, patience_s: float, *, is_urgent: bool = False) -> None:
        """What an async task has started ends with its child, once the other jobs there have ended."""
        child.spent = True
        if child.kind == ASYNC and (job := child.jobs.get(number)):
            child.send(Messages.pack(number, None))
            child.stopping[number] = monotonic() + patience_s
            await asyncio.wait([job], timeout=patience_s)
            while not (job.done() or is_urgent):  # the time in which another job holds the loop does not count
                if await self._holder(child) in {number, None} and child.stopping[number] <= monotonic():
                    break
                await asyncio.wait([job], timeout=SLOW_S)
        if number in child.jobs or not child.jobs:
            child.stopped = child.stopped if child.killed else number
            self._kill(child)
            await child.gone.wait()

    def _kill(self, child: _Child) -> None:
        self._retire(child)
        if not child.killed and not child.gone.is_set():
            child.killed = True
            self._order(child.number)

    def _order(self, order: int) -> None:
        with contextlib.suppress(ConnectionError):  # `_hear` learns of that
            self._server.sendall(forker.ORDER.pack(order))

    def _retire(self, child: _Child) -> None:
        child.spent = True
        self._starting.discard(child)
        if child in self._general:
            self._general.remove(child)
        elif child in self._idle[child.kind]:
            self._idle[child.kind].remove(child)

    def _replace(self, child: _Child) -> None:
        self._retire(child)
        self._release(child)

    def _release(self, child: _Child) -> None:
        if child.spent and not child.jobs:
            self._dismiss(child)
        elif child.kind == BLOCKING and not child.spent and self._waits:
            self._waits.popleft().set_result(child)
        elif not child.is_shared and not child.spent:
            self._idle[child.kind].append(child)

    def _dismiss(self, child: _Child) -> None:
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

    def _ended(self, child: _Child, how: str, last: int | None) -> None:
        self._retire(self._all.pop(child.number))
        if len(self._waits) > len(self._starting):
            self._waits.popleft().set_result(child)
        child.last = last or 0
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
