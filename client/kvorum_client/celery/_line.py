"""A consumer's place among the idle consumers of a queue. Under traffic, a message wakes only the first."""

from __future__ import annotations

import asyncio
import contextlib
import random
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import HistoryGoneError, KvorumError, Watch, WatchRange
from kvorum_client.celery.stored import LINE, PAGE, READY, Entry, Store
from kvorum_client.toolkit import WATCH_WAIT_S, monotonic
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from kvorum_client.celery._life import Life

PATIENCE_S: Final = 0.1
"""How long a message is left to those who are ahead."""


class Line:
    """One queue, as one channel consumes it."""

    def __init__(self, queue: str, channel: Any, *, is_permanent: bool = False, bind: Any = None) -> None:
        self.queue, self.channel, self.is_permanent = queue, channel, is_permanent
        self.bind = bind
        """The transaction that stores the queue's bindings."""
        self.key: bytes | None = None
        self.waiter: asyncio.Task[None] | None = None
        self._others: list[bytes] = []
        self._first: tuple[bytes | None, float] = None, 0.0
        """The first waiting message, and since when it is that."""
        self._waiting = self._offered = 0
        self._has_more = self._is_quiet = False
        self._suspects = 0
        """How many suspects the latest look has passed over."""

    async def look(self, store: Store, me: str | None, room: int, crowd: int, *, takes_suspects: bool) -> list[Entry]:
        """This consumer's share of the first messages. A ``crowd`` of busy consumers spreads over the backlog."""
        wanted = min(room * crowd, PAGE)
        line, waiting = await (self._read if takes_suspects else self._read_past_suspects)(store, wanted)
        line = line if me else []  # who asks for one message does not wait for a turn
        self.key = next((key for key in line if key.endswith(pack((me,)))), None)
        others = [key for key in line if key != self.key]
        ahead = line.index(self.key) if self.key else len(line)
        if self._is_stuck(waiting):  # those ahead are slow or dead, and lose their places
            for key in others[:ahead]:
                store.tr.delete(key)
            others, ahead = others[ahead:], 0
        self._is_quiet, self._others = others == self._others, others
        share = waiting[ahead :: len(others) + 1]
        self._waiting, self._offered = len(waiting), len(share)
        return _spread(store, share, room, crowd)

    def _is_stuck(self, waiting: list[Any]) -> bool:
        first = waiting[0].key if waiting else None
        if first is None or first != self._first[0]:
            self._first = first, monotonic()
            return False
        return monotonic() - self._first[1] >= PATIENCE_S

    async def _read(self, store: Store, wanted: int) -> tuple[list[bytes], list[Any]]:
        span, ready = store.space.range(("queue", self.queue)), store.space.pack(("queue", self.queue, READY))
        expected = len(self._others) + 1
        while True:
            rows = await store.tr.snapshot.get_range(*span, limit=2 * expected + wanted)
            line = [key for key, _ in rows if key < ready]
            self._has_more = len(rows) == 2 * expected + wanted
            if not self._has_more or len(line) <= expected:
                return line, rows[len(line) :]
            expected = len(line)

    async def _read_past_suspects(self, store: Store, wanted: int) -> tuple[list[bytes], list[Any]]:
        while True:
            line, rows = await self._read(store, wanted + 2 * self._suspects)
            others = [row for row in rows if not store.entry(*row).is_suspect]
            self._suspects = len(rows) - len(others)
            if len(others) >= wanted or not self._has_more:
                return line, others

    def stand(self, store: Store, life: Life, version: int, taken: int) -> bool:
        """After a look: go to the end of the line if a message was taken. False if a backlog leaves no time to wait."""
        self._waiting -= taken
        self._is_quiet &= not taken
        is_idle = taken == self._offered and not self._has_more
        if not is_idle or (taken and self.key and self.key < max(self._others, default=b"")):
            self.leave(store)
        if is_idle and not self.key:
            self.key = store.space.pack(("queue", self.queue, LINE, version, life.id))
            store.tr.set(self.key, b"", lease=life.checked_lease())
        return is_idle

    def leave(self, store: Store) -> None:
        """Give the place up."""
        if self.key:
            store.tr.delete(self.key)
        self.key = None

    def _ahead(self) -> list[bytes]:
        return [key for key in self._others if key < (self.key or b"")]

    async def wait(self, life: Life, version: int, own: int | None) -> int:
        """Wait for news after ``version``, other than the commit ``own``. Returns their version, or 0: look anyway."""
        bell, mine, ahead = life.link.space.pack(("queue", self.queue)), self.key or b"", self._ahead()
        span, rest_s = WatchRange(bell, mine), None
        if len(ahead) > 1 and not self._is_quiet:  # some of the line look every half second, however long it is
            span, rest_s = WatchRange(ahead[-1], mine), len(self._others) * random.uniform(0.02, 0.5)
        try:
            async with asyncio.timeout(PATIENCE_S if self._waiting else rest_s) as limit:
                with contextlib.closing(life.link.client.watch(ranges=[span], from_version=version)) as watch:
                    return await _news(watch, span, version, own, limit if ahead else None)
        except TimeoutError:
            pass
        except HistoryGoneError:
            life.gaps += 1
        except KvorumError as problem:
            await asyncio.sleep(life.link.outage.pause_s(problem))
        return 0


async def _news(watch: Watch, span: WatchRange, version: int, own: int | None, limit: asyncio.Timeout | None) -> int:
    """With a ``limit``, others are ahead. A new message, which rings the bell, is then left to them for a while."""
    while True:
        events, version = await watch.poll([span], version, WATCH_WAIT_S)
        for event in events:
            if event.version == own:
                continue
            if not limit or event.key != span.begin or event.type != "set":
                return version
            limit.reschedule(limit.when() or monotonic() + PATIENCE_S)


def _spread(store: Store, rows: list[Any], room: int, crowd: int) -> list[Entry]:
    """Some messages of the most urgent priority. A key ends with 13 bytes of versionstamp."""
    urgent = sum(key[:-13] == rows[0].key[:-13] for key, _ in rows)
    start = room * random.randrange(max(1, min(crowd, urgent // room)))
    return [store.entry(*row) for row in rows[start : start + room]]
