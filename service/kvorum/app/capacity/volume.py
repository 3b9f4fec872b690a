"""Tells consensus how much space is left: before the quota, before the headroom, and before the reserve."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.consensus.base.standing import Silence
from kvorum.core.space import STORE_COPIES, Fullness

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger

    from kvorum.app.capacity.headroom import Headroom
    from kvorum.app.capacity.quota import StoreQuota
    from kvorum.consensus.consensus import Consensus
    from kvorum.storage.free_space import FreeSpace
    from kvorum.storage.wal.segmented_log import SegmentedLog

QUOTA_RESERVE_SHARE: Final = 0.1
QUOTA_RESERVE_BYTES_MIN: Final = 8 << 20
"""The reserve for sessions and workers is at most this share of a quota, unless that is less than these bytes."""


class VolumeWatch:
    """The node calls `look` a few times a second."""

    def __init__(
        self,
        space: FreeSpace,
        headroom: Headroom,
        quota: StoreQuota,
        consensus: Consensus,
        log: SegmentedLog,
        logger: FilteringBoundLogger,
    ) -> None:
        self._space = space
        self._headroom = headroom
        self._quota = quota
        self._consensus = consensus
        self._log = log
        self._logger = logger
        consensus.proposals.look_at_space = self._look_at_headroom
        consensus.standing.lacks_inodes = space.lacks_inodes

    def look(self) -> None:
        """Measure the volume, and pass on what follows."""
        consensus, space, headroom, quota = self._consensus, self._space, self._headroom, self._quota
        has_replayed = consensus.standing.applied_index >= self._log.recovered.last_index
        if has_replayed:
            headroom.replay_bytes = 0
        self._look_at_headroom()
        consensus.manager.space_changed(Silence.RESERVE_USED, space.enough)
        room_bytes = self.room_bytes()
        consensus.cutter.log_room_bytes = min(room_bytes, quota.log_room_bytes)
        if quota.on:
            room_bytes = min(room_bytes, self._look_at_quota())
        consensus.upkeep.room_bytes = consensus.cutter.room_bytes = room_bytes
        consensus.upkeep.urgent = is_full = self.full_by() is not None
        self._look_at_reserve(is_in_use=is_full and has_replayed and consensus.standing.is_leader)
        if headroom.is_used_up:
            consensus.shorten_log()

    def room_bytes(self) -> float:
        """By how much the node's files may grow before the volume costs a write, as of the last look."""
        return min(self._space.free_bytes - self._space.reserve_bytes, self._headroom.room_bytes)

    def full_by(self) -> str | None:
        """The limit for which ordinary writes are refused: ``quota``, ``disk`` or None."""
        if self._quota.exceeded:
            return "quota"
        return "disk" if self._consensus.proposals.room_bytes <= 0 else None

    def _log_bytes(self) -> int:
        return int(self._log.statistics()["size_bytes"])

    def _look_at_headroom(self) -> None:
        """A burst of writes asks for this too: it could fill a small volume between two looks."""
        consensus, headroom = self._consensus, self._headroom
        self._space.look()
        if headroom.on:
            was_full, machine = headroom.fullness == Fullness.FULL, consensus.standing.machine
            headroom.look(consensus.upkeep.files(), self._log_bytes(), machine.uncommitted_bytes if machine else 0)
            if headroom.fullness == Fullness.FULL and not was_full:
                text = "the disk is nearly full: the rest is kept for deletes and compactions"
                self._logger.warning(text, free_bytes=self._space.free_bytes)
            elif was_full and headroom.fullness != Fullness.FULL:
                self._logger.info("the disk has room for all writes again", free_bytes=self._space.free_bytes)
        consensus.fit_writes(headroom.fullness, headroom.write_bytes)

    def _look_at_reserve(self, *, is_in_use: bool) -> None:
        """Only a leader counts: a follower's files reach the limit at another moment than the leader's."""
        consensus, size_bytes = self._consensus, self._headroom.reserve_bytes
        if self._quota.on:
            size_bytes = min(size_bytes, max(QUOTA_RESERVE_SHARE * self._quota.limit_bytes, QUOTA_RESERVE_BYTES_MIN))
        stored_bytes = 0
        if is_in_use:
            files, machine = consensus.upkeep.files(), consensus.standing.machine
            uncommitted_bytes = machine.uncommitted_bytes if machine else 0
            stored_bytes = files.bytes + files.unflushed_bytes + STORE_COPIES * uncommitted_bytes
        consensus.proposals.reserve.look(size_bytes, stored_bytes, self._headroom.spare_bytes, is_in_use=is_in_use)

    def _look_at_quota(self) -> int:
        """While the store has reached its quota, refuse ordinary writes; returns what is left of the quota."""
        quota = self._quota
        before, store_bytes = quota.exceeded, self._consensus.upkeep.files().bytes
        exceeded = quota.look(store_bytes, self._log_bytes(), self._space.total_bytes)
        self._consensus.proposals.over_quota = exceeded
        if exceeded and not before:
            self._logger.warning(
                "the store has reached its quota: only deletes, leases, locks, sessions and workers can write",
                limit_bytes=quota.limit_bytes,
            )
        elif before and not exceeded:
            self._logger.info("the store is below its quota again: all writes are taken")
        return quota.limit_bytes - store_bytes
