"""The range of keys that a page or a count of a table selects."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from kvorum_client.database.values.pages import Page as Page  # noqa: PLC0414 - pickled pages name this module
from kvorum_client.database.values.pages import read_page
from kvorum_client.subspace import BEHIND_ALL

if TYPE_CHECKING:
    from kvorum_client.results import KeyValue
    from kvorum_client.tables._stored import Reads


class Span(NamedTuple):
    """The keys that begin with ``stem``, and whose next element lies within the packed bounds."""

    stem: bytes
    begin: bytes | None
    end: bytes | None

    def range(self) -> tuple[bytes, bytes]:
        """The first key, and the end. A missing value lies within no bounds."""
        low = self.stem + (self.begin or (b"\x01" if self.end else b""))
        return low, max(low, self.stem + (self.end or BEHIND_ALL))

    async def read(
        self, tr: Reads, limit: int, after: str | None, *, reverse: bool
    ) -> tuple[list[KeyValue], str | None]:
        """The pairs of a page, and its cursor."""

        async def fetch(gap: bytes | None, size: int) -> list[KeyValue]:
            low, high = self.range()
            if gap is not None:
                low, high = (low, min(high, gap)) if reverse else (max(low, gap), high)
            return await tr.get_range(low, high, limit=size, reverse=reverse) if low < high else []

        return await read_page(self.stem, fetch, limit, after, reverse=reverse)
