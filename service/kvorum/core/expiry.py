"""
The EXPIRY entry: how the passing of time ends keys, on every replica at the same version.

No node ends anything by its own clock. The leader counts time (`consensus.timekeeper`) and proposes what has run out:
leases by name, and with the clock of the cluster every key whose deadline it has reached (docs/design.md#expiry).
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple

from kvorum.core.errors import LocalError

CLOCK_STEP_MS: Final = 500
"""While keys have deadlines, no write enters the log longer than this after the last EXPIRY entry."""

_U64: Final = struct.Struct(">Q")


class Expiry(NamedTuple):
    """What the leader decided."""

    clock_ms: int
    """The clock of the cluster: time that passed while keys had deadlines. One below the present changes nothing."""
    leases: tuple[int, ...] = ()
    """Ids of leases that have ended."""

    def encode(self) -> bytes:
        """Payload: clock u64, then the id u64 of each lease, big-endian (docs/formats/log.md)."""
        return struct.pack(f">{1 + len(self.leases)}Q", self.clock_ms, *self.leases)

    @classmethod
    def decode(cls, payload: bytes, offset: int = 0) -> Expiry:
        """
        Read what `encode` wrote.

        Raises:
            LocalError: Another length, or a clock that no cluster has come to. Where the entry was committed, the node
                must stop rather than guess.
        """
        count, rest = divmod(len(payload) - offset, _U64.size)
        if rest or not count or payload[offset]:
            msg = (
                f"an expiry entry of {len(payload) - offset} bytes does not fit its form; run the release that wrote it"
            )
            raise LocalError(msg)
        clock_ms, *leases = struct.unpack_from(f">{count}Q", payload, offset)
        return cls(clock_ms, tuple(leases))
