"""
Finds the addresses of a host's name, also if each lookup takes longer than a dial may.

While a machine's first name server is down, each lookup takes five seconds, and succeeds. So a lookup outlasts its
dial, and serves later ones. Each dial still begins a lookup of its own: an earlier one may only have lost a packet.
"""

from __future__ import annotations

import asyncio
import math
import socket
from functools import partial
from typing import Final

from kvorum_client._base.beside_gevent import is_patched
from kvorum_client._base.times import SLOW_ANSWER_KEPT_S, SLOW_LOOKUP_S
from kvorum_client.errors import ClientClosedError
from kvorum_idl.threads import in_own_thread

LOOKUPS_MAX: Final = 32
"""Of one name at a time, since each has a thread. Further dials wait for one of these."""


async def look_up(host: str, port: int) -> list[str]:
    """Look a name up, in a thread of its own."""
    if is_patched():
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    else:
        found = await in_own_thread(lambda: socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
    return [*dict.fromkeys(str(each[4][0]) for each in found)]


class Name:
    """The lookups for the dials to one host and port."""

    def __init__(self, host: str, port: int) -> None:
        self._host, self._port = host, port
        self._lookups: set[asyncio.Task[list[str]]] = set()
        self._latest: asyncio.Task[list[str]] | None = None
        """Of the lookups that have ended, the one that began last."""
        self._latest_begun = -math.inf
        self._kept_until = -math.inf
        """Until then a dial takes the answer of that lookup, and waits for no other."""
        self._has_news = asyncio.Event()
        self._is_aborted = False

    async def addresses(self) -> list[str]:
        """The kept answer of a slow lookup, or else the outcome of the next lookup that ends."""
        now = asyncio.get_running_loop().time()
        if len(self._lookups) < LOOKUPS_MAX:
            lookup = asyncio.create_task(look_up(self._host, self._port), name=f"kvorum client looks up {self._host}")
            lookup.add_done_callback(partial(self._ended, now))
            self._lookups.add(lookup)
        if now >= self._kept_until:
            self._has_news.clear()
            await self._has_news.wait()
        return self._outcome()

    @property
    def known(self) -> list[str]:
        """The latest answer; empty if there is none."""
        return [] if self._latest is None or self._latest.exception() else self._latest.result()

    async def addresses_since(self, begun: float) -> list[str]:
        """For a dial that has called `addresses`: the outcome of a lookup that is no older than that dial."""
        while self._latest_begun < begun and not self._is_aborted:
            self._has_news.clear()
            await self._has_news.wait()
        return self._outcome()

    def _outcome(self) -> list[str]:
        if self._is_aborted:
            text = "the client is closed"
            raise ClientClosedError(text)
        assert self._latest is not None
        return self._latest.result()

    def _ended(self, begun: float, lookup: asyncio.Task[list[str]]) -> None:
        self._lookups.remove(lookup)
        if lookup.cancelled():
            return
        has_succeeded, now = lookup.exception() is None, lookup.get_loop().time()
        if begun < self._latest_begun:
            return
        self._latest, self._latest_begun = lookup, begun
        is_kept = has_succeeded and now - begun > SLOW_LOOKUP_S
        self._kept_until = now + SLOW_ANSWER_KEPT_S if is_kept else -math.inf
        self._has_news.set()

    def abort(self) -> list[asyncio.Task[list[str]]]:
        """Wait for no lookup any more; gives the tasks that are still to end."""
        self._is_aborted = True
        self._has_news.set()
        return [lookup for lookup in self._lookups if lookup.cancel()]
