"""
The asyncio part of a worker. It holds the lease, claims jobs, hands them to an `Executor`, and stores their ends.

Claims and ends have a loop each, and each commit takes all that has gathered meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections import deque
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING, Final, Protocol

from kvorum_client.database import (
    ConflictError,
    KeptLease,
    KvorumError,
    LeaseNotFoundError,
    TooLargeError,
    TransactionTooOldError,
)
from kvorum_client.recipes import jobs
from kvorum_client.recipes.queue import must_be_name
from kvorum_client.recipes.stop import PAUSE_S, outlasted
from kvorum_client.tasks import steps
from kvorum_client.tasks.chores import Chores
from kvorum_client.tasks.line import Line
from kvorum_client.tasks.records import Claim, Options, Outcome, Record
from kvorum_client.tasks.running import RESULT_BYTES_MAX, arun_job, failure
from kvorum_client.tasks.store import PAGE, Store
from kvorum_client.toolkit import LEASE_TTL, holder_name, monotonic, ttl_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from kvorum_client import Transaction
    from kvorum_client.database import AsyncDatabase
    from kvorum_client.tasks.app import Tasks

AHEAD_MAX: Final = 64
"""Jobs that a worker claims beyond its slots, while they are quick."""
QUICK_S: Final = 0.02
AHEAD_S: Final = 0.5
"""A job that was claimed ahead goes back unless it begins within this time."""
MARGIN: Final = 0.1
"""The share of the lease's time that a job with a limit has for stopping, before its slot may be another's."""
LEAVE_S: Final = 5.0
QUEUES_MAX: Final = 50

log: Final = logging.getLogger("kvorum")


class Executor(Protocol):
    """Runs the jobs of an engine."""

    slots: int
    """The engine has at most so many calls of `run` under way."""

    async def run(self, claim: Claim) -> Outcome:
        """Have `run_job` or `arun_job` called. If this is cancelled, it ends only once the task has really stopped."""
        ...


class LoopExecutor:
    """Runs async tasks on the engine's own loop."""

    def __init__(self, app: Tasks, db: AsyncDatabase, slots: int) -> None:
        self._app, self._db, self.slots = app, db, slots

    async def run(self, claim: Claim) -> Outcome:
        """See `Executor.run`."""
        return await arun_job(self._app, claim, self._db)


@dataclass(eq=False)
class _Held:
    """A job from its claim until its end is stored."""

    claim: Claim
    options: Options
    claimed_at: float
    task: asyncio.Task[Outcome] | None = None
    outcome: Outcome | None = None
    stopped: Outcome | None = None
    """What counts if its run is cancelled."""


class Engine:
    """
    One worker. Make it, and use it, on the loop of ``db``.

    Args:
        app: Has the tasks and the schedules.
        db: The database of the app.
        executor: Runs the jobs.
        queues: Their jobs are taken by priority, then by due time.
        ttl: Seconds after which the jobs of this worker come back if it dies.
        schedules: Whether to run the schedules of these queues.
        async_slots: Async tasks have so many slots beside those of the executor; 0: they share those.
    """

    def __init__(
        self,
        app: Tasks,
        db: AsyncDatabase,
        executor: Executor,
        *,
        queues: Sequence[str] = ("default",),
        ttl: float = 10.0,
        schedules: bool = True,
        async_slots: int = 0,
    ) -> None:
        self.id = jobs.new_id()
        self.queues = [*dict.fromkeys(map(must_be_name, queues))]
        if not 1 <= len(self.queues) <= QUEUES_MAX:
            msg = f"a worker takes 1 to {QUEUES_MAX} queues, not {len(self.queues)}"
            raise ValueError(msg)
        self.ready = asyncio.Event()
        """Set once it counts among the workers."""
        self._app, self._client, self._executor, self._ttl = app, db.client, executor, ttl_of(ttl, LEASE_TTL)
        self._store = Store(db.space, db.codec)
        self._about = {"name": holder_name(), "queues": self.queues, "slots": executor.slots, "started_at": jobs.wall()}
        self._line = Line(db.client, self._store, self.queues, self._claimable)
        ours = [each for each in app.schedules.values() if schedules and each.queue in self.queues]
        self._chores = Chores(db.client, self._store, self.queues, ours)
        self._lease: KeptLease | None = None
        self._claims = 0
        self._claiming = asyncio.Lock()
        self._held: dict[int, _Held] = {}
        self._spare: deque[_Held] = deque()
        self._running: list[_Held] = []
        self._async_slots, self._awaiting = async_slots, set[_Held]()
        self._passed: bool | None = None
        """Whether it passes over async jobs (True) or blocking ones (False), because all their slots stay taken."""
        self._ended: list[_Held] = []
        self._ahead = 0
        self._room, self._has_ends, self._doubt, self._stop, self._idle = (asyncio.Event() for _ in range(5))
        self._grace = asyncio.timeout(None)
        self._deadline = math.inf
        self._draining = False
        self._warned_at: dict[str, float] = {}

    @property
    def connected(self) -> bool:
        """Whether its lease is certain to last at this moment."""
        return self._lease is not None and not self._lease.ended and monotonic() < self._lease.certain_until

    @property
    def running(self) -> int:
        """How many jobs the executor has."""
        return len(self._running)

    def stop(self, grace: float = math.inf) -> None:
        """Claim no more. Jobs that still run after ``grace`` seconds are stopped, and keep their attempt."""
        self._deadline = min(self._deadline, monotonic() + grace)
        self._stop.set()
        if self._draining and self._deadline < math.inf and not self._grace.expired():
            self._grace.reschedule(self._deadline)

    async def run(self) -> None:
        """Work until `stop`, through any outage. Raises what no waiting mends, such as missing rights."""
        listen = partial(self._chores.listen, self.id, self._doubt.set)
        loops = (self._claim, self._chores.step, self._end, self._check, self._guard, listen)
        tasks = [asyncio.create_task(self._repeat(step)) for step in loops]
        tasks.append(asyncio.create_task(self._drain(tasks[:2])))
        try:
            pending = {*tasks}
            while tasks[-1] in pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    if not task.cancelled():
                        task.result()
        finally:
            self._stop.set()
            for task in tasks:
                task.cancel()
            self._line.close()
            await asyncio.gather(*tasks, return_exceptions=True)
            await self._leave()

    async def _drain(self, sources: list[asyncio.Task[None]]) -> None:
        await self._stop.wait()
        for task in sources:
            task.cancel()
        if self._claiming.locked():
            self._doubt.set()
        self._return_spare(math.inf)
        with contextlib.suppress(TimeoutError):
            async with self._grace:
                self._draining = True
                try:
                    self.stop()
                    while self._held:
                        self._idle.clear()
                        await self._idle.wait()
                finally:
                    self._draining = False

    async def _leave(self) -> None:
        """If the cluster does not answer soon, the end of the lease brings the jobs back."""
        self._return_spare(math.inf)
        for held in [*self._running]:
            self._abort(held, steps.RETURNED)
        await asyncio.gather(*(held.task for held in self._running if held.task), return_exceptions=True)
        if (lease := self._lease) is not None:
            try:
                async with asyncio.timeout(LEAVE_S):
                    while self._ended:
                        await self._end()
                    await self._client.run(
                        partial(steps.dismiss, self._store, worker=self.id, queues=self.queues, died=False)
                    )
                    await lease.give_up()
            except (KvorumError, TimeoutError) as problem:
                log.warning("the worker leaves without the cluster, and its jobs come back later: %r", problem)
            finally:
                lease.stop()

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        pause_s = 0.0
        while True:
            try:
                await step()
                pause_s = 0
            except KvorumError as problem:
                if not (outlasted(problem) or isinstance(problem, LeaseNotFoundError)):
                    raise
                self._warn("the worker waits for the cluster: %s", problem)
                await asyncio.sleep(pause_s := min(pause_s + PAUSE_S, 1))

    def _warn(self, text: str, *arguments: object) -> None:
        if monotonic() > self._warned_at.get(text, -math.inf) + 60:
            self._warned_at[text] = monotonic()
            log.warning(text, *arguments)

    def _rules(self, name: str) -> Options | None:
        try:
            task = self._app.find(name)
        except (Exception, SystemExit) as problem:  # noqa: BLE001 - else one job would end every worker
            self._warn("the task %s cannot be loaded: %r", name, problem)
            task = None
        if task is None:
            self._warn("jobs of %s wait for a worker that has this task", name)
        return None if task is None else task.options

    def _claimable(self, name: str) -> Options | None:
        options = self._rules(name)
        return None if options is None or self._is_async({"task": name}) == self._passed else options

    # --- the lease, and what the store says of this worker ---

    async def _check(self) -> None:
        """Agree with the store, after a cancellation, a claim without a reply, a lost lease or a restored backup."""
        if self.ready.is_set():
            await self._doubt.wait()
        async with self._claiming:
            self._doubt.clear()
            try:
                if self._lease is None or self._lease.ended:
                    self._lease = await KeptLease.grant(self._client, self._ttl)
                lost = await self._client.run(partial(self._compare, self._lease.id))
            except BaseException as problem:
                if isinstance(problem, LeaseNotFoundError) and self._lease is not None:
                    self._lease.stop()
                self._doubt.set()
                raise
        for held in lost:
            self._abort(held, Outcome("committed"))
        self.ready.set()
        self._room.set()

    async def _compare(self, lease: int, tr: Transaction) -> list[_Held]:
        """Put back the jobs that it has only in the store; returns those that it has only here."""
        store, here = self._store, dict(self._held)
        await store.check_format(tr, mark=True)
        records, slots = await steps.held_by(store, tr, self.id, self.queues)
        strays = [record for record in records if record["claim"] not in here]
        store.move(tr, [(record, steps.ended(store, tr, record, steps.RETURNED)) for record in strays[:PAGE]])
        if len(strays) > PAGE:
            self._doubt.set()
        for key in slots:
            if store.parts(key)[3] not in here:
                tr.delete(key)
        tr.add_read_conflict_key(store.key("worker", self.id))
        steps.sign(store, tr, self.id, lease, self._about)
        lost = []
        for number in sorted(here.keys() - {record["claim"] for record in records}):
            now = await store.record(tr, here[number].claim.record["id"]) or {}
            if (now.get("state"), now.get("worker"), now.get("claim")) != ("done", self.id, number):  # by its own tr
                lost.append(here[number])
        return lost

    async def _guard(self) -> None:
        """Stop jobs with a limit before the lease can end, and others get their slots."""
        left_s = self._safe_s()
        if left_s <= 0:
            for held in [*self._running]:
                if held.options.limit:
                    self._abort(held, steps.RETURNED)
            if self._lease is not None and self._lease.ended:
                self._doubt.set()
        await asyncio.sleep(left_s if left_s > 0 else self._ttl * MARGIN / 2)

    def _safe_s(self) -> float:
        if self._lease is None or self._lease.ended:
            return 0
        return self._lease.certain_until - self._ttl * MARGIN - monotonic()

    # --- claims ---

    def _free_by_kind(self) -> dict[bool, int]:
        free = {False: self._executor.slots - len(self._running) + len(self._awaiting)}
        return free | ({True: self._async_slots - len(self._awaiting)} if self._async_slots else {})

    def _free(self) -> int:
        """How many more jobs can begin, of whichever kind they are that it claims."""
        return min(free for kind, free in self._free_by_kind().items() if kind != self._passed)

    def _pass_over(self) -> None:
        """Not at once, and only in a program with both kinds: it costs a write for each job that is in the way."""
        full = [kind for kind, free in self._free_by_kind().items() if free <= 0]
        has_others = any(self._is_async({"task": name}) not in full for name in [*self._app.tasks])
        if full and has_others and self._passed is None and not self._spare:
            self._passed = full[0]
            self._room.set()

    def _wanted(self) -> int:
        """How many jobs to claim now. While it has many ahead, it waits until a commit is worth while."""
        if not self.ready.is_set() or self._doubt.is_set() or len(self._ended) > PAGE or self._stop.is_set():
            return 0
        if len(self._spare) > self._ahead // 2:
            return 0
        return min(self._free() + self._ahead - len(self._spare), PAGE)

    async def _claim(self) -> None:
        try:
            while self._wanted() <= 0:
                self._room.clear()
                timer = asyncio.get_running_loop().call_later(AHEAD_S, self._pass_over)
                try:
                    await self._room.wait()
                finally:
                    timer.cancel()
            if self._line.dry:
                await self._line.wait()
            async with self._claiming:
                if (count := self._wanted()) > 0:
                    passed = self._passed
                    await self._commit_claim(count)
                    self._line.dry &= passed == self._passed
        except ConflictError:
            self._line.raced(won=False)
        except KvorumError:
            self._line.close()
            self._doubt.set()
            raise

    def _is_async(self, record: Record) -> bool:
        task = self._app.find(record["task"]) if self._async_slots else None
        return task is not None and task.is_async

    async def _choose(self, tr: Transaction, count: int) -> tuple[list[Record], int]:
        """The jobs to claim, and how many can begin at once. Async ones in a row may double those that run."""
        room = self._async_slots - len(self._awaiting) if self._free() > 0 and not self._spare else 0
        chosen = await self._line.choose(tr, max(count, min(room, len(self._awaiting), PAGE)))
        in_a_row = len([*takewhile(self._is_async, chosen[:room])])
        count = max(count, in_a_row)
        self._line.dry &= len(chosen) <= count
        return chosen[:count], max(self._free() - len(self._spare), in_a_row)

    async def _commit_claim(self, count: int) -> None:
        store, tr = self._store, self._client.transaction()
        chosen, free = await self._choose(tr, count)
        moves: list[tuple[Record, Record]] = []
        taken: list[tuple[Record, bytes, Options]] = []
        for record in chosen:
            options, ahead = self._rules(record["task"]), len(moves) >= free
            if options is None or (ahead and (options.limit or record.get("suspect") or record["arguments"] is True)):
                self._line.dry, self._ahead = False, 0
                break
            self._claims += 1
            running = steps.claimed(record, options, self.id, self._claims, ahead=ahead)
            moves.append((record, running))
            taken.append((running, await store.attached(tr, record, "arguments") or b"", options))
            if options.limit:
                tr.set(steps.slot_key(store, running), b"true")
        if moves:
            assert self._lease is not None
            store.move(tr, moves)
            tr.add_read_conflict_key(store.key("worker", self.id))
            tr.set(store.key("claiming", self.id), b"true", lease=self._lease.id)  # so it fails without the lease
        version = await tr.commit()
        self._line.raced(won=True)
        for running, arguments, options in taken:
            held = self._held[running["claim"]] = _Held(Claim(running, arguments, version), options, monotonic())
            self._spare.append(held)
        self._start()
        if self._spare:
            asyncio.get_running_loop().call_later(AHEAD_S, self._return_spare, monotonic())

    def _return_spare(self, claimed_by: float) -> None:
        while self._spare and self._spare[0].claimed_at <= claimed_by:
            self._ahead = 0
            self._finish(self._spare.popleft(), steps.RETURNED)

    # --- runs ---

    def _start(self) -> None:
        while self._spare and self._free() > 0:
            held = self._spare.popleft()
            if self._stop.is_set() or (held.options.limit and self._safe_s() <= 0):
                self._finish(held, steps.RETURNED)
                continue
            held.task = asyncio.create_task(self._executor.run(held.claim))
            self._running.append(held)
            if self._is_async(held.claim.record):
                self._awaiting.add(held)
            timer = None
            if (seconds := held.options.timeout) is not None:
                late = failure(TimeoutError(f"the task ran for longer than its timeout of {seconds:g} s"))
                late = late._replace(final=issubclass(TimeoutError, held.options.final))
                timer = asyncio.get_running_loop().call_later(seconds, self._abort, held, late)
            held.task.add_done_callback(partial(self._ran, held, monotonic(), timer))

    def _abort(self, held: _Held, outcome: Outcome) -> None:
        if held in self._spare:
            self._spare.remove(held)
            self._finish(held, outcome)
        elif held.task is not None and held.stopped is None:
            held.stopped = outcome
            held.task.cancel()

    def _ran(self, held: _Held, began: float, timer: asyncio.TimerHandle | None, task: asyncio.Task[Outcome]) -> None:
        if timer is not None:
            timer.cancel()
        if task.cancelled():
            outcome = held.stopped or failure(asyncio.CancelledError())
        else:
            outcome = task.result() if (problem := task.exception()) is None else failure(problem)
        if outcome.kind == "failed" and held.stopped is not None:
            outcome = held.stopped
        self._ahead = min(self._ahead + 1, AHEAD_MAX) if monotonic() < began + QUICK_S else self._ahead // 2
        if (held in self._awaiting) == self._passed:
            self._passed = None
            self._line.close()
        self._running.remove(held)
        self._awaiting.discard(held)
        self._finish(held, outcome)
        self._start()

    def _finish(self, held: _Held, outcome: Outcome) -> None:
        held.outcome, record = outcome, held.claim.record
        if outcome.kind == "failed":
            pause_s = steps.pause_s(record, outcome)
            then = "it is now a dead letter" if pause_s is None else f"it is tried again in {pause_s:.1f} s"
            text = "attempt %d of job %s of %s failed; %s\n%s"
            log.warning(text, record["attempts"], record["id"], record["task"], then, outcome.error)
        self._ended.append(held)
        self._has_ends.set()
        self._room.set()

    # --- ends ---

    async def _end(self) -> None:
        while not self._ended:
            self._has_ends.clear()
            await self._has_ends.wait()
        batch, size = list[_Held](), 0
        for held in self._ended[:PAGE]:
            if size < RESULT_BYTES_MAX and held.outcome is not None:
                batch.append(held)
                size += len(held.outcome.result)
        first = batch[0]
        # A cluster that was restored since the claim has other versions.
        is_recent = monotonic() < first.claimed_at + 1 and all(h.claim.version == first.claim.version for h in batch)
        try:
            await self._commit_ends(batch, first.claim.version if is_recent else None)
        except TooLargeError as problem:  # the cluster's limits may be lower than that of a result
            largest = max(batch, key=lambda held: len(held.outcome.result) if held.outcome else 0)
            if not (largest.outcome and largest.outcome.result):
                raise
            largest.outcome = failure(problem, final=True)
            return
        del self._ended[: len(batch)]
        for held in batch:
            del self._held[held.claim.record["claim"]]
        self._room.set()
        self._idle.set()

    async def _commit_ends(self, batch: list[_Held], version: int | None) -> None:
        try:
            tr = self._client.transaction()
            await self._store_ends(batch, version, tr)
            await tr.commit()
        except (ConflictError, TransactionTooOldError):
            await self._client.run(partial(self._store_ends, batch, None))

    async def _store_ends(self, batch: list[_Held], version: int | None, tr: Transaction) -> None:
        await steps.end(self._store, tr, [(held.claim.record, held.outcome) for held in batch if held.outcome], version)
        for held in batch:
            if held.options.limit:
                tr.delete(steps.slot_key(self._store, held.claim.record))
