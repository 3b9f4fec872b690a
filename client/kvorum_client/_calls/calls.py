"""One call from beginning to end: choose a node, try, judge the reply by the error table, pause, try again."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from kvorum_client._base import times
from kvorum_client._base.inline import here
from kvorum_client._base.pickling import RefusesAllPicklers
from kvorum_client._base.retry import Deadline, Retry, error_of, rule_of
from kvorum_client._calls.fence import Fence, must_wait
from kvorum_client._calls.informants import Informants
from kvorum_client._calls.loop_end import at_loop_end, close_sockets
from kvorum_client._calls.pages import RANGE_READS, whole_page
from kvorum_client._calls.points import Points
from kvorum_client._calls.refusals import Refusals, retold
from kvorum_client._calls.sessions import Sessions, random_client_id
from kvorum_client._calls.starts import Starts
from kvorum_client._calls.throttle import Throttle
from kvorum_client._connections.connection import REQUEST_BYTES_MAX, ConnectionLostError, look_at
from kvorum_client._connections.dialling import connect_tcp
from kvorum_client._connections.pool import NodePool
from kvorum_client._connections.wire import Method
from kvorum_client._monitor.leader import LeaderTracker, SeveralClustersError, Strategy
from kvorum_client._monitor.waiting import Waiting
from kvorum_client.errors import (
    CertificateRefusedError,
    ConflictError,
    InvalidRequestError,
    KvorumError,
    OutcomeUnknownError,
    OverloadedError,
    ProtocolViolationError,
    ReadTimeoutError,
    UnavailableError,
)
from kvorum_client.results import node_status
from kvorum_idl.clock import steady
from kvorum_idl.methods import METHODS, CallKind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from random import Random

    from kvorum_client._connections.connection import Connection
    from kvorum_client._connections.line import Line
    from kvorum_client._connections.pool import Connector
    from kvorum_client._connections.tokens import Token
    from kvorum_client.observer import Observer
    from kvorum_client.results import NodeStatus

SHORTEST_ATTEMPT_S: Final = times.SUSPECT_S
"""
With less time left no further attempt begins, unless the whole call has little: the node could not say in time what
became of it, and that would hide what the earlier attempts were told.
"""

_DECIDED_BY_APPLY: Final = frozenset(
    {"CONFLICT", "TRANSACTION_TOO_OLD", "FUTURE_VERSION", "LEASE_NOT_FOUND", "NOT_A_COUNTER", "OVERFLOW"}
)
"""Refusals of a write that only the log can give: they stand for the whole request, whatever its attempts said."""

_DOUBTED: Final = frozenset({"NOT_LEADER", "UNAVAILABLE", "TIMEOUT"})
"""Refusals after which a node has to show again that it can serve. A node that has stepped aside sends the last two."""

_AWAITS_DELETION: Final = "relies on the absence of an expired key"
"""In the text of the refusal of such a commit, which has no code of its own."""

_PARKED_PAUSE_S: Final = 0.002
"""A parked commit pauses up to so long for each open write: soon all together ask under 1,000 times a second."""

NOTHING_NEW: Final = frozenset({"getReadVersion", "snapshotGet", "snapshotGetRange", "renewLease"})
"""Methods whose replies show no data, or only those of a version that the client named."""

_WRITES: Final = frozenset(name for name, kind in METHODS.items() if kind is CallKind.WRITE)
THROTTLED: Final = _WRITES - {"grantLease", "revokeLease", "fence"}
"""Locks do not wait behind a program's other writes, and those writes wait for the fence."""

_MAY_BE_THE_CLUSTER: Final = frozenset({UnavailableError, ReadTimeoutError, OutcomeUnknownError})
"""Errors that a missing quorum or leader explains; the others have reasons of their own."""

_NOBODY_ASKS: Final = contextlib.nullcontext()
UNSEEN: Final = object()
"""Stands for a call of which the observer is not told: those that find out about the nodes."""

_KINDS: Final = METHODS | {"watch": CallKind.LOCAL, "cacheWrite": CallKind.WRITE}
"""
A `Caller` asks one node for what has happened; whoever waits for changes takes a `watch.Watch`.

A write to the cache has an unknown outcome as any write has, and brings its own identity.
"""


@dataclass(frozen=True, slots=True)
class Settings:
    """How a client behaves; see `KvorumClient` for what each one means."""

    timeout_s: float
    attempt_timeout_s: float
    connect_timeout_s: float
    status_timeout_s: float
    connections_max: int
    in_flight_max: int
    leader_refresh_s: float
    discovery_interval_s: float
    exactly_once: bool = True
    request_bytes_max: int = REQUEST_BYTES_MAX
    strategy: Strategy = Strategy.LEADER
    witnesses: bool = True
    dial_witnesses: bool = False


@dataclass(frozen=True, slots=True)
class Sent:
    """An attempt that a thread has begun on a line, and that the loop is to finish."""

    pool: NodePool
    line: Line
    sequence: int
    at: float
    budget: float
    unsent: bytes | None = None
    """The request, if it is too large for a line."""
    is_void: bool = False
    """Whether its reply proves nothing, because a witness has failed."""

    def hand_over(self, method: Method, bytes_max: int, latest: float) -> asyncio.Future[Any]:
        """On the loop: take the connection back with this attempt in flight. Gives the future of its reply."""
        connection = self.line.connection
        self.line.end()
        future = connection.call(
            method,
            self.sequence,
            self.unsent,
            bytes_max,
            now=self.at,
            patience_s=self.budget,
            latest=latest,
            movable=True,
        )
        if self.unsent is None and self.line.received and not future.done():
            connection.data_received(bytes(self.line.received))
        return future

    def discard(self, method: Method) -> None:
        """On the loop: nobody needs the reply, but the connection can go on after it."""
        reply = self.hand_over(method, REQUEST_BYTES_MAX, math.inf)
        if not reply.cancel():
            look_at(reply)


class TrackedWrite(dict[str, object]):
    """The fields of a write whose caller must know of the attempts before the last one."""

    may_be_done = False
    """Whether an attempt has ended with an unknown outcome."""


class _Failures:
    """What the failed attempts of one call have shown."""

    latest: KvorumError | None = None
    answer: KvorumError | None = None
    """The latest failure that came from a node."""
    pauses = 0

    def __init__(self, fields: dict[str, object]) -> None:
        self.unknown = type(fields) is TrackedWrite and fields.may_be_done
        self.endpoints: set[str] = set()

    def add(self, problem: KvorumError, retry: Retry, endpoint: str, *, repeatable: bool, closed: bool) -> None:
        """Raises if the write may have been done, and cannot be repeated."""
        self.latest = problem
        self.answer = problem if problem.code is not None else self.answer
        if not problem._outdated:  # noqa: SLF001 - of this package
            self.endpoints.add(endpoint)
        if retry is Retry.UNKNOWN:
            # A peer that does not speak the contract will not learn it within the budget.
            if not repeatable or closed or isinstance(problem, ProtocolViolationError):
                raise _as_unknown(problem) from problem
            self.unknown = True

    def is_for_throttle(self, name: str) -> bool:
        """Whether the throttle takes the write back. Safety: its next try has a new identity."""
        return isinstance(self.latest, OverloadedError) and name in THROTTLED and not self.unknown

    def note_in(self, fields: dict[str, object]) -> None:
        """Tell a tracked write whether one of its attempts may have been done."""
        if isinstance(fields, TrackedWrite):
            fields.may_be_done |= self.unknown

    def leave_unknown(self, fields: dict[str, object]) -> bool:
        """Whether the write may have been done."""
        is_decided = "client_id" in fields and self.latest is not None and self.latest.code in _DECIDED_BY_APPLY
        return self.unknown and not is_decided


class _Forks:
    """Counts the forks that led to this process; asking the system who we are would cost every call."""

    count = 0

    @classmethod
    def add(cls) -> None:
        cls.count += 1


if hasattr(os, "register_at_fork"):  # Windows does not fork
    os.register_at_fork(after_in_child=_Forks.add)


STAYS_HERE: Final = RefusesAllPicklers(
    "a database cannot be pickled or passed to another process, nor can a lock, a watch or a task that has used it: "
    "pass the URL, and connect in that process; of a task or a job, pass task.name or job.id"
)


class Caller:
    """Carries calls out over the pools of all nodes."""

    def __init__(
        self,
        endpoints: Sequence[str],
        settings: Settings,
        *,
        connector: Connector | None,
        random: Random,
        new_client_id: Callable[[], bytes] = random_client_id,
        on_wait: Callable[[str], None] | None = None,
        token: Token | None = None,
        observer: Observer | None = None,
    ) -> None:
        self.settings = settings
        self._token = token
        self.sessions = Sessions(new_client_id) if settings.exactly_once else None
        self.random = random
        self._reads_at_leader = settings.strategy is Strategy.LEADER
        self.refusals = Refusals(token)
        self._methods = {name: (Method(name), kind) for name, kind in _KINDS.items()}
        self._methods["getStatus"][0].request({})  # loads Thrift now, and not on the event loop in the first call
        self._closed = False
        self._forks = _Forks.count
        self.loop: asyncio.AbstractEventLoop | None = None
        """Where the first call was made; connections and tasks belong to it."""
        self.on_new_loop: Callable[[], None] | None = None
        """If this is set, a new loop may follow one that has closed. It is called then."""
        self._new_nodes = partial(
            LeaderTracker,
            endpoints,
            new_pool=partial(
                NodePool,
                connections_max=settings.connections_max,
                in_flight_max=settings.in_flight_max,
                connect_timeout_s=settings.connect_timeout_s,
                connector=connector or connect_tcp,
                token=token,
            ),
            ask_status=self.status,
            random=random,
            refresh_s=settings.leader_refresh_s,
            discovery_interval_s=settings.discovery_interval_s,
            silence_s=settings.attempt_timeout_s,
            strategy=settings.strategy,
            on_leader=None if observer is None else observer.leader_changed,
        )
        self._observer = observer
        self.news = 0
        """Grows with whatever this client learns of the data: see `moments.Moments`."""
        self.informants = Informants()
        self.points = Points()
        self._on_wait = on_wait
        self._forget_loop_end: Callable[[], None] = lambda: None
        self._open()
        self.diagnose: Callable[[], str | None] = lambda: None
        """Says why calls may run out of time, where whoever made the connector knows more than the nodes tell."""

    def _open(self) -> None:
        """Make all that belongs to one event loop."""
        self.nodes = self._new_nodes()
        self.join_in_doubt = False
        """Whether the fate of a lock request that was given up is still unknown. A long outage must not add more."""
        self._starts = Starts()
        self._throttle = Throttle(self.random, self.nodes.note_busy)
        self.fence = Fence(self._write_unseen, self.nodes, self._fault)
        self._waiting = None if self._on_wait is None else Waiting(self.nodes.look, self._on_wait)

    @property
    def closed(self) -> bool:
        """Whether `close` was called."""
        return self._closed

    @property
    def takes_calls(self) -> bool:
        """False once it is closed, and while calls wait for the start of a watch or for a fence."""
        return not (self._closed or self._starts.pending or self.fence.abandoned)

    def seek_leader(self) -> None:
        """From now on, prefer the leader's own address to a node that forwards."""
        self.bind(asyncio.get_running_loop())
        if not self.nodes.topology.wants_leader:
            self.nodes.topology.wants_leader = True
            self.nodes.reconsider()

    def waiting(self) -> contextlib.AbstractContextManager[object]:
        """Inside of it something waits for the cluster; the application is told why."""
        return self._waiting or _NOBODY_ASKS

    async def close(self) -> None:
        """Close every connection; calls in flight fail."""
        if self._forks != _Forks.count:
            return  # aborting a connection here would take it from the parent's event loop as well
        self._closed = True
        if self.loop is not None and self.loop.is_closed():
            close_sockets(self.nodes)
        elif ending := self._abort():
            await asyncio.wait(ending)

    def abandon(self) -> None:
        """Close without waiting for it. Any thread may call this, also the garbage collector's."""
        if self._forks == _Forks.count and self.loop is not None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self.loop.call_soon_threadsafe(self._abort)

    def _abort(self) -> list[asyncio.Future[Any]]:
        """End all tasks and connections; gives what is done when they are gone."""
        self._closed = True
        self._throttle.end()
        starts = [start for start in self._starts.pending if start.cancel()]
        waiting = () if self._waiting is None else self._waiting.abort()
        ending = [*starts, *waiting, *self.fence.abort(), *self.nodes.abort()]
        self._forget_loop_end()
        return ending

    def check_process(self) -> None:
        """Refuse to work in a child process: it would write with the numbers and on the sockets of its parent."""
        if self._forks != _Forks.count:
            text = "this client was made in another process: make a new KvorumClient after the fork"
            raise RuntimeError(text)

    def _begin(self, seconds: float) -> Deadline:
        """Start the time of a call; refuse to work in another process."""
        if self._forks != _Forks.count:
            self.check_process()
        deadline = Deadline(seconds)
        if self.loop is not deadline.loop:
            self.bind(deadline.loop)
        return deadline

    def __getstate__(self) -> dict[str, Any]:
        return {"_stays_here": STAYS_HERE} | vars(self)

    def bind(self, loop: asyncio.AbstractEventLoop) -> None:
        """Work on this loop from now on, or raise RuntimeError."""
        if self.loop is loop:
            return
        self.check_process()
        if self.loop is not None:
            if self.on_new_loop is None:
                text = "this client was used on another event loop before: make a client inside each asyncio.run"
                raise RuntimeError(text)
            if not self.loop.is_closed():
                text = "this database was used on another event loop, which is still open: connect once for each loop"
                raise RuntimeError(text)
            close_sockets(self.nodes)
            abandoned = self.fence.abandoned | dict.fromkeys(self.fence.writers.values())
            self._open()
            self.fence.abandoned = abandoned
            if self.sessions is not None:
                self.sessions.begin_anew()
            self.on_new_loop()
        self.loop = steady(loop)
        if self._closed:
            self._abort()
        elif self.on_new_loop is not None and here.host is None:
            self._forget_loop_end = at_loop_end(self._hang_up)

    async def _hang_up(self) -> None:
        """End all connections. A later call opens new ones."""
        nodes, self.nodes = self.nodes, self._new_nodes()
        if ending := nodes.abort():
            await asyncio.wait(ending)

    # --- calls that any node may answer -----------------------------------------------------------------------------

    def start_watch(self, version: int | None) -> asyncio.Task[Any] | None:
        """
        A watch starts at a version; without one, ask in the background for the newest, and give that call.

        What the program writes afterwards is in the watch, and what it reads afterwards is not older than the start.
        """
        self.bind(asyncio.get_running_loop())
        self.news += 1
        if version is not None:
            self._starts.add(version)
            return None
        start = asyncio.create_task(self.read_version("read_index", fenced=False))
        self._starts.expect(start)
        return start

    async def read_version(self, consistency: str | None, **options: Any) -> Any:
        """Call getReadVersion. The reply names the history too, for a watch that may begin at that version."""
        reply = await self.call("getReadVersion", {"consistency": consistency, "with_history": True}, **options)
        self.nodes.note_history(reply.history)
        self.points.remember(reply.read_version, reply.history or "")
        return reply

    def history_of(self, version: int | None) -> str:
        """A point of the history in which a version was read. For a version of unknown origin, the latest point."""
        return self.nodes.history if version is None else self.points.of(version, self.nodes.history)

    async def call(
        self,
        name: str,
        fields: dict[str, object],
        *,
        timeout_s: float | None = None,
        attempt_s: float = math.inf,
        prefer_leader: bool = True,
        retry_unknown: bool = False,
        fenced: bool = True,
    ) -> Any:
        """
        Make a call at whichever node can do it, and return the successful reply struct.

        A write carries the same identity in all its attempts and so takes effect once at most, unless the client was
        told to go without. A node that sends nothing for ``attempt_s`` is given up for another one.
        A write or linearizable read first waits for the `Fence`, unless it is not ``fenced``.

        Raises:
            KvorumError: As the error table says; `OutcomeUnknownError` for a write that may have been done when its
                time is over, or, without an identity and without ``retry_unknown``, at once.
            RuntimeError: Called in another process, or on another event loop than before.
        """
        if name in RANGE_READS and "partial" not in fields:
            ask = partial(Caller.call, self, timeout_s=timeout_s, attempt_s=attempt_s, prefer_leader=prefer_leader)
            return await whole_page(partial(ask, fenced=fenced), name, fields)
        deadline = self._begin(self.settings.timeout_s if timeout_s is None else timeout_s)
        deadline.attempt_s = attempt_s
        if self._token is not None:
            self._token.check()
        if self._starts.pending:
            await self._await_starts(name, deadline)
        if self._observer is None and self._waiting is None:
            reply = await self._throttled(
                name, fields, deadline, UNSEEN, prefer_leader=prefer_leader, retry_unknown=retry_unknown, fenced=fenced
            )
        else:
            reply = await self._observed(
                name, fields, deadline, prefer_leader=prefer_leader, retry_unknown=retry_unknown, fenced=fenced
            )
        self.refusals.was_served = True
        if name not in NOTHING_NEW:
            self.news += 1
        return reply

    async def _await_starts(self, name: str, deadline: Deadline) -> None:
        if name != "renewLease" and asyncio.current_task() not in self._starts.pending:
            await asyncio.wait(self._starts.pending, timeout=deadline.remaining)

    async def _observed(self, name: str, fields: dict[str, object], deadline: Deadline, **options: bool) -> Any:
        """Make a call of which the application is told."""
        observer, seen = self._observer, None
        if observer is not None:
            seen = observer.call_begun(name, cast("str | None", fields.get("column_family")))
        try:
            with self.waiting():
                reply = await self._throttled(name, fields, deadline, seen, **options)
        except BaseException as problem:
            if observer is not None:
                observer.call_ended(seen, problem)
            raise
        if observer is not None:
            observer.call_ended(seen, None)
        return reply

    def _throttled(self, name: str, fields: dict[str, object], deadline: Deadline, seen: Any, **options: bool) -> Any:
        """Give the coroutine of a call."""
        if name in THROTTLED:
            return self._throttle.send(partial(self._identified, name, fields, deadline, seen, **options), deadline)
        return self._identified(name, fields, deadline, seen, **options)

    async def _identified(
        self,
        name: str,
        fields: dict[str, object],
        deadline: Deadline,
        seen: Any,
        *,
        prefer_leader: bool,
        retry_unknown: bool,
        fenced: bool,
    ) -> Any:
        """
        Make a call with an identity if it is a write, and this client gives them one.

        ``seen`` is what the observer calls it.
        """
        method, kind = self._methods[name]
        fence = self.fence
        if fence.may_miss_a_cancel():
            await asyncio.sleep(0)
        if kind is not CallKind.WRITE or self.sessions is None or "client_id" in fields:
            if fence.abandoned and fenced and must_wait(kind, fields):
                await fence.wait(kind, deadline)
            return await self._call(
                method, kind, fields, deadline, seen, prefer_leader=prefer_leader, repeatable=retry_unknown
            )
        lane, request_id = await self.sessions.acquire(deadline)
        fields = fields | {"client_id": lane.client_id, "request_id": request_id}
        task = cast("asyncio.Task[Any]", asyncio.current_task())
        try:
            if fence.abandoned:  # only now, for the write that has made room may be one of them
                await fence.wait(kind, deadline)
            fence.writers[task] = lane.client_id, request_id
            try:
                return await self._call(
                    method, kind, fields, deadline, seen, prefer_leader=prefer_leader, repeatable=True
                )
            except BaseException as problem:
                fence.note(lane.client_id, request_id, problem)
                raise
        finally:
            fence.writers.pop(task, None)
            self.sessions.release(lane, request_id)

    async def _write_unseen(self, name: str, fields: dict[str, object], deadline: Deadline) -> Any:
        """Make a write of the fence."""
        return await self._call(*self._methods[name], fields, deadline, UNSEEN, prefer_leader=True, repeatable=True)

    def _fault(self, deadline: Deadline) -> str | None:
        """What was wrong with the cluster during a call, if that is known."""
        survey = self.nodes.survey
        return self.diagnose() or (survey.fault if survey is not None and survey.at >= deadline.begun else None)

    async def _call(
        self,
        method: Method,
        kind: CallKind,
        fields: dict[str, object],
        deadline: Deadline,
        seen: Any,
        *,
        prefer_leader: bool,
        repeatable: bool,
        sent: Sent | None = None,
    ) -> Any:
        """All attempts of one call; a write that may have been done is tried again only if it is ``repeatable``."""
        only_once = kind is CallKind.WRITE and not repeatable
        prefer_leader = self._goes_to_leader(kind, prefer_leader=prefer_leader)
        attempt_s = math.inf if only_once else min(self.settings.attempt_timeout_s, deadline.attempt_s)
        pool = sent.pool if sent else self.nodes.known_leader(deadline) if prefer_leader else None
        failed = _Failures(fields)
        while pool := pool or await self._next_node(kind, failed, deadline, prefer_leader=prefer_leader):
            try:
                if sent is not None:
                    return await self._finish(sent, method, kind, deadline)
                return await self._attempt(
                    pool, method, kind, fields, deadline=deadline, attempt_s=attempt_s, movable=not only_once, seen=seen
                )
            except KvorumError as failure:
                problem = failure
            retry = self._judge(problem, kind, pool, seen)
            failed.add(problem, retry, pool.endpoint, repeatable=repeatable, closed=self._closed)
            failed.note_in(fields)
            await self._park_if_waiting(problem, fields, deadline)
            if not await self._goes_on(method.name, retry, failed, deadline):
                break
            pool = sent = None
        cause, unknown = self._cause(method.name, failed), failed.leave_unknown(fields)
        raise _final(cause, failed.answer, kind, unknown=unknown, fault=self._fault(deadline))

    async def _park_if_waiting(self, problem: KvorumError, fields: dict[str, object], deadline: Deadline) -> None:
        """A commit that waits for the deletion of an expired key makes room for other writes, and pauses."""
        if problem.code == "UNAVAILABLE" and _AWAITS_DELETION in str(problem):
            self._throttle.passed(deadline)
            if self.sessions is not None:
                self.sessions.park(fields.get("client_id"), fields.get("request_id"))
            waited_s = deadline.loop.time() - deadline.begun  # most backlogs are over in a moment
            longest_s = min(_PARKED_PAUSE_S * len(self.fence.writers), waited_s, deadline.remaining / 2)
            await self._sleep(self.random.uniform(longest_s / 2, longest_s), deadline)

    def _cause(self, name: str, failed: _Failures) -> KvorumError:
        """Why a call has failed. One that made no attempt may have waited out the rest after an earlier dial."""
        if (problem := self.nodes.cause(failed.latest)) is not None:
            return problem
        text = f"{name} ran out of time before a node could be asked"
        unreachable = ", ".join(endpoint for endpoint, pool in self.nodes.pools.items() if pool.address.unreachable)
        return UnavailableError(f"{text}; cannot connect to {unreachable}" if unreachable else text)

    def _goes_to_leader(self, kind: CallKind, *, prefer_leader: bool) -> bool:
        return prefer_leader and (self._reads_at_leader or kind in (CallKind.WRITE, CallKind.RENEWAL, CallKind.CACHE))

    async def _goes_on(self, name: str, retry: Retry, failed: _Failures, deadline: Deadline) -> bool:
        """Whether a failed attempt is followed by another; returns when that one is due."""
        if retry is Retry.FAIL or failed.is_for_throttle(name):
            return False
        if retry is Retry.PAUSE:
            await self._pause(failed, deadline)
        return True

    async def _next_node(
        self, kind: CallKind, failed: _Failures, deadline: Deadline, *, prefer_leader: bool
    ) -> NodePool | None:
        """Every node is tried once before the next pause, so only the time needs a bound."""
        if failed.endpoints and self.nodes.all_tried(failed.endpoints):
            failed.endpoints.clear()
            if kind is CallKind.RENEWAL and all(pool.awaits_handshake for pool in self.nodes.pools.values()):
                await asyncio.sleep(0)  # the calls that failed with this one must still find the dial unclaimed
            else:
                await self._pause(failed, deadline)
        again = failed.latest is not None
        return await self._choose(kind, failed.endpoints, deadline, prefer_leader=prefer_leader, again=again)

    async def _choose(
        self, kind: CallKind, avoid: set[str], deadline: Deadline, *, prefer_leader: bool, again: bool
    ) -> NodePool | None:
        """Give the node for the next attempt, once it has rested; None if too little time is left for one."""
        least_s = min(SHORTEST_ATTEMPT_S, (deadline.at - deadline.begun) / 8) if again else 0.0
        if deadline.remaining <= least_s:
            return None
        if kind is CallKind.RENEWAL:
            # Any node takes it. The search for the leader, and a rest, may be due to the program's other calls.
            return await self.nodes.choose(avoid, Deadline(0.0), prefer_leader=prefer_leader)
        pool = await self.nodes.choose(avoid, deadline, prefer_leader=prefer_leader)
        if pool.rest_s > 0:
            await self._sleep(pool.rest_s, deadline)
        return None if deadline.remaining <= least_s else pool

    def _judge(self, problem: KvorumError, kind: CallKind, pool: NodePool, seen: Any) -> Retry:
        """Say what to do about a failed attempt, and note what it teaches about the leader."""
        if self._observer is not None:
            self._observer.attempted(seen, pool.endpoint, problem)
        write = kind is CallKind.WRITE
        if problem.code is None:
            return self._judge_unanswered(problem, pool, write=write)
        if problem._outdated:  # noqa: SLF001 - of this package
            return Retry.PAUSE
        rule = rule_of(problem.code)
        retry = rule.write if write else rule.read
        if problem.code in _DOUBTED:
            hint = problem.leader_endpoint
            self.nodes.doubt(pool.endpoint)
            if hint is not None and hint != pool.endpoint:
                self.nodes.lead_by(hint)
            elif retry is Retry.AT_LEADER:
                return Retry.PAUSE
        return retry

    def _judge_unanswered(self, problem: KvorumError, pool: NodePool, *, write: bool) -> Retry:
        if isinstance(problem, InvalidRequestError | SeveralClustersError):
            return Retry.FAIL
        self.nodes.doubt(pool.endpoint)
        if write and not problem.outcome_known:
            return Retry.UNKNOWN
        if self._closed or not (problem.retryable or isinstance(problem, ConnectionLostError)):
            return Retry.FAIL
        return Retry.ELSEWHERE

    async def _attempt(
        self,
        pool: NodePool,
        method: Method,
        kind: CallKind,
        fields: dict[str, object],
        *,
        deadline: Deadline,
        attempt_s: float,
        movable: bool = False,
        seen: Any = UNSEEN,
    ) -> Any:
        connection = await self._acquire(pool, kind, deadline)
        while self.nodes.holds_calls and _concerns_data(method, kind):
            await self.nodes.await_agreement(deadline)
            connection = await self._acquire(pool, kind, deadline)
        starts = self._starts.count
        if catch_up := connection.starts != starts and self._starts.may_lag(connection, fields):
            fields = fields | {"consistency": "read_index"}
        now = deadline.loop.time()
        budget = max(0.001, min(deadline.at - now, attempt_s))
        if kind is not CallKind.LOCAL:
            fields = fields | {"deadline_ms": server_ms(budget)}
        sequence = connection.next_sequence()
        future = connection.call(
            method,
            sequence,
            method.encode(method.request(fields), sequence),
            self.settings.request_bytes_max,
            now=now,
            patience_s=budget,
            latest=max(deadline.at, now + budget),
            movable=movable,
            # A status that waits behind writes says nothing.
            telling=kind is not CallKind.LOCAL or not connection.in_flight,
        )
        reply = await self._reply(future, pool, connection, method, kind, now)
        if catch_up:
            connection.starts = starts
        if self._observer is not None and seen is not UNSEEN:
            self._observer.attempted(seen, pool.endpoint, None)
        return reply

    def _acquire(self, pool: NodePool, kind: CallKind, deadline: Deadline) -> Awaitable[Connection]:
        """Replies come in order, so a read that need not wait for the fence must not share its connection."""
        if kind is CallKind.RENEWAL:
            return pool.acquire_reserved(deadline)
        passes_fence = bool(self.fence.abandoned) and kind is not CallKind.WRITE
        return pool.acquire(deadline, idle=passes_fence or kind is CallKind.LOCAL)

    async def _finish(self, sent: Sent, method: Method, kind: CallKind, deadline: Deadline) -> Any:
        """The rest of an attempt that was begun on a line."""
        future = sent.hand_over(method, self.settings.request_bytes_max, deadline.at)
        return await self._reply(future, sent.pool, sent.line.connection, method, kind, sent.at)

    async def _reply(
        self,
        future: asyncio.Future[Any],
        pool: NodePool,
        connection: Connection,
        method: Method,
        kind: CallKind,
        now: float,
    ) -> Any:
        """Wait for a reply, and raise unless it is a success."""
        logins = connection.logins
        try:
            reply = await future
        except TimeoutError:
            waited_s = future.get_loop().time() - now
            text = f"{pool.endpoint} did not answer {method.name} within {waited_s:.1f} s"
            if kind is CallKind.WRITE:
                raise OutcomeUnknownError(text, endpoint=pool.endpoint) from None
            raise ReadTimeoutError(text, endpoint=pool.endpoint) from None
        finally:
            if connection.retired:
                connection.retire()
        pool.address.answered(now, future.get_loop().time(), read=kind is not CallKind.WRITE)
        if is_plain_success(reply):
            pool.address.has_served |= kind is not CallKind.LOCAL
            if connection.node_id != self.informants.latest and kind is not CallKind.LOCAL:
                self.informants.switch_to(connection.node_id)
            return reply
        if _is_no_refusal(reply):
            text = f"{pool.endpoint} cut a range short without saying where to go on; it is older than this client"
            raise KvorumError(text, endpoint=pool.endpoint)
        code = "INTERNAL" if reply.error_code is None else reply.error_code
        text = connection.explained(code, reply.error or "no text")
        problem = _refusal_in(reply, code, text, pool.endpoint, kind)
        self.refusals.judge(problem, connection, logins, future.get_loop().time(), self.nodes)
        raise problem

    async def _pause(self, failed: _Failures, deadline: Deadline) -> None:
        failed.pauses += 1
        await self._sleep(times.RETRY.pause(failed.pauses, self.random), deadline)

    @staticmethod
    async def _sleep(seconds: float, deadline: Deadline) -> None:
        await asyncio.sleep(max(0.0, min(seconds, deadline.remaining)))

    # --- calls about one node ---------------------------------------------------------------------------------------

    async def call_node(self, endpoint: str, name: str, fields: dict[str, object], timeout_s: float) -> Any:
        """Ask one node, once."""
        deadline = self._begin(timeout_s)
        method, kind = self._methods[name]
        pool = self.nodes.pools.get(endpoint)
        if pool is None:
            text = f"{endpoint} is not an endpoint of this client"
            raise InvalidRequestError(text)
        if not pool.connections and (await pool.acquire(deadline)).refusal is not None:
            deadline = Deadline(timeout_s)  # opening a connection with TLS has taken three round trips
        return await self._attempt(pool, method, kind, fields, deadline=deadline, attempt_s=timeout_s)

    async def greet_node(self, endpoint: str, timeout_s: float) -> NodeStatus:
        """Ask one node for its status without showing the token: the address may lead to another cluster."""
        connection = await self.nodes.pools[endpoint].acquire(self._begin(timeout_s))
        try:
            reply = await asyncio.wait_for(connection.greet(), timeout_s)
        except TimeoutError:
            text = f"{endpoint} does not answer"
            raise UnavailableError(text, endpoint=endpoint) from None
        if not reply.success:
            raise error_of(reply.error_code, reply.error, endpoint, kind=CallKind.LOCAL)
        return node_status(endpoint, reply)

    async def status(self, endpoint: str) -> NodeStatus:
        """Ask one node for its status, once and briefly."""
        reply = await self.call_node(endpoint, "getStatus", {}, self.settings.status_timeout_s)
        self.nodes.note_history(reply.history)
        if address := self.nodes.topology.addresses.get(endpoint):
            address.has_spare_room = bool(reply.has_spare_room)
        return node_status(endpoint, reply)


def server_ms(budget_s: float) -> int:
    """The time of a node: it must give up first, so that its answer, and not our silence, says what happened."""
    return max(1, int((budget_s - min(0.75, budget_s / 4)) * 1000))


def is_plain_success(reply: Any) -> bool:
    """Whether a reply is no refusal, and says where to go on if it was cut short."""
    if reply.error_code is not None or reply.error or getattr(reply, "success", True) is False:
        return False
    return not getattr(reply, "has_more", False) or getattr(reply, "next_key", b"") is not None


def _is_no_refusal(reply: Any) -> bool:
    return reply.error_code is None and not reply.error and getattr(reply, "success", True) is not False


def _as_unknown(problem: KvorumError) -> KvorumError:
    if isinstance(problem, OutcomeUnknownError):
        return problem
    return retold(problem, f"the write may have been done: {problem}", OutcomeUnknownError)


def _refusal_in(reply: Any, code: str, text: str, endpoint: str, kind: CallKind) -> KvorumError:
    """The error of a reply, with the node's hints."""
    problem = error_of(code, text, endpoint, kind=kind, leader_endpoint=getattr(reply, "leader_endpoint", None))
    problem._contenders = getattr(reply, "contenders", None) or 0  # noqa: SLF001 - of this package
    if isinstance(problem, ConflictError) and (key := getattr(reply, "conflict_key", None)):
        problem.key = bytes.fromhex(key)
    return problem


def _concerns_data(method: Method, kind: CallKind) -> bool:
    return kind is not CallKind.LOCAL or method.name == "watch"


def _final(
    problem: KvorumError,
    answer: KvorumError | None,
    kind: CallKind,
    *,
    unknown: bool,
    fault: str | None,
) -> KvorumError:
    """
    The error that the caller sees when no attempt succeeded.

    Args:
        problem: Of the last attempt.
        answer: The last one that came from a node.
        kind: What the method does.
        unknown: Whether an attempt may have done the write.
        fault: What is wrong with the cluster, if that is known.
    """
    if isinstance(problem, ConnectionLostError):
        lost = ReadTimeoutError if kind is not CallKind.WRITE else OutcomeUnknownError
        problem = lost(str(problem), endpoint=problem.endpoint)
    if answer is not None and problem.code is None:
        problem = _with_answer(problem, answer, knows_fault=fault is not None)
    if fault is not None and type(problem) in _MAY_BE_THE_CLUSTER:
        problem = retold(problem, f"{fault}; {problem}")
    return _as_unknown(problem) if unknown else problem


def _with_answer(problem: KvorumError, answer: KvorumError, *, knows_fault: bool) -> KvorumError:
    """What a node answered says more than a later attempt that reached nobody, or had too little time left."""
    if type(problem) in {UnavailableError, CertificateRefusedError}:
        return answer if knows_fault else retold(answer, f"{answer}; {problem}")
    return retold(problem, f"{answer}; {problem}") if type(problem) in _MAY_BE_THE_CLUSTER else problem
