"""
The last backup that was reported to the cluster, and the one that it was restored from, for status and metrics.

The former is kept among the records of accounts, which the log replicates without reading them, under a name that no
account can have. So it needs no cluster version of its own, and every node knows it after a restart.
"""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from kvorum.backup.lineage import Restored
from kvorum.observe.metrics import gauge
from kvorum.security.accounts import LAST_BACKUP
from kvorum.statemachine.layout import RESTORED_KEY

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.core.ports import StorageEngine
    from kvorum.observe.metrics import Metric
    from kvorum.statemachine.executor import KvStoreExecutor

NAME_CHARACTERS_MAX: Final = 2048
AGE_MS_MAX: Final = 30 * 86_400_000
_NUMBERS: Final = {"bytes": 1 << 53, "index": 1 << 53, "age_ms": AGE_MS_MAX}


def record_of(report: Mapping[str, Any], cluster_id: bytes | None) -> bytes:
    """
    What is kept of a report. It gives the backup's age and not its time, because the clock of a job may be wrong.

    Raises:
        ValueError: It is not valid, or about another cluster.
    """
    name = report.get("name")
    if not isinstance(name, str) or not name.isprintable() or not 0 < len(name) <= NAME_CHARACTERS_MAX:
        msg = f"name must be 1 to {NAME_CHARACTERS_MAX} printable characters"
        raise ValueError(msg)
    for key, limit in _NUMBERS.items():
        if type(report.get(key)) is not int or not 0 <= report[key] <= limit:
            msg = f"{key} must be a whole number from 0 to {limit}"
            raise ValueError(msg)
    if report.get("cluster_id") != (cluster_id or b"").hex():
        msg = "cluster_id is not that of this cluster"
        raise ValueError(msg)
    time_ms = time.time_ns() // 1_000_000 - report["age_ms"]
    when = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")
    kept = {key: report[key] for key in ("name", "bytes", "index", "cluster_id")}
    kept |= {"doubtful": True} if report.get("doubtful") is True else {}
    return json.dumps({"time": when, "time_ms": time_ms, **kept}).encode()


def last_backup(executor: KvStoreExecutor, cluster_id: bytes | None) -> dict[str, Any] | None:
    """None if there was none. A restored cluster has the record of its ancestor, which does not count."""
    found: dict[str, Any] = json.loads(executor.access.records.get(LAST_BACKUP, b"{}"))
    return found if found.pop("cluster_id", None) == (cluster_id or b"").hex() else None


def restored_from(engine: StorageEngine, cluster_id: bytes | None) -> dict[str, object]:
    """For the status page; empty unless the cluster was restored."""
    if (found := Restored.decode(engine.get(RESTORED_KEY), cluster_id)) is None:
        return {}
    shown = {"name": found.backup, "cluster_id": found.from_cluster_id, "index": found.from_index}
    return {"restored_from": shown | ({"replayed_to": found.replayed_to} if found.replayed_to else {})}


def backup_metrics(executor: KvStoreExecutor, cluster_id: bytes | None) -> Iterable[Metric]:
    """Those of `last_backup`."""
    found = last_backup(executor, cluster_id)
    text = "When the last good backup of this cluster began; 0 if there was none."
    yield gauge("kvorum_last_backup_timestamp_seconds", text, found["time_ms"] / 1000 if found else 0)
    text = "1 if the last save found that a restore from its prefix could not choose a backup."
    yield gauge("kvorum_backup_prefix_doubtful", text, int(bool(found and found.get("doubtful"))))
