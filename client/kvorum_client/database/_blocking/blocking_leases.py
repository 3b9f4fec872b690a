"""`Lease` and `Lock`: the same as `AsyncLease` and `AsyncLock` for code without asyncio."""

from __future__ import annotations

import os
import threading
from typing import TYPE_CHECKING, Self

from kvorum_client._base.interrupts import is_interrupt
from kvorum_client.database._aio import leases
from kvorum_client.database._aio.leases import ENTERED_BEFORE, must_be_transaction
from kvorum_client.database._aio.renewal import Holding
from kvorum_client.database._blocking.blocking_transaction import Transaction
from kvorum_client.errors import KvorumError

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client.database._aio.given import Seconds
    from kvorum_client.database._aio.leases import AsyncLease, AsyncLock, LockHolder
    from kvorum_client.database._blocking.loop_thread import LoopThread


class _Held:
    """Something that lasts for a block, kept alive on the loop while the block runs in its own thread."""

    def __init__(self, held: AsyncLease | AsyncLock, holding: Holding, thread: LoopThread) -> None:
        self._held = held
        self._thread = thread
        self._holding = holding
        self._entered = threading.Lock()

    @property
    def lost(self) -> bool:
        """Whether it has ended although the block still runs: stop what must not be done twice."""
        return self._held.lost

    def __enter__(self) -> Self:
        if not self._entered.acquire(blocking=False):
            raise RuntimeError(ENTERED_BEFORE)
        try:
            self._begin(self._holding)
            return self  # noqa: TRY300 - an interrupt may come until then
        except BaseException:
            self._abandon(self._holding)
            raise

    def _begin(self, holding: Holding) -> None:
        self._thread = self._thread.here()
        self._thread.run(holding.begin())

    def _abandon(self, holding: Holding) -> None:
        """Ctrl-C or a gevent timeout may come when it is held already; it would be renewed for ever."""
        self._thread.loop.call_soon_threadsafe(holding.give_up)
        if self._thread.process == os.getpid() and not self._thread.is_current:
            self._thread.call(holding.given_up(leases.LEAVE_S))

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """End it; raises LeaseLostError if it was lost before, unless the block failed for another reason."""
        try:
            self._finish(self._holding)
        except BaseException as error:
            if _is_unfinished(error):
                self._thread.loop.call_soon_threadsafe(self._holding.give_up)
                raise
            if problem is None:
                raise

    def _finish(self, holding: Holding) -> None:
        if self._thread.process == os.getpid():  # else a forked child leaves the block; its parent still holds this
            self._thread.run(holding.finish())


def _is_unfinished(error: BaseException) -> bool:
    """Whether a release was interrupted, and has to go on in the background."""
    return not isinstance(error, KvorumError) or is_interrupt(error)


class Lease(_Held):
    """A lease that is renewed for as long as the ``with`` block runs; see `Database.lease`."""

    def __init__(self, lease: AsyncLease, thread: LoopThread) -> None:
        super().__init__(lease, Holding(lease._take), thread)  # noqa: SLF001 - one class in two faces
        self.lease = lease

    @property
    def id(self) -> int:
        """Its name in the cluster, once the block has begun."""
        return self.lease.id

    @property
    def ttl(self) -> float:
        """Seconds that the cluster waits for a renewal."""
        return self.lease.ttl


class Lock(_Held):
    """A lock that one program holds at a time; see `Database.lock`."""

    def __init__(self, lock: AsyncLock, thread: LoopThread) -> None:
        super().__init__(lock, lock._holding(), thread)  # noqa: SLF001 - one class in two faces
        self.lock = lock

    @property
    def token(self) -> int:
        """Larger for every later holder: other systems can refuse whoever shows a smaller one."""
        return self.lock.token

    @property
    def lease_id(self) -> int | None:
        """The lease that keeps it, for keys that shall end with it; None before it was asked for."""
        return self.lock.lease_id

    def acquire(self, blocking: bool = True, timeout: Seconds | None = None) -> bool:  # noqa: FBT001, FBT002 - as in threading
        """Take it until `release`; False if somebody else holds it for too long. See `AsyncLock.acquire`."""
        lock, holding = self.lock, None
        try:
            with lock._acquiring(blocking=blocking, timeout=timeout) as holding:  # noqa: SLF001 - one class in two faces
                self._begin(holding)
            return lock._acquired is holding  # noqa: SLF001, TRY300 - an interrupt may come until then
        except BaseException:
            if holding is not None:
                self._abandon(holding)
                if lock._acquired is holding:  # noqa: SLF001 - as above
                    lock._let_go()  # noqa: SLF001 - as above
            raise

    def release(self) -> None:
        """End what `acquire` began, from any thread; raises LeaseLostError if the lock was lost before."""
        holding = self.lock._acquired  # noqa: SLF001 - one class in two faces
        try:
            self._finish(self.lock._let_go())  # noqa: SLF001 - as above
        except BaseException as error:
            if holding is not None and _is_unfinished(error):
                self._thread.loop.call_soon_threadsafe(holding.give_up)
            raise

    def holder(self) -> LockHolder | None:
        """Who holds it now, this program or another one; None if it is free."""
        return self._thread.here().call(self.lock.holder())

    def holders(self) -> list[LockHolder]:
        """Who holds it now, the oldest first: several only if it is the permit of a semaphore."""
        return self._thread.here().call(self.lock.holders())

    def locked(self) -> bool:
        """Whether anybody holds it now."""
        return self._thread.here().call(self.lock.locked())

    def confirm(self, tr: Transaction) -> None:
        """Have a transaction commit only if this program holds the lock; raises LeaseLostError if it does not."""
        must_be_transaction(tr, Transaction)
        tr._thread.run(self.lock.confirm(tr.transaction))  # noqa: SLF001 - in turn with its reads and its commit
