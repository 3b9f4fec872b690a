"""How full the volumes of a cluster are, and what follows for its writes (docs/design.md#full-disks)."""

from __future__ import annotations

from enum import IntEnum
from math import inf
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

STORE_COPIES: Final = 2
"""The bytes in the store for each byte of a write: as the current value, and as history."""

_WORK: Final = 1
_ACKS: Final = 2
_SESSIONS: Final = 3

RESERVE_PARTS: Final = {b"work": _WORK, b"acks": _ACKS, b"sessions": _SESSIONS}
"""By the name that a commit gives: the number in its tag. A commit that names none has 0."""

_FLOORS: Final = {_WORK: 1 / 8, _ACKS: 1 / 8, _SESSIONS: 0.0}
"""The share of the reserve that only this part may use. So sessions lock no worker out."""

_KEPT_FROM: Final = {_WORK: 3 / 8, _ACKS: 1 / 4, _SESSIONS: 0.0}
"""The share that a part above its floor must leave, beside the other floors. So workers stop no login."""

_CROWDING_SHARE: Final = 1 - sum(_FLOORS.values()) - _KEPT_FROM[_WORK]
"""Sessions that use more of the reserve leave results only their floor."""


class Fullness(IntEnum):
    """Of one node's volume. Nodes report it to each other; earlier releases always seem roomy."""

    ROOMY = 0
    NEARLY_FULL = 1
    FULL = 2
    """Only the headroom is left."""


class Reserve:
    """
    What a full store still takes of the commits that ask for it.

    Only those commits use it up. Deletes and expiry also grow the store for a while, but must stop no login.

    The parts together never count more than the store has grown since it was found full. So reclaimed space comes back.
    """

    def __init__(self) -> None:
        self.size_bytes = 0.0
        self._spare_bytes = 0.0
        self._full_at: int | None = None
        self._used_bytes = dict.fromkeys(RESERVE_PARTS.values(), 0)

    @property
    def left_bytes(self) -> float:
        """For all parts together."""
        return max(0.0, min(self.size_bytes - sum(self._used_bytes.values()), self._spare_bytes))

    def look(self, size_bytes: float, stored_bytes: int, spare_bytes: float, *, is_in_use: bool) -> None:
        """
        Update what is left.

        Args:
            size_bytes: Of the whole reserve.
            stored_bytes: Of the store, with what is not in its files yet.
            spare_bytes: What the volume can give at most.
            is_in_use: Whether this node leads a full store.
        """
        self.size_bytes, self._spare_bytes = size_bytes, spare_bytes
        used_bytes = sum(self._used_bytes.values())
        if not is_in_use:
            self._full_at = None
            self._refill(used_bytes)
        elif self._full_at is None:
            self._full_at = stored_bytes - used_bytes  # a new leader takes writes before its first look
        else:
            grown_bytes = stored_bytes - self._full_at
            self._refill(max(0, used_bytes - grown_bytes))

    def _refill(self, freed_bytes: int) -> None:
        """Acks come first, as they leave nothing that lasts. Results come last, unless sessions crowd them out."""
        is_crowded = self._used_bytes[_SESSIONS] > _CROWDING_SHARE * self.size_bytes
        for part in (_ACKS, _WORK, _SESSIONS) if is_crowded else (_ACKS, _SESSIONS, _WORK):
            returned_bytes = min(freed_bytes, self._used_bytes[part])
            self._used_bytes[part] -= returned_bytes
            freed_bytes -= returned_bytes

    def take(self, part: int, write_bytes: int) -> bool:
        """Return whether a write fits into its part, and count the write if so."""
        needed_bytes = STORE_COPIES * write_bytes
        if part not in self._used_bytes or needed_bytes > self._room_of(part):
            return False
        self._used_bytes[part] += needed_bytes
        self._spare_bytes -= needed_bytes
        return True

    def _room_of(self, part: int) -> float:
        floors_left = {
            each: max(0.0, _FLOORS[each] * self.size_bytes - used) for each, used in self._used_bytes.items()
        }
        shared_bytes = self.left_bytes - sum(floors_left.values()) - _KEPT_FROM[part] * self.size_bytes
        spare_bytes = self._spare_bytes if part == _ACKS else self._spare_bytes - floors_left[_ACKS]
        return min(floors_left[part] + max(0.0, shared_bytes), spare_bytes)


def writable_bytes(own: Fullness, own_bytes: float, others: Iterable[Fullness], quorum: int) -> float:
    """
    The bytes of writes that a leader may take. The roomiest quorum decides, so that one full volume stops no cluster.

    Args:
        own: Of the leader's volume.
        own_bytes: What fits there. Replicas grow equally, and the reports of the others come too late for a burst.
        others: Of the other voters that the leader can reach.
        quorum: How many voters a commit needs.
    """
    deciding = sorted((own, *others))[:quorum][-1]
    if deciding == Fullness.FULL:
        return 0
    return inf if deciding == Fullness.ROOMY < own else own_bytes
