"""Fan-out. A message overwrites a key, and whoever watches the key at that time gets every value."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import re
from collections import deque
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final

from kvorum_client import FutureVersionError, HistoryGoneError, KvorumError, WatchRange
from kvorum_client._base.outage import Outage
from kvorum_client._calls.watch import new_after
from kvorum_client.celery._insides import workers
from kvorum_client.celery._link import Link, log
from kvorum_client.celery.stored import PAGE, Store, parts
from kvorum_client.toolkit import WATCH_WAIT_S

if TYPE_CHECKING:
    from kvorum_client.celery._inbox import Inbox

SEND_S: Final = 0.05
GOSSIP_S: Final = 1.0
"""A worker hears the heartbeats of the others in batches."""


async def cast(messages: list[tuple[str, str, bytes]], store: Store) -> None:
    """Send messages, each with its exchange and routing key."""
    for number, (exchange, key, body) in enumerate(messages):
        store.tr.set(store.space.pack(("cast", exchange, key, number)), body, ttl_s=60)


async def listen(link: Link, inbox: Inbox, queue: str, binding: tuple[str, str], version: int) -> None:
    """Put what is sent after ``version`` into the inbox. The routing key is a pattern, as on Redis."""
    exchange, pattern = binding[0], binding[1].replace("#", "*") or "*"
    pause_s = GOSSIP_S * bool(workers()) * (pattern == "worker.*")
    span = WatchRange(*link.space.range(prefix=("cast", exchange, re.split(r"[*?[]", pattern)[0])))
    while True:
        try:
            version = version or await link.client.transaction().get_read_version()
            with contextlib.closing(link.client.watch(ranges=[span], from_version=version)) as watch:
                while True:
                    events, version = await watch.poll([span], version, WATCH_WAIT_S)
                    inbox.put(*((queue, "", body) for body in _matching(link, events, pattern)))
                    await asyncio.sleep(pause_s)
                    while len(inbox.items) > PAGE:  # noqa: ASYNC110 - the program is busy, and the store keeps the rest
                        await asyncio.sleep(SEND_S)
        except KvorumError as problem:
            if isinstance(problem, HistoryGoneError | FutureVersionError):
                log.warning("messages of the exchange %r were missed: %s", exchange, problem)
                version = new_after(problem) or 0
            await asyncio.sleep(link.outage.pause_s(problem))


def _matching(link: Link, events: list[Any], pattern: str) -> list[bytes]:
    sent = [(event.version, parts(link.space, event.key), event.value) for event in events if event.type == "set"]
    sent.sort(key=lambda each: (each[0], each[1][3]))
    return [body for _, key, body in sent if fnmatchcase(key[2], pattern)]


@functools.cache
class Events:
    """A worker's events, which are sent in the background. In an outage the latest `PAGE` are kept."""

    def __init__(self, link: Link) -> None:
        self._link, self._wake = link, asyncio.Event()
        self._waiting: deque[tuple[str, str, bytes]] = deque(maxlen=PAGE)
        self._outage = Outage(link.client, "Celery's events wait for kvorum, which holds up no task: %s")
        self._end = link.start(self._run())

    def send(self, message: tuple[str, str, bytes]) -> None:
        """Return at once."""
        self._waiting.append(message)
        self._link.soon(self._wake.set)

    async def _run(self) -> None:
        while await self._wake.wait():
            batch, size = [], 0
            while self._waiting and size < 1 << 20:
                batch.append(self._waiting.popleft())
                size += len(batch[-1][2])
            try:
                await self._link.transact(functools.partial(cast, batch), wait=True, part=None, outage=self._outage)
            except KvorumError as problem:
                log.warning("%d events were dropped: %s", len(batch), problem)
            if not self._waiting:
                self._wake.clear()
            await asyncio.sleep(SEND_S)

    async def flush(self) -> None:
        """Give the last events a second."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(1):
                while self._wake.is_set():  # noqa: ASYNC110 - only at the end of a connection
                    await asyncio.sleep(0.01)
