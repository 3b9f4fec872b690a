"""The lines below the table of ``kvorum status``, as far as they name no problem."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from time import time
from typing import TYPE_CHECKING

from kvorum.config.moment import show_time
from kvorum.rebuild.report import Phase
from kvorum.status.access import describe_access, is_closed
from kvorum.status.backups import newest
from kvorum.status.placement import describe_placement, find_placement
from kvorum.status.survey import Survey

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.status.page import ArchivePart, Moment, Page


def fact_lines(pages: Sequence[Page]) -> Iterator[str]:
    """From the pages of the nodes' HTTP ports."""
    survey = Survey(pages)
    if with_settings := [page for page in survey.pages if "read_consistency" in page]:
        yield from version_lines(with_settings)
        yield from _setting_lines(with_settings)
    yield from describe_access(closed=is_closed(survey))
    yield from _backup_lines(pages)
    if archive := newest(page.get("archive") for page in pages):
        yield from _archive_lines(archive)
    yield from _scan_lines(pages)
    yield from _rebuild_lines(survey)
    yield from describe_placement(find_placement(pages))


def version_lines(pages: Sequence[Page]) -> Iterator[str]:
    """The cluster version, and who holds it back. A node of an earlier release knows no higher one, so names nobody."""
    version = max(page["cluster_version"] for page in pages)  # an empty node says 1
    yield f"cluster version {version}"
    named = (page.get("cluster_version_held_back_by") for page in pages if page["cluster_version"] == version)
    for node, why in (next(filter(None, named), None) or {}).items():
        yield f"it is held back by node {node}: {why}"


def _setting_lines(pages: Sequence[Page]) -> Iterator[str]:
    warning = pages[0].get("warning")
    yield f"consensus algorithm {pages[0]['algorithm']}" + (f": {warning}" if warning else "")
    yield f"storage engine {', '.join(sorted({page['engine'] for page in pages}))}"
    yield describe_read_consistency(pages)


def describe_read_consistency(pages: Sequence[Page]) -> str:
    """The default level of reads. It is named for each node if the nodes differ."""
    levels = {page["node_id"]: page["read_consistency"] for page in pages}
    distinct = set(levels.values())
    by_node = ", ".join(f"{level} on node {node}" for node, level in sorted(levels.items()))
    return f"read consistency {by_node if len(distinct) > 1 else distinct.pop()}"


def _backup_lines(pages: Sequence[Page]) -> Iterator[str]:
    """The backup that the cluster came from, and its newest one."""
    origin = next((page["restored_from"] for page in pages if "restored_from" in page), None)
    if origin:
        replayed = f", replayed to {origin['replayed_to']}" if "replayed_to" in origin else ""
        yield f"restored from: {origin['name']}, index {origin['index']:,}{replayed}"
    if last := newest(page.get("last_backup") for page in pages):
        yield f"last backup: {_when(last)}, {last['bytes']:,} bytes, {last['name']}"
        if "duration_ms" in last:
            yield f"it took {last['duration_ms'] / 1000:,.1f} s"
    elif origin:
        yield "last backup: none since the restore"


def _archive_lines(archive: ArchivePart) -> Iterator[str]:
    if window := archive["window"]:
        behind = f"{archive['behind_ms'] / 1000:,.0f} s behind" if archive["behind_ms"] else "which has every commit"
        behind = "but only by naming a backup" if archive.get("doubtful") and not archive["behind_ms"] else behind
        yield f"restorable: from {show_time(window['since_ms'])} to {show_time(window['until_ms'])}, {behind}"
        if archive.get("waits"):
            yield f"the archive waits: {archive['waits']}"
    else:
        yield "restorable: nothing yet; the archive waits for its first backup"
    yield f"archiver: reported {_when(archive)}"
    if archive["gap_ms"]:
        yield f"last gap in the archive: before {show_time(archive['gap_ms'])}"


def _when(part: Moment) -> str:
    return f"{part['time']} ({timedelta(seconds=max(0, int(time() - part['time_ms'] / 1000)))} ago)"


def _scan_lines(pages: Sequence[Page]) -> Iterator[str]:
    scans = [page["scan"] for page in pages if "scan" in page]
    if last := newest(scan["last_complete"] for scan in scans):
        yield f"last complete scan: {last['time']}"
    if shares := [share for scan in scans if (share := scan.get("progress")) is not None]:
        yield f"a scan is running: about {max(shares):.0%} done"


def _rebuild_lines(survey: Survey) -> Iterator[str]:
    for node in survey.nodes:
        rebuild = node.page.get("rebuild", {})
        if rebuild.get("phase") in Phase.RUNNING:
            yield f"node {node.node_id} is rebuilding its store"
        elif done_ms := rebuild.get("last_done_ms"):
            when = datetime.fromtimestamp(done_ms / 1000, UTC).isoformat(timespec="seconds")
            yield f"last rebuild of node {node.node_id}: {when}"
