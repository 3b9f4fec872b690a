"""Tells the cluster of a backup, and shows the last one in ``kvorum status``."""

from __future__ import annotations

from datetime import timedelta
from time import time
from typing import TYPE_CHECKING, Any

from kvorum.cli.admin_client import AdminError
from kvorum.cli.output import note

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.cli.admin_client import AdminClient
    from kvorum.core.snapshot import Manifest


def report_backup(client: AdminClient, name: str, size: int, manifest: Manifest, age_s: float) -> None:
    """A failure is only noted: the backup is good, and an alert on its age errs on the safe side."""
    report = {"name": name if name.isprintable() else ascii(name), "bytes": size, "age_ms": int(age_s * 1000)}
    report |= {"cluster_id": manifest.cluster_id.hex(), "index": manifest.index, "timeout_s": 10}
    try:
        client.post("/admin/backup", report)
    except AdminError as problem:
        if "older release" not in str(problem):
            note(f"the backup is good, but kvorum status may not show it: {problem}")


def backup_lines(pages: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """A line on the newest backup that one of these status pages knows; none if there was none."""
    known = [page["last_backup"] for page in pages.values() if page.get("last_backup")]
    if not known:
        return []
    last = max(known, key=lambda each: each["time_ms"])
    age = timedelta(seconds=max(0, int(time() - last["time_ms"] / 1000)))
    return [f"last backup: {last['time']} ({age} ago), {last['bytes']:,} bytes, {last['name']}"]
