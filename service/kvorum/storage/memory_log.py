"""The log of ``memory:``. Nothing outlives the process, so an entry counts as durable at once."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.core.entries import HardState, entry_bytes
from kvorum.core.ports import RecoveredLog

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.entries import Entry, EntryBatch
    from kvorum.core.ids import Index, Ticket
    from kvorum.core.snapshot import Base


class MemoryLog:
    """`core.ports.Log` of a node without peers, so no entry is ever replaced."""

    def __init__(self, run_on_loop: Callable[[Callable[[], None]], object]) -> None:
        self.recovered = RecoveredLog(HardState(), 0, 0, 0, (), ())
        self.first_index: Index = 1
        self._run_on_loop = run_on_loop
        self._entries: list[Entry] = []
        self._size_bytes = 0
        self._on_durable: Callable[[Ticket], None] | None = None
        self._unreported: Ticket | None = None

    def start(self, on_durable: Callable[[Ticket], None], on_space: Callable[[bool], None]) -> None:
        """See `core.ports.Log.start`."""
        del on_space
        self._on_durable = on_durable

    def append(self, ticket: Ticket, hard_state: HardState | None, batch: EntryBatch | None) -> None:
        """Keep the entries, and report the ticket in the next turn of the loop."""
        del hard_state
        if batch:
            assert batch.entries[0].index == self.first_index + len(self._entries), "an entry is replaced or missing"
            self._entries += batch.entries
            self._size_bytes += entry_bytes(batch.entries)
        if self._unreported is None:
            self._run_on_loop(self._report)
        self._unreported = ticket

    def _report(self) -> None:
        ticket, self._unreported = self._unreported, None
        if ticket is not None and self._on_durable is not None:
            self._on_durable(ticket)

    def reset(self, ticket: Ticket, hard_state: HardState, base: Base, configuration: Entry) -> None:
        """Forget every entry, and go on after ``base``."""
        del configuration
        self.first_index, self._entries, self._size_bytes = base.index + 1, [], 0
        self.append(ticket, hard_state, None)

    def read(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Entries from ``first`` to at most ``last``, at least one, then until ``bytes_max`` is passed."""
        assert self.first_index <= first <= last < self.first_index + len(self._entries), "no such entries"
        found = []
        for index in range(first, last + 1):
            found.append(entry := self._entries[index - self.first_index])
            if (bytes_max := bytes_max - len(entry.record)) <= 0:
                break
        return found

    def drop_before(self, index: Index) -> None:
        """Forget the entries below ``index``."""
        dropped = self._entries[: max(0, index - self.first_index)]
        del self._entries[: len(dropped)]
        self.first_index += len(dropped)
        self._size_bytes -= entry_bytes(dropped)

    def tell_of_sync(self, callback: Callable[[], None]) -> None:
        """No sync ever begins."""

    def note_committed(self, index: Index) -> None:
        """No restart needs to know."""

    def end_segment(self, index: Index) -> bool:
        """There are no segments."""
        del index
        return False

    async def stop(self) -> None:
        """Report what is left, and release the entries."""
        self._report()
        self.halt()

    def halt(self) -> None:
        """Release the entries, and report nothing more."""
        self._on_durable = None
        self.drop_before(self.first_index + len(self._entries))

    def statistics(self) -> dict[str, float]:
        """What decides when the log is cut."""
        return {"size_bytes": self._size_bytes, "first_index": self.first_index}
