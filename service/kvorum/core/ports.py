"""
What the rooms need from the outside world, in their own words.

Adapters are handed in by `app`; the simulator hands in its own. Fakes pass the conformance tests of the real ones.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, Protocol

from kvorum.core.algorithms import DEFAULT
from kvorum.core.cluster_version import NEWEST
from kvorum.core.life import BIRTH_TERM, first_index_of

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence

    from kvorum.core.cluster import Configuration
    from kvorum.core.entries import Entry, EntryBatch, HardState
    from kvorum.core.errors import Refusal
    from kvorum.core.ids import Incarnation, Index, NodeId, Term, Ticket
    from kvorum.core.operations import Applied
    from kvorum.core.snapshot import Base, Manifest


# --- storage engine ---


class WriteBatch(Protocol):
    """Changes that take effect together or not at all. Spent by `StorageEngine.write`, whether it succeeds or not."""

    def put(self, key: bytes, value: bytes) -> None:
        """Set a key."""
        ...

    def delete(self, key: bytes) -> None:
        """Remove a key; removing a missing key is no error."""
        ...

    def delete_range(self, begin: bytes, end: bytes) -> None:
        """Remove begin <= key < end."""
        ...


class View(Protocol):
    """An ordered map of bytes that does not change while it is looked at."""

    def get(self, key: bytes) -> bytes | None:
        """Value of a key, or None."""
        ...

    def multi_get(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Values of many keys in their order."""
        ...

    def iterate(self, begin: bytes, end: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """
        Pairs with begin <= key < end in unsigned byte order, or from the upper end down.

        The iterator itself is a consistent view of the moment it was made, whatever is written afterwards.
        """
        ...


class OwnedView(View, Protocol):
    """A view that keeps the store's files of its moment. Whoever has taken it closes it."""

    def close(self) -> None:
        """Release the files, even if a traceback or an iterator still refers to this view. No read may follow."""
        ...


@dataclass(frozen=True, slots=True)
class EngineStatistics:
    """Cheap figures, never a scan; estimates are enough (contract section 7)."""

    keys: int = 0
    bytes_on_disk: int = 0
    """Of the files in use, without `held_bytes`."""
    cache_hit_rate_percent: int = 0
    compaction_pending_bytes: int = 0
    flushed_bytes: int = 0
    compacted_bytes: int = 0
    """Written to disk by flushes, and by compactions, since the store was opened."""
    held_bytes: int = 0
    """Of files that a compaction has replaced. They stay on the disk until the views from before are dropped."""


class EngineFiles(NamedTuple):
    """The size of a store's files, and how it stands with `StorageEngine.compact`."""

    bytes: int
    rested_s: float
    """Since the last compaction ended, in whichever process; 0 while the next one is under way or waits."""
    compacting: bool = False
    lacks_space: bool = False
    """A compaction waits for free space on the disk."""
    unmerged_bytes: int = 0
    """Of the newest files, which the engine rewrites all together until it gets round to moving them on."""
    unflushed_bytes: int = 0
    """What is only in memory so far."""
    is_writing: bool = False
    """Whether a flush or a compaction is writing files that ``bytes`` does not count yet."""
    has_orphans: bool = False
    """Replaced files may be on the disk although nobody reads them. The next `StorageEngine.flush` deletes them."""


class StorageEngine(View, Protocol):
    """The one storage port. A write is atomic; it is durable only after `flush` (the log replays the rest)."""

    def first_keys(self, begin: bytes, end: bytes, count: int, *, once: bool) -> tuple[list[bytes], bool]:
        """
        The first keys with begin <= key < end, without their values, and whether more keys follow.

        There are at most ``count`` keys. With large keys or values there may be only two, so that the call stays short.
        With ``once``, as in `iterate_once`, no cache is filled.
        """
        ...

    def iterate_once(self, begin: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """As `iterate`, for rows that nobody will read again soon: they do not displace others from a cache."""
        ...

    def batch(self) -> WriteBatch:
        """An empty batch for `write`."""
        ...

    def write(self, batch: WriteBatch) -> None:
        """
        Make a batch visible.

        Raises:
            WriteStalledError: The engine is behind; nothing was written. The batch is spent: build it again, later.
            OutOfSpaceError: The disk is full; nothing was written. The batch is spent: build it again, later.
            StorageFailedError: The disk failed; the process must end.
        """
        ...

    def snapshot(self) -> OwnedView:
        """A view that stays as it is now."""
        ...

    def flush(self) -> None:
        """
        Block until everything written before is durable. Called in a thread; must not hold the interpreter lock.

        Raises:
            OutOfSpaceError: The disk is full; what was written is kept in memory: flush again, later.
            StorageFailedError: The disk failed; the process must end.
        """
        ...

    def compact(self, kept_share: float = 1.0) -> None:
        """Have what was deleted so far leave the disk, in the background; about this share of the store will stay."""
        ...

    def files(self) -> EngineFiles:
        """Costs a few microseconds, and changes nothing."""
        ...

    def tend(self, files: EngineFiles) -> None:
        """Pause the engine's own compactions while they might not fit. Call it often, with the latest `files`."""
        ...

    def row_bytes(self) -> int:
        """Bytes of all rows in memory and in files, before compression; deleted ones count until they are compacted."""
        ...

    def statistics(self) -> EngineStatistics:
        """Figures for status and metrics."""
        ...

    def close(self) -> None:
        """Flush nothing, release everything."""
        ...


class StagingArea(Protocol):
    """
    Where a snapshot becomes the next store, beside the present one.

    The switch is one atomic step on disk, `commit`: a crash before it leaves the old store and the old log; after it
    the new store, and a log that the next start resets to the manifest's base unless that has happened already.
    """

    async def begin(self) -> StorageEngine:
        """An empty engine; what an earlier attempt staged is gone."""
        ...

    async def seal(self) -> None:
        """Make everything written to the staged engine durable."""
        ...

    async def commit(self, manifest: Manifest | None) -> None:
        """From here on the sealed store is the store, durably. Without a manifest, the log stays as it is."""
        ...

    async def settle(self) -> None:
        """The log follows, durably: forget that it might not, and close and remove the store of before."""
        ...

    async def abandon(self) -> None:
        """Remove what is staged."""
        ...


# --- the consensus log ---


@dataclass(frozen=True, slots=True)
class RecoveredLog:
    """What a log directory held when it was opened."""

    hard_state: HardState
    base_index: Index
    """Index before the first entry kept; 0 for a log that was never cut."""
    base_term: Term
    last_index: Index
    terms: tuple[tuple[Index, Term], ...]
    """(first index, term) of each run of entries of one term, ascending; the base is not part of it."""
    configurations: tuple[tuple[Index, Configuration], ...]
    """Newest committed configuration known at the base, and each later one in the log, ascending by index."""
    torn_bytes: int = 0
    """Bytes of a torn last group that were cut; reported, not an error."""
    notes: tuple[str, ...] = field(default=())
    base_time_ms: int = 0
    """Time of the entry at the base; 0 if it is not known."""

    def term_at(self, index: Index) -> Term:
        """That of an entry, or of the base."""
        return next((term for first, term in reversed(self.terms) if first <= index), self.base_term)


class Log(Protocol):
    """
    The durable sequence of entries and hard states.

    `append` returns at once; a thread writes and syncs whole groups, then reports the newest durable ticket on the
    loop. A failed sync ends the process; a full disk stops appending until there is space.
    """

    recovered: RecoveredLog

    def append(self, ticket: Ticket, hard_state: HardState | None, batch: EntryBatch | None) -> None:
        """Queue one `machine.Persist`. Tickets come in order."""
        ...

    def tell_of_sync(self, callback: Callable[[], None]) -> None:
        """Call back once on the loop, when the next sync begins: the loop can then work without holding it up."""
        ...

    def read(self, first: Index, last: Index, bytes_max: int) -> list[Entry]:
        """Durable entries from ``first`` to at most ``last``, at least one, then until ``bytes_max`` is passed."""
        ...

    def reset(self, ticket: Ticket, hard_state: HardState, base: Base, configuration: Entry) -> None:
        """
        Queue the install of a snapshot: forget every entry, go on after ``base``.

        A group of the stream (docs/internals/formats/log.md section 2.5); durable like an append, with its tickets.
        ``configuration`` is the CONFIGURATION entry in force at the base.
        """
        ...

    def note_committed(self, index: Index) -> None:
        """Say what is committed: which configuration the next segment's head may treat as final. Costs nothing."""
        ...

    def drop_before(self, index: Index) -> None:
        """Forget segments that hold only entries below ``index``."""
        ...

    def end_segment(self, index: Index) -> bool:
        """Go on in a new segment if the newest one holds an entry up to ``index``; returns whether it does."""
        ...

    def start(self, on_durable: Callable[[Ticket], None], on_space: Callable[[bool], None]) -> None:
        """
        Begin; callbacks run on the loop.

        ``on_durable(ticket)``: everything up to the ticket is on disk. ``on_space(False)``: the disk is full, nothing
        is appended; ``on_space(True)``: it goes on again.
        """
        ...

    async def stop(self) -> None:
        """Write and sync what is queued, then close."""
        ...

    def statistics(self) -> dict[str, float]:
        """Figures for metrics."""
        ...


# --- peers ---


@dataclass(frozen=True, slots=True)
class Greeting:
    """What a node says of itself in the handshake of a link."""

    cluster_id: bytes
    """16 bytes; all zero while the node does not belong to a cluster yet."""
    birth_id: bytes
    """16 bytes, equal for all nodes that may form a cluster together."""
    node_id: NodeId
    incarnation: Incarnation
    client_endpoint: str
    version: str
    position: tuple[Term, Index] = (0, 0)
    """Its term and the last entry of its log."""
    process: int = 0
    """Random number of this process: two that run on copies of one data directory differ in it."""
    applies: int = NEWEST
    """Highest cluster version that it can apply (`core.cluster_version`)."""
    allows: int = NEWEST
    """Highest one to which its operator lets the cluster rise."""
    algorithm: str = DEFAULT
    """The consensus algorithm with which it runs."""

    @property
    def holds_nothing(self) -> bool:
        """Whether the node has no cluster, or never voted or followed in its own (cluster/DESIGN.md#bootstrap)."""
        return self.position[0] <= BIRTH_TERM and self.position[1] in (0, first_index_of(self.cluster_id))


class PeerHandler(Protocol):
    """What the owner of the links wants to hear; all calls on the loop, never re-entrant with `send`."""

    def greet(self) -> Greeting:
        """This node's greeting, asked for at every handshake."""
        ...

    def admit(self, greeting: Greeting, *, stream: bool = False) -> str | None:
        """
        Refuse a caller by returning the reason, which is sent to it and logged; None admits it.

        With ``stream`` the connection is for one question and takes no other one's place.
        """
        ...

    def turned_away(self, peer: NodeId, reason: str) -> None:
        """A peer that this node dialled refused it, with this reason."""
        ...

    def link_up(self, peer: NodeId, greeting: Greeting) -> None:
        """Our outgoing link to a peer stands; ``greeting`` is what it said."""
        ...

    def link_down(self, peer: NodeId, reason: str) -> None:
        """Our outgoing link broke; frames given to it since may be lost."""
        ...

    def peer_gone(self, peer: NodeId, round_trip_s: float) -> None:
        """
        The peer has closed its connection to us, our link to it is down, and dials find no process there.

        ``round_trip_s`` is the longest of the last round trips to all peers.
        """
        ...

    def frame_received(self, peer: NodeId, incarnation: Incarnation, kind: int, payload: bytes) -> None:
        """One frame from an admitted peer."""
        ...

    def serve_stream(self, peer: NodeId, incarnation: Incarnation, request: bytes) -> AsyncIterator[bytes]:
        """
        Answer an admitted peer's `PeerLinks.fetch`: items of at most about 256 KiB, drawn as the peer takes them.

        Raises:
            RemoteError: Not now, or not a request; the text travels to the peer.
        """
        ...


class PeerLinks(Protocol):
    """One outgoing connection per peer, dialled for ever with jitter; names are resolved at every dial."""

    def start(self, handler: PeerHandler) -> None:
        """Listen and dial."""
        ...

    def set_peers(self, endpoints: Mapping[NodeId, str]) -> None:
        """Who the peers are from now on: new ones are dialled, links to others are closed. May be called any time."""
        ...

    def fetch(self, peer: NodeId, request: bytes) -> AsyncGenerator[bytes]:
        """
        Ask a peer for a stream over a connection of its own; the peer's `PeerHandler.serve_stream` answers.

        Who does not read it to its end closes it, and with it the connection.

        Raises:
            RemoteError: Refused (with the peer's reason), unreachable, broken, or silent for too long.
        """
        ...

    def send(self, peer: NodeId, kind: int, parts: Sequence[bytes], *, urgent: bool = False) -> bool:
        """Queue one frame; False if there is no link or its queue is full: then it certainly did not leave."""
        ...

    async def stop(self) -> None:
        """Close everything."""
        ...

    def statistics(self) -> dict[NodeId, dict[str, float]]:
        """Per peer: bytes and frames sent, failures, round trip."""
        ...


# --- the replicated state machine ---


class StateMachine(Protocol):
    """Applies committed entries (`statemachine.executor.KvStoreExecutor`)."""

    applied_index: Index

    def prepare(self, entries: Sequence[Entry]) -> None:
        """Do some of the work of `apply` for a group that may never be committed; nothing of that can be seen."""
        ...

    def apply(self, entries: Sequence[Entry]) -> Iterator[list[Applied | Refusal | None] | None]:
        """
        Apply one group atomically, in slices: yields None where the caller may serve others, then the outcomes.

        One outcome per entry, None for entries that no client waits for. If there are fewer, the later ones were
        not applied, for the group would have become too large: they are the next one. Until the outcomes are yielded,
        reads show the state before the group.

        Raises:
            WriteStalledError: At the end of the group, with nothing changed; apply the same group again later.
        """
        ...


# --- those who wait ---


class PendingWrite(Protocol):
    """Somebody who waits for a write; called exactly once."""

    def decided(self, index: Index, outcome: Applied | Refusal) -> None:
        """The write's entry was applied here at ``index``, or (index 0) it was refused or its time is up."""
        ...


class PendingRenewal(Protocol):
    """Somebody who waits for the renewal of a lease; exactly one of the two is called, once."""

    def renewed(self, ttl_ms: int) -> None:
        """The lease lives at least this long from the moment at which the client asked."""
        ...

    def refused(self, refusal: Refusal) -> None:
        """Report that the lease has ended, or that nobody can confirm its renewal in time."""
        ...


class PendingRead(Protocol):
    """Somebody who waits until a read is legal; exactly one of the two is called, once."""

    def serve(self) -> None:
        """Read now, from this node's applied state."""
        ...

    def refused(self, refusal: Refusal) -> None:
        """Report that the read will not become legal in time."""
        ...
