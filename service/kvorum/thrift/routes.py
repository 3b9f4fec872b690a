"""Which class carries a message, by the name in it. Importing the modules of `adapter` fills `CALL_TYPES`."""

from __future__ import annotations

from copy import copy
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
from kvorum.thrift.adapter.call import CALL_TYPES, PlainCall
from kvorum.thrift.protocol import codec
from kvorum.thrift.protocol.fast import FAST_DECODERS, request_reader
from kvorum.thrift.protocol.scanner import LONG_LIST

if TYPE_CHECKING:
    from kvorum.thrift.adapter.call import Call
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.protocol.fast import FastDecoder
    from kvorum.thrift.rules import Method
    from kvorum.thrift.settings import ThriftSettings
    from kvorum_idl.readers import Reader

LONE_METHODS: Final = ("get", "cacheGet", "cacheWrite", "witness")
"""Callers usually wait for each of these calls, and a node usually has the reply at hand."""

NAME_START: Final = slice(7, 9)
"""Of a message: the length of its method's name, and the first letter."""


class Routes:
    """Where a message goes, by its name; made once per server."""

    __slots__ = ("_items_max", "by_name", "fast", "lone", "message_bytes_max", "rules", "unknown")

    def __init__(self, edge: Edge) -> None:
        methods = edge.methods | {edge.witness_method.name: edge.witness_method}
        self.by_name = {name.encode(): (methods[name], CALL_TYPES[name]) for name in codec.METHODS}
        self.fast: dict[int, tuple[FastDecoder, Method, type[Call]]] = {
            len(name): (decoder, methods[name], CALL_TYPES[name]) for name, decoder in FAST_DECODERS.items()
        }
        assert len(self.fast) == len(FAST_DECODERS), "hot method names must differ in length"
        self.lone: dict[bytes, tuple[Reader, Method, type[Call]]] = {
            bytes([len(name), ord(name[0])]): (request_reader(name), methods[name], CALL_TYPES[name])
            for name in LONE_METHODS
        }
        self.unknown = edge.unknown_method
        self.rules = {
            name.encode(): codec.list_rules(name, CALL_TYPES[name].list_limits(edge.settings)) for name in codec.METHODS
        }
        self._items_max = {
            name: min([LONG_LIST, *(rule.count_max for rule in rules.values())]) for name, rules in self.rules.items()
        }
        self.message_bytes_max = edge.settings.message_bytes_max

    def read(self, data: bytes, at: int) -> tuple[bytes, int, bytes, codec.Request] | None:
        """Name, end, raw sequence id and request of a whole call in the usual form, with short lists; else None."""
        if not 8 < len(data) - at <= self.message_bytes_max:
            return None
        name = data[at + 8 : at + 8 + data[at + 7]]
        items_max = self._items_max.get(name)
        found = None if items_max is None else request_reader(name.decode())(data, at, items_max)
        return None if found is None else (name, *found)

    def closed(self) -> Routes:
        """Routes of plain connections where only TLS is allowed: they lead to a refusal."""
        other = copy(self)
        other.fast, other.lone = {}, {}
        other.by_name = {name: (method, PlainCall) for name, (method, _) in self.by_name.items()}
        return other


def routes_of(edge: Edge, settings: ThriftSettings) -> tuple[Routes, Routes]:
    """Those of connections with TLS, and those of plain ones."""
    routes = Routes(edge)
    return routes, routes.closed() if settings.tls_required else routes
