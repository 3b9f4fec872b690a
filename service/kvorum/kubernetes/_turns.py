"""
Lets stopping pods take turns, so that those that run are always a quorum (kubernetes/DESIGN.md). Pure.

A rollout, a drain and a scale-down each stop pods without regard to the others. The API server records when each pod
was deleted, so all pods see one order. A stopping pod counts on the pods behind it, because those wait for it in turn.
It never counts on a pod before it, which may end at any moment.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.core.ids import NodeId

TOLERANT_VOTERS_MIN: Final = 3
"""Fewer voters can never spare one, so a restart has nothing to wait for."""


@dataclass(frozen=True, slots=True)
class PodState:
    """What the API server says of a member's pod. The defaults describe a pod that is missing, or starts."""

    serves: bool = False
    """It is Ready, and has not been deleted."""
    deleted_at: float | None = None
    killed_at: float | None = None
    """The end of a deleted pod's grace period."""
    uid: str | None = None
    """None if the pod is missing."""


class Seat(Protocol):
    """What this module needs of a `decision.Seat`."""

    @property
    def node_id(self) -> NodeId:
        """The id of the seat's node, which is also the ordinal of its pod."""

    @property
    def voter(self) -> bool:
        """False for a learner."""

    @property
    def reachable(self) -> bool:
        """The member was heard just now."""

    @property
    def damaged(self) -> bool:
        """The member says that its data is damaged."""

    @property
    def serves_nobody(self) -> bool:
        """The member is so damaged that it takes no clients."""

    @property
    def pod(self) -> PodState | None:
        """None: not known."""


def awaited_by_restart(own: NodeId, seats: Sequence[Seat]) -> list[NodeId]:
    """
    The voters for which a restart waits; none if the quorum can spare this node.

    It also waits for none if no pod serves. Then no client gains by it, and somebody may mean to stop all pods. A pod
    that cannot be read may serve, so a failed call of the API ends no wait.
    """
    voters = [seat for seat in seats if seat.voter]
    if len(voters) < TOLERANT_VOTERS_MIN or not any(map(_is_in_service, voters)):
        return []
    return _awaited(own, voters, seats_afterwards=len(voters))


def awaited_by_leaver(own: NodeId, seats: Sequence[Seat]) -> list[NodeId]:
    """The voters for which a removal of this node waits; none if the remaining voters have a quorum."""
    voters = [seat for seat in seats if seat.voter]
    return _awaited(own, voters, seats_afterwards=len(voters) - 1)


def is_last_to_serve(own: NodeId, seats: Sequence[Seat]) -> bool:
    """Whether the voters that outlast this one give it their votes, but are too damaged to take its clients."""
    voters = {seat.node_id: seat for seat in seats if seat.voter}
    if (own_seat := voters.pop(own, None)) is None or own_seat.serves_nobody:
        return False
    heirs = [seat for seat in voters.values() if _outlasts(seat, own_seat)]
    return bool(heirs) and all(seat.serves_nobody for seat in heirs)


def _awaited(own: NodeId, voters: Sequence[Seat], seats_afterwards: int) -> list[NodeId]:
    own_seat = next((seat for seat in voters if seat.node_id == own), None)
    if own_seat is None:  # no quorum needs a learner
        return []
    others = [seat for seat in voters if seat is not own_seat]
    missing = [seat.node_id for seat in others if not _outlasts(seat, own_seat)]
    quorum = seats_afterwards // 2 + 1
    return missing if len(others) - len(missing) < quorum else []


def _outlasts(other: Seat, own: Seat) -> bool:
    """Whether the other voter runs, and goes on running until this node has had its turn."""
    if not other.reachable:
        return False
    is_deleted = other.pod is not None and other.pod.deleted_at is not None
    return _turn(other) > _turn(own) if is_deleted else _is_in_service(other)


def _is_in_service(seat: Seat) -> bool:
    """A damaged node is not Ready while the others can spare it. But it votes, and returns when they need it."""
    if seat.pod is None or seat.pod.serves:
        return True
    pod_stays = seat.pod.uid is not None and seat.pod.deleted_at is None
    return pod_stays and seat.damaged and seat.reachable


def _turn(seat: Seat) -> tuple[float, int]:
    """Pods that were deleted in the same second go from the highest ordinal down. One that was not deleted is last."""
    deleted_at = None if seat.pod is None else seat.pod.deleted_at
    return (inf if deleted_at is None else deleted_at, -seat.node_id)
