"""What every call on this node can reach: the ports it works on, the limits, the faults, and the table of methods."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Final

from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.core.limits import WHOLE_RESPONSES_BYTES_MAX
from kvorum.security.access import Access, Audit
from kvorum.thrift.adapter.contenders import Contenders
from kvorum.thrift.adapter.watchers import Watchers
from kvorum.thrift.admission import Admission
from kvorum.thrift.budget import STRANGERS_BYTES_MAX, Backlog, Budget, backlog_bytes_max
from kvorum.thrift.diagnostics import RecentAverage
from kvorum.thrift.faults import FaultInjector
from kvorum.thrift.heavy_clients import HeavyClients
from kvorum.thrift.intake import Intake
from kvorum.thrift.load.meter import Meter
from kvorum.thrift.protocol import codec
from kvorum.thrift.rules import UNKNOWN_METHOD, Method

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    import structlog

    from kvorum.core.errors import Refusal
    from kvorum.core.ports import EngineStatistics
    from kvorum.security.rights import Rights
    from kvorum.security.service_accounts import ServiceAccounts
    from kvorum.thrift._spare_room import SpareRoom
    from kvorum.thrift.adapter.aside import Aside
    from kvorum.thrift.adapter.ports import AppliedState, Cache, Routing
    from kvorum.thrift.settings import ThriftSettings

PARSING_SLICES: Final = 10
"""Enough to read twice the capacity. With less, requests would grow old unseen, in their sockets."""


class Edge:
    """The surroundings of all calls of one node; built once by the server."""

    cache: Cache
    """Set by whoever connects the node's parts."""
    spare_room: SpareRoom
    """Set by the server."""
    store_full: Callable[[], str | None] | None = None
    """What getStatus says of a full store: ``quota`` or ``disk``."""

    def __init__(
        self,
        routing: Routing,
        state: AppliedState,
        settings: ThriftSettings,
        scheduler: Scheduler,
        *,
        clock: Callable[[], float],
        wall: Callable[[], float],
        draw: Callable[[], float],
        engine_statistics: Callable[[], EngineStatistics],
        on_defect: Callable[[str, BaseException], Refusal],
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        self.routing = routing
        self.state = state
        self.settings = settings
        self.scheduler = scheduler
        self.parsing = Scheduler(clock, lambda call: self.later(0.0, call), PARSING_SLICES)
        """Bounds the time that newly received requests take from one turn of the loop."""
        self.clock = clock
        self.wall = wall
        self.engine_statistics = engine_statistics
        self.on_defect = on_defect
        self.draw = draw
        """A random number in [0, 1)."""
        self.faults = FaultInjector(draw, enabled=settings.faults_enabled)
        self.later: Callable[[float, Callable[[], None]], asyncio.TimerHandle] = _no_loop
        """``loop.call_later``, set when the server starts."""
        self.backlog = Backlog(backlog_bytes_max(settings), clock, self.call_later, logger)
        """Memory that all connections share."""
        self.strangers = Backlog(STRANGERS_BYTES_MAX, clock, self.call_later, logger)
        """The same for those that have no rights in a closed cluster, so that they take nothing from the others."""
        self.intake = Intake(clock, self.call_later)
        """Whose turn it is to send more of a large message."""
        self.intake_of_strangers = Intake(clock, self.call_later)
        self.large_replies = Budget(WHOLE_RESPONSES_BYTES_MAX)
        """Replies to ranges that had to be answered whole, from the second page until the client has taken them."""
        self.timeout_s = settings.request_timeout_s
        self.key_bytes_max = settings.key_bytes_max
        self.value_bytes_max = settings.value_bytes_max
        self.methods = {name: Method(name) for name in codec.METHODS if name != self.witness_method.name}
        self.unknown_method = Method(UNKNOWN_METHOD)
        self.access = Access()
        self.admission = self._new_admission(logger)
        self.service_accounts: ServiceAccounts | None = None
        """Checks tokens of Kubernetes; None: they prove nothing."""
        self.overview: Callable[[Rights | None], str] | None = None
        """What getStatus adds for a console, given the client's rights."""
        self.aside: Aside | None = None
        """There while this node has stepped aside."""
        self.contenders = Contenders()
        self.meter = Meter(self.access.user_of, clock, draw, self.call_later)
        self.audit = Audit()
        self.denials: dict[str, int] = {}
        """Answers to wrong tokens that are on their way, by address."""
        self.recent = RecentAverage(clock, self.methods)
        self.watchers = Watchers(routing, state, scheduler, clock, on_defect, self.call_later, logger)
        """Those who wait for changes."""

    @cached_property
    def witness_method(self) -> Method:
        """Counted apart from `methods`: each of its calls is a part of a request to another node."""
        return Method("witness")

    def _new_admission(self, logger: structlog.typing.FilteringBoundLogger) -> Admission:
        heavy_clients = HeavyClients(self.access.user_of, logger)
        wait_s = self.settings.leader_wait_s
        return Admission(
            self.routing.write, heavy_clients, wait_s, clock=self.clock, wall=self.wall, later=self.call_later
        )

    def call_later(self, pause_s: float, call: Callable[[], None]) -> asyncio.TimerHandle:
        """For those that are made before the server starts."""
        return self.later(pause_s, call)


def _no_loop(delay_s: float, callback: Callable[[], None]) -> asyncio.TimerHandle:
    msg = f"the server is not started: nobody can call {callback} in {delay_s} s"
    raise AssertionError(msg)
