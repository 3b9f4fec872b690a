"""
Replaces this node's store by a peer's snapshot, and keeps the node's log and vote (integrity/DESIGN.md#rebuilds).

The node goes on with its old store meanwhile. The new store catches up from the node's own log, and takes over at
exactly the entry that the applier has reached. So the consensus algorithm notices nothing.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import TYPE_CHECKING, Final, cast

from kvorum.core.errors import KvorumError, WriteStalledError
from kvorum.core.limits import APPLY_BYTES_MAX, APPLY_ENTRIES_MAX
from kvorum.core.machine import AppliedUpTo
from kvorum.statemachine.executor import KvStoreExecutor

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.driver.manager import ConsensusManager
    from kvorum.consensus.upkeep.snapshots import Snapshots
    from kvorum.core.ids import Index, NodeId, Term
    from kvorum.core.ports import StorageEngine
    from kvorum.core.snapshot import Manifest

POLL_S: Final = 0.01

STALL_S: Final = 60.0
"""The replacement fails if a step makes no progress for this long."""


class ReplacementError(KvorumError):
    """The store cannot be replaced now. The node keeps its old store."""


class Replacement:
    """One replacement at a time. The old store stays untouched until the new one is complete and durable."""

    def __init__(
        self,
        standing: Standing,
        manager: ConsensusManager,
        applier: Applier,
        snapshots: Snapshots,
        dependencies: Dependencies,
    ) -> None:
        self._standing = standing
        self._manager = manager
        self._applier = applier
        self._snapshots = snapshots
        self._clock = dependencies.clock
        self._log = dependencies.log
        self._staging = dependencies.staging
        self._executor = cast("KvStoreExecutor", dependencies.state)
        self._check: Callable[[], None] = lambda: None
        self.is_switching = False
        """The disk may name the new store already. Now an error must end the process."""
        self.may_be_cancelled = True
        """False from the last step on, which announces the switch."""
        self.steps_total = 0
        """Rises while a replacement advances."""

    async def replace(
        self, source: NodeId, check: Callable[[], None], last_step: Callable[[], Awaitable[None]]
    ) -> None:
        """
        Draw a snapshot, bring it up to date, and switch.

        Args:
            source: The peer that sends the snapshot.
            check: Called at each step; raises to give up.
            last_step: Runs when the new store is complete, before the switch.

        Raises:
            KvorumError: Unless `is_switching`, the node goes on with its old store.
        """
        snapshots = self._snapshots
        if snapshots.is_receiving:
            msg = "the node receives a snapshot already, which replaces its store too"
            raise ReplacementError(msg)
        self._check = check
        snapshots.reserve()
        try:
            engine = await self._staging.begin()
            manifest = await snapshots.draw(source, engine, self._step)
            staged = await self._open(engine, manifest)
            await self._come_close(staged)
            await self._come_level(staged)
            self.may_be_cancelled = False
            await last_step()
            await self._switch(staged, manifest)
        finally:
            self.may_be_cancelled = True
            if not self.is_switching:
                self._applier.go_on()
                await self._staging.abandon()
                snapshots.release()

    def _step(self) -> None:
        self.steps_total += 1
        self._must_go_on()

    def _must_go_on(self) -> None:
        self._check()
        if self._snapshots.was_offered:
            msg = "the node has fallen so far behind that the leader sends a snapshot, which replaces its store too"
            raise ReplacementError(msg)

    async def _wait(self, since: float, failure: str) -> None:
        self._must_go_on()
        if self._clock() - since > STALL_S:
            raise ReplacementError(failure)
        await asyncio.sleep(POLL_S)

    def _must_have_log_after(self, index: Index) -> Term:
        """Returns the term of that entry."""
        machine = self._standing.machine
        assert machine is not None
        if index < machine.base_index:
            msg = "the log has dropped entries that the new store needs"
            raise ReplacementError(msg)
        return machine.term_at(index)

    async def _open(self, engine: StorageEngine, manifest: Manifest) -> KvStoreExecutor:
        # Safety: a node cannot start on a store that is ahead of its durable log.
        await self._until_passed(manifest.index)
        own_term = self._must_have_log_after(manifest.index)
        if (manifest.cluster_id, manifest.term) != (self._standing.cluster_id, own_term):
            msg = "the snapshot belongs to another history than this node's log; replace the volume instead"
            raise ReplacementError(msg)
        sessions = self._executor.sessions_in(engine)
        for _ in sessions.read():
            await asyncio.sleep(0)
        staged = KvStoreExecutor(engine, sessions=sessions)
        staged.recall_terms(manifest.term)
        return staged

    async def _until_passed(self, index: Index) -> None:
        """The applier gets only entries that are committed, and durable here. A stuck one skips them."""
        applier = self._applier
        position, since = applier.position, self._clock()
        while (has_skipped := applier.skip_group(index)) or applier.position < index:
            if applier.position > position:
                position, since = applier.position, self._clock()
                self._step()
            if has_skipped:
                self._manager.feed(AppliedUpTo(applier.position))
                await asyncio.sleep(0)
            else:
                await self._wait(since, "the node's log does not reach the snapshot")

    async def _come_close(self, staged: KvStoreExecutor) -> None:
        """Catch up and flush while the old store still applies, as long as each round halves what is left."""
        gap_before = inf
        while (gap := self._applier.position - staged.applied_index) < gap_before / 2:
            gap_before = gap
            await self._apply_up_to(staged, self._applier.position)
            await self._staging.seal()

    async def _come_level(self, staged: KvStoreExecutor) -> None:
        """Stop the applier, and make the new store durable at the applier's position."""
        applier, since = self._applier, self._clock()
        if self._standing.is_leader:
            msg = "the node has become the leader"
            raise ReplacementError(msg)
        applier.pause()
        while applier.flushing:
            await self._wait(since, "a flush of the old store does not end")
        await self._until_passed(applier.position)  # a stuck applier may still hold the group that it has written
        # Safety: peers take a node whose applied index goes back for an older copy.
        await self._apply_up_to(staged, applier.position)
        await self._staging.seal()
        self._must_go_on()

    async def _apply_up_to(self, staged: KvStoreExecutor, index: Index) -> None:
        since = self._clock()
        while (applied := staged.applied_index) < index:
            self._must_have_log_after(applied)
            entries = self._log.read(applied + 1, min(index, applied + APPLY_ENTRIES_MAX), APPLY_BYTES_MAX)
            try:
                for _ in staged.apply(entries):
                    await asyncio.sleep(0)
            except WriteStalledError:
                await self._wait(since, "the new store takes no writes")
            else:
                since = self._clock()
                self._step()

    async def _switch(self, staged: KvStoreExecutor, manifest: Manifest) -> None:
        self.is_switching = True
        await self._staging.commit(None)  # with a manifest, the next start would reset the log
        has_skipped = staged.applied_index > self._executor.applied_index
        self._executor.take_over(staged)
        self._standing.damage.store_replaced()
        self._applier.store_replaced()
        self._snapshots.store_replaced(manifest, has_skipped=has_skipped)
        await self._staging.settle()
        self.is_switching = False
