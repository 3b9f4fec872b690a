"""What a transaction has read at its version, so that it need not ask again. No I/O."""

from __future__ import annotations

import math
from collections import defaultdict
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

BYTES_MAX: Final = 8 * 1024 * 1024
KEY_BYTES: Final = 400
"""What Python needs for a key at most, beside its bytes and those of its value."""
AGE_S_MAX: Final = 10.0
"""After this time the node is asked again. So a loop that polls a key still ends, when its version is too old."""
RECALLS_MIN: Final = 100
RECALLS_PER_KEY: Final = 4
"""So many reads may follow a reply without a request. A loop that polls must not keep its event loop from running."""
TTL_AGE_S_MAX: Final = 0.25
"""So long a TTL counts as the time that is left. Counting it down could end early: the cluster's clock may pause."""

type Values = dict[bytes, bytes | None]
type Page = tuple[dict[bytes, bytes], bytes | None]
"""A part of a range, and the first key that it leaves out."""


class _Unread(bytes):
    __slots__ = ()


UNREAD: Final = _Unread()
"""The value of a key of which only the existence is known."""


class Memory:
    """Stored values, never the transaction's own writes. Its owner replaces it when it is full or old."""

    def __init__(self, now: float) -> None:
        self.ends_at = now + AGE_S_MAX
        self.room = BYTES_MAX
        self.values: defaultdict[str, Values] = defaultdict(dict)
        """By family."""
        self.pages: dict[object, Page] = {}
        """By request."""
        self.ttls: dict[bytes, tuple[int | None, float]] = {}
        """Of keys in the default family: the milliseconds that were left, and when."""

    def recall(self, family: str, keys: Iterable[bytes], *, keys_only: bool) -> Values:
        """The values of the keys that are known."""
        known = self.values[family]
        return {key: known[key] for key in keys if key in known and (keys_only or known[key] is not UNREAD)}

    def ttl(self, key: bytes, now: float) -> float | None:
        """The seconds that a key has left, or a moment more; None if that is not known."""
        left_ms, read_at = self.ttls.get(key, (-1, now))  # a node that cannot tell says -1 too
        if left_ms is None:
            return math.inf
        return left_ms / 1000 if left_ms >= 0 and now < read_at + TTL_AGE_S_MAX else None


def size_of(values: Mapping[bytes, bytes | None]) -> int:
    """The bytes that remembering takes."""
    return KEY_BYTES * (1 + len(values)) + sum(map(len, values)) + sum(map(len, filter(None, values.values())))
