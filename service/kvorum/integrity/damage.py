"""
Decides whether this node is sound, damaged or stuck (integrity/DESIGN.md#damaged-nodes).

A damaged node keeps running for the sake of its vote. Storage can also fail reads on all nodes at once, and come back.
So a failed read counts only until the file can be read again. A replica that the scan has outvoted is damaged too.
"""

from __future__ import annotations

import asyncio
import contextlib
from math import inf
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvorum.core.damage import Condition, DamagedDataError, Fault, Finding
from kvorum.core.errors import REBUILD, StorageFailedError
from kvorum.integrity.mark import UNKNOWN_CAUSE, decode_mark, encode_mark
from kvorum.observe.metrics import Metric, counter, gauge
from kvorum.statemachine.reads.ranges import MissingRowError
from kvorum.storage.faults import damage_behind, is_like_an_outage
from kvorum.storage.layout import DAMAGE_MARK, LOG, STORE_NAME

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable, Iterator

    from structlog.typing import FilteringBoundLogger

READ_AGAIN_S: Final = 3.0
READ_AGAIN_FACTOR: Final = 10
"""The pause after unreadable files were tried: these seconds, and at least so many times as long as the attempt."""

_IF_IT_LASTS: Final = (
    "Keep the volume during an outage (docs/operations/damage.md#a-read-that-fails). A file that stays unreadable on "
    "working storage is damaged: btrfs, ZFS and a bad sector report damage in this way. Only then"
)
_SAVE_FIRST: Final = (
    "save a backup from this node, which may hold the only right copy "
    "(docs/operations/runbooks.md#kvorumreplicasdiffer). Then"
)

_OUTVOTED: Final = Finding("a scan has found that it differs from the data on which a majority agrees", Fault.OUTVOTED)

_LOST_ROW: Final = Finding("a write needs the value of a key, and the store has lost it", Fault.CHECKSUM)

_UNREAD_MARK: Final = Finding(UNKNOWN_CAUSE, Fault.READ, DAMAGE_MARK)
"""Stands for the findings of a mark that cannot be read itself."""


class Files(Protocol):
    """What `Damage` needs of a node's disk. The calls for the mark may raise OSError."""

    @property
    def store(self) -> str:
        """The name of the current store."""
        ...

    def read_mark(self, store: str) -> str | None:
        """None if the store has no mark."""
        ...

    def write_mark(self, store: str, text: str) -> None:
        """An empty text removes the mark."""
        ...

    async def read_again(self, file: str) -> None:
        """Read a file past the caches. Raises DamagedDataError unless the file is readable, or no longer needed."""
        ...

    def log_keeps(self, file: str) -> bool:
        """Whether the log still has this segment."""
        ...


class Member(Protocol):
    """What `Damage` needs of a node's consensus."""

    clock: Callable[[], float]

    @property
    def create_task(self) -> Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]:
        """What such a task raises ends the process."""
        ...

    @property
    def can_leave_work_to_peers(self) -> bool:
        """Whether other nodes could serve with this node's vote."""
        ...

    @property
    def is_sole_voter(self) -> bool:
        """Whether no other node votes."""
        ...

    def condition_changed(self) -> None:
        """Act on the new `Damage.condition`."""
        ...


def with_advice(error: BaseException, advice: str) -> BaseException:
    """For damage, an error that says what to do. Any other error stays as it is."""
    if (finding := damage_behind(error)) is None:
        return error
    if finding.fault == Fault.READ:
        advice = f"check the storage, and start the node again once the storage works. {_IF_IT_LASTS}: {advice}"
    return DamagedDataError(finding, f"the data of this node is damaged: {finding.cause}; {advice}")


def _drop_frames(error: BaseException | None) -> None:
    """The frames of a failed read hold its iterators, and those hold tables. The finding says all that is of use."""
    while error is not None:
        error.__traceback__, error = None, error.__context__


class Damage:
    """
    Implements `core.damage.DamageMonitor`. Whoever fails to read a file shows the error to `report_if_damage`.

    The node is sound exactly while there are no findings. A stuck node stays stuck until its process ends, or until
    its store is replaced.
    """

    _member: Member

    def __init__(self, files: Files, advice: str, logger: FilteringBoundLogger) -> None:
        self._files = files
        self._advice = advice
        """What an operator does about lasting damage."""
        self._logger = logger
        self.condition: str = Condition.SOUND
        self._findings: dict[tuple[Fault, str], Finding] = {}
        """The first finding of each fault and file."""
        self._inherited: set[Finding] = set()
        """The findings that an earlier process has made, and that have not passed since."""
        self._stuck_by: Finding | None = None
        self._store = files.store
        """The store to which the findings belong."""
        self._is_saved = True
        self._reading: asyncio.Task[None] | None = None
        self._read_at = -inf
        self._passed_total = 0

    def attach(self, member: Member) -> None:
        """Take up the mark of an earlier process. Call it once, before anything else."""
        self._member = member
        try:
            self._load()
        except OSError:
            self._add(_UNREAD_MARK)
            self._inherited.add(_UNREAD_MARK)

    @property
    def findings(self) -> list[Finding]:
        """In the order of `Fault`."""
        return [finding for fault in Fault for finding in self._findings.values() if finding.fault == fault]

    @property
    def is_outvoted(self) -> bool:
        """Whether the scan has found that a majority agrees on other data."""
        return (_OUTVOTED.fault, _OUTVOTED.file) in self._findings

    @property
    def has_bad_file(self) -> bool:
        """Whether a file has a wrong checksum, or cannot be read."""
        return any(finding.fault != Fault.OUTVOTED for finding in self._findings.values())

    @property
    def may_be_in_table(self) -> bool:
        """Whether a compaction could meet the damage."""
        if not self._findings:
            return False
        return any(finding.may_be_in_table or finding is _UNREAD_MARK for finding in self._findings.values())

    @property
    def gains_by_giving_up(self) -> bool:
        """Whether peers or a restart can replace a store that takes no writes. Otherwise its reads are all there is."""
        only_reads_failed = all(finding.fault != Fault.CHECKSUM for finding in self._findings.values())
        return self._member.can_leave_work_to_peers or only_reads_failed

    def report_if_damage(self, error: BaseException) -> bool:
        """Mark the node if damage has caused an error; returns whether it has."""
        if (finding := damage_behind(error)) is None:
            return False
        _drop_frames(error)
        # A long read may still use a store that a snapshot has replaced.
        folder = finding.file.partition("/")[0]
        if folder == self._files.store or not STORE_NAME.fullmatch(folder):
            self._mark(finding)
        return True

    def take_verdict(self, store: str, *, is_outvoted: bool) -> None:
        """Mark the node as the scan has judged a store, unless a snapshot has replaced that store."""
        if store != self._files.store or is_outvoted == self.is_outvoted:
            return
        if is_outvoted:
            self._mark(_OUTVOTED)
        else:
            self._logger.info("no majority outvotes this node any more")
            self._remove(self._findings[_OUTVOTED.fault, _OUTVOTED.file])

    @contextlib.contextmanager
    def tolerated(self) -> Iterator[None]:
        """Leave a block early if it meets damage."""
        try:
            yield
        except Exception as error:
            if not self.report_if_damage(error):
                raise

    def get_stuck(self, error: BaseException) -> None:
        """The store has failed to take a write. Raises unless the node lives on, for the sake of its vote."""
        finding = damage_behind(error)
        if finding is None and self.is_outvoted and isinstance(error, AssertionError | LookupError):
            finding = self._findings[_OUTVOTED.fault, _OUTVOTED.file]  # the write needs a row that this copy lacks
        elif isinstance(error, MissingRowError):
            finding = _LOST_ROW
        if finding is None:
            raise error
        self._mark(finding)
        restart_may_help = is_like_an_outage(finding) and not self._inherited
        if restart_may_help or not self._member.can_leave_work_to_peers:
            raise with_advice(DamagedDataError(finding), REBUILD) from error
        self._stuck_by = self._findings[finding.fault, finding.file]
        self._update_condition()
        self._logger.error("the damaged store takes no more writes: this node votes, but serves no client")

    def store_replaced(self) -> None:
        """A snapshot has taken the place of the store, and the mark goes with the old one."""
        if self._findings:
            self._logger.info("a snapshot has replaced the damaged store")
        self._findings.clear()
        self._inherited.clear()
        self._stuck_by, self._is_saved = None, True
        self._update_condition()

    def tick(self) -> None:
        """Write a mark that the disk has refused so far, and try unreadable files again when that is due."""
        if self.is_outvoted and self._member.is_sole_voter:  # an operator has chosen this copy by force
            self.take_verdict(self._files.store, is_outvoted=False)
        if not self._is_saved:
            self._save()
        if self._findings and self._reading is None and self._member.clock() >= self._read_at:
            self._reading = self._member.create_task(self._read_files_again())

    async def stop(self) -> None:
        """Wait until nothing uses the data directory any more."""
        if self._reading is not None:
            await asyncio.wait([self._reading])

    def status(self) -> dict[str, object]:
        """For the status page; empty without damage."""
        if not self._findings:
            return {}
        finding = self.findings[0]
        return {"damage": {"cause": finding.cause, "advice": self._advice_on(finding), "fault": finding.fault.value}}

    def metrics(self) -> Iterable[Metric]:
        """Whether the node is marked, and how often a mark has passed."""
        text = "1 if this node has found a wrong checksum, while it cannot read a file, or if a scan has outvoted it."
        yield gauge("kvorum_node_damaged", text, self.condition != Condition.SOUND)
        text = "Files that this node could not read, and that were readable again or no longer needed afterwards."
        yield counter("kvorum_node_read_errors_passed_total", text, self._passed_total)

    # --- findings ---

    def _mark(self, finding: Finding) -> None:
        if (finding.fault, finding.file) not in self._findings:
            if not self._findings:
                self._store, self._read_at = self._files.store, self._member.clock() + READ_AGAIN_S
            self._add(finding)
            self._save()

    def _add(self, finding: Finding) -> None:
        self._findings[finding.fault, finding.file] = finding
        self._update_condition()
        self._logger.error("the data of this node is damaged", cause=finding.cause, advice=self._advice_on(finding))

    def _remove(self, finding: Finding) -> None:
        del self._findings[finding.fault, finding.file]
        self._inherited.discard(finding)
        self._save()
        self._update_condition()

    def _update_condition(self) -> None:
        if self._stuck_by is not None:
            self.condition = Condition.STUCK
        else:
            self.condition = Condition.DAMAGED if self._findings else Condition.SOUND
        self._member.condition_changed()

    def _advice_on(self, finding: Finding) -> str:
        cure = f"{_SAVE_FIRST} {self._advice}" if self.is_outvoted else self._advice
        if finding.fault == Fault.READ:
            return f"check the storage: the node recovers by itself once it can read the file. {_IF_IT_LASTS} {cure}"
        return cure

    # --- the mark ---

    def _load(self) -> None:
        if (text := self._files.read_mark(self._store)) is not None:
            for finding in decode_mark(text):
                self._add(finding)
                self._inherited.add(finding)

    def _save(self) -> None:
        self._is_saved = False
        if _UNREAD_MARK not in self._findings.values():  # Safety: that mark may hold a wrong checksum
            with contextlib.suppress(OSError):
                self._files.write_mark(self._store, encode_mark(self.findings))
                self._is_saved = True

    # --- findings that pass ---

    async def _read_files_again(self) -> None:
        began = self._member.clock()
        for finding in self.findings:
            if finding.fault == Fault.READ and await self._has_passed(finding):
                self._forget(finding)
            elif self._is_gone(finding):
                self._logger.warning("the log has dropped its damaged segment; check the disk", file=finding.file)
                self._remove(finding)
        now = self._member.clock()
        self._read_at, self._reading = now + max(READ_AGAIN_S, READ_AGAIN_FACTOR * (now - began)), None

    def _is_gone(self, finding: Finding) -> bool:
        """Damage in a table may have reached other tables. Damage in a segment goes with the segment."""
        is_in_log = finding.file.startswith(f"{LOG}/") and finding in self._findings.values()
        return is_in_log and finding != self._stuck_by and not self._files.log_keeps(finding.file)

    async def _has_passed(self, finding: Finding) -> bool:
        try:
            if finding is _UNREAD_MARK:
                self._load()
            else:
                await self._files.read_again(finding.file)
        except Exception as error:  # noqa: BLE001 - any failure leaves the finding for the next attempt
            self.report_if_damage(error)
            return False
        return finding in self._findings.values()  # a snapshot may have replaced the store meanwhile

    def _forget(self, finding: Finding) -> None:
        self._logger.info("a read error has passed", file=finding.file)
        self._passed_total += 1
        self._remove(finding)
        if finding == self._stuck_by:
            # After a failed compaction, RocksDB takes writes only once it is opened again.
            msg = "a read error that had stopped the store has passed. Start the node again; nothing is lost"
            raise StorageFailedError(msg)
