"""
The real log (`storage.wal.SegmentedLog`) on a simulated disk, with virtual time in place of its thread.

One round of the thread runs at one moment. Its reports reach the loop when the sync would have ended; only then does
its work survive a crash. A `Shadow` remembers, independently of the files, what the log was asked to store. After a
restart the log must hold everything that had been durable, and may hold some of what was being written.
"""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.core.entries import HardState
from kvorum.core.errors import StorageFailedError
from kvorum.core.life import BIRTH_TERM
from kvorum.storage.wal.layout import FILE_HEADER_BYTES, FRAME_BYTES, Group, decode_file_header, group_at
from kvorum.storage.wal.segmented_log import SPACE_RETRY_S, SegmentedLog
from kvorum_sim.filesystem import SimulatedFiles

if TYPE_CHECKING:
    import asyncio
    import random
    from collections.abc import Callable

    from kvorum.core.entries import Entry, EntryBatch
    from kvorum.core.ids import Index, Term, Ticket
    from kvorum.core.ports import RecoveredLog
    from kvorum.core.snapshot import Base, Manifest
    from kvorum.storage.wal.segmented_log import _Append

DIRECTORY: Final = Path("/simulated/log")
SEGMENT_BYTES: Final = (16 * 1024, 64 * 1024, 256 * 1024)
"""Small, so that every history begins new segments."""


class _Kept(NamedTuple):
    """What one append must store; ``base`` is set if the log restarts after a snapshot."""

    ticket: Ticket
    hard_state: HardState | None
    first: Index
    terms: tuple[Term, ...]
    base: tuple[Index, Term] | None = None


class Shadow:
    """What a log must hold, recorded when it is asked to store something."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.base_index: Index = 0
        self.base_term: Term = 0
        self._terms: list[Term] = []
        self._under_way: deque[_Kept] = deque()

    untold = 0
    """Appends that a restart found durable although the log had not reported them."""

    @property
    def last_index(self) -> Index:
        """Index of the last durable entry."""
        return self.base_index + len(self._terms)

    @property
    def has_promised(self) -> bool:
        """Whether it may hold a vote or an entry that a leader relies on."""
        under_way = [kept.hard_state for kept in self._under_way if kept.hard_state is not None]
        return max(state.term for state in (self.hard_state, *under_way)) > BIRTH_TERM

    def term_at(self, index: Index) -> Term:
        """Term of a durable entry, -1 if there is none."""
        if index == self.base_index:
            return self.base_term
        position = index - self.base_index - 1
        return self._terms[position] if 0 <= position < len(self._terms) else -1

    def append(self, ticket: Ticket, hard_state: HardState | None, batch: EntryBatch | None) -> None:
        """The log is asked to store this."""
        entries = batch.entries if batch is not None else ()
        first = entries[0].index if entries else 0
        self._under_way.append(_Kept(ticket, hard_state, first, tuple([entry.term for entry in entries])))

    def reset(self, ticket: Ticket, hard_state: HardState, index: Index, term: Term) -> None:
        """The log is asked to restart after a snapshot."""
        self._under_way.append(_Kept(ticket, hard_state, 0, (), (index, term)))

    def durable(self, ticket: Ticket) -> None:
        """Everything up to this ticket is durable."""
        while self._under_way and self._under_way[0].ticket <= ticket:
            self._take(self._under_way.popleft())

    def _take(self, kept: _Kept) -> None:
        if kept.hard_state is not None:
            self.hard_state = kept.hard_state
        if kept.base is not None:
            self.base_index, self.base_term = kept.base
            self._terms.clear()
        if kept.terms:
            position = kept.first - self.base_index - 1
            assert 0 <= position <= len(self._terms), "a gap in the log"
            self._terms[position:] = kept.terms

    def restarted(self, recovered: RecoveredLog, installed: Manifest | None = None) -> str | None:
        """
        Compare with what a restart found, which counts as durable from now on.

        Args:
            recovered: What the log holds.
            installed: The snapshot that the store was installed from; the log must reach at least that far.

        Returns:
            What is missing or wrong, or None.
        """
        if installed is not None and recovered.base_index == installed.index == recovered.last_index:
            # Entries may only be missing if the snapshot that replaces them was installed.
            while self._under_way and self._under_way[0].base is None:
                self._take(self._under_way.popleft())
            if self.base_index < installed.index:
                self._take(_Kept(0, None, 0, (), (installed.index, installed.term)))
        while True:
            if self._equals(recovered):
                self._under_way.clear()
                return None
            if not self._under_way:
                return (
                    f"the log forgot or made up something: it says {recovered.hard_state}, entries "
                    f"{recovered.base_index + 1} to {recovered.last_index} with terms {recovered.terms[-3:]}; durable "
                    f"were {self.hard_state}, entries up to {self.last_index} of term {self.term_at(self.last_index)}"
                )
            self._take(self._under_way.popleft())
            self.untold += 1

    def _equals(self, recovered: RecoveredLog) -> bool:
        if recovered.hard_state != self.hard_state or recovered.last_index != self.last_index:
            return False
        if recovered.base_index < self.base_index:
            return False
        if self.term_at(recovered.base_index) != recovered.base_term:
            return False
        bounds = [first for first, _ in recovered.terms[1:]] + [recovered.last_index + 1]
        return all(
            self.term_at(index) == term
            for (first, term), following in zip(recovered.terms, bounds, strict=False)
            for index in range(first, following)
        )


@dataclass(slots=True)
class LogDisk:
    """The part of a node's disk that holds its log; it outlives the node's processes."""

    chance: random.Random
    files: SimulatedFiles
    sync_delay_s: float
    segment_bytes: int
    shadow: Shadow = field(default_factory=Shadow)
    slow_s: float = 0.0
    """What a sickness adds to each sync."""
    lying: bool = False
    """Reports writes as durable without syncing them. No log survives this; tests use it to show that the checks
    notice."""

    @classmethod
    def drawn(cls, chance: random.Random) -> LogDisk:
        """A disk with random speed and segment size."""
        disk = cls(
            chance,
            SimulatedFiles(chance),
            chance.choice((0.0002, 0.001, 0.005, 0.02)),
            chance.choice(SEGMENT_BYTES),
        )
        disk.files.short_writes = chance.random() < 0.3
        return disk

    def wipe(self) -> None:
        """Delete everything."""
        self.files.wipe()
        self.shadow = Shadow()

    def flip_synced_bit(self) -> tuple[Path, int, int] | None:
        """
        Damage a group that the log needs, perhaps the last one. The log must then refuse to open.

        Returns:
            The bit, so that `SimulatedFiles.flip` can flip it back; None if there is no such group.
        """
        system = self.files.system
        groups: list[tuple[int, Path, int, int]] = []
        for path in system.list_directory(DIRECTORY):
            with self.files.volume.spared():
                data = system.read_file(path)
            header = decode_file_header(data[:FILE_HEADER_BYTES])
            if header is None:
                continue
            offset = FILE_HEADER_BYTES
            while isinstance(found := group_at(data, offset, header.salt), Group):
                groups.append((found.sequence, path, offset, found.end))
                offset = found.end
        # If a group was written twice, damage to one copy loses nothing.
        copies = Counter(sequence for sequence, *_ in groups)
        candidates = sorted(group for group in groups if copies[group[0]] == 1)
        if not candidates:
            return None
        _, path, start, end = self.chance.choice(candidates)
        damage = (path, self.chance.randrange(start + FRAME_BYTES, end), self.chance.randrange(8))
        self.files.flip(*damage)
        return damage


class _NoSpaceYetError(Exception):
    """Raised where the real thread would wait for space."""


class _Patience:
    """Replaces the event on which the real thread waits."""

    def wait(self, _: float) -> bool:
        raise _NoSpaceYetError

    def set(self) -> None:
        """Nobody waits."""


class SimulatedLog(SegmentedLog):
    """The log of a simulated node; `boot` opens one."""

    _disk: LogDisk
    _time: asyncio.AbstractEventLoop
    _said: list[Callable[[], None]]

    @classmethod
    def boot(
        cls,
        disk: LogDisk,
        time: asyncio.AbstractEventLoop,
        fail: Callable[[StorageFailedError], None],
        installed: Manifest | None = None,
    ) -> SimulatedLog:
        """
        Open the log on a disk.

        Args:
            disk: The disk that holds it.
            time: The loop of the process that opens it.
            fail: As in `SegmentedLog.open`.
            installed: As in `SegmentedLog.open`.

        Raises:
            StorageFailedError: The log is damaged, or the disk fails.
            AssertionError: The log doesn't hold what had been durable.
        """
        said: list[Callable[[], None]] = []
        log = cls.open(
            DIRECTORY,
            run_on_loop=said.append,
            fail=fail,
            segment_bytes=disk.segment_bytes,
            system=disk.files.system,
            installed=installed,
        )
        assert isinstance(log, SimulatedLog)
        disk.files.settle()
        wrong = disk.shadow.restarted(log.recovered, installed)
        assert wrong is None, wrong
        log.attach(disk, time, said)
        return log

    def attach(self, disk: LogDisk, time: asyncio.AbstractEventLoop, said: list[Callable[[], None]]) -> None:
        """Use virtual time in place of the thread; `boot` calls this."""
        self._disk = disk
        self._time = time
        self._said = said
        self._busy = self._started = self._was_full = False
        self._first = self._group = None
        self.durable_ticket = 0
        self._stopping = _Patience()  # type: ignore[assignment]

    def start(self, on_durable: Callable[[Ticket], None], on_space: Callable[[bool], None]) -> None:
        """See `core.ports.Log.start`."""
        self._on_durable = on_durable
        self._on_space = on_space
        self._started = True
        self._wake()

    def append(self, ticket: Ticket, hard_state: HardState | None, batch: EntryBatch | None) -> None:
        """Queue one `machine.Persist`."""
        self._disk.shadow.append(ticket, hard_state, batch)
        super().append(ticket, hard_state, batch)
        if self._disk.lying:
            on_durable = self._on_durable
            self._time.call_later(0.0, lambda: on_durable(ticket))
        self._wake()

    def reset(self, ticket: Ticket, hard_state: HardState, base: Base, configuration: Entry) -> None:
        """Queue the install of a snapshot."""
        self._disk.shadow.reset(ticket, hard_state, base.index, base.term)
        super().reset(ticket, hard_state, base, configuration)
        self._wake()

    def drop_before(self, index: Index) -> None:
        """Forget segments that hold only entries below ``index``."""
        super().drop_before(index)
        self._wake()

    def end_segment(self, index: Index) -> bool:
        """Go on in a new segment if the newest one holds an entry up to ``index``."""
        ends = super().end_segment(index)
        self._wake()
        return ends

    async def stop(self) -> None:
        """Write and sync what is queued unless the disk is full, then close the log."""
        self._busy = True
        while self._has_work():
            try:
                self._round()
            except _NoSpaceYetError:
                break
            except StorageFailedError as error:
                self._finish(closing=True)  # the rounds before it
                self._end(error)
                break
        self._finish(closing=True)
        await super().stop()

    # --- in place of the thread ---

    _busy: bool
    _started: bool
    _was_full: bool
    _first: Any
    _group: list[_Append] | None
    durable_ticket: Ticket
    """Everything up to this ticket is durable and was reported to the loop."""

    def _has_work(self) -> bool:
        return not self._queue.empty() or self._carried is not None or self._first is not None

    def _wake(self) -> None:
        if self._started and not self._busy and (self._queue.qsize() or self._carried is not None):
            self._busy = True
            self._time.call_soon(self._turn)

    def _turn(self) -> None:
        """Run one round, and report its end to the loop after the time that a sync takes."""
        if not self._has_work():
            return  # `stop` has done this round, and an empty queue would block the simulator
        try:
            self._round()
        except _NoSpaceYetError:
            self._was_full = True
            self._time.call_later(SPACE_RETRY_S, self._turn)
            self._tell()
            return
        except StorageFailedError as error:
            # Immediately: on the real loop nothing more could be appended either.
            self._end(error)
            self._tell()
            return
        delay = (self._disk.sync_delay_s + self._disk.slow_s) * self._disk.chance.uniform(0.7, 1.3)
        self._time.call_later(delay, self._finish)

    def _round(self) -> None:
        """Run one round of the thread; after `_NoSpaceYetError`, the same round again."""
        if self._group is not None:
            self._commit(self._group)
        else:
            self._first = self._first or self._next()
            assert self._first is not None
            self._work(self._first)
        self._first = self._group = None

    def _collect(self, first: _Append) -> list[_Append]:
        self._group = super()._collect(first)
        return self._group

    def _finish(self, *, closing: bool = False) -> None:
        self._disk.files.settle()
        if self._error is None:
            self.durable_ticket = self._written_ticket
            self._disk.shadow.durable(self._written_ticket)
            if self._was_full:
                self._was_full = False
                self._space_changed(True)
        self._tell()
        self._busy = closing or self._error is not None
        self._wake()

    def _tell(self) -> None:
        said, self._said[:] = list(self._said), []
        for callback in said:
            callback()

    def _space_changed(self, available: bool) -> None:  # noqa: FBT001 - as the base class has it
        if available == self._full:
            super()._space_changed(available)

    def entry_at(self, index: Index) -> Entry:
        """A durable entry, read from the files."""
        return self.read(index, index, 1)[0]
