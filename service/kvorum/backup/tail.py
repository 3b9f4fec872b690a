"""Chooses the backup for a moment, and the entries of the archive that lead from it to that moment."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from kvorum.backup.age import WrongKeyError
from kvorum.backup.archive import histories
from kvorum.backup.archive_pieces import ArchiveError
from kvorum.config.moment import show_time
from kvorum.core.entries import entry_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.backup.archive import History, Window
    from kvorum.backup.folders import Folder
    from kvorum.backup.names import Listed
    from kvorum.core.entries import Entry
    from kvorum.core.snapshot import Manifest


class Moment(NamedTuple):
    """A time or a version; with neither, the end of the archive."""

    time_ms: int | None = None
    version: int | None = None

    def __str__(self) -> str:
        return f"version {self.version}" if self.time_ms is None else show_time(self.time_ms)

    def is_in(self, window: Window) -> bool:
        """Whether that window can restore it."""
        if self.time_ms is not None:
            return window.since_ms <= self.time_ms <= window.until_ms
        return self.version is not None and window.first <= self.version <= window.last


@dataclass(frozen=True, slots=True)
class Tail:
    """The entries after a backup, up to a version; there may be none."""

    history: History
    backup: Listed
    version: int
    time_ms: int | None
    """The moment, at which that version was the newest; None if only the version was asked for."""
    identities: Sequence[object]
    above: int = 0
    """The highest version of a related cluster under the prefix, which may have been restored from here before."""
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
        if self.version > saved.index and self._term_at(saved.index) not in {None, saved.term}:
            message = (
                f"{self.backup.name} holds entries that the cluster replaced, as a save of a directory may, so the "
                "archive does not continue it; move it away"
            )
            raise ArchiveError(message)
        for batch in self.history.batches(saved.index, self.version, self.identities):
            self.advanced(entry_bytes(batch))
            yield batch

    def _term_at(self, index: int) -> int | None:
        """None if the archive cannot tell; replay does not need that entry."""
        with suppress(ArchiveError, WrongKeyError):
            [entry] = self.history.entries(index - 1, index, self.identities)
            return entry.term
        return None


def find_tail(
    folder: Folder, backups: Sequence[Listed], named: Listed | None, moment: Moment, identities: Sequence[object]
) -> Tail | None:
    """
    What leads to a moment; None if that is the end, and the cluster has no archive.

    A time means the cluster that ran then, whatever was restored later.

    Args:
        folder: The prefix.
        backups: All that it has.
        named: The backup to begin with; the end needs one. Absent: the newest one that leads to the moment.
        moment: Where to stop.
        identities: Secret keys.

    Raises:
        SnapshotFileError: The archive does not have that moment, or several clusters do.
    """
    clusters = [each for each in histories(folder, backups) if named is None or each.cluster_id == named.cluster_id]
    time_ms, version = moment
    if moment == Moment():
        assert named is not None
        [history] = clusters
        if not history.shelves:
            return None
        window = next(each for each in history.windows if each.first <= named.index <= each.last)
        if window != history.windows[-1] or any(history.pieces(window.last + 1)):
            message = (
                f"{history.folder.show('')} has a gap after version {window.last}, so its end cannot be restored from "
                f"{named.name}. Give a time or a version: {history.restorable()}"
            )
            raise ArchiveError(message)
        time_ms, version = window.until_ms, window.last
    else:
        history = _having(moment, clusters, folder)
        version = history.version_at(time_ms, identities) if time_ms is not None else version
    assert version is not None
    backup = named or history.backup_for(version)
    if not any(each.first <= backup.index <= version <= each.last for each in history.windows):
        message = f"the archive does not lead from {backup.name} to {moment}; from the prefix, {history.restorable()}"
        raise ArchiveError(message)
    above = max(each.index for each in backups if each.origin == backup.origin)
    return Tail(history, backup, version, time_ms, identities, above)


def restorable(clusters: Sequence[History]) -> str:
    """The windows of the newest clusters, for an error."""
    return "; ".join(f"of cluster {each.cluster_id}, {each.restorable()}" for each in clusters[-4:])


def _having(moment: Moment, clusters: Sequence[History], folder: Folder) -> History:
    found = [each for each in clusters if any(map(moment.is_in, each.windows))]
    if len(found) == 1:
        return found[0]
    if found:
        names = " or ".join(folder.show(each.backups[0].name) for each in found)
        message = f"several clusters have archived {moment}; name a backup of the right one, such as {names}"
    else:
        message = f"{moment} is not in the archive of {folder.show('')}; {restorable(clusters)}"
    raise ArchiveError(message)
