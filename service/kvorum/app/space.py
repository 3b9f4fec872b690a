"""
Waits for disk space when a node cannot start on a full disk.

A running node handles a full disk itself: see `Node`, `storage.wal.segmented_log` and `consensus.base.applier`.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import structlog

import kvorum
from kvorum.app.node import Node
from kvorum.core.errors import ErrorCode, OutOfSpaceError, Refusal
from kvorum.observe.metrics import Metric, gauge, render
from kvorum.space.plan import lacks_space
from kvorum.space.usage import Limits
from kvorum.storage.data_directory import store_name
from kvorum.storage.disk_gauge import DiskGauge

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from kvorum.config.settings import Settings
    from kvorum.observe.http import ObserveServer

WAIT_S: Final = 1.0
"""Pause between two attempts to start on a full disk."""

log = structlog.get_logger("kvorum.app")


async def open_node(settings: Settings, fail: Callable[[BaseException], None], stop: asyncio.Event) -> Node | None:
    """
    Open a node; while its disk is full, wait, and report over HTTP that the process is alive but not ready.

    Returns:
        The node, not started; None if it was told to stop before there was space.

    Raises:
        StartupError: As `Node`; or the HTTP port is taken.
        StorageFailedError: As `Node`, a full disk excepted.
    """
    loop = asyncio.get_running_loop()
    try:
        return Node(settings, loop, fail, needs_ports=True)
    except OutOfSpaceError as error:
        waiting = _Waiting(settings, error)
    await waiting.start()
    try:
        while not stop.is_set():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), WAIT_S)
                break
            if waiting.look():
                try:
                    node = Node(settings, loop, fail)
                except OutOfSpaceError as error:
                    waiting.reason = str(error)
                else:
                    log.info("disk has space again: starting", node_id=settings.node_id)
                    return node
        return None
    finally:
        await waiting.stop()


class _Waiting:
    """A node that waits for disk space: it answers over HTTP and does nothing else."""

    def __init__(self, settings: Settings, error: OutOfSpaceError) -> None:
        self.reason = str(error)
        self._gauge = DiskGauge(settings.data_directory, partial(store_name, settings.data_directory))
        self._free_bytes = 0
        self._lacks_bytes = False
        self._settings = settings
        self._http: ObserveServer | None = None

    def look(self) -> bool:
        """Measure the free space; returns whether it is worth another attempt."""
        disks, limits = self._gauge.disks(), Limits.of(self._settings)
        self._free_bytes = min(disk.free_bytes for disk in disks)
        self._lacks_bytes = any(lacks_space(limits, disk, has_lacked=self._lacks_bytes) for disk in disks.vital)
        return not self._lacks_bytes

    def _lacks_inodes(self) -> bool:
        return not self._lacks_bytes and self._gauge.lacks_inodes()

    async def start(self) -> None:
        """Log the reason and open the HTTP port."""
        self.look()
        cause = "no inodes left" if self._lacks_inodes() else "disk full"
        text = f"{cause}: this node starts by itself once there is space"
        log.error(text, node_id=self._settings.node_id, free_bytes=self._free_bytes, reason=self.reason)
        if self._settings.http_port is None:
            return
        from kvorum.observe.http import ObserveServer  # noqa: PLC0415  # a node without HTTP must not pay for it

        self._http = ObserveServer(
            self._settings.deployment.listen,
            self._settings.http_port,
            metrics=lambda: render([self._metrics]),
            live=lambda: True,
            ready=lambda: [("disk_space", False)],
            status=self._status,
            admin=self,
        )
        await self._http.start()

    async def stop(self) -> None:
        """Close the HTTP port."""
        if self._http is not None:
            await self._http.stop()

    def _status(self) -> dict[str, object]:
        return {
            "node_id": self._settings.node_id,
            "version": kvorum.__version__,
            "state": "waiting for disk space",
            "reason": self.reason,
            "free_bytes": self._free_bytes,
            **({"lacks_inodes": True} if self._lacks_inodes() else {}),
            "checks": {"disk_space": False},
        }

    def _metrics(self) -> Iterable[Metric]:
        yield Metric(
            "kvorum_alarm_active",
            "gauge",
            (
                "1 while this node takes no writes. `type` is `nospace` (the disk is full) or `log_hangs` (a sync"
                " of the log does not end)."
            ),
            [({"type": "nospace"}, 1.0)],
        )
        yield gauge(
            "kvorum_volume_free_bytes",
            "Bytes that the node may still use. Space that is reserved for the superuser does not count.",
            self._gauge.disks().directory.free_bytes,
        )

    # --- observe.admin.AdminOperations ---

    def members(self) -> Refusal:
        """Refuse: the data is not open."""
        return self._refusal()

    def accounts(self) -> Refusal:
        """Refuse: the data is not open."""
        return self._refusal()

    async def perform(self, action: str, arguments: Mapping[str, Any]) -> Refusal:  # noqa: ARG002 - the port's shape
        """Refuse: the data is not open."""
        return self._refusal()

    def reclaim_progress(self) -> dict[str, object]:
        """Nothing: every reclaim is refused."""
        return {}

    async def snapshot(self, *, stale: bool, prefer_sound: bool = False) -> Refusal:  # noqa: ARG002 - the port's shape
        """Refuse: the data is not open."""
        return self._refusal()

    async def entries(self, after: int | None) -> Refusal:  # noqa: ARG002 - as in the protocol
        return self._refusal()

    def _refusal(self) -> Refusal:
        return Refusal(ErrorCode.UNAVAILABLE, f"this node waits for disk space: {self.reason}; ask another node")
