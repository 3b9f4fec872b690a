"""
Numbers for writes that must take effect once: which client id and request id each of them carries.

The cluster keeps the latest 128 outcomes of a client id and lets 64 of its writes be undecided at once. So a client
has several ids (lanes); a lane takes a new write only while fewer than 64 of its writes are open and the oldest of
them is fewer than 96 numbers back: then no outcome is forgotten before its last retry has asked for it, and there is
room for writes that were given up, which the `fence.Fence` decides before a later write is sent.
"""

from __future__ import annotations

import asyncio
import secrets
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.errors import UnavailableError
from kvorum_idl.values import CLIENT_ID_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum_client._base.retry import Deadline

OPEN_MAX: Final = 64
SPREAD_MAX: Final = 96
WRITES_MAX: Final = 2048
"""Open writes, as many as eight connections with 256 calls each can carry; more wait. Parked ones don't count."""


def random_client_id() -> bytes:
    """An id that no other client has."""
    return secrets.token_bytes(CLIENT_ID_BYTES)


class Lane:
    """One client id with its open writes."""

    __slots__ = ("client_id", "next_id", "open", "parked")

    def __init__(self, client_id: bytes) -> None:
        self.client_id = client_id
        self.next_id = 0
        self.open: dict[int, None] = {}
        """Request ids without an outcome, oldest first."""
        self.parked: set[int] = set()
        """The open writes that wait for the deletion of an expired key."""

    @property
    def has_room(self) -> bool:
        """Whether one more write may be opened."""
        is_open = self.open
        return not is_open or (len(is_open) < OPEN_MAX and self.next_id - next(iter(is_open)) < SPREAD_MAX)

    def take(self) -> int:
        """Open a write."""
        request_id = self.next_id
        self.next_id += 1
        self.open[request_id] = None
        return request_id


class Sessions:
    """Gives each write its pair and takes it back when the write is decided, or given up."""

    def __init__(self, new_id: Callable[[], bytes]) -> None:
        self._new_id = new_id
        self._lanes: list[Lane] = []
        self._idle: list[Lane] = []
        """Those of `borrow`."""
        self.give_back = self._idle.append
        self._waiting: dict[asyncio.Future[tuple[Lane, int]], None] = {}
        """Who waits for room, in order of arrival; nobody does while there is any."""

    def borrow(self) -> tuple[Lane, int]:
        """Lane and request id for one write of any thread, which has the lane alone until it gives it back."""
        try:
            lane = self._idle.pop()
        except IndexError:
            lane = Lane(self._new_id())
        lane.next_id += 1
        return lane, lane.next_id - 1

    async def acquire(self, deadline: Deadline) -> tuple[Lane, int]:
        """
        Open a write, waiting for room if need be.

        Raises:
            UnavailableError: There was none in time; nothing was sent.
        """
        lane = None if self._waiting else self._free_lane()
        if lane is not None:
            return lane, lane.take()
        turn: asyncio.Future[tuple[Lane, int]] = asyncio.get_running_loop().create_future()
        self._waiting[turn] = None
        try:
            async with asyncio.timeout(max(0.0, deadline.remaining)):
                return await turn
        except (TimeoutError, asyncio.CancelledError) as problem:
            self._waiting.pop(turn, None)
            # The turn may have come in the very moment in which it was given up: then it is the next one's.
            if turn.done() and not turn.cancelled():
                self._pass_on(*turn.result())
            if isinstance(problem, asyncio.CancelledError):
                raise
            text = f"{WRITES_MAX} writes of this client are open; none was decided in time"
            raise UnavailableError(text) from None

    def release(self, lane: Lane, request_id: int) -> None:
        """The write is decided or given up."""
        del lane.open[request_id]
        lane.parked.discard(request_id)
        self._admit()

    def park(self, client_id: object, request_id: Any) -> None:
        """An open write keeps its identity, and takes no room from others any more."""
        for lane in self._lanes:
            if lane.client_id == client_id and request_id in lane.open:
                lane.parked.add(request_id)
        self._admit()

    def _admit(self) -> None:
        """Let as many writes take their turn as there is room for."""
        while self._waiting and (free := self._free_lane()) is not None:
            self._pass_on(free, free.take())

    def begin_anew(self) -> None:
        """Go on with new lanes: the writes of a closed event loop never end."""
        self._lanes, self._waiting = [], {}

    def _pass_on(self, lane: Lane, request_id: int) -> None:
        """Give an open write that nobody has sent to the first who waits for one."""
        while self._waiting:
            turn = next(iter(self._waiting))
            del self._waiting[turn]
            if not turn.done():
                turn.set_result((lane, request_id))
                return
        self.release(lane, request_id)

    def _free_lane(self) -> Lane | None:
        # Always the first one with room, so that a client that writes little has one id and not many.
        # The bound is on writes, not on lanes: each parked write may hold a lane up.
        writes = 0
        for lane in self._lanes:
            if lane.has_room:
                return lane
            writes += len(lane.open) - len(lane.parked)
            if writes >= WRITES_MAX:
                return None
        lane = Lane(self._new_id())
        self._lanes.append(lane)
        return lane
