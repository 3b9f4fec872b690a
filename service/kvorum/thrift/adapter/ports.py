"""What calls need of the rooms below: where writes and reads go, and the applied state."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.cache.requests import Pending, Request
    from kvorum.cluster.witnesses import Witnesses
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Index
    from kvorum.core.ports import PendingRead, PendingRenewal, PendingWrite
    from kvorum.core.status import NodeReport
    from kvorum.statemachine.expiry.expiry import Lease, Lifetimes
    from kvorum.statemachine.reads.feed import ChangeFeed
    from kvorum.statemachine.reads.ranges import RangeQuery, RangeResult
    from kvorum.statemachine.rows.access import AccessRecords
    from kvorum.statemachine.rows.terms import Terms


class Routing(Protocol):
    """What the edge needs of `routing.manager.RoutingManager`."""

    default_level: str
    witnesses: Witnesses | None

    @property
    def when_barred(self) -> Callable[[Callable[[Refusal], None]], None]:
        """Takes a function that ends the open calls when `barred` begins. Routing ends the writes that it has."""
        ...

    def barred(self) -> Refusal | None:
        """Why no client may learn anything of this node's data; None if clients may."""
        ...

    def write(self, body: bytes, pending: PendingWrite, received: float, deadline: float) -> None:
        """Take one write; tells ``pending`` exactly once, perhaps before it returns."""
        ...

    def renew(self, lease_id: Index, pending: PendingRenewal, received: float, deadline: float) -> None:
        """Renew a lease; tells ``pending`` exactly once."""
        ...

    def read(self, level: str, pending: PendingRead, received: float, deadline: float, marks: bytes = b"") -> bool:
        """True: legal right now. False: routing calls `serve` or `refused` of ``pending``, perhaps at once."""
        ...

    def read_at(self, version: int, pending: PendingRead, received: float, deadline: float) -> bool:
        """As `read`, at a version."""
        ...

    def knows(self, pending: PendingRead, received: float, deadline: float) -> bool:
        """As `read`, for what needs no level: whether this node knows what clients are allowed to do."""
        ...

    def rights_changed(self) -> None:
        """Judge writes anew that wait for long."""
        ...

    def follow(self, pending: PendingRead) -> None:
        """Tell ``pending`` when this node has applied more than now."""
        ...

    def is_recent(self, moment: float) -> bool:
        """Whether what this node knew at a moment may still count."""
        ...

    def report(self) -> NodeReport:
        """What this node knows of itself and its peers."""
        ...


class Cache(Protocol):
    """What the edge needs of `cache.service.CacheService`."""

    @property
    def get_at_once(self) -> Callable[[bytes, Sequence[bytes]], Sequence[bytes | None] | None]:
        """Given a cache's name and keys: the values for a plain read; None if that needs `ask`."""
        ...

    def ask(self, request: Request, pending: Pending, deadline: float) -> None:
        """Take one request; tells ``pending`` exactly once, perhaps before it returns."""
        ...


class AppliedState(Protocol):
    """What the edge needs of `statemachine.executor.KvStoreExecutor`."""

    cluster_version: int
    lifetimes: Lifetimes
    access: AccessRecords
    terms: Terms
    on_access_changed: Callable[[], None]

    @property
    def applied_index(self) -> Index:
        """Highest index whose effects reads show."""
        ...

    @property
    def last_commit_version(self) -> Index:
        """Index of the last client write that took effect."""
        ...

    @property
    def low_watermark(self) -> Index:
        """Oldest readable version."""
        ...

    @property
    def feed(self) -> ChangeFeed:
        """What has changed since a version."""
        ...

    def get(self, family: bytes, key: bytes) -> bytes | None:
        """Newest value."""
        ...

    def read_at(self, family: bytes, key: bytes, version: Index, *, whole: bool = True) -> bytes | None:
        """Value at a readable version; without ``whole`` it may be empty instead."""
        ...

    def time_left_at(self, family: bytes, key: bytes, version: Index, wall_ms: int) -> tuple[Index | None, int | None]:
        """Lease and time to live of a key that existed at a readable version."""
        ...

    def lifetimes_at(
        self, family: bytes, keys: Sequence[bytes], version: Index, wall_ms: int
    ) -> Iterator[tuple[int, Index | None, int]]:
        """Do `time_left_at` for many keys. Yields the index, lease and time of each key that has a time."""
        ...

    def still_waits(self, identity: tuple[bytes, int]) -> bool:
        """Whether a commit has had to wait for an expired key, which is still in its way."""
        ...

    def family_exists_at(self, family: bytes, version: Index) -> bool:
        """Whether the family was created at or before a version."""
        ...

    def leases(self, after: Index, limit: int) -> Sequence[tuple[Index, Lease]]:
        """Leases with ids above ``after``."""
        ...

    def leased(self, lease_id: Index) -> Iterator[tuple[bytes, bytes]]:
        """Family and key of what was bound to a lease."""
        ...

    def scan(self, query: RangeQuery, version: Index | None = None) -> Iterator[RangeResult | int]:
        """Read a range in slices: the bytes gathered so far where others may be served, then the result."""
        ...
