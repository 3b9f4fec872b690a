"""Tells the cluster of a backup, and shows the last one in ``kvorum status``."""

from __future__ import annotations

from datetime import timedelta
from time import time
from typing import TYPE_CHECKING, Any

from kvorum.cli.admin_client import AdminError
from kvorum.cli.output import note

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.backup.destination import Saved
    from kvorum.cli.admin_client import AdminClient


def report_backup(client: AdminClient, saved: Saved, age_s: float, *, doubtful: bool) -> None:
    """A failure is only noted: the backup is good, and an alert on its age errs on the safe side."""
    name, manifest = saved.name, saved.summary.manifest
    report = {"name": name if name.isprintable() else ascii(name), "bytes": saved.size, "age_ms": int(age_s * 1000)}
    report |= {"cluster_id": manifest.cluster_id.hex(), "index": manifest.index, "doubtful": doubtful, "timeout_s": 10}
    try:
        client.post("/admin/backup", report)
    except AdminError as problem:
        if "older release" not in str(problem):
            note(f"the backup is good, but kvorum status may not show it: {problem}")


def backup_lines(pages: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """What these status pages know of the backup that the cluster came from, and of its newest one."""
    origins = [page["restored_from"] for page in pages.values() if "restored_from" in page]
    lines = [f"restored from: {each['name']}, index {each['index']:,}" for each in origins[:1]]
    if origins and "replayed_to" in origins[0]:
        lines[0] += f", replayed to {origins[0]['replayed_to']}"
    known = [page["last_backup"] for page in pages.values() if page.get("last_backup")]
    if not known:
        return [*lines, "last backup: none since the restore"] if lines else []
    last = max(known, key=lambda each: each["time_ms"])
    age = timedelta(seconds=max(0, int(time() - last["time_ms"] / 1000)))
    lines.append(f"last backup: {last['time']} ({age} ago), {last['bytes']:,} bytes, {last['name']}")
    if last.get("doubtful"):
        lines.append("other clusters have saved there too, so a restore must name a backup: see kvorum snapshot list")
    return lines
