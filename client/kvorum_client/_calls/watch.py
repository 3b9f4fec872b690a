"""
Follows the changes of some ranges over failovers.

Each watch makes calls of its own, on a connection that it shares with the client's other watches. All it needs to go on
at another node is a version, and a point of the history that the version belongs to. Every reply names both.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import ExitStack, suppress
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, Self

from kvorum_client._base import times
from kvorum_client._base.outage import Outage
from kvorum_client._base.retry import Deadline, Retry, error_of, rule_of
from kvorum_client._calls.points import version_of
from kvorum_client._calls.read_ahead import ReadAhead
from kvorum_client._connections.wire import struct_type
from kvorum_client.errors import (
    CertificateRefusedError,
    ClientClosedError,
    FutureVersionError,
    HistoryGoneError,
    InvalidRequestError,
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
from kvorum_idl.clock import steady
from kvorum_idl.methods import CallKind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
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

_type: Final = attrgetter("type")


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


class Watch:
    """
    An async iterator of `WatchEvent`, which `KvorumClient.watch` returns.

    A watch ends with `close`, its ``async with`` block, its garbage collection, or the closing of its client. During an
    outage it waits and retries. It keeps its place while the program does other work. However slowly it is read, it
    buffers at most two replies, and 64 KiB of changes between them.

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
        self.calls = WatchCalls(caller, ranges, from_version)
        self.ahead = ReadAhead(caller, self.calls)

    @property
    def endpoint(self) -> str:
        """The node that was asked last."""
        return self.calls.endpoint

    @property
    def version(self) -> int | None:
        """
        The version up to which all events were yielded. Pass it as ``from_version`` to resume the watch.

        The version also moves between reads, past the changes of other keys. So resume only a watch of the same keys.

        Without ``from_version``, it is None until the watch has started.
        """
        version = self.ahead.backlog.position[0]
        self.remember(version)
        return version

    def remember(self, version: int | None) -> None:
        """The program is told a version, at which another watch may resume."""
        if version is not None and self.calls.history:
            self._caller.points.remember(version, self.calls.history)

    async def __aenter__(self) -> Self:
        """Wait until the cluster has said at which version the watch starts."""
        await self.ahead.begin()
        self.calls.begun |= self._caller.nodes.heard_at > -math.inf
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Stop watching; an iteration ends."""
        self.ahead.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent:
        """Give the next event, whenever it comes."""
        if not self.ahead.backlog.entries and not await self.ahead.fill(None):
            await self.ahead.begin()  # a watch that was closed at once has a version too
            raise StopAsyncIteration
        _, _, event = self.ahead.backlog.entries.pop()
        self._caller.points.remember(event.version, self.calls.history)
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

    async def poll(self, ranges: Sequence[WatchRange], from_version: int, wait_s: float) -> tuple[list[Any], int]:
        """
        Long-poll for the changes of ``ranges`` after ``from_version``, as an alternative to iterating.

        Returns the raw events, and the version up to which they are complete. There are no events if ``wait_s`` seconds
        pass without a change, or if `close` is called meanwhile. Polling a closed watch raises `ClientClosedError`.

        The request of a cancelled poll is reused if it covers this poll. This poll may then return early, without
        events.

        After `HistoryGoneError`, read the data again. The next poll may begin at the version of that read.
        """
        self.ahead.give_way()
        return await self.calls.poll(ranges, from_version, wait_s)

    def hang_up(self) -> None:
        """Abandon the request in flight. The watch stays usable, and sends a new request when it is next read."""
        self.ahead.hang_up()

    def __del__(self) -> None:
        """End the calls of a watch that the program has dropped."""
        if hasattr(self, "ahead") and not self.calls.closed:
            with suppress(RuntimeError):  # the loop is closed
                self.calls.loop.call_soon_threadsafe(self.ahead.close)


def on_demand(watch: Watch) -> Watch:
    """Have a new watch send calls only when it is read or polled. Such a watch does not keep its place."""
    watch.ahead.give_way()
    return watch


def new_after(problem: Exception) -> int | None:
    """After a watch's error: a version after which all changes are new to that watch, if the node has named one."""
    return problem._new_after if isinstance(problem, HistoryGoneError) else None  # noqa: SLF001 - not for programs


class WatchCalls:
    """The calls of one watch. Tasks and callbacks refer to this and never to the `Watch`, which a program may drop."""

    list_clears: Callable[[Any, int, bytes], Awaitable[Any]] | None = None
    """Puts deletes in place of a reply's clears. It gets the reply, `position` and `partly`, and may cut a commit."""
    partly = b""
    """The key at which the commit after `position` goes on; empty if it has not begun."""

    def __init__(self, caller: Caller, ranges: Sequence[WatchRange], from_version: int | None) -> None:
        self._caller = caller
        self._ranges = ranges
        self.position = from_version
        """The version after which the next call asks for events."""
        self._connection: WatchConnection | None = None
        self.loop = steady(asyncio.get_running_loop())
        self.history = caller.history_of(from_version)
        """A point that the store's history must contain; empty if none is known."""
        self.endpoint = ""
        """The node that was asked last."""
        self.reply: asyncio.Future[Any] | None = None
        self._logins = 0
        """Those of the connection when the call under way was sent."""
        self._made_at = self.loop.time()
        self.begun = False
        """Whether the cluster was there for it; from then on it outlasts any outage."""
        self.wanted_at = math.inf
        """When the first read since the latest reply began to wait. A read with a timeout counts beyond its end."""
        self._start = caller.start_watch(from_version)
        self.closed = False
        self.wait_s = WAIT_S
        """How long a call waits for a change. Without changes, the position moves this often."""
        self._at_leader = False
        """Whether it waits at the leader, which hears of a commit first, and cannot lag unnoticed."""

    async def begin(self) -> int | None:
        """Wait until the position is known. Gives the version of the start to the one caller that has set it."""
        start = self._start
        if start is None:
            return None
        if not start.done():
            await asyncio.wait((start,))
        if self.position is not None:
            return None
        if start.cancelled():
            text = "the client is closed"
            raise ClientClosedError(text)
        self.position = int(start.result().read_version)
        self.history = start.result().history or ""
        self.begun = True
        self._start = None  # the task keeps the program's context variables, and those may keep the watch
        return self.position

    def move_to(self, loop: asyncio.AbstractEventLoop) -> None:
        """Go on where the client does, or raise RuntimeError."""
        self._caller.bind(loop)
        self.hang_up()
        self.loop = loop

    async def poll(self, ranges: Sequence[WatchRange], from_version: int, wait_s: float) -> tuple[list[Any], int]:
        """See `Watch.poll`."""
        if self.closed:
            text = "the watch is closed"
            raise ClientClosedError(text)
        end = self.loop.time() + wait_s
        if self.reply is not None and not self._covers(ranges, from_version, wait_s):
            self.hang_up()
        self._ranges, self.position, self._at_leader = [*ranges], from_version, True
        while True:  # a long wait takes several calls, so that a dead connection is noticed
            self.wait_s = min(wait_s, WAIT_S)
            try:
                events = await self.read()
            except HistoryGoneError:
                self.history = ""
                raise
            if events or wait_s <= WAIT_S or self.closed:
                self._caller.points.remember(self.position, self.history)
                return events, self.position
            wait_s = max(end - self.loop.time(), 0)

    def _covers(self, ranges: Sequence[WatchRange], from_version: int, wait_s: float) -> bool:
        """Whether the call under way can stand for this one."""
        return ranges == self._ranges and (self.position or 0) <= from_version and self.wait_s <= wait_s

    async def read(self) -> list[Any]:
        """The events of one reply, which are complete up to `position`."""
        if self.loop.is_closed():
            self.move_to(asyncio.get_running_loop())
        self.wanted_at = self.loop.time()
        answer = await self.next_reply()
        return [] if answer is None else self.accept(answer)

    def accept(self, answer: Any) -> list[Any]:
        """Move the position behind a good reply, and give its new events."""
        self.reply, self.wanted_at = None, math.inf
        events = [event for event in answer.events if event.version > self.position]
        self.position = max(answer.resume_version, self.position or 0)
        self.history = answer.history or self.history
        self.partly = getattr(answer, "partly", b"")
        self._caller.news += bool(events)
        if events:
            self._note_change()
        return events

    def needs_listing(self, answer: Any) -> bool:
        """Whether a node's good reply must pass `list_clears`, which `next_reply` sees to."""
        return self.list_clears is not None and (bool(self.partly) or "clear" in map(_type, answer.events))

    def _note_change(self) -> None:
        """Tell the client which node has shown a change."""
        informant = None if self._connection is None else self._connection.node_id
        if informant != self._caller.informants.latest:
            self._caller.informants.switch_to(informant)
        if self._connection is not None:
            self._caller.nodes.topology.changed(informant, self.loop.time())

    def ask(self, *, at_once: bool = False) -> None:
        """Send the next call, if the connection still stands. With ``at_once``, the node waits for no change."""
        connection = self._connection
        if connection is None or connection.retired:
            return
        self.history = self.history or self._caller.nodes.history
        fields = watch_request(self._ranges, self.position, 0 if at_once else self.wait_s, history=self.history)
        self.reply = connection.watch(fields, WAIT_S + SLACK_S)
        self._logins = connection.logins
        # A client that only watches has to find the cluster, too, when all nodes it was given have been replaced.
        self._caller.nodes.keep_up()
        self._caller.nodes.keep_probing()

    def retention_s(self) -> float:
        """How long the node keeps its history; 0 if that is unknown."""
        return 0.0 if self._connection is None else self._connection.retention_s()

    def hang_up(self) -> None:
        """Abandon the request in flight."""
        if self._connection is not None and not self.loop.is_closed():
            self._connection.leave(self.reply)
        self._connection = self.reply = None

    async def next_reply(self) -> Any:
        """A good reply from whichever node gives one; None if the watch was closed."""
        caller = self._caller
        trouble = _Trouble(caller)
        with ExitStack() as waiting:
            while not self.closed:
                try:
                    reply = await self._attempt(trouble.avoid)
                except KvorumError as problem:
                    self.hang_up()
                    if not trouble.failures:
                        waiting.enter_context(caller.waiting())
                    self.begun |= caller.nodes.heard_at > self._made_at
                    trouble.judge(problem, has_begun=self.begun, wanted_at=self.wanted_at)
                    await trouble.pause(self.endpoint)
                else:
                    self.begun = caller.refusals.was_served = True
                    return reply
        return None

    async def _attempt(self, avoid: set[str]) -> Any:
        """Wait for the answer to the call under way, or make one, perhaps on a new connection; None if closed."""
        if self.reply is None:
            if self._connection is None or self._connection.retired:
                await self._connect(avoid)
                if self.closed:
                    self.hang_up()
                    return None
            self.ask()
        reply = self.reply
        assert reply is not None, "asked on a connection that stands"
        if not reply.done():
            await asyncio.wait((reply,))  # the call outlives a caller who gives up and comes back
        if self.closed:
            return None
        if isinstance(reply.exception(), TimeoutError):
            text = f"{self.endpoint} did not answer watch within {WAIT_S + SLACK_S:g} s"
            raise ReadTimeoutError(text, endpoint=self.endpoint)
        self.reply = None
        return await self._judged(reply.result())

    async def _judged(self, answer: Any) -> Any:
        if not answer.success:
            raise self._refusal(answer.error_code or "INTERNAL", answer.error, answer.history)
        if self.list_clears is not None and self.needs_listing(answer):
            return await self.list_clears(answer, self.position or 0, self.partly)
        return answer

    async def _connect(self, avoid: set[str]) -> None:
        placement = self._caller.nodes.placements[self._at_leader]
        try:
            self._connection = await placement.connection(lambda: self._dial(avoid))
        except KvorumError as problem:  # the dial may have been another watch's
            self.endpoint = problem.endpoint or self.endpoint
            raise
        self.endpoint = self._connection.endpoint
        self._caller.nodes.topology.placed(self._connection.node_id, self.loop.time())

    async def _dial(self, avoid: set[str]) -> WatchConnection:
        nodes, deadline = self._caller.nodes, Deadline(self._caller.settings.connect_timeout_s)
        if self._at_leader:
            self._caller.seek_leader()
        pool = await nodes.choose(avoid, deadline, prefer_leader=self._at_leader)
        self.endpoint, target = pool.endpoint, nodes.leader if nodes.topology.leads else ""
        connection = await pool.connect(deadline)
        while nodes.holds_calls:
            connection.abort()
            await nodes.await_agreement(deadline)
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
        self._caller.refusals.judge(problem, self._connection, self._logins, self.loop.time(), self._caller.nodes)
        return self._gone(problem, history) if isinstance(problem, TransactionTooOldError) else problem

    def _gone(self, problem: KvorumError, new_from: str | None) -> HistoryGoneError:
        """The error for a refusal as too old, which may name the point from which all is new to this watch."""
        if not new_from:
            causes = "the watch fell behind the history that is kept, or the cluster was restored from a backup"
            text = f"{problem} ({causes})"
            return HistoryGoneError(text, code=problem.code, endpoint=problem.endpoint)
        version = version_of(new_from)
        kind = _HistoryWentBackError if version < (self.position or 0) else HistoryGoneError
        gone = kind(str(problem), code=problem.code, endpoint=problem.endpoint)
        gone._new_after = version  # noqa: SLF001 - of this package
        self._caller.points.remember(version, new_from)
        return gone


class _HistoryWentBackError(HistoryGoneError, FutureVersionError):
    """The new history began before the watch's version. A program may catch that as either of the two errors."""

    retryable = False


class _Trouble:
    """The failures of a watch since its latest reply."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._start = Deadline(caller.settings.timeout_s)
        self.avoid: set[str] = set()
        self.failures = self._useless = 0

    def judge(self, problem: KvorumError, *, has_begun: bool, wanted_at: float) -> None:
        """Raise if the watch ends with this failure. The time for its start runs only once a read waits."""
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
        is_late = self._start.remaining + max(wanted_at - self._start.begun, 0) <= 0
        if _is_final(problem) or self._useless > known or (not has_begun and is_late):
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
        return isinstance(problem, UnavailableError | TooLargeError | InvalidRequestError) and not problem.retryable
    return rule_of(problem.code).read is Retry.FAIL and not problem._passing  # noqa: SLF001 - of this package


def _final(problem: KvorumError) -> KvorumError:
    """The error that the caller sees."""
    if type(problem) is FutureVersionError:
        text = f"{problem} (the version is of another cluster, or this one was restored from a backup)"
        return FutureVersionError(text, code=problem.code, endpoint=problem.endpoint)
    if type(problem) is KvorumError or not problem.outcome_known:
        return UnavailableError(str(problem), code=problem.code, endpoint=problem.endpoint)
    return problem
