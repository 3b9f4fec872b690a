"""One granted lease, from its grant to its end: what `AsyncLease` and `AsyncLock` are made of."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Final, Self

from kvorum_client.errors import (
    ClientClosedError,
    KvorumError,
    LeaseLostError,
    LeaseNotFoundError,
    OutcomeUnknownError,
    TransactionTooOldError,
)

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager
    from types import TracebackType

    from kvorum_client.client import KvorumClient

RENEWALS: Final = 3
"""How often a lease is renewed within its time."""

PAUSE_S: Final = 0.1
"""Before a call that has failed is made again."""

DRIFT: Final = 0.01
"""By how much a lease ends earlier here than in the cluster, as a share of its time: clocks run unequally."""


def is_transient(problem: KvorumError) -> bool:
    """Whether it comes from an outage or from other programs, so that a later attempt may succeed."""
    return (
        problem.retryable
        or problem.retry_transaction
        or isinstance(problem, OutcomeUnknownError | TransactionTooOldError)
    )


class Renewal:
    """Renews a lease through any outage, until it is stopped or the cluster says that the lease has ended."""

    def __init__(self, client: KvorumClient, lease: int, ttl: float, sent: float) -> None:
        self.id = lease
        self._client = client
        self._ttl = ttl
        self._sent = sent
        """When the latest grant or renewal was sent that the cluster has acknowledged."""
        self._loop = asyncio.get_running_loop()
        self._process = os.getpid()
        self._alarm: asyncio.Timeout | None = None
        """Cancels the block; None before that has begun."""
        self._task = asyncio.create_task(self._keep())

    @classmethod
    async def grant(cls, client: KvorumClient, ttl: float) -> Self:
        """Get a new lease."""
        sent = asyncio.get_running_loop().time()
        return cls(client, await client.grant_lease(ttl), ttl, sent)

    @property
    def ended(self) -> bool:
        """Whether it is not renewed any more."""
        return self._task.done()

    @property
    def is_late(self) -> bool:
        """Whether a renewal should have been acknowledged by now."""
        return self._loop.time() > self._sent + self._ttl / RENEWALS

    @property
    def lost(self) -> bool:
        """Whether it may have ended in the cluster since its block began."""
        alarm = self._alarm
        return alarm is not None and (self.ended or alarm.expired() or self._loop.time() >= self._end)

    @property
    def _end(self) -> float:
        return self._sent + self._ttl * (1 - DRIFT)

    async def _keep(self) -> None:
        while True:
            await asyncio.sleep(max(PAUSE_S, self._sent + self._ttl / RENEWALS - self._loop.time()))
            try:
                await self.renew()
            except LeaseNotFoundError:
                self._set_alarm(self._loop.time())
                return
            except ClientClosedError:
                return
            except KvorumError:
                continue  # the alarm ends the block if this lasts too long

    async def renew(self) -> None:
        """Give it its whole time again; raises LeaseNotFoundError if it has ended."""
        sent, between_s = self._loop.time(), self._ttl / RENEWALS
        # Half of the time between two renewals for one node: another one takes over if the leader hangs.
        await self._client.renew_lease(self.id, timeout_s=self._ttl - between_s, attempt_s=between_s / 2)
        self._sent = max(self._sent, sent)
        self._set_alarm(self._end)

    def _set_alarm(self, when: float) -> None:
        if self._alarm is not None and not self._alarm.expired():
            self._alarm.reschedule(when)

    async def begin_block(self) -> None:
        """From now on the running task is cancelled before the lease can end."""
        self._alarm = await asyncio.timeout_at(self._end).__aenter__()

    async def end_block(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Revoke the lease; raises LeaseLostError if it has not lasted."""
        assert self._alarm is not None
        if self._process != os.getpid():
            return  # a forked child leaves the block; the lease is its parent's
        self._task.cancel()
        try:
            await self._alarm.__aexit__(kind, problem, traceback)
        except TimeoutError:
            msg = f"the lease was not renewed within {self._ttl:g} s: the cluster could not be reached, or has ended it"
            raise _lost(msg) from problem
        try:
            await self._client.revoke_lease(self.id, timeout_s=self._ttl)
        except LeaseNotFoundError:
            if problem is None:
                msg = "the lease had ended in the cluster before its block did"
                raise _lost(msg) from None
        except KvorumError:
            self.give_up()
            if problem is None:
                raise

    def give_up(self) -> asyncio.Task[None]:
        """Revoke it in the background: left alone, it would get its whole time again after an outage."""
        self._task.cancel()
        self._task = asyncio.create_task(self._revoke())
        return self._task

    async def _revoke(self) -> None:
        while True:
            try:
                return await self._client.revoke_lease(self.id)
            except KvorumError as problem:
                if not is_transient(problem):
                    return None
            await asyncio.sleep(PAUSE_S)


class Holding:
    """The block of a lease or a lock in a task of its own, so that any task or thread can begin and end it."""

    def __init__(self, held: AbstractAsyncContextManager[object]) -> None:
        self._held = held
        self._task: asyncio.Task[None] | None = None
        self.end = asyncio.Event()
        """Ends the block."""

    async def begin(self) -> None:
        """Wait until the block has begun."""
        begun = asyncio.Event()
        self._task = asyncio.create_task(self._hold(begun))
        self._task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the block may never end
        waiting = asyncio.create_task(begun.wait())
        try:
            await asyncio.wait((waiting, self._task), return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            self._task.cancel()
            raise
        finally:
            waiting.cancel()
        if self._task.done():
            await self._task

    async def _hold(self, begun: asyncio.Event) -> None:
        async with self._held:
            begun.set()
            await self.end.wait()

    async def given_up(self, within_s: float) -> None:
        """Wait until it is out of the queue: the program may close the database next."""
        if self._task is not None:
            await asyncio.wait((self._task,), timeout=within_s)

    async def finish(self) -> None:
        """End the block; raises LeaseLostError if it was lost before."""
        assert self._task is not None
        self.end.set()
        await asyncio.shield(self._task)


def _lost(text: str) -> LeaseLostError:
    """The error that ends a block. It says nothing about the block's writes: one may even be under way still."""
    problem = LeaseLostError(text)
    problem.outcome_known = False
    return problem
