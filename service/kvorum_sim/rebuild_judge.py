"""What must hold when a rebuild begins, and when it switches to the new store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.rebuild.rebuilder import Rebuilder
from kvorum.statemachine.executor import KvStoreExecutor

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.settings import Dependencies
    from kvorum_sim.rebuild_site import Process, SimulatedSite

DAY_MS: Final = 86_400_000
"""The judge does not take the product's word for it."""


class JudgedRebuilder(Rebuilder):
    """The real rebuilder, which ends the run if it breaks a rule."""

    def __init__(
        self, process: Process, dependencies: Dependencies, site: SimulatedSite, *, is_automatic: bool
    ) -> None:
        super().__init__(process.consensus, process.cluster, dependencies, site, is_automatic=is_automatic)
        self._process = process
        self._is_unasked = self._was_hurried = False

    @property
    def phase(self) -> str:
        """As in `report`."""
        return self._phase

    def hurry(self) -> None:
        """A scale-down asks for the rebuild."""
        self._was_hurried = True
        super().hurry()

    async def _attempt(self, *, by_itself: bool) -> None:
        self._is_unasked = by_itself and not self._was_hurried
        await super()._attempt(by_itself=by_itself)

    def _begin(self, *, by_itself: bool, trust_leader: bool = False) -> None:
        if by_itself and not self._process.disk.volume.has_met_wrong_checksum:
            self._process.violated("begins a rebuild by itself without a wrong checksum")
        super()._begin(by_itself=by_itself, trust_leader=trust_leader)

    def judge_switch(self, switch: Callable[[], None]) -> None:
        """Let the executor take over the new store, and check that store."""
        process = self._process
        applied_before = process.consensus.standing.applied_index
        switch()
        if wrong := self._flaw_of_switch(applied_before):
            process.violated(wrong)
        process.disk.last_switch_ms = process.wall_ms()

    def _flaw_of_switch(self, applied_before: int) -> str | None:
        process, disk = self._process, self._process.disk
        applied = process.consensus.standing.applied_index
        with disk.volume.spared():
            durable = KvStoreExecutor(process.staging.engine.crashed()).applied_index
        if applied < applied_before:
            return f"took its applied index from {applied_before} back to {applied}"
        if applied > disk.log.shadow.last_index:
            return f"has a store at {applied}, ahead of its durable log"
        if durable < applied:
            return f"has switched to a store at {applied} that is durable only up to {durable}"
        if process.staging.installed is not None:
            return "would reset its log at the next start"
        if self._is_unasked and abs(process.wall_ms() - disk.last_switch_ms) < DAY_MS:
            return "is rebuilt by itself within a day of its last rebuild"
        return None
