"""
Keeps a mirror's snapshot current, on one event loop at a time.

A watch brings the changes. Its node may lag, so only a refresh, which asks the leader, says how old the snapshot is.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import math
import os
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum_client._base.outage import PAUSE_S, Outage, outlasted
from kvorum_client._calls.batches import key_pages
from kvorum_client._calls.points import in_one_term
from kvorum_client._calls.watch import EVENTS_MAX, watch_request
from kvorum_client.database.watches.changes import _Present
from kvorum_client.database.watches.mirror_snapshot import MirrorSnapshot
from kvorum_client.errors import (
    ClientClosedError,
    KvorumError,
    ProtocolViolationError,
    TooLargeError,
    TransactionTooOldError,
    UnavailableError,
)
from kvorum_idl.clock import monotonic, steady

if TYPE_CHECKING:
    from kvorum_client._api.client import KvorumClient
    from kvorum_client._calls.calls import Caller
    from kvorum_client.database.values.codecs import Codec
    from kvorum_client.results import WatchRange
    from kvorum_client.subspace import Subspace

REFRESH_S: Final = 5.0
"""From this age on, a reply of the watch starts a refresh: just then the node has little history to search."""
REFRESH_S_MAX: Final = 15.0
RETRY_S_MAX: Final = 60.0
"""The longest pause of a mirror that is too large or forbidden."""
FORK_SILENCE_S: Final = 2.0
"""A child's first read gives up on a cluster that is silent, or has no leader, for so long."""
FORK_REFUSED_S: Final = 0.25
"""The same if no address takes a connection. One address may lead to several nodes, so it gets a few tries."""

running: Final[set[object]] = set()
"""In a forked child also the parent's tasks: collecting those would close the parent's connections."""


class Source(Protocol):
    """What a mirror needs of its database."""

    client: KvorumClient
    space: Subspace
    codec: Codec


class Feed:
    """Loads a mirror's snapshot, and keeps it current with a watch and with refreshes."""

    def __init__(self, db: Source, client: KvorumClient, span: WatchRange, max_bytes: int) -> None:
        self._db, self._client, self._span, self._max_bytes = db, client, span, max_bytes
        self._process = self._settled_in = os.getpid()
        """Where its tasks run, and where it was refreshed last or has given that up."""
        self._leader_answered_in: int | None = None
        """The process to which a leader has last told the newest version."""
        self.loop: asyncio.AbstractEventLoop | None = None
        self.state: MirrorSnapshot | Exception = RuntimeError("the mirror is not loaded: use await or async with")
        """The snapshot, or the error that reads raise."""
        self._point = ""
        """The highest point of the snapshot's history. A node of another history refuses a call that names it."""
        self._refreshed_at = self._refreshed_really_at = self._failed_at = -math.inf
        """The second is in real time: the clock of a loop may stop with the loop."""
        self._failure: KvorumError | None = None
        self._outgrown_at = 0
        """A version at which the keys did not fit."""
        self.closed = False
        self._refreshing, self._due = asyncio.Lock(), asyncio.Event()
        self._keeper: asyncio.Task[None] | None = None
        self._watcher: asyncio.Task[None] | None = None

    @property
    def caller(self) -> Caller:
        """The caller that sends the feed's requests. After a fork, the child gets its own."""
        return self._client.caller

    @property
    def is_adrift(self) -> bool:
        """Whether its tasks have stayed behind, in a parent process or on a loop that has ended."""
        has_ended = (keeper := self._keeper) is not None and (keeper.done() or keeper.get_loop().is_closed())
        return not self.closed and (has_ended or self._process != os.getpid())

    @property
    def is_inherited(self) -> bool:
        """Whether its snapshot is from a parent process or another feed, and `refresh_after_fork` has yet to end."""
        return not self.closed and self._settled_in != os.getpid()

    @property
    def age(self) -> float:
        """Seconds since the last refresh that succeeded began."""
        if self.loop is None or self.is_adrift:
            return monotonic() - self._refreshed_really_at
        return self.loop.time() - self._refreshed_at

    def resume(self) -> None:
        """If it is adrift, go on from its snapshot on the running loop."""
        if self.is_adrift:
            self.caller.bind(loop := asyncio.get_running_loop())
            if self._process != os.getpid():
                running.add((self._keeper, self._watcher))
            else:
                self._cancel()
            self._refreshed_at, self.loop = loop.time() - self.age, loop
            self._refreshing, self._due, self._failure = asyncio.Lock(), asyncio.Event(), None
            self._process, self._keeper, self._watcher = os.getpid(), None, None
            self._due.set()
            self._start()

    def hand_over(self, client: KvorumClient) -> Feed:
        """End, and return a feed that goes on on the running loop. To that feed, it is as after a fork."""
        heir = copy.copy(self)
        vars(heir).update(_client=client, _process=0, _settled_in=0, _leader_answered_in=None)
        heir.resume()
        self._end()
        return heir

    async def open(self, wait_s: float) -> None:
        """Load in the background, and wait so long for that. An outage raises nothing."""
        self.resume()
        if isinstance(self.state, RuntimeError):
            self.state = UnavailableError("the mirror has no data yet: check mirror.loaded; refresh() raises the cause")
            self._due.set()
            self._start()
        try:
            async with asyncio.timeout(wait_s):
                await asyncio.sleep(0)  # the keeper goes first, so the timeout ends no load
                await self.refresh()
        except (TimeoutError, KvorumError) as problem:
            if isinstance(problem, KvorumError) and not _is_outage(problem):
                raise

    async def refresh_after_fork(self) -> None:
        """Wait for a refresh while the cluster answers. An outage leaves the inherited snapshot, and raises nothing."""
        clock = steady(asyncio.get_running_loop()).time
        began, refresh = clock(), asyncio.create_task(self._try_to_refresh())
        try:
            while not refresh.done() and self.is_inherited and clock() < self._patience_until(began):
                await asyncio.wait([refresh], timeout=FORK_REFUSED_S)
        finally:
            refresh.cancel()  # the keeper goes on
        self._settled_in = os.getpid()

    async def _try_to_refresh(self) -> None:
        with contextlib.suppress(KvorumError):  # reads raise it, unless it is an outage
            await self.refresh()

    def _patience_until(self, began: float) -> float:
        """Each answer prolongs the wait, but not that of a node without a leader."""
        nodes = self.caller.nodes
        if all(pool.address.unreachable for pool in nodes.pools.values()):
            return began + FORK_REFUSED_S
        has_leader = nodes.topology.leads or self._leader_answered_in == os.getpid()
        answered_at = max(began, nodes.heard_at) if has_leader else began
        return min(answered_at + FORK_SILENCE_S, began + self.caller.settings.timeout_s)

    def _start(self) -> None:
        """Refresh in the background from now on, outside the caller's trace."""
        if self._keeper is None:
            self.loop = steady(asyncio.get_running_loop())
            self._keeper = asyncio.create_task(self._keep(), context=contextvars.Context())
            self._keeper.add_done_callback(self._keeper_ended)
            running.add(self)

    def _keeper_ended(self, keeper: asyncio.Task[None]) -> None:
        """A loop that cancels all tasks is mostly about to close, and would abandon new ones. So wait and see."""
        if not keeper.cancelled():
            self.close()
        elif not self.closed:
            keeper.get_loop().call_later(REFRESH_S_MAX, self.resume)

    def close(self) -> None:
        """Any thread may call this, also the garbage collector's."""
        self._end()
        self.state = ClientClosedError("the mirror or its database is closed")

    def _end(self) -> None:
        self.closed = True
        if self._process == os.getpid():
            running.discard(self)
            self._cancel()

    def _cancel(self) -> None:
        for task in filter(None, (self._keeper, self._watcher)):
            with contextlib.suppress(RuntimeError):  # the loop is closed
                task.get_loop().call_soon_threadsafe(task.cancel)

    async def refresh(self) -> None:
        """Take in every write and expiry from before this call. Calls that wait together share the outcome."""
        self.resume()
        clock = steady(asyncio.get_running_loop()).time
        called_at = clock()
        async with self._refreshing:
            self._must_be_open()
            if self._refreshed_at > called_at:
                return
            if self._failure is not None and self._failed_at > called_at:
                raise copy.copy(self._failure)
            began = clock(), monotonic()
            try:
                if not await self._catch_up():
                    await self._load()
            except KvorumError as problem:
                self._failure, self._failed_at = copy.copy(problem), clock()
                self._note(problem)
                raise
            self._refreshed_at, self._refreshed_really_at = began
            self._settled_in = os.getpid()
            self._due.clear()
            self._start()
            if (self._watcher is None or self._watcher.done()) and not isinstance(state := self.state, Exception):
                self._watcher = asyncio.create_task(self._watch(state.version), context=contextvars.Context())

    async def _keep(self) -> None:
        outage, retry_s = Outage(self._client, "a mirror is not current: %s"), 1.0
        wait_s = REFRESH_S_MAX
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._due.wait()
            try:
                await self._must_be_worth_a_try()
                await self.refresh()
            except ClientClosedError:
                return
            except KvorumError as problem:
                pause_s = outage.pause_s(problem)
                if _is_outage(problem):
                    await asyncio.sleep(pause_s)
                    self._due.set()
                else:  # if the program's own refresh succeeds meanwhile, the new watch ends this wait
                    wait_s = self.caller.random.uniform(retry_s / 2, retry_s)
                    retry_s = min(2 * retry_s, RETRY_S_MAX)
                    self._due.clear()
            else:
                retry_s, wait_s = 1.0, REFRESH_S_MAX
                await asyncio.sleep(PAUSE_S)  # a watch that fails at once must not make this loop spin

    async def _must_be_worth_a_try(self) -> None:
        """Keys that did not fit are loaded again only after one of them has changed."""
        if isinstance(state := self.state, TooLargeError):
            try:
                reply = await self._changes_after(self._outgrown_at, self._point, limit=1)
            except KvorumError:
                return
            if reply.events:
                return
            self._reached(reply.history)
            self._outgrown_at = max(reply.resume_version, self._outgrown_at)
            raise copy.copy(state)

    async def _changes_after(self, version: int, point: str, limit: int = EVENTS_MAX) -> Any:
        """Ask without waiting. Raises TransactionTooOldError if the store's history lacks the point."""
        return await self.caller.call("watch", watch_request([self._span], version, 0, limit, history=point))

    def _reached(self, point: str) -> None:
        self._point = max(self._point, point)

    async def _watch(self, version: int) -> None:
        try:
            async with self._client.watch(ranges=[self._span], from_version=version) as watch:
                watch.ahead.give_way()
                calls = watch.calls
                calls.history = self._point
                while True:
                    events = await calls.read()
                    calls.ask()  # the next reply may come while these events are applied
                    self._reached(calls.history)
                    self._advance(events, calls.position)
                    if asyncio.get_running_loop().time() - self._refreshed_at >= REFRESH_S:
                        self._due.set()
        except KvorumError as problem:
            self._note(problem)
        self._due.set()

    async def _catch_up(self) -> bool:
        """Fetch the changes up to the newest version. False if the keys must be loaded instead."""
        if isinstance(before := self.state, Exception):
            return False
        newest = await self.caller.read_version("read_index")
        self._leader_answered_in = os.getpid()
        with contextlib.suppress(TransactionTooOldError):
            if newest.read_version >= before.version and await self._reach(newest, before.version):
                return not newest.backlog_version or await self._has_no_expired_key()
        return False

    async def _has_no_expired_key(self) -> bool:
        """No watch tells of an expired key before its deletion. A count misses it at once."""
        if isinstance(state := self.state, Exception):
            return False
        fields: dict[str, object] = {"begin_key": self._span.begin, "end_key": self._span.end, "count_only": True}
        pages = key_pages(self.caller.call, fields | {"read_version": state.version}, None, one_moment=True)
        return len(state) == sum([page.count async for page in pages])

    async def _reach(self, newest: Any, version: int) -> bool:
        """Go from a version to that of a reply of getReadVersion. Raises TransactionTooOldError in another history."""
        point = newest.history
        if not in_one_term(point, self._point):
            point = (await self._changes_after(version, self._point, limit=1)).history
        self._reached(point)
        while not isinstance(state := self.state, Exception):
            if state.version >= newest.read_version:
                return True
            reply = await self._changes_after(state.version, self._point)
            self._reached(reply.history)
            self._advance(reply.events, reply.resume_version)
            if reply.resume_version <= state.version:  # a follower that lags
                await asyncio.sleep(PAUSE_S)
        return False

    async def _load(self) -> None:
        """Read all keys, from one history. Readers keep the old snapshot until the new one is whole."""
        self._end_watch()
        while True:
            present = _Present(self._client, self._span.begin, self._span.end or b"")
            snapshot, version = MirrorSnapshot(self._db.space, self._db.codec), None
            while version is None:
                events, version = await present.read_page()
                snapshot = self._after(snapshot, events, version)
            with contextlib.suppress(TransactionTooOldError):  # the history has changed between the pages
                point = (await self._changes_after(version, present.history, limit=1)).history
                break
        self._must_be_open()
        self.state, self._point = snapshot, max(point, present.history)

    def _advance(self, events: list[Any], version: int | None) -> None:
        if not isinstance(state := self.state, Exception):
            self.state = snapshot = self._after(state, events, version)
            self.caller.points.remember(snapshot.version, self._point)  # a watch may begin there

    def _after(self, snapshot: MirrorSnapshot, events: list[Any], version: int | None) -> MirrorSnapshot:
        snapshot = snapshot._after(events, version or 0)  # noqa: SLF001 - of this package
        if snapshot._bytes > self._max_bytes:  # noqa: SLF001
            self._outgrown_at = events[-1].version
            msg = f"the mirror needs more than max_bytes={self._max_bytes}: mirror fewer keys, or raise max_bytes"
            msg += f" (its range begins at {self._span.begin!r})"
            raise TooLargeError(msg)
        self._must_be_open()
        return snapshot

    def _must_be_open(self) -> None:
        if self.closed:
            msg = "the mirror is closed"
            raise ClientClosedError(msg)

    def _note(self, problem: KvorumError) -> None:
        """An outage leaves the snapshot readable. Any other error replaces it."""
        if not _is_outage(problem):
            self.state = copy.copy(problem)  # without the traceback, which holds the keys
            self._end_watch()

    def _end_watch(self) -> None:
        if self._watcher is not None:
            self._watcher.cancel()
            self._watcher = None
            self._due.set()  # in case the refresh under way is cancelled


def _is_outage(problem: KvorumError) -> bool:
    return outlasted(problem) or isinstance(problem, ProtocolViolationError)  # as from a proxy whose node is away
