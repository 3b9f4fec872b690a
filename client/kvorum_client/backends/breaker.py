"""
A circuit breaker: after a call has met an outage, further ones fail at once, until a probe finds the cluster back.

There is one for each client, since frameworks make a back end for each thread or request. No caller waits for a probe.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvorum_client._toolkit import PAUSE_S, Outage  # noqa: F401 - 0.5.0 had PAUSE_S here
from kvorum_client.database import KvorumError, OutcomeUnknownError, UnavailableError
from kvorum_client.toolkit import on_loop, the_loop

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from kvorum_client import KvorumClient

T = TypeVar("T")

OUTAGE: Final = (UnavailableError, OutcomeUnknownError)
"""Neither a conflict nor the quota: callers shall hear of those."""

log: Final = logging.getLogger("kvorum")

_probes: Final[dict[KvorumClient, tuple[asyncio.Task[None], str]]] = {}
"""Of the clients that are in an outage, with the error that began it."""


async def guarded(client: KvorumClient, work: Coroutine[Any, Any, T]) -> T:
    """Await logic that uses a client; in an outage raise UnavailableError instead."""
    if (cause := _outage_of(client)) is not None:
        work.close()
        msg = f"not tried, because the database has not answered since this error: {cause}"
        raise UnavailableError(msg)
    try:
        return await work
    except OUTAGE as problem:
        await on_loop(_trip(client, str(problem)))
        raise


def _outage_of(client: KvorumClient) -> str | None:
    found = _probes.get(client)
    return found[1] if found and found[0].get_loop() is the_loop() else None  # a forked child has no probe


async def _trip(client: KvorumClient, cause: str) -> None:
    if _outage_of(client) is None:
        log.warning("the database does not answer, so its cache and rate limits are not asked until it does: %s", cause)
        _probes[client] = asyncio.create_task(_probe(client)), cause


async def _probe(client: KvorumClient) -> None:
    outage = Outage(client)
    try:
        while True:
            try:
                await client.get_read_version(consistency="read_index")  # like a write, this needs a quorum
            except OUTAGE as problem:
                await asyncio.sleep(outage.pause_s(problem))
            except KvorumError:  # the client is closed, or has no rights: callers shall hear that
                return
            else:
                log.info("the database answers again")
                return
    finally:
        del _probes[client]
