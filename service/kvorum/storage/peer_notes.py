"""
The file ``peers.json``: how far each peer had come (docs/internals/formats/log.md).

A missing, damaged or outdated file only protects less. So no error here stops the node.
"""

from __future__ import annotations

import asyncio
import json
import zlib
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

from kvorum.core.errors import KvorumError
from kvorum.core.peer_note import PeerNote
from kvorum.storage.layout import PEER_NOTES, write_atomically

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    import structlog

    from kvorum.storage.data_directory import DataDirectory


class PeerNotesFile:
    """Reads the notes at a start, and writes them in a thread."""

    def __init__(self, directory: DataDirectory, logger: structlog.typing.FilteringBoundLogger) -> None:
        self._directory = directory
        self._file = directory.path / PEER_NOTES
        self._logger = logger
        self._writer = ThreadPoolExecutor(max_workers=1, thread_name_prefix="kvorum-peer-notes")
        self._last_write: Future[None] | None = None
        self._is_failing = False

    def read(self) -> tuple[PeerNote, ...]:
        """The notes that an earlier process has written in this cluster."""
        try:
            document = json.loads(self._path().read_bytes())
            notes = tuple(PeerNote(**peer) for peer in document["peers"])
            if document["crc32"] != _checksum(notes):
                msg = "checksum does not match"
                raise ValueError(msg)
            return notes if document["cluster_id"] == self._cluster_id() else ()
        except FileNotFoundError:
            return ()
        except (OSError, ValueError, TypeError, KeyError) as error:
            text = f"{PEER_NOTES} cannot be read: this node may miss that a peer runs on an older copy of its data"
            self._logger.warning(text, error=str(error))
            return ()

    def write(self, notes: Sequence[PeerNote]) -> None:
        """Replace the notes soon. Notes that still wait for a slow disk are dropped."""
        peers = [note._asdict() for note in notes]
        document = {"cluster_id": self._cluster_id(), "peers": peers, "crc32": _checksum(notes)}
        if self._last_write is not None:
            self._last_write.cancel()
        self._last_write = self._writer.submit(self._store, document)

    async def close(self) -> None:
        """Wait for the last write, which needs the data directory to be open."""
        self._writer.shutdown(wait=False)
        if self._last_write is not None:
            await asyncio.wrap_future(self._last_write)

    def _store(self, document: object) -> None:
        try:
            write_atomically(
                self._path(), json.dumps(document).encode() + b"\n"
            )  # only unindented JSON is encoded in C
        except (OSError, KvorumError) as error:
            if not self._is_failing:
                self._logger.warning("the notes on the peers cannot be written", file=PEER_NOTES, error=str(error))
            self._is_failing = True
        else:
            self._is_failing = False

    def _cluster_id(self) -> str:
        return (self._directory.cluster_id or b"").hex()

    def _path(self) -> Path:
        return self._directory.pin.route(self._file)


def carry_notes_over(directory: DataDirectory, cluster_id: bytes, kept: bytes) -> None:
    """
    Give the notes the id that a relocation is about to give their directory. All entries stay, so the notes stay true.

    Args:
        directory: That of a stopped node.
        cluster_id: The new id.
        kept: How every id of this cluster begins. An interrupted relocation may have left any of them in the file.

    Raises:
        OSError: The file cannot be written.
    """
    file = directory.pin.route(directory.path / PEER_NOTES)
    try:
        document = json.loads(file.read_bytes())
        noted_id = bytes.fromhex(document["cluster_id"])
    except OSError, ValueError, TypeError, KeyError:
        return  # a start warns if the file is damaged
    if noted_id.startswith(kept):
        document["cluster_id"] = cluster_id.hex()
        write_atomically(file, json.dumps(document).encode() + b"\n")


def _checksum(notes: Sequence[PeerNote]) -> int:
    return zlib.crc32(json.dumps(notes).encode())
