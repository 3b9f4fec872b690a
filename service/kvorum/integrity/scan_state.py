"""What the scans of a cluster have covered and found. Each node has a copy, so restarts and elections lose nothing."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from itertools import combinations
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.upkeep.pieces import END

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import NodeId

UNNAMED_STORE: Final = ""
"""The file of 0.10.0 names no stores."""


class Round(NamedTuple):
    """One scan of the cluster. Later rounds compare as greater, whatever the clocks say."""

    number: int
    """0 is no scan, but the moment from which the first interval counts."""
    applied_index: int
    began_ms: int


class Replica(NamedTuple):
    """One copy of the data. A new volume changes its incarnation, and a snapshot the name of its store."""

    node_id: int
    incarnation: int
    store: str


type Differences = dict[tuple[Replica, Replica], int]
"""For two replicas, the number of the last round in which they differed."""


def differences_among(hashes: Mapping[Replica, str], number: int) -> Differences:
    """Each pair with different hashes."""
    return {(one, other): number for one, other in combinations(sorted(hashes), 2) if hashes[one] != hashes[other]}


def _is_majority(group: Collection[Replica], members: Configuration) -> bool:
    return len({replica.node_id for replica in group}.intersection(members.voters)) >= members.quorum


@dataclass(frozen=True)
class ScanState:
    """
    How far the latest round has come, and which replicas differ.

    Invariant: ``compared <= visited <= END``, and neither key falls within a round. Each row below `compared` that is
    older than the round was in a piece that all voters have hashed at one index. `differences` has every mismatch from
    the round `complete` on, as long as both replicas exist.

    A replica stays in `outvoted` until it differs from no sound replica, or a later scan finds it in a majority.

    `merged` keeps the invariant, so states may arrive late, twice, or from a former leader.
    """

    latest: Round
    compared: bytes = END
    visited: bytes = END
    """Runs ahead of `compared` while a voter is missing, so that the other nodes still check their data."""
    complete: Round | None = None
    """The last round in which `compared` has reached the end."""
    differences: Differences = field(default_factory=dict)
    outvoted: dict[Replica, int] = field(default_factory=dict)
    """The replicas that a majority has outvoted, each with the number of the round in which that has happened."""

    @property
    def incomplete(self) -> int:
        """How many rounds have begun since the last complete one."""
        return self.latest.number - (self.complete.number if self.complete else 0)

    def with_new_round(self, applied_index: int, began_ms: int) -> ScanState:
        """Begin at the first key."""
        return replace(self, latest=Round(self.latest.number + 1, applied_index, began_ms), compared=b"", visited=b"")

    def with_piece(
        self, begin: bytes, end: bytes, hashes: Mapping[Replica, str], voters: Collection[NodeId]
    ) -> ScanState:
        """Judge a piece of the latest round. A missing hash is neither a difference nor a success."""
        has_all_voters = {replica.node_id for replica in hashes}.issuperset(voters)
        compared = end if has_all_voters and begin <= self.compared else b""
        complete = self.latest if compared == END else None
        differences = differences_among(hashes, self.latest.number)
        return self.merged(ScanState(self.latest, compared, end, complete, differences))

    def merged(self, other: ScanState) -> ScanState:
        """All that either state knows."""
        if not other.latest.number:
            return self
        latest, compared = max((state.latest, state.compared) for state in (self, other))
        _, visited = max((state.latest, state.visited) for state in (self, other))
        complete = max(filter(None, (self.complete, other.complete)), default=None)
        oldest_first = sorted([*self.differences.items(), *other.differences.items()])
        differences = {pair: number for pair, number in oldest_first if not complete or number >= complete.number}
        newest_first = sorted([*self.outvoted.items(), *other.outvoted.items()], reverse=True)
        return ScanState(latest, compared, visited, complete, differences, dict(newest_first))

    def without_replaced(self, members: Configuration, replicas: Collection[Replica]) -> ScanState:
        """
        Forget the differences of each replica that has left the cluster, or whose node names another store now.

        An outvoted replica keeps its differences. It is the source of no snapshot, so it differs from new stores too.
        """
        by_node = {replica.node_id: replica for replica in replicas}

        def current(replica: Replica) -> Replica:
            found = by_node.get(replica.node_id, replica)
            return found if members.seats(found.node_id, found.incarnation) else replica

        def survives(replica: Replica) -> bool:
            is_same = replica in (current(replica), current(replica)._replace(store=UNNAMED_STORE))
            return is_same and members.seats(replica.node_id, replica.incarnation)

        outvoted = {current(replica): number for replica, number in self.outvoted.items() if survives(replica)}
        differences = {}
        for pair, number in sorted(self.differences.items(), key=itemgetter(1)):
            survivors = [current(replica) for replica in pair if survives(replica)]
            if len(survivors) == len(pair) or outvoted.keys() & survivors:
                one, other = map(current, pair)
                differences[one, other] = number
        return replace(self, differences=differences, outvoted=outvoted)

    def with_verdicts(self, members: Configuration) -> ScanState:
        """
        Outvote the replicas that differ from a majority of the voters, and end the verdicts that have lost their cause.

        An outvoted replica outvotes nobody, so a majority is left after each verdict.
        """
        outvoted = self._standing_verdicts(members)
        for opponents, group in self._groups(without=outvoted).items():
            if _is_majority(group, members):
                outvoted |= dict.fromkeys(opponents, self.latest.number)
        if self._groups(without=outvoted):  # a later piece has split the majority of this round
            outvoted = {replica: number for replica, number in outvoted.items() if number < self.latest.number}
        if {replica.node_id for replica in outvoted}.issuperset(members.voters):  # somebody has forced that
            outvoted = {}
        return replace(self, outvoted=outvoted)

    def _standing_verdicts(self, members: Configuration) -> dict[Replica, int]:
        pairs = [pair for pair in self.differences if not self.outvoted.keys() >= set(pair)]
        # Outvoted replicas that agree become a majority if enough sound nodes are removed. That proves nothing.
        vouched_for = (group for group in self.groups() if not self.outvoted.keys() >= set(group))
        majority = next((group for group in vouched_for if _is_majority(group, members)), [])

        def stands(replica: Replica, number: int) -> bool:
            was_compared_again = self.complete is not None and self.complete.number > number
            return any(replica in pair for pair in pairs) and not (was_compared_again and replica in majority)

        return {replica: number for replica, number in self.outvoted.items() if stands(replica, number)}

    def groups(self) -> list[list[Replica]]:
        """The replicas that differ from the same other ones, the largest group first. Empty without a difference."""
        return sorted(self._groups(without=()).values(), key=len, reverse=True)

    def disputes(self) -> list[list[Replica]]:
        """The same for the differences that no majority has decided."""
        return sorted(self._groups(without=self.outvoted).values(), key=len, reverse=True)

    def _groups(self, without: Collection[Replica]) -> dict[frozenset[Replica], list[Replica]]:
        """By the replicas from which each group differs."""
        opponents: dict[Replica, set[Replica]] = {}
        for one, other in self.differences:
            if one not in without and other not in without:
                opponents.setdefault(one, set()).add(other)
                opponents.setdefault(other, set()).add(one)
        groups: dict[frozenset[Replica], list[Replica]] = {}
        for replica in sorted(opponents):
            groups.setdefault(frozenset(opponents[replica]), []).append(replica)
        return groups
