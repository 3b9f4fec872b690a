"""
The EXPIRY entry: how the passing of time ends keys, on every replica at the same version.

No node ends anything by its own clock. The leader counts time (`consensus.expiry.timekeeper`) and proposes what has run
out: leases by name, and with the clock of the cluster every key whose deadline it has reached
(consensus/DESIGN.md#expiry).
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from kvorum.core.errors import LocalError

CLOCK_STEP_MS: Final = 500
"""While keys have deadlines, no write enters the log longer than this after the last EXPIRY entry."""

CLOCK_AGE_MS: Final = 5000
"""While keys have deadlines the clock in the log is never older."""

_U64: Final = struct.Struct(">Q")
_RENEWED: Final = 1 << 56
_TIDY: Final = 2


class Expiry(NamedTuple):
    """What the leader decided. The last two fields exist from cluster version `DOWNTIME` on."""

    clock_ms: int
    """The clock of the cluster: time that passed while keys had deadlines. One below the present changes nothing."""
    leases: tuple[int, ...] = ()
    """Ids of leases that have ended."""
    renewed: tuple[int, ...] = ()
    """Ids of leases that were renewed at the time of the entry; only an embedded node notes that."""
    tidy_from: bytes | None = None
    """Where to look for deadlines of keys that were deleted or written anew: a deadline, a family id and a key."""

    def encode(self) -> bytes:
        """Payload (docs/internals/formats/log.md): the first byte of each id tells its list, for no version has one."""
        words = (self.clock_ms, *self.leases, *(_RENEWED | each for each in self.renewed if 0 < each < _RENEWED))
        return struct.pack(f">{len(words)}Q", *words) + (
            b"" if self.tidy_from is None else bytes((_TIDY,)) + self.tidy_from
        )

    @classmethod
    def decode(cls, payload: bytes, offset: int = 0) -> Expiry:
        """
        Read what `encode` wrote.

        Raises:
            LocalError: Another length, or a clock that no cluster has come to. Where the entry was committed, the node
                must stop rather than guess.
        """
        words = payload[offset :: _U64.size].find(_TIDY)
        end = len(payload) if words < 0 else offset + words * _U64.size
        count, rest = divmod(end - offset, _U64.size)
        if rest or not count or payload[offset]:
            msg = (
                f"an expiry entry of {len(payload) - offset} bytes does not fit its form; run the release that wrote it"
            )
            raise LocalError(msg)
        clock_ms, *ids = struct.unpack_from(f">{count}Q", payload, offset)
        return cls(
            clock_ms,
            tuple(each for each in ids if each < _RENEWED),
            tuple(each - _RENEWED for each in ids if each >= _RENEWED),
            None if words < 0 else payload[end + 1 :],
        )
