"""
Memory that all client connections of a node share.

A `Budget` bounds bytes of one kind: whoever takes some gives them back. The `Backlog` has one for requests that were
not started, most of all messages that are not complete, and for replies that clients do not take. When that is used up,
the connections that have held most for longest are closed, so that a small request beside them is always served.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    import structlog

    from kvorum.thrift.settings import ThriftSettings

_BACKLOG_BYTES: Final = 128 * 1024 * 1024
"""Requests not started and replies not taken, of all connections: eight messages, or 16 replies, of the largest."""

STRANGERS_BYTES_MAX: Final = 16 * 1024 * 1024
"""The same for all clients of a closed cluster that have no rights: all that they can ask for is small."""

MESSAGE_S_MAX: Final = 30.0
"""From the first to the last byte of a message: the largest one needs 4.5 Mbit/s."""

LOOK_S: Final = 1.0
"""How often messages that take too long are looked for, while there are any that are not complete."""

LOG_INTERVAL_S: Final = 10.0
"""At most one line about closed connections in this time, one about malformed input, and one about defects."""

_REASONS: Final = {
    "memory": "all clients together hold too much: requests that are not complete, and replies that are not taken",
    "time": f"a message that has begun must end within {MESSAGE_S_MAX:g} s",
}

_RELIEF: Final = 0.75
"""Share of the budget that is left in use when connections were closed, so that this is rare."""

_REPLIES: Final = 0.5
"""Share of the budget beyond which no reply is begun: the rest is for those who hold something already."""

STALL_S: Final = 2.0
"""Who has held memory for this long gives way to a large reply that waits for it."""

_LEAST_AGE_S: Final = 0.01
"""Even what has just come weighs something, or size would not count among the newest."""


class Budget:
    """Bytes that are in use for one purpose, and how many may be."""

    __slots__ = ("bytes_max", "used")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.used = 0

    def take(self, size: int) -> bool:
        """Take ``size`` bytes if there is room for all of them; False: nothing was taken, ask again later."""
        if self.used + size > self.bytes_max:
            return False
        self.used += size
        return True

    def give_back(self, size: int) -> None:
        """Return bytes that were taken."""
        self.used -= size
        assert self.used >= 0, "more bytes came back than were taken"


class Holder(Protocol):
    """What the backlog needs of a connection."""

    held: int
    """Bytes it has in the backlog; written by `Backlog` alone."""
    held_since: float
    """When the message that is not complete began; without one, when it began to hold anything."""

    @property
    def address(self) -> str:
        """The client's address."""
        ...

    @property
    def is_receiving(self) -> bool:
        """Whether a message is not complete and the client could send the rest."""
        ...

    def abort(self) -> None:
        """Close without answering."""
        ...


def backlog_bytes_max(limits: ThriftSettings) -> int:
    """What a backlog may hold; more than usual if single messages or replies may be very large."""
    return max(_BACKLOG_BYTES, 2 * limits.message_bytes_max, 4 * limits.response_bytes_max)


class Backlog:
    """The budget for unstarted requests and unsent replies. When full, it closes those that held most for longest."""

    def __init__(
        self,
        bytes_max: int,
        clock: Callable[[], float],
        later: Callable[[float, Callable[[], None]], object],
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        """
        Begin empty.

        Args:
            bytes_max: How much may be held.
            clock: Monotonic seconds.
            later: Calls back after so many seconds.
            logger: Where closed connections are named.
        """
        self.budget = Budget(bytes_max)
        self.closed = dict.fromkeys(_REASONS, 0)
        """Connections closed because the memory was used up, or because a message took too long to come."""
        self._clock = clock
        self._later = later
        self._logger = logger
        self._logged = -LOG_INTERVAL_S
        self._unlogged = 0
        self._holders: dict[Holder, None] = {}
        self._looking = False
        self._relieved = -LOOK_S

    def hold(self, holder: Holder, size: int) -> None:
        """Note how much a connection holds now; it may be closed for it, like any other."""
        budget = self.budget
        budget.used += size - holder.held
        holder.held = size
        if not size:
            self._holders.pop(holder, None)
            return
        self._holders[holder] = None
        if not self._looking:
            self._looking = True
            self._later(LOOK_S, self._look)
        if budget.used > budget.bytes_max:
            self._relieve(budget.bytes_max * _RELIEF)

    def reserve(self, size: int) -> bool:
        """Take memory to make a large reply; False: ask again later. Whoever stalls is closed for it now and then."""
        budget = self.budget
        room = budget.bytes_max * _REPLIES - size
        now = self._clock()
        if budget.used > room and now - self._relieved >= LOOK_S:
            self._relieved = now
            self._relieve(room, STALL_S)
        return budget.used <= room and budget.take(size)

    def _relieve(self, target: float, age_s: float = 0.0) -> None:
        """Close those who have held most for longest, and at least for ``age_s``, until no more than this is in use."""
        now = self._clock()
        old = [holder for holder in self._holders if now - holder.held_since >= age_s]
        for holder in sorted(old, key=lambda h: h.held * (now - h.held_since + _LEAST_AGE_S), reverse=True):
            if self.budget.used <= target:
                break
            self._close(holder, "memory", now)

    def _look(self) -> None:
        """Close those whose message takes too long; what this node does not read is not late."""
        now = self._clock()
        for holder in [h for h in self._holders if h.is_receiving and now - h.held_since >= MESSAGE_S_MAX]:
            self._close(holder, "time", now)
        self._looking = bool(self._holders)
        if self._looking:
            self._later(LOOK_S, self._look)

    def _close(self, holder: Holder, reason: str, now: float) -> None:
        self.closed[reason] += 1
        if now - self._logged >= LOG_INTERVAL_S:
            self._logged = now
            self._logger.warning(
                "closed a connection that held memory",
                reason=_REASONS[reason],
                peer=holder.address,
                bytes=holder.held,
                seconds=round(now - holder.held_since, 1),
                unlogged_before=self._unlogged,
            )
            self._unlogged = 0
        else:
            self._unlogged += 1
        self.hold(holder, 0)
        holder.abort()
