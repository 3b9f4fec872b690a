"""Implements `scan_ports` with the parts of a real node."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, cast

from kvorum.consensus.base import frames
from kvorum.integrity.scan import Scan
from kvorum.integrity.scan_reader import Reader
from kvorum.integrity.scan_state import Replica
from kvorum.storage.file_check import check_files, fetch_table
from kvorum.storage.layout import SCAN
from kvorum.storage.rocksdb import FILE_BYTES
from kvorum.storage.table_spans import TableSpan, table_spans

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from structlog.typing import FilteringBoundLogger

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import View
    from kvorum.integrity.damage import Damage
    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.engines import Engine
    from kvorum.storage.free_space import FreeSpace
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.wal.segmented_log import SegmentedLog

_VERSION: Final = "rocksdb.current-super-version-number"
"""Rises with each new memtable, flush and compaction. Unlike `FILE_BYTES`, it takes no walk over all tables."""


class Parts(Protocol):
    """The parts behind the ports."""

    consensus: Consensus
    damage: Damage
    directory: DataDirectory
    stores: StagedStores
    log: SegmentedLog
    space: FreeSpace


def create_scan(node: Parts, interval_s: float, wall_ms: Callable[[], int], logger: FilteringBoundLogger) -> Scan:
    """The scan of a node."""
    clock, file = node.consensus.clock, node.directory.pin.route(node.directory.path / SCAN)
    reader = Reader(interval_s, _Store(node), _Files(node), clock, logger)
    cluster = _Cluster(node.consensus)
    return Scan(interval_s, cluster, reader, file, mark=node.damage, clock=clock, wall_ms=wall_ms, logger=logger)


def _engine(node: Parts) -> Engine:
    return cast("Engine", node.stores.engine)


class _Cluster:
    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._standing = consensus.standing

    def members(self) -> Configuration | None:
        standing = self._standing
        return None if standing.machine is None or standing.stopping else standing.members

    def leader(self) -> NodeId | None:
        standing = self._standing
        may_lead = standing.may_serve and not standing.stops_soon
        return standing.leader if may_lead or standing.leader != standing.node_id else None

    def last_index(self) -> Index:
        assert self._standing.machine is not None
        return self._standing.machine.last_index

    def peers(self) -> list[NodeId]:
        release = self._consensus.settings.version
        return [peer for peer, greeting in self._consensus.contacts.greetings.items() if greeting.version == release]

    def send(self, peer: NodeId, note: bytes) -> bool:
        return self._consensus.manager.send(peer, frames.SCAN, [note])


class _Store:
    def __init__(self, node: Parts) -> None:
        self._node = node
        self._standing = node.consensus.standing

    def replica(self) -> Replica:
        return Replica(self._standing.node_id, self._standing.incarnation, self._node.directory.state_path.name)

    def obstacle(self) -> str | None:
        standing = self._standing
        if standing.damage.has_bad_file:  # an outvoted node takes part, so that a scan can find it equal
            return "its data is damaged"
        if not self._node.space.ample:
            return "disk space is short"
        if standing.stops_soon or standing.stopping or not standing.is_participating:
            return "it stops, or takes no part in the cluster"
        return None

    def applied_index(self) -> Index:
        return self._standing.applied_index

    def stop_at(self, index: Index, reached: Callable[[], None]) -> Callable[[], None]:
        applier = self._node.consensus.applier
        applier.stop_at(index, reached)
        return partial(applier.forget_stop, reached)

    def view(self) -> View:
        return _engine(self._node).uncached_snapshot()

    def report_if_damage(self, error: BaseException) -> bool:
        return self._node.damage.report_if_damage(error)


class _Files:
    def __init__(self, node: Parts) -> None:
        self._node = node
        self._version: str | None = None
        self._table_bytes = 0

    def empty_cache(self) -> None:
        _engine(self._node).empty_cache()

    def check(self) -> Generator[int, None, None]:
        return check_files(self._node.directory, self._node.stores, self._node.log)

    def tables(self) -> list[TableSpan]:
        return table_spans(_engine(self._node).property_text)

    def table_bytes(self) -> int:
        text = _engine(self._node).property_text
        if (version := text(_VERSION)) != self._version:
            self._version, self._table_bytes = version, int(text(FILE_BYTES) or 0)
        return self._table_bytes

    def fetch(self, table: TableSpan, *, anew: bool) -> Generator[int, None, None]:
        return fetch_table(self._node.directory, self._node.stores, table, anew=anew)
