"""
Follows the changes of some ranges over failovers.

Each watch makes calls of its own, on a connection that it shares with the client's other watches. All it needs to go on
at another node is a version, and a point of the history that the version belongs to. Every reply names both.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final, Self

from kvorum_client._base import times
from kvorum_client._base.arguments import end_of_prefix as end_of_prefix  # noqa: PLC0414 - 0.5.0 had it here
from kvorum_client._base.outage import Outage
from kvorum_client._base.retry import Deadline, Retry, error_of, rule_of
from kvorum_client._calls.points import version_of
from kvorum_client._connections.wire import struct_type
from kvorum_client.errors import (
    CertificateRefusedError,
    ClientClosedError,
    FutureVersionError,
    HistoryGoneError,
    KvorumError,
    NotOfferedError,
    PermissionDeniedError,
    ProtocolViolationError,
    ReadTimeoutError,
    TooLargeError,
    TransactionTooOldError,
    UnavailableError,
)
from kvorum_client.results import WatchEvent
from kvorum_idl._clock import steady
from kvorum_idl.methods import CallKind

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from types import TracebackType

    from kvorum_client._calls.calls import Caller
    from kvorum_client._connections.watching import WatchConnection
    from kvorum_client.results import WatchRange

WAIT_S: Final = times.DEAD_LINK_S
"""Longest wait for a change in one call: a connection that is dead is noticed after this time and `SLACK_S`."""

SLACK_S: Final = times.EXCUSE_S
"""How much later than that an answer may come."""

EVENTS_MAX: Final = 10_000
"""Events asked for at once; the server's size limit may cut earlier."""


def watch_request(
    ranges: Iterable[tuple[bytes, bytes | None, str | None]],
    after: int | None,
    wait_s: float,
    limit: int = EVENTS_MAX,
    history: str | None = None,
) -> dict[str, object]:
    """The fields of a watch call. Each range is a begin, an end and a family. An empty ``history`` asks for one."""
    structs = [struct_type("WatchRange")(*each) for each in ranges]
    fields: dict[str, object] = {"ranges": structs, "from_version": after, "timeout_ms": int(wait_s * 1000)}
    fields["limit"] = limit
    if history:
        fields["history"] = history
    elif history is not None:
        fields["with_history"] = True
    return fields


class Backlog:
    """The events that have arrived and were not handed out. The loop adds them, and any thread may pop an entry."""

    def __init__(self, version: int | None) -> None:
        self.entries: list[tuple[int | None, int, Any]] = []
        """Each event with the `position` before it. The oldest event stands last."""
        self.version = version
        """The version up to which all events have arrived."""

    def add(self, events: list[Any], version: int | None) -> None:
        """Take in whole commits, which are complete up to a version."""
        before, beyond = self.version, 0
        batch: list[tuple[int | None, int, Any]] = []
        for event in events:
            if batch and batch[-1][2].version != event.version:
                before, beyond = batch[-1][2].version, 0
            batch.append((before, beyond, event))
            beyond += 1
        self.entries[:0] = reversed(batch)
        self.version = version

    @property
    def position(self) -> tuple[int | None, int]:
        """The version up to which all events were handed out, and how many of the next commit were."""
        version = self.version  # read first, because `add` sets it last
        oldest = self.entries[-1:]
        return oldest[0][:2] if oldest else (version, 0)


class Watch:
    """
    An async iterator of `WatchEvent`, which `KvorumClient.watch` returns.

    A watch ends with `close`, its ``async with`` block, its garbage collection, or the closing of its client. During an
    outage it waits and retries. It buffers at most two replies, however slowly it is read.

    Raises (from the iteration):
        HistoryGoneError: The requested changes are older than the retained history. Or the store's history is another
            one now: the cluster was emptied or restored, or its volumes were reverted.
        UnavailableError: The watch could not start within the client's timeout.
        FutureVersionError: ``from_version`` is ahead of every node; it may come from another cluster.
        PermissionDeniedError: The right to read is missing, or no valid credentials came within two minutes.
        InvalidRequestError: The ranges cannot be watched.
    """

    def __init__(self, caller: Caller, ranges: Sequence[WatchRange], from_version: int | None) -> None:
        self._caller = caller
        self._ranges = ranges
        self._backlog = Backlog(from_version)
        self._position = from_version
        """The version after which the next call asks for events."""
        self._connection: WatchConnection | None = None  # `__del__` reads it, also if the next line raises
        self._loop = steady(asyncio.get_running_loop())
        self._history = caller.history_of(from_version)
        """A point that the store's history must contain; empty if none is known."""
        self._is_checked = False
        """Whether the node that sent the latest reply checks such points. Releases before 0.8.0 don't."""
        self.endpoint = ""
        """The node that was asked last."""
        self._reply: asyncio.Future[Any] | None = None
        self._logins = 0
        """Those of the connection when the call under way was sent."""
        self._made_at = self._loop.time()
        self._begun = False
        """Whether the cluster was there for it; from then on it outlasts any outage."""
        self._start = caller.start_watch(from_version)
        self._closed = False
        self._wait_s = WAIT_S
        self._is_polled = False
        self._at_leader = False
        """Whether it waits at the leader, which hears of a commit first, and cannot lag unnoticed."""

    @property
    def version(self) -> int | None:
        """
        The version up to which all events were yielded. Pass it as ``from_version`` to resume the watch.

        Without ``from_version``, it is None until the iteration has started.
        """
        version = self._backlog.position[0]
        self._remember(version)
        return version

    def _remember(self, version: int | None) -> None:
        """The program is told a version, at which another watch may resume."""
        if version is not None and self._history:
            self._caller.points.remember(version, self._history)

    async def __aenter__(self) -> Self:
        """Wait until the cluster has said at which version the watch starts."""
        await self._begin()
        self._begun |= self._caller.nodes.heard_at > -math.inf
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Stop watching; an iteration ends."""
        self._closed = True
        self.hang_up()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent:
        """Give the next event, whenever it comes."""
        while not self._backlog.entries:
            if self._closed and self._position is not None:
                raise StopAsyncIteration
            self._backlog.add(*await self._read())
        _, _, event = self._backlog.entries.pop()
        self._caller.points.remember(event.version, self._history)
        is_clear = event.type == "clear"
        return WatchEvent(
            event.version,
            event.type,
            event.column_family,
            event.key,
            None if is_clear else event.value,
            event.value or None if is_clear else None,
            bool(event.expired),
        )

    async def _begin(self) -> None:
        if self._position is None and self._start is not None:
            if not self._start.done():
                await asyncio.wait((self._start,))
            if self._start.cancelled():
                text = "the client is closed"
                raise ClientClosedError(text)
            self._backlog.version = self._position = int(self._start.result().read_version)
            self._history = self._start.result().history or ""
            self._begun = True

    async def poll(self, ranges: Sequence[WatchRange], from_version: int, wait_s: float) -> tuple[list[Any], int]:
        """
        Long-poll for the changes of ``ranges`` after ``from_version``, as an alternative to iterating.

        Returns the raw events, and the version up to which they are complete. There are no events if ``wait_s`` seconds
        pass without a change, or if `close` is called meanwhile. Polling a closed watch raises `ClientClosedError`.

        The request of a cancelled poll is reused if it covers this poll. This poll may then return early, without
        events.

        After `HistoryGoneError`, read the data again. The next poll may begin at the version of that read.
        """
        if self._closed:
            text = "the watch is closed"
            raise ClientClosedError(text)
        end = self._loop.time() + wait_s
        if self._reply is not None and not self._covers(ranges, from_version, wait_s):
            self.hang_up()
        self._ranges, self._position, self._is_polled, self._at_leader = [*ranges], from_version, True, True
        while True:  # a long wait takes several calls, so that a dead connection is noticed
            self._wait_s = min(wait_s, WAIT_S)
            try:
                events, _ = await self._read()
            except HistoryGoneError:
                self._history = ""
                raise
            if events or wait_s <= WAIT_S or self._closed:
                self._caller.points.remember(self._position, self._history)
                return events, self._position
            wait_s = max(end - self._loop.time(), 0)

    def _covers(self, ranges: Sequence[WatchRange], from_version: int, wait_s: float) -> bool:
        """Whether the call under way can stand for this one."""
        return ranges == self._ranges and (self._position or 0) <= from_version and self._wait_s <= wait_s

    # --- calls --------------------------------------------------------------------------------------------------------

    async def _read(self) -> tuple[list[Any], int | None]:
        """The events of one reply, and the version up to which they are complete; the start is an empty batch."""
        if self._loop.is_closed():  # the watch goes on where its client does
            self._caller.bind(asyncio.get_running_loop())
            self.hang_up()
            self._loop = asyncio.get_running_loop()
        if self._position is None:
            await self._begin()
            return [], self._position
        reply = await self._next_reply()
        if reply is None:
            return [], self._position
        events = [event for event in reply.events if event.version > self._position]
        self._position = max(reply.resume_version, self._position)
        self._is_checked = reply.history is not None
        if self._is_checked:
            self._history = reply.history
        self._caller.news += bool(events)
        if events:
            self._note_change()
        if not self._is_polled:
            self._ask()  # the next reply may come while these events are looked at
        return events, self._position

    def _note_change(self) -> None:
        """Tell the client which node has shown a change."""
        informant = None if self._connection is None else self._connection.node_id
        if informant != self._caller.informants.latest:
            self._caller.informants.switch_to(informant)
        if self._connection is not None:
            self._caller.nodes.topology.changed(informant, self._loop.time())

    def _ask(self) -> None:
        """Send the next call, if the connection still stands."""
        connection = self._connection
        if connection is None or connection.retired:
            return
        self._history = self._history or self._caller.nodes.history
        fields = watch_request(self._ranges, self._position, self._wait_s, history=self._history)
        self._reply = connection.watch(fields, WAIT_S + SLACK_S)
        self._logins = connection.logins
        # A client that only watches has to find the cluster, too, when all nodes it was given have been replaced.
        self._caller.nodes.keep_up()
        self._caller.nodes.keep_probing()

    def hang_up(self) -> None:
        """Abandon the request in flight. The watch stays usable, and sends a new request when it is next read."""
        if self._connection is not None and not self._loop.is_closed():
            self._connection.leave(self._reply)
        self._connection = self._reply = None

    def __del__(self) -> None:
        """Give up the call of an iteration that was left."""
        if self._connection is not None and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._connection.leave, self._reply)

    async def _next_reply(self) -> Any:
        """A good reply from whichever node gives one; None if the watch was closed."""
        caller = self._caller
        trouble = _Trouble(caller)
        with ExitStack() as waiting:
            while not self._closed:
                try:
                    reply = await self._attempt(trouble.avoid)
                except KvorumError as problem:
                    self.hang_up()
                    if not trouble.failures:
                        waiting.enter_context(caller.waiting())
                    self._begun |= caller.nodes.heard_at > self._made_at
                    trouble.judge(problem, has_begun=self._begun)
                    await trouble.pause(self.endpoint)
                else:
                    self._begun = caller.refusals.was_served = True
                    return reply
        return None

    async def _attempt(self, avoid: set[str]) -> Any:
        """Wait for the answer to the call under way, or make one, perhaps on a new connection; None if closed."""
        if self._reply is None:
            if self._connection is None or self._connection.retired:
                await self._connect(avoid)
                if self._closed:
                    self.hang_up()
                    return None
            self._ask()
        reply = self._reply
        assert reply is not None, "asked on a connection that stands"
        if not reply.done():
            await asyncio.wait((reply,))  # the call outlives a caller who gives up and comes back
        if self._closed:
            return None
        if isinstance(reply.exception(), TimeoutError):
            text = f"{self.endpoint} did not answer watch within {WAIT_S + SLACK_S:g} s"
            raise ReadTimeoutError(text, endpoint=self.endpoint)
        self._reply = None
        answer = reply.result()
        if answer.success:
            return answer
        raise self._refusal(answer.error_code or "INTERNAL", answer.error, answer.history)

    async def _connect(self, avoid: set[str]) -> None:
        placement = self._caller.nodes.placements[self._at_leader]
        try:
            self._connection = await placement.connection(lambda: self._dial(avoid))
        except KvorumError as problem:  # the dial may have been another watch's
            self.endpoint = problem.endpoint or self.endpoint
            raise
        self.endpoint = self._connection.endpoint
        self._caller.nodes.topology.placed(self._connection.node_id, self._loop.time())

    async def _dial(self, avoid: set[str]) -> WatchConnection:
        nodes, deadline = self._caller.nodes, Deadline(self._caller.settings.connect_timeout_s)
        if self._at_leader:
            self._caller.seek_leader()
        pool = await nodes.choose(avoid, deadline, prefer_leader=self._at_leader)
        self.endpoint, target = pool.endpoint, nodes.leader if nodes.topology.leads else ""
        connection = await pool.connect(deadline)
        connection.placed_for = target if self._at_leader else None
        nodes.reconsider()
        return connection

    def _refusal(self, code: str, text: str | None, history: str | None) -> KvorumError:
        assert self._connection is not None
        if code in {"UNAVAILABLE", "STALE"}:
            self._caller.nodes.doubt(self.endpoint)
        if rule_of(code).read is not Retry.FAIL:
            self._connection.retire()  # another node may do better; the other watches follow with their next calls
        text = self._connection.explained(code, text or "no text")
        problem = error_of(code, text, self.endpoint, kind=CallKind.SNAPSHOT)
        self._caller.refusals.judge(problem, self._connection, self._logins, self._loop.time(), self._caller.nodes)
        return self._gone(problem, history) if isinstance(problem, TransactionTooOldError) else problem

    def _gone(self, problem: KvorumError, new_from: str | None) -> HistoryGoneError:
        """The error for a refusal as too old, which may name the point from which all is new to this watch."""
        if not new_from:
            causes = "the watch fell behind the history that is kept, or the cluster was restored from a backup"
            text = f"{problem} ({causes})"
            return HistoryGoneError(text, code=problem.code, endpoint=problem.endpoint)
        version = version_of(new_from)
        kind = _HistoryWentBackError if version < (self._position or 0) else HistoryGoneError
        gone = kind(str(problem), code=problem.code, endpoint=problem.endpoint)
        gone._new_after = version  # noqa: SLF001 - of this package
        self._caller.points.remember(version, new_from)
        return gone


class _HistoryWentBackError(HistoryGoneError, FutureVersionError):
    """The new history began before the watch's version. Programs of earlier releases know that as the second kind."""

    retryable = False


class _Trouble:
    """The failures of a watch since its latest reply."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._start = Deadline(caller.settings.timeout_s)
        self.avoid: set[str] = set()
        self.failures = self._useless = 0

    def judge(self, problem: KvorumError, *, has_begun: bool) -> None:
        """Raise if the watch ends with this failure."""
        caller = self._caller
        if caller.closed:
            text = "the client is closed"
            raise ClientClosedError(text) from problem
        self.failures += 1
        # What one node cannot do another may, of another release or further ahead; not if all say so.
        self._useless += isinstance(problem, FutureVersionError | NotOfferedError)
        # Once it has begun, what is no reply comes from a proxy whose node is away.
        self._useless += not has_begun and isinstance(problem, ProtocolViolationError)
        known, cause = len(caller.nodes.pools), caller.nodes.cause(problem) or problem
        if _is_final(problem) or self._useless > known or (not has_begun and self._start.remaining <= 0):
            raise _final(cause) from problem
        if has_begun and self.failures > known:
            self._warn(cause)

    def _warn(self, cause: KvorumError) -> None:
        """Unlike an outage, refused credentials may need somebody to act."""
        if isinstance(cause, CertificateRefusedError | PermissionDeniedError) and not cause._outdated:  # noqa: SLF001 - ours
            Outage(self._caller, "a watch waits: %s").pause_s(cause)  # only for its warning

    async def pause(self, endpoint: str) -> None:
        """Return when the next attempt is due, at another node than this."""
        self.avoid.add(endpoint)
        if self._caller.nodes.all_tried(self.avoid):
            self.avoid.clear()
        if self.failures > 1:
            await asyncio.sleep(times.RETRY.pause(self.failures - 1, self._caller.random))


def _is_final(problem: KvorumError) -> bool:
    """Whether every node would answer the same."""
    if problem.code is None:
        return isinstance(problem, UnavailableError | TooLargeError) and not problem.retryable
    return rule_of(problem.code).read is Retry.FAIL and not problem._passing  # noqa: SLF001 - of this package


def _final(problem: KvorumError) -> KvorumError:
    """The error that the caller sees."""
    if type(problem) is FutureVersionError:
        text = f"{problem} (the version is of another cluster, or this one was restored from a backup)"
        return FutureVersionError(text, code=problem.code, endpoint=problem.endpoint)
    if type(problem) is KvorumError or not problem.outcome_known:
        return UnavailableError(str(problem), code=problem.code, endpoint=problem.endpoint)
    return problem
