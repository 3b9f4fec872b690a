"""Pages of a database or a table, and their cursors."""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.database.values.order import rank
from kvorum_client.errors import CursorError, InvalidRequestError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kvorum_client.results import KeyValue

type Fetch = Callable[[bytes | None, int], Awaitable[list[KeyValue]]]
"""Gives so many pairs that lie beyond a gap, or all if there are fewer. A gap is the bound between two keys."""

LIMIT_MAX: Final = 10_000
_CURSOR_CHARACTERS_MAX: Final = 14_000
_CHECK_BYTES: Final = 9


@dataclass(frozen=True)
class Page[R]:
    """Some records or pairs in order, all from one snapshot."""

    items: list[R]
    """The records of a table, or the (key, value) pairs of a database."""
    cursor: str | None
    """
    The gap after the last item, as text that fits into a URL; None on the last page.

    Pass it as ``after`` to get the next page, or with the opposite ``reverse`` to read back from there.
    """

    @property
    def unreadable(self) -> tuple[Any, ...]:
        """With ``skip_unreadable``, an error for each record that was left out. No JSON of the page has this."""
        return tuple(vars(self).get("unreadable", ()))


async def read_page(
    stem: bytes, fetch: Fetch, limit: int, after: str | None, *, reverse: bool
) -> tuple[list[KeyValue], str | None]:
    """The pairs of a page among the keys that begin with ``stem``, and its cursor."""
    if type(limit) is not int or not 1 <= limit <= LIMIT_MAX:
        msg = f"limit is {limit!r}; it must be 1 to {LIMIT_MAX:,}"
        raise InvalidRequestError(msg)
    # Safety: whatever a cursor holds, `fetch` only narrows its range by it.
    gap, skip = None if after is None else _gap(stem, after), len(stem)
    while len(pairs := await fetch(gap, limit + 1)) > limit:
        last = pairs[limit - 1].key
        if rank(last, skip) != rank(pairs[limit].key, skip):
            return pairs[:limit], _cursor(stem, last[skip:], is_before=bool(reverse))
        limit = len(pairs)  # there is no gap between equal keys
    return pairs, None


def _cursor(stem: bytes, position: bytes, *, is_before: bool) -> str:
    checked = b"%d %d %b%b" % (is_before, len(stem), stem, position)
    check = hashlib.blake2b(checked, digest_size=_CHECK_BYTES).digest()
    return base64.urlsafe_b64encode(check + position).decode().rstrip("=")


def _gap(stem: bytes, cursor: object) -> bytes:
    if isinstance(cursor, str) and len(cursor) <= _CURSOR_CHARACTERS_MAX:
        try:
            position = base64.urlsafe_b64decode(cursor + "==")[_CHECK_BYTES:]
        except ValueError:
            pass
        else:
            if cursor == _cursor(stem, position, is_before=False):
                return stem + position + b"\0"
            if cursor == _cursor(stem, position, is_before=True):
                return stem + position
    msg = "after is no cursor of these pages: it is damaged, or of another group, table, index or value"
    raise CursorError(msg)
