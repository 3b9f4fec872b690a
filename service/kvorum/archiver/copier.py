"""Copies the log of whichever cluster the nodes serve into its archive."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.admin.backup_reports import one_line
from kvorum.admin.client import AdminError
from kvorum.app.administration.last_backup import LOOK_BYTES, is_write
from kvorum.archiver.nodes import set_back
from kvorum.backup.archive import Listing
from kvorum.backup.archive_writer import ArchiveWriter
from kvorum.backup.catalogue import ArchiveError
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.destination import PlainFileError, refuse_if_encrypted
from kvorum.backup.folders import Directory

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.archiver.nodes import Answer, Nodes
    from kvorum.backup.archive_writer import Sealed
    from kvorum.backup.catalogue import Timeline, Window
    from kvorum.backup.folders import Folder

PIECE_BYTES: Final = 4 << 20
"""A piece ends with the answer that passes this size."""
BEGINNINGS_MAX: Final = 3
"""In one round. A round that fails is reported, and leaves time to stop."""
IDLE_S: Final = 600.0
IDLE_S_MIN: Final = 3.0
IDLE_SHARE: Final = 0.25
"""While nobody writes, pieces say until when that was so. Their pause is this share of the quiet time, within those."""
REPEAT_S: Final = 60.0
"""How often a failure that lasts is logged and reported."""
UNCHECKED: Final = "the archiver has not checked the prefix yet"

log = structlog.get_logger("kvorum.archive")


@dataclass(eq=False, slots=True)
class Run:
    """A stretch of one cluster's log without a gap; what the copier and the keeper know of each other."""

    cluster_id: str
    stored: tuple[int, int]
    """Index and time up to which it is in the archive."""
    keys_after: int
    """Its pieces above this index are known to be of this log, and for these recipients."""
    is_refused: bool = False
    """The archive is of another log than the cluster's, so nothing is added or deleted."""
    is_stalled: bool = False
    """The copier's last round has failed."""
    cluster_ms: int = 0
    """The cluster's time at its last answer."""
    last_backup: int = 0
    """Index of the newest backup that anybody is known to have saved."""
    reported: dict[int, list[str] | None] = field(default_factory=dict)
    """By index, the backups that this log has a report of, with their recipients if the report names them."""
    sizes: dict[int, int] = field(default_factory=dict)
    """By index, the bytes that those backups had when they were saved."""
    window: Window | None = None
    """The one that the run continues, as the keeper has last listed it."""
    waits: str | None = UNCHECKED
    """Why a restore with today's keys may not reach the run's end."""
    doubt: str | None = None
    """Why a restore from the prefix would not take this cluster."""

    def heard(self, answer: Answer) -> None:
        """Note what a node says of the cluster."""
        self.reported[answer.last_backup] = answer.last_backup_keys
        self.sizes.setdefault(answer.last_backup, answer.last_backup_bytes)
        self.last_backup, self.cluster_ms = max(self.last_backup, answer.last_backup), answer.time_ms


class Copier:
    """Holds at most one piece: while that cannot be stored, the entries wait in the nodes' logs."""

    def __init__(self, nodes: Nodes, prefix: Folder, recipients: Sequence[object], keys: Sequence[str] = ()) -> None:
        """``keys`` are the fingerprints of the recipients."""
        self._keys = list(keys)
        self._nodes, self._prefix, self._recipients = nodes, prefix, recipients
        self.run: Run | None = None
        self.failure: str | None = None
        """Of the last round."""
        self._writer: ArchiveWriter | None = None
        self._unstored: Sealed | None = None
        self._urgent = self._gap = False
        self._stored_at = self._written_at = self._failed_at = -inf
        self._problem: object = None
        self._warned: object = None
        self._reported: dict[str, object] = {}
        self._plain_after = 0
        """The last backup after which the prefix was seen to take this copier's pieces."""

    def round(self, *, flush: bool = False) -> None:
        """
        Archive what was acknowledged until now, and tell the cluster. A failure is left to the next round.

        Raises:
            PlainFileError: The prefix takes no plain file, and archiving has not begun.
        """
        try:
            self._copy(flush=flush)
        except (AdminError, SnapshotFileError) as problem:
            if isinstance(problem, PlainFileError) and self.run is None:
                raise
            kind = type(problem), str(problem).split()[:3]  # the rest may differ in each round
            if self.failure is None or kind != self._problem or monotonic() - self._failed_at >= REPEAT_S:
                self._problem = kind
                log.warning("cannot archive; trying on", problem=str(problem))
                self._failed_at, self._reported, self.failure = monotonic(), {}, one_line(problem)
        else:
            if self.failure is not None:
                log.info("archiving again")
            self.failure = None
        if self.run is not None:
            self.run.is_stalled = self.failure is not None
        self.report()

    @property
    def is_settled(self) -> bool:
        """Whether the last round has worked, and has told the cluster of no wait for the keeper."""
        return self.failure is None and not self._reported.get("waits")

    def begin_again(self) -> None:
        """Forget what the store has said, as a restart would. A held piece stays unless store and nodes answer."""
        with suppress(AdminError, SnapshotFileError):
            self._begin(self._nodes.entries(None).cluster_id)
            self._unstored = None

    def _copy(self, *, flush: bool) -> None:
        self._store()
        goal, beginnings = None, 0
        while True:
            writer, run = self._writer, self.run
            answer = self._nodes.entries(None if writer is None else writer.last)
            if writer is None or run is None or not _continues(writer, answer):
                goal, beginnings = None, beginnings + 1
                self._start_over(answer.cluster_id, beginnings)
                continue
            goal = goal or answer
            writer.add(answer.entries)
            run.heard(answer)
            if any(map(is_write, answer.entries)):
                self._urgent, self._written_at = True, monotonic()
            if writer.last >= goal.applied:
                break
            if writer.waiting_bytes >= PIECE_BYTES:
                self._store(writer.seal())
                self.report()
        due = run.stored[0] < run.last_backup <= writer.last or writer.waiting_bytes >= LOOK_BYTES // 2
        pause_s = min(IDLE_S, max(IDLE_S_MIN, IDLE_SHARE * (self._stored_at - self._written_at)))
        if flush or due or self._urgent or monotonic() - self._stored_at >= pause_s:
            self._store(writer.seal(goal.time_ms))

    def _start_over(self, cluster_id: str, beginnings: int) -> None:
        writer = self._writer
        self._store(writer.seal() if writer is not None and writer.waiting_bytes else None)
        self._writer = None
        if beginnings > BEGINNINGS_MAX:
            message = "the nodes cut their logs before the entries can be read; see kvorum status"
            raise AdminError(message)
        self._begin(cluster_id)

    def _store(self, sealed: Sealed | None = None) -> None:
        """Store this piece, or the one that could not be stored before."""
        self._unstored = sealed or self._unstored
        if self._unstored is not None and self.run is not None:
            if self._plain_after != (last_backup := self.run.last_backup):
                self._must_take_pieces()
                self._plain_after = last_backup
            self._unstored.store(self._prefix)
            self.run.stored = self._unstored.piece.last, self._unstored.piece.until_ms
            self._unstored, self._urgent, self._stored_at = None, False, monotonic()

    def _must_take_pieces(self) -> None:
        if not self._recipients:
            refuse_if_encrypted(self._prefix)

    def _begin(self, cluster_id: str) -> None:
        """Go on at the archive's end; else after the newest backup; else from now on."""
        if isinstance(self._prefix, Directory):
            self._prefix.create()
        self._must_take_pieces()
        listing = Listing(self._prefix)
        timeline = listing.history(cluster_id).outline
        end = timeline.end
        if why := set_back(self._nodes, timeline):
            stored = (end.last, end.until_ms) if end else (timeline.last, 0)
            self.run, self._writer = Run(cluster_id, stored, stored[0], is_refused=True, waits=None), None
            with suppress(SnapshotFileError):  # the next round tries again
                listing.note_set_back(cluster_id, timeline.last)
            raise ArchiveError(why)
        answer, after = self._start(timeline)
        if answer.cluster_id != cluster_id:
            message = "the nodes belong to different clusters; see kvorum status"
            raise AdminError(message)
        run = Run(cluster_id, (after, end.until_ms if end and after == end.last else answer.time_ms), after)
        before = answer.archiver
        if end and after == end.last == before.get("stored") and suits(self._keys, before.get("keys")):
            run.keys_after = before["keys_after"]
        if end is not None and after > end.last:
            self._gap = True
            log.warning("gap: the nodes have cut entries that were not archived", first=end.last + 1, last=after)
        log.info("archiving", cluster_id=cluster_id, after=after, to=listing.history(cluster_id).folder.show(""))
        run.heard(answer)
        self._writer = ArchiveWriter(cluster_id, after, run.stored[1], self._recipients, answer.crc)
        self.run, self._stored_at, self._written_at = run, -inf, monotonic()
        self.report()  # from now on the nodes keep what is not stored

    def _start(self, timeline: Timeline) -> tuple[Answer, int]:
        """The index after which a run begins, and the answer for it. It joins the end only if a node confirms that."""
        end = timeline.end
        if end is not None:
            answer = self._nodes.entries(end.last)
            if _is_served(answer, end.last) and (answer.confirms(end.last, end.crc) or not end.crc):
                return answer, end.last
        # The entry at the backup's index is archived too: by it, a restore verifies that the two belong together.
        if timeline.backups and (after := timeline.backups[-1].index - 1) > (end.last if end else 0):
            answer = self._nodes.entries(after)
            if answer.entries:
                return answer, after
        answer = self._nodes.entries(None)
        if end is not None and answer.applied <= end.last:  # a report is an entry, so the next try begins after a gap
            self._nodes.report({"cluster_id": answer.cluster_id, "stored": answer.applied, "waits": UNCHECKED})
            message = f"the nodes have cut version {end.last}, and cannot confirm that their log continues the archive"
            raise AdminError(message)
        return answer, answer.applied

    def report(self) -> None:
        """Tell the cluster the news, if there is any: a report is a log entry."""
        if (run := self.run) is None:
            return
        (last, until_ms), window = run.stored, run.window
        if window is not None and window.first <= last:
            window = replace(window, last=last, until_ms=until_ms)
        report = {
            "cluster_id": run.cluster_id,
            "stored": last,
            "window": window and asdict(window),
            "failure": self.failure,
            "waits": run.waits,
            "doubtful": run.doubt and one_line(run.doubt),
            **({} if run.is_refused else {"keys": self._keys, "keys_after": run.keys_after}),
        }
        if report != self._reported:
            try:
                self._nodes.report(report | {"gap": self._gap})
            except AdminError as problem:
                log.debug("the cluster takes no report", problem=str(problem))
                if self.failure is not None and problem.code == "INVALID_ARGUMENT":
                    self._warn_successor(run)
            else:
                self._reported, self._gap, self._warned = report, False, None

    def _warn_successor(self, run: Run) -> None:
        """Another cluster answers while a piece of the run waits for the store. Its own last report may be green."""
        with suppress(AdminError):
            answer = self._nodes.entries(None)
            if answer.cluster_id != run.cluster_id and self._warned != (news := (answer.cluster_id, self.failure)):
                stored = answer.archiver.get("stored", answer.applied)
                self._nodes.report({"cluster_id": answer.cluster_id, "stored": stored, "failure": self.failure})
                self._warned = news


def suits(own: Sequence[str], keys: Sequence[str] | None) -> bool:
    """Whether a file for these recipients is one that an archiver with its own would have written as well."""
    return keys is not None and set(own) <= set(keys) and bool(own) == bool(keys)


def _is_served(answer: Answer, after: int) -> bool:
    return bool(answer.entries) or answer.applied == after


def _continues(writer: ArchiveWriter, answer: Answer) -> bool:
    """False if the nodes serve another cluster or another log, or have cut the entries that would show it."""
    if answer.cluster_id != writer.cluster_id or not _is_served(answer, writer.last):
        return False
    return bool(answer.confirms(writer.last, writer.crc)) or not writer.crc
