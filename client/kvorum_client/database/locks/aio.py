"""Leases and locks that are kept alive by themselves, and that say so when they cannot be."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import os
import socket
import threading
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, Self, cast

from kvorum_client._base.cleaning_up import see_through
from kvorum_client._base.inline import the_loop
from kvorum_client._base.interrupts import pass_on
from kvorum_client._base.outage import PAUSE_S, Outage, outlasted
from kvorum_client._transactions.transaction import Transaction
from kvorum_client.database.locks.joining import Joining
from kvorum_client.database.locks.place import FEW_PERMITS, LOCKS, Place
from kvorum_client.database.locks.renewal import Holding, Renewal
from kvorum_client.database.transactions.pending import MayBeAwaited
from kvorum_client.database.values.given import timeout_of
from kvorum_client.errors import KvorumError, LeaseLostError, LeaseNotFoundError
from kvorum_client.subspace import Subspace
from kvorum_idl.values import HOLDER_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator
    from types import TracebackType

    from kvorum_client._api.client import KvorumClient
    from kvorum_client.database.values.given import Seconds

ASK_S: Final = 1.0
"""Time for finding out whether a lock is free, however short its timeout is."""

LEAVE_S: Final = 0.5
"""How long a program that gives up waits to be out of the queue; after that it goes on in the background."""

ENTERED_BEFORE: Final = "a lock or lease can be entered once: call db.lock() or db.lease() for each block"


class AsyncLease:
    """
    A lease that is renewed for as long as its ``async with`` block runs. `AsyncDatabase.lease` returns one.

    At the end of the block the lease is revoked, and its keys are deleted. If the lease cannot be renewed in time, the
    block is cancelled before the lease expires, and `LeaseLostError` is raised.
    """

    def __init__(self, client: KvorumClient, ttl: float) -> None:
        self._client = client
        self.ttl = ttl
        """The lease's time to live: it expires after this many seconds without a renewal."""
        self._entered = False
        self._lease: Renewal | None = None

    @property
    def id(self) -> int:
        """The id of the lease. Raises RuntimeError before the block is entered."""
        if self._lease is None:
            msg = "the lease has not begun: use it inside of `with db.lease() as lease`, or `async with`"
            raise RuntimeError(msg)
        return self._lease.id

    @property
    def lost(self) -> bool:
        """Whether the lease may have expired. Any thread may read this, also while the event loop is blocked."""
        return self._lease is not None and self._lease.lost

    async def __aenter__(self) -> Self:
        await (await self._take()).begin_block()
        return self

    async def _take(self) -> Renewal:
        if self._entered:
            raise RuntimeError(ENTERED_BEFORE)
        self._entered = True
        lease = await Renewal.grant(self._client, self.ttl)
        if lease.is_late:  # the grant had to wait, perhaps for an election, so little of its time is certain
            lease.give_up()
            lease = await Renewal.grant(self._client, self.ttl)
        self._lease = lease
        return lease

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._lease is not None
        await self._lease.end_block(kind, problem, traceback)


class Kind(NamedTuple):
    """What a queue is for: locks, semaphores and elections differ only in this."""

    end_of_name: bytes
    """
    Stands between the name and the numbers of the queue. No element of a tuple begins with it, so the queue of
    ``"job"`` does not contain that of ``("job", 7)``. It is below `BEHIND_ALL`, so a grant for the name covers it.
    """
    taken: str
    """Why a program did not get its turn in time."""
    permits: int = 1
    """How many at its head have their turn."""

    def queue(self, name: Subspace) -> Subspace:
        """The keys of the places."""
        return Subspace(prefix=name.prefix + self.end_of_name)


LOCK: Final = Kind(b"\x03", "somebody else holds the lock, or this program does: locks are not reentrant")
SEMAPHORE: Final = Kind(b"\x04", "all permits of the semaphore are taken")
ELECTION: Final = Kind(b"\x06", "another candidate leads")
SUBSCRIPTION: Final = Kind(b"\x07", "another program runs the subscription")


def holder_name() -> str:
    """Return the host name and process id that identify this process as the holder of a lock."""
    return f"{socket.gethostname()}, process {os.getpid()}"


def _name_of(holder: bytes) -> Any:
    """Python writes a JSON string; other languages may write any bytes."""
    try:
        return json.loads(holder.decode())
    except (ValueError, RecursionError) as error:
        pass_on(error)
        return holder.decode(errors="backslashreplace")


class LockHolder(NamedTuple):
    """The holder of a lock or of a semaphore's permit."""

    name: str
    """The holder's host and process id, or the name that a client in another language has chosen."""
    token: int
    """The holder's fencing token; see `AsyncLock.token`."""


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
    A distributed lock, granted in the order of the requests. `AsyncDatabase.lock` returns one.

    If the lock is lost, its ``async with`` block is cancelled and `LeaseLostError` is raised. A paused process may
    still run briefly after the lock has passed to another holder. So make protected writes in a transaction that calls
    `confirm`.
    """

    def __init__(
        self,
        client: KvorumClient,
        name: Subspace,
        ttl: float,
        timeout: float | None,
        kind: Kind = LOCK,
        value: bytes | None = None,
    ) -> None:
        self._client = client
        self._name = name
        self._kind = kind
        self._queue = kind.queue(name)
        self._value = value
        """Of its place, instead of the name of this program."""
        self._ttl = ttl
        self._timeout = timeout
        self._in_use = threading.Lock()
        """Held from `acquire` to `release`, and for ever once a block has begun."""
        self._acquired: Holding | None = None
        self._lease: Renewal | None = None
        """Keeps its place in the queue; None while it has none."""
        self._joining: Joining | None = None
        """Its request for one, until that is answered."""
        self._number = 0
        """Of its place."""
        self._joined_at: int | None = None
        """The version that made its place, if it has promised to announce its turn, and has not read the queue yet."""
        self._asked_at: float | None = None
        self._obstacle = "the cluster did not say in time whether the lock is free"
        self.token = 0
        """The fencing token, set on acquiring. Later holders get larger ones, so others can reject smaller ones."""

    @property
    def lost(self) -> bool:
        """Whether the lock may have passed to another holder, because its lease may have expired."""
        lease = self._lease
        return lease is not None and lease.lost

    @property
    def lease_id(self) -> int | None:
        """The id of the lock's lease, for keys that should end with the lock. None until the lock is requested."""
        lease = self._lease
        return None if lease is None else lease.id

    async def __aenter__(self) -> Self:
        await (await self._take()).begin_block()
        return self

    def _holding(self) -> Holding:
        return Holding(self._take, self._take_at_once, self._leave)

    async def _take_at_once(self) -> Renewal | None:
        """Take a free lock in the thread of a blocking caller; after None, `_take` goes on from where this got."""
        if not self._can_join_at_once() or not self._in_use.acquire(blocking=False):
            return None
        self._asked_at = the_loop().time()
        try:
            lease, is_first = await self._join_at_once(ASK_S)
        except KvorumError as problem:
            pass_on(problem)
            if not outlasted(problem):
                raise
        else:
            lease.keep()
            if is_first and not lease.is_late:
                self.token = self._number
                return lease
        self._in_use.release()
        return None

    def _leave(self) -> asyncio.Task[None] | None:
        """Give up its place in the background, if it may have one."""
        place = self._lease or self._joining
        return None if place is None else place.give_up()

    async def _take(self) -> Renewal:
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError(ENTERED_BEFORE)
        asked_at = self._asked_at or the_loop().time()
        # The client's own timeout ends a single try: an outage must not look as if somebody else did the work.
        limit = asyncio.timeout_at(asked_at + max(self._timeout, ASK_S) if self._timeout else None)
        try:
            async with limit:
                lease = await self._acquire(limit, None if self._timeout is None else asked_at + self._timeout)
        except (Exception, asyncio.CancelledError) as problem:
            if (leaving := self._leave()) is not None:
                await see_through(leaving, LEAVE_S)
            if isinstance(problem, TimeoutError):
                raise TimeoutError(self._obstacle) from None
            raise
        self.token = self._number
        return lease

    async def __aexit__(
        self, kind: type[BaseException] | None, problem: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._lease is not None
        await self._lease.end_block(kind, problem, traceback)

    async def acquire(self, blocking: bool = True, timeout: Seconds | None = None) -> bool:  # noqa: ASYNC109, FBT001, FBT002 - as in threading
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
        taken = False
        with self._acquiring(blocking=blocking, timeout=timeout) as holding:
            await holding.begin()
            taken = True
        return taken  # noqa: RET504 - the context may end the block early

    async def release(self) -> None:
        """Release the lock after `acquire`, from any task. Raises LeaseLostError if the lock was lost."""
        await self._let_go().finish()

    @contextlib.contextmanager
    def _acquiring(self, *, blocking: bool, timeout: Seconds | None) -> Iterator[Holding]:
        """Around the wait of `acquire`, on both faces; ends without an error if somebody else holds the lock."""
        if not blocking and timeout is not None:
            msg = "blocking=False does not wait: give no timeout"
            raise ValueError(msg)
        wait_s = self._timeout if timeout is None else timeout_of(timeout)
        if not self._in_use.acquire(blocking=False):
            msg = "this lock object is in use or was entered before, and not reentrant: call db.lock() for each use"
            raise RuntimeError(msg)
        # One of its own: that of an interrupted call may still be leaving the queue.
        turn = AsyncLock(self._client, self._name, self._ttl, wait_s if blocking else 0, self._kind, self._value)
        holding = turn._holding()
        try:
            yield holding
        except BaseException as problem:
            self._in_use.release()
            if not isinstance(problem, TimeoutError) or turn._obstacle != self._kind.taken:
                raise
            pass_on(problem)
        else:
            self._acquired, self._lease, self.token = holding, turn._lease, turn.token

    def _let_go(self) -> Holding:
        """What `release` has to end; from now on it can be taken again."""
        holding, self._acquired = self._acquired, None
        if holding is None:
            msg = "this lock was not taken with acquire(), or was released already"
            raise RuntimeError(msg)
        self._lease, self.token = None, 0
        self._in_use.release()
        return holding

    async def holder(self) -> LockHolder | None:
        """Return the current holder of the lock, in any process, or None if the lock is free."""
        return next(iter(await self.holders()), None)

    async def holders(self) -> list[LockHolder]:
        """Return the current holders, oldest first. Only a semaphore has more than one."""
        queue, permits = self._queue, self._kind.permits
        places = await self._client.run(lambda tr: tr.get_range(*queue.range(), limit=permits, family=LOCKS))
        return [LockHolder(_name_of(name), cast("int", queue.unpack(key))) for key, name in places]

    async def locked(self) -> bool:
        """Return whether any process holds the lock. For a semaphore, return whether all permits are taken."""
        return len(await self.holders()) == self._kind.permits

    @inspect.markcoroutinefunction
    def confirm(self, tr: HasTransaction) -> Coroutine[Any, Any, None]:
        """
        Make a transaction commit only if this lock is still held. Raises LeaseLostError if it is not.

        If the call is awaited, it raises the error at once. Otherwise the commit raises it.
        """
        must_be_transaction(tr.client, Transaction)
        # A program that only waits has the token 0, which is no place in any queue.
        text = "the lock was lost: its lease has ended" if self.token else "this program does not hold the lock"
        if self.token and not self._client.owns(tr.client):
            # It may be the same cluster, through another `connect`.
            text = "the transaction's database does not have this lock: it is another database, or the lock was lost"
        tr.client.require(self._queue.pack(self.token), family=LOCKS, otherwise=LeaseLostError(text))
        return MayBeAwaited(tr.client.check_required)

    async def _acquire(self, limit: asyncio.Timeout, due: float | None) -> Renewal:
        """Wait for its turn in the queue, through any outage. Whoever loses its place joins again."""
        outage = Outage(self._client, "a lock waits until the cluster answers: %s", quota=False)
        while True:
            try:
                return await self._wait_for_turn(limit, due)
            except LeaseNotFoundError:
                if self._lease is not None:
                    self._lease.give_up()
                    self._lease = None
                await asyncio.sleep(PAUSE_S)
            except KvorumError as problem:
                if self._timeout == 0 or not outage.waits_out(problem):
                    raise
                await asyncio.sleep(outage.pause_s(problem))

    async def _wait_for_turn(self, limit: asyncio.Timeout, due: float | None) -> Renewal:
        lease, is_first = (self._lease, False) if self._lease else await self._join()
        if not is_first:
            await self._wait_in_queue(lease, limit, due)
        if lease.is_late:
            await lease.renew()
        return lease

    async def _wait_in_queue(self, lease: Renewal, limit: asyncio.Timeout, due: float | None) -> None:
        place = Place(self._client, self._queue, self._kind.permits, self._number, lease)
        joined_at, self._joined_at = None if lease.is_late else self._joined_at, None
        await place.read(joined_at)
        if not place.has_turn():
            self._obstacle = self._kind.taken
            if self._timeout == 0:
                raise TimeoutError
            limit.reschedule(due)
        elif joined_at is not None:
            return  # nobody has seen it wait, so there is nothing to announce
        await place.wait()

    def _holder(self) -> bytes:
        return json.dumps(holder_name()).encode() if self._value is None else self._value

    def _can_join_at_once(self) -> bool:
        return Joining.is_possible(self._client) and len(self._value or b"") <= HOLDER_BYTES_MAX

    async def _join(self) -> tuple[Renewal, bool]:
        """Get a lease, and with it the last place in the queue; and whether that is known to be the first one."""
        if self._joining is not None or self._can_join_at_once():
            return await self._join_at_once()
        lease = self._lease = await Renewal.grant(self._client, self._ttl)

        async def stand_behind(tr: Transaction) -> int:
            # Of two that join at once, one has to begin again because of this read.
            await tr.get_range(*self._queue.range(), limit=1, reverse=True, family=LOCKS)
            number = await tr.get_read_version()  # these grow, so they number those who come
            tr.set(self._queue.pack(number), self._holder(), lease=lease.id, family=LOCKS)
            return number

        try:
            self._number = await self._client.run(stand_behind)
        except KvorumError:
            lease.give_up()  # the commit may still take effect, and this program would wait behind itself
            self._lease = None
            raise
        return lease, False

    async def _join_at_once(self, timeout_s: float | None = None) -> tuple[Renewal, bool]:
        """Do that with one request."""
        announces = self._kind.permits > FEW_PERMITS and self._value is None
        holder = self._holder() + b" " if announces else self._holder()  # see `place.ANNOUNCES`
        self._joining = self._joining or Joining(self._client, self._queue.prefix, holder, self._ttl)
        lease, reply = await self._joining.send(timeout_s)
        self._lease, self._number, self._joining = lease, reply.place, None
        self._joined_at = lease.id if announces else None
        return lease, bool(reply.first)
