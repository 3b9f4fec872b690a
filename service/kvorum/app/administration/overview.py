"""
What a node tells a console about itself: checks, sizes, and its traffic of the last five minutes.

Anybody who reaches the client port may ask, also without a quorum. So it names no key, user or file, and on a closed
cluster only those who have logged in get sizes, traffic, the names of machines and zones, and ``page``, which is the
rest of what the diagnosis reads. The name of a cache counts as a key, and needs the right to read it.
"""

from __future__ import annotations

import json
import math
from bisect import bisect_left
from collections import deque
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final

from kvorum.cache.metrics import cache_overview
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import DEFAULT_FAMILY
from kvorum.security.accounts import ANONYMOUS, Right
from kvorum.status.page import figures_of, state_of
from kvorum_idl.methods import METHODS, CallKind

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kvorum.cache.caches import Caches
    from kvorum.consensus.consensus import Consensus
    from kvorum.security.rights import Rights
    from kvorum.status.page import Page
    from kvorum.thrift.adapter.edge import Edge

STEP_S: Final = 2.0
SAMPLES: Final = 150
KEPT_S: Final = 0.25
"""How long the same answer is given, so that asking often costs little."""

_FAILURES: Final = (ErrorCode.UNAVAILABLE, ErrorCode.OVERLOADED, ErrorCode.TIMEOUT, ErrorCode.INTERNAL)
"""The cluster's own; a conflict or a bad argument is none."""
_FROM_STATUS: Final = ("checks", "advice", "waits_for", "algorithm", "engine")


class Overview:
    """A node's report on itself for the console: samples its traffic, and shows each caller what it may see."""

    def __init__(
        self,
        consensus: Consensus,
        edge: Edge,
        status: Callable[[], Page],
        sizes: Callable[[], Mapping[str, int]],
        caches: Caches,
        http: Mapping[str, object],
    ) -> None:
        self._consensus, self._edge, self._status, self._sizes = consensus, edge, status, sizes
        self._caches = caches
        self._http = http
        """Where this node serves its console: the ``port``, if there is one, and whether it has ``tls``."""
        # A watch mostly waits, and status calls are no traffic.
        kinds = {name: kind for name, kind in METHODS.items() if kind is not CallKind.LOCAL and name != "watch"}
        self._counted = [edge.methods[name] for name in kinds]
        self._writes = [edge.methods[name] for name, kind in kinds.items() if kind is CallKind.WRITE]
        self._samples: deque[tuple[float | None, ...]] = deque(maxlen=SAMPLES)
        """Commits, requests and failures a second; median and 99th percentile in milliseconds. The newest last."""
        self._versions: deque[tuple[float, int]] = deque(maxlen=SAMPLES)
        """A leader's times, each with its latest version. A follower may apply a version long after its commit."""
        self._leads: tuple[int, float] | None = None
        """In which term, and since when."""
        self._totals, self._sampled_at = self._count(), consensus.clock()
        self._texts: dict[Rights | None, str] = {}
        """The answers since `_written_at`. All connections of a user share their rights."""
        self._common: dict[bool, dict[str, Any]] = {}
        """What these answers share, with and without figures."""
        self._written_at = -math.inf

    def _count(self) -> list[int]:
        """Commits, requests, failures, and then the buckets of latency."""
        return [
            sum(method.ok for method in self._writes),
            sum(method.ok + method.failures for method in self._counted),
            sum(method.failed.get(code, 0) for method in self._counted if method.failed for code in _FAILURES),
            *map(sum, zip(*(method.latency.counts for method in self._counted), strict=True)),
        ]

    def look(self) -> None:
        """Take a sample if one is due; after a pause of the process, the same for each step that it missed."""
        now, standing = self._consensus.clock(), self._consensus.standing
        if not (standing.is_leader and self._leads and self._leads[0] == standing.term):
            self._leads = (standing.term, now) if standing.is_leader else None
        steps = int((now - self._sampled_at) / STEP_S)
        if not steps:
            return
        if self._leads and standing.machine:
            self._versions.append((now, standing.machine.last_index))
        before, self._totals = self._totals, self._count()
        self._sampled_at += steps * STEP_S
        new = [total - earlier for total, earlier in zip(self._totals, before, strict=True)]
        rates = (round(count / steps / STEP_S, 1) for count in new[:3])
        bounds = self._counted[0].latency.bounds
        sample = (*rates, _percentile_ms(bounds, new[3:], 0.5), _percentile_ms(bounds, new[3:], 0.99))
        self._samples.extend([sample] * min(steps, SAMPLES))

    def text(self, rights: Rights | None) -> str:
        """All of it as JSON, for a caller with these rights. Without a login, it has no sizes, traffic or placement."""
        now = self._consensus.clock()
        if now - self._written_at >= KEPT_S:
            self._texts, self._common, self._written_at = {}, {}, now
        if rights not in self._texts:
            with_figures = rights is None or rights.user != ANONYMOUS
            if with_figures not in self._common:
                self._common[with_figures] = self._fields(with_figures=with_figures)
            own = {"caches": self._readable_caches(rights)} if with_figures else {}
            self._texts[rights] = json.dumps(self._common[with_figures] | own, separators=(",", ":"))
        return self._texts[rights]

    def _readable_caches(self, rights: Rights | None) -> dict[str, Any]:
        def may_read(name: bytes) -> bool:
            return rights is None or rights.key(Right.READ, DEFAULT_FAMILY, name) is None

        return cache_overview(self._caches, may_read)

    def _fields(self, *, with_figures: bool) -> dict[str, Any]:
        page = self._status()
        status: dict[str, Any] = dict(page)
        access, backup = status.get("access", {}), status["last_backup"]
        if "restore" in status and "waits_for" in status:  # the rest names a file or a bucket
            status["waits_for"] = status["waits_for"].partition(": ")[0]
        of_backup = ("time_ms", "bytes", "duration_ms", "doubtful") if with_figures else ("time_ms",)
        return {
            **{name: status[name] for name in _FROM_STATUS if name in status},
            **(self._figures(page) | {"http": self._http} if with_figures else {}),
            "closed": access.get("closed", self._edge.state.access.closed),
            "closed_wanted": access.get("closed_wanted", False),
            "access_problems": len(access.get("problems", ())),
            "last_backup": backup and {name: backup.get(name) for name in of_backup},
            # The texts of failures name the bucket.
            "backup_failed": "backup_failure" in status,
            "archive": _without_texts(status.get("archive")),
            "applied": {node: report.applied_index for node, report in self._consensus.contacts.reports.items()},
            "step_s": STEP_S,
            **self._ages(self._consensus.clock(), with_figures=with_figures),
        }

    def _figures(self, page: Page) -> dict[str, Any]:
        placement, rest = page.get("kubernetes", {}).get("placement", {}), state_of(page) | figures_of(page)
        return {**self._sizes(), "traffic": list(self._samples), "placement": placement, "page": rest}

    def _ages(self, now: float, *, with_figures: bool) -> dict[str, Any]:
        versions = [(round(now - at, 1), version) for at, version in self._versions if with_figures]
        retention_s = self._consensus.settings.retention.retention_s
        return {"versions": versions, "led_s": self._leads and now - self._leads[1], "retention_s": retention_s}


def _without_texts(archive: dict[str, Any] | None) -> dict[str, Any] | None:
    return archive and archive | {key: bool(archive.get(key)) for key in ("failure", "doubtful")}


def _percentile_ms(bounds: Sequence[float], counts: Sequence[int], share: float) -> float | None:
    """Interpolated within its bucket, as Prometheus does; None without any call."""
    running = list(accumulate(counts))
    if not running[-1]:
        return None
    rank = share * running[-1]
    place = bisect_left(running, rank)
    low, high = bounds[place - 1] if place else 0.0, bounds[min(place, len(bounds) - 1)]
    return round(1000 * (high - (high - low) * (running[place] - rank) / counts[place]), 3)
