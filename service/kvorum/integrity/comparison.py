"""
Has voters read their whole stores at one index, and says which of them agree (integrity/DESIGN.md#comparisons).

A node that knows of no damage has only not met any. So each step that gives a copy up, or multiplies one, asks here.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.cluster.copies import contradict
from kvorum.core.errors import RemoteError, StorageFailedError
from kvorum.statemachine.upkeep.hashing import HASH_VERSION

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Collection

    from kvorum.cluster.cluster import Cluster
    from kvorum.cluster.copies import Groups
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index, NodeId
    from kvorum.integrity.hashing import StateHasher

REQUEST: Final = b'{"stream": "hash of %s"}' % HASH_VERSION
"""A line with the index follows. A release that hashes by other rules does not know the request."""

BEAT_S: Final = 1.0
"""How often a node that hashes says so. A silent stream counts as broken."""

ROUNDS_MAX: Final = 30

STANDS_S: Final = 2.0
STANDS_FACTOR: Final = 5
"""A result stands for these seconds, and at least so many times as long as the comparison has taken."""


class _Result(NamedTuple):
    voters: frozenset[NodeId]
    hashes: dict[NodeId, bytes]
    stands_until: float


class _RoundOverError(Exception):
    """A majority agrees, or a node has applied more than the wanted index."""


def _grouped(hashes: dict[NodeId, bytes], voters: frozenset[NodeId]) -> Groups:
    by_hash: dict[bytes, list[NodeId]] = {}
    for voter in sorted(voters.intersection(hashes)):
        by_hash.setdefault(hashes[voter], []).append(voter)
    return sorted(by_hash.values(), key=len, reverse=True)


class Comparison:
    """Asks for one comparison at a time, and answers any number of peers."""

    def __init__(self, consensus: Consensus, cluster: Cluster, dependencies: Dependencies, hasher: StateHasher) -> None:
        self._consensus, self._standing = consensus, consensus.standing
        self._links, self._logger = dependencies.links, dependencies.logger
        self._hasher, self._unread = hasher, cluster.membership.unread
        self._task: asyncio.Task[None] | None = None
        self._kept: Collection[NodeId] = ()
        self._result = _Result(frozenset(), {}, -inf)
        self.on_difference: Callable[[], None] = lambda: None
        cluster.peers.streams[REQUEST] = self._serve
        cluster.membership.compared = self.groups
        consensus.snapshots.may_spread = self._may_spread

    def groups(self, voters: Collection[NodeId], kept: Collection[NodeId]) -> Groups | None:
        """
        The voters that have read all their data and agree. None while they read: ask again.

        ``kept`` has the nodes whose copies the step relies on. A majority with one of these ends the wait for the rest.
        """
        asked, result = frozenset(voters), self._result
        groups = _grouped(result.hashes, asked)
        is_answered = asked <= result.voters or self._has_majority(groups, kept)
        if is_answered and self._consensus.clock() < result.stands_until:
            return groups
        if self._task is None or self._task.done():
            self._kept, self._task = kept, self._consensus.create_task(self._compare(asked))
        return None

    def _has_majority(self, groups: Groups, kept: Collection[NodeId]) -> bool:
        return any(len(group) >= self._standing.members.quorum and not set(group).isdisjoint(kept) for group in groups)

    def _may_spread(self, voters: Collection[NodeId]) -> bool:
        groups = self.groups(voters, {self._standing.node_id})
        return groups is not None and not contradict(groups, self._standing.node_id, self._standing.members.quorum)

    async def stop(self) -> None:
        """Give up a comparison."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _compare(self, voters: frozenset[NodeId]) -> None:
        self._logger.info("a snapshot, rebuild or scale-down waits for a comparison of the data", voters=sorted(voters))
        began = self._consensus.clock()
        hashes = await self._hashes(voters)
        self._unread.clear()
        now, groups = self._consensus.clock(), _grouped(hashes, voters)
        answered = frozenset(hashes) if self._has_majority(groups, self._kept) else voters
        self._result = _Result(answered, hashes, now + max(STANDS_S, STANDS_FACTOR * (now - began)))
        if len(groups) > 1:
            self._logger.error("the replicas differ, so no copy replaces another one", groups=groups)
            self.on_difference()

    async def _hashes(self, voters: frozenset[NodeId]) -> dict[NodeId, bytes]:
        """Under writes, each round aims twice as far ahead as the last. A node that lags or fails has no hash."""
        index, misses = self._standing.applied_index, 0
        for _ in range(ROUNDS_MAX):
            applied: dict[NodeId, Index] = {}
            hashes: dict[NodeId, bytes] = {}
            self._unread.update(voters)
            try:
                async with asyncio.TaskGroup() as asking:
                    for voter in sorted(voters):
                        asking.create_task(self._ask(voter, index, applied, hashes))
            except* _RoundOverError:
                misses += 1
            else:
                if hashes or not applied:
                    return hashes
                misses = 0  # the writes have ended before that index
            if self._has_majority(_grouped(hashes, voters), self._kept):
                return hashes
            index = max(applied.values(), default=index) + (1 << misses) // 4
        return {}

    async def _ask(
        self, voter: NodeId, index: Index, applied: dict[NodeId, Index], hashes: dict[NodeId, bytes]
    ) -> None:
        assert self._links is not None
        is_own = voter == self._standing.node_id
        stream = self._serve(b"%d" % index) if is_own else self._links.fetch(voter, b"%s\n%d" % (REQUEST, index))
        reached, digest = None, b""
        with suppress(RemoteError, ValueError):
            async with aclosing(stream):
                async for item in stream:
                    number, _, digest = item.partition(b" ")
                    reached = int(number)
            if digest:
                hashes[voter] = digest
            elif reached is not None:
                applied[voter] = reached
        self._unread.discard(voter)
        if applied.get(voter, index) > index or self._has_majority(_grouped(hashes, frozenset(hashes)), self._kept):
            raise _RoundOverError

    async def _serve(self, number: bytes) -> AsyncGenerator[bytes]:
        """Each item is this node's applied index. The last one is the wanted index and the hash, if there is one."""
        standing, clock = self._standing, self._consensus.clock
        if standing.is_damaged or not number.isdigit() or len(number) > 20:
            return
        beat_at = clock() + BEAT_S
        try:
            async with aclosing(self._hasher.slices_at(int(number))) as slices:
                async for found in slices:
                    if found is not None and found[0] == int(number):
                        yield b"%s %s" % (number, found[1].encode())
                        return
                    if clock() >= beat_at:
                        beat_at = clock() + BEAT_S
                        yield b"%d" % standing.applied_index
            yield b"%d" % standing.applied_index
        except StorageFailedError as error:
            if not standing.damage.report_if_damage(error):
                raise
