"""Opens the files of a node: its data directory, its store and its log."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING

from kvorum.app.directory import open_directory
from kvorum.app.encryption import credentials_of
from kvorum.app.room_settings import engine_tuning, first_configuration
from kvorum.cluster.place import check_place
from kvorum.config.ports import check_ports
from kvorum.consensus.base.applier import head_start
from kvorum.consensus.driver.entrance import check_log_fits
from kvorum.core.errors import OutOfSpaceError
from kvorum.integrity.mark import MarkedFiles
from kvorum.restore.inspection import Contents, delete_unnamed_tables, inspect_directory
from kvorum.space.sizes import sizes
from kvorum.space.usage import Limits
from kvorum.space.watch import SpaceWatch
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.storage.disk_gauge import DiskGauge
from kvorum.storage.engines import open_engine
from kvorum.storage.peer_notes import PeerNotesFile
from kvorum.storage.staging import StagedStores
from kvorum.storage.wal.segmented_log import SegmentedLog
from kvorum.storage.wal.system import pinned

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from structlog.typing import FilteringBoundLogger

    from kvorum.config.settings import Settings
    from kvorum.core.ids import NodeId
    from kvorum.core.ports import StorageEngine
    from kvorum.storage.data_directory import DataDirectory


class NodeFiles:
    """The open files of one node. The node closes them when it stops."""

    def __init__(
        self,
        settings: Settings,
        logger: FilteringBoundLogger,
        *,
        embedded: bool,
        run_on_loop: Callable[[Callable[[], None]], object],
        fail: Callable[[BaseException], None],
        is_awaited: Callable[[], bool],
        needs_ports: bool,
    ) -> None:
        """
        Open all files, or leave none open. Raises what `node.Node` raises.

        Args:
            settings: The node's configuration.
            logger: Hears when the disk gets full.
            embedded: Whether the node runs inside the program that uses it.
            run_on_loop: Takes the reports of the log's thread.
            fail: Ends the process after a fatal error of the log.
            is_awaited: Whether another process waits to take the directory over.
            needs_ports: Whether to refuse at once if a port is taken.
        """
        engine, limits = settings.database.engine, Limits.of(settings, embedded=embedded)
        with ExitStack() as undo:
            self.directory = directory = open_directory(settings)
            undo.callback(directory.close)
            directory.use_algorithm(settings.consensus.algorithm)
            if directory.cluster_id is None:
                directory.clear()
            directory.use_engine(engine)
            contents = inspect_directory(directory)
            _check_start(settings, directory, contents)
            if needs_ports:
                check_ports(settings)
            directory.tidy()
            gauge = DiskGauge(directory.path, directory.store_name)
            self.sizes = sizes(settings, limits, gauge, embedded=embedded)
            self.space = SpaceWatch(limits, self.sizes, gauge, logger)
            tuning = replace(engine_tuning(settings, self.sizes, self.space), is_awaited=is_awaited)
            self.stores = _open_stores(directory, lambda path: open_engine(engine, path, tuning))
            undo.callback(self.stores.close)
            self.executor = KvStoreExecutor(self.stores.engine)
            self._log_calls = pinned(directory.pin)
            self.log = SegmentedLog.open(
                directory.log_path,
                segment_bytes=_staggered(self.sizes.segment_bytes, settings.node_id),
                run_on_loop=run_on_loop,
                fail=fail,
                system=self._log_calls,
                installed=directory.installed,
                expendable_index=self.executor.applied_index if limits.keeps_headroom else 0,
                recovery=contents.recovery,
            )
            undo.callback(self.log.close)
            directory.visit.hand_over()
            self._finish_interrupted_work()
            undo.pop_all()
        self.peer_notes = PeerNotesFile(directory, logger)
        self.marks = MarkedFiles(directory, self.stores, self.log)

    def _finish_interrupted_work(self) -> None:
        directory = self.directory
        if directory.installed is not None:
            directory.set_store(directory.state_path, None)
        if directory.joining:
            # An earlier release was interrupted while it joined. Without a log it has promised nothing, and can start
            # over.
            directory.set_cluster_id(directory.cluster_id if self.log.recovered.configurations else None)

    def check(self) -> None:
        """Raise `DirectoryLostError` if the data directory was deleted, moved or replaced; from any thread."""
        self.directory.pin.check()
        self._log_calls.check()


def _open_stores(directory: DataDirectory, open_store: Callable[[Path], StorageEngine]) -> StagedStores:
    try:
        return StagedStores(directory, open_store)
    except OutOfSpaceError:
        delete_unnamed_tables(directory)
        return StagedStores(directory, open_store)


def _staggered(segment_bytes: int, node_id: NodeId) -> int:
    """All nodes write the same: with segments of one size they would all stop for a new file in the same moment."""
    return int(segment_bytes * (1 - head_start(node_id) / 8))


def _check_start(settings: Settings, directory: DataDirectory, contents: Contents) -> None:
    """Raise StartupError before a file changes, if a later step would refuse to start."""
    credentials_of(settings)
    own = first_configuration(settings).member(settings.node_id)
    for _, members in reversed(contents.log.configurations):  # the advice must fit the newest members
        check_place(members, directory.incarnation, settings.node_id, own, listed=settings.multi_node)
    has_cluster = directory.cluster_id is not None and not directory.joining
    check_log_fits(contents.log, contents.applied_index, has_cluster=has_cluster)
