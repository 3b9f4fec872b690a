"""Pages of a range of keys, and their cursors."""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum_client._base.interrupts import pass_on
from kvorum_client.errors import InvalidRequestError
from kvorum_client.subspace import BEHIND_ALL

if TYPE_CHECKING:
    from kvorum_client.results import KeyValue
    from kvorum_client.tables._errors import UnreadableRecordError
    from kvorum_client.tables._stored import Reads


LIMIT_MAX: Final = 10_000
_CURSOR_CHARACTERS_MAX: Final = 13_000
_CHECK_BYTES: Final = 9


@dataclass(frozen=True)
class Page[R]:
    """Some records in order, all from one snapshot."""

    items: list[R]
    """The records."""
    cursor: str | None
    """Pass it as ``after`` to get the next page. It is text that fits into a URL, and None on the last page."""

    @property
    def unreadable(self) -> tuple[UnreadableRecordError, ...]:
        """With ``skip_unreadable``, an error for each record that was left out. No JSON of the page has this."""
        return tuple(vars(self).get("unreadable", ()))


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
        if type(limit) is not int or not 1 <= limit <= LIMIT_MAX:
            msg = f"limit is {limit!r}; it must be 1 to {LIMIT_MAX:,}"
            raise InvalidRequestError(msg)
        low, high = self.range()
        if after is not None:
            # Safety: whatever a cursor holds, it only narrows the range.
            last = self.stem + self._position(after, reverse=reverse)
            low, high = (low, min(high, last)) if reverse else (max(low, last + b"\0"), high)
        pairs = await tr.get_range(low, high, limit=limit + 1, reverse=reverse) if low < high else []
        if len(pairs) <= limit:
            return pairs, None
        return pairs[:limit], self._cursor(pairs[limit - 1].key[len(self.stem) :], reverse=reverse)

    def _cursor(self, position: bytes, *, reverse: bool) -> str:
        checked = b"%d %d %b%b" % (bool(reverse), len(self.stem), self.stem, position)
        check = hashlib.blake2b(checked, digest_size=_CHECK_BYTES).digest()
        return base64.urlsafe_b64encode(check + position).decode().rstrip("=")

    def _position(self, cursor: object, *, reverse: bool) -> bytes:
        if isinstance(cursor, str) and len(cursor) <= _CURSOR_CHARACTERS_MAX:
            try:
                position = base64.urlsafe_b64decode(cursor + "==")[_CHECK_BYTES:]
            except ValueError as error:
                pass_on(error)
            else:
                if cursor == self._cursor(position, reverse=reverse):
                    return position
        msg = "after is no cursor of these pages: it is damaged, or of another table, index, value or direction"
        raise InvalidRequestError(msg)
