"""Counts the hard situations that nodes and clients meet. It changes nothing, and the judge does not rely on it."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from kvorum.cache.forwarding import Forwarder
from kvorum.cache.leader import Leader
from kvorum.cache.outcomes import Outcomes
from kvorum.cache.requests import FIRST_WRITE, Reply
from kvorum_client._calls.cache_templates import Get, Write
from kvorum_client._connections.line import Line
from kvorum_sim.probes import Probe

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum.cache.requests import Pending, Request
    from kvorum.core.errors import Refusal
    from kvorum_client._connections.line import ReplyReader
    from kvorum_sim.world import World


@contextmanager
def lookout(world: World) -> Iterator[None]:
    """Count probes in this world, inside the block."""
    serve, known, forward = Leader.serve, Outcomes.known, Forwarder.forward
    probes = world.probes
    named: dict[int, Outcomes] = {}
    """The leadership of each epoch that a client was told."""
    served: dict[Leader, int] = {}
    """The latest term in which each process has served."""

    def watched_serve(self: Leader, request: Request, pending: Pending, deadline: float) -> None:
        term = next(process for process in world.alive if process.cache.leader is self).consensus.standing.term
        probes[Probe.CACHE_LED_AGAIN] += served.get(self, term) != term
        served[self] = term
        if term < max(served.values()):
            probes[Probe.CACHE_DEPOSED_WRITE if request.kind >= FIRST_WRITE else Probe.CACHE_DEPOSED_READ] += 1
        serve(self, request, pending, deadline)

    def watched_known(self: Outcomes, request: Request) -> Reply | Refusal | None:
        outcome = known(self, request)
        if isinstance(outcome, Reply) and outcome.new_epoch:
            named[outcome.new_epoch] = self
            if request.epoch:
                probes[Probe.CACHE_EPOCH_ENDED if named[request.epoch] is self else Probe.CACHE_OTHER_EPOCH] += 1
        elif outcome is not None:
            probes[Probe.CACHE_REPEATED if isinstance(outcome, Reply) else Probe.CACHE_EXCLUDED] += 1
        return outcome

    def watched_forward(self: Forwarder, request: Request, pending: Pending, deadline: float) -> None:
        probes[Probe.CACHE_FORWARDED] += 1
        forward(self, request, pending, deadline)

    with (
        patch.object(Leader, "serve", watched_serve),
        patch.object(Outcomes, "known", watched_known),
        patch.object(Forwarder, "forward", watched_forward),
        _watched_lines(world),
    ):
        yield


@contextmanager
def _watched_lines(world: World) -> Iterator[None]:
    exchange = Line.exchange
    answered: dict[object, str] = {Get: Probe.CACHE_QUICK_GET, Write: Probe.CACHE_QUICK_SET}

    def watched_exchange(self: Line, method: ReplyReader, sequence: int, request: bytes, *more: Any) -> Any:
        reply = exchange(self, method, sequence, request, *more)
        if reply:
            world.probes[answered.get(method, Probe.CACHE_ON_LINE)] += 1
        elif method is Write and not self.received:
            world.probes[Probe.CACHE_LATE_SET] += 1
        return reply

    with patch.object(Line, "exchange", watched_exchange):
        yield
