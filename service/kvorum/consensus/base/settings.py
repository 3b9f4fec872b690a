"""What `consensus.Consensus` is given: numbers from the configuration, and the outside world."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from kvorum import __version__
from kvorum.consensus.base.applier import FLUSH_BYTES
from kvorum.core.algorithms import DEFAULT, AlgorithmSettings
from kvorum.core.cluster_version import NEWEST
from kvorum.core.damage import UNMONITORED, DamageMonitor
from kvorum.space.watch import Endless, Space

if TYPE_CHECKING:
    import asyncio
    import random
    from collections.abc import Callable

    import structlog

    from kvorum.consensus.loop.scheduler import Scheduler
    from kvorum.core.cluster import Configuration
    from kvorum.core.ids import Incarnation, NodeId
    from kvorum.core.peer_note import PeerNote
    from kvorum.core.ports import Log, PeerLinks, StagingArea, StateMachine


def _unmarked(*_: object) -> None:
    """What keeps no marks in a data directory: a cluster of one, and tests."""


@dataclass(frozen=True, slots=True)
class RetentionSettings:
    """What retention takes from the configuration."""

    retention_s: float = 300.0
    """How long a version stays readable after it stopped being the newest."""
    session_idle_s: float = 3600.0
    sessions_max: int = 100_000
    erase_after_s: float = 86_400.0
    """How long a value may stay in the files after it has become unreadable."""
    sweeps_in_spare_time: bool = True
    """False inside somebody's program, whose own work the node cannot see."""


@dataclass(frozen=True, slots=True)
class TimeSettings:
    """Which time counts (consensus/DESIGN.md#downtime)."""

    count_downtime: bool = True
    """For keys and retention: also the time in which nobody led."""
    machine_clock: bool = False
    """The node and its clients end together, so downtime counts for leases and sessions too."""


@dataclass(frozen=True, slots=True)
class ConsensusSettings:
    """What consensus takes from the configuration, in seconds and counts."""

    node_id: NodeId
    configuration: Configuration
    """First configuration, derived from the file."""
    algorithm: str = DEFAULT
    timings: AlgorithmSettings = AlgorithmSettings()  # noqa: RUF009 - frozen, so one shared default is safe
    leader_wait_s: float = 4.0
    outstanding_max: int = 1000
    node_timeout_s: float = 10.0
    health_check_interval_s: float = 1.0
    steps_aside: bool = True
    """Whether a sick node leaves its work to a healthy majority."""
    retention: RetentionSettings = RetentionSettings()
    time: TimeSettings = TimeSettings()
    retain_entries: int = 10_000
    """Log entries kept below the durable applied index, for followers that lag."""
    flush_bytes: int = FLUSH_BYTES
    retain_bytes: int = 256 * 1024 * 1024
    """A longer log is cut up to the durable applied index, whoever lags."""
    flush_entries: int = 50_000
    """Entries applied beyond the durable index after which the store is flushed."""
    version: str = __version__
    """Name of this release."""
    cluster_version_max: int = NEWEST
    """Up to which the cluster may rise, as far as this node is asked."""


@dataclass(frozen=True, slots=True)
class Dependencies:
    """The outside world, handed in by `app` or by the simulator."""

    loop: asyncio.AbstractEventLoop
    clock: Callable[[], float]
    """Monotonic seconds."""
    wall_ms: Callable[[], int]
    """Milliseconds since the Unix epoch."""
    randomness: random.Random
    log: Log
    links: PeerLinks | None
    """None for a cluster of one."""
    state: StateMachine
    flush: Callable[[Callable[[], None]], None]
    """Makes the state machine's storage durable in the background, then calls back on the loop."""
    incarnation: Incarnation
    cluster_id: bytes | None
    on_entered: Callable[[bytes | None], None]
    """Writes into the data directory which cluster it belongs to; None: to none any more."""
    logger: structlog.typing.FilteringBoundLogger
    scheduler: Scheduler
    """Shares time among range reads, hashes and snapshots."""
    staging: StagingArea
    """Where an incoming snapshot becomes the next store."""
    on_removed: Callable[[], None] = _unmarked
    """Writes into the data directory that the cluster removed it for good."""
    doubted: bool = False
    """The data directory holds less than it has promised."""
    on_doubted: Callable[[bool], None] = _unmarked
    """Writes that into the data directory, or that it is over."""
    peer_notes: tuple[PeerNote, ...] = ()
    """How far the peers had come, as earlier processes have noted it."""
    write_peer_notes: Callable[[tuple[PeerNote, ...]], None] = _unmarked
    """Replaces those notes in the data directory, in the background."""
    damage: DamageMonitor = UNMONITORED
    """Hears of each failed read, and says whether this node is sound, damaged or stuck."""
    space: Space = field(default_factory=Endless)
    """Has the plan for the disks, which says how much may still be written."""
    cpu_s: Callable[[], float] = float
    """Processor time that this process has used; by default none, as in virtual time."""
