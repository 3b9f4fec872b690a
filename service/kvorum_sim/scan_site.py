"""What the real `Scan` of a simulated process runs on: its threads, its stopwatch, its file and its store."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum.consensus.base import frames
from kvorum.integrity.scan_node import assemble_scan
from kvorum.storage.layout import SCAN
from kvorum_sim import rebuild_site

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Coroutine, Generator

    from kvorum.core.ids import NodeId
    from kvorum.core.ports import OwnedView
    from kvorum.integrity.scan import Scan
    from kvorum.storage.table_spans import TableSpan
    from kvorum_sim.process_loop import ProcessLoop


LOOK_S: Final = 0.25
"""As `app.node`'s."""

THREAD_S: Final = 0.001
"""How long a call in a thread takes."""

ROW_S: Final = (0.000001, 0.000005, 0.00002)
"""What a row costs, by node. So the nodes stop at different keys, as real ones do."""


class Process(rebuild_site.Process, Protocol):
    """What a scan needs of a `process.Process`."""

    node_id: NodeId
    loop: ProcessLoop
    site: rebuild_site.SimulatedSite

    def clock(self) -> float:
        """Monotonic seconds of its machine."""
        ...


def start_scan(process: Process, interval_s: float) -> Scan:
    """Wire a scan as `app.node` does."""
    host, volume = _Host(process), _Volume(process)
    scan = assemble_scan(
        process.consensus,
        process.damage,
        volume,
        host,
        interval_s=interval_s,
        wall_ms=process.wall_ms,
        logger=process.logger,
    )
    process.cluster.peers.handlers[frames.SCAN] = scan.note_received
    process.cluster.membership.differences = scan.differences

    def look() -> None:
        scan.look()
        process.loop.call_later(LOOK_S, look)

    process.loop.call_soon(look)
    return scan


class _Host:
    """Implements `scan_ports.Host`."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._worked_s = 0.0

    def stopwatch(self) -> float:
        """Simulated work takes no time. But a walk looks at the watch after each row, so each look moves it."""
        self._worked_s += ROW_S[self._process.node_id % len(ROW_S)]
        return self._process.clock() + self._worked_s

    def create_task(self, step: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._process.loop.create_task(step)
        task.add_done_callback(self._raise_failure)
        return task

    @staticmethod
    def _raise_failure(task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            task.result()

    def in_thread[T](self, call: Callable[[], T]) -> asyncio.Future[T]:
        loop = self._process.loop
        result: asyncio.Future[T] = loop.create_future()
        loop.call_later(THREAD_S, lambda: result.set_result(call()))
        return result

    def read_state(self) -> bytes:
        if (data := self._process.disk.scan_file) is None:
            raise FileNotFoundError(SCAN)
        return data

    def write_state(self, data: bytes, *, sync: bool) -> None:
        disk = self._process.disk
        if disk.log.files.full:
            raise OSError(errno.ENOSPC, "the disk was told to be full")
        disk.scan_file, disk.is_scan_file_synced = data, sync


class _Volume:
    """Implements `scan_node.Volume`. There are no files to check or fetch, so only the rows show damage."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def store_name(self) -> str:
        return self._process.staging.engine.folder.name

    def has_ample_space(self) -> bool:
        return self._process.site.next_store_may_take_bytes() > 0

    def view(self) -> OwnedView:
        return self._process.staging.engine.snapshot()

    def empty_cache(self) -> Generator[None]:
        yield from ()

    def check(self) -> Generator[int]:
        yield 1

    def tables(self) -> list[TableSpan]:
        return []

    def table_bytes(self) -> int:
        """Each flush ends a piece."""
        return self._process.staging.engine.flushed_batches

    def fetch(self, table: TableSpan, *, anew: bool) -> Generator[int]:
        del anew
        yield table.size
