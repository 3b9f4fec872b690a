"""The size from which on the store is full, so that there is always space for deletes."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum.config.settings import Quota as QuotaSettings


class StoreQuota:
    """The quota of this node's store. The leader's quota decides for the cluster, because replicas grow equally."""

    def __init__(self, settings: QuotaSettings) -> None:
        self._settings = settings
        self.on = bool(settings.soft_limit_bytes or settings.volume_share)
        self.limit_bytes = settings.soft_limit_bytes
        """Limit in force; 0 means none."""
        self.exceeded = False
        self.log_room_bytes = inf
        """By how much the log may grow until the store is at its quota."""

    def look(self, store_bytes: int, log_bytes: int, volume_bytes: int) -> bool:
        """Update the limit, for the volume may have grown, and return whether the store has reached it."""
        settings = self._settings
        limits = [settings.soft_limit_bytes] if settings.soft_limit_bytes else []
        if settings.volume_share:
            # On a small volume the log takes a large part of the space, and deletes do not shorten it.
            limits.append(max(1, int(settings.volume_share * volume_bytes) - log_bytes))
            self.log_room_bytes = limits[-1] - store_bytes
        self.limit_bytes = min(limits, default=0)
        self.exceeded = 0 < self.limit_bytes <= store_bytes
        return self.exceeded
