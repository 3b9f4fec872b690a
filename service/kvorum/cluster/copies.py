"""
Keeps a change of the members from giving up the last sound copy of the data (cluster/DESIGN.md#membership). Pure.

Every voter counts for the quorum. But a damaged or outvoted voter cannot give the data back to anybody.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from kvorum.core.ids import NodeId

KEEP_THE_DIRECTORY: Final = (
    "keep its data directory, which may hold the last sound copy "
    "(docs/operations/recover.md#get-the-data-out-of-a-removed-node)"
)
"""About a node that was removed by force."""

_LAST_COPY: Final = "docs/operations/damage.md#the-last-sound-copy"


type Groups = Sequence[Sequence[NodeId]]
"""The nodes whose data agree with each other, the largest group first."""


def contradict(groups: Groups, source: NodeId, quorum: int) -> bool:
    """Whether the copies differ, and no majority agrees with this one."""
    return len(groups) > 1 and not (source in groups[0] and len(groups[0]) >= quorum)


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
            return self._none_is_sound(voters, remaining)
        return self._decides_dispute(voters, remaining) if self.disputes else None

    def _decides_dispute(self, voters: Collection[NodeId], remaining: Collection[NodeId]) -> str | None:
        """Each largest group must keep a voter, and must not be outvoted by a rival through the change alone."""
        largest = [group for group in self.disputes if len(group) == len(self.disputes[0])]
        kept = [len(set(group).intersection(remaining)) for group in largest]
        makes_majority = max(kept) > len(remaining) / 2
        for group, count in zip(largest, kept, strict=True):
            is_shrinking = count < len(set(group).intersection(voters))
            if is_shrinking and (count == 0 or (makes_majority and count < max(kept))):
                return (
                    f"the replicas differ, and the data of {_nodes(group)} may be the right one. "
                    f"First choose a copy, and rebuild the other nodes ({_LAST_COPY})"
                )
        return None

    def _none_is_sound(self, voters: Collection[NodeId], remaining: Collection[NodeId]) -> str:
        if not (unsound := sorted(self.unsound.intersection(remaining))):
            return f"no sound copy may be left: no voter that would remain has answered ({_LAST_COPY})"
        rebuild = f"run kvorum member rebuild {unsound[0]}"
        if not self.sound.isdisjoint(voters):
            way = f"First {rebuild}"
        elif silent := sorted(set(voters) - self.unsound):  # a rebuild would find no source
            way = f"First start {_nodes(silent)} with the old data directory, and {rebuild}"
        else:
            way = "No voter is sound, so keep them all, and save the data"
        flaw = f"the data of {_nodes(unsound)} is damaged, or differs from the majority's"
        return f"no sound copy would be left: {flaw}. {way} ({_LAST_COPY})"


def _nodes(node_ids: Sequence[NodeId]) -> str:
    return f"{'nodes' if len(node_ids) > 1 else 'node'} {', '.join(map(str, node_ids))}"
