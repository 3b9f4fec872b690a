"""Shows the last backup and the archive in ``kvorum status``."""

from __future__ import annotations

from datetime import timedelta
from time import time
from typing import TYPE_CHECKING, Any

from kvorum.config.moment import show_time

if TYPE_CHECKING:
    from collections.abc import Mapping


def backup_lines(pages: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """What these status pages know of the backup that the cluster came from, and of its newest one."""
    origins = [page["restored_from"] for page in pages.values() if "restored_from" in page]
    lines = [f"restored from: {each['name']}, index {each['index']:,}" for each in origins[:1]]
    if origins and "replayed_to" in origins[0]:
        lines[0] += f", replayed to {origins[0]['replayed_to']}"
    archive = _newest(pages, "archive")
    if last := _newest(pages, "last_backup"):
        lines.append(f"last backup: {_when(last)}, {last['bytes']:,} bytes, {last['name']}")
        lines += [f"it took {last['duration_ms'] / 1000:,.1f} s"] if "duration_ms" in last else []
        if last.get("doubtful") and not (archive and archive.get("doubtful")):
            lines.append(
                "that save found that a restore must name a backup: other clusters had saved there too, or this one "
                "was set back. See kvorum snapshot list; once that is mended, the next save ends this warning"
            )
    elif lines:
        lines.append("last backup: none since the restore")
    if failure := _newest(pages, "backup_failure"):
        lines.append(f"a backup failed: {_when(failure)}: {failure['text']}")
    if archive:
        lines += _archive_lines(archive)
    return lines


def _archive_lines(archive: Mapping[str, Any]) -> list[str]:
    if window := archive["window"]:
        behind = f"{archive['behind_ms'] / 1000:,.0f} s behind" if archive["behind_ms"] else "which has every commit"
        behind = "but only by naming a backup" if archive.get("doubtful") and not archive["behind_ms"] else behind
        lines = [f"restorable: from {show_time(window['since_ms'])} to {show_time(window['until_ms'])}, {behind}"]
        lines += [f"the archive waits: {archive['waits']}"] if archive.get("waits") else []
    else:
        lines = ["restorable: nothing yet; the archive waits for its first backup"]
    if doubt := archive.get("doubtful"):  # a report may be cut within a name
        lines.append(f"the prefix {doubt.partition('. ')[0]}; kvorum snapshot list says what to do")
    lines.append(
        f"archiver: reported {_when(archive)}" + (f", and fails: {archive['failure']}" if archive["failure"] else "")
    )
    if archive["gap_ms"]:
        lines.append(f"last gap in the archive: before {show_time(archive['gap_ms'])}; see kvorum snapshot list")
    return lines


def _newest(pages: Mapping[str, Mapping[str, Any]], name: str) -> Mapping[str, Any] | None:
    return max(
        (page[name] for page in pages.values() if page.get(name)), key=lambda each: each["time_ms"], default=None
    )


def _when(part: Mapping[str, Any]) -> str:
    return f"{part['time']} ({timedelta(seconds=max(0, int(time() - part['time_ms'] / 1000)))} ago)"
