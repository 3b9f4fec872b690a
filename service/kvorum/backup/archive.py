"""Lists the log archive beside the backups of a prefix, and reads it (docs/formats/archive.md)."""

from __future__ import annotations

import heapq
import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from itertools import takewhile
from typing import TYPE_CHECKING, Final
from zlib import crc32

from kvorum.backup.archive_pieces import ArchiveError, Piece, open_piece
from kvorum.backup.names import backups_in
from kvorum.backup.threads import ahead

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence

    from kvorum.backup.folders import Folder
    from kvorum.backup.names import Listed
    from kvorum.core.entries import Entry

ROOT: Final = "kvorum-archive"
_SECOND_MS: Final = 1000


def moment(time_ms: int) -> str:
    """A time as commands print and take it."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


@dataclass(frozen=True, slots=True)
class Window:
    """A backup, and the entries after it without a gap: each of these versions and times can be restored."""

    first: int
    last: int
    since_ms: int
    until_ms: int

    def __str__(self) -> str:
        return f"from {moment(self.since_ms)} (version {self.first}) to {moment(self.until_ms)} (version {self.last})"


class History:
    """
    The backups and the archive of one cluster, as they were when it was first asked for them.

    Pieces lie in shelves, which are listed a few at a time: an archive of months does not have to fit into memory.
    """

    def __init__(self, prefix: Folder, cluster_id: str, backups: Sequence[Listed] | None = None) -> None:
        """``backups`` are those of the prefix, if they were listed already."""
        self.cluster_id = cluster_id
        self.folder = prefix.below(ROOT).below(cluster_id)
        own = (each for each in (backups_in(prefix) if backups is None else backups) if each.cluster_id == cluster_id)
        self.backups = sorted(own, key=lambda each: (each.index, each.time))
        """By index."""
        self._spans: dict[int, Window] = {}
        """What lies in each shelf that was listed, gaps or not."""

    @cached_property
    def shelves(self) -> list[int]:
        """Ascending; empty if the cluster has no archive. No piece begins before the number of its shelf."""
        return sorted(int(name) for name in self.folder.folders() if re.fullmatch(r"[1-9][0-9]{0,18}", name))

    def on_shelf(self, shelf: int) -> list[Piece]:
        """List one shelf."""
        sizes = self.folder.below(str(shelf)).sizes()
        found = sorted(filter(None, (Piece.named(name, size, shelf) for name, size in sizes.items())))
        if found:
            since_ms, until_ms = min(each.since_ms for each in found), max(each.until_ms for each in found)
            self._spans[shelf] = Window(shelf, max(each.last for each in found), since_ms, until_ms)
        return found

    def pieces(self, reaching: int = 0) -> Iterator[Piece]:
        """Those that end at this index or later, by their first index. They may overlap."""
        waiting: list[Piece] = []
        shelves = [each for each in self.shelves if each not in self._spans or self._spans[each].last >= reaching]
        for shelf, listed in ahead(self.on_shelf, shelves):
            while waiting and waiting[0].first < shelf:
                yield heapq.heappop(waiting)
            waiting = sorted(waiting + [each for each in listed.result() if each.last >= reaching])
        yield from waiting

    @cached_property
    def windows(self) -> list[Window]:
        """Oldest first; between two of them is a gap. A backup without an archive is a window of one version."""
        found: list[Window] = []
        coming = self.backups[::-1]
        for piece in self.pieces():
            found[-1:] = [_extended(window, piece) for window in found[-1:]]
            while coming and coming[-1].index <= piece.last:
                backup = coming.pop()
                if not found or found[-1].last < backup.index:
                    found.append(_extended(_opened_by(backup, piece), piece))
        for backup in reversed(coming):
            if not found or found[-1].last < backup.index:
                found.append(_opened_by(backup, None))
        return found

    def restorable(self) -> str:
        """The windows in words, for an error."""
        if not self.windows:
            return f"there is no backup of cluster {self.cluster_id}, so nothing can be restored"
        return "a restore is possible " + ", and ".join(map(str, self.windows[-5:]))

    def backup_for(self, version: int) -> Listed:
        """The newest backup from which replay reaches this version; raises ArchiveError if there is none."""
        if not any(window.first <= version <= window.last for window in self.windows):
            message = f"version {version} is not in the archive; {self.restorable()}"
            raise ArchiveError(message)
        return [each for each in self.backups if each.index <= version][-1]

    def version_at(self, time_ms: int, identities: Sequence[object] = ()) -> int:
        """
        The last entry whose time is not after this one; where the clock was set back, that of the later pass.

        Raises:
            SnapshotFileError: No window has that time, or the piece with it cannot be read.
        """
        window = next((each for each in reversed(self.windows) if each.since_ms <= time_ms <= each.until_ms), None)
        if window is None:
            message = f"{moment(time_ms)} is not in the archive; {self.restorable()}"
            raise ArchiveError(message)
        shelves = [shelf for shelf, span in self._spans.items() if span.since_ms <= time_ms <= span.until_ms]
        around = [
            piece
            for shelf in shelves
            for piece in self.on_shelf(shelf)
            if piece.since_ms <= time_ms <= piece.until_ms and piece.first - 1 <= window.last
        ]
        if not around:
            return window.first
        piece = max(around, key=lambda each: each.last)
        _, entries = self._open(piece, self._fetch(piece), identities)
        earlier = (entry.index for entry in entries if entry.time_ms <= time_ms)
        return min(max(window.first, piece.first - 1, *earlier), window.last)

    def batches(self, after: int, up_to: int, identities: Sequence[object] = ()) -> Generator[list[Entry], None, None]:
        """
        Each entry above ``after``, up to and including ``up_to``, once and in order; a piece at a time, verified.

        Raises:
            SnapshotFileError: The place failed or the key is wrong. `ArchiveError` for a gap, and for a piece that is
                damaged or foreign unless another one has its entries.
        """
        crc, flaw = 0, None
        needed = takewhile(lambda each: each.first <= up_to, self.pieces(after + 1) if after < up_to else ())
        for piece, stored in ahead(self._fetch, (each for each in needed if each.first <= each.last), _size):
            if piece.first > after + 1:
                break
            if piece.last <= after:
                continue
            try:
                crc_before, entries = self._open(piece, stored.result(), identities)
            except ArchiveError as problem:
                flaw = str(problem)
                continue
            skipped = after + 1 - piece.first
            crc_before = crc32(entries[skipped - 1].record) if skipped else crc_before
            if crc and crc_before and crc != crc_before:
                flaw = f"{self._shelf(piece).show(piece.name)} continues another log than the piece before it"
                continue
            yield entries[skipped : up_to + 1 - piece.first]
            after, crc, flaw = piece.last, piece.crc, None
            if after >= up_to:
                return
        if after < up_to:
            flaw = flaw or f"{self.folder.show('')} has a gap: version {after + 1} is missing"
            message = f"{flaw}. Replay reaches version {after}. Unless a piece is damaged, {self.restorable()}"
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


def _extended(window: Window, piece: Piece) -> Window:
    if not piece.first - 1 <= window.last <= piece.last:
        return window
    until_ms = max(piece.until_ms, window.until_ms if piece.last == window.last else 0)
    return replace(window, last=piece.last, until_ms=until_ms)


def _opened_by(backup: Listed, piece: Piece | None) -> Window:
    """A backup's name has whole seconds on the saver's clock; a piece that reaches it may know better."""
    time_ms = int(backup.time.timestamp()) * _SECOND_MS
    if piece is not None and piece.first - 1 == backup.index:
        time_ms = piece.since_ms
    elif piece is not None and piece.first <= backup.index:
        time_ms = min(max(time_ms + _SECOND_MS, piece.since_ms), piece.until_ms)
    return Window(backup.index, backup.index, time_ms, time_ms)


def histories(prefix: Folder, backups: Sequence[Listed] | None = None) -> list[History]:
    """Those of all clusters with a backup under the prefix; the one that saved last comes last."""
    backups = backups_in(prefix) if backups is None else backups
    clusters = dict.fromkeys(each.cluster_id for each in reversed(backups))
    return [History(prefix, cluster_id, backups) for cluster_id in reversed(clusters)]
