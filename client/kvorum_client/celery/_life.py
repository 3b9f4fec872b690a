"""A consumer's lease, and the return of what dead consumers held."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import threading
import uuid
from functools import partial
from typing import TYPE_CHECKING, Any

from kvorum_client import ConflictError, HistoryGoneError, KvorumError, LeaseNotFoundError, TooLargeError, WatchRange
from kvorum_client.celery._insides import runs_tasks_here
from kvorum_client.celery._keeper import Keeper
from kvorum_client.celery._link import Link, log, log_dead_letters
from kvorum_client.celery.stored import Entry, Store, parts
from kvorum_client.database import KeptLease
from kvorum_client.toolkit import LEASE_TTL
from kvorum_idl.quantities import parse_duration

if TYPE_CHECKING:
    from collections.abc import Callable


class _Lease(KeptLease):
    def _notice_stall(self) -> None:
        """The keeper may have renewed the lease meanwhile. If it has not, the pump reports the loss."""


class Life:
    """One consumer. It is dead once another one has found it without a lease, and has begun to return its messages."""

    def __init__(self, link: Link, option: Any, on_lost: Callable[[], None]) -> None:
        ttl = 0.0
        with contextlib.suppress(TypeError, ValueError):
            ttl = parse_duration(str(option)) or float(option)
        if not LEASE_TTL[0] <= ttl <= LEASE_TTL[1]:
            msg = f"the transport option lease is {option!r}; it must be a number of seconds, from {LEASE_TTL[2]}"
            raise ValueError(msg)
        self.link, self.ttl, self.id, self.lease, self._on_lost = link, ttl, uuid.uuid4().hex, 0, on_lost
        self.gaps = 0
        """How often a watch has lost its history. The store may then not know what this consumer holds."""
        self._kept: KeptLease | None = None
        """The lease, also before the consumer is registered with it."""
        self._queues: list[str] | None = None
        self._keeper: Keeper | None = None
        # Only where tasks run in this process; and not for a test's worker, whose database may be in its memory.
        is_alone = threading.current_thread() is threading.main_thread() and not link.url.startswith("memory:")
        self._needs_keeper = is_alone and runs_tasks_here()

    @property
    def may_have_ended(self) -> bool:
        """Whether the last renewal is too old to vouch for the lease."""
        return (kept := self._kept) is None or self.link.bridge.thread.loop.time() > kept.certain_until

    async def join(self, queues: list[str]) -> bool:
        """Have a lease, and say which queues are consumed. False if the consumer is dead; it then has a new id."""
        if self.lease and queues == self._queues:
            return True
        self._kept = self._kept or await _Lease.grant(self.link.client, self.ttl)
        lease = self._kept.id

        async def register(store: Store) -> bool:
            key = store.space.pack(("consumer", self.id))
            if self._queues is not None and await store.tr.get(key) != b"live":
                return False
            store.tr.set(key, b"live")
            store.tr.set(store.space.pack(("consumer", self.id, "alive")), json.dumps(queues).encode(), lease=lease)
            return True

        if not await self.link.transact(register):
            await self.begin_anew()
            return False
        self.lease, self._queues = lease, queues
        self._tend_keeper()
        return True

    async def begin_anew(self) -> None:
        """Return what is stored as held, and take a new id."""
        if self._queues is not None:
            await self._return_held(self.id, own=True)
        self.id, self._queues = uuid.uuid4().hex, None

    def checked_lease(self) -> int:
        """The lease, for a write that is bound to it. It may have been lost since the latest `join`."""
        if not self.lease:
            msg = "the consumer's lease has ended"
            raise LeaseNotFoundError(msg)
        return self.lease

    def drop_lease(self) -> None:
        """Renew the lease no more. The next `join` takes a new one."""
        if self._kept:
            self._kept.stop()
        self._kept, self.lease = None, 0

    def _lose(self, lease: int) -> None:
        if lease and lease == self.lease:
            self.drop_lease()
            self._on_lost()

    async def renew(self) -> None:
        """Renew the lease now, or note its end. An outage does not end it: the next leader counts its time anew."""
        if kept := self._kept:
            try:
                await kept.renew()
            except LeaseNotFoundError:
                self._lose(kept.id)

    async def stay(self) -> None:
        """Look after the lease and its keeper. The renewals end with this task."""
        try:
            while True:
                await asyncio.sleep(self.ttl / 4)
                self._tend_keeper()
                if self._kept and self._kept.ended:
                    self._lose(self._kept.id)
        finally:
            if self._kept:
                self._kept.stop()

    def _tend_keeper(self) -> None:
        if self._keeper and not (self._keeper.lease == self.lease and self._keeper.runs()):
            self._keeper.end()
            self._keeper = None
        if not self._keeper and self.lease and self._queues and self._needs_keeper:
            try:
                self._keeper = Keeper(self.link.url, self.lease, self.ttl)
            except (OSError, ImportError) as problem:
                log.warning("a task that holds the GIL for %g s will run again: no keeper (%s)", self.ttl, problem)

    async def look_after_others(self) -> None:
        """Return the messages of dead consumers, for ever."""
        while True:
            try:
                await self._sweep()
            except KvorumError as problem:
                if isinstance(problem, HistoryGoneError):
                    self.gaps += 1
                    self._on_lost()
                await asyncio.sleep(1 if isinstance(problem, ConflictError) else self.link.outage.pause_s(problem))

    async def _sweep(self) -> None:
        link, span = self.link, WatchRange(*self.link.space.range("consumer"))
        tr, lease, me = link.client.transaction(), self.lease, self.id
        keys = {parts(link.space, key)[1:] for key in await tr.get_keys(span.begin, span.end)}
        if me == self.id and (me, "alive") not in keys:  # its lease may live on, if the keys were cleared
            self._lose(lease)
        await self._bury_all([name for name, *_ in keys if (name, "alive") not in keys and name != self.id])
        async with link.client.watch(ranges=[span], from_version=await tr.get_read_version()) as events:
            async for event in events:
                if event.type != "set":
                    return

    async def _bury_all(self, dead: list[str]) -> None:
        if dead:
            await asyncio.sleep(random.uniform(0.2, 0.6))  # it may take a new lease; and one survivor is enough
        for name in dead:
            await self._return_held(name, own=False, attempts=1)

    async def _return_held(self, name: str, *, own: bool, **options: Any) -> None:
        while True:
            page = self.link.page
            try:
                backs = await self.link.transact(partial(_bury, name, own=own, page=page), **options)
            except TooLargeError:
                if self.link.shrinks():
                    continue
                raise
            log_dead_letters(backs)
            if len(backs) < page:
                return

    async def leave(self) -> None:
        """Return what this consumer holds. What an outage prevents, the end of the lease does."""
        try:
            with contextlib.suppress(KvorumError):
                await self.begin_anew()
                if self.lease:
                    await self.link.client.revoke_lease(self.lease)
        finally:
            self.drop_lease()
            self._tend_keeper()


async def _bury(name: str, store: Store, *, own: bool, page: int) -> list[Entry]:
    """Give back a page of a consumer's messages, and return their entries."""
    keys = [store.space.pack(("consumer", name)), store.space.pack(("consumer", name, "alive"))]
    state, alive = await store.tr.get_many(keys)
    if not own and (state is None or alive is not None):
        return []
    held = await store.entries(*store.space.range(("held", name)), page)
    version = await store.tr.get_read_version()
    backs = [
        each.before(version)._replace(deaths=each.deaths + (not own and not each.is_spared), redelivered=True)
        for each in held
    ]
    store.settle([*zip(held, backs, strict=True)], name)
    if len(held) == page:
        store.tr.set(keys[0], b"dead")
    else:
        store.tr.delete(keys[0])
        store.tr.delete(keys[1])
    return backs
