"""
The dials to one address.

An address may lead to several nodes: through a load balancer, or as a name with several addresses. So a dial that gets
no answer is joined by further dials, and the first that succeeds is kept.

But after a failover all clients dial at once, and the nodes are only busy with handshakes. So a dial that has reached a
node is joined much later. It also outlasts a caller who gives up, and the next caller waits for it.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kvorum_client._connections.connection import Connection

REDIAL_S: Final = 0.25
REDIALS_MAX: Final = 3
"""A dial without an answer is joined by another after that time. So many may be under way: the node may be busy."""

REACHED_REDIAL_S: Final = 1.5
"""The same time once a dial has reached a node, or was left by an earlier caller."""

LIFE_S: Final = 6.0
"""The age up to which a dial is kept for the next caller. A node gives a handshake five seconds."""


class Lateness:
    """How late the program's own timers are. A program that lacks processor time must not take the nodes for silent."""

    TURNS: Final = 8
    """Turns of the event loop that a dial or a question may need."""
    USUAL_S: Final = 0.01
    DELAY_MAX_S: Final = 2.0
    HALF_LIFE_S: Final = 0.5

    delay_s = 0.0
    """How much longer an answer may take for this reason."""
    _noted_at = -math.inf

    def note(self, due: float) -> float:
        """A timer for this time has fired, or is not needed any more; gives `delay_s`."""
        now = asyncio.get_running_loop().time()
        faded_s = self.delay_s * math.exp2((self._noted_at - now) / self.HALF_LIFE_S)
        self.delay_s = min(max(faded_s, self.TURNS * (now - due - self.USUAL_S)), self.DELAY_MAX_S)
        self._noted_at = now
        return self.delay_s


class Dial:
    """One try to open and greet a connection."""

    connection: Connection | None = None
    """There once the other side has accepted TCP."""
    opened_at = -math.inf
    """When the greeting was sent."""
    was_left = False

    def __init__(
        self, kind: type[Connection], work: Callable[[Dial], Coroutine[Any, Any, Connection]], name: str
    ) -> None:
        self.kind = kind
        self.task = asyncio.create_task(work(self), name=name)
        self.ends_at = self.task.get_loop().time() + LIFE_S

    @property
    def has_succeeded(self) -> bool:
        """Whether its task has given a connection."""
        return self.task.done() and not self.task.cancelled() and self.task.exception() is None

    @property
    def is_alive(self) -> bool:
        """Whether TCP stands, and nothing has failed."""
        return (
            self.connection is not None and not self.connection.retired and (self.has_succeeded or not self.task.done())
        )

    def has_reached(self, *, only_node: bool) -> bool:
        """Whether another dial is unlikely to do better. A balancer accepts TCP for a dead node, but does no TLS."""
        if self.connection is None or not self.is_alive:
            return False
        return only_node or self.was_left or self.connection.refusal is not None

    def discard(self) -> None:
        """End it, and close its connection."""
        self.task.cancel()
        self.task.add_done_callback(lambda task: task.result().abort() if self.has_succeeded else None)


class LeftDials:
    """The dials whose callers have given up."""

    def __init__(self) -> None:
        self._timers: dict[Dial, asyncio.TimerHandle] = {}

    def __bool__(self) -> bool:
        return bool(self._timers)

    def keep(self, dial: Dial) -> None:
        """Let it go on until its life ends."""
        dial.was_left = True
        self._timers[dial] = dial.task.get_loop().call_at(dial.ends_at, self._discard, dial)

    def take(self, kind: type[Connection]) -> list[Dial]:
        """One that may still give a connection of this kind, or none."""
        for dial in self._timers:
            if dial.kind is kind and dial.is_alive:
                self._timers.pop(dial).cancel()
                return [dial]
        return []

    def _discard(self, dial: Dial) -> None:
        self._timers.pop(dial).cancel()
        dial.discard()

    def abort(self) -> list[asyncio.Future[Any]]:
        """End all; gives their tasks."""
        dials = [*self._timers]
        for dial in dials:
            self._discard(dial)
        return [dial.task for dial in dials]
