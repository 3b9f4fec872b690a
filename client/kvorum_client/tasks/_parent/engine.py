"""
The asyncio part of a worker. It holds the lease, claims jobs, hands them to an `Executor`, and stores their ends.

Claims and ends have a loop each, and each commit takes all that has gathered meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from kvorum_client._base.outage import PAUSE_S_MAX, Outage
from kvorum_client._jobs import job_clock
from kvorum_client._jobs.rules import must_be_name
from kvorum_client.database import (
    ConflictError,
    KeptLease,
    KvorumError,
    LeaseNotFoundError,
    TooLargeError,
    TransactionTooOldError,
)
from kvorum_client.tasks._attempt.running import arun_job, failure
from kvorum_client.tasks._attempt.stopwatch import Stopwatch, options_for, report, timed_out
from kvorum_client.tasks._logging.drops import log_drops
from kvorum_client.tasks._logging.failures import log_failure
from kvorum_client.tasks._parent.chores import Chores
from kvorum_client.tasks._parent.crew import Crew, Place
from kvorum_client.tasks._parent.line import Line
from kvorum_client.tasks._parent.slots import AHEAD_S, Held, Rules, Slots
from kvorum_client.tasks._stored import joins, schema, steps
from kvorum_client.tasks._stored.records import Claim, Outcome
from kvorum_client.tasks._stored.store import BATCH_BYTES, PAGE, Store
from kvorum_client.toolkit import LEASE_TTL, holder_name, monotonic, ttl_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from kvorum_client import Transaction
    from kvorum_client.database import AsyncDatabase
    from kvorum_client.tasks._api.app import Tasks
    from kvorum_client.tasks._attempt.stopwatch import Mark
    from kvorum_client.tasks._stored.records import Leftovers, Record
    from kvorum_client.tasks._stored.schedules import Schedule

QUICK_S: Final = 0.02
"""A worker claims ahead while its jobs take less."""
GATHER_S: Final = 0.02
"""While jobs are claimed ahead, their ends wait so long to share a commit. A commit costs more than a quick job."""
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
        """
        Have `run_job` or `arun_job` called, within the task's timeout.

        If this is cancelled, it ends only once the task has really stopped, or returns the task's `Leftovers`.
        It then returns an outcome with an error if the task had begun.
        """
        ...


class LoopExecutor:
    """Runs async tasks on the engine's own loop."""

    def __init__(self, app: Tasks, db: AsyncDatabase, slots: int) -> None:
        self._app, self._db, self.slots = app, db, slots

    async def run(self, claim: Claim) -> Outcome:
        """See `Executor.run`."""
        try:
            return await self._run(claim)
        except asyncio.CancelledError as stop:
            return failure(stop)

    async def _run(self, claim: Claim) -> Outcome:
        task = self._app.find(claim.record["task"])
        options = None if task is None else options_for(task.options, claim.record)
        if options is None or options.timeout is None:
            return await arun_job(self._app, claim, self._db)
        stopwatch, timeout = Stopwatch(options.timeout), asyncio.timeout(None)

        def hear(mark: Mark) -> None:
            stopwatch.mark(mark)
            with contextlib.suppress(RuntimeError):  # the time is up, or the attempt is over
                timeout.reschedule(stopwatch.deadline)

        report.set(hear)
        with contextlib.suppress(TimeoutError):
            async with timeout:
                outcome = await arun_job(self._app, claim, self._db)
            if outcome.kind != "failed" or not timeout.expired():
                return outcome
        return timed_out(options)


def _code_of(app: Tasks, schedules: list[Schedule] | None) -> object:
    """The parts of a program that decide which jobs and chores its workers take."""
    tasks = sorted((name, task.is_async, task.options.limit) for name, task in app.tasks.items())
    hooks = sorted(app.hooks.failures)
    return tasks, hooks, schedules and sorted((each.name, each.when) for each in schedules)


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
        self.id = job_clock.new_id()
        self.queues = [*dict.fromkeys(map(must_be_name, queues))]
        if not 1 <= len(self.queues) <= QUEUES_MAX:
            msg = f"a worker takes 1 to {QUEUES_MAX} queues, not {len(self.queues)}"
            raise ValueError(msg)
        self.ready = asyncio.Event()
        """Set once it counts among the workers."""
        self._app, self._client, self._executor, self._ttl = app, db.client, executor, ttl_of(ttl, LEASE_TTL)
        self._store = Store(db.space, db.codec, app.hooks.stamp)
        self._about = {
            "name": holder_name(),
            "queues": self.queues,
            "slots": executor.slots,
            "started_at": job_clock.wall(),
        }
        self._about["async_slots"] = async_slots
        self._blocking = Slots(executor.slots, executor.slots)
        self._async = Slots(async_slots, executor.slots) if async_slots else self._blocking
        kinds = [self._async if task.is_async else self._blocking for task in app.tasks.values()]
        self._kinds = dict.fromkeys(kinds or [self._blocking])
        """The slots for which the program may have tasks."""
        self._line = Line(db.client, self._store, self.queues, self._rules, self._kinds)
        ours = [each for each in app.schedules.values() if each.queue in self.queues] if schedules else None
        abilities = sorted(self.queues), bool(async_slots), _code_of(app, ours)
        self._crew = Crew(db.client, self._store.space, abilities, self.id)
        self._places = {self._async: self._crew.idle["async"], self._blocking: self._crew.idle["blocking"]}
        self._chores = Chores(db.client, self._store, self._crew, self.queues, ours)
        self._lease: KeptLease | None = None
        self._claims = 0
        self._signed_at = -math.inf
        self._claiming = asyncio.Lock()
        self._held: dict[int, Held] = {}
        self._ended: list[Held] = []
        self._lingering: dict[Held, Leftovers] = {}
        """Attempts that are over, but still count against their limit."""
        self._room, self._has_ends, self._stop, self._idle = (asyncio.Event() for _ in range(4))
        self._doubt = asyncio.Event()
        """The store may have a claim or miss a lease that this worker does not know of. Claims wait meanwhile."""
        self._unchecked = asyncio.Event()
        """The store may disagree on which jobs this worker has."""
        self._watching: asyncio.Timeout | None = None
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

    @property
    def _running(self) -> list[Held]:
        return [held for held in self._held.values() if held in held.slots.running]

    def stop(self, grace: float = math.inf) -> None:
        """Claim no more. Jobs that still run after ``grace`` seconds are interrupted."""
        self._deadline = min(self._deadline, monotonic() + grace)
        self._stop.set()
        self._crew.changed.set()
        if self._draining and self._deadline < math.inf and not self._grace.expired():
            self._grace.reschedule(self._deadline)

    async def run(self) -> None:
        """Work until `stop`, through any outage. Raises what no waiting mends, such as missing rights."""
        listen = partial(self._chores.listen, self.id, self._doubt.set, self._unchecked.set, self._room.set)
        loops = (self._claim, self._chores.step, self._end, self._sign, self._check, self._guard, listen, self._tell)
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
        for held in self._running:
            self._abort(held, steps.SHUT_DOWN)
        await asyncio.gather(*(held.task for held in self._running if held.task), return_exceptions=True)
        for leftovers in self._lingering.values():
            leftovers.kill()
        await asyncio.gather(*(leftovers.ended for leftovers in self._lingering.values()))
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
        outage = Outage(self._client, "the worker waits for the cluster: %s")
        while True:
            try:
                await step()
            except TooLargeError as problem:  # the cluster's limits are lower than usual
                if not self.ready.is_set():
                    raise
                await self._shrink_batches(problem)
            except KvorumError as problem:
                if not (outage.waits_out(problem) or isinstance(problem, LeaseNotFoundError)):
                    raise
                await asyncio.sleep(outage.pause_s(problem))

    async def _shrink_batches(self, problem: TooLargeError) -> None:
        """For a minute: the limits may be raised, and the jobs may get smaller."""
        store = self._store
        if store.batch_bytes == BATCH_BYTES:
            asyncio.get_running_loop().call_later(60, setattr, store, "batch_bytes", BATCH_BYTES)
        elif not store.batch_bytes:
            self._warn("the worker waits, because a commit is too large even for one job: %s", problem)
            await asyncio.sleep(PAUSE_S_MAX)
        store.batch_bytes //= 2

    def _warn(self, text: str, *arguments: object) -> None:
        if monotonic() > self._warned_at.get(text, -math.inf) + 60:
            self._warned_at[text] = monotonic()
            log.warning(text, *arguments)

    def _rules(self, name: str) -> Rules | None:
        try:
            task = self._app.find(name)
        except (Exception, SystemExit) as problem:  # noqa: BLE001 - else one job would end every worker
            self._warn("the task %s cannot be loaded: %r", name, problem)
            task = None
        if task is None:
            self._warn("jobs of %s wait for a worker that has this task", name)
            return None
        self._kinds[slots := self._async if task.is_async else self._blocking] = None
        if name not in self._app.tasks:  # a framework that finds its tasks by name may have either kind
            self._kinds |= {self._blocking: None, self._async: None}
        return Rules(task.options, slots, task.options.attempts == 1 and not task.takes_tr)

    # --- the lease, and what the store says of this worker ---

    async def _sign(self) -> None:
        """Count as alive: at the start, and after a claim without a reply, a lost lease or a restored backup."""

        async def sign(lease: int, tr: Transaction) -> None:
            await self._store.check_format(tr, mark=True)
            tr.add_read_conflict_key(schema.WORKER.key(self._store.space, self.id))
            steps.sign(self._store, tr, self.id, lease, self._about)
            tr.set(self._crew.chores.own, b"true", lease=lease)
            for queue in self.queues:
                self._store.name_hooks(tr, queue, [*self._app.hooks.failures])

        if self.ready.is_set():
            await self._doubt.wait()
        async with self._claiming:
            self._doubt.clear()
            try:
                if self._lease is None or self._lease.ended:
                    self._lease = await KeptLease.grant(self._client, self._ttl)
                await self._client.run(partial(sign, self._lease.id))
            except BaseException as problem:
                if isinstance(problem, LeaseNotFoundError) and self._lease is not None:
                    self._lease.stop()
                self._doubt.set()
                raise
        self._signed_at = monotonic()
        if self._claims:
            self._unchecked.set()
        self.ready.set()
        self._wake()

    async def _tell(self) -> None:
        """Keep its places in the crew."""
        await self.ready.wait()
        await self._crew.tell(self._wanted_places, lambda: self._lease.id if self._lease else 0)

    def _wanted_places(self) -> tuple[set[Place], set[Place]]:
        if self._stop.is_set():
            return set(), set()
        kinds, backlog = self._kinds if self._crew.is_large else (), self._line.backlog
        idle = {self._places[slots] for slots in kinds if slots.free > 0 and slots not in backlog}
        return {self._crew.chores, *idle}, {self._places[slots] for slots in backlog}

    async def _check(self) -> None:
        """Stop the jobs that it has only here, and put back those that it has only in the store. Claims go on."""
        await self._unchecked.wait()
        async with self._claiming:
            self._unchecked.clear()
            here, last = dict(self._held), self._claims
        records = [held.claim.record for held in here.values() if held.outcome is None]

        def is_stray(claim: int) -> bool:
            return claim <= last and claim not in here

        try:
            for number in sorted(await self._client.run(partial(steps.lost, self._store, records=records))):
                self._abort(here[number], Outcome("committed"))
            while await self._client.run(lambda tr: steps.put_back(self._store, tr, self.id, self.queues, is_stray)):
                pass
        except BaseException:
            self._unchecked.set()
            raise

    async def _guard(self) -> None:
        """Stop jobs with a limit before the lease can end, and others get their slots."""
        left_s = self._safe_s()
        if left_s <= 0:
            for held in self._running:
                if held.options.limit:
                    self._abort(held, steps.CUT_OFF)
            for leftovers in self._lingering.values():
                leftovers.kill()
            if self._lease is not None and self._lease.ended:
                self._doubt.set()
        await asyncio.sleep(left_s if left_s > 0 else self._ttl * MARGIN / 2)

    def _safe_s(self) -> float:
        if self._lease is None or self._lease.ended:
            return 0
        return self._lease.certain_until - self._ttl * MARGIN - monotonic()

    # --- claims ---

    def _has_room(self) -> bool:
        if not self.ready.is_set() or self._doubt.is_set() or len(self._ended) > PAGE or self._stop.is_set():
            return False
        return any(slots.wanted for slots in self._kinds)

    def _wake(self) -> None:
        """There may be room for more jobs."""
        self._room.set()
        if self._crew.is_large:  # only then do its places depend on its slots
            self._crew.changed.set()
        if self._watching is not None and self._line.has_work:
            if not self._watching.expired():
                self._watching.reschedule(0)
            self._watching = None

    async def _wait_for_work(self) -> None:
        while True:
            self._room.clear()
            rest_s = self._line.rest_s(self._places) if self._crew.is_large else None
            if not self._has_room():
                await self._room.wait()
            elif rest_s is None:
                break
            elif rest_s <= 0:
                return
            else:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(rest_s + 0.001):
                        await self._room.wait()
        if not self._line.has_work:  # one kind has room and no job in sight
            try:
                async with asyncio.timeout(AHEAD_S if self._line.is_moving else None) as self._watching:
                    await (asyncio.Future() if self._line.is_moving else self._line.wait())
            except TimeoutError:
                pass
            finally:
                self._watching = None

    async def _claim(self) -> None:
        try:
            await self._wait_for_work()
            async with self._claiming:
                if self._has_room():
                    await self._commit_claim()
            await asyncio.sleep(0)  # the jobs leave for their children before the next request
        except ConflictError:
            self._line.raced(won=False)
        except KvorumError:
            self._line.close()
            self._doubt.set()
            raise
        self._crew.changed.set()

    async def _write_claims(self, tr: Transaction, chosen: list[tuple[Record, Rules]]) -> list[Claim]:
        """The claims lack their version."""
        store = self._store
        free = {slots: slots.free for slots in self._kinds}
        moves, claims = [], []
        for record, (options, slots, is_once) in chosen:
            self._claims += 1
            free[slots] -= 1
            moves.append(
                (record, running := steps.claimed(record, options, self.id, self._claims, ahead=free[slots] < 0))
            )
            arguments = await store.attached(tr, record, "arguments") or b""
            claims.append(Claim(running, arguments, 0, results=await joins.results(store, tr, record), is_once=is_once))
            if options.limit:
                tr.set(steps.slot_key(store, running), b"true")
        if moves:
            assert self._lease is not None
            store.move(tr, moves)
            tr.add_read_conflict_key(schema.WORKER.key(store.space, self.id))
            tr.set(schema.CLAIMING.key(store.space, self.id), b"true", lease=self._lease.id)  # needs the lease
        return claims

    async def _commit_claim(self) -> None:
        store, tr = self._store, self._client.transaction()
        chosen = [each for each in await self._line.choose(tr) if await joins.admits(store, tr, each[0])]
        claims = await self._write_claims(tr, chosen)
        size = tr.size()[1] // max(len(claims), 1)
        version = await tr.commit()
        if tr.committed_version is not None:
            self._line.raced(won=True)
        now = monotonic()
        for (_, (options, slots, _)), claim in zip(chosen, claims, strict=True):
            held = self._held[claim.record["claim"]] = Held(claim._replace(version=version), options, slots, now, size)
            held.slots.spare.append(held)
        for slots in self._kinds:
            self._start(slots)
        log_drops(store.dropped.pop(tr, ()))
        if any(slots.spare for slots in self._kinds):
            asyncio.get_running_loop().call_later(AHEAD_S, self._return_spare, now)

    def _return_spare(self, claimed_by: float) -> None:
        for slots in self._kinds:
            while slots.spare and slots.spare[0].claimed_at <= claimed_by:
                slots.ahead = 0
                self._finish(slots.spare.popleft(), steps.RETURNED)

    # --- runs ---

    def _start(self, slots: Slots) -> None:
        while (held := slots.take()) is not None:
            if self._stop.is_set() or (held.options.limit and self._safe_s() <= 0):
                self._finish(held, steps.RETURNED)
                continue
            slots.enter(held)
            held.task = asyncio.create_task(self._executor.run(held.claim))
            held.task.add_done_callback(partial(self._ran, held))

    def _abort(self, held: Held, outcome: Outcome) -> None:
        if held in held.slots.spare:
            held.slots.spare.remove(held)
            self._finish(held, outcome)
        elif held.task is not None and held.stopped is None:
            held.stopped = outcome
            held.task.cancel()

    def _ran(self, held: Held, task: asyncio.Task[Outcome]) -> None:
        if task.cancelled():
            outcome = steps.RETURNED if held.stopped else failure(asyncio.CancelledError())
        else:
            outcome = task.result() if (problem := task.exception()) is None else failure(problem)
        held.slots.leave(held, QUICK_S, outcome.run_us / 1e6 if outcome.kind == "done" else None)
        if outcome.leftovers is not None:
            self._linger(held, outcome.leftovers)
        if outcome.kind in {"failed", "returned"} and held.stopped is not None:
            outcome = held.stopped if outcome.error else held.stopped._replace(error="")  # it had not begun
        try:
            self._finish(held, outcome)
        finally:
            self._start(held.slots)

    def _linger(self, held: Held, leftovers: Leftovers) -> None:
        """The attempt's end is stored at once. A second end, which changes no job, gives the limit's slot back."""
        rest = Held(held.claim, held.options, held.slots, held.claimed_at, outcome=Outcome("committed"))
        self._lingering[rest], self._held[held.claim.record["claim"]] = leftovers, rest

        def release(_: object) -> None:
            del self._lingering[rest]
            self._ended.append(rest)
            self._has_ends.set()

        leftovers.ended.add_done_callback(release)
        if self._safe_s() <= 0:
            leftovers.kill()

    def _finish(self, held: Held, outcome: Outcome) -> None:
        if outcome.kind == "returned" and outcome.error and held.claim.is_once:
            outcome = Outcome("failed", error=f"the job was interrupted, and has only one attempt: {outcome.error}")
        held.outcome = outcome
        self._ended.append(held)
        self._has_ends.set()
        self._wake()
        log_failure(held.claim.record, outcome)  # last, so that no exception leaves the job running

    # --- ends ---

    async def _end(self) -> None:
        while not self._ended:
            self._has_ends.clear()
            await self._has_ends.wait()
        if self._expects_more_ends():
            await asyncio.sleep(GATHER_S)
        batch = self._next_ends()
        while not await self._try_ends(batch):
            batch = batch[: (len(batch) + 1) // 2]
        del self._ended[: len(batch)]
        for held in [*filter(self._is_last, batch)]:
            del self._held[held.claim.record["claim"]]
            if held.options.limit and held.claimed_at < self._signed_at:
                self._unchecked.set()  # a restore may have undone the job's end while only its slot was held
        self._wake()
        self._idle.set()

    def _expects_more_ends(self) -> bool:
        """Whether quick jobs are about to end too. A job with a limit does not wait, since another needs its slot."""
        is_urgent = len(self._ended) >= PAGE // 2 or any(held.options.limit for held in self._ended)
        return not is_urgent and any(slots.spare for slots in self._kinds)

    def _next_ends(self) -> list[Held]:
        batch, size = list[Held](), 0
        for held in self._ended[:PAGE]:
            if size <= self._store.batch_bytes and held.outcome is not None:
                batch.append(held)
                size += held.size + len(held.outcome.result)
        return batch

    async def _try_ends(self, batch: list[Held]) -> bool:
        """False if the batch is too large. A single job then fails, since its result exceeds the cluster's limit."""
        first = batch[0]
        # A cluster that was restored since the claim has other versions.
        is_recent = monotonic() < first.claimed_at + 1 and all(h.claim.version == first.claim.version for h in batch)
        try:
            await self._commit_ends(batch, first.claim.version if is_recent else None)
        except TooLargeError as problem:
            if len(batch) == 1:
                if not (first.outcome and first.outcome.result):
                    raise
                first.outcome = log_failure(first.claim.record, failure(problem, final=True))
            return False
        return True

    def _is_last(self, held: Held) -> bool:
        """False if the second end of `_linger` follows."""
        return self._held[held.claim.record["claim"]] is held

    async def _commit_ends(self, batch: list[Held], version: int | None) -> None:
        try:
            tr = self._client.transaction()
            await self._store_ends(batch, version, tr)
            await tr.commit()
        except ConflictError, TransactionTooOldError:
            await self._client.run(partial(self._store_ends, batch, None))

    async def _store_ends(self, batch: list[Held], version: int | None, tr: Transaction) -> None:
        await steps.end(self._store, tr, [(held.claim.record, held.outcome) for held in batch if held.outcome], version)
        for held in batch:
            if held.options.limit and self._is_last(held):
                tr.delete(steps.slot_key(self._store, held.claim.record))
