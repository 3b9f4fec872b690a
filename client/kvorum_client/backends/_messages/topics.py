"""
Messages between processes. A message overwrites a key of its topic, and a watch reports every write, in order.

A process has one writer, which commits what waits in batches, and one watch for all its topics. Both run on the
database's event loop, so callers may come from any thread or loop. docs/internals/formats/backends.md lists the keys.
"""

import asyncio
import contextlib
import contextvars
import logging
import math
import os
import secrets
import weakref
from collections import deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from kvorum_client import (
    ClientClosedError,
    ConflictError,
    KvorumError,
    OverloadedError,
    Transaction,
    UnavailableError,
    Watch,
    WatchRange,
)
from kvorum_client._api.inspection import Inspector
from kvorum_client._base.outage import PAUSE_S, PAUSE_S_MAX, Outage, outlasted
from kvorum_client._calls.watch import new_after
from kvorum_client.backends._base.store_space import guess_space
from kvorum_client.database import AsyncDatabase, FutureVersionError, HistoryGoneError
from kvorum_client.toolkit import WATCH_WAIT_S
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

type Topic = tuple[str, ...]
"""A kind and a name. A kind alone stands for all its names."""
type Heard = list[tuple[Topic, bytes]]

MESSAGE_BYTES_MAX: Final = 3_000_000
BYTES_PER_MINUTE: Final = 50_000_000
FREE_SHARE: Final = 0.05
"""The messages of a minute take at most so much of the store's free space."""
KEY_BYTES: Final = 100
BATCH_WRITES, BATCH_BYTES = 250, 1_000_000
BATCHES_MAX: Final = 64
"""So many wait for a cluster that is further behind than the expiry."""

log: Final = logging.getLogger("kvorum")


class NoRoomError(OverloadedError):
    """The messages of this minute have used up their bytes."""


class _Write(NamedTuple):
    fill: Callable[[Batch], Awaitable[bool]]
    """Returns False if the channel is full."""
    size: int
    outlasts_outage: bool


class Batch:
    """The writes of one commit."""

    tr: Transaction
    has_members: bool
    """Whether a channel that processes share may be in a group."""
    doubt: KvorumError | None = None
    """The error of a try that may have committed."""

    def __init__(self, db: AsyncDatabase) -> None:
        self.space, self.made_at, self.size = db.space, monotonic(), 0
        self.writes: list[_Write] = []
        self.outcome: list[bool | NoRoomError] | Exception = []
        self.is_open, self.tried, self.heard = True, asyncio.Event(), asyncio.Event()
        self.topics: list[Topic] = []
        self.lengths: dict[str, int] = {}
        self.spent = 0

    async def cast(self, topic: Topic, value: bytes) -> bool:
        """Tell the processes that listen to a topic."""
        self.tr.set(self.space.pack(("topic", *topic, len(self.topics))), value, ttl_s=60)
        self.topics.append(topic)
        self.spent += len(value) + KEY_BYTES
        return True

    def count_in(self, counter: bytes, *, is_new: bool) -> None:
        """Add its bytes to those of the minute."""
        if self.spent:
            if is_new:  # an increment alone would wait for the deletion of the counter that has expired
                self.tr.delete(counter)
            self.tr.increment(counter, self.spent, ttl_s=60)

    def fail(self, problem: Exception) -> None:
        """Raise to the senders that wait. No later try has their messages, so they may send them again."""
        self.writes = [write for write in self.writes if write.outlasts_outage]
        self.outcome, self.is_open = self.doubt or problem, False
        self.tried.set()

    async def result(self, number: int) -> bool:
        """That of one write, once the sender's own inboxes have the batch."""
        await self.tried.wait()
        if isinstance(outcome := self.outcome, Exception):
            raise outcome
        if isinstance(result := outcome[number], NoRoomError):
            raise result
        if self.topics and self.topics[-1][0] == "echo":
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.heard.wait(), 1)
        return result


class Topics:
    """One process's end. A subclass says what the process listens to, and delivers it."""

    def __init__(self, db: AsyncDatabase, expiry: float, bytes_per_minute: int) -> None:
        self.db, self.expiry, self._limit, self.id = db, expiry, bytes_per_minute, secrets.token_hex(8)
        self._budget, self._budget_until = bytes_per_minute, 0.0
        self.watched: set[Topic] = set()
        self.owed: dict[object, tuple[Topic, bytes]] = {}  # its orders to itself, which a gap in the watch must keep
        self._read_to: int | None = None
        """The version up to which messages are delivered. None before listening, and after a gap in the watch."""
        self._new_after: int | None = None
        """Where the latest gap ends, if the node has said so."""
        self._outbox: deque[Batch] = deque()
        self._unheard = weakref.WeakValueDictionary[bytes, Batch]()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._starting, self._is_stalled, self._quiet_until = asyncio.Lock(), False, 0.0

    @classmethod
    def of(cls, db: AsyncDatabase, name: str, *arguments: Any) -> Self:
        """The one of this name. It lives with its database, which tests exchange; a forked child gets its own."""
        key = f"topics {name} {os.getpid()}"
        found: Self = vars(db).get(key) or vars(db).setdefault(key, cls(db, *arguments))
        return found

    def wanted(self, _coming: Heard) -> set[Topic]:
        """The topics to listen to, also while these messages are delivered."""
        return {("all",), ("echo", self.id)}

    def deliver(self, heard: Heard) -> None:
        """Take in one reply of the watch, which may be empty."""
        raise NotImplementedError

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start work that outlasts its caller."""
        self._tasks.add(task := asyncio.create_task(work, context=contextvars.Context()))
        task.add_done_callback(self._tasks.discard)
        return task

    async def once[T](
        self,
        body: Callable[[Transaction], Awaitable[T]],
        lane: str = "",
        goes_on: Callable[[KvorumError], bool] = lambda _: True,
    ) -> T:
        """Commit a transaction once, through outages. A mark tells which try with an unknown outcome took effect."""
        key, outcomes = self.db.space.pack(("done", lane or secrets.token_hex(8))), dict[bytes | None, T]()
        outage = Outage(self.db.client, "messages wait for the database: %s")
        while True:
            try:
                async with self.db.client.transaction() as tr:
                    if outcomes and (mark := await tr.get(key)) in outcomes:
                        return outcomes[mark]
                    outcome = await body(tr)
                    if tr.has_writes:
                        outcomes[mark := secrets.token_bytes(8)] = outcome
                        tr.set(key, mark, ttl_s=self.expiry + 300)
            except ConflictError:
                continue
            except KvorumError as problem:
                if not (outlasted(problem) and goes_on(problem)):
                    raise
                await asyncio.sleep(outage.pause_s(problem))
            else:
                return outcome

    async def post(
        self, write: Callable[[Batch], Awaitable[bool]], size: int = 0, *, outlasts_outage: bool = False
    ) -> bool:
        """
        Write, and return whether the channel had room. A message has a size. Raises in an outage, and `NoRoomError`.

        A write that ``outlasts_outage`` raises too, but is tried further. It does not wait in an outage that is known.
        """
        if len(self._outbox) > BATCHES_MAX and monotonic() > self._outbox[0].made_at + self.expiry:
            msg = "too many messages wait for the database"
            raise OverloadedError(msg)
        if not self._outbox:
            self.spawn(self._write())
        if not self._outbox or not self._outbox[-1].is_open:
            self._outbox.append(Batch(self.db))
        batch = self._outbox[-1]
        batch.writes.append(_Write(write, size, outlasts_outage))
        batch.size, number = batch.size + size, len(batch.writes)
        batch.is_open = number < BATCH_WRITES and batch.size < BATCH_BYTES
        if outlasts_outage and self._is_stalled:
            msg = "the database is away"
            raise UnavailableError(msg)
        return await batch.result(number - 1)

    def drop(self, reason: str) -> None:
        """Warn, at most once a minute."""
        if monotonic() >= self._quiet_until:
            self._quiet_until = monotonic() + 60
            log.warning("messages are dropped: %s", reason)

    async def _write(self) -> None:
        while self._outbox:
            batch = self._outbox[0]
            try:
                if batch.writes:
                    batch.outcome, self._is_stalled = await self.once(self._fill, self.id, self._stall), False
            except Exception as problem:  # noqa: BLE001 - raised to the senders
                batch.fail(problem)
            self._outbox.popleft().tried.set()
        self._is_stalled = False

    def _stall(self, problem: KvorumError) -> bool:
        """A try has failed: tell all senders, and say whether the first batch is worth another try."""
        first, *untried = self._outbox
        if not problem.outcome_known and first.doubt is None:
            first.doubt = problem
            return True  # the next try finds out, unless the outage goes on
        if not problem.retry_transaction:
            self._is_stalled = True
            first.fail(problem)
            for batch in untried:
                batch.fail(
                    problem if problem.outcome_known else UnavailableError(f"nothing was sent, after: {problem}")
                )
        return bool(first.writes) and monotonic() <= first.made_at + self.expiry

    async def _fill(self, tr: Transaction) -> list[bool | NoRoomError]:
        batch, counter = self._outbox[0], self.db.space.pack("spent")
        spent, members = await tr.snapshot.get_many([counter, self.db.space.pack("members")])
        if batch.size and monotonic() >= self._budget_until:  # history keeps messages for some minutes
            figures, _ = await Inspector(self.db.client).figures()
            free = guess_space(figures).free
            self._budget = self._limit if free == math.inf else min(self._limit, int(FREE_SHARE * free))
            self._budget_until = monotonic() + 10
        batch.tr, batch.is_open, batch.has_members = tr, False, members is not None
        batch.topics, batch.lengths, batch.spent = [], {}, 0
        room, done = self._budget - int.from_bytes(spent or b"", "little"), list[bool | NoRoomError]()
        reason = f"not sent: a minute has room for {self._budget:,} bytes; see bytes_per_minute, and the store's quota"
        for write, size, _ in batch.writes:
            fits = not size or batch.spent + size <= room
            done.append(await write(batch) if fits else NoRoomError(reason))
        if any(map(self._hears, batch.topics)):
            self._unheard[echo := secrets.token_bytes(8)] = batch
            await batch.cast(("echo", self.id), echo)
        batch.count_in(counter, is_new=spent is None)
        return done

    def _hears(self, topic: Topic) -> bool:
        return topic in self.watched or topic[:1] in self.watched

    async def listen(self) -> None:
        """Begin to listen, if that has not happened. What is sent afterwards arrives."""
        async with self._starting:
            if not self.watched:
                self.listen_from(await self.once(Transaction.get_read_version))

    def listen_from(self, version: int) -> None:
        """The same without waiting. A reader that has ended with its event loop goes on where it was."""
        if not self.watched:
            self.watched = self.wanted([])
            if self._read_to is None:
                self._read_to = version
            self.spawn(self._read()).add_done_callback(self._reader_ended)

    def _reader_ended(self, reader: asyncio.Task[None]) -> None:
        if reader.cancelled():
            self.watched = set()

    async def _read(self) -> None:
        """Only a closed database and a cancellation end this."""
        with contextlib.suppress(ClientClosedError):
            watch = self.db.client.watch(from_version=self._read_to)
            while True:
                try:
                    await self._read_reply(watch)
                except (HistoryGoneError, FutureVersionError) as problem:
                    log.warning("messages may be lost, and listening goes on after the gap: %s", problem)
                    self._read_to = None
                    self._new_after = new_after(problem)
                except ClientClosedError:
                    raise
                except KvorumError as problem:
                    Outage(self.db.client, "no messages arrive: %s").pause_s(problem)  # only for its warning
                    await asyncio.sleep(PAUSE_S_MAX)
                except Exception as problem:  # noqa: BLE001 - the process would stay deaf
                    self.drop(f"reading them has raised {problem!r}")
                    await asyncio.sleep(PAUSE_S)

    async def _read_reply(self, watch: Watch) -> None:
        if self._read_to is None:
            newest = await self.once(Transaction.get_read_version)
            self._read_to = self._new_after or newest
            self._make_up_for_gap()
        ranges = [WatchRange(*self.db.space.range(("topic", *topic))) for topic in self.watched]
        events, reached = await watch.poll(ranges, self._read_to, WATCH_WAIT_S)
        try:
            if self._take(events):
                self._read_to = reached
        except Exception:
            self._read_to = reached  # a second try would fail too, or would repeat messages
            self._make_up_for_gap()
            raise

    def _make_up_for_gap(self) -> None:
        self.deliver([*self.owed.values()])
        self.watched = self.wanted([])

    def _in_order(self, events: list[Any]) -> Heard:
        """A watch sorts the keys of one commit by topic."""
        unpack: Callable[[bytes], Any] = self.db.space.unpack
        written = [(each.version, unpack(each.key), each.value) for each in events if each.type == "set"]
        return [(key[1:-1], value) for _, key, value in sorted(written, key=lambda each: (each[0], each[1][-1]))]

    def _take(self, events: list[Any]) -> bool:
        """Deliver a reply; False if it adds a topic, and so has to be read again with that topic."""
        heard = self._in_order(events)
        if not all(map(self._hears, wanted := self.wanted(heard))):
            self.watched = wanted
            return False
        self.deliver(heard)
        self.watched = self.wanted([])
        for topic, value in heard:
            if topic[0] == "echo" and (batch := self._unheard.get(value)):
                batch.heard.set()
        return True
