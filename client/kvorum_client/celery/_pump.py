"""Claims and acks the messages of one connection in shared commits, on the client's event loop."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kombu.exceptions import ConnectionError as ConnectionLost
from kombu.exceptions import OperationalError

from kvorum_client import (
    ClientClosedError,
    ConflictError,
    KvorumError,
    LeaseNotFoundError,
    QuotaExceededError,
    TooLargeError,
)
from kvorum_client._base.reserve import Reserved
from kvorum_client.celery._insides import is_cold, workers
from kvorum_client.celery._life import Life
from kvorum_client.celery._link import Link, background, log, log_dead_letters
from kvorum_client.celery._moved import bring_forward
from kvorum_client.celery.stored import DEATHS_MAX, LEASE_S, Entry, Store

if TYPE_CHECKING:
    from kvorum_client.celery._inbox import Inbox
    from kvorum_client.celery._line import Line

BATCH: Final = 100
BATCH_BYTES: Final = 4 << 20
LOOKS: Final = 8
"""Queues that one commit takes from."""
LINGER_S: Final = 0.025
"""How long an ack or a small claim waits for company."""
UNSEEN_S: Final = 0.25
"""Messages go back if the program is busy with an earlier one for so long."""
CLOSE_S: Final = 5.0
_tags: Final = itertools.count(1)


class _Commit(NamedTuple):
    mark: bytes
    settled: int
    taken: list[tuple[Line, Entry]]


def _requeues(settled: list[tuple[Entry, Entry | None]]) -> bool:
    """A commit cannot read a queue to whose end it writes."""
    return any(back and back.goes_last for _, back in settled)


class Pump:
    """The program's threads call the methods that are no coroutines, and change shared state only in single steps."""

    def __init__(self, link: Link, inbox: Inbox, options: dict[str, Any]) -> None:
        self.link, self.inbox, self.life = link, inbox, Life(link, options.get("lease", LEASE_S), self._hurry)
        self.lines: dict[str, Line] = {}
        self.unseen: dict[str, Line] = {}
        """By delivery tag: claimed, but not yet given to the program."""
        self.settled: list[tuple[Entry, Entry | None]] = []
        """Held messages, each with the entry that goes back, if any."""
        self._marks: dict[str, tuple[Any, bool]] = {}
        """By delivery tag, until it is stored: a channel, and whether its message is spared."""
        self._in_order: set[str] = set()
        """The queues that have no messages with the versionstamps of another cluster."""
        self._gaps_compared, self._may_be_unbound = 0, False
        self._order = options.get("queue_order_strategy", "round_robin")
        self._due: dict[Line, None] = {}
        """The lines that are worth a look; those that were served last come last."""
        self._channels: set[Any] = set()
        self._doubt: _Commit | None = None
        self._lock, self._wake = asyncio.Lock(), asyncio.Event()
        self._urgency = self._news = self._committed = 0
        self._crowd = 1.0
        self._suspect = ""
        """The tag of the suspect that is held, if any."""
        self._ends = [*map(link.start, (self._run(), self.life.stay(), self.life.look_after_others()))]

    def consume(self, line: Line) -> None:
        """Begin to take from a queue."""
        self.lines[line.queue] = line
        self.link.soon(self._stir, line)

    def cancel(self, queue: str) -> None:
        """Stop that."""
        if line := self.lines.pop(queue, None):
            self._return_unseen(line)
            self.link.soon(self._stir, line)

    def settle(self, channel: Any, tag: str, **changes: Any) -> None:
        """Delete a held message; with ``changes`` to its entry, give it back."""
        if entry := channel.held.pop(tag, None):
            self.settled.append((entry, entry._replace(**changes) if changes else None))
            self.nudge()

    def mark(self, channel: Any, tag: str, *, is_spared: bool) -> None:
        """Store with the next turn whether a held message is to count this consumer's death."""
        self._marks[tag] = channel, is_spared
        self.nudge()

    def _return_unseen(self, only: Line | None = None) -> None:
        for tag, line in self.unseen.copy().items():
            if only in {None, line} and self.unseen.pop(tag, False):
                self.settle(line.channel, tag, why="")

    def nudge(self) -> None:
        """Ask for a turn if there is something to do: at once if a good part of the prefetched messages is used up."""
        if self._lock.locked():  # the turn ends with a nudge, and may use up the room
            return
        urgency = int(bool(self.settled or self._marks or self._doubt))
        for channel in {line.channel for line in self._due.copy()}:
            if room := self._room(channel):
                urgency = max(urgency, 1 + (channel.takes_one or room >= min(4, len(channel.held))))
        if urgency > self._urgency:
            self._urgency = urgency
            self.link.soon(self._wake.set)

    def _room(self, channel: Any) -> int:
        if self.unseen or not self.inbox.listening or not channel.qos.can_consume():
            return 0
        limit = channel.qos.prefetch_count
        return max(0, min(1 if channel.takes_one else BATCH, limit - len(channel.held) if limit else BATCH))

    def _hurry(self) -> None:
        self._urgency = 2
        self._wake.set()

    def _stir(self, line: Line) -> None:
        if line.waiter:
            line.waiter.cancel()
        self._due[line] = None
        self._hurry()

    async def _wait(self, line: Line, version: int, own: int | None) -> None:
        self._news = max(await line.wait(self.life, version, own), self._news)
        line.waiter = None
        self._stir(line)

    async def _pause(self, seconds: float | None) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._wake.wait()
        woken = self._wake.is_set()
        self._wake.clear()
        return woken

    async def _run(self) -> None:
        while True:
            if not await self._pause(UNSEEN_S if self.unseen else None) and not self.inbox.listening:
                self._return_unseen()
            if self._urgency == 1:
                await self._pause(LINGER_S)
            self._urgency = 0
            try:
                await self.turn()
            except KvorumError as problem:
                if not workers() and not self.link.outage.waits_out(problem):
                    self.inbox.fail(OperationalError(f"kvorum: {problem}"))
                await asyncio.sleep(self.link.outage.pause_s(problem))
                self._hurry()
            except Exception as problem:  # a worker that takes nothing must not look healthy
                self.inbox.fail(problem)
                raise

    async def turn(self, asked: Line | None = None) -> list[tuple[str, bytes | None]]:
        """Commit what is settled, and claim. With ``asked``, claim one message of it, and return its tag and body."""
        async with contextlib.AsyncExitStack() as stack:
            stack.callback(self.nudge)
            await stack.enter_async_context(self._lock)
            while True:
                try:
                    await self._recover()
                    await self._bring_moved_forward([asked] if asked else [*self._due])
                    return await self._exchange(asked)
                except LeaseNotFoundError:
                    self.life.drop_lease()
                except TooLargeError:
                    if not self.link.shrinks():
                        raise
                except ConflictError:
                    self._crowd = min(2 * self._crowd, 32)
                    await asyncio.sleep(random.uniform(0, self._crowd / 1000))

    async def _recover(self) -> None:
        """Learn the outcome of a commit that had no answer, notice another history, and replace a lost lease."""
        life, was_lost = self.life, bool(self._doubt) or not self.life.lease
        if self._doubt:
            await self._learn_outcome(self._doubt)
        if (gaps := life.gaps) != self._gaps_compared:
            await self._compare_with_store()
            self._gaps_compared = gaps
        while not await life.join(sorted(name for name, line in self.lines.copy().items() if line.is_permanent)):
            self._forget()
        if was_lost or self._may_be_unbound:
            await self._resume_lines()

    async def _resume_lines(self) -> None:
        for line in self.lines.copy().values():
            self._stir(line)
            if self._may_be_unbound:
                await self.link.transact(line.bind)
        self._may_be_unbound = False

    async def _learn_outcome(self, commit: _Commit) -> None:
        life, tr = self.life, self.link.client.transaction()
        keys = [self.link.space.pack(("consumer", life.id, "alive")), self.link.space.pack(("turn", life.id))]
        alive, mark, *bodies = await tr.get_many(keys + self._bodies(commit))
        if alive is None:  # the mark has gone with the lease, so only the stored messages tell what is held
            await life.begin_anew()
            self._forget()
        elif mark == commit.mark:
            self._hand_out(commit, bodies, None)
        self._doubt = None

    async def _compare_with_store(self) -> None:
        """Begin anew if the store has other messages as held by this consumer. A long pause alone changes nothing."""
        self._distrust_store()
        held = {entry.id for channel in self._channels for entry in channel.held.copy().values()}
        stored = await self.link.transact(partial(Store.held_ids, consumer=self.life.id))
        if stored != held | {entry.id for entry, _ in self.settled}:
            await self.life.begin_anew()
            self._forget()

    def _distrust_store(self) -> None:
        """The keys may have been cleared or replaced."""
        self._news = self._committed = 0
        self._in_order.clear()
        self._may_be_unbound = True

    async def _bring_moved_forward(self, lines: list[Line]) -> None:
        """A page for each turn keeps ahead of the claims. After a conflict, another consumer is at it."""
        for queue in {line.queue for line in lines if line.is_permanent} - self._in_order:
            with contextlib.suppress(ConflictError, QuotaExceededError):
                if not await self.link.transact(partial(bring_forward, queue), attempts=1):
                    self._in_order.add(queue)

    def _forget(self) -> None:
        """Others have this consumer's messages. After a connection error, Celery drops those that it has not begun."""
        self._distrust_store()
        self._suspect = ""
        self.unseen.clear()
        self.settled.clear()
        for channel in self._channels:
            if channel.held:
                channel.held.clear()
                self.inbox.fail(ConnectionLost("the consumer's lease has ended, and its messages went to others"))

    async def _exchange(self, asked: Line | None) -> list[tuple[str, bytes | None]]:
        store, settled = Store(self.link.space, self.link.client.transaction()), self.settled[: self.link.page]
        if self._news and not asked:  # a version that a watch has seen needs no round of the quorum
            store.tr.set_read_version(max(self._news, self._committed))
        self._news = 0
        store.settle(settled, self.life.id)
        marks = self._write_marks(store)
        rooms = {} if _requeues(settled) else {asked: 1} if asked else self._choose(store)
        taken = self._select(await self._look(store, rooms, None if asked else self.life.id), rooms)[: self.link.page]
        store.hold([entry for _, entry in taken], self.life.id)
        version = await store.tr.get_read_version() if rooms else 0
        served = Counter(line for line, _ in taken)
        idle = {line: line.stand(store, self.life, version, served[line]) for line in rooms.keys() - {asked}}
        found = await self._commit(store, len(settled), taken, version, asked)
        self._rest(idle, served, version, store.tr.committed_version)
        self._drop_marks(marks)
        return found

    def _drop_marks(self, stored: list[tuple[str, tuple[Any, bool]]]) -> None:
        """A mark that has changed meanwhile stays."""
        for tag, mark in stored:
            if (latest := self._marks.pop(tag)) is not mark:
                self._marks.setdefault(tag, latest)

    def _write_marks(self, store: Store) -> list[tuple[str, tuple[Any, bool]]]:
        """The marks of tasks that begin come first, because those tasks wait for them."""
        marks = sorted(self._marks.copy().items(), key=lambda each: each[1][1])[: self.link.page]
        for tag, (channel, is_spared) in marks:
            if entry := channel.held.get(tag):
                store.mark(entry, self.life.id, is_spared=is_spared)
        return marks

    def _rest(self, idle: dict[Line, bool], served: Counter[Line], version: int, own: int | None) -> None:
        """Idle lines wait for news. The others stay due, behind those that were not served."""
        for line in served:
            if line in self._due:
                self._due[line] = self._due.pop(line)
        for line, is_idle in idle.items():
            if is_idle and self.lines.get(line.queue) is line:
                del self._due[line]
                line.waiter = background(self._wait(line, version, own))

    def _choose(self, store: Store) -> dict[Line, int]:
        """The lines to look at, in their order, and their rooms. A consumer without room leaves a line to others."""
        lines = [*self._due]
        if self._order != "round_robin":
            ranks = sorted(self.lines) if self._order == "sorted" else [*self.lines]
            lines.sort(key=lambda line: ranks.index(line.queue) if line.queue in ranks else 0)
        rooms = {}
        for line in lines:
            if self.lines.get(line.queue) is not line:
                del self._due[line]
            if line in self._due and (room := self._room(line.channel)):
                rooms[line] = room
            else:
                line.leave(store)
        return dict(itertools.islice(rooms.items(), LOOKS))

    async def _look(self, store: Store, rooms: dict[Line, int], me: str | None) -> list[tuple[Any, ...]]:
        """What the queues offer, in the order of Redis: priority comes before the order of the queues."""
        takes_suspects = not (me and self._suspect)
        found = await asyncio.gather(
            *(
                line.look(store, me, room, int(self._crowd), takes_suspects=takes_suspects)
                for line, room in rooms.items()
            )
        )
        offers = [
            (entry.place[1], index * (self._order == "round_robin"), line, entry)
            for line, entries in zip(rooms, found, strict=True)
            for index, entry in enumerate(entries)
        ]
        return sorted(offers, key=lambda offer: offer[:2])

    @staticmethod
    def _select(offers: list[tuple[Any, ...]], rooms: dict[Line, int]) -> list[tuple[Line, Entry]]:
        left, size = {line.channel: room for line, room in rooms.items()}, 0
        taken: list[tuple[Line, Entry]] = []
        for *_, line, entry in offers:
            size += entry.size
            if taken and (size > BATCH_BYTES or entry.is_suspect or taken[0][1].is_suspect):
                break
            if left[line.channel]:
                left[line.channel] -= 1
                taken.append((line, entry))
        return taken

    async def _commit(
        self, store: Store, settled: int, taken: list[tuple[Line, Entry]], version: int, asked: Line | None
    ) -> list[tuple[str, bytes | None]]:
        """The mark needs the lease, so a dead consumer commits nothing. The bodies are fetched meanwhile."""
        if not store.tr.has_writes:
            return []
        commit = _Commit(b"%d" % next(_tags), settled, taken)
        store.tr.set(store.space.pack(("turn", self.life.id)), commit.mark, lease=self.life.checked_lease())
        self._doubt = commit
        reader = self.link.client.transaction()
        reader.set_read_version(version)
        with Reserved("acks"):
            done, bodies = await asyncio.gather(
                store.tr.commit(), reader.get_many(self._bodies(commit)), return_exceptions=True
            )
        if isinstance(done, BaseException):
            self._doubt = None if getattr(done, "outcome_known", False) else commit
            raise done
        if isinstance(bodies, BaseException):
            raise bodies
        self._doubt, self._committed, self._crowd = None, done, max(1, 0.9 * self._crowd)
        return self._hand_out(commit, bodies, asked)

    def _bodies(self, commit: _Commit) -> list[bytes]:
        return [self.link.space.pack(("body", entry.id)) for _, entry in commit.taken]

    def _hand_out(self, commit: _Commit, bodies: list[Any], asked: Line | None) -> list[tuple[str, bytes | None]]:
        log_dead_letters(back for _, back in self.settled[: commit.settled])
        del self.settled[: commit.settled]
        self._notice_end_of_suspect()
        found = []
        for (line, entry), body in zip(commit.taken, bodies, strict=True):
            line.channel.held[tag := str(next(_tags))] = entry
            self._channels = {each for each in self._channels if each.held} | {line.channel}
            if entry.is_suspect:
                self._suspect = tag
                text = "%d workers have died with the message %s[%s]. After %d deaths it becomes a dead letter"
                log.warning(text, entry.deaths, entry.task, entry.task_id, DEATHS_MAX)
            if line is asked:
                found.append((tag, body))
                continue
            self.unseen[tag] = line
            self.inbox.put((line.queue, tag, body))
            if self.lines.get(line.queue) is not line:
                self._return_unseen(line)
        return found

    def _notice_end_of_suspect(self) -> None:
        """Look again at the suspects that were passed over."""
        if self._suspect and not any(self._suspect in channel.held for channel in self._channels):
            self._suspect = ""
            for line in self.lines.copy().values():
                self.link.soon(self._stir, line)

    async def flush(self) -> None:
        """Commit what is pending. In an outage the caller goes on without that."""
        with contextlib.suppress(TimeoutError, KvorumError):
            async with asyncio.timeout(CLOSE_S):
                await self.turn()

    async def verify(self) -> None:
        """Learn whether the held messages are still this consumer's. In an outage they are taken to be."""
        with contextlib.suppress(TimeoutError, KvorumError):
            async with asyncio.timeout(CLOSE_S):
                await self.life.renew()
                if not self.life.lease:
                    await self.turn()

    async def close(self) -> None:
        """Send the last acks, and give back the rest. A warm shutdown waits until the acks are stored."""
        try:
            while workers() and not is_cold() and any(back is None for _, back in self.settled):
                try:
                    await self.turn()
                except ClientClosedError:
                    break
                except KvorumError as problem:
                    await asyncio.sleep(self.link.outage.pause_s(problem))
            with contextlib.suppress(TimeoutError, KvorumError):
                async with asyncio.timeout(CLOSE_S):
                    while self.settled or self._doubt:
                        await self.turn()
        finally:
            for end in self._ends:
                end()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self.life.leave()
