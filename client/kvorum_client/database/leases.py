"""Leases and locks that are kept alive by themselves, and that say so when they cannot be."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
from typing import TYPE_CHECKING, Final, Protocol, Self

from kvorum_client.errors import KvorumError, LeaseLostError, LeaseNotFoundError, UnavailableError
from kvorum_client.results import WatchRange
from kvorum_client.subspace import Subspace
from kvorum_client.transaction import Transaction

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client.client import KvorumClient

RENEWALS: Final = 3
"""How often a lease is renewed within its time. If that fails, it is tried on and on until the time is over."""

PAUSE_S: Final = 0.1
"""Between two renewals if the first one has failed."""

DRIFT: Final = 0.01
"""By how much a lease ends earlier here than in the cluster, as a share of its time: clocks run unequally."""

LOOK_S: Final = 2.0
"""How often a program that waits for a lock asks the leader too: the node at which it watches may hang."""

ENTERED_BEFORE: Final = "a lock or lease can be entered once: call db.lock() or db.lease() for each block"


class AsyncLease:
    """
    A lease that is renewed for as long as the ``async with`` block runs.

    If the cluster cannot be reached in time, the block is cancelled before the lease ends there, and `LeaseLostError`
    is raised in its place. At the end of the block the lease is revoked, and its keys are deleted.
    """

    def __init__(self, client: KvorumClient, ttl: float) -> None:
        self._client = client
        self.ttl = ttl
        """Seconds that the cluster waits for a renewal."""
        self._id = 0
        self._entered = False
        self._alarm: asyncio.Timeout | None = None
        self._renewing: asyncio.Task[None] | None = None

    @property
    def id(self) -> int:
        """Its name in the cluster; raises RuntimeError before the block has begun."""
        if not self._id:
            msg = "the lease has not begun: use it inside of `with db.lease() as lease`, or `async with`"
            raise RuntimeError(msg)
        return self._id

    @property
    def lost(self) -> bool:
        """Whether it may have ended in the cluster. Any thread may ask, also while the event loop is blocked."""
        if self._alarm is None or self._renewing is None:
            return False
        return self._renewing.done() or self._renewing.get_loop().time() >= (self._alarm.when() or 0.0)

    async def __aenter__(self) -> Self:
        if self._entered:
            raise RuntimeError(ENTERED_BEFORE)
        self._entered = True
        clock = asyncio.get_running_loop().time
        sent = clock()
        self._id = await self._client.grant_lease(self.ttl)
        if clock() > sent + self.ttl / RENEWALS:
            # The grant had to wait, perhaps for an election, so little of its time is certain. It ends by itself.
            sent = clock()
            self._id = await self._client.grant_lease(self.ttl)
        self._alarm = asyncio.timeout_at(self._end(sent))
        await self._alarm.__aenter__()
        self._renewing = asyncio.create_task(self._renew(self._alarm, sent))
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._alarm is not None
        assert self._renewing is not None
        self._renewing.cancel()
        try:
            await self._alarm.__aexit__(kind, problem, traceback)
        except TimeoutError:
            msg = f"the lease was not renewed within {self.ttl:g} s: the cluster could not be reached, or has ended it"
            raise LeaseLostError(msg) from problem
        try:
            await self._client.revoke_lease(self.id, timeout_s=self.ttl)
        except LeaseNotFoundError:
            if problem is None:
                msg = "the lease had ended in the cluster before its block did"
                raise LeaseLostError(msg) from None
        except KvorumError:
            if problem is None:
                raise

    def _end(self, sent: float) -> float:
        """When the lease may end, counted from when a request for it was sent."""
        return sent + self.ttl * (1 - DRIFT)

    async def _renew(self, alarm: asyncio.Timeout, sent: float) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(max(PAUSE_S, sent + self.ttl / RENEWALS - loop.time()))
            sent, end = loop.time(), alarm.when() or 0.0
            try:
                # Half of the time between two renewals for one node: another one takes over if the leader hangs.
                attempt_s = self.ttl / RENEWALS / 2
                await self._client.renew_lease(self.id, timeout_s=max(attempt_s, end - sent), attempt_s=attempt_s)
            except LeaseNotFoundError:
                alarm.reschedule(loop.time())
                return
            except KvorumError:
                sent -= self.ttl  # try again at once; the alarm ends it if this lasts too long
                continue
            alarm.reschedule(self._end(sent))


LOCKS: Final = "kvorum.locks"
"""Column family of the queues, so that locks and data of the same name have nothing to do with each other."""

END_OF_NAME: Final = b"\x03"
"""
Stands between the name of a lock and the numbers of its queue. No element of a tuple begins with it, so the queue of
``"job"`` does not contain that of ``("job", 7)``. It is below `BEHIND_ALL`, so a grant for the name covers it.
"""

HELD: Final = "somebody else holds the lock, or this program does: locks are not reentrant"
"""Why a program did not get it in time."""


class HasTransaction(Protocol):
    """An `AsyncTransaction`, as far as a lock needs it."""

    client: Transaction


def must_be_transaction(given: object, kind: type) -> None:
    """Refuse a database in the place of a transaction: its writes would not depend on the lock."""
    if not isinstance(given, kind):
        msg = "confirm needs a transaction: call it in a function that db.run runs, and write in the same one"
        raise TypeError(msg)


class AsyncLock:
    """
    A lock that one program holds at a time; whoever asks first gets it first.

    The block is cancelled as `AsyncLease` says. A program that was paused may still run for a moment after the lock
    went to another one, so whatever must not happen twice should be a transaction that calls `confirm`.
    """

    def __init__(self, client: KvorumClient, name: Subspace, ttl: float, timeout: float | None) -> None:
        self._client = client
        self._queue = Subspace(prefix=name.prefix + END_OF_NAME)
        self._timeout = timeout
        self._lease = AsyncLease(client, ttl)
        self.token = 0
        """Larger for every later holder, from when the lock is held: other systems can refuse a smaller one."""

    @property
    def lost(self) -> bool:
        """Whether somebody else may hold it by now; see `AsyncLease.lost`."""
        return self._lease.lost

    async def __aenter__(self) -> Self:
        await self._lease.__aenter__()
        try:
            self.token = await self._client.run(self._stand_behind)
            ahead = await self._client.run(self._ahead)
            if ahead is not None and self._timeout == 0:
                raise TimeoutError(HELD)
            await self._wait(ahead)
        except BaseException as problem:
            await self._lease.__aexit__(type(problem), problem, problem.__traceback__)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._lease.__aexit__(kind, problem, traceback)

    async def confirm(self, tr: HasTransaction) -> None:
        """Have a transaction commit only if this program still holds the lock; raises LeaseLostError if it does not."""
        must_be_transaction(tr.client, Transaction)
        if await tr.client.get(self._queue.pack(self.token), family=LOCKS) is None:
            msg = "the lock was lost: its lease has ended"
            raise LeaseLostError(msg)

    async def _stand_behind(self, tr: Transaction) -> int:
        """Join the queue after everybody who waits. Read versions grow, so they number those who come."""
        # Of two that join at once, one has to begin again because of this read.
        await tr.get_range(*self._queue.range(), limit=1, reverse=True, family=LOCKS)
        number = await tr.get_read_version()
        holder = json.dumps(f"{socket.gethostname()}, process {os.getpid()}").encode()
        tr.set(self._queue.pack(number), holder, lease=self._lease.id, family=LOCKS)
        return number

    async def _ahead(self, tr: Transaction) -> tuple[bytes, int] | None:
        """The key directly before this one in the queue, if any, and the version at which it was there."""
        begin, _ = self._queue.range()
        found = await tr.get_range(begin, self._queue.pack(self.token), limit=1, reverse=True, family=LOCKS)
        return (found[0].key, await tr.get_read_version()) if found else None

    async def _wait(self, ahead: tuple[bytes, int] | None) -> None:
        """Wait until nobody stands before this one."""
        waiting = asyncio.timeout(self._timeout)
        try:
            async with waiting:
                while ahead is not None:
                    await self._deleted(*ahead)
                    ahead = await self._client.run(self._ahead)
        except TimeoutError:
            if not waiting.expired():
                raise
            raise TimeoutError(HELD) from None

    async def _deleted(self, key: bytes, version: int) -> None:
        """Wait until somebody has left the queue."""
        own = WatchRange(key, key + b"\x00", LOCKS)
        async with self._client.watch(ranges=[own], from_version=version) as watch:
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_S):
                        await anext(watch)  # nothing but its deletion happens to such a key
                        return
                with contextlib.suppress(UnavailableError):  # the lease decides how long that may last
                    if await self._client.get(key, family=LOCKS, consistency="read_index") is None:
                        return
