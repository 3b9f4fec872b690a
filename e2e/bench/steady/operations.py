"""What an operator waits for on a loaded cluster: restarts, the rebuild of a follower, and a backup."""

import json
import shutil
import signal
import time
from contextlib import closing, suppress
from http.client import HTTPException
from typing import Final

from bench.clusters import BenchError, Kvorum
from bench.recovery.restart import CASES, restart
from bench.runner import Harness
from bench.sampling import MB, command_cost, take_peak_mib

WRITES_PER_S: Final = 500
REBUILD_S_MAX: Final = 1200.0
LOOK_EVERY_S: Final = 0.5


def votes(cluster: Kvorum, number: int) -> bool:
    """Whether the node is ready and a voter with its present data directory; the lost one votes on for a while."""
    node = cluster.nodes[number]
    with suppress(OSError, HTTPException):
        own = {"node_id": number, "voter": True, "incarnation": node.status()["incarnation"]}
        members = json.loads(node.http("/admin/members")[1]).get("members", ())
        return any(own.items() <= member.items() for member in members) and node.ready()
    return False


def rebuild(harness: Harness, cluster: Kvorum) -> dict[str, float]:
    """Start a follower with an empty directory under writes; the time until it votes again, and the slowest write."""
    leader, number = cluster.leader, cluster.endpoints.index(cluster.followers[0])
    writes = harness.generator.windows(
        cluster, [leader], "--work", "put", "--connections", "64", "--space", "10000", "--value-bytes", "256",
        "--random-values", "--warmup", "0", "--rate", str(WRITES_PER_S), seconds=REBUILD_S_MAX, window=LOOK_EVERY_S,
    )  # fmt: skip
    cluster.end(number, signal.SIGKILL)
    shutil.rmtree(cluster.data_directory(number))
    began, slowest_ms = time.monotonic(), 0.0
    cluster.nodes[number].start()
    with closing(writes):
        for window in writes:
            cluster.check()
            slowest_ms = max(slowest_ms, window["max_ms"])
            if votes(cluster, number):
                return {"voter_s": time.monotonic() - began, "slowest_write_ms": slowest_ms}
    raise BenchError(f"node {number} is no voter after {REBUILD_S_MAX:.0f} s:\n{cluster.nodes[number].tail()}")


def backup(harness: Harness, cluster: Kvorum) -> dict[str, float]:
    """Save a snapshot to a file."""
    file = harness.folder / "backup.snapshot"
    cost = command_cost(["snapshot", "save", file, "--endpoints", ",".join(cluster.endpoints)])
    size = file.stat().st_size
    file.unlink()
    return {"saved_s": cost.seconds, "file_mb": size / MB, "command_peak_mib": cost.peak_mib}


def measure(harness: Harness, cluster: Kvorum) -> None:
    """Print and keep the figures of each, with the most memory that a node had meanwhile."""

    def note(title: str, figures: dict[str, float]) -> None:
        figures["node_peak_mib"] = take_peak_mib(cluster)
        harness.figures.setdefault("operations", {})[title] = figures
        print(f"{title}: {', '.join(f'{name} {value:,.2f}' for name, value in figures.items())}", flush=True)

    for how, role in CASES:
        note(f"{how.name} of a {role}", restart(cluster, how, role)._asdict())
    note(f"rebuild of a follower under {WRITES_PER_S} writes/s", rebuild(harness, cluster))
    note("snapshot save", backup(harness, cluster))
