"""
The one door of the room: applies committed entries to the store and answers reads from it.

One engine batch per group holds data and applied index, so after any crash the store is a prefix of the log. The
executor never flushes: the runtime does, and the consensus log replays what was lost.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import ACCESS_CONTROL, BASE, decode_version, encode_version, too_new
from kvorum.core.entries import EntryKind
from kvorum.core.errors import REBUILD, ErrorCode, LocalError, Refusal, StartupError
from kvorum.core.operations import AccessChange, MutationKind
from kvorum.core.steps import finished
from kvorum.statemachine.commits.group import SLICE_WORK, ApplyGroup
from kvorum.statemachine.expiry.blanks import Blanks
from kvorum.statemachine.expiry.expiry import LEASES_MAX, Lifetimes, binding_of, leased_keys
from kvorum.statemachine.expiry.overdue import Hidden, is_overdue, waiter
from kvorum.statemachine.reads.clears import Clears, PastRange, value_before
from kvorum.statemachine.reads.feed import ChangeFeed
from kvorum.statemachine.reads.gaps import Gaps
from kvorum.statemachine.reads.ranges import RangeQuery, RangeResult, bounds, emptied, scan_range, value_at, value_now
from kvorum.statemachine.reads.recent import RecentChanges
from kvorum.statemachine.rows.access import ACCESS_KEY, AccessRecords
from kvorum.statemachine.rows.families import FAMILIES_KEPT_MAX, FamilyCatalogue
from kvorum.statemachine.rows.layout import (
    CLUSTER_VERSION_KEY,
    CURRENT,
    CURRENT_DEFAULT,
    FLAG_TOMBSTONE,
    FORMAT_2,
    FORMAT_3,
    FORMAT_KEY,
    FORMAT_VERSION,
    FORMATS_READ,
    HISTORY,
    ROW_HEAD_BYTES,
    STATE_KEY,
    StateRow,
    history_prefix_of_current,
    history_version,
    pack_state,
    pack_u64,
    row_version,
    unpack_state,
)
from kvorum.statemachine.rows.terms import TERMS_KEY, Terms
from kvorum.statemachine.sessions.sessions import JOURNAL_BOUNDS, Sessions
from kvorum.statemachine.upkeep.hashing import hash_state
from kvorum.statemachine.upkeep.sweep import Sweeper

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index, Term
    from kvorum.core.operations import Applied
    from kvorum.core.ports import EngineFiles, OwnedView, StorageEngine, View
    from kvorum.statemachine.expiry.expiry import Lease
    from kvorum.statemachine.sessions.journal import JournalBounds

type _Steps = Iterator[list[Applied | Refusal | None] | None]

EVERYTHING: Final = (b"", b"\xff")
"""Bounds of all rows: every first byte is below ff."""

KEYS_COUNTED_MAX: Final = 512
"""Keys that are really counted for a statistic: a fraction of a millisecond."""


@dataclass(frozen=True, slots=True)
class ExecutorStatistics:
    """What the state machine did since this process started, and where it stands."""

    applied_index: Index
    last_commit_version: Index
    low_watermark: Index
    families: int
    groups: int
    entries: int
    mutations: int
    conflicts: int
    """Commits refused with CONFLICT."""
    refusals: int
    """Writes refused at apply, conflicts included."""
    sessions: int = 0
    """Clients whose requests are remembered."""
    retries: int = 0
    """Identified writes that had been decided before and changed nothing."""
    rows_swept: int = 0
    """Rows that the sweep removed."""


def _closing_after[Step](steps: Iterator[Step], view: OwnedView) -> Iterator[Step]:
    """Closes the view when the steps end, fail or are dropped."""
    try:
        yield from steps
    finally:
        view.close()


class KvStoreExecutor:
    """The replicated key-value store. Not thread-safe: it lives on the loop, like everything that applies."""

    def __init__(
        self, engine: StorageEngine, journal_bounds: JournalBounds | None = None, *, sessions: Sessions | None = None
    ) -> None:
        """
        Open the store in an engine, or begin one in an empty engine.

        Args:
            engine: Where the rows are.
            journal_bounds: Other bounds than the usual ones of how far the rows of sessions may be behind, for tests.
            sessions: Those of the store, if the caller has read them already (`sessions_in`).

        Raises:
            StartupError: Another format version, or rows that are not a store.
        """
        self._journal_bounds = journal_bounds or JOURNAL_BOUNDS
        self.on_access_changed: Callable[[], None] = _nobody
        """Called when `access` has changed, before anything that was applied later can be read."""
        self.on_changes: Callable[[Sequence[bytes]], None] | None = None
        """Gets the change records of each group that was applied."""
        self._attach(engine, sessions)
        self._gaps.survey(min(self.low_watermark, self.sweeper.swept_to), self.last_commit_version)
        self._groups = 0
        self._entries = 0
        self._mutations = 0
        self._conflicts = 0
        self._refusals = 0
        self._retries = 0
        self.entry_time_ms = 0
        """Time of the newest entry applied by this process; 0 before the first."""

    def _attach(self, engine: StorageEngine, sessions: Sessions | None = None) -> None:
        """Everything that is read from an engine once and then kept in memory."""
        self._state = _open(engine)
        self.cluster_version = _cluster_version(engine)
        """By which rules the next entry is applied (`core.cluster_version`)."""
        self._engine = engine
        self._prepared: tuple[Sequence[Entry], _Steps] | None = None
        """Entries that are not committed yet, and the rest of their work."""
        self._read_row = engine.get
        self._families = FamilyCatalogue.load(engine)
        self._sessions = finished(self.sessions_in(engine).read()) if sessions is None else sessions
        self.lifetimes = Lifetimes(engine, self._state.applied_index)
        """Leases, and keys with a deadline."""
        self.applied_index: Index = self._state.applied_index
        self._recent = RecentChanges(self.applied_index)
        self.feed = ChangeFeed(engine, self._families, self._recent)
        self._gaps = Gaps(engine, self._state.last_commit_version)
        self._clears = Clears(engine, self._gaps)
        self._blanks = Blanks(engine, self._has_all_rows_since)
        self.access = AccessRecords(engine)
        """Who may do what."""
        self.sweeper = Sweeper(engine, self._state, self._clears)
        self.terms = Terms()
        """Which history this is. The terms in the store count only after `recall_terms`."""

    def recall_terms(self, applied_term: Term) -> None:
        """After a start or a snapshot: take up the stored terms, given that of the entry which was applied last."""
        self.terms = Terms.decode(self._read_row(TERMS_KEY), applied_term)

    def begin(self, index: Index, *, closed: bool = False) -> None:
        """
        Have the history of an empty store begin after an index: no earlier version can be read, or pass a check.

        Args:
            index: Of the first configuration.
            closed: Whether requests need rights from the start on. Members that know no rights cannot take part then.
        """
        assert not self._state.last_commit_version, "the store holds what somebody has written"
        batch = self._engine.batch()
        batch.put(STATE_KEY, pack_state(index, 0, index))
        # This store may have begun for another cluster before, which never had a leader.
        batch.put(FORMAT_KEY, FORMAT_3 if closed else FORMAT_2)
        if closed:
            batch.put(CLUSTER_VERSION_KEY, encode_version(ACCESS_CONTROL))
            AccessRecords.stage(AccessChange(0, closed, ()), index, batch)
        else:
            batch.delete(CLUSTER_VERSION_KEY)
            batch.delete(ACCESS_KEY)
        self._engine.write(batch)
        self._attach(self._engine)
        self.on_access_changed()

    def sessions_in(self, engine: StorageEngine) -> Sessions:
        """The sessions of a store, not read yet. Whoever serves others reads them before `replace`."""
        return Sessions(engine, self._journal_bounds)

    def replace(self, engine: StorageEngine, sessions: Sessions | None = None) -> None:
        """
        Go on with the store in another engine, which an installed snapshot filled.

        Scans and hashes under way keep the view they have; an `apply` that is not finished must be dropped. Nobody but
        the executor may hold on to the engine it was given.
        """
        self._gaps.retire()
        self._blanks.retire()
        self._attach(engine, sessions)
        self.on_access_changed()

    def take_over(self, other: KvStoreExecutor) -> None:
        """As `replace`, with the store of an executor that is not used any more."""
        self.replace(other._engine, other._sessions)
        self.terms = other.terms
        self.entry_time_ms = max(self.entry_time_ms, other.entry_time_ms)

    @property
    def engine(self) -> StorageEngine:
        """The engine that reads show. During the switch to a new store, the staging area names that one already."""
        return self._engine

    def view(self) -> OwnedView:
        """All rows as they are now, groups whole: what a snapshot is made of (`transfer.Export`)."""
        return self._engine.snapshot()

    # --- apply --------------------------------------------------------------------------------------------------------

    def prepare(self, entries: Sequence[Entry]) -> None:
        """
        Do the first slice of a group that is not committed yet, so that `apply` has less to do; nothing is written.

        `apply` must not be under way. If its next group does not begin with these very entries, the work is dropped.
        """
        if entries[0].index == self.applied_index + 1:
            for entry in entries:
                if entry.kind != EntryKind.COMMAND:
                    return
            steps = self._apply(entries, pauses_before_write=True)
            next(steps)
            self._prepared = entries, steps

    def apply(self, entries: Sequence[Entry]) -> _Steps:
        """
        Apply one group atomically, in slices: yields None where the caller may serve others, then the outcomes.

        Until the outcomes are yielded, reads show the state before the group. A generator that is dropped has changed
        nothing. Outcomes can be fewer than entries: then those after were not applied, and are the next group.

        Raises:
            WriteStalledError: Nothing has changed, in the store or here; apply the same group again later.
            LocalError: The entries do not follow the applied index, or an entry cannot be read: the node must stop.
        """
        if self._prepared is not None:
            (prepared, steps), self._prepared = self._prepared, None
            if entries[: len(prepared)] == prepared:
                return steps
        return self._apply(entries, pauses_before_write=False)

    def _apply(self, entries: Sequence[Entry], *, pauses_before_write: bool) -> _Steps:
        self._check_sequence(entries)
        group = self._group(entries)
        position, count = 0, len(entries)
        pause_at = SLICE_WORK
        while position < count and not group.full:
            staged = group.stage_run(entries, position)
            if group.work >= pause_at:
                yield None
                pause_at = group.work + SLICE_WORK
            elif not staged:
                yield from group.stage_other(entries[position])
            position = len(group.outcomes)
        if entries:
            self._check_still_next(entries)
            applied = entries if position == count else entries[:position]
            group.stage_end(applied[-1].index)
            if (terms := self.terms.with_entries(applied)) is not self.terms:
                group.stage_terms(terms)
            if pauses_before_write:
                yield None
                self._check_still_next(entries)
            self._finish(group, applied, terms)
        yield group.outcomes

    def apply_group(self, entries: Sequence[Entry]) -> list[Applied | Refusal | None]:
        """`apply` without its pauses, for callers that serve nobody meanwhile."""
        *_, outcomes = self.apply(entries)
        assert outcomes is not None
        return outcomes

    def _group(self, entries: Sequence[Entry]) -> ApplyGroup:
        return ApplyGroup(
            self._engine,
            self._families,
            self._sessions,
            self._recent,
            self.lifetimes,
            self._clears,
            self.access,
            self._state,
            entries,
            self.cluster_version,
        )

    def _check_sequence(self, entries: Sequence[Entry]) -> None:
        """A gap or a repetition in the log would be applied silently; it must stop the node instead."""
        if not entries:
            return
        first, last = entries[0].index, entries[-1].index
        if first != self.applied_index + 1 or last - first + 1 != len(entries):
            msg = f"entries {first} to {last} ({len(entries)}) do not follow applied index {self.applied_index}"
            raise LocalError(msg)

    def _check_still_next(self, entries: Sequence[Entry]) -> None:
        if entries[0].index != self.applied_index + 1:
            msg = f"another group was applied up to {self.applied_index} while {entries[0].index} was staged"
            raise LocalError(msg)

    def _finish(self, group: ApplyGroup, entries: Sequence[Entry], terms: Terms) -> None:
        """Write the group, then and only then take over what it changed in memory."""
        rights = self.access.version
        self._state = group.finish()
        self.applied_index = self._state.applied_index
        self.terms = terms
        self.cluster_version = group.cluster_version
        if group.new_families:
            self._families.adopt(group.new_families)
        self.entry_time_ms = entries[-1].time_ms
        self.sweeper.state = self._state
        self._gaps.note(group.changes)
        if self._blanks.known:
            self._blanks.note(group.changes, has_backlog=bool(self.lifetimes.backlog.clock_ms))
        if self.on_changes is not None:
            self.on_changes(group.changes)
        self._groups += 1
        self._entries += len(entries)
        self._mutations += group.mutations
        self._retries += group.retries
        if group.refusals:
            self._refusals += group.refusals
            self._conflicts += group.conflicts
        if self.access.version != rights:
            self.on_access_changed()

    # --- retention ----------------------------------------------------------------------------------------------------

    def files(self) -> EngineFiles:
        """The size of the store on disk, and how it stands with compactions."""
        return self._engine.files()

    @property
    def sessions_count(self) -> int:
        """Clients whose requests are remembered."""
        return len(self._sessions)

    @property
    def sessions_max(self) -> int:
        """Most sessions, as the log has it."""
        return self._sessions.maximum

    @property
    def oldest_session_ms(self) -> int | None:
        """Entry time of the last use of the least recently used session; None without sessions."""
        return self._sessions.oldest_time_ms()

    # --- reads --------------------------------------------------------------------------------------------------------

    @property
    def last_commit_version(self) -> Index:
        """Version of the last client write that took effect, an empty commit included; 0 if none."""
        return self._state.last_commit_version

    @property
    def low_watermark(self) -> Index:
        """Oldest readable version."""
        return self._state.low_watermark

    def get(self, family: bytes, key: bytes) -> bytes | None:
        """Newest value of a key; None if it is missing or the family is unknown."""
        if family:
            entry = self._families.by_name.get(family)
            if entry is None:
                return None
            current_key = entry.current + key
        else:
            current_key = CURRENT_DEFAULT + key
        row, backlog = self._read_row(current_key), self.lifetimes.backlog
        if row is None or (backlog.clock_ms and is_overdue(backlog, self._read_row, current_key, row)):
            return None
        if not row[0]:
            return row[ROW_HEAD_BYTES:]
        return value_now(self._engine, current_key, row)

    def read_at(self, family: bytes, key: bytes, version: Index, *, whole: bool = True) -> bytes | None:
        """
        Newest value of a key at or below a readable version (`check_readable`); None if it is missing there.

        Without ``whole`` it may be empty instead, which saves reading a large one.
        """
        entry = self._families.by_name.get(family)
        if entry is None:
            return None
        current_key = entry.current + key
        row = self._read_row(current_key)
        if row is None:
            # It may have existed before its range was cleared.
            value = value_before(self._engine, current_key, version, self._clears.remembered) if self._clears else None
            return None if value is None or self._hides(current_key, None, version) else value
        backlog = self.lifetimes.backlog
        if (backlog.clock_ms or version < backlog.since) and self._hides(current_key, row, version):
            return None
        return value_at(self._engine, current_key, row if whole else emptied(row), version, self._clears.remembered)

    def _hides(self, current_key: bytes, row: bytes | None, version: Index) -> bool:
        hidden = self._hidden_at(self._engine, version)
        return hidden is not None and hidden.holds(current_key, row)

    def _hidden_at(self, view: View, version: Index) -> Hidden | None:
        """None if no key is overdue at that version."""
        backlog = self.lifetimes.backlog_at(view, version)
        return Hidden(backlog, version, view, self._newest_row, self.lifetimes.replaced) if backlog.clock_ms else None

    def _has_all_rows_since(self, version: Index) -> bool:
        """The sweep and large clears remove rows without a trace."""
        return version >= self.low_watermark and not self._clears.above(version)

    def _newest_row(self, key: bytes) -> bytes | None:
        """For a scan, which may outlast the engine that it began with."""
        return self._read_row(key)

    def time_left(self, family: bytes, key: bytes, wall_ms: int) -> tuple[Index | None, int | None]:
        """Return an existing key's lease and its whole time, or None and the key's own time left, if any; in ms."""
        current_key = self._families.by_name[family].current + key
        row = self._read_row(current_key)
        assert row is not None, "the key exists"
        binding = binding_of(self._read_row, current_key[1:], pack_u64(row_version(row)))
        if binding is None:
            return None, None
        if binding.kind == MutationKind.LEASED:
            return binding.number, self.lifetimes.leases[binding.number].ttl_ms
        return None, max(0, binding.number - self.lifetimes.clock_about(max(wall_ms, self.entry_time_ms)))

    def time_left_at(self, family: bytes, key: bytes, version: Index, wall_ms: int) -> tuple[Index | None, int | None]:
        """Do `time_left` for a key that existed at a readable version; the time is -1 if this node cannot tell."""
        current_key = self._families.by_name[family].current + key
        row = self._read_row(current_key)
        if row is not None and row_version(row) <= version:
            return self.time_left(family, key, wall_ms)
        prefix, lifetimes = history_prefix_of_current(current_key), self.lifetimes
        written, _ = next(iter(self._engine.iterate(prefix, prefix + pack_u64(version + 1), reverse=True)))
        binding = lifetimes.past_binding(self._engine, current_key[1:], pack_u64(history_version(written)))
        if binding is None:
            return None, None if version >= lifetimes.former.since else -1
        if binding.kind == MutationKind.LEASED:
            lease = lifetimes.leases.get(binding.number)
            return binding.number, 0 if lease is None else lease.ttl_ms
        return None, max(0, binding.number - lifetimes.clock_about(max(wall_ms, self.entry_time_ms)))

    def lifetimes_at(
        self, family: bytes, keys: Sequence[bytes], version: Index, wall_ms: int
    ) -> Iterator[tuple[int, Index | None, int]]:
        """Do `time_left_at` for many keys. Yields the index, lease and time of each key that has a time."""
        current_keys = [self._families.by_name[family].current + key for key in keys]
        for index in self.lifetimes.maybe_bound(self._engine, current_keys, version):
            lease_id, ttl_ms = self.time_left_at(family, keys[index], version, wall_ms)
            if ttl_ms is not None:
                yield index, lease_id, ttl_ms

    def family_exists_at(self, family: bytes, version: Index) -> bool:
        """Whether a family had been created at or before a version."""
        return self._families.existed_at(family, version)

    def check_readable(self, version: Index) -> Refusal | None:
        """
        Refuse a read version that is negative or below the watermark (contract section 5.2).

        A version above the applied index is not judged: routing knows how long to wait for it.
        """
        if version < 0:
            return Refusal(ErrorCode.INVALID_ARGUMENT, f"read version {version} is negative; take a new one")
        if version < self._state.low_watermark:
            text = (
                f"read version {version} is older than the history kept, which begins at {self._state.low_watermark}; "
                "take a new one"
            )
            return Refusal(ErrorCode.TRANSACTION_TOO_OLD, text)
        return None

    def scan(self, query: RangeQuery, version: Index | None = None) -> Iterator[RangeResult | int]:
        """
        Answer a range at a readable version, or at the newest (None).

        Yields the bytes of keys and values gathered so far between slices, then the result.

        The view is taken now and kept to the end, whatever is applied or swept in between. An unknown family is empty.
        """
        family = self._families.by_name.get(query.family)
        begin, end = (b"", b"") if family is None else bounds(query, family)
        if begin >= end:
            return iter((RangeResult([]),))
        view, now = self._engine.snapshot(), self.applied_index
        clears = self._clears.within(begin, end) if version is not None and self._clears else ()
        at = now if version is None else version
        hidden = None if query.with_expired else self._hidden_at(view, at)
        rows: Iterator[tuple[bytes, bytes] | None]
        if clears and clears[-1].version > at:
            rows = PastRange(view, clears, at, self._gaps.bounds_at(at)).rows(begin, end, reverse=query.reverse)
            if hidden is not None:
                rows = hidden.left_out(rows, past=True)
            return _closing_after(scan_range(view, query, rows, None), view)
        rows = self._gaps.rows(view, begin, end, at, now, reverse=query.reverse)
        if hidden is not None:
            rows = self._blanks.rows(view, rows, hidden, begin, end, reverse=query.reverse)
        return _closing_after(scan_range(view, query, rows, version, clears), view)

    def leases(self, after: Index, limit: int) -> list[tuple[Index, Lease]]:
        """At most ``limit`` leases with ids above ``after``, ascending."""
        return self.lifetimes.listed(after, limit)

    def leased(self, lease_id: Index) -> Iterator[tuple[bytes, bytes]]:
        """Family and key of what was bound to a lease; keys that were set free may be among them."""
        names = self._families.names
        return ((names[family], key) for family, key in leased_keys(self._engine, lease_id))

    def still_waits(self, identity: tuple[bytes, int]) -> bool:
        """Whether a commit has had to wait for an expired key, which is still in its way."""
        lifetimes, get = self.lifetimes, self._read_row
        if not lifetimes.backlog.clock_ms or not (key := lifetimes.awaited.get(waiter(*identity))):
            return False
        return lifetimes.divided.holds(key) or is_overdue(lifetimes.backlog, get, key, get(key))

    def keys_due(self, clock_ms: int) -> bool:
        """Whether a key has to end at this time of the cluster's clock."""
        return self.lifetimes.due(self._engine, clock_ms)

    def state_hash(self) -> Iterator[tuple[Index, str] | None]:
        """
        Hash the logical content at the index applied now: None between slices, then the pair.

        Writes may go on meanwhile; the view is a snapshot.
        """
        view = self._engine.snapshot()
        return _closing_after(hash_state(view), view)

    def estimate_live_keys(self, engine_rows: int) -> int:
        """
        Number of keys that have a value, in all families: exact while few, else from the estimate of the engine.

        The engine counts rows and a key has at least two of them, one current and one per version; versions that the
        sweep has not removed yet make the estimate too high. Counting stops at a bound, so the cost does not grow.

        Args:
            engine_rows: The engine's estimate of the rows it holds.
        """
        rows = live = 0
        for _key, row in islice(self._engine.iterate(CURRENT, HISTORY), KEYS_COUNTED_MAX):
            rows += 1
            live += row[0] != FLAG_TOMBSTONE
        if rows < KEYS_COUNTED_MAX:
            return live
        return max(live, engine_rows // 2 * live // rows)

    def limits_used(self) -> dict[str, float]:
        """How much of each limit that all clients share is in use, from 0 to 1, by name."""
        return {
            "clears": self._clears.share_of_limit(self._state.low_watermark),
            "families": len(self._families) / FAMILIES_KEPT_MAX,
            "leases": len(self.lifetimes.leases) / LEASES_MAX,
        }

    def statistics(self) -> ExecutorStatistics:
        """Figures for status and metrics; never changes anything."""
        return ExecutorStatistics(
            applied_index=self.applied_index,
            last_commit_version=self._state.last_commit_version,
            low_watermark=self._state.low_watermark,
            families=len(self._families),
            groups=self._groups,
            entries=self._entries,
            mutations=self._mutations,
            conflicts=self._conflicts,
            refusals=self._refusals,
            sessions=len(self._sessions),
            retries=self._retries,
            rows_swept=self.sweeper.removed_total,
        )


def _nobody() -> None:
    """Nobody wants to know."""


def applied_index_in(engine: StorageEngine) -> Index:
    """The last entry that a store has applied. Writes nothing, and refuses the stores that an executor refuses."""
    if engine.get(FORMAT_KEY) is None and next(iter(engine.iterate(*EVERYTHING)), None) is None:
        return 0
    state = _open(engine)
    _cluster_version(engine)
    return state.applied_index


def _open(engine: StorageEngine) -> StateRow:
    """Check the format of a store and read where it stands; an empty engine becomes a store."""
    row = engine.get(FORMAT_KEY)
    if row is None:
        if next(iter(engine.iterate(*EVERYTHING)), None) is not None:
            msg = (
                "the storage engine holds rows but no kvorum format row; "
                "point the node at its own data directory or at an empty one"
            )
            raise StartupError(msg)
        batch = engine.batch()
        batch.put(FORMAT_KEY, FORMAT_2)
        batch.put(STATE_KEY, pack_state(*StateRow()))
        engine.write(batch)
        return StateRow()
    if row not in FORMATS_READ:
        msg = (
            f"the store has format version {int.from_bytes(row, 'big')}, this release reads up to {FORMAT_VERSION}; "
            "run the release that wrote it, or a later one"
        )
        raise StartupError(msg)
    state = engine.get(STATE_KEY)
    if state is None:
        msg = f"the store has a format row but no state row: it is damaged; {REBUILD}"
        raise StartupError(msg)
    return unpack_state(state)


def _cluster_version(engine: StorageEngine) -> int:
    """The cluster version of a store; one that this release cannot apply is refused."""
    row = engine.get(CLUSTER_VERSION_KEY)
    version = BASE if row is None else decode_version(row)
    if (flaw := too_new(version)) is not None:
        msg = f"the store cannot be opened: {flaw}"
        raise StartupError(msg)
    return version
