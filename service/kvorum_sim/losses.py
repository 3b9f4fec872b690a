"""The rows that stores have lost without an error. Judges ask here, and not the scan, which store differs."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum_sim.memory_engine import MemoryEngine


class Losses:
    """Nobody may write or delete such a row afterwards."""

    def __init__(self) -> None:
        self._rows: set[bytes] = set()
        self.may_have_majority = False
        """A loss has spread while nothing could stop it. So a scan may outvote a store that has all rows."""

    def plant(self, engine: MemoryEngine, row: bytes) -> None:
        """Take a row out of one store."""
        engine.lose(row)
        self._rows.add(row)

    def affect(self, engine: MemoryEngine) -> bool:
        """Whether a store lacks one of these rows."""
        return not all(map(engine.holds, self._rows))

    def justify_verdict(self, engine: MemoryEngine) -> bool:
        """Whether a scan may outvote a store."""
        return self.may_have_majority or self.affect(engine)
