"""Takes the backups that an archive needs, and deletes what retention lets go."""

from __future__ import annotations

from math import inf
from time import monotonic, time
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.admin.backup_reports import READ_TIMEOUT_S, REPORT_TIMEOUT_S, report_backup, report_failure
from kvorum.admin.client import AdminError
from kvorum.admin.download import download
from kvorum.archiver.copier import suits
from kvorum.backup.archive import Listing
from kvorum.backup.catalogue import Moment, Timeline
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.names import ARCHIVER, RENEW_S
from kvorum.backup.retention import HOW_TO_END

if TYPE_CHECKING:
    from datetime import timedelta
    from threading import Event

    from kvorum.archiver.copier import Run
    from kvorum.archiver.nodes import Nodes
    from kvorum.backup.catalogue import Catalogue
    from kvorum.backup.destination import Destination
    from kvorum.backup.names import Listed
    from kvorum.backup.retention import Retention

REPLAY_ENTRIES: Final = 5_000_000
"""So many entries after a backup call for the next: some minutes of replay."""
BACKUP_BYTES_PER_ENTRY: Final = 100
"""A large backup is followed by more entries, or a busy cluster would be saved without a pause."""
PAUSE_S_MAX: Final = 600.0
"""After a failure the pause doubles, from a second up to this. So does that between backups for one flaw."""
LOOK_S: Final = 60.0
"""How often the backups are listed, to notice those of others, and those that are gone."""

log = structlog.get_logger("kvorum.archive")


class Keeper:
    """Asks the catalogue whether a restore would reach the copier's end, and takes a backup if that mends it."""

    def __init__(self, nodes: Nodes, to: Destination, retention: Retention, every: timedelta, stop: Event) -> None:
        assert to.folder is not None
        self._nodes, self._to, self._prefix = nodes, to, to.folder
        self._retention, self._every_ms, self._stop = retention, every.total_seconds() * 1000, stop
        self._listed: tuple[Run, int] | None = None
        """The run and its last backup, as of the last listing."""
        self._backups: list[Listed] = []
        self._others: list[str] = []
        """The objects of the policies that kept more than this one, at the last retention."""
        self._newest: Listed | None = None
        """The backup from which a restore of this cluster begins."""
        self._own: tuple[Run, str] | None = None
        """The last backup that this process has saved, and in which run."""
        self._rival: tuple[Run, str] | None = None
        """The cluster that has saved after the run's."""
        self._answered: tuple[Run, str] | None = None
        """The last rival after which it has saved. Once is enough: the names then show that both go on."""
        self._pause_s = self._mend_pause_s = 0.0
        self._retry_at = self._mended_at = self._looked_at = self._judged_at = self._grace_until = -inf

    def round(self, run: Run) -> None:
        """Do what is due, which mostly takes no request."""
        if monotonic() < self._retry_at or run.is_refused or (run.stored[0] < run.last_backup and not run.is_stalled):
            return
        is_news = False  # the copier reports a store that is down, and also that it is back
        try:
            if self._listed != (run, run.last_backup) or self._reason(run) or self._has_changed(run):
                listing, catalogue = self._survey(run)
                is_news = True
                try:
                    self._tidy(run, listing, catalogue)  # first: a full store takes no backup until then
                finally:
                    if reason := self._reason(run):
                        self._save(run, reason)
            self._pause_s = 0.0
        except (AdminError, SnapshotFileError) as problem:
            self._listed, self._pause_s = None, min(2 * self._pause_s or 1.0, PAUSE_S_MAX)
            self._retry_at = monotonic() + self._pause_s
            log.warning("backup or retention failed", problem=str(problem), next_try_s=self._pause_s)
            if is_news and not self._stop.is_set():
                report_failure(self._nodes.client(REPORT_TIMEOUT_S), problem)

    def verdict(self, run: Run, grace_s: float = 0.0) -> str | None:
        """Why a restore with today's keys may not give all that the run has stored. A mending backup gets some time."""
        try:
            self._check(run, Listing(self._prefix))
            if run.waits and grace_s:
                self._grace_until = monotonic() + grace_s
                self._save(run, run.waits)
                self._check(run, Listing(self._prefix))
        except (AdminError, SnapshotFileError) as problem:
            return f"{run.waits}, and no backup was completed: {problem}" if run.waits else str(problem)
        return run.waits or (run.doubt and f"{self._prefix.show('')} {run.doubt}")

    def _reason(self, run: Run) -> str | None:
        """Why a backup is due."""
        if run.waits and monotonic() - self._mended_at >= self._mend_pause_s:
            return run.waits
        if self._rival not in {None, self._answered}:
            return "another cluster has saved last"
        if (newest := self._newest) is None:
            return None
        if abs(time() * 1000 - newest.time_ms) >= self._every_ms:  # its saver's clock may have been ahead
            return "the last one is old"
        if run.stored[0] - newest.index > max(REPLAY_ENTRIES, newest.size // BACKUP_BYTES_PER_ENTRY):
            return "replay would take long"
        return None

    def _has_changed(self, run: Run) -> bool:
        """Whether the prefix is no longer as it was judged. Pieces are listed only now and then."""
        age_s = self._retention.age.total_seconds() if self._retention.age else inf
        if monotonic() - self._looked_at < min(LOOK_S, age_s / 4):
            return False
        listing, before, self._looked_at = Listing(self._prefix), (run.waits, run.doubt), monotonic()
        if run.doubt or monotonic() - self._judged_at >= RENEW_S:
            self._check(run, listing)
        if listing.backups != self._backups or before != (run.waits, run.doubt):
            return True
        if self._others and self._others != self._other_policies(run, listing):
            return True
        self._retention.declare(listing, run.cluster_id, ARCHIVER, int(time() * 1000))
        return False

    def _check(self, run: Run, listing: Listing) -> None:
        """Judge by the outline; by all pieces if that shows a flaw. An outline cannot tell where the window begins."""
        stored = run.stored[0]
        if self._flaw(run, stored, catalogue := listing.catalogue()):
            catalogue = listing.catalogue(run.cluster_id)
        self._judge(run, stored, catalogue)

    def _survey(self, run: Run) -> tuple[Listing, Catalogue]:
        listed, stored = (run, run.last_backup), run.stored[0]  # before the listing, while the copier goes on
        listing = Listing(self._prefix)
        catalogue = listing.catalogue(run.cluster_id)
        timeline, last_saver = catalogue.timeline(run.cluster_id), catalogue.last_saver
        self._listed, self._backups, self._looked_at = listed, listing.backups, monotonic()
        self._newest = timeline.backups[-1] if timeline.backups else None
        self._rival = (run, last_saver.cluster_id) if last_saver and last_saver is not timeline else None
        self._judge(run, stored, catalogue)
        if self._newest is not None and not run.waits:
            whole = [each for each in timeline.backups if not _is_cut(run, each)]
            run.window = Timeline(run.cluster_id, whole, timeline.stretches).window_of(
                Moment(version=self._newest.index)
            )
            run.last_backup = max(run.last_backup, self._newest.index)
            for index in [each for each in list(run.reported) if each < timeline.backups[0].index]:
                del run.reported[index]
                run.sizes.pop(index, None)
        return listing, catalogue

    def _judge(self, run: Run, stored: int, catalogue: Catalogue) -> None:
        waits, self._judged_at = self._flaw(run, stored, catalogue), monotonic()
        if (doubt := None if waits else catalogue.doubt(run.cluster_id)) and doubt != run.doubt:
            log.warning(f"{self._prefix.show('')} {doubt}")  # noqa: G004 - a sentence
        run.window = None if waits else run.window
        run.doubt, run.waits = doubt, waits

    def _flaw(self, run: Run, stored: int, catalogue: Catalogue) -> str | None:
        """What a new backup would mend."""
        timeline = catalogue.timeline(run.cluster_id)
        if not timeline.backups or not timeline.leads(newest := timeline.backups[-1], max(stored, newest.index)):
            return "the archive has no backup to build on"
        if catalogue.set_back(run.cluster_id):
            return "the cluster was set back since the newest backup"
        if _is_cut(run, newest):
            return f"the newest backup was cut short, to {newest.size:,} bytes"
        if not self._is_trusted(run, newest, timeline.backups):
            return "the newest backup, or the pieces after it, may be for other keys or of another log"
        return None

    def _is_trusted(self, run: Run, backup: Listed, backups: list[Listed]) -> bool:
        """An archiver cannot open a backup. It trusts its own, and those that the cluster's log has a report of."""
        if backup.index <= run.keys_after:
            return False
        if self._own == (run, self._prefix.show(backup.name)):
            return True
        if backup.index not in run.reported or sum(each.index == backup.index for each in backups) > 1:
            return False
        return suits(self._to.keys, run.reported[backup.index] if backup.encrypted else [])

    def _tidy(self, run: Run, listing: Listing, catalogue: Catalogue) -> None:
        backups, now_ms = catalogue.timeline(run.cluster_id).backups, int(time() * 1000)
        whole = [each for each in backups if not _is_cut(run, each)]
        if not whole or catalogue.set_back(run.cluster_id):
            return
        kept = next((each for each in reversed(whole) if self._is_trusted(run, each, backups)), whole[-1])
        if deleted := list(self._retention.apply(listing, kept, ARCHIVER, now_ms, run.cluster_ms)):
            log.info("retention", deleted=", ".join(deleted))
            listing, _ = self._survey(run)
        if remark := self._retention.declare(listing, run.cluster_id, ARCHIVER, now_ms):
            log.warning(remark)
        self._others = self._other_policies(run, listing)
        if self._others:
            advice = f"An earlier start of this archiver may have left one. {HOW_TO_END}"
            policies = ", ".join(self._others)
            log.info("other retention policies keep more backups than this one", policies=policies, advice=advice)

    def _other_policies(self, run: Run, listing: Listing) -> list[str]:
        return self._retention.others(listing, ARCHIVER, int(time() * 1000), run.cluster_id)

    def _save(self, run: Run, reason: str) -> None:
        log.info("taking a backup", reason=reason)
        client, began = self._nodes.client(READ_TIMEOUT_S), monotonic()
        saved = download(client, "/snapshot", lambda chunks: self._to.write(chunks, self._unless_stopped), log.warning)
        log.info("saved", name=saved.name, bytes=saved.size)
        self._listed, manifest = None, saved.summary.manifest
        if reason == run.waits:  # two archivers with different keys would otherwise save in turns without a pause
            again = monotonic() - self._mended_at < 2 * PAUSE_S_MAX and self._own is not None and self._own[0] is run
            self._mend_pause_s = min(2 * self._mend_pause_s or 1.0, PAUSE_S_MAX) if again else 0.0
            self._mended_at = monotonic()
        if manifest.cluster_id.hex() == run.cluster_id:
            self._own, self._answered = (run, saved.name), self._rival or self._answered
            run.last_backup, run.sizes[manifest.index] = max(run.last_backup, manifest.index), saved.size
        doubt = Listing(self._prefix).catalogue().doubt(manifest.cluster_id.hex())
        if remark := report_backup(client, saved, monotonic() - began, doubtful=doubt is not None):
            log.warning(remark)

    def _unless_stopped(self, _bytes: int, _rows: int) -> None:
        if self._stop.is_set() and monotonic() >= self._grace_until:
            message = "the archiver stops"
            raise AdminError(message)


def _is_cut(run: Run, backup: Listed) -> bool:
    """Whether a backup is empty, or smaller than its save has reported."""
    return backup.size < (run.sizes.get(backup.index) or 1)
