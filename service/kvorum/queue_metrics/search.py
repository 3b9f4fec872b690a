"""
Finds where programs keep queues and tasks. Any subspace may hold some, and nothing lists them.

Three ways add up: a short look at the upper subspaces that have names, the keys that are written from now on, and one
slow walk through all keys for what is neither there nor in use.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from typing import TYPE_CHECKING, Final

from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum.statemachine.rows.layout import CHANGE_DEFAULT_KEY_OFFSET, CHANGE_FAMILY_OFFSET

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.statemachine.executor import KvStoreExecutor

HOMES_MAX: Final = 1000
LOOKS_MAX: Final = 2000
NAMES_MAX: Final = 50
"""The short look ends after so many names in all, and takes so many of one subspace."""
WALK_KEYS: Final = 1000
WALK_PAUSE_S: Final = 0.02
"""After each slice of 128 rows."""

_START: Final = b"\x02kvorum."
_HOME: Final = re.compile(rb"\x02kvorum\.(?:celery|queues|tasks)\x00(?!\xff)")
_NAME: Final = re.compile(rb"\x02(?:[^\x00]|\x00\xff)*+\x00")
_AFTER_TUPLES: Final = b"\x34"
"""No packed tuple begins with this byte, or a higher one."""


class QueueSearch:
    """The search for queues. A *home* is the packed subspace of a program, with a last name that `_HOME` matches."""

    def __init__(self, executor: KvStoreExecutor, scheduler: Scheduler) -> None:
        self.executor = executor
        self._scheduler = scheduler
        self.homes: set[bytes] = set()
        """Some may be empty by now."""
        self.has_overflowed = False
        self._walk: asyncio.Task[None] | None = None
        self._walked: object = None
        """The feed of the store that is searched: a snapshot that is installed brings another."""

    @property
    def is_complete(self) -> bool:
        """Whether the walk has reached the last key."""
        return self._walk is not None and self._walk.done() and self._walk.exception() is None

    async def update(self) -> None:
        """Begin the search, or begin again if it may have missed something. Raises what has ended the walk early."""
        if (walk := self._walk) is not None and walk.done() and not self.is_complete:
            self._walk = None
            walk.result()
        has_room_again = self.has_overflowed and len(self.homes) < HOMES_MAX // 2
        if walk is None or self._walked is not self.executor.feed or has_room_again:
            self.stop()
            self._walked, self.has_overflowed = self.executor.feed, False
            self.executor.on_changes = self._note
            await self._look()
            self._walk = asyncio.create_task(self._walk_all())

    def stop(self) -> None:
        """End the walk."""
        if self._walk is not None:
            self._walk.cancel()
            self._walk = None

    async def read(self, query: RangeQuery, pause_s: float = 0) -> list[tuple[bytes, bytes]]:
        """The newest pairs of this node, in slices between which it serves others."""
        steps = self.executor.scan(query)
        while isinstance(found := await self._scheduler.next_of(steps, 0), int):  # noqa: ASYNC110 - a pause
            await asyncio.sleep(pause_s)
        return found.pairs

    async def first(self, begin: bytes, end: bytes) -> bytes | None:
        """The first key of a range."""
        found = await self.read(RangeQuery(begin=begin, end=end, limit=1, keys_only=True))
        return found[0][0] if found else None

    def _see(self, key: bytes) -> bytes | None:
        """Note the home of a key, if it has one."""
        if (found := _HOME.search(key)) is None:
            return None
        if (home := key[: found.end()]) not in self.homes:
            if len(self.homes) < HOMES_MAX:
                self.homes.add(home)
            else:
                self.has_overflowed = True
        return home

    def _note(self, changes: Sequence[bytes]) -> None:
        if _START in b"".join(changes):
            seen: bytes | tuple[()] = ()  # most keys have the home of the key before, and then a string
            for record in changes:
                key = record[CHANGE_DEFAULT_KEY_OFFSET:]
                if not key.startswith(seen) and not record[CHANGE_FAMILY_OFFSET] and (home := self._see(key)):
                    seen = home + b"\x02"

    async def _probe(self, subspace: bytes) -> None:
        for name in (b"celery\0", b"queues\0", b"tasks\0"):
            if key := await self.first(subspace + _START + name, subspace + _START + name + b"\xff"):
                self._see(key)

    async def _look(self) -> None:
        await self._probe(b"")
        waiting, looks = deque([b""]), 0
        while waiting and looks < LOOKS_MAX:
            parent = waiting.popleft()
            begin = parent + b"\x02"
            for _ in range(NAMES_MAX):
                key = await self.first(begin, parent + b"\x03")
                if key is None or (name := _NAME.match(key, len(parent))) is None:
                    break
                child, looks = key[: name.end()], looks + 1
                if not name[0].startswith(_START):
                    await self._probe(child)
                    waiting.append(child)
                begin = child + b"\xff"

    async def _walk_all(self) -> None:
        """Up to the key that is the last one now: a writer of rising keys may never end. `_note` sees its keys."""
        last = await self.read(RangeQuery(end=_AFTER_TUPLES, limit=1, reverse=True, keys_only=True))
        begin, end = b"", last[0][0] + b"\0" if last else b""
        while begin < end and (
            pairs := await self.read(RangeQuery(begin=begin, end=end, limit=WALK_KEYS, keys_only=True), WALK_PAUSE_S)
        ):
            keys = [key for key, _ in pairs]
            homes = [self._see(key) for key in keys] if _START in b"".join(keys) else [None]
            begin = keys[-1] + b"\0" if homes[-1] is None else homes[-1] + b"\xff"
