"""
Puts the parts of this room together, and finds out whether this node is still a member.

A node stops taking part when a membership that a quorum has confirmed does not list its data directory. It asks its
peers for that membership when its own log or a peer suggests a removal, and when it has heard no leader for a while.
"""

from __future__ import annotations

import contextlib
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from kvorum.cluster.birth import Birth, Listed
from kvorum.cluster.changes import Change, Outcome
from kvorum.cluster.membership import Membership
from kvorum.cluster.peers import Peers
from kvorum.cluster.place import check_place
from kvorum.cluster.sole_voter import SoleVoter
from kvorum.consensus.base import frames
from kvorum.consensus.requests.reads import confirm
from kvorum.core.errors import RemoteError
from kvorum.observe.metrics import Metric, counter

if TYPE_CHECKING:
    import asyncio
    import random
    from collections.abc import AsyncIterator, Callable, Iterable

    import structlog

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Index
    from kvorum.core.ports import PeerLinks

LEADERLESS_S: Final = 5.0
"""A member that has heard no leader for this long asks its peers whether it is still a member."""

ASK_AGAIN_S: Final = 3.0
ANSWER_S: Final = 5.0
"""How long a peer may take to get the membership confirmed."""


class Cluster:
    """A node's part in the cluster's membership, which notices its own removal. `start` once; `change` at any time."""

    def __init__(
        self,
        consensus: Consensus,
        links: PeerLinks | None,
        listed: Listed,
        *,
        first_index: Callable[[], Index],
        randomness: random.Random,
        logger: structlog.typing.FilteringBoundLogger,
    ) -> None:
        """Nothing is sent yet. ``first_index`` is called when this node forms a cluster."""
        self._consensus = consensus
        self._standing = consensus.standing
        self._links = links
        self._logger = logger
        self.birth = Birth(consensus, listed, first_index, logger)
        self.peers = Peers(consensus, links, self.birth, logger)
        self.peers.serve_members = self._confirmed_members
        self.membership = Membership(consensus, self.peers, randomness.getrandbits(63), logger)
        self._sole_voter = SoleVoter(consensus, self.peers, logger)
        self._asking: asyncio.Task[None] | None = None
        self._ask_at = 0.0

    def start(self) -> None:
        """
        Take part in the cluster, or look for one.

        Raises:
            StartupError: The data directory belongs elsewhere; the text says what to do.
        """
        consensus = self._consensus
        for _, configuration in consensus.entrance.recovered_configurations:
            self._check_place(configuration)
        consensus.after_tick.append(self._tick)
        consensus.start()
        self.peers.promises.start()
        self._standing.listens = self._links is not None and self._standing.is_sole_voter
        if self._links is not None:
            self._links.start(self.peers)
        self.birth.consider()

    def _check_place(self, configuration: Configuration) -> None:
        """Refuse a data directory that belongs elsewhere; see `place`."""
        standing = self._standing
        own = self.birth.listed.members.member(standing.node_id)
        check_place(configuration, standing.incarnation, standing.node_id, own, listed=self._links is not None)

    def _tick(self, now: float) -> None:
        self._consensus.contacts.listen(now)
        self.peers.tick(now)
        if self._standing.listens:
            self._standing.listens = self._sole_voter.must_listen(asking=self._asking is not None)
        if not self._standing.removed:
            self.membership.tick(now)
            self._consider_standing(now)

    # --- what others ask for ---

    async def change(self, change: Change, timeout_s: float = 10.0) -> Outcome:
        """Have the leader make one change; ends soon after the timeout at the latest."""
        if self._links is None:
            text = "this node has no list of the nodes, so nobody can join it; see docs/operations/scale.md"
            return Outcome(ok=False, text=text)
        return await self.membership.change(change, timeout_s)

    def status(self) -> dict[str, Any]:
        """For the status page: why this node is in no cluster, or what else it waits for."""
        consensus, refusals = self._consensus, {str(peer): reason for peer, reason in self.peers.refusals.items()}
        other = None if self._standing.holds_nothing else consensus.contacts.other_cluster()
        parts = self.birth, self._sole_voter, self.peers.promises, self.membership
        waits_for = next(filter(None, map(attrgetter("waits_for"), parts)), "")
        return {
            **({"waits_for": waits_for} if waits_for else {}),
            **({"refused_by": refusals} if refusals else {}),
            **({"called_from_cluster": other.hex()} if other and other != self._standing.cluster_id else {}),
            **self.membership.versions.status(),
            **({"restored_from_older_copy": True} if self._standing.doubted else {}),
        }

    def metrics(self) -> Iterable[Metric]:
        """The source of this room's metrics (docs/operations/metrics.md)."""
        yield from self.membership.metrics()
        peers = self.peers
        text = "Committed configurations seen by this process."
        yield counter("kvorum_raft_configuration_changes_total", text, peers.configurations_total)
        text = "Frames that were dropped because no correct peer sends them."
        yield counter("kvorum_peer_frames_dropped_total", text, peers.dropped_total)

    # --- whether this node still belongs ---

    def _consider_standing(self, now: float) -> None:
        consensus, standing = self._consensus, self._standing
        machine = standing.machine
        if self._links is None or machine is None or now < self._ask_at or self._asking is not None:
            return
        _, committed = machine.configuration_at(machine.commit_index)
        told = self.peers.told
        known = [committed, told.configuration] if told is not None else [committed]
        for members in known:
            self._check_place(members)
        seated = all(members.seats(standing.node_id, standing.incarnation) for members in known)
        follows = seated and consensus.status.contact_age_s() < LEADERLESS_S
        if self._sole_voter.has_doubts() or not (follows or standing.is_leader):
            self._asking = consensus.create_task(self._find_out(self._links))

    async def _find_out(self, links: PeerLinks) -> None:
        """Ask one peer after the other for the confirmed membership, until one answers."""
        consensus, standing = self._consensus, self._standing
        try:
            for peer in sorted(consensus.contacts.greetings, key=lambda peer: peer != standing.leader):
                try:
                    async with contextlib.aclosing(links.fetch(peer, frames.MEMBERS_REQUEST)) as answer:
                        members = frames.decode_members(await anext(answer, b""))
                except RemoteError as error:
                    self._logger.debug("no answer about the membership", peer=peer, reason=str(error))
                    continue
                if members.cluster_id != standing.cluster_id or standing.knows_newer(members.index):
                    continue
                self._check_place(members.configuration)
                standing.advise(members.configuration)
                is_seated = members.configuration.seats(standing.node_id, standing.incarnation)
                if not is_seated or standing.is_outdated_by(members.index):
                    self._logger.warning(
                        "the cluster goes on without this data directory", told_by=peer, index=members.index
                    )
                    consensus.leave(members.configuration)
                return
        finally:
            self._ask_at = consensus.clock() + ASK_AGAIN_S
            self._asking = None

    async def _confirmed_members(self) -> AsyncIterator[bytes]:
        """The membership, read linearizably: a quorum has confirmed it after the request."""
        consensus, standing = self._consensus, self._standing
        refusal = await confirm(consensus.reads, consensus.clock, ANSWER_S)
        machine = standing.machine
        if refusal is not None or machine is None or standing.cluster_id is None:
            msg = f"no quorum confirms the membership now: {refusal.text if refusal else 'this node has none'}"
            raise RemoteError(msg)
        index, configuration = machine.configuration_at(machine.commit_index)
        yield b"".join(frames.encode_members(frames.Members(standing.cluster_id, index, configuration)))
