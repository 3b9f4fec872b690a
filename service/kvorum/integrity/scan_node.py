"""Implements `scan_ports` with the parts of a real node."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from kvorum.consensus.base import frames
from kvorum.integrity.scan import Scan
from kvorum.integrity.scan_ports import Files
from kvorum.integrity.scan_reader import Reader
from kvorum.integrity.scan_state import Replica
from kvorum.storage.file_check import check_files, fetch_table
from kvorum.storage.layout import SCAN, write_atomically
from kvorum.storage.rocksdb import FILE_BYTES
from kvorum.storage.table_spans import TableSpan, table_spans
from kvorum_idl.clock import monotonic

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator
    from pathlib import Path

    from structlog.typing import FilteringBoundLogger

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Index, NodeId
    from kvorum.core.ports import Greeting, OwnedView
    from kvorum.integrity.damage import Damage
    from kvorum.integrity.scan_ports import Host, Mark
    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.engines import Engine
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


class Volume(Files, Protocol):
    """What the scan needs of a node's storage."""

    def store_name(self) -> str:
        """The name of the current store."""
        ...

    def has_ample_space(self) -> bool:
        """Whether the disk can afford the tables that a view keeps."""
        ...

    def view(self) -> OwnedView:
        """A view that fills no cache."""
        ...


def create_scan(node: Parts, interval_s: float, wall_ms: Callable[[], int], logger: FilteringBoundLogger) -> Scan:
    """The scan of a node."""
    host = NodeHost(node.directory.pin.route(node.directory.path / SCAN))
    return assemble_scan(
        node.consensus, node.damage, _Files(node), host, interval_s=interval_s, wall_ms=wall_ms, logger=logger
    )


def assemble_scan(
    consensus: Consensus,
    mark: Mark,
    volume: Volume,
    host: Host,
    *,
    interval_s: float,
    wall_ms: Callable[[], int],
    logger: FilteringBoundLogger,
) -> Scan:
    """The same on any storage, and in any process."""
    clock = consensus.clock
    reader = Reader(interval_s, _Store(consensus, volume), volume, host, clock=clock, logger=logger)
    scan = Scan(interval_s, _Cluster(consensus), reader, host, mark=mark, clock=clock, wall_ms=wall_ms, logger=logger)
    _report_new_links(consensus, scan)
    return scan


def _report_new_links(consensus: Consensus, scan: Scan) -> None:
    known: dict[NodeId, Greeting] = {}

    def look(_now: float) -> None:
        for peer, greeting in list(consensus.contacts.greetings.items()):
            if known.get(peer) is not greeting:
                known[peer] = greeting
                scan.link_up(peer)

    consensus.after_tick.append(look)


def _engine(node: Parts) -> Engine:
    return cast("Engine", node.stores.engine)


class NodeHost:
    """Implements `scan_ports.Host` with the running loop, its threads, and a file."""

    stopwatch = staticmethod(monotonic)

    def __init__(self, file: Path) -> None:
        self._file = file

    def create_task(self, step: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """A task of the running loop."""
        return asyncio.get_running_loop().create_task(step)

    def in_thread[T](self, call: Callable[[], T]) -> asyncio.Future[T]:
        """In the loop's executor."""
        return asyncio.get_running_loop().run_in_executor(None, call)

    def read_state(self) -> bytes:
        """The whole file."""
        return self._file.read_bytes()

    def write_state(self, data: bytes, *, sync: bool) -> None:
        """A process that is killed leaves the old file or the new one."""
        if sync:
            write_atomically(self._file, data)
        else:
            draft = self._file.with_suffix(".new")
            draft.write_bytes(data)
            draft.replace(self._file)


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
    def __init__(self, consensus: Consensus, volume: Volume) -> None:
        self._consensus = consensus
        self._standing = consensus.standing
        self._volume = volume

    def replica(self) -> Replica:
        return Replica(self._standing.node_id, self._standing.incarnation, self._volume.store_name())

    def obstacle(self) -> str | None:
        standing = self._standing
        if standing.damage.has_bad_file:  # an outvoted node takes part, so that a scan can find it equal
            return "its data is damaged"
        if not self._volume.has_ample_space():
            return "disk space is short"
        if standing.stops_soon or standing.stopping or not standing.is_participating:
            return "it stops, or takes no part in the cluster"
        return None

    def applied_index(self) -> Index:
        return self._standing.applied_index

    def stop_at(self, index: Index, reached: Callable[[], None]) -> Callable[[], None]:
        applier = self._consensus.applier
        applier.stop_at(index, reached)
        return partial(applier.forget_stop, reached)

    def view(self) -> OwnedView:
        return self._volume.view()

    def report_if_damage(self, error: BaseException) -> bool:
        return self._standing.damage.report_if_damage(error)


class _Files:
    def __init__(self, node: Parts) -> None:
        self._node = node
        self._version: str | None = None
        self._table_bytes = 0

    def store_name(self) -> str:
        return self._node.directory.store_name()

    def has_ample_space(self) -> bool:
        return self._node.consensus.standing.space.plan.is_ample

    def view(self) -> OwnedView:
        return _engine(self._node).uncached_snapshot()

    def empty_cache(self) -> Generator[None]:
        return _engine(self._node).empty_cache()

    def check(self) -> Generator[int]:
        return check_files(self._node.directory, self._node.stores, self._node.log)

    def tables(self) -> list[TableSpan]:
        return table_spans(_engine(self._node).property_text)

    def table_bytes(self) -> int:
        text = _engine(self._node).property_text
        if (version := text(_VERSION)) != self._version:
            self._version, self._table_bytes = version, int(text(FILE_BYTES) or 0)
        return self._table_bytes

    def fetch(self, table: TableSpan, *, anew: bool) -> Generator[int]:
        return fetch_table(self._node.directory, self._node.stores, table, anew=anew)
