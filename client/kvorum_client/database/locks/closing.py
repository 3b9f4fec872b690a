"""Ends the locks and leases of a database that closes, so that others need not wait for their time to live."""

from __future__ import annotations

import asyncio
import contextlib
import os
import weakref
from typing import Final, Protocol

from kvorum_client.errors import ClientClosedError

CLOSE_S: Final = 2.0
"""How long a database waits for that. What is left then expires by itself."""


class Held(Protocol):
    """A lease, or a request that may have made one."""

    async def close(self, closer: asyncio.Task[object] | None) -> None:
        """Return once it is out of `held`. ``closer`` is the task that closes the database."""


held: Final = weakref.WeakKeyDictionary[Held, tuple[object, int]]()
"""What may last in the cluster, each with its client and its process."""

_closing: Final[list[object]] = []


def must_be_open(client: object) -> None:
    """Refuse a new lease to a database that is closing: a holder that is cancelled may ask again at once."""
    if client in _closing:
        msg = "the database is being closed"
        raise ClientClosedError(msg)


async def close_leases(client: object) -> None:
    """End what this process holds through a client. A forked child leaves its parent's leases alone."""
    closer, owner = asyncio.current_task(), (client, os.getpid())
    _closing.append(client)
    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                while own := [each for each, its_owner in held.items() if its_owner == owner]:
                    await asyncio.gather(*(each.close(closer) for each in own))
    finally:
        _closing.remove(client)
