"""Chooses the backup for a moment, and the entries of the archive that lead from it to that moment."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING, Final
from zlib import crc32

from kvorum.backup.age import WrongKeyError
from kvorum.backup.catalogue import ArchiveError, Moment, having
from kvorum.core.entries import entry_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.backup.archive import History, Listing
    from kvorum.backup.names import Listed
    from kvorum.core.entries import Entry
    from kvorum.core.snapshot import Manifest

_AHEAD_MS: Final = 60_000
"""A manifest whose time is so far after its save has the time of a wrong clock, which the log may have corrected."""


@dataclass(frozen=True, slots=True)
class Tail:
    """The entries after a backup, up to a version; there may be none."""

    history: History
    backup: Listed
    version: int
    time_ms: int | None
    """The moment, at which that version was the newest; None if only the version was asked for."""
    identities: Sequence[object]
    advanced: Callable[[int], None] = lambda _: None
    """Called with each number of bytes of entries."""

    def batches(self, saved: Manifest) -> Iterator[list[Entry]]:
        """The entries, verified; raises SnapshotFileError if one is missing, or the backup is another one."""
        if (saved.cluster_id.hex(), saved.index) != (self.backup.cluster_id, self.backup.index):
            message = (
                f"{self.backup.name} holds another backup than its name says, index {saved.index} of cluster "
                f"{saved.cluster_id.hex()}; move it away"
            )
            raise ArchiveError(message)
        with self.history.blaming_retention(self.backup):
            for batch in self.history.batches(saved.index, self.version, self.identities, self._joint(saved)):
                self.advanced(entry_bytes(batch))
                yield batch

    def _joint(self, saved: Manifest) -> int:
        """Verify that the archive continues this backup. Returns the CRC of its last entry, or 0 if no piece has it."""
        index, history = saved.index, self.history
        time_ms = saved.time_ms if saved.time_ms < self.backup.time_ms + _AHEAD_MS else 0
        near = [*takewhile(lambda each: each.first <= index + 1, history.pieces(index))]
        if any(each.first <= index for each in near):
            try:
                [entry] = history.entries(index - 1, index, self.identities)
            except ArchiveError, WrongKeyError:
                if self.version == index:  # nothing is replayed
                    return 0
                raise
            if entry.term == saved.term and time_ms in {0, entry.time_ms}:
                return crc32(entry.record)
        elif self.version == index:
            return 0
        elif not any(each.shelf == index + 1 for each in near):
            message = (
                f"the piece with version {index} is missing, so nothing shows that the archive continues "
                f"{history.show(self.backup)}; name that backup without --at to restore it as it is"
            )
            raise ArchiveError(message)
        else:  # an archiver began right after it, so there is only the order of terms and times
            [entry] = history.entries(index, index + 1, self.identities)
            if entry.term >= saved.term and entry.time_ms >= time_ms:
                return 0
        message = (
            f"{history.show(self.backup)} holds entries that the archive's log does not have: the volumes were set "
            "back to a copy, or it was saved from the directory of a deposed leader. Name that backup without --at to "
            "restore it as it is, or an earlier one with --at to replay the archive"
        )
        raise ArchiveError(message)


def find_tail(listing: Listing, named: Listed | None, moment: Moment, identities: Sequence[object]) -> Tail | None:
    """
    What leads to a moment; None if that is the end, and the cluster has no archive.

    Args:
        listing: Of the prefix.
        named: The backup to begin with; the end needs one. Absent: the newest one that leads to the moment.
        moment: Where to stop.
        identities: Secret keys.

    Raises:
        SnapshotFileError: The archive does not have that moment, or several clusters do.
    """
    clusters = listing.histories if named is None else [listing.history(named.cluster_id)]
    time_ms, version = moment
    if moment == Moment():
        assert named is not None
        [history] = clusters
        if not history.shelves:
            return None
        window = history.timeline.window_of(Moment(version=named.index))
        assert window is not None
        if window.last < history.timeline.last:
            message = (
                f"{history.folder.show('')} has a gap after version {window.last}, so its end cannot be restored from "
                f"{named.name}. Give a time or a version: {history.restorable()}"
            )
            with history.blaming_retention(named):
                raise ArchiveError(message)
        time_ms, version = window.until_ms, window.last
    else:
        with clusters[-1].blaming_retention(named):
            timeline = having(moment, [each.timeline for each in clusters], listing.folder.show(""))
        history = listing.history(timeline.cluster_id)
        version = history.version_at(time_ms, identities) if time_ms is not None else version
    assert version is not None
    backup = named or history.backup_for(version)
    if not history.timeline.leads(backup, version):
        message = f"the archive does not lead from {backup.name} to {moment}; from the prefix, {history.restorable()}"
        raise ArchiveError(message)
    return Tail(history, backup, version, time_ms, identities)
