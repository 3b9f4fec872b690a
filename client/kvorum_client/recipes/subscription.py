"""
A watch whose position is stored by the transactions that handle its changes.

A lock picks the program that runs it, and each transaction confirms that lock. After any doubt the program gives the
lock up, so that no commit of its own can still land, and reads the position anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.outage import PAUSE_S_MAX as RETRY_S
from kvorum_client._base.outage import Outage
from kvorum_client.database import (
    AsyncLock,
    Change,
    ConflictError,
    FutureVersionError,
    HistoryGoneError,
    InvalidRequestError,
    KvorumError,
    LeaseLostError,
    TooLargeError,
    TransactionTooOldError,
    UnavailableError,
)
from kvorum_client.database.watches.changes import position_of
from kvorum_client.recipes.checks import must_be_async
from kvorum_client.recipes.stop import Stop, watch_task
from kvorum_client.toolkit import LEASE_TTL, SUBSCRIPTION, Bridge, monotonic, new_lock, on_loop, ttl_of
from kvorum_client.tuples import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client import Transaction as ClientTransaction
    from kvorum_client.database import AsyncChanges, AsyncDatabase, AsyncTransaction, Database, Transaction
    from kvorum_client.toolkit import Key, Seconds

    _Handler = Callable[[AsyncTransaction, Change], Awaitable[object]]
    _Position = tuple[int | None, int, str]
    """A version, a number of changes after it, and a point of its history. None: the subscription begins again."""

FAMILY: Final = "kvorum.subscriptions"
"""Column family of the positions, so that no subscription hears of them."""

IDLE_S: Final = 60.0
"""How often the position moves while nothing changes: history ends by time, also where nothing is written."""

GROWTH: Final = 1.05
"""Of a batch that had to be halved, with each commit."""

_log: Final = logging.getLogger("kvorum")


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

    The changes of one commit are handled in one transaction, unless that exceeds a transaction's size or time.

    The first change has ``cleared`` set and the key ``start``: the handler should drop all that it has derived. One
    change for each existing key follows. The subscription starts over in this way if its position is older than the
    retained history, if it is given other keys, or if a range of keys is cleared.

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
        self._start, self._prefix = start, prefix
        self._range = db.space.range(start, prefix=prefix)
        self._batch = batch
        self._fitting: float = batch
        """How many changes a transaction is thought to hold."""
        self._splits = False
        """Whether the present commit has proved too much for one transaction."""
        self._handled_s = 0.0
        """How long the handler took for a transaction that has not committed."""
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

    async def _stored_position(self, tr: ClientTransaction) -> _Position:
        stored, history = await tr.get_many([self._key, self._history_key], family=FAMILY)
        position: Any = (None, None, None, 0) if stored is None else unpack(stored)
        version, handled = position[2:] if position[:2] == self._range else (None, 0)
        return version, handled, (history or b"").decode()

    async def _follow(self, lock: AsyncLock, handler: _Handler) -> None:
        version, handled, history = await self._db.client.run(self._stored_position)
        self._splits = False
        while not self._stop.is_set:
            changes = await on_loop(self._watch(version, history))
            try:
                if version is None:
                    # Also the first time: what the handler keeps may have come by an import, without the position.
                    await on_loop(changes.__aenter__())
                    await self._handle(lock, handler, [Change(self._start, None, cleared=True)], position_of(changes))
                for _ in range(handled):
                    await on_loop(self._stop.wait(None, changes.__anext__))
                await self._hand_out(lock, handler, changes)
            except (HistoryGoneError, FutureVersionError) as problem:
                _log.warning("subscription %r begins again with the present values: %s", self._name, problem)
            finally:
                await on_loop(_close(changes))
            version, handled = None, 0

    async def _watch(self, version: int | None, history: str) -> AsyncChanges:
        if version is not None:
            self._db.client.caller.points.remember(version, history)
        return self._db.watch(self._start, prefix=self._prefix, initial=version is None, from_version=version)

    async def _hand_out(self, lock: AsyncLock, handler: _Handler, changes: AsyncChanges) -> None:
        """Until `stop`, or a clear of many keys: no handler could find out which of them were left at that version."""
        while True:
            batch, positions = await on_loop(self._take(changes))
            if self._stop.is_set:
                return
            cleared = bool(batch) and batch[-1].cleared
            if cleared:  # the new beginning stands for the whole commit of the clear
                whole = max(_ends_of_commits(positions[:-1]), default=0)
                batch, positions = batch[:whole], positions[:whole]
            last = (None, 0, "") if cleared else position_of(changes)
            while (count := await self._handle_some(lock, handler, batch, positions, last)) < len(batch):
                batch, positions = batch[count:], positions[count:]
            if cleared:
                return

    async def _take(self, changes: AsyncChanges) -> tuple[list[Change], list[_Position]]:
        """Wait for a commit, and add those that need no wait, up to a clear; none after `IDLE_S`."""
        batch: list[Change] = []
        positions: list[_Position] = []

        async def add() -> None:
            batch.append(await anext(changes))
            positions.append(position_of(changes))

        async def fill() -> None:
            await add()
            async with asyncio.timeout(0):
                # The rest of a commit needs no wait, because commits arrive whole.
                while (len(batch) < self._batch or changes.beyond) and not batch[-1].cleared:
                    await add()

        await self._stop.wait(IDLE_S, fill)
        return batch, positions

    async def _handle_some(
        self, lock: AsyncLock, handler: _Handler, batch: list[Change], positions: list[_Position], last: _Position
    ) -> int:
        """Handle as many of the first commits as a transaction can hold, by size and time; returns how many changes."""
        ends = _ends_of_commits(positions) or [0]
        while True:
            count = self._count_that_fits(ends)
            try:
                await self._handle(lock, handler, batch[:count], positions[count - 1] if count < len(batch) else last)
            except (TooLargeError, TransactionTooOldError, ConflictError) as problem:
                if count <= 1 or (count == ends[0] and isinstance(problem, ConflictError)):
                    raise
                self._fitting, self._splits = count // 2, count <= ends[0]
            else:
                self._splits = count < ends[0]
                self._fitting = min(self._fitting * GROWTH, self._batch)
                return count

    def _count_that_fits(self, ends: list[int]) -> int:
        """Whole commits, and at least one, unless that one has proved too much."""
        least = min(ends[0], int(self._fitting)) if self._splits else ends[0]
        return max((end for end in ends if end <= self._fitting), default=least)

    async def _handle(self, lock: AsyncLock, handler: _Handler, batch: list[Change], position: _Position) -> None:
        """Commit the handler's writes together with the position after them."""
        version, beyond, history = position

        async def handled(tr: AsyncTransaction) -> None:
            try:
                await lock.confirm(tr)
            except LeaseLostError as problem:  # unlike that of a handler's own lock, this must not end the run
                raise UnavailableError(str(problem)) from problem
            began = monotonic()
            for change in batch:
                await _call(handler, tr, change)
            self._handled_s = monotonic() - began
            tr.client.set(self._key, pack((*self._range, version, beyond)), family=FAMILY)
            tr.client.set(self._history_key, history.encode(), family=FAMILY)

        await self._db.run(handled)
        self._handled_s = 0


def _ends_of_commits(positions: list[_Position]) -> list[int]:
    """After how many changes a commit ends. Each of the present values counts as one commit."""
    return [count for count, (_, beyond, _) in enumerate(positions, 1) if not beyond]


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


async def _close(changes: AsyncChanges) -> None:
    changes.close()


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
