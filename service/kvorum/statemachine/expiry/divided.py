"""
A deadline with more keys than one entry deletes is *divided* (consensus/DESIGN.md#backlogs).

Its keys may belong together, as a record and its index do. So until the last of them is deleted, no commit may rely on
the absence of the first. Each entry that leaves a deadline divided notes its keys in a row::

    00 "divided" 00 number u32, from 0 on  -> for each key: its length u32, the key as it lies in `current`
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, Final, NamedTuple

from kvorum.statemachine.rows.layout import META, pack_u32

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kvorum.core.ports import View
    from kvorum.statemachine.rows.staged_rows import StagedRows

DIVIDED_PREFIX: Final = META + b"divided\x00"
DIVIDED_PREFIX_END: Final = META + b"divided\x01"


class Divided(NamedTuple):
    """The keys of the divided deadline that are deleted already; none if no deadline is divided."""

    keys: Sequence[bytes] = ()
    """Ascending."""
    rows: int = 0

    @classmethod
    def load(cls, view: View) -> Divided:
        """Read the rows of a store."""
        rows = [row for _, row in view.iterate(DIVIDED_PREFIX, DIVIDED_PREFIX_END)]
        return cls(sorted(key for row in rows for key in _keys_in(row)), len(rows))

    def holds(self, key: bytes) -> bool:
        """Whether a key, given as it lies in `current`, is one of them."""
        at = bisect_left(self.keys, key)
        return at < len(self.keys) and self.keys[at] == key

    def continued(self, keys: Sequence[bytes], staged: StagedRows) -> Divided:
        """Stage the keys of an entry that leaves the deadline divided."""
        staged.put(DIVIDED_PREFIX + pack_u32(self.rows), b"".join([pack_u32(len(key)) + key for key in keys]))
        return Divided(sorted([*self.keys, *keys]), self.rows + 1)

    def finished(self, staged: StagedRows) -> Divided:
        """Stage that no key of the deadline is left."""
        staged.remove(DIVIDED_PREFIX + pack_u32(number) for number in range(self.rows))
        return Divided()


def _keys_in(row: bytes) -> Iterator[bytes]:
    end = 0
    while end < len(row):
        begin = end + 4
        end = begin + int.from_bytes(row[end:begin], "big")
        yield row[begin:end]
