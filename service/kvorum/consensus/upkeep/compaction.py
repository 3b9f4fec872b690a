"""
Cutting the log: entries that the state machine holds durably may go, but for a margin that spares followers a snapshot.

Each node cuts its own log, by its own durable applied index; nobody has to agree on it. What is past retention goes as
soon as every member and the archive have it, for entries hold the values that were deleted since.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from kvorum.core.machine import LogCut, Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.consensus.base.applier import Applier
    from kvorum.consensus.base.contacts import Contacts
    from kvorum.consensus.base.standing import Standing
    from kvorum.consensus.upkeep.snapshots import Snapshots
    from kvorum.core.ids import Index
    from kvorum.core.machine import Event
    from kvorum.core.ports import Log

FOLLOWER_MARGINS: Final = 2
"""A follower that can be reached keeps the entries it lacks within this many margins."""

STREAM_BYTES_FACTOR: Final = 4
"""
Entries after a snapshot that is being sent, or was just installed, are kept up to this many times the byte bound.

Beyond that they are kept while there is as much room left: without them the follower would need the next snapshot.
"""

ARCHIVE_ROOM_BYTES: Final = 64 * 1024 * 1024
"""Entries are kept for an archiver while the log may still double, or grow by this: the most between two cuts."""

FLUSH_DELAY_S: Final = 0.5
"""An ended segment can go once the store has flushed its entries. The last of them are applied within this time."""


class LogCutter:
    """Decides what the log still has to hold, each time the state machine became durable."""

    def __init__(
        self,
        log: Log,
        feed: Callable[[Event], None],
        standing: Standing,
        applier: Applier,
        contacts: Contacts,
        snapshots: Snapshots,
        *,
        retain_entries: int,
        retain_bytes: int,
        erases_early: bool = False,
    ) -> None:
        """
        Wire it up.

        Args:
            log: What is cut.
            feed: Gives the machine one event.
            standing: Whose machine it is.
            applier: Knows what the state machine holds durably.
            contacts: Know which followers can be reached.
            snapshots: What is sent to a follower instead of entries that are gone.
            retain_entries: Entries kept below the durable index for followers that lag.
            retain_bytes: A log longer than this is cut up to the durable index, whoever lags.
            erases_early: The time for erasure is shorter than the retention. Then a segment with an entry that is past
                retention cannot wait until its newer entries are past it too.
        """
        self._log = log
        self._feed = feed
        self._standing = standing
        self._applier = applier
        self._contacts = contacts
        self._snapshots = snapshots
        self._retain_entries = retain_entries
        self._retain_bytes = retain_bytes
        self._erases_early = erases_early
        self.cut_total = 0
        self.archived_index: Callable[[], Index | None] = lambda: None
        """Entries above it are kept for an archiver, within the byte bound."""
        self._segment_ended_at = -inf
        self._erased_to: Index = 0
        self._flush_at = inf

    def cut(self, *, margin: bool = True) -> Index:
        """Cut by the rules of the settings, or without the margin for followers; returns the base of the log."""
        durable = self._applier.durable_index
        size = self._log.statistics().get("size_bytes", 0)
        bound = self._kept_for_followers(durable) if margin and size <= self._retain_bytes else durable
        bound = self._kept_for_archive(bound)
        streamed, plan = self._snapshots.needed_index, self._standing.space.plan
        if streamed is not None and size <= max(STREAM_BYTES_FACTOR * self._retain_bytes, plan.log_for_snapshot_bytes):
            bound = min(bound, streamed)
        return self._cut_to(bound)

    def forget(self, low_watermark: Index, last_commit_version: Index, now: float, pause_s: float) -> None:
        """Cut what is past retention, as far as no member needs it; end a segment for that once per ``pause_s``."""
        standing, reports = self._standing, self._contacts.reports
        if standing.machine is None or not standing.is_participating:
            return
        # No write follows the last commit, so a segment need not stay for what does.
        erases = self._log.statistics()["first_index"] <= (low_watermark if self._erases_early else self._erased_to)
        bound = standing.applied_index if erases or low_watermark >= last_commit_version else low_watermark
        for member in standing.members.members:
            if member.node_id != standing.node_id:
                bound = min(bound, reports[member.node_id].applied_index if member.node_id in reports else 0)
        bound = self._kept_for_archive(bound)
        if self._snapshots.needed_index is None:
            if now - self._segment_ended_at >= pause_s and self._log.end_segment(min(bound, low_watermark)):
                self._segment_ended_at = now
                self._flush_at = now + FLUSH_DELAY_S if self._erases_early else inf
            if now >= self._flush_at and self._applier.flush_now():
                self._flush_at = inf
            # Also if the base stays: its segment may have ended since.
            self._log.drop_before(self._cut_to(min(bound, self._applier.durable_index)) + 1)

    def erase(self, low_watermark: Index) -> None:
        """On demand: have `forget` drop the entries up to here at once, with the newer ones that share their files."""
        self._erased_to, self._segment_ended_at = low_watermark, -inf

    def cut_all(self) -> Index:
        """On demand: up to the durable index, whoever lags; returns the base of the log."""
        return self._cut_to(self._applier.durable_index)

    def _kept_for_archive(self, bound: Index) -> Index:
        archived, size = self.archived_index(), self._log.statistics().get("size_bytes", 0)
        lacks_space = self._standing.space.plan.log_for_archive_bytes < min(size, ARCHIVE_ROOM_BYTES)
        if archived is None or size > self._retain_bytes or lacks_space:
            return bound
        return min(bound, archived)

    def _kept_for_followers(self, durable: Index) -> Index:
        machine = self._standing.machine
        assert machine is not None
        bound = durable - self._retain_entries
        if machine.role == Role.LEADER:
            reachable = self._contacts.greetings
            matches = [match for peer, match in machine.matches().items() if peer in reachable]
            if matches and min(matches) < bound:
                bound = max(min(matches), durable - FOLLOWER_MARGINS * self._retain_entries)
        return bound

    def _cut_to(self, index: Index) -> Index:
        machine = self._standing.machine
        assert machine is not None
        base = machine.base_index
        if index > base:
            self.cut_total += index - base
            # Safety: the machine first, so that it never asks the log for what is gone.
            self._feed(LogCut(index))
            self._log.drop_before(index + 1)
        return machine.base_index
