"""Which class carries a message, by the name in it. Importing the modules of `adapter` fills `CALL_TYPES`."""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Final

from kvorum.thrift.adapter import (  # noqa: F401
    batches,
    cache,
    commits,
    fence,
    identity,
    leases,
    local,
    points,
    ranges,
    watch,
    writes,
)
from kvorum.thrift.adapter.call import CALL_TYPES, PlainCall, UnknownMethodCall
from kvorum.thrift.adapter.measured import measured
from kvorum.thrift.protocol import codec
from kvorum.thrift.protocol.fast import request_reader
from kvorum.thrift.protocol.scanner import LONG_LIST

if TYPE_CHECKING:
    from kvorum.thrift.adapter.call import Call
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.rules import Method
    from kvorum.thrift.settings import ThriftSettings
    from kvorum_idl.readers import Reader

NAME_LENGTH_AT: Final = 7
NAME_AT: Final = 8
"""Where a message has its method's name, and the last byte of that name's length."""

FEW_BYTES: Final = 512
"""So few bytes are parsed at once, as every renewal and probe is. More may wait for a turn in `Edge.parsing`."""

_QUICK_METHODS: Final = ("get", "cacheGet", "cacheWrite", "witness")
_QUICK_BYTES_MAX: Final = 8 * 1024
"""A node usually has the reply to these methods at hand. So their lone requests need no turn up to this size."""

_UNMEASURED: Final = (b"witness", b"getLoad")
"""A witness is part of a call that another node counts."""

_LONE_ITEMS_MAX: Final = 16
"""A request with a longer list takes the general way, which counts the list's memory."""


@dataclass(frozen=True)
class Route:
    """How the requests of one method become calls."""

    method: Method
    call_type: type[Call]
    has_lists: bool = False
    items_max: int = 0
    """The longest list that `read` takes. A longer one needs the scanner."""
    lone_items_max: int = 0
    lone_bytes_max: int = 0
    """The longest list, and the largest message, that may take a connection's lone way."""

    @cached_property
    def read(self) -> Reader:
        """The method's reader, which is generated at its first use."""
        return request_reader(self.method.name)


class Routes:
    """Where a message goes, by its name; made once per server."""

    __slots__ = ("_unmeasured", "by_name", "message_bytes_max", "rules", "unknown")

    def __init__(self, edge: Edge) -> None:
        self.message_bytes_max = edge.settings.message_bytes_max
        self.rules = {
            name.encode(): codec.list_rules(name, CALL_TYPES[name].list_limits(edge.settings)) for name in codec.METHODS
        }
        methods = [*edge.methods.values(), edge.witness_method]
        self.by_name = self._unmeasured = {method.name.encode(): self._route_of(method) for method in methods}
        self.unknown = Route(edge.unknown_method, UnknownMethodCall)

    def _route_of(self, method: Method) -> Route:
        list_limits = [rule.count_max for rule in self.rules[method.name.encode()].values()]
        items_max = min([LONG_LIST, *list_limits])
        lone_bytes_max = _QUICK_BYTES_MAX if method.name in _QUICK_METHODS else FEW_BYTES
        return Route(
            method,
            CALL_TYPES[method.name],
            has_lists=bool(list_limits),
            items_max=items_max,
            lone_items_max=min(items_max, _LONE_ITEMS_MAX),
            lone_bytes_max=min(lone_bytes_max, self.message_bytes_max),
        )

    def read(self, data: bytes, at: int) -> tuple[Route, tuple[int, bytes, codec.Request]] | None:
        """Decode a whole message in the usual form: its route, and its end, raw sequence id and request. Else None."""
        if not NAME_AT < len(data) - at <= self.message_bytes_max:
            return None
        name_at = at + NAME_AT
        route = self.by_name.get(data[name_at : name_at + data[at + NAME_LENGTH_AT]])
        if route is None:
            return None
        decoded = route.read(data, at, route.items_max)
        return None if decoded is None else (route, decoded)

    def measure(self, is_on: bool) -> None:  # noqa: FBT001 - a switch
        """Lead to calls that measure themselves, or back. So measuring costs nothing while it is off."""
        self.by_name = self._unmeasured
        if is_on:
            self.by_name = {
                name: route if name in _UNMEASURED else replace(route, call_type=measured(route.call_type))
                for name, route in self._unmeasured.items()
            }

    def closed(self) -> Routes:
        """Routes of plain connections where only TLS is allowed: they lead to a refusal."""
        other = copy(self)
        other.by_name = {
            name: replace(route, call_type=PlainCall, lone_bytes_max=0) for name, route in self.by_name.items()
        }
        return other


def routes_of(edge: Edge, settings: ThriftSettings) -> tuple[Routes, Routes]:
    """Return the routes of connections with TLS, and those of plain ones."""
    routes = Routes(edge)
    return routes, routes.closed() if settings.tls_required else routes
