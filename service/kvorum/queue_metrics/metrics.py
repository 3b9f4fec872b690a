"""
The metrics of queues and schedules on a node (docs/operations/metrics.md): when they are read, and how they are named.

Nothing runs before the first scrape, and the client's package is loaded only once a queue has been found.
"""

from __future__ import annotations

import asyncio
import hashlib
import math
import time
from importlib import import_module
from typing import TYPE_CHECKING, Final, Literal

import structlog

from kvorum.core.limits import LAG_MAX
from kvorum.observe.metrics import Metric, gauge, render_only
from kvorum.queue_metrics.search import QueueSearch

if TYPE_CHECKING:
    from kvorum.app.node import Node
    from kvorum.queue_metrics.figures import Figures

PATIENCE_S: Final = 2.0
"""A scrape waits so long for new figures; then it gets the previous ones."""
REST: Final = 20
"""Figures are kept so many times as long as they took to read, so that no caller can keep a node busy with them."""
STALE_S: Final = 30.0
"""A node that has heard no leader for this long says nothing, so that its old figures do not win a ``max``."""
LABEL_CHARACTERS: Final = 100

_OF_QUEUE: Final = ("kind", "queue", "subspace")
_OF_SCHEDULE: Final = ("kind", "queue", "schedule", "subspace")
DECLARED: Final[dict[str, tuple[Literal["gauge", "counter"], tuple[str, ...], str]]] = {
    "kvorum_queue_jobs": (
        "gauge",
        ("kind", "queue", "state", "subspace"),
        "Jobs that are `waiting`, `delayed`, `running` or `dead`.",
    ),
    "kvorum_queue_finished_total": ("counter", _OF_QUEUE, "Jobs that have succeeded since the queue was created."),
    "kvorum_queue_cancelled_total": (
        "counter",
        _OF_QUEUE,
        "Jobs of tasks that were cancelled: by a call, by their expiry, or with a predecessor.",
    ),
    "kvorum_queue_expired_total": ("counter", _OF_QUEUE, "Jobs of tasks that have expired before they began."),
    "kvorum_queue_oldest_job_age_seconds": (
        "gauge",
        _OF_QUEUE,
        "How long the oldest due job has waited, even if the job still counts as delayed. 0 if no job is due.",
    ),
    "kvorum_queue_workers": ("gauge", _OF_QUEUE, "Workers that are alive."),
    "kvorum_queue_paused": ("gauge", _OF_QUEUE, "1 while the queue is paused."),
    "kvorum_schedule_last_run_timestamp_seconds": ("gauge", _OF_SCHEDULE, "When the schedule last enqueued a job."),
    "kvorum_schedule_next_run_timestamp_seconds": (
        "gauge",
        _OF_SCHEDULE,
        "The first due time that has no job yet. Only the schedules of tasks have this metric.",
    ),
}
"""Type, labels and help of the metrics that `figures` reads."""


class QueueMetrics:
    """The metrics of queues and schedules on a node, which are not read before the first scrape."""

    def __init__(self, node: Node) -> None:
        self._node, self._settings = node, node.settings.http
        self._search = QueueSearch(node.executor, node.scheduler)
        self._reading: asyncio.Task[None] | None = None
        self._texts: dict[bool, bytes] = {}
        """The latest one, by whether it has names."""
        self._read_at = self._rests_until = -math.inf
        self._has_caught_up = False

    async def text(self) -> bytes:
        """For one scrape."""
        text = await self._latest() if self._is_current() and not self._node.damage.is_outvoted else None
        return text or render_only(_metrics(None, named=False, is_complete=self._search.is_complete))

    async def _latest(self) -> bytes | None:
        if (self._reading is None or self._reading.done()) and time.monotonic() >= self._rests_until:
            self._reading = asyncio.create_task(self._try_reading())
        assert self._reading is not None
        await asyncio.wait([self._reading], timeout=PATIENCE_S)
        is_fresh = time.monotonic() - self._read_at < 4 * STALE_S
        return self._texts.get(self._shows_names()) if is_fresh else None

    async def stop(self, _application: object) -> None:
        """Before the store is closed."""
        if self._reading is not None:
            self._reading.cancel()
        self._search.stop()

    def _is_current(self) -> bool:
        """An election makes no gap: a node that has caught up once goes on without a leader for a while."""
        status = self._node.consensus.status
        self._has_caught_up |= dict(status.readiness())["caught_up"]
        return self._has_caught_up and status.contact_age_s() < STALE_S and status.apply_lag() <= LAG_MAX

    def _shows_names(self) -> bool:
        names = self._settings.queue_names
        return names == "always" or (names == "open" and not self._node.server.edge.access.closed)

    async def _try_reading(self) -> None:
        try:
            await self._read()
        except Exception as error:  # noqa: BLE001 - the node, and its other metrics, must go on
            self._rests_until = time.monotonic() + STALE_S
            if not self._node.damage.report_if_damage(error):
                structlog.get_logger("kvorum.app").exception("the metrics of queues could not be read")

    async def _read(self) -> None:
        await self._search.update()
        figures, is_complete = None, self._search.is_complete
        if self._search.homes:
            module = await asyncio.to_thread(import_module, "kvorum.queue_metrics.figures")
            began = time.monotonic()
            figures = await module.read(self._search, self._settings.queue_metrics_max)
            self._rests_until = time.monotonic() + min(REST * (time.monotonic() - began), STALE_S / 3)
        named = self._shows_names()
        text = await asyncio.to_thread(lambda: render_only(_metrics(figures, named=named, is_complete=is_complete)))
        self._texts, self._read_at = {named: text}, time.monotonic()


def _label(name: str, *, named: bool) -> str:
    if not name or (named and len(name) <= LABEL_CHARACTERS):
        return name
    return (name[: LABEL_CHARACTERS - 13] if named else "") + "#" + hashlib.sha256(name.encode()).hexdigest()[:12]


def _metrics(figures: Figures | None, *, named: bool, is_complete: bool) -> list[Metric]:
    found = {name: Metric(name, kind, text, []) for name, (kind, _, text) in DECLARED.items()}
    for name, labels, value in figures.samples if figures else ():
        shown = {key: text if key in {"kind", "state"} else _label(text, named=named) for key, text in labels.items()}
        found[name].samples.append((shown, value))
    omitted = figures.omitted if figures else {}
    return [
        *(metric for metric in found.values() if metric.samples),
        Metric(
            "kvorum_queue_metrics_omitted",
            "gauge",
            "Queues and schedules that are left out. `reason` is `limit` or `unreadable`.",
            [({"reason": reason}, omitted.get(reason, 0)) for reason in ("limit", "unreadable")],
        ),
        gauge("kvorum_queue_search_complete", "1 once this node has searched all its keys for queues.", is_complete),
    ]
