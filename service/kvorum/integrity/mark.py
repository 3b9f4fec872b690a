"""
The file ``DAMAGED``, which carries a node's findings over a restart (docs/internals/formats/store.md#the-damage-mark).

The mark lies in the store's directory. So it goes with the store: into a copy of the volume, and away when a snapshot
replaces the store.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from kvorum.core.damage import Fault, Finding
from kvorum.storage.faults import finding_in
from kvorum.storage.file_check import check_files
from kvorum.storage.layout import DAMAGE_MARK, LOG, write_atomically

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from kvorum.storage.data_directory import DataDirectory
    from kvorum.storage.staging import StagedStores
    from kvorum.storage.wal.segmented_log import SegmentedLog

UNKNOWN_CAUSE: Final = f"the store's file {DAMAGE_MARK} does not say what was found"


def encode_mark(findings: Iterable[Finding]) -> str:
    """One line for each finding."""
    lines = []
    for finding in findings:
        cause, offset = " ".join(finding.cause.splitlines()), "-" if finding.offset is None else finding.offset
        lines.append(f"{cause}\t{finding.fault}\t{finding.file}\t{offset}\n")
    return "".join(lines)


def decode_mark(text: str) -> list[Finding]:
    """At least one finding."""
    return [_decode_line(line.strip()) for line in text.strip().split("\n")]


def _decode_line(line: str) -> Finding:
    with contextlib.suppress(ValueError):
        cause, fault, file, offset = line.rsplit("\t", 3)
        return Finding(cause, Fault(fault), file, None if offset == "-" else int(offset))
    # 0.10.0 wrote only its first cause. Any other damage may have followed, so such a mark lasts.
    of_rocksdb = finding_in(line)
    if of_rocksdb is not None and of_rocksdb.fault == Fault.CHECKSUM:
        return of_rocksdb  # it names the table, so the node may rebuild by itself
    return Finding(line or UNKNOWN_CAUSE, Fault.CHECKSUM)


class MarkedFiles:
    """Implements `damage.Files` on a data directory."""

    def __init__(self, directory: DataDirectory, stores: StagedStores, log: SegmentedLog) -> None:
        self._directory = directory
        self._stores = stores
        self._log = log

    @property
    def store(self) -> str:
        """The name of the current store's directory."""
        return self._directory.state_path.name

    def read_mark(self, store: str) -> str | None:
        """None if there is no mark."""
        try:
            return self._route(store).read_text("utf-8", "replace")
        except FileNotFoundError:
            return None

    def write_mark(self, store: str, text: str) -> None:
        """An empty text removes the mark. If a power cut brings that mark back, its files are read once more."""
        if text:
            write_atomically(self._route(store), text.encode("utf-8", "replace"))
        else:
            self._route(store).unlink(missing_ok=True)

    async def read_again(self, file: str) -> None:
        """Read a file in a thread, past the page cache."""
        await asyncio.to_thread(sum, check_files(self._directory, self._stores, self._log, only=file))

    def log_keeps(self, file: str) -> bool:
        """Whether the log still has this segment."""
        return any(file == f"{LOG}/{segment.path.name}" for segment in self._log.segments())

    def _route(self, store: str) -> Path:
        return self._directory.pin.route(self._directory.path / store / DAMAGE_MARK)
