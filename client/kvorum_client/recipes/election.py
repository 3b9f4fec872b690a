"""An election is a lock whose places hold the candidates' values: the first of its queue leads."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
import threading
from typing import TYPE_CHECKING, Any, NamedTuple, Self, cast

from kvorum_client import WatchRange
from kvorum_client._base.interrupts import pass_on
from kvorum_client._base.outage import Outage
from kvorum_client.database import AsyncLock, KvorumError
from kvorum_client.recipes.checks import must_be_async
from kvorum_client.toolkit import (
    ELECTION,
    LEASE_TTL,
    LOCKS,
    Bridge,
    decode_value,
    encode_value,
    new_lock,
    ttl_of,
)

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Coroutine, Iterator

    from kvorum_client import Transaction as ClientTransaction
    from kvorum_client.database import AsyncDatabase, AsyncTransaction, Database, Transaction
    from kvorum_client.toolkit import Key, Seconds


class Leader(NamedTuple):
    """The leader of an election."""

    value: Any
    """The value that the leader campaigned with or last proclaimed; raw bytes if the codec cannot decode it."""
    token: int
    """The leader's fencing token. Each later leader has a larger one."""


class AsyncElection:
    """
    A leader election, as one candidate or observer sees it. Candidates lead in the order in which they campaign.

    ```python
    async with kvorum.AsyncElection(db, "scheduler").leading("10.0.0.7:8000"):
        ...  # cancelled if the leadership is lost
    ```

    Args:
        db: The database that stores the election. Its codec encodes the candidates' values.
        name: The name of the election, independent of any key or lock with that name.
        ttl: Seconds after which a dead leader is replaced.
    """

    def __init__(self, db: AsyncDatabase, name: Key, *, ttl: Seconds = 10.0) -> None:
        self._db = must_be_async(db)
        self._name = name
        self._queue = ELECTION.queue(db.space / name)
        self._ttl = ttl_of(ttl, LEASE_TTL)
        self._standing = threading.Lock()
        """Held from the beginning of a campaign to the end of the leadership."""
        self._stays = False
        self._process = 0
        """That which campaigned last. A forked child would not learn that its parent has resigned."""
        self._candidacy = self._new_lock(None, None)

    def _new_lock(self, value: bytes | None, timeout: Seconds | None) -> AsyncLock:
        return new_lock(self._db, self._name, ELECTION, ttl=self._ttl, timeout=timeout, value=value)

    @contextlib.contextmanager
    def _stand(self, value: Any, timeout: Seconds | None, *, stay: bool) -> Iterator[AsyncLock]:
        """Around a candidacy; with ``stay`` it goes on afterwards if it was elected."""
        lock = self._new_lock(encode_value(self._db.codec, self._name, value), timeout)
        if not self._standing.acquire(blocking=False):
            msg = "this candidate campaigns or leads already: resign first, also after the leadership was lost"
            raise RuntimeError(msg)
        self._process, self._stays = os.getpid(), stay
        idle, self._candidacy = self._candidacy, lock
        try:
            yield lock
        finally:
            if not (stay and lock.token):
                self._candidacy = idle
                self._standing.release()

    @contextlib.contextmanager
    def _step_down(self) -> Iterator[AsyncLock]:
        lock = self._candidacy
        if not (self._stays and lock.token):
            msg = "this candidate was not elected by campaign(), or has resigned already"
            raise RuntimeError(msg)
        try:
            yield lock
        finally:
            self._candidacy = self._new_lock(None, None)
            self._standing.release()

    @property
    def token(self) -> int:
        """The fencing token; 0 unless elected. Later leaders get larger ones, so others can reject smaller ones."""
        return self._candidacy.token

    @property
    def is_leader(self) -> bool:
        """Whether this candidate was elected and cannot have been replaced since. Sends no request."""
        lock = self._candidacy
        return bool(lock.token) and not lock.lost and self._process == os.getpid()

    @contextlib.asynccontextmanager
    async def leading(self, value: Any, *, timeout: Seconds | None = None) -> AsyncGenerator[Self]:  # noqa: ASYNC109 - as of a lock
        """
        Campaign, run the ``async with`` block as the leader, and resign at its end.

        The block is cancelled if the leadership is lost. ``timeout`` is as for `AsyncDatabase.lock`.
        """
        with self._stand(value, timeout, stay=False) as lock:
            async with lock:
                yield self

    async def campaign(self, value: Any, *, timeout: Seconds | None = None) -> bool:  # noqa: ASYNC109 - as of a lock
        """
        Wait until this candidate is elected, and return True; or False if others led for ``timeout`` seconds.

        The leadership lasts until `resign`, unless it is lost: check `is_leader`.
        """
        with self._stand(value, timeout, stay=True) as lock:
            return await lock.acquire()

    async def resign(self) -> None:
        """Let the next candidate lead; raises LeaseLostError if the leadership was lost before."""
        with self._step_down() as lock:
            await lock.release()

    @inspect.markcoroutinefunction
    def confirm(self, tr: AsyncTransaction) -> Coroutine[Any, Any, None]:
        """Make a transaction commit only if this candidate is the leader. Raises LeaseLostError if it is not."""
        return self._candidacy.confirm(tr)

    async def proclaim(self, value: Any) -> None:
        """Change the leader's value without an election; raises LeaseLostError if this candidate does not lead."""
        lock, encoded = self._candidacy, encode_value(self._db.codec, self._name, value)

        async def rewrite(tr: AsyncTransaction) -> None:
            token, lease = lock.token, lock.lease_id
            await lock.confirm(tr)
            tr.client.set(self._queue.pack(token), encoded, lease=lease, family=LOCKS)

        await self._db.run(rewrite)

    async def leader(self) -> Leader | None:
        """Return the current leader, or None if there is no candidate."""
        first = await self._db.client.run(lambda tr: tr.get_range(*self._queue.range(), limit=1, family=LOCKS))
        return self._decoded(self._head(dict(first)))

    def _head(self, places: dict[bytes, bytes]) -> tuple[int, bytes] | None:
        key = min(places, default=None)
        return None if key is None else (cast("int", self._queue.unpack(key)), places[key])

    def _decoded(self, place: tuple[int, bytes] | None) -> Leader | None:
        if place is None:
            return None
        token, value = place
        try:
            return Leader(decode_value(self._db.codec, self._name, value), token)
        except (ValueError, RecursionError) as error:
            pass_on(error)
            return Leader(value, token)

    async def observe(self) -> AsyncGenerator[Leader | None]:
        """Yield the current leader or None, and then each change in order. Once started, it waits out outages."""
        outage = Outage(self._db.client, "the observer of election %s waits for the cluster: %s", repr(self._name))
        told: object = ()
        while True:
            try:
                async with contextlib.aclosing(self._heads()) as heads:
                    async for head in heads:
                        if head != told:
                            told = head
                            yield self._decoded(head)
            except KvorumError as problem:  # history that is gone is among the transient ones
                if told == () or not outage.waits_out(problem):
                    raise
                await asyncio.sleep(outage.pause_s(problem))

    async def _heads(self) -> AsyncGenerator[tuple[int, bytes] | None]:
        """The first place, now and after each commit; ends if the queue has to be read again."""

        async def read(tr: ClientTransaction) -> tuple[dict[bytes, bytes], int]:
            return dict(await tr.get_range(*self._queue.range(), family=LOCKS)), await tr.get_read_version()

        client = self._db.client
        places, version = await client.run(read)
        async with client.watch(ranges=[WatchRange(*self._queue.range(), LOCKS)], from_version=version) as watch:
            yield self._head(places)
            async for event in watch:
                if event.type == "clear":
                    return
                if event.value is None:
                    places.pop(event.key, None)
                else:
                    places[event.key] = event.value
                if (watch.version or 0) >= event.version:
                    yield self._head(places)


class Election:
    """
    A leader election for code without asyncio. See `AsyncElection` for the arguments.

    Losing the leadership does not interrupt the leader's code: check `is_leader`.
    """

    def __init__(self, db: Database, name: Key, *, ttl: Seconds = 10.0) -> None:
        self._bridge = Bridge(db)
        self._logic = AsyncElection(self._bridge.db, name, ttl=ttl)

    @property
    def token(self) -> int:
        """The fencing token; 0 unless elected. Later leaders get larger ones, so others can reject smaller ones."""
        return self._logic.token

    @property
    def is_leader(self) -> bool:
        """Whether this candidate was elected and cannot have been replaced since. Sends no request."""
        return self._logic.is_leader

    @contextlib.contextmanager
    def leading(self, value: Any, *, timeout: Seconds | None = None) -> Iterator[Self]:
        """
        Campaign, run the ``with`` block as the leader, and resign at its end.

        If the leadership was lost, the end of the block raises LeaseLostError. ``timeout`` is as for `Database.lock`.
        """
        with self._logic._stand(value, timeout, stay=False) as lock, self._bridge.lock(lock):  # noqa: SLF001 - one class in two faces
            yield self

    def campaign(self, value: Any, *, timeout: Seconds | None = None) -> bool:
        """
        Wait until this candidate is elected, and return True; or False if others led for ``timeout`` seconds.

        The leadership lasts until `resign`, unless it is lost: check `is_leader`.
        """
        with self._logic._stand(value, timeout, stay=True) as lock:  # noqa: SLF001 - one class in two faces
            self._campaigned = self._bridge.lock(lock)
            return self._campaigned.acquire()

    def resign(self) -> None:
        """Let the next candidate lead; raises LeaseLostError if the leadership was lost before."""
        with self._logic._step_down():  # noqa: SLF001 - one class in two faces
            self._campaigned.release()

    def confirm(self, tr: Transaction) -> None:
        """Make a transaction commit only if this candidate is the leader. Raises LeaseLostError if it is not."""
        self._bridge.lock(self._logic._candidacy).confirm(tr)  # noqa: SLF001 - one class in two faces

    def proclaim(self, value: Any) -> None:
        """Change the leader's value without an election; raises LeaseLostError if this candidate does not lead."""
        self._bridge.run(self._logic.proclaim(value))

    def leader(self) -> Leader | None:
        """Return the current leader, or None if there is no candidate."""
        return self._bridge.run(self._logic.leader())

    def observe(self) -> Iterator[Leader | None]:
        """Yield the current leader or None, and then each change in order. Once started, it waits out outages."""
        return self._bridge.iterate(self._logic.observe())
