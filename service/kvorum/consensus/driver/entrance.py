"""
How a node comes to the log of a cluster: from an empty state, durable step by step (cluster/DESIGN.md#bootstrap).

And what its data directory is worth: whether it holds all that it has promised.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from kvorum.consensus.base.applier import STALL_RETRY_S
from kvorum.consensus.base.standing import Silence
from kvorum.core.entries import Entry, EntryKind, HardState
from kvorum.core.errors import REBUILD, StartupError, WriteStalledError
from kvorum.core.life import BIRTH_TERM, first_index_of, is_formed_closed
from kvorum.core.ports import RecoveredLog
from kvorum.core.snapshot import Manifest

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.settings import Dependencies
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.driver.manager import ConsensusManager
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Index, Term
    from kvorum.core.ports import StorageEngine
    from kvorum.statemachine.executor import KvStoreExecutor


def check_log_fits(log: RecoveredLog, applied: Index, *, has_cluster: bool) -> None:
    """Raise StartupError if a log does not continue a store that ends at ``applied``, or if a member's log is empty."""
    if log.configurations and not log.base_index <= applied <= log.last_index:
        msg = (
            f"the store ends at index {applied} and the log holds entries {log.base_index + 1} to {log.last_index}: "
            f"files of the data directory were deleted or replaced; give the node its files back, or {REBUILD}"
        )
        raise StartupError(msg)
    if has_cluster and not log.configurations:
        msg = (
            "the data directory belongs to a cluster but its log is empty: it was damaged or cleared by hand, "
            f"or its disk is not mounted; give the node its files back, or {REBUILD}"
        )
        raise StartupError(msg)


class Entrance:
    """Gives the manager a log to keep: the one in the data directory, or the beginning of one."""

    def __init__(
        self, standing: Standing, manager: ConsensusManager, applier: Applier, dependencies: Dependencies
    ) -> None:
        self._standing = standing
        self._manager = manager
        self._applier = applier
        self._state = cast("KvStoreExecutor", dependencies.state)
        self._loop = dependencies.loop
        self._recovered = dependencies.log.recovered
        self._note_cluster = dependencies.on_entered
        self._note_doubt = dependencies.on_doubted
        self._store_is_durable: Callable[[], None] | None = None
        """Goes on with `_begin` once the store is durable."""

    @property
    def recovered_configurations(self) -> tuple[tuple[Index, Configuration], ...]:
        """The configurations that the log held when this process began, by ascending index."""
        return self._recovered.configurations

    def resume(self) -> None:
        """
        Take part at once if this directory belongs to a cluster.

        Raises:
            StartupError: It does, and its log is empty or does not fit its store.
        """
        applied = self._state.applied_index
        check_log_fits(self._recovered, applied, has_cluster=self._standing.cluster_id is not None)
        if self._recovered.configurations:
            self._state.recall_terms(self._recovered.term_at(applied))
            self._manager.start_machine(self._recovered)

    @property
    def entering(self) -> bool:
        """Whether this node is on its way into a cluster."""
        return self._standing.installing and self._standing.cluster_id is None

    def enter(self, cluster_id: bytes, configuration: Configuration) -> None:
        """
        Begin to keep the log of a cluster from an empty state on, in place of nothing or of one that holds nothing.

        Args:
            cluster_id: Of the cluster.
            configuration: Its first one, if it is being formed; else a later one, and its leader sends a snapshot.
        """
        closed = is_formed_closed(cluster_id)
        self._begin(cluster_id, first_index_of(cluster_id), BIRTH_TERM, configuration, closed=closed)

    def join(self, cluster_id: bytes, configuration: Configuration) -> None:
        """Like `enter`, for a cluster that has gone on since it was formed: its leader sends the state."""
        self._begin(cluster_id, 0, 0, configuration)

    def _begin(
        self, cluster_id: bytes, index: Index, term: Term, configuration: Configuration, *, closed: bool = False
    ) -> None:
        self.make_room()
        entry = Entry.create(index, term, EntryKind.CONFIGURATION, 0, configuration.encode())

        def stored() -> None:
            self._begin_log(Manifest(cluster_id, index, term, 0, entry))

        def begin() -> None:
            try:
                self._state.begin(index, closed=closed)
            except WriteStalledError:
                self._loop.call_later(STALL_RETRY_S, begin)
                return
            self._applier.restart(-1)
            self._store_is_durable = stored
            self._applier.flush_now()

        begin()

    def make_room(self) -> None:
        """Belong to no cluster, and be `entering` one."""
        standing = self._standing
        assert standing.holds_nothing, "it would lose what it has promised"
        assert not self.entering, "one cluster at a time"
        # Safety: deaf and silent until all of it is durable; a crash in between leaves a directory of no cluster.
        standing.fall_silent(Silence.INSTALLING)
        if standing.cluster_id is not None:
            self._note_cluster(None)
        standing.cluster_id = None

    def enter_restored(self, manifest: Manifest, engine: StorageEngine) -> None:
        """After `make_room`: form a cluster whose first state is durable in the store of ``engine``."""
        self._state.replace(engine)
        self._applier.restart(manifest.index)
        self._begin_log(manifest)

    def _begin_log(self, manifest: Manifest) -> None:
        """The store is durable: make the log so, then record the cluster and take part."""
        standing, index, term = self._standing, manifest.index, manifest.term
        hard_state = HardState(max(term, BIRTH_TERM), None)

        def entered() -> None:
            standing.cluster_id = manifest.cluster_id
            self._note_cluster(manifest.cluster_id)
            standing.end_silence(Silence.INSTALLING)
            members = ((index, manifest.members),)
            self._manager.start_machine(
                RecoveredLog(hard_state, index, term, index, (), members, base_time_ms=manifest.time_ms)
            )

        self._manager.reset_log(manifest, entered, hard_state)

    def flushed(self) -> bool:
        """The store is durable; True if that was waited for here."""
        stored, self._store_is_durable = self._store_is_durable, None
        if stored is not None:
            stored()
        return stored is not None

    def doubt(self, doubted: bool) -> None:  # noqa: FBT001 - a fact about this directory
        """Note durably whether this directory holds less than it has promised."""
        if doubted is not self._standing.doubted:
            self._note_doubt(doubted)
            self._standing.doubted = doubted
