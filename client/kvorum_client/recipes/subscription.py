"""
A feed of commits whose position is stored by the transactions that handle its changes.

A lock picks the program that runs it, and each transaction confirms that lock. After any doubt the program gives the
lock up, so that no commit of its own can still land, and reads the position anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import logging
import math
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.outage import PAUSE_S_MAX as RETRY_S
from kvorum_client._base.outage import Outage
from kvorum_client.database import (
    AsyncLock,
    Change,
    ConflictError,
    InvalidRequestError,
    KvorumError,
    LeaseLostError,
    TooLargeError,
    TransactionTooOldError,
    UnavailableError,
)
from kvorum_client.database.watches.changes import change_of, watched_range
from kvorum_client.database.watches.commit_position import Position, position_text, read_position
from kvorum_client.database.watches.commit_reader import CommitReader
from kvorum_client.recipes.checks import must_be_async
from kvorum_client.recipes.stop import Stop, watch_task
from kvorum_client.toolkit import LEASE_TTL, SUBSCRIPTION, Bridge, monotonic, new_lock, on_loop, ttl_of
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client import Transaction as ClientTransaction
    from kvorum_client.database import AsyncDatabase, AsyncTransaction, Database, Transaction
    from kvorum_client.database.watches.commit_reader import Step
    from kvorum_client.toolkit import Key, Seconds

    _Handler = Callable[[AsyncTransaction, Change], Awaitable[object]]
    _Item = tuple[Change, bytes | None, int]
    """A change, its packed key unless it is ``cleared``, and the version of its commit. That is 0 if it is initial."""

FAMILY: Final = "kvorum.subscriptions"
"""Column family of the positions, so that no subscription hears of them."""

IDLE_S: Final = 60.0
"""How often the position moves while nothing changes: history ends by time, also where nothing is written."""

GROWTH: Final = 1.05
"""Of a batch that had to be halved, with each commit."""

TRIES: Final = 8
"""Of a transaction that may as well be smaller. One that holds a single commit tries until its timeout."""

ROUNDS_MAX: Final = 16
"""How often in a row a handler may write a followed key in answer to its own write."""

_log: Final = logging.getLogger("kvorum")


class _KeepsFailingError(Exception):
    """A transaction has used its tries."""


class AsyncSubscription:
    """
    A durable watch: calls a handler for each change in order, and commits the handler's writes exactly once.

    ```python
    async def index(tr, change):
        ...

    await kvorum.AsyncSubscription(db, "search index", "product").run(index)
    ```

    The position is stored, so the subscription resumes after a restart. Of all processes that run the subscription, one
    is active and the others stand by.

    The changes of one commit are handled in one transaction, unless that exceeds a transaction's size or time,
    or conflicts until its timeout. Of the followed keys, the handler may write only that of its change.
    That write comes back as a change. A handler that answers more than 16 in a row ends the run.

    The first change has ``cleared`` set and the key ``start``: the handler should drop all that it has derived. One
    change for each existing key follows. The subscription starts over in this way if its position is older than the
    retained history, or if it is given other keys.

    Args:
        db: The database whose keys to watch.
        name: Identifies the subscription, and its stored position.
        start: Whole elements that the watched keys begin with, as for `AsyncDatabase.watch`.
        prefix: A text prefix of the watched keys, as for `AsyncDatabase.watch`.
        batch: Waiting commits share a transaction up to this number of changes. A larger commit gets its own.
        ttl: Seconds after which a standby process takes over from a dead one.
    """

    def __init__(
        self,
        db: AsyncDatabase,
        name: Key,
        start: Key = (),
        *,
        prefix: Key = None,
        batch: int = 100,
        ttl: Seconds = 10.0,
    ) -> None:
        if type(batch) is not int or batch < 1:
            msg = f"batch is {batch!r}; it must be an int of 1 or more"
            raise InvalidRequestError(msg)
        self._db = must_be_async(db)
        self._name = name
        self._key = (db.space / name).pack("position")
        self._history_key = (db.space / name).pack("history")
        """A commit under way can carry a position past a revert. Earlier releases allow no more fields in `_key`."""
        self._start = start
        self._range = db.space.range(start, prefix=prefix)
        self._watched = watched_range(db.space, start, prefix)
        self._batch = batch
        self._fitting: float = batch
        """How many changes a transaction is thought to hold."""
        self._splits = False
        """Whether the present commit has proved too much for one transaction."""
        self._hopeless: float = math.inf
        """A commit of so many changes has conflicted until its timeout, and none as large has succeeded since."""
        self._handled_s = 0.0
        """How long the handler took for a transaction that has not committed."""
        self._rounds: dict[int, int] = {}
        """By version, the own commits that will come back as changes, and how many own commits have led to each."""
        self._ttl = ttl_of(ttl, LEASE_TTL)
        self._stop = Stop()

    async def run(self, handler: Callable[[AsyncTransaction, Change], Awaitable[object]]) -> None:
        """
        Await ``handler(tr, change)`` for each change until `stop`. Waits out outages and an exceeded quota.

        Like any transaction function, the handler may be called again for the same change. If the handler raises, `run`
        raises too. The next run then starts with the first change of the failed transaction.
        """
        outage = Outage(self._db.client, "subscription %s waits: %s", repr(self._name))
        while not self._stop.is_set:
            pause_s = RETRY_S
            # A handler that keeps the interpreter lock keeps the lease from being renewed, and would do so each time.
            ttl = max(self._ttl, 3 * self._handled_s)
            lock = new_lock(self._db, self._name, SUBSCRIPTION, ttl=ttl)
            try:
                await on_loop(self._stop.wait(None, lock.acquire))
                if lock.token:
                    await self._follow(lock, handler)
            except KvorumError as problem:
                if not outage.waits_out(problem):
                    raise
                pause_s = outage.pause_s(problem)
            finally:
                await on_loop(_let_go(lock))
            await on_loop(self._stop.wait(pause_s))

    def stop(self) -> None:
        """Make `run` return after its current transaction; later runs return at once. Any thread may call this."""
        self._stop.set()

    async def _stored_position(self, tr: ClientTransaction) -> tuple[Position | None, int]:
        """The position, and how many changes after it an earlier release has handled."""
        stored, history = await tr.get_many([self._key, self._history_key], family=FAMILY)
        fields: Any = unpack(stored or b"")
        if fields[:2] == self._range and fields[2] is not None:
            return Position(fields[2], (history or b"").decode()), fields[3]
        return (read_position(fields[3], *self._watched) if fields[:3] == (None, *self._watched) else None), 0

    def _store(self, tr: ClientTransaction, position: Position) -> None:
        """Within a load or a commit, the position has a form at which earlier releases start over."""
        if position.is_whole:
            fields = pack((*self._range, position.version, 0))
        else:
            fields = pack((None, *self._watched, position_text(position, *self._watched)))
        tr.set(self._key, fields, family=FAMILY)
        tr.set(self._history_key, position.point.encode(), family=FAMILY)

    async def _follow(self, lock: AsyncLock, handler: _Handler) -> None:
        after, handled = await self._db.client.run(self._stored_position)
        reader = CommitReader(self._db.client, *self._watched, after, f"subscription {self._name!r}")
        self._splits = False
        try:
            while True:
                wait_s = IDLE_S if reader.is_loaded and not handled else None
                await on_loop(self._stop.wait(wait_s, functools.partial(_read_changes, reader)))
                if self._stop.is_set:
                    return
                if reader.steps and reader.steps[0].starts_over:
                    await self._begin(lock, handler, reader.steps)
                elif reader.steps:
                    del reader.steps[0].events[:handled]
                    await self._hand_out(lock, handler, reader.steps)
                elif reader.position is not None:
                    await self._handle(lock, handler, [], reader.position)
                handled = 0
        finally:
            await on_loop(_hang_up(reader))

    async def _begin(self, lock: AsyncLock, handler: _Handler, steps: deque[Step]) -> None:
        """Give the handler a clear before each load, even the first: an import may bring its data but no position."""
        page = steps[0] = steps[0]._replace(starts_over=False)
        position = page.split(0)[0].position if page.events else page.position
        await self._handle(lock, handler, [(Change(self._start, None, cleared=True), None, 0)], position)

    async def _hand_out(self, lock: AsyncLock, handler: _Handler, steps: deque[Step]) -> None:
        """Handle one batch, in as few transactions as can hold it."""
        batch = deque(_take(steps, self._batch, splits=self._splits))
        while batch:
            taken = _take(batch, self._fitting, splits=self._splits)
            if not await self._try(lock, handler, taken):
                batch.extendleft(reversed(taken))

    async def _try(self, lock: AsyncLock, handler: _Handler, steps: list[Step]) -> bool:
        """Handle steps in one transaction; False if they have proved too much, so that the next one takes half."""
        changes = [
            (change_of(event, self._db.space, self._db.codec), event.key, 0 if step.is_page else event.version)
            for step in steps
            for event in step.events
        ]
        count, position, is_commit = len(changes), steps[-1].position, self._is_one_commit(steps)
        is_patient = count <= 1 or (is_commit and count < self._hopeless)
        try:
            await self._handle(lock, handler, changes, position, math.inf if is_patient else TRIES)
        except (TooLargeError, TransactionTooOldError, ConflictError, _KeepsFailingError) as problem:
            if count <= 1:
                raise
            self._shrink(count, problem, is_commit=is_commit)
            return False
        if count >= self._hopeless:
            self._hopeless = math.inf
        self._fitting, self._splits = min(self._fitting * GROWTH, self._batch), bool(position.partly)
        return True

    def _is_one_commit(self, steps: list[Step]) -> bool:
        return not (self._splits or steps[0].is_page or any(step.events for step in steps[1:]))

    def _shrink(self, count: int, problem: Exception, *, is_commit: bool) -> None:
        self._fitting = min(count // 2, self._batch)
        self._splits |= is_commit
        if is_commit and isinstance(problem, ConflictError):
            self._hopeless = count
            _log.warning("subscription %r splits a commit of %d changes: %s", self._name, count, problem)

    async def _handle(
        self, lock: AsyncLock, handler: _Handler, batch: list[_Item], position: Position, tries: float = math.inf
    ) -> None:
        """Commit the handler's writes together with the position after them."""
        versions = {version for _, _, version in batch}
        rounds = min((self._rounds.get(version, 0) for version in versions), default=0)

        async def handled(tr: AsyncTransaction) -> ClientTransaction:
            nonlocal tries
            if (tries := tries - 1) < 0:
                raise _KeepsFailingError
            try:
                await lock.confirm(tr)
            except LeaseLostError as problem:  # unlike that of a handler's own lock, this must not end the run
                raise UnavailableError(str(problem)) from problem
            began = monotonic()
            for change, key, _ in batch:
                since = len(tr.client.scopes.log.operations)
                await _call(handler, tr, change)
                self._must_not_feed_itself(tr.client, since, key, rounds)
            self._handled_s = monotonic() - began
            self._store(tr.client, position)
            return tr.client

        committed = await self._db.run(handled)
        self._handled_s = 0
        for version in versions:
            self._rounds.pop(version, None)
        if committed.committed_version and any(committed.scopes.log.within(*self._watched, 0)):
            self._rounds[committed.committed_version] = rounds + 1

    def _must_not_feed_itself(self, tr: ClientTransaction, since: int, changed: bytes | None, rounds: int) -> None:
        """Only the changed key may be written: another could come back as an initial value, which names no writer."""
        for write in tr.scopes.log.within(*self._watched, since):
            if write.key != changed or write.type == "CLEAR_RANGE":
                advice = "follow fewer keys, or write only the key of the change"
            elif rounds > ROUNDS_MAX:
                advice = "write nothing if the key needs no change"
            else:
                continue
            key: Any = write.key
            with contextlib.suppress(ValueError):  # the bound of a clear
                key = self._db.space.unpack(key)
            msg = f"the handler of subscription {self._name!r} writes {key!r}, which the subscription follows, so it "
            raise InvalidRequestError(msg + f"could handle its own writes without end: {advice}")


async def _read_changes(reader: CommitReader) -> None:
    """Wait until the first step has something for the handler."""
    steps = reader.steps
    while not steps or not (steps[0].events or steps[0].starts_over):
        if steps:
            steps.popleft()
        else:
            await reader.read()


def _take(steps: deque[Step], most: float, *, splits: bool) -> list[Step]:
    """Remove steps with up to so many changes. A larger commit comes alone, and whole unless it ``splits``."""
    if (splits or steps[0].is_page) and len(steps[0].events) > most:
        steps.extendleft(reversed(steps.popleft().split(int(most))))
    taken = [steps.popleft()]
    count = len(taken[0].events)
    while steps and not steps[0].starts_over and count + len(steps[0].events) <= most:
        count += len(steps[0].events)
        taken.append(steps.popleft())
    return taken


async def _call(handler: _Handler, tr: AsyncTransaction, change: Change) -> None:
    is_cancelled = watch_task()
    running: Any = handler(tr, change)
    if not inspect.isawaitable(running):
        msg = f"{handler!r} is no async function: write async def, or use Subscription"
        raise TypeError(msg)
    try:
        await running
    except asyncio.CancelledError as problem:
        if is_cancelled():
            raise
        msg = "the handler has awaited something that was cancelled"  # else the run would end without a word
        raise RuntimeError(msg) from problem


async def _hang_up(reader: CommitReader) -> None:
    reader.hang_up()


async def _let_go(lock: AsyncLock) -> None:
    if lock.token:
        with contextlib.suppress(KvorumError):  # it is lost, or given up in the background
            await lock.release()


class Subscription:
    """
    A durable watch: calls a handler for each change in order, and commits the handler's writes exactly once.

    This is `AsyncSubscription` for code without asyncio, with the same arguments.
    """

    def __init__(
        self, db: Database, name: Key, start: Key = (), *, prefix: Key = None, batch: int = 100, ttl: Seconds = 10.0
    ) -> None:
        self._bridge = Bridge(db)
        self._logic = AsyncSubscription(self._bridge.db, name, start, prefix=prefix, batch=batch, ttl=ttl)

    def run(self, handler: Callable[[Transaction, Change], object]) -> None:
        """Call ``handler(tr, change)`` in this thread until `stop`; see `AsyncSubscription.run`."""
        self._bridge.drive(self._logic.run(self._bridge.handler(handler)))

    def stop(self) -> None:
        """Make `run` return after its current transaction; later runs return at once. Any thread may call this."""
        self._logic.stop()
