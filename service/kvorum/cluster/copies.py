"""
Keeps a change of the members from giving up the last sound copy of the data (docs/design.md#membership). Pure.

Every voter counts for the quorum. But a damaged or outvoted voter cannot give the data back to anybody.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from kvorum.core.ids import NodeId

_LAST_COPY: Final = "docs/operations/damage.md#the-last-sound-copy"


class Differences(NamedTuple):
    """What the scans have found."""

    outvoted: frozenset[NodeId] = frozenset()
    disputes: Sequence[Sequence[NodeId]] = ()
    """If no majority has decided a difference: the nodes that agree with each other, the largest group first."""


@dataclass(frozen=True, slots=True)
class Copies:
    """What a node knows of the members' data. A member that does not answer is neither sound nor unsound."""

    sound: frozenset[NodeId]
    unsound: frozenset[NodeId] = frozenset()
    """The damaged and the outvoted members."""
    disputes: Sequence[Sequence[NodeId]] = ()

    @classmethod
    def of(cls, answering: Collection[NodeId], damaged: Collection[NodeId], differences: Differences) -> Copies:
        """A member that answers is sound, unless something speaks against it."""
        unsound = differences.outvoted.union(damaged)
        return cls(frozenset(answering) - unsound, unsound, differences.disputes)

    def flaw(self, voters: Collection[NodeId], remaining: Collection[NodeId]) -> str | None:
        """Why only some of the voters may not be left; None if they may."""
        if set(voters) <= set(remaining):
            return None
        if self.sound.isdisjoint(remaining):
            if unsound := sorted(self.unsound.intersection(remaining)):
                return (
                    f"no sound copy would be left: the data of {_nodes(unsound)} is damaged, or differs from the "
                    f"majority's. First run kvorum member rebuild {unsound[0]} ({_LAST_COPY})"
                )
            return f"no sound copy may be left: no voter that would remain has answered ({_LAST_COPY})"
        for group in self.disputes:
            is_largest = len(group) == len(self.disputes[0])
            if is_largest and set(group).isdisjoint(remaining) and not set(group).isdisjoint(voters):
                return (
                    f"the replicas differ, and no voter would keep the data of {_nodes(group)}, which may be the right "
                    f"one. First choose a copy, and rebuild the other nodes ({_LAST_COPY})"
                )
        return None


def _nodes(node_ids: Sequence[NodeId]) -> str:
    return f"{'nodes' if len(node_ids) > 1 else 'node'} {', '.join(map(str, node_ids))}"
