"""Lists a prefix for the catalogue, and reads the log archive in it (docs/internals/formats/archive.md)."""

from __future__ import annotations

import heapq
import re
from bisect import bisect_right
from contextlib import contextmanager, suppress
from functools import cached_property
from itertools import takewhile
from typing import TYPE_CHECKING, Final
from zlib import crc32

from kvorum.backup.age import WrongKeyError
from kvorum.backup.archive_pieces import Piece, open_piece
from kvorum.backup.catalogue import ArchiveError, Catalogue, Moment, Timeline, condensed
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.names import Notes, backups_in, backups_named, restored_note, set_back_note
from kvorum.backup.threads import ahead
from kvorum.config.moment import show_time

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence

    from kvorum.backup.catalogue import Window
    from kvorum.backup.folders import Folder
    from kvorum.backup.names import Listed
    from kvorum.core.entries import Entry

ROOT: Final = "kvorum-archive"
_OUTLINE_SHELVES: Final = 8
"""Listed before the newest backup's shelf: of two archivers, the one with the older shelf may have got further."""


class Listing:
    """The names in a prefix. The archive of a cluster is listed when it is first needed."""

    def __init__(self, folder: Folder) -> None:
        sizes = folder.sizes()
        self.folder, self.backups, self.notes = folder, backups_named(sizes), Notes.named(sizes)
        self._histories: dict[str, History] = {}

    def history(self, cluster_id: str) -> History:
        """An empty one for a cluster that has left nothing."""
        if cluster_id not in self._histories:
            self._histories[cluster_id] = History(self.folder, cluster_id, self.backups)
        return self._histories[cluster_id]

    @property
    def histories(self) -> list[History]:
        """Return the histories of all clusters with a backup; the one that saved last comes last."""
        return [*map(self.history, reversed(dict.fromkeys(each.cluster_id for each in reversed(self.backups))))]

    def catalogue(self, whole: str | None = None) -> Catalogue:
        """Return a catalogue with the whole timeline of the cluster ``whole``, and the outlines of all others."""
        archived = [name for name in self.folder.below(ROOT).folders() if re.fullmatch(r"[0-9a-f]{32}", name)]
        clusters = map(self.history, dict.fromkeys([*(each.cluster_id for each in self.backups), *archived]))
        timelines = [each.timeline if each.cluster_id == whole else each.outline for each in clusters]
        return Catalogue(timelines, self.notes, self.folder.show(""))

    def note_set_back(self, cluster_id: str, last: int) -> None:
        """Leave word that the cluster has given up a log, of which the prefix has versions up to this one."""
        if self.notes.set_back.get(cluster_id, 0) < last:
            self.notes.set_back[cluster_id] = last
            self.folder.put(set_back_note(cluster_id, last), b"")

    def note_restored(self, first: int) -> None:
        """Leave word of a new cluster's first version, for the case that it never saves."""
        self.folder.put(restored_note(first), b"")
        with suppress(SnapshotFileError):
            for earlier in filter(first.__gt__, self.notes.restored):
                self.folder.delete(restored_note(earlier))


class History:
    """
    Reads the archive of one cluster. Its `timeline` is as it was when it was first asked for.

    Pieces lie in shelves, which are listed a few at a time: an archive of months does not have to fit into memory.
    """

    def __init__(self, prefix: Folder, cluster_id: str, backups: Sequence[Listed] | None = None) -> None:
        """``backups`` are those of the prefix, if they were listed already."""
        self.cluster_id, self._prefix = cluster_id, prefix
        self.folder = prefix.below(ROOT).below(cluster_id)
        self.backups = Timeline(cluster_id, backups_in(prefix) if backups is None else backups).backups
        self._stretches: dict[int, list[Piece]] = {}
        """Of each shelf that was listed."""

    @cached_property
    def shelves(self) -> list[int]:
        """Ascending; empty if the cluster has no archive. No piece begins before the number of its shelf."""
        return sorted(int(name) for name in self.folder.folders() if re.fullmatch(r"[1-9][0-9]{0,18}", name))

    @cached_property
    def timeline(self) -> Timeline:
        """The timeline of all shelves."""
        return self._timeline(self.shelves)

    @cached_property
    def outline(self) -> Timeline:
        """The timeline of the first shelf and from near the newest backup on: a few requests for any archive."""
        newest = bisect_right(self.shelves, self.backups[-1].index) if self.backups else len(self.shelves)
        return self._timeline([*self.shelves[:1], *self.shelves[max(1, newest - _OUTLINE_SHELVES) :]])

    @property
    def windows(self) -> list[Window]:
        """See `Timeline`."""
        return self.timeline.windows

    def restorable(self) -> str:
        """See `Timeline`."""
        return self.timeline.restorable()

    def show(self, backup: Listed) -> str:
        """The path or URL of a backup, as commands take it."""
        return self._prefix.show(backup.name)

    def backup_for(self, version: int) -> Listed:
        """See `Timeline`."""
        return self.timeline.backup_for(version)

    def _timeline(self, shelves: Sequence[int]) -> Timeline:
        for _, listed in ahead(self.on_shelf, [each for each in shelves if each not in self._stretches]):
            listed.result()
        return Timeline(self.cluster_id, self.backups, (each for shelf in shelves for each in self._stretches[shelf]))

    def on_shelf(self, shelf: int) -> list[Piece]:
        """List one shelf."""
        sizes = self.folder.below(str(shelf)).sizes()
        found = sorted(filter(None, (Piece.named(name, size, shelf) for name, size in sizes.items())))
        self._stretches[shelf] = condensed(found, self.backups)
        return found

    def pieces(self, reaching: int = 0) -> Iterator[Piece]:
        """Yield the pieces that end at ``reaching`` or later, ordered by their first index. They may overlap."""
        waiting: list[Piece] = []
        known = self._stretches
        shelves = [n for n in self.shelves if n not in known or any(each.last >= reaching for each in known[n])]
        for shelf, listed in ahead(self.on_shelf, shelves):
            while waiting and waiting[0].first < shelf:
                yield heapq.heappop(waiting)
            waiting = sorted(waiting + [each for each in listed.result() if each.last >= reaching])
        yield from waiting

    @contextmanager
    def blaming_retention(self, backup: Listed | None) -> Iterator[None]:
        """Reword an error if the backup that the reader builds on has left the prefix meanwhile."""
        try:
            yield
        except SnapshotFileError as problem:
            message = None
            with suppress(SnapshotFileError):
                if backup is not None and backup not in (now := History(self._prefix, self.cluster_id)).backups:
                    message = (
                        f"retention, or somebody, has deleted {self.show(backup)} and its part of the "
                        f"archive during this command. Now {now.restorable()}. To read the oldest moments, stop the "
                        "archiver and the saves first"
                    )
            if message is None:
                raise
            raise ArchiveError(message) from problem

    def version_at(self, time_ms: int, identities: Sequence[object] = ()) -> int:
        """
        The last entry whose time is not after this one; where the clock was set back, that of the later pass.

        Raises:
            SnapshotFileError: No window has that time, or no piece with it can be read.
        """
        if (window := self.timeline.window_of(Moment(time_ms))) is None:
            message = f"{show_time(time_ms)} is not in the archive; {self.restorable()}"
            raise ArchiveError(message)

        def covers(piece: Piece) -> bool:
            return piece.since_ms <= time_ms <= piece.until_ms and piece.first - 1 <= window.last

        if not (stretches := [*filter(covers, self.timeline.stretches)]):
            return self.timeline.version_before(time_ms, window)
        reach = max(window.first, *(each.first - 1 for each in stretches))
        with self.blaming_retention(self.backup_for(reach)):
            shelves = {each.shelf for each in stretches}
            around = [piece for shelf in shelves for piece in self.on_shelf(shelf) if covers(piece)]
            around.sort(key=lambda each: -each.last)
            problems: list[SnapshotFileError] = []
            for piece in (each for each in around if each.last >= around[0].first - 1):
                try:
                    _, entries = self._open(piece, self._fetch(piece), identities)
                except (ArchiveError, WrongKeyError) as problem:
                    problems.append(problem)
                    continue
                if problems and piece.until_ms == time_ms:  # the piece that failed may go on at this very time
                    continue
                earlier = (entry.index for entry in entries if entry.time_ms <= time_ms)
                return min(max(window.first, piece.first - 1, *earlier), window.last)
            raise problems[0] if problems else ArchiveError(f"the piece with {show_time(time_ms)} is gone")

    def batches(
        self, after: int, up_to: int, identities: Sequence[object] = (), crc: int = 0
    ) -> Generator[list[Entry]]:
        """
        Each entry above ``after``, up to and including ``up_to``, once and in order; a piece at a time, verified.

        ``crc`` is that of the entry at ``after``, if the first piece is to be checked against it.

        Raises:
            SnapshotFileError: The place failed, or there is a gap. Also for a piece that is damaged, foreign or under
                another key, unless another piece has its entries.
        """
        flaw: SnapshotFileError | None = None
        needed = takewhile(lambda each: each.first <= up_to, self.pieces(after + 1) if after < up_to else ())
        for piece, stored in ahead(self._fetch, (each for each in needed if each.first <= each.last), _size):
            if piece.first > after + 1:
                break
            if piece.last <= after:
                continue
            try:
                crc_before, entries = self._open(piece, stored.result(), identities)
            except (ArchiveError, WrongKeyError) as problem:
                flaw = problem
                continue
            skipped = after + 1 - piece.first
            crc_before = crc32(entries[skipped - 1].record) if skipped else crc_before
            if crc and crc != crc_before:
                does = "continues another log than" if crc_before else "cannot be shown to continue"
                flaw = ArchiveError(f"{self._shelf(piece).show(piece.name)} {does} the piece before it")
                continue
            yield entries[skipped : up_to + 1 - piece.first]
            after, crc, flaw = piece.last, piece.crc, None
            if after >= up_to:
                return
        if isinstance(flaw, WrongKeyError):
            raise flaw
        if after < up_to:
            why = flaw or f"{self.folder.show('')} has a gap: version {after + 1} is missing"
            message = f"{why}. Replay reaches version {after}. Unless a piece is damaged, {self.restorable()}"
            raise ArchiveError(message)

    def entries(self, after: int, up_to: int, identities: Sequence[object] = ()) -> Iterator[Entry]:
        """`batches`, one entry at a time."""
        for batch in self.batches(after, up_to, identities):
            yield from batch

    def _shelf(self, piece: Piece) -> Folder:
        return self.folder.below(str(piece.shelf))

    def _fetch(self, piece: Piece) -> bytes:
        return b"".join(self._shelf(piece).read(piece.name))

    def _open(self, piece: Piece, stored: bytes, identities: Sequence[object]) -> tuple[int, list[Entry]]:
        return open_piece(stored, self._shelf(piece).show(piece.name), self.cluster_id, piece, identities)


def _size(piece: Piece) -> int:
    return piece.size


def histories(prefix: Folder) -> list[History]:
    """See `Listing.histories`."""
    return Listing(prefix).histories
