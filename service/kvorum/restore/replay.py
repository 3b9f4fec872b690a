"""Applies archived entries to a store that was filled from a backup, as its cluster did."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvorum.consensus.upkeep.upkeep import CLEARS_MAX
from kvorum.core.entries import EntryKind
from kvorum.core.errors import WriteStalledError
from kvorum.statemachine.executor import KvStoreExecutor

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.backup.tail import Tail
    from kvorum.core.entries import Entry
    from kvorum.core.ports import StorageEngine
    from kvorum.core.snapshot import Manifest

GROUP_ENTRIES: Final = 500

GARBAGE_SHARE: Final = 1 / 3
GARBAGE_BYTES_MIN: Final = 64 * 1024 * 1024
"""Old versions are swept once they are both, so the store stays about as small as that of a node."""


class Replay:
    """The replay of archived entries onto a store that was filled from a backup."""

    def __init__(self, engine: StorageEngine, saved: Manifest) -> None:
        self._engine = engine
        self.store = KvStoreExecutor(engine)
        self.manifest = saved
        """Of the state that is reached."""
        self.on_applied: Callable[[Sequence[Entry]], None] = lambda _: None
        """Called with each group, while history still has all that it wrote."""

    def take(self, entries: Sequence[Entry]) -> Iterator[bool]:
        """
        Apply the next entries. Between slices it yields whether the engine asks to wait.

        Raises:
            LocalError: Only a newer release can apply one of them.
        """
        done = 0
        while done < len(entries):
            group = entries[done : done + GROUP_ENTRIES]
            try:
                for outcomes in self.store.apply(group):
                    if outcomes is not None:
                        done += len(outcomes)
                        self._applied(group[: len(outcomes)])
                    yield False
            except WriteStalledError:
                yield True
            yield from self._sweep()

    def take_all(self, tail: Tail) -> Manifest:
        """`take` all entries, for a caller that may block."""
        for entries in tail.batches(self.manifest):
            for stalled in self.take(entries):
                if stalled:
                    self._engine.flush()
        return self.manifest

    def _applied(self, group: Sequence[Entry]) -> None:
        last, before = group[-1], self.manifest.configuration
        members = next((each for each in reversed(group) if each.kind == EntryKind.CONFIGURATION), before)
        self.manifest = replace(
            self.manifest, index=last.index, term=last.term, time_ms=last.time_ms, configuration=members
        )
        self.on_applied(group)

    def _sweep(self) -> Iterator[bool]:
        sweeper = self.store.sweeper
        while sweeper.garbage.count(self.store.low_watermark):
            yield False
        much = sweeper.garbage.bytes >= GARBAGE_BYTES_MIN and sweeper.garbage_share() >= GARBAGE_SHARE
        if much or sweeper.clears_due >= CLEARS_MAX:
            sweeper.start()
            while sweeper.step():
                yield False
