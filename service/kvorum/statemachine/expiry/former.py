"""
The leases and deadlines whose rows have left the store, for reads of the past. History itself has none.

They are in the memory of this process alone, and bounded; no write depends on them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kvorum.core.ids import Index

GENERATION_BYTES: Final = 8 * 1024 * 1024
"""Two are kept: 40,000 to 80,000 rows with short keys."""
ROW_BYTES: Final = 152
"""What a row takes beside its key and value."""


class FormerRows:
    """The rows that were removed after the version `since`."""

    def __init__(self, since: Index) -> None:
        self.since = self._young_since = since
        self._young: dict[bytes, bytes] = {}
        self._old: dict[bytes, bytes] = {}
        self._young_bytes = 0

    def note(self, key: bytes, value: bytes) -> None:
        """Remember a row that is being removed."""
        self._young[key] = value
        self._young_bytes += len(key) + len(value) + ROW_BYTES

    def get(self, key: bytes) -> bytes | None:
        """The latest value that was noted."""
        return self._young.get(key) or self._old.get(key)

    def trim(self, applied_index: Index) -> None:
        """Between two groups: forget the older generation, if the younger one is full."""
        if self._young_bytes >= GENERATION_BYTES:
            self._old, self._young, self._young_bytes = self._young, {}, 0
            self.since, self._young_since = self._young_since, applied_index
