"""
Says what a prefix holds, from its names alone (docs/internals/formats/archive.md).

A `Timeline` is what one cluster has left there: its windows, and what retention may delete. The `Catalogue` has the
timelines of all clusters, and says which one a restore takes. `archive.Listing` asks the store for the names.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.backup.chunks import SnapshotFileError
from kvorum.config.moment import END, show_time
from kvorum.core.life import FIRST_INDEX_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from kvorum.backup.names import Listed, Notes, Piece, Policy

_SECOND_MS: Final = 1000
_FUTURE_MS: Final = 86_400_000
"""A time that is so far ahead of all clocks comes from a wrong one, and holds nothing back."""
_NAMED_MAX: Final = 4
"""Of the clusters, windows or backups in one message."""


class ArchiveError(SnapshotFileError):
    """The archive lacks an entry, or a piece of it is damaged or foreign."""


@dataclass(frozen=True, slots=True)
class Window:
    """A backup, and the entries after it without a gap: each of these versions and times can be restored."""

    first: int
    last: int
    since_ms: int
    until_ms: int

    def __str__(self) -> str:
        since, until = show_time(self.since_ms), show_time(self.until_ms)
        return f"from {since} (version {self.first}) to {until} (version {self.last})"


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


def condensed(pieces: Iterable[Piece], backups: Sequence[Listed]) -> list[Piece]:
    """Join sorted pieces into stretches, so that a timeline of months is small. One that meets a backup stays apart."""
    indexes = sorted(each.index for each in backups)
    groups: list[list[Piece]] = []
    before = None
    for piece in pieces:
        place = bisect_left(indexes, piece.first - 1)
        apart = (place < len(indexes) and indexes[place] <= piece.last) or piece.until_ms - piece.since_ms > _FUTURE_MS
        if not apart and before is not None and before.last + 1 == piece.first and before.until_ms == piece.since_ms:
            groups[-1][1] = piece
        else:
            groups.append([piece, piece])
        before = None if apart else piece
    return [first._replace(last=last.last, until_ms=last.until_ms, crc=last.crc) for first, last in groups]


class Timeline:
    """The backups and pieces of one cluster."""

    def __init__(self, cluster_id: str, backups: Iterable[Listed], stretches: Iterable[Piece] = ()) -> None:
        self.cluster_id = cluster_id
        self.backups = sorted((each for each in backups if each.cluster_id == cluster_id), key=_order)
        """By index: a stale save or a wrong clock gives older data a later time."""
        self.stretches = sorted(stretches)
        self.end = max(self.stretches, key=lambda each: (each.last, each.until_ms), default=None)
        """The stretch that reaches furthest."""
        self.last = max([self.end.last if self.end else 0, *(each.index for each in self.backups[-1:])])
        """The highest version that it has."""

    @cached_property
    def windows(self) -> list[Window]:
        """Oldest first; between two of them is a gap. A backup without an archive is a window of one version."""
        found: list[Window] = []
        coming = self.backups[::-1]
        for piece in self.stretches:
            found[-1:] = [_extended(window, piece) for window in found[-1:]]
            while coming and coming[-1].index <= piece.last:
                backup = coming.pop()
                if not found or found[-1].last < backup.index:
                    found.append(_extended(_opened_by(backup, piece), piece))
        for backup in reversed(coming):
            if not found or found[-1].last < backup.index:
                found.append(_opened_by(backup, None))
        return found

    @property
    def active_ms(self) -> int:
        """Until when the cluster is known to have run."""
        return max([self.end.until_ms if self.end else 0, *(each.time_ms + _SECOND_MS for each in self.backups)])

    def window_of(self, moment: Moment) -> Window | None:
        """The newest one that has this moment."""
        return next(filter(moment.is_in, reversed(self.windows)), None)

    def leads(self, backup: Listed, version: int) -> bool:
        """Whether replay gets from that backup to this version."""
        return any(each.first <= backup.index <= version <= each.last for each in self.windows)

    def restorable(self) -> str:
        """The windows in words, for an error. Spans come before lone backups, and new ones before old ones."""
        if not self.windows:
            return f"there is no backup of cluster {self.cluster_id}, so nothing can be restored"
        spans = [each for each in reversed(self.windows) if each.first < each.last or each.since_ms < each.until_ms]
        lone = [each for each in reversed(self.windows) if each not in spans]
        shown = [*map(str, spans[:_NAMED_MAX])]
        shown += [f"at {show_time(each.since_ms)} (version {each.first})" for each in lone[:1]]
        more = len(self.windows) - len(shown)
        return f"a restore is possible {', and '.join(shown)}" + f"; kvorum snapshot list has {more} more" * (more > 0)

    def backup_for(self, version: int) -> Listed:
        """The newest backup from which replay reaches this version; raises ArchiveError if there is none."""
        if self.window_of(Moment(version=version)) is None:
            message = f"version {version} is not in the archive; {self.restorable()}"
            raise ArchiveError(message)
        return [each for each in self.backups if each.index <= version][-1]

    def version_before(self, time_ms: int, window: Window) -> int:
        """Return the version at a time in this window that no piece covers: the lost piece had no entries."""
        earlier = (each.last for each in self.stretches if each.until_ms <= time_ms and each.last <= window.last)
        return max([window.first, *earlier])

    def expired(
        self, policies: Sequence[Policy], saved: Listed, now_ms: int, cluster_ms: int
    ) -> tuple[list[Listed], int]:
        """
        The backups that no policy keeps, oldest first; and the version before which no piece is needed.

        Only backups before ``saved`` may go. With an archive, an age keeps moments and not backups: the oldest moment
        needs the backup before it. ``now_ms`` is the caller's time, and ``cluster_ms`` the cluster's or 0.
        """
        earlier = [each for each in self.backups if _order(each) < _order(saved)] if policies else []
        count = max((each.backups for each in policies), default=0)
        whole = [each for each in earlier if each.size]  # an empty file takes the place of no backup
        kept = whole[max(0, len(whole) + 1 - count) :]
        gone = earlier[: earlier.index(kept[0])] if kept else earlier
        if age_ms := max((each.age_s for each in policies), default=0) * _SECOND_MS:
            if self.stretches:
                needless = self._needless(age_ms, saved, now_ms, cluster_ms)
                gone = [each for each in gone if each in needless]
            else:
                gone = [each for each in gone if min(now_ms, max(cluster_ms, saved.time_ms)) - each.time_ms > age_ms]
        return gone, min(each.index for each in self.backups if each not in gone)

    def _needless(self, age_ms: int, saved: Listed, now_ms: int, cluster_ms: int) -> list[Listed]:
        """The old backups before the last one that is old both by its saver's clock and by the cluster's."""
        since_ms, until_ms = min(now_ms, cluster_ms or now_ms) - age_ms, max(now_ms, cluster_ms) + _FUTURE_MS
        kept = next((each.last for each in self.stretches if since_ms < each.until_ms < until_ms), saved.index)
        old = [each for each in self.backups if each.size and each.index <= kept and each.time_ms < since_ms]
        before = self.backups[: self.backups.index(old[-1])] if old else []
        return [each for each in before if not since_ms <= each.time_ms < until_ms]


class Catalogue:
    """All clusters of a prefix."""

    def __init__(self, timelines: Iterable[Timeline], notes: Notes, shown: str = "") -> None:
        """``shown`` is the name of the prefix. Messages name backups with it, as commands take them."""
        self._shown = shown
        self._timelines, self._notes = {each.cluster_id: each for each in timelines}, notes
        self._backups = sorted(backup for each in self._timelines.values() for backup in each.backups)
        self.last_saver = self._timelines[self._backups[-1].cluster_id] if self._backups else None
        """The cluster that a restore takes, unless there is `doubt`."""

    def doubt(self, cluster_id: str | None = None) -> str | None:
        """Why a restore cannot choose a cluster, or would not choose this one. It follows the name of the prefix."""
        if (chosen := self.last_saver) is None:
            return None
        last = self._backups[-1]
        since = min(each.time for each in chosen.backups)
        others = [each for each in self._timelines.values() if each is not chosen]
        rivals = [
            each
            for each in others
            if any(not last.is_kin(backup.origin) or backup.time > since for backup in each.backups)
            or (each.backups and each.end and each.end.until_ms > chosen.active_ms)
        ]
        if rivals:
            names = " or ".join(
                self._shown + each.backups[-1].name + " (this cluster)" * (each.cluster_id == cluster_id)
                for each in [chosen, *reversed(rivals)][:_NAMED_MAX]
            )
            return (
                "holds backups of clusters that are unrelated or saved side by side. Until the wrong clusters' backups "
                f"are moved away, a restore must name a backup, with --at {END} for its archive: {names}"
            )
        name = self._shown + chosen.backups[-1].name
        for each in others:
            if not each.backups and each.stretches and each.stretches[0].until_ms > chosen.active_ms:
                return (
                    f"has the archive of cluster {each.cluster_id}, which ran last, but no backup of it. To go back to "
                    f"the cluster before, name {name} with --at {END}, or move kvorum-archive/{each.cluster_id} away"
                )
        if self.set_back(chosen.cluster_id):
            saved_last = f" {self._shown}{last.name} was saved last." if last != chosen.backups[-1] else ""
            return (
                f"holds two logs of cluster {chosen.cluster_id}, whose volumes were set back to a copy. Save and "
                f"archive to another prefix. A restore must name a backup: {name} has the highest version.{saved_last}"
            )
        if cluster_id not in {None, chosen.cluster_id}:
            return f"has a later backup of another cluster, {name}, and a restore would take that"
        return None

    def set_back(self, cluster_id: str) -> int:
        """The last version of a log that this cluster has given up, until it has saved a higher one; otherwise 0."""
        timeline, last = self.timeline(cluster_id), self._notes.set_back.get(cluster_id, 0)
        return last if timeline.last >= last and all(each.index <= last for each in timeline.backups) else 0

    def timeline(self, cluster_id: str) -> Timeline:
        """An empty one for a cluster that has left nothing."""
        return self._timelines.get(cluster_id) or Timeline(cluster_id, ())

    @property
    def highest_version(self) -> int:
        """That any cluster of the prefix is known to have had. A restored cluster begins above it."""
        versions = [*(each.last for each in self._timelines.values()), *self._notes.restored]
        return max((each for each in versions if each < FIRST_INDEX_MAX), default=0)


def having(moment: Moment, timelines: Sequence[Timeline], shown: str) -> Timeline:
    """
    The cluster that has this moment, whatever was restored later. ``shown`` is the name of the prefix.

    Raises:
        ArchiveError: None has it, or several do.
    """
    found = [each for each in timelines if each.window_of(moment)]
    if len(found) == 1:
        return found[0]
    end_ms = max(window.until_ms for each in timelines for window in each.windows)
    if found:
        names = " or ".join(shown + each.backups[0].name for each in found)
        message = f"several clusters have archived {moment}; name a backup of the right one, such as {names}"
    elif moment.time_ms is not None and moment.time_ms > end_ms:
        message = (
            f"{moment} is not in the archive of {shown}, which ends at {show_time(end_ms)}. If nobody wrote in "
            f"between, --at {END} (restore.at={END}) gives the same data. Otherwise, {restorable(timelines)}"
        )
    else:
        message = f"{moment} is not in the archive of {shown}; {restorable(timelines)}"
    raise ArchiveError(message)


def restorable(timelines: Sequence[Timeline]) -> str:
    """The windows of the clusters that saved last, newest first, for an error."""
    return "; ".join(f"of cluster {each.cluster_id}, {each.restorable()}" for each in timelines[::-1][:_NAMED_MAX])


def _order(backup: Listed) -> tuple[int, int, str]:
    return backup.index, backup.time_ms, backup.name


def _extended(window: Window, piece: Piece) -> Window:
    if not piece.first - 1 <= window.last <= piece.last:
        return window
    until_ms = max(piece.until_ms, window.until_ms if piece.last == window.last else 0)
    return replace(window, last=piece.last, until_ms=until_ms)


def _opened_by(backup: Listed, piece: Piece | None) -> Window:
    """A backup's name has whole seconds on the saver's clock; a piece that reaches it may know better."""
    time_ms = backup.time_ms
    if piece is not None and piece.first - 1 == backup.index:
        time_ms = piece.since_ms
    elif piece is not None and piece.first <= backup.index:
        time_ms = min(max(time_ms + _SECOND_MS, piece.since_ms), piece.until_ms)
    return Window(backup.index, backup.index, time_ms, time_ms)
