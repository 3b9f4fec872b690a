"""
What saves and archivers have reported to the cluster, and the backup that it was restored from.

The former is kept among the records of accounts, which the log replicates without reading them, under a name that no
account can have. So it needs no cluster version of its own, and every node knows it after a restart.
"""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from kvorum.backup.lineage import Restored
from kvorum.core.codec import OPCODE_ACCESS, TAG_BYTES
from kvorum.core.entries import HEADER_BYTES, EntryKind
from kvorum.core.errors import StorageFailedError
from kvorum.observe.metrics import gauge
from kvorum.security.accounts import LAST_BACKUP
from kvorum.statemachine.rows.layout import RESTORED_KEY
from kvorum_idl.clock import machine_ns

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.consensus.base.standing import Standing
    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index
    from kvorum.core.ports import StorageEngine
    from kvorum.observe.metrics import Metric
    from kvorum.statemachine.executor import KvStoreExecutor
    from kvorum.storage.wal.segmented_log import SegmentedLog

NAME_CHARACTERS_MAX: Final = 2048
AGE_MS_MAX: Final = 30 * 86_400_000
HOLD_S: Final = 3600.0
"""For so long after an archiver's last report, nodes keep the entries that it has not stored."""

LOOK_BYTES: Final = 256 << 10
"""Searched for a write that the archive lacks. An archiver lets only half as much of other entries wait."""

_INDEX_MAX: Final = 1 << 53
_TIME_MS_MAX: Final = 1 << 47
_NUMBERS: Final = {"bytes": _INDEX_MAX, "index": _INDEX_MAX, "age_ms": AGE_MS_MAX}
_WINDOW: Final = {"first": _INDEX_MAX, "last": _INDEX_MAX, "since_ms": _TIME_MS_MAX, "until_ms": _TIME_MS_MAX}
_KEYS_MAX: Final = 1000
_FINGERPRINT: Final = re.compile(r"[0-9a-f]{16}")
_FOR_ARCHIVERS: Final = ("keys", "keys_after")
_PARTS: Final = ("archive", "failure")
"""What the record holds beside the last good backup; earlier releases pass over them."""


def is_write(entry: Entry) -> bool:
    """Whether a client has asked for it. The cluster's own entries and these reports can wait to be archived."""
    if entry.kind != EntryKind.COMMAND:
        return False
    return entry.record[HEADER_BYTES + TAG_BYTES] != OPCODE_ACCESS or LAST_BACKUP not in entry.record


def _now_ms() -> int:
    return machine_ns() // 1_000_000


def _numbers(report: object, limits: Mapping[str, int]) -> dict[str, int]:
    given = report if isinstance(report, dict) else {}
    for key, limit in limits.items():
        if type(given.get(key)) is not int or not 0 <= given[key] <= limit:
            msg = f"{key} must be a whole number from 0 to {limit}"
            raise ValueError(msg)
    return {key: given[key] for key in limits}


def _text(report: Mapping[str, Any], key: str) -> str:
    text = report.get(key)
    if not isinstance(text, str) or not text.isprintable() or not 0 < len(text) <= NAME_CHARACTERS_MAX:
        msg = f"{key} must be 1 to {NAME_CHARACTERS_MAX} printable characters"
        raise ValueError(msg)
    return text


def _keys(report: Mapping[str, Any]) -> dict[str, list[str]]:
    """The fingerprints of a writer's recipients; nothing from a release that reports none."""
    if (keys := report.get("keys")) is None:
        return {}
    if not isinstance(keys, list) or len(keys) > _KEYS_MAX or not all(_FINGERPRINT.fullmatch(str(key)) for key in keys):
        msg = f"keys must be a list of at most {_KEYS_MAX} fingerprints"
        raise ValueError(msg)
    return {"keys": [*map(str, keys)]}


def _stamped(report: Mapping[str, Any], cluster_id: bytes | None, age_ms: int = 0) -> dict[str, Any]:
    """A report gives an age and no time, because the clock of a job may be wrong."""
    if report.get("cluster_id") != (cluster_id or b"").hex():
        msg = "cluster_id is not that of this cluster"
        raise ValueError(msg)
    time_ms = _now_ms() - age_ms
    when = datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")
    return {"time": when, "time_ms": time_ms, "cluster_id": report["cluster_id"]}


def record_of(report: Mapping[str, Any], cluster_id: bytes | None, before: bytes = b"") -> bytes:
    """
    The record after the report of a save, good or failed, or of what its retention has kept.

    Raises:
        ValueError: It is not valid, or about another cluster.
    """
    record = json.loads(before or b"{}")
    if "failure" in report:
        stamp = _stamped({"cluster_id": (cluster_id or b"").hex(), **report}, cluster_id)
        return json.dumps(record | {"failure": stamp | {"text": _text(report, "failure")}}).encode()
    if "oldest" in report:
        return json.dumps(_after_retention(record, report, _stamped(report, cluster_id)["cluster_id"])).encode()
    name, numbers = _text(report, "name"), _numbers(report, _NUMBERS)
    age_ms = numbers.pop("age_ms")
    kept = _stamped(report, cluster_id, age_ms) | {"name": name, **numbers, "duration_ms": age_ms} | _keys(report)
    kept |= {"doubtful": True} if report.get("doubtful") is True else {}
    return json.dumps(kept | ({"archive": record["archive"]} if "archive" in record else {})).encode()


def _after_retention(record: dict[str, Any], report: Mapping[str, Any], cluster_id: str) -> dict[str, Any]:
    """The archiver's window begins no earlier than the oldest one that is left, unless that is of another archive."""
    oldest, end = _numbers(report["oldest"], _WINDOW), _numbers(report, {"archived": _INDEX_MAX})["archived"]
    archive = record.get("archive", {})
    window = archive.get("window") if archive.get("cluster_id") == cluster_id else None
    if not window or not window["first"] < oldest["first"] or end < window["first"]:
        return record
    if oldest["last"] <= window["last"]:
        oldest |= {"last": window["last"], "until_ms": max(window["until_ms"], oldest["until_ms"])}
    return record | {"archive": archive | {"window": oldest}}


def record_of_archive(report: Mapping[str, Any], cluster_id: bytes | None, before: bytes = b"") -> bytes:
    """The record after the report of an archiver; raises as `record_of`."""
    record = json.loads(before or b"{}")
    kept = _stamped(report, cluster_id) | _numbers(report, {"stored": _INDEX_MAX})
    earlier = record.get("archive", {})
    earlier = earlier if earlier.get("cluster_id") == kept["cluster_id"] else {}
    # An archiver that has just started, or has met a gap, knows no window; the last one can still be restored.
    kept["window"] = _numbers(report["window"], _WINDOW) if report.get("window") else earlier.get("window")
    kept["began_ms"] = earlier.get("began_ms", kept["time_ms"])
    kept["gap_ms"] = kept["time_ms"] if report.get("gap") is True else earlier.get("gap_ms")
    kept["failure"] = _text(report, "failure") if report.get("failure") else None
    kept |= {key: _text(report, key) for key in ("waits", "doubtful") if report.get(key)}
    kept |= {"waits_ms": earlier.get("waits_ms", kept["time_ms"])} if "waits" in kept else {}
    kept |= _keys(report) | _numbers(report, {"keys_after": _INDEX_MAX}) if "keys_after" in report else {}
    return json.dumps(record | {"archive": kept}).encode()


def restored_from(engine: StorageEngine, cluster_id: bytes | None) -> dict[str, object]:
    """For the status page; empty unless the cluster was restored."""
    if (found := Restored.decode(engine.get(RESTORED_KEY), cluster_id)) is None:
        return {}
    shown = {"name": found.backup, "cluster_id": found.from_cluster_id, "index": found.from_index}
    return {"restored_from": shown | ({"replayed_to": found.replayed_to} if found.replayed_to else {})}


class BackupRecord:
    """Reads the record. A restored cluster has that of its ancestor, which does not count."""

    def __init__(self, executor: KvStoreExecutor, standing: Standing, log: SegmentedLog) -> None:
        self._executor, self._standing, self._log = executor, standing, log

    def _own(self, part: str | None = None, hidden: Iterable[str] = _FOR_ARCHIVERS) -> dict[str, Any] | None:
        record = json.loads(self._executor.access.records.get(LAST_BACKUP, b"{}"))
        found: dict[str, Any] = record.get(part, {}) if part else {k: v for k, v in record.items() if k not in _PARTS}
        found = {key: value for key, value in found.items() if key not in hidden}
        return found if found.pop("cluster_id", None) == (self._standing.cluster_id or b"").hex() else None

    def _archive(self) -> dict[str, Any] | None:
        if (found := self._own("archive")) is None:
            return None
        window = found["window"]
        lacking_ms = self._first_write_ms(window["last"], window["until_ms"]) if window else found["began_ms"]
        lacking_ms = min(filter(None, (lacking_ms, found.pop("waits_ms", None))), default=None)
        return found | {"behind_ms": 0 if lacking_ms is None else max(1, _now_ms() - lacking_ms)}

    def _first_write_ms(self, after: Index, unknown_ms: int) -> int | None:
        """The time of the first write above this index; None if there is none."""
        applied = self._standing.applied_index
        if after >= applied:
            return None
        if after + 1 < self._log.first_index:
            return unknown_ms
        try:
            entries = self._log.read(after + 1, applied, LOOK_BYTES)
        except StorageFailedError:
            return unknown_ms
        times = (entry.time_ms for entry in entries if is_write(entry))
        return next(times, None if entries[-1].index == applied else unknown_ms)

    def archived_index(self) -> Index | None:
        """Up to where the log may be cut, as far as the archive is concerned; None if nobody archives."""
        found = self._own("archive")
        # The last archived entry stays too: by its CRC an archiver tells whether this is the log that it has copied.
        return max(0, found["stored"] - 1) if found and abs(_now_ms() - found["time_ms"]) < HOLD_S * 1000 else None

    def for_archiver(self) -> dict[str, object]:
        """What this log says of the last backup and archiver (docs/internals/formats/archive.md section 4)."""
        last, archive = self._own(hidden=()) or {}, self._own("archive", ()) or {}
        archiver = {key: archive[key] for key in ("stored", *_FOR_ARCHIVERS) if key in archive}
        backup = {"last_backup_keys": last.get("keys"), "last_backup_bytes": last.get("bytes", 0)}
        return {"last_backup": last.get("index", 0), **backup, "archiver": archiver}

    def status(self) -> dict[str, object]:
        """For the status page."""
        others = {"archive": self._archive(), "backup_failure": self._own("failure")}
        return {"last_backup": self._own(), **{name: part for name, part in others.items() if part}}

    def metrics(self) -> Iterable[Metric]:
        """The figures of `status`."""
        last, failure, archive = self._own() or {}, self._own("failure") or {}, self._archive() or {}
        window = archive.get("window") or {}

        def seconds(report: dict[str, Any], key: str) -> float:
            return float(report.get(key) or 0) / 1000

        text = "When the last good backup of this cluster began. 0 if there was none."
        yield gauge("kvorum_last_backup_timestamp_seconds", text, seconds(last, "time_ms"))
        text = "How long the last good backup took. 0 if there was none."
        yield gauge("kvorum_last_backup_duration_seconds", text, seconds(last, "duration_ms"))
        text = "When a save into a prefix failed. 0 if none has failed since the last good backup."
        yield gauge("kvorum_backup_failure_timestamp_seconds", text, seconds(failure, "time_ms"))
        text = "When an archiver last reported. 0 if no archiver has reported."
        yield gauge("kvorum_archive_report_timestamp_seconds", text, seconds(archive, "time_ms"))
        text = "When the archiver last found a gap. 0 if it never found one."
        yield gauge("kvorum_archive_gap_timestamp_seconds", text, seconds(archive, "gap_ms"))
        text = "Age of the oldest write that a restore would lose. 0 if there is none, or if no archiver ever ran."
        yield gauge("kvorum_archive_behind_seconds", text, seconds(archive, "behind_ms"))
        text = "Start of the archive's newest recovery window. 0 without a window."
        yield gauge("kvorum_restorable_since_timestamp_seconds", text, seconds(window, "since_ms"))
        text = (
            "End of the archive's newest recovery window. 0 without a window. While nobody writes, the end "
            "moves every ten minutes."
        )
        yield gauge("kvorum_restorable_until_timestamp_seconds", text, seconds(window, "until_ms"))
        yield gauge("kvorum_last_backup_bytes", "Size of the last good backup as stored.", last.get("bytes", 0))
        yield gauge(
            "kvorum_archive_failing", "1 if the archiver last reported a failure.", int(bool(archive.get("failure")))
        )
        text = "1 if the last save or the archiver found that a restore from the prefix could not choose a backup."
        yield gauge("kvorum_backup_prefix_doubtful", text, int(bool(last.get("doubtful") or archive.get("doubtful"))))
