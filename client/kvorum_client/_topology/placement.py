"""Gives the watches of a client the connection that they share. All of them wait for one dial."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.retry import Backoff
from kvorum_client.errors import ClientClosedError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from random import Random

    from kvorum_client._connections.watching import WatchConnection

PAUSE: Final = Backoff(first_s=0.02, longest_s=1.0)
"""Between dials that follow each other closely."""


class Placement:
    """A client has two: one for the watches that want the leader, and one for the others."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._latest: WatchConnection | None = None
        self._dialling: asyncio.Task[WatchConnection] | None = None
        self._dials = 0
        """How many have followed each other closely."""
        self._dial_after = 0.0

    async def connection(self, dial: Callable[[], Awaitable[WatchConnection]]) -> WatchConnection:
        """The shared connection, or a new one from ``dial``. At an old node, each watch gets its own."""
        while self._latest is None or not self._is_open():
            if self._latest is not None and not self._latest.shares_watches:
                return self._keep(await dial())
            if self._dialling is not None and not self._dialling.done():
                await _result_of(self._dialling)
            elif not (connection := await self._dial_first(dial)).retired:
                return connection
        return self._latest

    def _is_open(self) -> bool:
        return self._latest is not None and self._latest.shares_watches and not self._latest.retired

    def _keep(self, connection: WatchConnection) -> WatchConnection:
        """Make a new connection the shared one, unless another dial was quicker."""
        if self._latest is not None and self._is_open():
            connection.abort()
        else:
            self._latest = connection
        return self._latest

    async def _dial_first(self, dial: Callable[[], Awaitable[WatchConnection]]) -> WatchConnection:
        """The dial outlasts a watch that is cancelled."""

        async def dial_for_all() -> WatchConnection:
            await self._pause()
            return self._keep(await dial())

        dialling = self._dialling = asyncio.create_task(dial_for_all(), name="kvorum client places its watches")
        dialling.add_done_callback(self._forget)
        try:
            return await _result_of(dialling)
        except asyncio.CancelledError:
            dialling.add_done_callback(_leave)
            raise

    def _forget(self, dialling: asyncio.Task[WatchConnection]) -> None:
        """The error of a dial refers to its watches, and would keep those alive that the program has dropped."""
        if self._dialling is dialling:
            self._dialling = None

    def abort(self) -> list[asyncio.Future[Any]]:
        """End the dial; gives the task that is still to end."""
        return [self._dialling] if self._dialling is not None and self._dialling.cancel() else []

    async def _pause(self) -> None:
        """In an outage, a thousand watches must not dial more often than one."""
        clock = asyncio.get_running_loop().time
        if clock() < self._dial_after:
            await asyncio.sleep(self._dial_after - clock())
        self._dials = self._dials + 1 if clock() < self._dial_after + PAUSE.longest_s else 0
        self._dial_after = clock() + (PAUSE.pause(self._dials, self._random) if self._dials else 0)


async def _result_of(dialling: asyncio.Task[WatchConnection]) -> WatchConnection:
    await asyncio.wait((dialling,))
    if dialling.cancelled():
        text = "the client is closed"
        raise ClientClosedError(text)
    return dialling.result()


def _leave(dialling: asyncio.Task[WatchConnection]) -> None:
    if not dialling.cancelled() and dialling.exception() is None:
        dialling.result().leave(None)
