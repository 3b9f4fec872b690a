"""Tells the cluster of a backup, or of its failure."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

from kvorum.admin.client import AdminError

if TYPE_CHECKING:
    from kvorum.admin.client import AdminClient
    from kvorum.backup.catalogue import Timeline
    from kvorum.backup.destination import Saved

READ_TIMEOUT_S: Final = 60.0
"""How long a node may send nothing before the transfer counts as broken."""
REPORT_TIMEOUT_S: Final = 5.0


def report_backup(client: AdminClient, saved: Saved, age_s: float, *, doubtful: bool) -> str | None:
    """Returns a remark if that fails: the backup is good, and an alert on its age errs on the safe side."""
    name, manifest = saved.name, saved.summary.manifest
    report = {"name": name if name.isprintable() else ascii(name), "bytes": saved.size, "age_ms": int(age_s * 1000)}
    report |= {"cluster_id": manifest.cluster_id.hex(), "index": manifest.index, "doubtful": doubtful, "timeout_s": 10}
    report["keys"] = list(saved.keys)
    try:
        client.post("/admin/backup", report)
    except AdminError as problem:
        return f"the backup is good, but kvorum status may not show it: {problem}"
    return None


def report_retention(client: AdminClient, before: Timeline, after: Timeline) -> None:
    """Tell the cluster what is left of an archive. Its archiver may have stopped."""
    if before.end is not None and after.windows:
        report = {"cluster_id": after.cluster_id, "archived": before.end.last, "oldest": asdict(after.windows[0])}
        with suppress(AdminError):
            client.post("/admin/backup", report | {"timeout_s": 3})


def one_line(problem: object) -> str:
    """An error as a report may hold it."""
    return "".join(each if each.isprintable() else " " for each in str(problem))[:500] or type(problem).__name__


def report_failure(client: AdminClient, problem: Exception) -> None:
    """Tell the cluster that a save failed, if it listens."""
    with suppress(AdminError):
        client.post("/admin/backup", {"failure": one_line(problem), "timeout_s": 3})
