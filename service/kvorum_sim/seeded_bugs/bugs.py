"""All seeded bugs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum_sim.seeded_bugs import (
    backlogs,
    births,
    cache,
    clears,
    copies,
    damage,
    durability,
    fences,
    forwarding,
    leases,
    log,
    membership,
    older_copies,
    past,
    paxos,
    programs,
    queues,
    reads,
    rebuilds,
    sickness,
    snapshots,
    space,
    state,
    tasks,
    versions,
    votes,
    watches,
    witnesses,
)

if TYPE_CHECKING:
    from kvorum_sim.seeded_bugs.mutation import Bug

BUGS: Final[tuple[Bug, ...]] = (
    *votes.BUGS,
    *log.BUGS,
    *reads.BUGS,
    *membership.BUGS,
    *births.BUGS,
    *older_copies.BUGS,
    *snapshots.BUGS,
    *durability.BUGS,
    *state.BUGS,
    *versions.BUGS,
    *forwarding.BUGS,
    *fences.BUGS,
    *sickness.BUGS,
    *damage.BUGS,
    *rebuilds.BUGS,
    *copies.BUGS,
    *space.BUGS,
    *clears.BUGS,
    *past.BUGS,
    *watches.BUGS,
    *leases.BUGS,
    *backlogs.BUGS,
    *programs.BUGS,
    *queues.BUGS,
    *tasks.BUGS,
    *tasks.MODEL_BUGS,
    *cache.BUGS,
    *witnesses.BUGS,
    *witnesses.VOTE_BUGS,
    *paxos.BUGS,
)
assert len({bug.name for bug in BUGS}) == len(BUGS), "names are unique"
