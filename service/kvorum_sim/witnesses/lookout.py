"""Counts what becomes of calls with witnesses. It changes nothing, and no judge relies on it."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

from kvorum.cluster.witnesses import Witnesses
from kvorum_client._calls.direct import DirectCaller
from kvorum_client._connections.line import Line
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_sim.world import World

_CONFIRMED: Final = {
    "get": Probe.WITNESSED_GET,
    "getMany": Probe.WITNESSED_MANY,
    "getRange": Probe.WITNESSED_RANGE,
    "cacheWrite": Probe.WITNESSED_WRITE,
}


@contextmanager
def watched_nodes(world: World) -> Iterator[None]:
    """Count the decisions of nodes, inside the block."""
    spare_the_round = Witnesses.spare_the_round

    def watched(self: Witnesses, *arguments: Any) -> bool:
        is_spared = spare_the_round(self, *arguments)
        asked = next(process for process in world.alive if process.routing.witnesses is self)
        world.probes[Probe.ROUND_SPARED if is_spared else Probe.ROUND_KEPT] += 1
        is_deposed = asked.consensus.standing.may_serve and asked is not world.leader()
        world.probes[Probe.MARKS_AT_DEPOSED] += is_deposed
        return is_spared

    with patch.object(Witnesses, "spare_the_round", watched):
        yield


@contextmanager
def watched_callers(world: World) -> Iterator[None]:
    """Count the decisions of callers, inside the block."""
    exchange, exchange_witnessed = Line.exchange, DirectCaller._exchange_witnessed  # noqa: SLF001
    has_witnesses: dict[object, bool] = {}
    """Of the latest request on each connection."""

    def watched_exchange(self: Line, method: Any, sequence: int, request: bytes, meanwhile: Any = None) -> Any:
        has_witnesses[self.connection] = meanwhile is not None
        return exchange(self, method, sequence, request, meanwhile)

    def watched(self: DirectCaller, pool: Any, line: Line, method: Any, *more: Any) -> tuple[Any, bool]:
        try:
            reply, is_void = exchange_witnessed(self, pool, line, method, *more)
        except asyncio.CancelledError:
            world.probes[Probe.WITNESSED_INTERRUPTED] += has_witnesses[line.connection]
            raise
        if is_void:
            world.probes[Probe.VOID_WRITE if method.name == "cacheWrite" else Probe.VOID_READ] += 1
        elif has_witnesses[line.connection]:
            world.probes[Probe.WITNESSED_LATE if reply is None else _CONFIRMED[method.name]] += 1
        return reply, is_void

    with patch.object(Line, "exchange", watched_exchange), patch.object(DirectCaller, "_exchange_witnessed", watched):
        yield
