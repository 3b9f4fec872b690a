"""Celery's queues for the console and the command, with the calls of `AsyncQueue`. No message's body is read."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client.celery.stored import Entry, Store, parts
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client import Transaction
    from kvorum_client.database import AsyncDatabase


COUNTERS: Final = ("kvorum.celery", "count")
"""The names of the queues follow this in keys. Temporary queues, such as those for replies, have no counters."""


class Message(NamedTuple):
    """A message in the words of a `Job`. ``value`` is JSON with the task's name and id."""

    id: str
    attempt: int
    due_at: float
    error: str
    value: bytes


class Stats(NamedTuple):
    """As `QueueStats`, but for the first waiting job. Celery's broker knows no delayed or finished jobs."""

    waiting: int
    delayed: None
    running: int
    dead: int
    done: None
    workers: int
    oldest: Message | None


class CeleryQueue:
    """One queue of the application whose URL leads to ``db``."""

    def __init__(self, db: AsyncDatabase, name: str) -> None:
        self._client, self._space, self._name = db.client, db.space / COUNTERS[0], name

    @staticmethod
    async def names(db: AsyncDatabase) -> list[str]:
        """The queues of an application."""
        space = db.space / COUNTERS
        begin, end = space.range()
        names: list[str] = []
        while found := await db.client.get_range(begin, end, limit=1):
            names.append(parts(space, found[0].key)[0])
            _, begin = space.range(names[-1])
        return names

    async def _run[T](self, step: Callable[[Store], Awaitable[T]]) -> T:
        async def checked(tr: Transaction) -> T:
            await (store := Store(self._space, tr)).check_format()
            return await step(store)

        return await self._client.run(checked)

    async def stats(self) -> Stats:
        """The queue's counts, and when its oldest waiting message was sent."""

        async def step(store: Store) -> Stats:
            found, workers = await store.survey(self._name), await store.workers()
            oldest = None if found.oldest_at is None else Message("", 0, found.oldest_at, "", b"")
            return Stats(found.waiting, None, found.held, found.aside, None, workers[self._name], oldest)

        return await self._run(step)

    async def dead(self, *, after: str | None, limit: int) -> list[Message]:
        """A page of the messages that were set aside."""
        begin, end = self._space.range(("aside", self._name))
        begin = begin if after is None else self._key(after) + b"\0"
        return [_message(each) for each in await self._run(lambda store: store.entries(begin, end, limit))]

    async def retry(self, letter_id: str) -> bool:
        """Return one of them to the queue. False if it is gone."""
        return await self._release(letter_id, drop=False)

    async def discard(self, letter_id: str) -> bool:
        """Delete one of them. False if it is gone."""
        return await self._release(letter_id, drop=True)

    async def _release(self, letter_id: str, *, drop: bool) -> bool:
        async def step(store: Store) -> bool:
            stored = await store.tr.get(key := self._key(letter_id))
            return stored is not None and await store.release(store.entry(key, stored), drop=drop)

        return await self._run(step)

    def _key(self, letter_id: str) -> bytes:
        """An id is the end of its key, in hex. Any other text leads to no key."""
        try:
            end = bytes.fromhex(letter_id)
        except ValueError:
            end = b""
        return self._space.pack(("aside", self._name)) + end


def _message(entry: Entry) -> Message:
    task = json.dumps({"task": entry.task, "id": entry.task_id}).encode()
    return Message(pack(entry.place[1:]).hex(), entry.deaths, entry.at, entry.why, task)
