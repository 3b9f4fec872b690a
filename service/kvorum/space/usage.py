"""What a plan is made from: the operator's limits, the disks, and the figures of the node."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from kvorum.config.settings import Settings
    from kvorum.core.ports import EngineFiles

STORE_COPIES: Final = 2
"""The bytes in the store for each byte of a write: as the current value, and as history."""

MIN_FREE_PARTS: Final = 20
"""A node withdraws at one part in this many of a disk, if that is less than the setting."""


class Fullness(IntEnum):
    """How full one node's volume is. Nodes report it to each other."""

    ROOMY = 0
    NEARLY_FULL = 1
    FULL = 2
    """Only the headroom is left."""


class Limits(NamedTuple):
    """The settings about disk space."""

    min_free_bytes: int
    """The setting ``database.reserve_bytes``: with less free space, the node withdraws."""
    keeps_headroom: bool
    quota_bytes: int = 0
    volume_share: float = 0.0

    @classmethod
    def of(cls, settings: Settings, *, embedded: bool = False) -> Limits:
        """An embedded node never withdraws, but keeps a headroom."""
        min_free_bytes, quota = settings.database.reserve_bytes, settings.quota
        return cls(min_free_bytes, embedded or min_free_bytes > 0, quota.soft_limit_bytes, quota.volume_share)

    def min_free_on(self, disk: Disk) -> int:
        """With less free space on this disk, the node withdraws."""
        return min(self.min_free_bytes, disk.total_bytes // MIN_FREE_PARTS)


class Disk(NamedTuple):
    """One file system, at one moment."""

    free_bytes: int
    total_bytes: int
    device: int = 0
    """Tells two disks with equal figures apart."""
    path: str = ""
    """A directory of the node on this disk, for messages."""


class Disks(NamedTuple):
    """Where the files of a node lie. Without links and mount points, all four are the same disk."""

    directory: Disk
    log: Disk
    store: Disk
    next_store: Disk
    """Where a snapshot or a rebuild would put a new store."""

    @classmethod
    def one(cls, disk: Disk) -> Disks:
        """All files lie on this disk."""
        return cls(disk, disk, disk, disk)

    @property
    def of_share(self) -> Disk:
        """The disk that ``quota.volume_share`` means. Moving the store to another disk never lowers the quota."""
        return max(self.store, self.directory, key=lambda disk: disk.total_bytes)

    @property
    def vital(self) -> tuple[Disk, Disk]:
        """A node withdraws before one of these is full. The log can use its disk up, and then waits for space."""
        return self.directory, self.store


class Usage(NamedTuple):
    """The figures of a node, as its consensus knows them."""

    store: EngineFiles
    log_bytes: int = 0
    uncommitted_bytes: int = 0
    """Of the writes that are on their way into log and store."""
    has_replayed: bool = True
    """Whether the store has applied the log that the node has found at its start."""
    peers: tuple[Fullness, ...] = ()
    """Of the other voters that the node can reach."""
    quorum: int = 1
    now: float = 0.0
    """In monotonic seconds."""
