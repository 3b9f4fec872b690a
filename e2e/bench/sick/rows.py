"""The faults of `make sick`, the limits of each row, and what makes a row bad."""

import errno
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from bench import guards
from bench.network import CLIENTS, CUT
from bench.sick.clusters import SickCluster
from bench.sick.programs import Record, Span
from bench.verdicts import Verdict

HOUR_S: Final = 3600
HANG_MS: Final = 1000 * HOUR_S
PAUSE_S: Final = 1.0
CUT_PAUSE_S: Final = 2.0
FOLLOWER_LIMITS_S: Final = {"event": 1.0, "hand-over": 0.3}
USUAL_S: Final = 0.03
"""The limit for the median write, read and event in the second half of a sickness."""


class Fault(NamedTuple):
    """One way to be sick."""

    begin: Callable[[SickCluster, int, Sequence[int]], None]
    """Takes the cluster, the sick node and its peers. A follower's first peer is the leader."""
    pause_s: float = PAUSE_S
    fits_etcd: bool = True


def _disk(**switches: int) -> Fault:
    only_syncs = all(name.startswith("sync") for name in switches)
    return Fault(lambda cluster, node, _: cluster.disk(node, **switches), fits_etcd=only_syncs)


def _cut(others: Callable[[Sequence[int]], Sequence[int]] = list, **ways: bool) -> Fault:
    return Fault(lambda cluster, node, peers: cluster.links(node, others(peers), CUT, **ways), CUT_PAUSE_S)


def _flap(cluster: SickCluster, node: int, peers: Sequence[int]) -> None:
    cluster.in_turns(lambda: cluster.links(node, peers, CUT), 1.5, lambda: cluster.links(node, peers, 0), 1.5)


FAULTS: Final = {
    "healthy": Fault(lambda *_: None),
    "frozen": Fault(lambda cluster, node, _: cluster.starve(node, HOUR_S, 0)),
    "cpu-10%": Fault(lambda cluster, node, _: cluster.starve(node, 0.09, 0.01)),
    "sync-200ms": _disk(sync_ms=200),
    "sync-1500ms": _disk(sync_ms=1500),
    "sync-hangs": _disk(sync_ms=HANG_MS),
    "sync-eio": _disk(sync_error=errno.EIO),
    "disk-full": _disk(write_error=errno.ENOSPC),
    "store-reads-200ms": _disk(store_read_ms=200),
    "store-reads-hang": _disk(store_read_ms=HANG_MS),
    "store-reads-eio": _disk(store_read_error=errno.EIO),
    "store-writes-200ms": _disk(store_write_ms=200),
    "store-writes-hang": _disk(store_write_ms=HANG_MS),
    "links-100ms": Fault(lambda cluster, node, peers: cluster.links(node, [*peers, CLIENTS], 0.05)),
    "cut-from-peers": _cut(),
    "cut-from-clients": _cut(lambda _: [CLIENTS]),
    "deaf": _cut(fro=False),
    "mute": _cut(to=False),
    "one-link-cut": _cut(lambda peers: peers[:1]),
    "flapping": Fault(_flap, CUT_PAUSE_S),
}
ROLES: Final = ("leader", "follower")


class Row(NamedTuple):
    """One sickness of one node, on a new cluster."""

    role: str
    fault: str
    side: str
    """`all` or `one` for the addresses that kvorum's programs have, or `etcd`."""

    def __str__(self) -> str:
        return ":".join(self)

    def limit_s(self, kind: str) -> float:
        """The longest wait of this kind that is not bad."""
        if kind == "new" and self.side == "one":
            return guards.NEW_CLIENT_S.limit
        pause_s = FAULTS[self.fault].pause_s
        return FOLLOWER_LIMITS_S.get(kind, pause_s) if self.role == "follower" else pause_s


class Waits(NamedTuple):
    """The waits of one kind during a sickness, in seconds."""

    late_median: float
    """Of the second half."""
    longest: float


def _lengths(spans: Iterable[Span], begin: float, end: float) -> list[float]:
    return [min(last, end) - first for first, last in spans if first < end and last >= begin]


def waits_of(record: Record, begin: float, end: float) -> dict[str, Waits]:
    """Of all that was under way between two moments. A wait that outlasts the end counts up to the end."""
    found = {}
    for kind, spans in record.spans.items():
        if lengths := _lengths(spans, begin, end):
            found[kind] = Waits(statistics.median(_lengths(spans, (begin + end) / 2, end) or [0]), max(lengths))
    return found


def complaints(row: Row, waits: dict[str, Waits], problems: Sequence[str]) -> list[str]:
    """Why a row is bad; nothing for a good row."""
    found = []
    for kind, (late_median, longest) in waits.items():
        if longest > row.limit_s(kind):
            found.append(f"{kind} above {row.limit_s(kind):g} s")
        if kind in {"write", "read", "event"} and late_median > USUAL_S:
            found.append(f"{kind} stays slow")
    return found + [f"{problem[:200]} (1 of {len(problems)})" for problem in problems[:1]]


def verdicts_of(results: Mapping[Row, Mapping[str, Any]]) -> list[Verdict]:
    """One for each of kvorum's rows that is not ok. It is on the clock unless the row has a fault."""
    return [
        Verdict(str(row), ok=False, reason="; ".join(result["notes"]), on_the_clock=not result["faults"])
        for row, result in results.items()
        if row.side != "etcd" and result["verdict"] != "ok"
    ]
