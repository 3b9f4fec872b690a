"""`Lease` and `Lock`: the same as `AsyncLease` and `AsyncLock` for code without asyncio."""

from __future__ import annotations

import os
import threading
from typing import TYPE_CHECKING, Self

from kvorum_client._base.interrupts import is_interrupt
from kvorum_client.database.locks import aio
from kvorum_client.database.locks.aio import ENTERED_BEFORE, must_be_transaction
from kvorum_client.database.locks.renewal import Holding
from kvorum_client.database.transactions.blocking import Transaction
from kvorum_client.errors import KvorumError

if TYPE_CHECKING:
    from types import TracebackType

    from kvorum_client.database.locks.aio import AsyncLease, AsyncLock, LockHolder
    from kvorum_client.database.opening.loop_thread import LoopThread
    from kvorum_client.database.values.given import Seconds


class _Held:
    """Something that lasts for a block, kept alive on the loop while the block runs in its own thread."""

    def __init__(self, held: AsyncLease | AsyncLock, holding: Holding, thread: LoopThread) -> None:
        self._held = held
        self._thread = thread
        self._holding = holding
        self._entered = threading.Lock()

    @property
    def lost(self) -> bool:
        """Whether the lease or lock may have expired while still in use. If so, stop the work that it protects."""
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
            self._thread.call(holding.given_up(aio.LEAVE_S))

    def __exit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Release the lock or lease. Raises LeaseLostError if it was lost, unless the block raised another error."""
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
    """
    A lease that is renewed for as long as its ``with`` block runs. `Database.lease` returns one.

    At the end of the block the lease is revoked, and its keys are deleted. Losing the lease does not interrupt the
    block: check `lost`. The end of the block then raises `LeaseLostError`.
    """

    def __init__(self, lease: AsyncLease, thread: LoopThread) -> None:
        super().__init__(lease, Holding(lease._take), thread)  # noqa: SLF001 - one class in two faces
        self.lease = lease

    @property
    def id(self) -> int:
        """The id of the lease. Raises RuntimeError before the block is entered."""
        return self.lease.id

    @property
    def ttl(self) -> float:
        """The lease's time to live: it expires after this many seconds without a renewal."""
        return self.lease.ttl


class Lock(_Held):
    """
    A distributed lock, granted in the order of the requests. `Database.lock` returns one.

    Losing the lock does not interrupt its ``with`` block: check `lost`, and make protected writes in a transaction that
    calls `confirm`. The end of the block then raises `LeaseLostError`.
    """

    def __init__(self, lock: AsyncLock, thread: LoopThread) -> None:
        super().__init__(lock, lock._holding(), thread)  # noqa: SLF001 - one class in two faces
        self.lock = lock

    @property
    def token(self) -> int:
        """The fencing token, set on acquiring. Later holders get larger ones, so others can reject smaller ones."""
        return self.lock.token

    @property
    def lease_id(self) -> int | None:
        """The id of the lock's lease, for keys that should end with the lock. None until the lock is requested."""
        return self.lock.lease_id

    def acquire(self, blocking: bool = True, timeout: Seconds | None = None) -> bool:  # noqa: FBT001, FBT002 - as in threading
        """
        Acquire the lock and hold it until `release`. Nothing is interrupted if the lock is lost: check `lost`.

        Args:
            blocking: If False, acquire the lock only if it is free.
            timeout: Seconds to wait; by default the timeout that the lock was made with.

        Returns:
            True if the lock was acquired, False if another holder kept it for the whole wait.

        Raises:
            TimeoutError: The cluster did not answer in time whether the lock is free.
        """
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
        """Release the lock after `acquire`, from any thread. Raises LeaseLostError if the lock was lost."""
        holding = self.lock._acquired  # noqa: SLF001 - one class in two faces
        try:
            self._finish(self.lock._let_go())  # noqa: SLF001 - as above
        except BaseException as error:
            if holding is not None and _is_unfinished(error):
                self._thread.loop.call_soon_threadsafe(holding.give_up)
            raise

    def holder(self) -> LockHolder | None:
        """Return the current holder of the lock, in any process, or None if the lock is free."""
        return self._thread.here().call(self.lock.holder())

    def holders(self) -> list[LockHolder]:
        """Return the current holders, oldest first. Only a semaphore has more than one."""
        return self._thread.here().call(self.lock.holders())

    def locked(self) -> bool:
        """Return whether any process holds the lock. For a semaphore, return whether all permits are taken."""
        return self._thread.here().call(self.lock.locked())

    def confirm(self, tr: Transaction) -> None:
        """Make a transaction commit only if this lock is still held. Raises LeaseLostError if it is not."""
        must_be_transaction(tr, Transaction)
        tr._thread.run(self.lock.confirm(tr.transaction))  # noqa: SLF001 - in turn with its reads and its commit
