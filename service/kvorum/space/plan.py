"""
Turns the usage of a node's disks into a plan. `plan` is a pure function.

An example in MiB: a disk of 400 holds a store of 200 and a log of 40, so 160 are free. There is no quota.

1. The *capacity* is the node's own files plus the free space: 400. Other programs' files are no part of it.
2. The *headroom* is a quarter of the capacity: 100. Deletes, expiry and compactions live on the headroom.
3. So the files may grow by 60. That is less than one headroom, so the node reports that it is nearly full.
4. Each byte of a write takes three on the disk, so writes of 20 fit. The last write may exceed that by 6.25.
5. At 100 free, the node is full: it refuses ordinary writes, and sweeps any garbage.
6. Below 50 free, the node trims its log without regard for followers that lag.
7. Below 20 free, which is a twentieth of the disk, the node withdraws from the cluster.
"""

from __future__ import annotations

from math import inf
from typing import Final, NamedTuple

from kvorum.core.ports import EngineFiles
from kvorum.space.lows import Lows
from kvorum.space.merges import MEBIBYTE, MERGE_MARGIN, kept_for_merge
from kvorum.space.usage import STORE_COPIES, Disk, Disks, Fullness, Limits, Usage

HEADROOM_SHARE: Final = 0.25
HEADROOM_BYTES_MAX: Final = 1024 * MEBIBYTE
"""Enough for the largest compaction of a store with the default sizes."""

HEADROOM_MIN_FREES: Final = 4
"""Beside other files, a quarter of the capacity can be less than a node needs to return after it has withdrawn."""

COPIES: Final = 1 + STORE_COPIES
"""The bytes on the disk for each byte of a write: in the log, and in the store as the current value and as history."""

COPIES_WITH_MERGE: Final = COPIES + MERGE_MARGIN * STORE_COPIES
"""The same, with the space that must stay free for the write's merge."""

SLACK_PARTS: Final = 16
"""The last write may take one part in so many of the headroom. As much must come back before the next one is taken."""

RESERVE_SHARE: Final = 1 / 8
"""So much of the headroom may go to sessions and workers (`reserve.Reserve`)."""

QUOTA_RESERVE_SHARE: Final = 0.1
QUOTA_RESERVE_BYTES_MIN: Final = 8 * MEBIBYTE
"""The reserve for sessions and workers is at most this share of a quota, unless that is less than these bytes."""

RETURN_MIN_FREES: Final = 2
"""A node that has withdrawn returns at so many times the minimum: it should not switch back and forth."""

AMPLE_BYTES: Final = 128 * MEBIBYTE
AMPLE_PARTS: Final = 10
"""With this much free space (one part in this many of a small volume), nothing should still be waiting for space."""

_NO_STORE: Final = EngineFiles(0, 0.0)


class Plan(NamedTuple):
    """What a node may do until its next look at the disks. The defaults are those of disks without an end."""

    fullness: Fullness = Fullness.ROOMY
    """Of this node's store; the peers hear of it."""
    writable_bytes: float = inf
    """Of the ordinary writes that the disks of a quorum take for certain."""
    quota_bytes: int = 0
    """The quota in force; 0 means none. The leader's quota decides for the cluster, because replicas grow equally."""
    is_over_quota: bool = False

    store_may_grow_bytes: float = inf
    """Until the store is full. The less is left, the less garbage is worth a sweep."""
    next_store_may_take_bytes: float = inf
    """What a rebuild may write beside the present store. The quota does not count that."""
    only_store_may_take_bytes: float = inf
    """How large a store may be that takes the place of the present one, and leaves the headroom free."""
    is_headroom_used_up: bool = False
    """Whether less than half of the headroom is free on the store's disk."""
    log_for_archive_bytes: float = inf
    """By how much the log may grow for an archiver that lags."""
    log_for_snapshot_bytes: float = inf
    """How long the log may get for a follower that draws a snapshot."""
    must_trim_log: bool = False
    must_withdraw: bool = False
    is_ample: bool = True
    """Whether the store's disk is far from full."""

    reserve_bytes: float = RESERVE_SHARE * HEADROOM_BYTES_MAX
    """What a full store still takes from sessions and workers."""
    reserve_may_take_bytes: float = inf
    """What the disk can give to the reserve at most: the first half of the headroom."""
    stored_bytes: int = 0
    """Of the store, with what is not in its files yet. The reserve counts the growth of this size."""

    kept_free_bytes: float = 0.0
    """With less free space, the node refuses writes. A compaction may use this space only if it frees its input."""
    replay_bytes: int = 0
    """Free space that the replay of the log may still take. A compaction must not count on it."""
    file_scale: float = 1.0
    """Below 1 on a small volume, where the store's files and levels are smaller by this factor."""
    capacity_bytes: int = 0
    """Of the store's disk, for the next plan."""
    lows: Lows = Lows()
    """Of the claims on the store's disk, for the next plan."""

    @property
    def full_by(self) -> str | None:
        """The limit for which ordinary writes are refused: ``quota``, ``disk`` or None."""
        if self.is_over_quota:
            return "quota"
        return "disk" if self.writable_bytes <= 0 else None

    @property
    def is_full(self) -> bool:
        """Whether ordinary writes are refused. Any garbage is then worth a sweep."""
        return self.full_by is not None


class _Headroom(NamedTuple):
    """How one disk stands with its headroom. The defaults are those of a node that keeps none."""

    capacity_bytes: int = 0
    size_bytes: float = HEADROOM_BYTES_MAX
    kept_free_bytes: float = 0.0
    claimed_bytes: float = 0.0
    """The node's files, the writes that are not in files yet, and the space that must stay free."""
    until_full_bytes: float = inf
    until_used_up_bytes: float = inf
    until_merge_lacks_bytes: float = inf
    is_used_up: bool = False
    """Less than half of the headroom is free, or too little for a merge."""


def plan(limits: Limits, disks: Disks, usage: Usage, last: Plan) -> Plan:
    """The plan that follows ``last``. A few decisions depend on the last plan, so that they don't flap."""
    headrooms = {disk: _headroom(limits, disk, disks, usage, last) for disk in set(disks)}
    may_grow = {
        disk: min(disk.free_bytes - limits.min_free_on(disk), headroom.until_full_bytes)
        for disk, headroom in headrooms.items()
    }
    headroom, shares_disk = headrooms[disks.store], disks.log == disks.store
    fullness = _fullness(headroom, last.fullness)
    quota_bytes = min(filter(None, (limits.quota_bytes, _share_for_store(limits, disks, usage))), default=0)
    until_quota_bytes = quota_bytes - usage.store.bytes if quota_bytes else inf
    store_may_grow_bytes = min(may_grow[disks.store], until_quota_bytes)
    must_withdraw = any(lacks_space(limits, disk, has_lacked=last.must_withdraw) for disk in disks.vital)
    lows = last.lows.after(usage.now, _at_rest(headroom, limits, disks, usage, last).claimed_bytes)
    writable_bytes = _writable(headroom, fullness, usage)
    if fullness != Fullness.ROOMY:
        writable_bytes = max(writable_bytes, _writable_on_roomy_peers(headroom, lows, usage))
    return Plan(
        fullness=fullness,
        writable_bytes=writable_bytes,
        quota_bytes=quota_bytes,
        is_over_quota=until_quota_bytes <= 0,
        store_may_grow_bytes=store_may_grow_bytes,
        next_store_may_take_bytes=may_grow[disks.next_store],
        only_store_may_take_bytes=disks.store.free_bytes + usage.store.bytes - headroom.size_bytes,
        is_headroom_used_up=disks.store.free_bytes < headroom.size_bytes / 2,
        log_for_archive_bytes=min(may_grow[disks.log], _until_share(limits, disks, usage)),
        log_for_snapshot_bytes=store_may_grow_bytes if shares_disk else may_grow[disks.log],
        must_trim_log=headrooms[disks.log].is_used_up,
        must_withdraw=must_withdraw,
        is_ample=not must_withdraw and _is_ample(disks.store),
        reserve_bytes=_reserve_bytes(headroom, quota_bytes),
        reserve_may_take_bytes=headroom.until_used_up_bytes,
        stored_bytes=usage.store.bytes + usage.store.unflushed_bytes + STORE_COPIES * usage.uncommitted_bytes,
        kept_free_bytes=headroom.kept_free_bytes,
        replay_bytes=0 if usage.has_replayed else last.replay_bytes,
        file_scale=last.file_scale,
        capacity_bytes=headroom.capacity_bytes,
        lows=lows,
    )


def lacks_space(limits: Limits, disk: Disk, *, has_lacked: bool = False) -> bool:
    """Whether a node must stay out of its cluster for this disk."""
    return disk.free_bytes < limits.min_free_on(disk) * (RETURN_MIN_FREES if has_lacked else 1)


def _is_ample(disk: Disk) -> bool:
    return disk.free_bytes >= min(AMPLE_BYTES, disk.total_bytes // AMPLE_PARTS)


def _headroom(limits: Limits, disk: Disk, disks: Disks, usage: Usage, last: Plan) -> _Headroom:
    """Counts only the files that lie on this disk."""
    if not limits.keeps_headroom:
        return _Headroom()
    store = usage.store if disk == disks.store else _NO_STORE
    own_bytes = store.bytes + (usage.log_bytes if disk == disks.log else 0)
    # Unfinished files are neither free nor part of the store.
    capacity_bytes = max(disk.free_bytes + own_bytes, last.capacity_bytes if store.is_writing else 0)
    size_bytes = _headroom_size(limits, disk, disks, capacity_bytes)
    merge_bytes = kept_for_merge(store, usage.uncommitted_bytes)
    full_at, used_up_at = max(size_bytes, merge_bytes), max(size_bytes / 2, merge_bytes)
    unclaimed_bytes = capacity_bytes - own_bytes - store.unflushed_bytes - COPIES * usage.uncommitted_bytes
    return _Headroom(
        capacity_bytes=capacity_bytes,
        size_bytes=size_bytes,
        kept_free_bytes=full_at + store.unflushed_bytes,
        claimed_bytes=capacity_bytes - unclaimed_bytes + full_at,
        until_full_bytes=unclaimed_bytes - full_at,
        until_used_up_bytes=unclaimed_bytes - used_up_at,
        until_merge_lacks_bytes=unclaimed_bytes - merge_bytes,
        is_used_up=disk.free_bytes < used_up_at,
    )


def _headroom_size(limits: Limits, disk: Disk, disks: Disks, capacity_bytes: int) -> float:
    if limits.volume_share and disk == disks.of_share:
        return min(capacity_bytes * (1 - limits.volume_share), HEADROOM_BYTES_MAX)
    return max(min(capacity_bytes * HEADROOM_SHARE, HEADROOM_BYTES_MAX), HEADROOM_MIN_FREES * limits.min_free_on(disk))


def _fullness(headroom: _Headroom, last: Fullness) -> Fullness:
    if headroom.until_full_bytes <= (headroom.size_bytes / SLACK_PARTS if last == Fullness.FULL else 0):
        return Fullness.FULL
    return Fullness.NEARLY_FULL if headroom.until_full_bytes < headroom.size_bytes else Fullness.ROOMY


def _at_rest(headroom: _Headroom, limits: Limits, disks: Disks, usage: Usage, last: Plan) -> _Headroom:
    """The store's headroom without the writes that are under way. No report of a peer knows of those, however slow."""
    if not usage.uncommitted_bytes:
        return headroom
    return _headroom(limits, disks.store, disks, usage._replace(uncommitted_bytes=0), last)


def _writable_on_roomy_peers(headroom: _Headroom, lows: Lows, usage: Usage) -> float:
    """One short disk stops no cluster. But reports are late: the peers may have grown since then, as this node has."""
    if usage.peers.count(Fullness.ROOMY) < usage.quorum:
        return 0
    grown_bytes = headroom.claimed_bytes - lows.lowest_bytes
    was_full_before = headroom.until_full_bytes + grown_bytes <= 0
    if was_full_before:
        return inf  # this disk is unlike those of the peers, and says nothing about them
    return (headroom.size_bytes - grown_bytes) / COPIES_WITH_MERGE


def _writable(headroom: _Headroom, own: Fullness, usage: Usage) -> float:
    roomiest_quorum = sorted((own, *usage.peers))[: usage.quorum]
    if Fullness.FULL in (own, *roomiest_quorum):
        return 0
    # Replicas grow equally, and the reports of the peers come too late for a burst. So this node's disk stands for all.
    until_full = headroom.until_full_bytes / COPIES + headroom.size_bytes / SLACK_PARTS
    with_their_merge = headroom.until_merge_lacks_bytes / COPIES_WITH_MERGE
    return min(until_full, with_their_merge)


def _share_for_store(limits: Limits, disks: Disks, usage: Usage) -> int:
    """0 without a share. On a small volume the log takes a large part of the space, and deletes do not shorten it."""
    if not limits.volume_share:
        return 0
    log_bytes = usage.log_bytes if disks.log == disks.of_share else 0
    return max(1, int(limits.volume_share * disks.of_share.total_bytes) - log_bytes)


def _until_share(limits: Limits, disks: Disks, usage: Usage) -> float:
    """By how much the log may grow until the store is at its quota. A quota in bytes is about the store alone."""
    if not limits.volume_share or disks.log != disks.of_share:
        return inf
    return _share_for_store(limits, disks, usage) - usage.store.bytes


def _reserve_bytes(headroom: _Headroom, quota_bytes: int) -> float:
    of_quota = max(QUOTA_RESERVE_SHARE * quota_bytes, QUOTA_RESERVE_BYTES_MIN) if quota_bytes else inf
    return min(RESERVE_SHARE * headroom.size_bytes, of_quota)
