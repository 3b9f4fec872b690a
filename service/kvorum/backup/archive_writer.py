"""Gathers the entries of one cluster into pieces, and stores those."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple
from zlib import crc32

from kvorum.backup.archive import ROOT
from kvorum.backup.archive_pieces import ArchiveError, Piece, encode_piece
from kvorum.backup.envelope import sealed
from kvorum.backup.folders import PlaceError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvorum.backup.folders import Folder
    from kvorum.core.entries import Entry

SHELF_PIECES: Final = 1000
"""What one request lists."""
_LEVEL: Final = 1
"""Of zstd: entries get as small as with its default, in half the time."""


class Sealed(NamedTuple):
    """A piece that is ready to be stored."""

    cluster_id: str
    piece: Piece
    data: bytes

    def store(self, prefix: Folder) -> None:
        """Write the piece, which is safe to repeat. Then look it up, because the nodes cut their logs relying on it."""
        shelf, name = prefix.below(ROOT).below(self.cluster_id).below(str(self.piece.shelf)), self.piece.name
        shelf.put(name, self.data)
        with suppress(PlaceError):  # the keys may have no right to look
            if shelf.size(name) != len(self.data):
                message = f"{shelf.show(name)} cannot be written: the store has taken it, but does not have it"
                raise ArchiveError(message)


class ArchiveWriter:
    """Continues an archive: ``writer.add(entries)``, then ``writer.seal().store(prefix)``."""

    def __init__(
        self, cluster_id: str, after: int, since_ms: int, recipients: Sequence[object] = (), crc: int = 0
    ) -> None:
        """Begin after the entry with this index and CRC (0 if not known), whose state is that of ``since_ms``."""
        self.cluster_id, self._recipients = cluster_id, recipients
        self.last, self.crc = after, crc
        """Of the last entry that was added."""
        self.waiting_bytes = 0
        self._blocks: list[bytes] = []
        self._first, self._crc_before = after + 1, crc
        self._since_ms, self._until_ms = since_ms, 0
        self._shelf, self._shelved = after + 1, 0

    def add(self, entries: Sequence[Entry]) -> None:
        """Take the next entries; raises ArchiveError if they are others."""
        if not entries:
            return
        if entries[0].index != self.last + 1 or entries[-1].index != self.last + len(entries):
            message = f"entries {entries[0].index} to {entries[-1].index} are not the {len(entries)} after {self.last}"
            raise ArchiveError(message)
        times = [entry.time_ms for entry in entries]
        self._since_ms, self._until_ms = min(self._since_ms, *times), max(self._until_ms, *times)
        self._blocks.append(b"".join([entry.record for entry in entries]))
        self.waiting_bytes += len(self._blocks[-1])
        self.last, self.crc = entries[-1].index, crc32(entries[-1].record)

    def seal(self, complete_ms: int = 0) -> Sealed:
        """End a piece, even an empty one. Whatever was acknowledged until ``complete_ms`` must have been added."""
        if self._shelved >= SHELF_PIECES:
            self._shelf, self._shelved = self._first, 0
        # Only entries set the time back: the next piece would otherwise claim times that earlier ones have.
        until_ms = max(self._until_ms or self._since_ms, complete_ms)
        since_ms = min(self._since_ms, until_ms)
        piece = Piece(self._first, self.last, since_ms, until_ms, self.crc, bool(self._recipients), 0, self._shelf)
        content = encode_piece(self.cluster_id, piece, self._crc_before, self._blocks)
        data = b"".join(sealed(content, self._recipients, _LEVEL))
        self._blocks, self.waiting_bytes, self._shelved = [], 0, self._shelved + 1
        self._first, self._crc_before, self._since_ms, self._until_ms = self.last + 1, self.crc, until_ms, 0
        return Sealed(self.cluster_id, piece._replace(size=len(data)), data)
