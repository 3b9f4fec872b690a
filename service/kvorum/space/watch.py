"""Measures a node's disks on request, and keeps the latest plan for all parts of the node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from kvorum.space.plan import Plan, lacks_space, plan
from kvorum.space.usage import Fullness

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger

    from kvorum.space.sizes import Sizes
    from kvorum.space.usage import Disks, Limits, Usage

LOOK_S: Final = 0.25
"""How often a node has its consensus look at the space."""


class Gauge(Protocol):
    """Measures real or simulated disks."""

    def disks(self) -> Disks:
        """The disks as they are now."""
        ...

    def lacks_inodes(self) -> bool:
        """Whether a disk has free bytes, but takes no more files."""
        ...


class Space(Protocol):
    """What consensus knows of the disks."""

    plan: Plan

    def look(self, usage: Usage) -> Plan:
        """Make a new `plan`, and return it."""
        ...

    def lacks_inodes(self) -> bool:
        """Whether inodes are what is missing now, and not bytes."""
        ...


class Endless:
    """The `Space` for parts that run without a disk."""

    def __init__(self, fixed: Plan | None = None) -> None:
        self.plan = Plan() if fixed is None else fixed

    def look(self, usage: Usage) -> Plan:  # noqa: ARG002 - the protocol's name
        """The plan stays."""
        return self.plan

    def lacks_inodes(self) -> bool:
        """Never."""
        return False


class SpaceWatch:
    """The `Space` of a node. Any thread may read `plan`."""

    def __init__(self, limits: Limits, sizes: Sizes, gauge: Gauge, logger: FilteringBoundLogger) -> None:
        self._limits = limits
        self.gauge = gauge
        self._logger = logger
        self.plan = Plan(quota_bytes=limits.quota_bytes, replay_bytes=sizes.replay_bytes, file_scale=sizes.file_scale)

    def look(self, usage: Usage) -> Plan:
        """Measure the disks, and make a new plan."""
        last, disks = self.plan, self.gauge.disks()
        self.plan = plan(self._limits, disks, usage, last)
        if self.plan.must_withdraw and not last.must_withdraw:
            self._log_short_disks(disks)
        self._log_changes(last, disks)
        return self.plan

    def lacks_inodes(self) -> bool:
        """Whether inodes are what is missing now, and not bytes."""
        return not self.plan.must_withdraw and self.gauge.lacks_inodes()

    def _log_short_disks(self, disks: Disks) -> None:
        for disk in dict.fromkeys(disks.vital):
            if lacks_space(self._limits, disk):
                text = "a disk has less free space than database.reserve_bytes"
                self._logger.warning(text, path=disk.path, free_bytes=disk.free_bytes)

    def _log_changes(self, last: Plan, disks: Disks) -> None:
        was_full, is_full = last.fullness == Fullness.FULL, self.plan.fullness == Fullness.FULL
        if is_full and not was_full:
            text = "the disk is nearly full: the rest is kept for deletes and compactions"
            self._logger.warning(text, path=disks.store.path, free_bytes=disks.store.free_bytes)
        elif was_full and not is_full:
            self._logger.info("the disk has room for all writes again", free_bytes=disks.store.free_bytes)
        if self.plan.is_over_quota and not last.is_over_quota:
            text = "the store has reached its quota: only deletes, leases, locks, sessions and workers can write"
            self._logger.warning(text, limit_bytes=self.plan.quota_bytes)
        elif last.is_over_quota and not self.plan.is_over_quota:
            self._logger.info("the store is below its quota again: all writes are taken")
