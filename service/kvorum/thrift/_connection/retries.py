"""
Whether the client of one connection retries its calls at another node.

A sick node steps aside, and sends only such clients away (consensus/DESIGN.md#sick-nodes). Looking at every request
would be slow, so the first read and the first write are *screened*, and stand for the later ones.

An outvoted node refuses every client. There no call passes the screen, so every call is screened.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.errors import ErrorCode
from kvorum.thrift.adapter.aside import is_retried
from kvorum.thrift.rules import Order

if TYPE_CHECKING:
    from kvorum.core.errors import Refusal
    from kvorum.thrift._connection.pipeline import Pipeline
    from kvorum.thrift.adapter.call import Call


class Retries:
    """What the screened calls have told of a client."""

    __slots__ = ("_retried", "unscreened")

    def __init__(self) -> None:
        self.unscreened = {Order.READ, Order.WRITE}
        """The kinds of call whose next one has to pass `screen`."""
        self._retried: set[int] = set()
        """The kinds of call that the client retries."""

    def screen(self, call: Call) -> Refusal | None:
        """Note whether the client retries this kind of call. Return a refusal if the node sends the client away."""
        if (refusal := call.connection.edge.routing.barred()) is not None:
            return refusal
        method = call.method
        self.unscreened.discard(method.order)
        if not is_retried(method.name, call.request):
            self._retried.discard(method.order)
            return None
        self._retried.add(method.order)
        aside = call.connection.edge.aside
        if aside is None or not aside.sends_away(call.connection.caller.address, method.name, call.request):
            return None
        self.unscreened.clear()  # a client that stays has nowhere else to go
        return aside.refusal()

    def screen_anew(self) -> None:
        """Have the next read and the next write pass `screen`."""
        self.unscreened = {Order.READ, Order.WRITE}

    def send_away(self, pipeline: Pipeline, refusal: Refusal) -> None:
        """Refuse the running calls if the client retries them. Unless that has refused a read, screen anew."""
        calls = pipeline.running_calls() if pipeline.order in self._retried else []
        self.screen_anew()
        if pipeline.order == Order.WRITE:
            # Safety: the writes may be in the log.
            refusal = refusal._replace(code=ErrorCode.TIMEOUT)
        elif calls:
            self.unscreened.clear()
        for call in calls:
            call.fail(refusal)
