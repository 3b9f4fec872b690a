"""
A circuit breaker: after a call has met an outage, further ones fail at once, until a probe finds the cluster back.

There is one for each client, since frameworks make a back end for each thread or request. No caller waits for a probe.
"""

from __future__ import annotations

import asyncio
import logging
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.outage import Outage
from kvorum_client.database import KvorumError, OutcomeUnknownError, UnavailableError
from kvorum_client.toolkit import on_loop, the_loop
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from kvorum_client import KvorumClient


OUTAGE: Final = (UnavailableError, OutcomeUnknownError)
"""Neither a conflict nor the quota: callers shall hear of those."""

log: Final = logging.getLogger("kvorum")


@dataclass
class _Tripped:
    """The outage of one client."""

    probe: asyncio.Task[None]
    cause: str
    """The error that began it."""
    failed_at: float
    """When the latest call gave up."""


_probes: Final[dict[KvorumClient, _Tripped]] = {}


async def guarded[T](client: KvorumClient, work: Coroutine[Any, Any, T], *, since: float = -math.inf) -> T:
    """
    Await logic that uses a client; in an outage raise UnavailableError instead.

    The logic is still tried if no call has given up ``since`` that time. A web request passes its start, and so waits
    for one timeout at most.
    """
    tripped = _outage_of(client)
    if tripped is not None and tripped.failed_at >= since:
        work.close()
        msg = f"not tried, because the database has not answered since this error: {tripped.cause}"
        raise UnavailableError(msg)
    try:
        return await work
    except OUTAGE as problem:
        await on_loop(_trip(client, str(problem)))
        raise


def _outage_of(client: KvorumClient) -> _Tripped | None:
    found = _probes.get(client)
    return found if found and found.probe.get_loop() is the_loop() else None  # a forked child has no probe


async def _trip(client: KvorumClient, cause: str) -> None:
    if tripped := _outage_of(client):
        tripped.failed_at = monotonic()
        return
    log.warning("the database does not answer, so its cache and rate limits are not asked until it does: %s", cause)
    _probes[client] = _Tripped(asyncio.create_task(_probe(client)), cause, monotonic())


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
