"""
Brings back a node whose own store has filled its volume (space/DESIGN.md).

Such a node takes no entries, so it never hears of the deletes that would free it. A second store does not fit either.
So once the other voters' store would fit in the place of its own, the node discards its data and joins anew.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from kvorum.consensus.base.standing import Silence
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.errors import OutOfSpaceError
from kvorum.rebuild import rules
from kvorum.rebuild.report import Report
from kvorum.space.usage import Fullness

if TYPE_CHECKING:
    from collections.abc import Callable

    from structlog.typing import FilteringBoundLogger

    from kvorum.cluster.cluster import Cluster
    from kvorum.cluster.copies import Groups
    from kvorum.consensus.consensus import Consensus
    from kvorum.rebuild.rebuilder import Rebuilder

WATCH_S: Final = 5.0
"""A node watches its shortage for so long before each question to its peers. A passing shortage costs no data."""

LOOK_S: Final = 0.25


class Rejoiner:
    """Does nothing while the node has room."""

    def __init__(
        self,
        consensus: Consensus,
        cluster: Cluster,
        rebuilder: Rebuilder,
        logger: FilteringBoundLogger,
        discard: Callable[[], None],
    ) -> None:
        """``discard`` gives the data directory up durably, and has the node start again; or raises OutOfSpaceError."""
        self._consensus, self._standing = consensus, consensus.standing
        self._cluster = cluster
        self._rebuilder = rebuilder
        self._logger = logger
        self._discard = discard
        self._task: asyncio.Task[None] | None = None
        self._logged_flaw = ""
        consensus.after_tick.append(self._begin_if_due)

    def _begin_if_due(self, _now: float) -> None:
        if (self._task is None or self._task.done()) and self._is_trapped():
            self._task = self._consensus.create_task(self._attempt())

    def _is_trapped(self) -> bool:
        """Whether the store's disk keeps this node out. Discarding frees no other disk."""
        standing = self._standing
        if standing.machine is None or standing.is_sole_voter or standing.stops_soon or standing.removed:
            return False
        # A learner may be empty already.
        return self._has_withdrawn() or (self._consensus.snapshots.lacks_space and standing.membership == "voter")

    def _has_withdrawn(self) -> bool:
        """One large commit may not fit although much of the headroom is free."""
        plan = self._standing.space.plan
        return not self._standing.has_space and (plan.is_headroom_used_up or plan.fullness == Fullness.FULL)

    async def _attempt(self) -> None:
        standing, room_bytes = self._standing, 0.0
        for _ in range(round(WATCH_S / LOOK_S)):
            await asyncio.sleep(LOOK_S)
            if not self._is_trapped():
                return
            # Unfinished files come and go: those of a flush, a compaction or a snapshot.
            room_bytes = max(room_bytes, standing.space.plan.only_store_may_take_bytes)
        await self._until_shortage_is_confirmed()
        if await self._may_discard(room_bytes):  # only then is it worth reading whole stores
            others = set(standing.members.voters) - {standing.node_id}
            groups = await self._rebuilder.compare(others, others)
            if await self._may_discard(room_bytes, groups):
                self._give_data_up()

    async def _until_shortage_is_confirmed(self) -> None:
        """Or is over. The volume may have grown since the last snapshot failed, and the next one may take long."""
        snapshots = self._consensus.snapshots
        failures = snapshots.failed_total
        while self._is_trapped() and not self._has_withdrawn() and snapshots.failed_total == failures:  # noqa: ASYNC110
            await asyncio.sleep(LOOK_S)

    async def _may_discard(self, room_bytes: float, groups: Groups | None = None) -> bool:
        """Safety: nothing is awaited after the reports, so this node acknowledges no entry after the check."""
        standing = self._standing
        others = [voter for voter in standing.members.voters if voter != standing.node_id]
        answers = [await self._rebuilder.ask(voter, begin=False) for voter in others]
        if not self._is_trapped():
            return False
        assert standing.machine is not None
        reports = [answer for answer in answers if isinstance(answer, Report)]
        quorum, last_index = standing.members.quorum, standing.machine.last_index
        if flaw := self._own_flaw() or rules.flaw_of_discard(reports, quorum, last_index, room_bytes, groups):
            self._keep_data(flaw)
        return not flaw

    def _own_flaw(self) -> str | None:
        algorithm = self._consensus.settings.algorithm
        if not ALGORITHMS[algorithm].takes_changes:
            return f"{algorithm} gives an empty node no seat"
        if self._could_form_cluster():
            return "its replica_endpoints list too few of the voters, so without data it could form a second cluster"
        if self._standing.damage.is_outvoted or self._cluster.membership.differences().disputes:
            return rules.MAY_BE_RIGHT
        return None

    def _could_form_cluster(self) -> bool:
        """A founder waits only for the nodes that it lists, and all voters beyond a quorum may discard at once."""
        listed, members = self._cluster.birth.listed, self._standing.members
        if listed.has_record or listed.founder != self._standing.node_id:
            return False
        awaited = {member.node_id for member in listed.members.members} - listed.without
        return len(awaited.intersection(members.voters)) <= len(members.voters) - members.quorum

    def _keep_data(self, flaw: str) -> None:
        if flaw != self._logged_flaw:
            self._logged_flaw = flaw
            self._logger.warning("this full node keeps its data, and waits for space", reason=flaw)

    def _give_data_up(self) -> None:
        try:
            self._discard()
        except OutOfSpaceError as error:
            self._keep_data(str(error))
            return
        self._standing.stops_soon = True
        self._standing.fall_silent(Silence.DISCARDED)
        self._logger.warning("this full node discards its data, and joins anew: the other voters hold all of it")

    async def stop(self) -> None:
        """Give up an attempt."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
