"""The files behind the real `Damage` of a simulated process, and what must always hold for its mark."""

from __future__ import annotations

import asyncio
import errno
from typing import TYPE_CHECKING, Final

from kvorum.core.damage import Condition, DamagedDataError, Fault, Finding
from kvorum.integrity.mark import decode_mark
from kvorum.storage.layout import DAMAGE_MARK, LOG

if TYPE_CHECKING:
    from kvorum.integrity.damage import Damage
    from kvorum_sim.disk import SimulatedLog
    from kvorum_sim.filesystem import SimulatedFiles
    from kvorum_sim.memory_staging import MemoryStaging
    from kvorum_sim.volume import StoreFolder

READ_S: Final = 0.02
"""How long it takes to read a file again."""


class SimulatedMarks:
    """Implements `integrity.damage.Files`. Only the current store has a mark."""

    def __init__(self, staging: MemoryStaging, log: SimulatedLog, log_files: SimulatedFiles) -> None:
        self._staging = staging
        self._log = log
        self._log_files = log_files

    @property
    def _folder(self) -> StoreFolder:
        return self._staging.engine.folder

    @property
    def store(self) -> str:
        """The name of the current store."""
        return self._folder.name

    def read_mark(self, store: str) -> str | None:
        """None if the store has no mark."""
        if store != self.store or self._folder.mark is None:
            return None
        self._reach_mark()
        return self._folder.mark

    def write_mark(self, store: str, text: str) -> None:
        """An empty text removes the mark."""
        self._reach_mark()
        if text and self._log_files.full:
            raise OSError(errno.ENOSPC, "the disk was told to be full")
        if store == self.store:
            self._folder.mark = text or None
            self._folder.was_marked_corrupt |= _names(text, Fault.CHECKSUM)

    async def read_again(self, file: str) -> None:
        """Like the real check of a table, this one does not see a wrong checksum."""
        await asyncio.sleep(READ_S)
        outage = self._folder.volume.outage
        is_unreadable = outage.log if file.startswith(f"{LOG}/") else file in map(self._folder.file_of, outage.tables)
        if is_unreadable:
            raise DamagedDataError(Finding(f"{file} cannot be read", Fault.READ, file))

    def log_keeps(self, file: str) -> bool:
        """Whether the log still has this segment."""
        return any(file == f"{LOG}/{segment.path.name}" for segment in self._log.segments())

    def _reach_mark(self) -> None:
        if self._folder.volume.outage.mark:
            self._folder.volume.fail(DAMAGE_MARK)


def judge_mark(damage: Damage, folder: StoreFolder) -> str | None:
    """What is wrong with a node's mark or condition, or None. `losses` judges the verdicts of the scan."""
    for finding in damage.findings:
        if finding.fault != Fault.OUTVOTED and (finding.fault, finding.file) not in folder.volume.failures:
            return f"is marked for what never happened: {finding}"
    if folder.was_marked_corrupt and (damage.condition == Condition.SOUND or not _names(folder.mark, Fault.CHECKSUM)):
        return "has forgotten a wrong checksum, although its store is the same"
    return None


def names_verdict(mark: str | None) -> bool:
    """Whether a mark says that its store is outvoted."""
    return _names(mark, Fault.OUTVOTED)


def _names(mark: str | None, fault: Fault) -> bool:
    findings = decode_mark(mark) if mark else []
    return any(finding.fault == fault for finding in findings)
