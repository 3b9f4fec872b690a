"""Copies the log of whichever cluster the nodes serve into its archive."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.admin.backup_reports import one_line
from kvorum.admin.client import AdminError
from kvorum.app.last_backup import LOOK_BYTES, is_write
from kvorum.backup.archive import History, Window
from kvorum.backup.archive_pieces import ArchiveError
from kvorum.backup.archive_writer import ArchiveWriter
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.folders import Directory

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.archiver.nodes import Answer, Nodes
    from kvorum.backup.archive_writer import Sealed
    from kvorum.backup.folders import Folder

PIECE_BYTES: Final = 4 << 20
"""A piece ends with the answer that passes this size."""
IDLE_S: Final = 600.0
"""How often a piece is written while nobody writes, so that the archive says until when that was so."""
REPEAT_S: Final = 60.0
"""How often a failure that lasts is logged and reported."""
_LAST_SHELVES: Final = 8
"""Listed to find the archive's end: of two archivers, the one with the older shelf may have got further."""

_Start = tuple[int, int, int]
"""Index, time and CRC of the entry after which a run begins; 0 for what only the cluster can tell."""

log = structlog.get_logger("kvorum.archive")


@dataclass(eq=False, slots=True)
class Run:
    """A stretch of one cluster's log without a gap; what the copier and the keeper know of each other."""

    cluster_id: str
    stored: tuple[int, int]
    """Index and time up to which it is in the archive."""
    last_backup: int = 0
    """Index of the newest backup that anybody is known to have saved."""
    window: Window | None = None
    """The one that the run continues, as the keeper has last listed it."""


class Copier:
    """Holds at most one piece: while that cannot be stored, the entries wait in the nodes' logs."""

    def __init__(self, nodes: Nodes, prefix: Folder, recipients: Sequence[object]) -> None:
        self._nodes, self._prefix, self._recipients = nodes, prefix, recipients
        self.run: Run | None = None
        self.failure: str | None = None
        """Of the last round."""
        self._writer: ArchiveWriter | None = None
        self._unstored: Sealed | None = None
        self._urgent = self._gap = False
        self._stored_at = self._failed_at = -inf
        self._reported: dict[str, object] = {}

    def round(self, *, flush: bool = False) -> None:
        """Archive what was acknowledged until now, and tell the cluster. A failure is left to the next round."""
        try:
            self._copy(flush=flush)
        except (AdminError, SnapshotFileError) as problem:
            if self.failure is None or monotonic() - self._failed_at >= REPEAT_S:
                log.warning("cannot archive; trying on", problem=str(problem))
                self._failed_at, self._reported, self.failure = monotonic(), {}, one_line(problem)
        else:
            if self.failure is not None:
                log.info("archiving again")
            self.failure = None
        self._report()

    def begin_again(self) -> None:
        """Forget what the store has said, as a restart would. A held piece stays unless store and nodes answer."""
        with suppress(AdminError, SnapshotFileError):
            self._begin(self._nodes.entries(None).cluster_id)
            self._unstored = None

    def _copy(self, *, flush: bool) -> None:
        self._store()
        goal = None
        while True:
            writer, run = self._writer, self.run
            answer = self._nodes.entries(None if writer is None else writer.last)
            if writer is None or run is None or not _continues(writer, answer):
                self._store(writer.seal() if writer is not None and writer.waiting_bytes else None)
                self._begin(answer.cluster_id)
                goal = None
                continue
            goal = goal or answer
            writer.add(answer.entries)
            run.last_backup = max(run.last_backup, answer.last_backup)
            self._urgent = self._urgent or any(map(is_write, answer.entries))
            if writer.last >= goal.applied:
                break
            if writer.waiting_bytes >= PIECE_BYTES:
                self._store(writer.seal())
                self._report()
        due = run.stored[0] < run.last_backup <= writer.last or writer.waiting_bytes >= LOOK_BYTES // 2
        if flush or due or self._urgent or monotonic() - self._stored_at >= IDLE_S:
            self._store(writer.seal(goal.time_ms))

    def _store(self, sealed: Sealed | None = None) -> None:
        """Store this piece, or the one that could not be stored before."""
        self._unstored = sealed or self._unstored
        if self._unstored is not None and self.run is not None:
            self._unstored.store(self._prefix)
            self.run.stored = self._unstored.piece.last, self._unstored.piece.until_ms
            self._unstored, self._urgent, self._stored_at = None, False, monotonic()

    def _begin(self, cluster_id: str) -> None:
        """Go on at the archive's end; else after the newest backup; else from now on."""
        if isinstance(self._prefix, Directory):
            self._prefix.create()
        history = History(self._prefix, cluster_id)
        pieces = (piece for shelf in history.shelves[-_LAST_SHELVES:] for piece in history.on_shelf(shelf))
        end = max(pieces, key=lambda piece: (piece.last, piece.until_ms), default=None)
        starts = [(end.last, end.until_ms, end.crc)] if end else []
        later = (each for each in history.backups[-1:] if end is None or each.index > end.last)
        starts += [(each.index, 0, 0) for each in later]
        answer, (after, since_ms, crc) = self._first_served(starts)
        if answer.cluster_id != cluster_id:
            message = "the nodes belong to different clusters; see kvorum status"
            raise AdminError(message)
        if end is not None and after > end.last:
            self._gap = True
            log.warning("gap: the nodes have cut entries that were not archived", first=end.last + 1, last=after)
        log.info("archiving", cluster_id=cluster_id, after=after, to=history.folder.show(""))
        self._writer = ArchiveWriter(cluster_id, after, since_ms, self._recipients, crc or answer.crc)
        self.run, self._stored_at = Run(cluster_id, (after, since_ms)), -inf
        self._report()  # from now on the nodes keep what is not stored

    def _first_served(self, starts: list[_Start]) -> tuple[Answer, _Start]:
        for start in starts:
            answer = self._nodes.entries(start[0])
            if answer.entries or answer.applied <= start[0]:
                return answer, (start[0], start[1] or answer.time_ms, start[2])
        answer = self._nodes.entries(None)
        return answer, (answer.applied, answer.time_ms, 0)

    def _report(self) -> None:
        """Only news is reported, for a report is a log entry."""
        if (run := self.run) is None:
            return
        (last, until_ms), window = run.stored, run.window
        report = {
            "cluster_id": run.cluster_id,
            "stored": last,
            "window": window and asdict(replace(window, last=last, until_ms=until_ms)),
            "failure": self.failure,
        }
        if report != self._reported:
            try:
                self._nodes.report(report | {"gap": self._gap})
            except AdminError as problem:
                log.debug("the cluster takes no report", problem=str(problem))
            else:
                self._reported, self._gap = report, False


def _continues(writer: ArchiveWriter, answer: Answer) -> bool:
    """False if the next entry has left the nodes' logs, or they serve another cluster now."""
    if answer.cluster_id != writer.cluster_id:
        return False
    if answer.applied < writer.last or (answer.crc and writer.crc and answer.crc != writer.crc):
        message = (
            f"the cluster's log is not the one that was archived up to version {writer.last}: were all its volumes "
            "set back to a copy? Archive to another prefix, and save there too"
        )
        raise ArchiveError(message)
    return bool(answer.entries) or answer.applied == writer.last
