"""An election is a lock whose places hold the candidates' values: the first of its queue leads."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from typing import TYPE_CHECKING, Any, NamedTuple, Self, cast

from kvorum_client import WatchRange
from kvorum_client._toolkit import Outage, pass_on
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
    """Who leads an election."""

    value: Any
    """What it has campaigned with, or proclaimed since; the stored bytes if the codec cannot decode them."""
    token: int
    """Larger for every later leader."""


class AsyncElection:
    """
    One candidate in an election, or one who only asks who leads. Candidates lead in the order in which they came.

    ::

        async with kvorum.AsyncElection(db, "scheduler").leading("10.0.0.7:8000"):
            ...  # cancelled if the leadership is lost

    Args:
        db: Where it is; its codec encodes the values.
        name: Which election; it has nothing to do with keys or locks of that name.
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
        """Larger for every later leader, so that other systems can refuse a smaller one; 0 unless it was elected."""
        return self._candidacy.token

    @property
    def is_leader(self) -> bool:
        """Whether it was elected, and nobody else can have been since. This asks no node."""
        lock = self._candidacy
        return bool(lock.token) and not lock.lost and self._process == os.getpid()

    @contextlib.asynccontextmanager
    async def leading(self, value: Any, *, timeout: Seconds | None = None) -> AsyncGenerator[Self, None]:  # noqa: ASYNC109 - as of a lock
        """Campaign, and resign at the end of the block; it waits and is cancelled as that of `AsyncDatabase.lock`."""
        with self._stand(value, timeout, stay=False) as lock:
            async with lock:
                yield self

    async def campaign(self, value: Any, *, timeout: Seconds | None = None) -> bool:  # noqa: ASYNC109 - as of a lock
        """Wait until it leads, which lasts until `resign`; False if others led for all that time. See `is_leader`."""
        with self._stand(value, timeout, stay=True) as lock:
            return await lock.acquire()

    async def resign(self) -> None:
        """Let the next candidate lead; raises LeaseLostError if the leadership was lost before."""
        with self._step_down() as lock:
            await lock.release()

    def confirm(self, tr: AsyncTransaction) -> Coroutine[Any, Any, None]:
        """Have a transaction commit only if this candidate leads; see `AsyncLock.confirm`."""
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
        """Who leads now; None if there is no candidate."""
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

    async def observe(self) -> AsyncGenerator[Leader | None, None]:
        """What `leader` gives now, and then each change of it, in order. Once begun, it outlasts any outage."""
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

    async def _heads(self) -> AsyncGenerator[tuple[int, bytes] | None, None]:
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
    """The same as `AsyncElection` for code without asyncio. Nothing interrupts a leader: look at `is_leader`."""

    def __init__(self, db: Database, name: Key, *, ttl: Seconds = 10.0) -> None:
        self._bridge = Bridge(db)
        self._logic = AsyncElection(self._bridge.db, name, ttl=ttl)

    @property
    def token(self) -> int:
        """Larger for every later leader, so that other systems can refuse a smaller one; 0 unless it was elected."""
        return self._logic.token

    @property
    def is_leader(self) -> bool:
        """Whether it was elected, and nobody else can have been since. This asks no node."""
        return self._logic.is_leader

    @contextlib.contextmanager
    def leading(self, value: Any, *, timeout: Seconds | None = None) -> Iterator[Self]:
        """Campaign, and resign at the end of the block; it waits and ends as that of `Database.lock`."""
        with self._logic._stand(value, timeout, stay=False) as lock, self._bridge.lock(lock):  # noqa: SLF001 - one class in two faces
            yield self

    def campaign(self, value: Any, *, timeout: Seconds | None = None) -> bool:
        """Wait until it leads, which lasts until `resign`; False if others led for all that time."""
        with self._logic._stand(value, timeout, stay=True) as lock:  # noqa: SLF001 - one class in two faces
            self._campaigned = self._bridge.lock(lock)
            return self._campaigned.acquire()

    def resign(self) -> None:
        """Let the next candidate lead; raises LeaseLostError if the leadership was lost before."""
        with self._logic._step_down():  # noqa: SLF001 - one class in two faces
            self._campaigned.release()

    def confirm(self, tr: Transaction) -> None:
        """Have a transaction commit only if this candidate leads; raises LeaseLostError if it does not."""
        self._bridge.lock(self._logic._candidacy).confirm(tr)  # noqa: SLF001 - one class in two faces

    def proclaim(self, value: Any) -> None:
        """Change the leader's value without an election; raises LeaseLostError if this candidate does not lead."""
        self._bridge.run(self._logic.proclaim(value))

    def leader(self) -> Leader | None:
        """Who leads now; None if there is no candidate."""
        return self._bridge.run(self._logic.leader())

    def observe(self) -> Iterator[Leader | None]:
        """What `leader` gives now, and then each change of it, in order. Once begun, it outlasts any outage."""
        return self._bridge.iterate(self._logic.observe())
