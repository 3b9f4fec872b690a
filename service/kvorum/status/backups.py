"""Whether backups and the archive could restore the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.status.survey import WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from kvorum.status.page import ArchivePart, Moment
    from kvorum.status.survey import Survey


BEHIND_MS: Final = 60_000
SILENT_MS: Final = 1_800_000
GAP_MS: Final = 3_600_000
"""These are the thresholds of the alerts."""
ARCHIVER_GONE_MS: Final = 7 * 86_400_000
"""After this silence an archiver counts as switched off."""

_LIST: Final = "`kvorum snapshot list PREFIX`, where you have the credentials of the store,"


def newest[Part: "Moment"](parts: Iterable[Part | None]) -> Part | None:
    """A node that is cut off has not heard the latest reports."""
    return max(filter(None, parts), key=lambda part: part["time_ms"], default=None)


def problems(survey: Survey, now_ms: float) -> Iterator[Problem]:
    """All of this subject."""
    archive = newest(page.get("archive") for page in survey.pages) or {}
    if failure := survey.best.get("backup_failure"):
        way_out = "repair that; the next good backup ends this warning"
        yield Problem(WARNING, "KvorumBackupFailed", f"a backup failed: {failure['text']}", way_out)
    if archive and now_ms - archive["time_ms"] <= ARCHIVER_GONE_MS:
        yield from _of_archive(archive, now_ms)
    yield from _of_doubt(survey, archive)


def _of_doubt(survey: Survey, archive: ArchivePart) -> Iterator[Problem]:
    last = newest(page.get("last_backup") for page in survey.pages) or {}
    if doubt := archive.get("doubtful") or last.get("doubtful"):
        why = "other clusters have saved there too, or this one was set back"
        if isinstance(doubt, str):  # a report may be cut within a name
            why = f"the prefix {doubt.partition('. ')[0]}"
        text = f"a restore must name a backup: {why}"
        yield Problem(WARNING, "KvorumBackupPrefixDoubtful", text, f"{_LIST} says what to do")


def _of_archive(archive: ArchivePart, now_ms: float) -> Iterator[Problem]:
    reasons = {
        f"the archiver fails: {archive['failure']}": archive["failure"],
        f"a restore would lose the last {archive['behind_ms'] // 60_000:,} min": archive["behind_ms"] > BEHIND_MS,
        "the archiver has not reported for half an hour": now_ms - archive["time_ms"] > SILENT_MS,
    }
    if text := "; ".join(reason for reason, applies in reasons.items() if applies):
        yield Problem(WARNING, "KvorumArchiveBehind", text, "check that the archiver runs, and read its log")
    if archive["gap_ms"] and now_ms - archive["gap_ms"] < GAP_MS:
        text = "the archive has a gap: some recent moments cannot be restored"
        yield Problem(WARNING, "KvorumArchiveGap", text, f"{_LIST} shows whether a new window has begun")
