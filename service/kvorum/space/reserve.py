"""What a full store still takes from sessions and workers (space/DESIGN.md)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.codec import RESERVE_AT, TAG_BYTES, decode_operation
from kvorum.core.operations import AtomicCommit, MutationKind
from kvorum.space.usage import STORE_COPIES

if TYPE_CHECKING:
    from collections.abc import Callable

_WORK: Final = 1
_ACKS: Final = 2
_SESSIONS: Final = 3

RESERVE_PARTS: Final = {b"work": _WORK, b"acks": _ACKS, b"sessions": _SESSIONS}
"""By the name that a commit gives: the number in its tag. A commit that names none has 0."""

_FLOORS: Final = {_WORK: 1 / 8, _ACKS: 1 / 8, _SESSIONS: 0.0}
"""What each part has for itself, on top of the reserve and as a share of it. So sessions lock no worker out."""

_KEPT_FROM: Final = {_WORK: 1 / 2, _ACKS: 1 / 4, _SESSIONS: 0.0}
"""The share of the reserve that a part above its floor must leave. So workers stop no login."""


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
        self._acked_bytes = 0
        """What acks have deleted, and results have not got back yet."""

    @property
    def left_bytes(self) -> float:
        """Without the workers' floors. Sessions can use all of it."""
        total_bytes = self.size_bytes * (1 + sum(_FLOORS.values()))
        unused_bytes = min(total_bytes - sum(self._used_bytes.values()), self._spare_bytes)
        return max(0.0, unused_bytes - sum(map(self._floor_left, _FLOORS)))

    def look(self, size_bytes: float, stored_bytes: int, spare_bytes: float, *, is_in_use: bool) -> None:
        """
        Update what is left.

        Args:
            size_bytes: Of the reserve, without the workers' floors.
            stored_bytes: Of the store, with what is not in its files yet.
            spare_bytes: What the volume can give at most.
            is_in_use: Whether this node leads a full store.
        """
        self.size_bytes, self._spare_bytes = size_bytes, spare_bytes
        used_bytes = sum(self._used_bytes.values())
        if not is_in_use:
            self._full_at = None
            self._refill(used_bytes)
            self._acked_bytes = 0
        elif self._full_at is None:
            self._full_at = stored_bytes - used_bytes  # a new leader takes writes before its first look
        else:
            grown_bytes = stored_bytes - self._full_at
            self._refill(max(0, used_bytes - grown_bytes))

    def _refill(self, freed_bytes: int) -> None:
        """Acks come first, as they leave nothing that lasts. Before sessions, results get only what acks have freed."""
        freed_bytes -= self._give_back(_ACKS, freed_bytes)
        earned_bytes = self._give_back(_WORK, min(freed_bytes, self._acked_bytes))
        self._acked_bytes -= earned_bytes
        freed_bytes -= earned_bytes
        freed_bytes -= self._give_back(_SESSIONS, freed_bytes)
        self._give_back(_WORK, freed_bytes)

    def _give_back(self, part: int, most_bytes: int) -> int:
        returned_bytes = min(most_bytes, self._used_bytes[part])
        self._used_bytes[part] -= returned_bytes
        return returned_bytes

    def count_deletes(self, payload: bytes, value_of: Callable[[bytes, bytes], bytes | None]) -> None:
        """If a proposal is an ack, count the space that it frees. Values are read only while results can use more."""
        wanted_bytes = self._used_bytes[_WORK] + _FLOORS[_WORK] * self.size_bytes - self._acked_bytes
        if payload[RESERVE_AT] != _ACKS or wanted_bytes <= 0:
            return
        commit = decode_operation(payload, TAG_BYTES)
        if isinstance(commit, AtomicCommit):
            self._acked_bytes += _freed_by(commit, value_of, wanted_bytes)

    def take(self, part: int, write_bytes: int) -> bool:
        """Return whether a write fits into its part, and count the write if so."""
        needed_bytes = STORE_COPIES * write_bytes
        if part not in self._used_bytes or needed_bytes > self._room_of(part):
            return False
        self._used_bytes[part] += needed_bytes
        self._spare_bytes -= needed_bytes
        return True

    def _floor_left(self, part: int) -> float:
        return max(0.0, _FLOORS[part] * self.size_bytes - self._used_bytes[part])

    def _room_of(self, part: int) -> float:
        shared_bytes = max(0.0, self.left_bytes - _KEPT_FROM[part] * self.size_bytes)
        spare_bytes = self._spare_bytes if part == _ACKS else self._spare_bytes - self._floor_left(_ACKS)
        return min(self._floor_left(part) + shared_bytes, spare_bytes)


def _freed_by(commit: AtomicCommit, value_of: Callable[[bytes, bytes], bytes | None], enough_bytes: float) -> int:
    """By how much a commit shrinks the store. The count ends once it has reached ``enough_bytes``."""
    deletes = [each for each in commit.mutations if each.kind == MutationKind.DELETE]
    writes = [each for each in commit.mutations if each.kind != MutationKind.DELETE]
    freed_bytes = -STORE_COPIES * sum(len(each.key) + len(each.value) for each in writes)
    for delete in deletes:
        if (value := value_of(delete.family, delete.key)) is not None:
            freed_bytes += STORE_COPIES * (len(delete.key) + len(value))
        if freed_bytes >= enough_bytes:
            break
    return max(0, freed_bytes)
