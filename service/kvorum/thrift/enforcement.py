"""Has the rights of open connections follow the replicated records, and ends those that nobody can vouch for."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvorum.core.operations import Consistency
from kvorum.security.access import RIGHTS_CHANGED, UNPROVEN, UNSURE

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Collection

    from kvorum.core.errors import Refusal
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.connection import Connection

LOOK_S: Final = 0.25
"""How often it is looked whether rights may have ended by themselves; in an open cluster only until it is known."""

ANSWER_S: Final = 2.0


class Enforcement:
    """What the clients of one server may do."""

    def __init__(self, edge: Edge, connections: Collection[Connection], loop: asyncio.AbstractEventLoop) -> None:
        """Enforce the records that there are, and each change of them at once; ``connections`` are those open then."""
        self._edge = edge
        self._connections = connections
        self._loop = loop
        self._timer: asyncio.TimerHandle | None = None
        self._asking = False
        self._confirmed = -math.inf
        """The latest moment at which this node certainly knew all changes."""
        self.on_open: Callable[[], object] = lambda: None
        """Called when the cluster is known to be open: after the start, and when its records change."""
        edge.state.on_access_changed = self._take
        self._take()

    def end(self) -> None:
        """Enforce nothing, from now on."""
        self._edge.state.on_access_changed = lambda: None
        self._edge.access.load({}, closed=False)

    def _take(self) -> None:
        """The records have changed: they count at once, for open connections too."""
        records = self._edge.state.access
        changed = self._edge.access.load(records.records, closed=records.closed)
        self._limit_all(RIGHTS_CHANGED)
        if changed and records.closed:
            self._edge.routing.rights_changed()
            self._edge.admission.rights_changed_at = self._edge.clock()
        if self._timer is not None:
            self._timer.cancel()
        self._look()

    def _limit_all(self, cause: Refusal) -> None:
        for connection in self._connections:
            connection.refresh_rights(cause)

    def _look(self) -> None:
        """End rights whose proof has run out, and all of them while this node may have missed a change."""
        edge = self._edge
        self._timer = None
        if not edge.access.closed and self._confirmed > -math.inf:
            self.on_open()
            return
        self._timer = self._loop.call_later(LOOK_S, self._look)
        if not self._asking:
            self._asking = True
            question = _Question(self, now := edge.clock())
            end = now + ANSWER_S
            if edge.access.closed:
                is_known = edge.routing.read(Consistency.READ_INDEX, question, now, end)
            else:
                is_known = edge.routing.knows(question, now, end)
            if is_known:
                question.serve()
        self._judge()
        now = edge.clock()
        ended = edge.service_accounts.ended if edge.service_accounts is not None else ()
        for connection in self._connections:
            if now >= connection.caller.proven_until or connection.caller.proven_by in ended:
                connection.prove(UNPROVEN)

    def _judge(self) -> None:
        edge = self._edge
        if edge.access.doubt(unsure=not edge.routing.is_recent(self._confirmed)):
            self._limit_all(UNSURE)

    def answered(self, confirmed: float) -> None:
        """This node has applied all that was committed at a moment, so it knew then who might do what."""
        self._asking = False
        self._confirmed = max(self._confirmed, confirmed)
        self._judge()


class _Question:
    """
    Whether this node has applied all that is committed.

    To hear the leader is not enough: a node that was away hears it long before it has caught up, and would meanwhile
    take writes from somebody who has lost the right.
    """

    def __init__(self, enforcement: Enforcement, asked: float) -> None:
        self._enforcement = enforcement
        self._asked = asked

    def serve(self) -> None:
        """Report that this node had applied all that was committed when the question was asked."""
        self._enforcement.answered(self._asked)

    def refused(self, refusal: Refusal) -> None:  # noqa: ARG002 - whatever the reason
        """Nobody can say."""
        self._enforcement.answered(-math.inf)
