"""How far the deletion of keys is behind their deadlines (consensus/DESIGN.md#expiry)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.statemachine.expiry.expiry import DEADLINE_IN_ROW, DEADLINE_PREFIX_END

if TYPE_CHECKING:
    from kvorum.statemachine.executor import KvStoreExecutor


def lag_ms(state: KvStoreExecutor, clock_ms: int) -> int:
    """How long the oldest deadline has been due at a time of the cluster's clock; it reads only that deadline's row."""
    if not state.keys_due(clock_ms):
        return 0
    oldest, _ = next(iter(state.engine.iterate(state.lifetimes.looked_to, DEADLINE_PREFIX_END)))
    return clock_ms - int.from_bytes(oldest[DEADLINE_IN_ROW], "big")
