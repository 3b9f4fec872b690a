"""The range of keys that a page or a count of a table selects."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from kvorum_client.database.values.pages import Page as Page  # noqa: PLC0414 - pickled pages name this module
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

    async def read(self, tr: Reads, gap: bytes | None, size: int, *, reverse: bool) -> list[KeyValue]:
        """So many pairs beyond a gap, or all if there are fewer."""
        low, high = self.range()
        if gap is not None:
            low, high = (low, min(high, gap)) if reverse else (max(low, gap), high)
        return await tr.get_range(low, high, limit=size, reverse=reverse) if low < high else []

    async def until_its_last_key(self, tr: Reads, *, reverse: bool) -> Span:
        """The span up to the key that a walk in this direction would now reach last."""
        if not (pairs := await self.read(tr, None, 1, reverse=not reverse)):
            return self
        low, last = self.range()[0][len(self.stem) :] or b"\0", pairs[0].key[len(self.stem) :]
        return self._replace(begin=last) if reverse else Span(self.stem, low, last + b"\0")


def gap_after(key: bytes, *, reverse: bool) -> bytes:
    """The bound between a key and the next one in a direction."""
    return key if reverse else key + b"\0"
