"""The error for damaged data, and what consensus knows of a node's damage (integrity/DESIGN.md#damaged-nodes)."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple, Protocol

from kvorum.core.errors import StorageFailedError

TABLE_SUFFIX: Final = ".sst"


class Fault(StrEnum):
    """What has gone wrong with a node's data. Reports name the first of these that a node has."""

    CHECKSUM = "checksum"
    """A checksum or a size is wrong. That is evidence about the bytes, so it lasts."""
    READ = "read"
    """A read has failed. That is evidence about one moment, so it may pass."""
    OUTVOTED = "outvoted"
    """The scan has found that a majority agrees on other data. No file is at fault."""


class Finding(NamedTuple):
    """One piece of damage."""

    cause: str
    """In words, without advice."""
    fault: Fault
    file: str = ""
    """The path within the data directory, such as ``state/000009.sst``; empty if it is unknown."""
    offset: int | None = None

    @property
    def may_be_in_table(self) -> bool:
        """Whether a compaction could meet the damage."""
        return self.fault != Fault.OUTVOTED and (not self.file or self.file.endswith(TABLE_SUFFIX))


class DamagedDataError(StorageFailedError):
    """A file does not give back what was written to it."""

    def __init__(self, finding: Finding, text: str = "") -> None:
        super().__init__(text or finding.cause)
        self.finding = finding


class Condition:
    """The three states of a node's data."""

    SOUND: Final = "sound"
    DAMAGED: Final = "damaged"
    """Only the reads that meet the damage fail. An outvoted node serves no data at all."""
    STUCK: Final = "stuck"
    """Damage keeps the node from applying entries. The node still votes, and stores the log."""


class DamageMonitor(Protocol):
    """The owner of a node's `Condition`: `integrity.damage.Damage`."""

    condition: str

    @property
    def may_be_in_table(self) -> bool:
        """Whether a compaction could meet known damage. RocksDB would then refuse all writes."""
        ...

    @property
    def is_outvoted(self) -> bool:
        """Whether the scan has found that a majority agrees on other data."""
        ...

    @property
    def has_bad_file(self) -> bool:
        """Whether a file has a wrong checksum, or cannot be read."""
        ...

    def report_if_damage(self, error: BaseException) -> bool:
        """Mark the node if damage has caused an error; returns whether it has."""
        ...

    def get_stuck(self, error: BaseException) -> None:
        """The store has failed to take a write. Raises unless the node lives on as a stuck one."""
        ...

    def store_replaced(self) -> None:
        """A snapshot has taken the place of the store, so the node is sound."""
        ...


class Unmonitored:
    """The `DamageMonitor` for parts that run without a node: every error stays an error."""

    condition: str = Condition.SOUND
    may_be_in_table = is_outvoted = has_bad_file = False

    def report_if_damage(self, error: BaseException) -> bool:  # noqa: ARG002 - the protocol's name
        """Nothing counts as damage."""
        return False

    def get_stuck(self, error: BaseException) -> None:
        """Raise the error."""
        raise error

    def store_replaced(self) -> None:
        """There is nothing to forget."""


UNMONITORED: Final[DamageMonitor] = Unmonitored()
