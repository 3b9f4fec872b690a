"""Takes the backups that an archive needs, and deletes what retention lets go."""

from __future__ import annotations

from datetime import UTC, datetime
from time import monotonic
from typing import IO, TYPE_CHECKING, Final, cast

import structlog

from kvorum.admin.backup_reports import READ_TIMEOUT_S, REPORT_TIMEOUT_S, report_backup, report_failure
from kvorum.admin.client import AdminError
from kvorum.backup.archive import History
from kvorum.backup.chunks import SnapshotFileError, read_chunks
from kvorum.backup.names import backups_in, doubt

if TYPE_CHECKING:
    from datetime import timedelta
    from threading import Event

    from kvorum.archiver.copier import Run
    from kvorum.archiver.nodes import Nodes
    from kvorum.backup.destination import Destination
    from kvorum.backup.names import Listed
    from kvorum.backup.retention import Retention

REPLAY_ENTRIES: Final = 5_000_000
"""So many entries after a backup call for the next: some minutes of replay."""
BACKUP_BYTES_PER_ENTRY: Final = 100
"""A large backup is followed by more entries, or a busy cluster would be saved without a pause."""
PAUSE_S_MAX: Final = 600.0
"""After a failure the pause doubles, from a second up to this."""

log = structlog.get_logger("kvorum.archive")


class Keeper:
    """Lists the prefix when a run begins and after each backup, also one of ``kvorum snapshot save``."""

    def __init__(self, nodes: Nodes, to: Destination, retention: Retention, every: timedelta, stop: Event) -> None:
        assert to.folder is not None
        self._nodes, self._to, self._prefix = nodes, to, to.folder
        self._retention, self._every, self._stop = retention, every, stop
        self._listed: tuple[Run, int] | None = None
        """The run and its last backup, as of the last listing."""
        self._newest: Listed | None = None
        """The newest backup that the run continues or will reach."""
        self._pause_s = self._retry_at = 0.0

    def round(self, run: Run) -> None:
        """Do what is due, which mostly takes no request."""
        if monotonic() < self._retry_at or run.stored[0] < run.last_backup:
            return
        is_news = False  # the copier reports a store that is down, and also that it is back
        try:
            if self._listed != (run, run.last_backup) or self._reason(run):
                self._survey(run)
                is_news = True
                if reason := self._reason(run):
                    self._save(run, reason)
                    return
                self._tidy(run)
            self._pause_s = 0.0
        except (AdminError, SnapshotFileError) as problem:
            self._listed, self._pause_s = None, min(2 * self._pause_s or 1.0, PAUSE_S_MAX)
            self._retry_at = monotonic() + self._pause_s
            log.warning("backup or retention failed", problem=str(problem), next_try_s=self._pause_s)
            if is_news and not self._stop.is_set():
                report_failure(self._nodes.client(REPORT_TIMEOUT_S), problem)

    def _reason(self, run: Run) -> str | None:
        """Why a backup is due."""
        if (newest := self._newest) is None:
            return "the archive has none to build on"
        if abs(datetime.now(UTC) - newest.time) >= self._every:  # its saver's clock may have been ahead
            return "the last one is old"
        if run.stored[0] - newest.index > max(REPLAY_ENTRIES, newest.size // BACKUP_BYTES_PER_ENTRY):
            return "replay would take long"
        return None

    def _survey(self, run: Run) -> None:
        self._listed, (stored, _) = (run, run.last_backup), run.stored
        history = History(self._prefix, run.cluster_id)
        self._retention.promise(history)
        run.window = next((each for each in history.windows if each.first <= stored <= each.last), None)
        first = stored if run.window is None else run.window.first
        self._newest = next((each for each in reversed(history.backups) if each.index >= first), None)
        if self._newest is not None and self._newest.index > stored:
            run.last_backup = max(run.last_backup, self._newest.index)

    def _tidy(self, run: Run) -> None:
        backups = backups_in(self._prefix)
        if self._newest is None or self._newest not in backups:
            return
        if deleted := list(self._retention.apply(self._prefix, backups, self._newest, run.stored[1])):
            log.info("retention", deleted=", ".join(deleted))
            self._survey(run)

    def _save(self, run: Run, reason: str) -> None:
        log.info("taking a backup", reason=reason)
        client, began = self._nodes.client(READ_TIMEOUT_S), monotonic()
        with client.open("GET", "/snapshot") as response:
            saved = self._to.write(read_chunks(cast("IO[bytes]", response)), self._unless_stopped)
        log.info("saved", name=saved.name, bytes=saved.size)
        if why := doubt(backups_in(self._prefix)):
            log.warning(f"{self._prefix.show('')} {why}")  # noqa: G004 - a sentence
        if remark := report_backup(client, saved, monotonic() - began, doubtful=why is not None):
            log.warning(remark)
        self._listed = None
        if saved.summary.manifest.cluster_id.hex() == run.cluster_id:
            run.last_backup = max(run.last_backup, saved.summary.manifest.index)

    def _unless_stopped(self, _bytes: int, _rows: int) -> None:
        if self._stop.is_set():
            message = "the archiver stops"
            raise AdminError(message)
