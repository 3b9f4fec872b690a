"""
Which requests a node sends away while it has stepped aside (consensus/DESIGN.md#sick-nodes).

Only clients that are known to retry are sent away, and only once: a client that comes back has nowhere else to go.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.thrift.protocol.codec import REQUESTS, tuple_type

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.errors import Refusal
    from kvorum.thrift.protocol.codec import Request

WATCH_LIMIT: Final = 10_000
"""The `limit` of every watch of kvorum's clients; a watch has no deadline."""

WATCHES_MAX: Final = 100_000
"""Refused watches that are remembered. Further ones are served."""

_FIELDS: Final = {name: tuple_type(kind)._fields for name, kind in REQUESTS.items()}
"""The requests of `get` and `setKey` are plain tuples."""


def is_retried(method: str, request: Request) -> bool:
    """Whether a request is one of kvorum's clients, which repeat it at another node; a write needs its identity."""
    fields = dict(zip(_FIELDS[method], request or (), strict=False))
    if method == "watch":
        return fields.get("limit") == WATCH_LIMIT
    return fields.get("deadline_ms") is not None and fields.get("client_id", b"") is not None


class Aside:
    """One episode in which a node stands aside."""

    def __init__(self, refusal: Callable[[], Refusal]) -> None:
        self.refusal = refusal
        self._watches: set[int] = set()

    def sends_away(self, address: str, method: str, request: Request) -> bool:
        """False for a watch that was refused before: it comes back on a new connection."""
        if method != "watch":
            return True
        if request.watch_id is not None:
            return False  # its client has read in the connection's greeting that this node stands aside
        watch = hash((address, request.from_version, repr(request.ranges)))
        if watch in self._watches or len(self._watches) >= WATCHES_MAX:
            return False
        self._watches.add(watch)
        return True
