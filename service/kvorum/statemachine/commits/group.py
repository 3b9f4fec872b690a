"""
One applied group: a write batch, the overlay of what it will do, and one outcome per entry.

Nothing of the group can be seen until `finish` has written its batch; a group that is dropped has changed nothing. The
common cases, a plain set or delete and an identified set in the default family, are tight loops that cut the rows
straight out of the log record; everything else is decoded first.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final

from kvorum.core.cluster_version import (
    ACCESS_CONTROL,
    BASE,
    BOUNDED_WORK,
    CAUSAL,
    DOWNTIME,
    EXACT,
    EXTENDED_OPERATIONS,
    FENCES,
    ONE_REQUEST,
    RESULTS,
    decode_version,
    encode_version,
    too_new,
)
from kvorum.core.codec import IDENTIFIED, IDENTITY_BYTES, TAG_BYTES, decode_in_steps, identity_of
from kvorum.core.entries import HEADER_BYTES, EntryKind
from kvorum.core.errors import ErrorCode, LocalError, Refusal
from kvorum.core.expiry import Expiry
from kvorum.core.limits import ATOMIC_BYTES_MAX
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import (
    APPLIED,
    ATOMIC_KINDS,
    DEFAULT_FAMILY,
    LOOKUP_KINDS,
    AccessChange,
    Applied,
    AtomicCommit,
    Fence,
    GrantLease,
    Mutation,
    MutationKind,
    RevokeLease,
)
from kvorum.core.queues import LOCKS, place_key
from kvorum.statemachine.commits.atomic import AtomicOperations, NewestValues
from kvorum.statemachine.commits.clearing import CommitClears
from kvorum.statemachine.commits.conflicts import ConflictCheck
from kvorum.statemachine.commits.lookups import Lookups, LookupsInBacklog
from kvorum.statemachine.expiry.expiry import Binding, StagedLifetimes, unbound
from kvorum.statemachine.expiry.overdue import NOT_YET, waiter
from kvorum.statemachine.reads.clears import Clear
from kvorum.statemachine.rows.ages import AGES_KEY, Ages
from kvorum.statemachine.rows.changes import put_changes
from kvorum.statemachine.rows.layout import (
    CLUSTER_VERSION_KEY,
    CURRENT_DEFAULT,
    DEFAULT_FAMILY_ID,
    FAMILY_PREFIX,
    FORMAT_3,
    FORMAT_KEY,
    HISTORY_DEFAULT,
    IN_HISTORY,
    INLINE_VALUE_BYTES_MAX,
    KIND_DELETE,
    KIND_SET,
    STATE_KEY,
    TOMBSTONE,
    USE_APPLIED,
    VERSION_LIMIT,
    StateRow,
    clear_record,
    family_varint,
    pack_family,
    pack_state,
    pack_u32,
    stamped,
)
from kvorum.statemachine.rows.terms import TERMS_KEY, Terms
from kvorum.statemachine.sessions.retries import FENCED, digest_of, known_outcome, new_digest, results_of
from kvorum_idl.values import STAMP_BYTES

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping, Sequence

    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index
    from kvorum.core.operations import WriteOperation
    from kvorum.core.ports import StorageEngine
    from kvorum.statemachine.commits.clearing import Net
    from kvorum.statemachine.expiry.expiry import Lifetimes
    from kvorum.statemachine.reads.clears import Clears
    from kvorum.statemachine.reads.recent import RecentChanges
    from kvorum.statemachine.rows.access import AccessRecords
    from kvorum.statemachine.rows.families import FamilyCatalogue, FamilyEntry
    from kvorum.statemachine.sessions.journal import Session
    from kvorum.statemachine.sessions.sessions import Sessions

SLICE_WORK: Final = 250
"""Work between two yields, in mutations: about a millisecond."""

OTHER_WORK: Final = 4
"""Work of decoding and dispatching an entry that is not plain."""

LOOKUPS_AT_ONCE: Final = 50
"""Operations that look at their key between two yields: each reads up to four rows."""

RANGE_WORK: Final = 16
"""Work of checking a short conflict range: two iterators."""

ENDED_BYTES_MAX: Final = 256 * 1024
"""A group ends once leases and deadlines have ended rows of more bytes: each small entry can end 10,000 keys."""

_OPCODE_AT: Final = HEADER_BYTES + TAG_BYTES
_KEY_LENGTH_AT: Final = _OPCODE_AT + 2
_KEY_AT: Final = _KEY_LENGTH_AT + 4
_PLAIN_HEAD: Final = struct.Struct(">HI")
"""Opcode and family length as one number, then the key length."""
_SET: Final = MutationKind.SET
_DELETE: Final = MutationKind.DELETE
_LEASED: Final = MutationKind.LEASED
_PLAIN_SET: Final = MutationKind.SET << 8
_PLAIN_DELETE: Final = MutationKind.DELETE << 8
_IDENTIFIED_SET: Final = MutationKind.SET | IDENTIFIED
_IDENTIFIED_HEAD: Final = struct.Struct(f">13x8s8s{TAG_BYTES}xx16sqBI")
"""Of a record: index and time as bytes, client id, request id, family length, key length."""
_pack_use = struct.Struct(">c8s8s16sqB15s").pack
"""`layout.pack_use` for an applied request; the digest is in two parts."""
_ABOVE_ALL_IDS: Final = 1 << 63
_BODY_AT: Final = _OPCODE_AT + 1 + IDENTITY_BYTES
_IDENTIFIED_KEY_LENGTH_AT: Final = _BODY_AT + 1
_IDENTIFIED_KEY_AT: Final = _IDENTIFIED_KEY_LENGTH_AT + 4
_DEFAULT_VARINT: Final = family_varint(DEFAULT_FAMILY_ID)
_SET_IN_DEFAULT: Final = KIND_SET + _DEFAULT_VARINT
_COMMAND: Final = EntryKind.COMMAND
_unpack_identified = _IDENTIFIED_HEAD.unpack_from
_unpack_plain = _PLAIN_HEAD.unpack_from
_INDEX_AT: Final = 13
_INDEX_END: Final = 21
"""The index in a record."""


def _too_early(needed: int) -> Refusal:
    text = f"this operation needs cluster version {needed}; upgrade all members"
    return Refusal(ErrorCode.INVALID_OPERATION, text)


_TOO_EARLY: Final = _too_early(EXTENDED_OPERATIONS)
_TOO_EARLY_FOR_RESULTS: Final = _too_early(RESULTS)
_TOO_EARLY_FOR_ONE_REQUEST: Final = _too_early(ONE_REQUEST)
_TOO_EARLY_FOR_FENCES: Final = _too_early(FENCES)
_TOO_EARLY_FOR_EXACT: Final = _too_early(EXACT)
_TOO_EARLY_FOR_ACCESS: Final = _too_early(ACCESS_CONTROL)
"""No edge lets such an operation pass; whoever forwards one all the same gets the same answer from every replica."""


@dataclass(slots=True)
class _Effect:
    """What the mutations of one entry come to."""

    net: Net
    bindings: dict[tuple[bytes, bytes], Binding]
    """Keys that end with a lease or a deadline."""
    keys: list[bytes]
    values: list[bytes]
    """Generated by versionstamps."""
    missed: list[bytes]
    """Expired keys whose absence it has looked at, before all watchers could hear of it."""
    atomic: AtomicOperations | None = None
    clears: CommitClears | None = None
    lookups: Lookups | None = None

    def outcome(self) -> Applied:
        """What the client is told."""
        if self.lookups is not None:
            existed, numbers = self.lookups.existed, tuple(self.lookups.numbers)
            return Applied(tuple(self.keys), tuple(self.values), existed=existed, numbers=numbers)
        return Applied(tuple(self.keys), tuple(self.values)) if self.keys or self.values else APPLIED


class ApplyGroup:
    """The entries of one group on their way into the store. Stage every entry, then its end, then `finish`."""

    _change_rows: list[bytes]
    _ages: Ages | None

    def __init__(
        self,
        engine: StorageEngine,
        families: FamilyCatalogue,
        sessions: Sessions,
        recent: RecentChanges,
        lifetimes: Lifetimes,
        clears: Clears,
        access: AccessRecords,
        state: StateRow,
        entries: Sequence[Entry],
        cluster_version: int = BASE,
    ) -> None:
        self._engine = engine
        self._catalogue = families
        self._sessions = sessions
        self._recent = recent
        self._state = state
        self._low_watermark = state.low_watermark
        self._batch = engine.batch()
        self._put = self._batch.put
        sessions.begin(self._batch)
        self._last_commit_version = state.last_commit_version
        self._changes: list[bytes] = []
        self._conflicts: ConflictCheck | None = None
        self._known_lifetimes = lifetimes
        self._lifetimes: StagedLifetimes | None = None
        self._entries = entries
        self._nets: dict[Index, Net] = {}
        """What each entry that is not plain has made of its keys, for the atomic operations after it."""
        self.full = False
        """The group ends here, although there are more entries: it takes much memory, or they must see it written."""
        self._atomic_bytes = 0
        self._clears = clears
        self._staged_clears: list[Clear] = []
        self._access = access
        self._access_change: tuple[AccessChange, Index] | None = None
        self.cluster_version = cluster_version
        """By which rules the entry at hand is applied; an entry of the group may raise it for those after."""
        self._risen = False
        self.outcomes: list[Applied | Refusal | None] = []
        self.new_families: dict[bytes, FamilyEntry] = {}
        self.mutations = 0
        self.work = 0
        """Work done so far, in mutations; the executor paces itself by it."""
        self.refusals = 0
        self.conflicts = 0
        self.retries = 0

    @property
    def changes(self) -> Sequence[bytes]:
        """The change records that were staged, in order."""
        return self._changes

    def stage_run(self, entries: Sequence[Entry], start: int) -> bool:
        """Stage a slice of entries from ``start`` on, as far as one tight loop takes them; False if it takes none."""
        first, noted = entries[start], len(self._changes)
        opcode = first.record[_OPCODE_AT] if first.kind == _COMMAND else None
        if opcode == _IDENTIFIED_SET:
            self._stage_identified(entries[start : start + SLICE_WORK // 2])
        elif opcode in (_SET, _DELETE):
            self._stage_plain(entries[start : start + SLICE_WORK])
        if staged := len(self._changes) - noted:
            self.mutations += staged
            self.work += 2 * staged if opcode == _IDENTIFIED_SET else staged
            self.outcomes += [APPLIED] * staged
            self._last_commit_version = first.index + staged - 1
        return staged > 0

    def _stage_plain(self, entries: Sequence[Entry]) -> None:
        """Stage entries while they are plain sets and deletes in the default family."""
        put, note = self._put, self._changes.append
        for entry in entries:
            if entry.kind != _COMMAND:
                break
            record = entry.record
            head, key_bytes = _unpack_plain(record, _OPCODE_AT)
            end = _KEY_AT + key_bytes
            version = record[_INDEX_AT:_INDEX_END]
            if head == _PLAIN_SET:
                value = record[end:]
                if len(value) <= INLINE_VALUE_BYTES_MAX:
                    if not value and end > len(record):
                        raise _cut_short(entry)
                    put(CURRENT_DEFAULT + record[_KEY_AT:end], version + value)
                else:
                    put(CURRENT_DEFAULT + record[_KEY_AT:end], IN_HISTORY + version[1:])
                put(HISTORY_DEFAULT + record[_KEY_LENGTH_AT:end] + version + KIND_SET, value)
            elif head == _PLAIN_DELETE:
                if end > len(record):
                    raise _cut_short(entry)
                put(CURRENT_DEFAULT + record[_KEY_AT:end], TOMBSTONE + version[1:])
                put(HISTORY_DEFAULT + record[_KEY_LENGTH_AT:end] + version + KIND_DELETE, b"")
            else:
                break
            note(version + record[_OPCODE_AT:end])

    def _stage_identified(self, entries: Sequence[Entry]) -> None:
        """Stage entries while they are new identified sets in the default family."""
        put, changes, sessions = self._put, self._changes, self._sessions
        highest, rising, uses = sessions.highest, sessions.rising, sessions.uses
        for entry in entries:
            record = entry.record
            if entry.kind != _COMMAND or record[_OPCODE_AT] != _IDENTIFIED_SET:
                break
            version, time, client_id, request_id, family_bytes, key_bytes = _unpack_identified(record)
            end = _IDENTIFIED_KEY_AT + key_bytes
            if family_bytes or end > len(record):
                break
            body = new_digest()
            body.update(record[_BODY_AT:])
            use = _pack_use(USE_APPLIED, version, time, client_id, request_id, _SET, body.digest())
            if request_id > highest.get(client_id, _ABOVE_ALL_IDS):
                highest[client_id] = request_id
                rising[client_id].append(use)
            elif not sessions.note_set(client_id, request_id, entry.index, entry.time_ms, use):
                break
            uses.append(use)
            sized_key, value = record[_IDENTIFIED_KEY_LENGTH_AT:end], record[end:]
            row = IN_HISTORY + version[1:] if len(value) > INLINE_VALUE_BYTES_MAX else version + value
            put(CURRENT_DEFAULT + sized_key[4:], row)
            put(HISTORY_DEFAULT + sized_key + version + KIND_SET, value)
            changes.append(version + _SET_IN_DEFAULT + sized_key)

    def stage_other(self, entry: Entry) -> Generator[None]:
        """Stage one entry of any kind; yields where the caller may serve others."""
        if entry.kind != _COMMAND:
            yield from self._stage_internal(entry)
            self.outcomes.append(None)
            return
        operation = yield from decode_in_steps(entry.record, _OPCODE_AT)
        if self.outcomes and (
            isinstance(operation, AccessChange) or (isinstance(operation, AtomicCommit) and operation.clears)
        ):
            # It looks at the store, where the entries before it have to be.
            self.full = True
            return
        self.work += OTHER_WORK
        identity = identity_of(entry.record, _OPCODE_AT)
        if identity is None:
            outcome = yield from self._stage_operation(entry, operation)
        else:
            client_id, request_id = identity
            session = self._sessions.use(client_id, entry.index, entry.time_ms)
            digest = digest_of(entry.record, _OPCODE_AT)
            known = known_outcome(session, request_id, digest, operation)
            if known is not None:
                self._sessions.repeat(session)
                self.retries += 1
                self.outcomes.append(known)
                return
            outcome = yield from self._stage_operation(entry, operation)
            self._remember(session, identity, digest, outcome)
        self.outcomes.append(outcome)
        if isinstance(outcome, Applied):
            self._last_commit_version = entry.index
        else:
            self.refusals += 1
            self.conflicts += outcome.code == ErrorCode.CONFLICT

    def _remember(
        self, session: Session, identity: tuple[bytes, int], digest: bytes, outcome: Applied | Refusal
    ) -> None:
        _, request_id = identity
        if isinstance(outcome, Applied):
            self._sessions.record(session, request_id, digest, "", results_of(outcome))
        elif outcome is NOT_YET:
            self._sessions.repeat(session)
            self._known_lifetimes.awaited.note(waiter(*identity), self._conflict_check().awaited)
        else:
            self._sessions.record(session, request_id, digest, outcome.code)

    def _stage_internal(self, entry: Entry) -> Generator[None]:
        """Stage an entry that no client has sent."""
        if entry.kind == EntryKind.MAINTENANCE:
            self._maintain(entry)
        elif entry.kind == EntryKind.CLUSTER_VERSION:
            yield from self._rise(entry)
        elif entry.kind == EntryKind.EXPIRY:
            yield from self._expire(entry)
        elif entry.kind not in (EntryKind.NOOP, EntryKind.CONFIGURATION):
            msg = (
                f"log entry {entry.index} has kind {entry.kind}, which this release does not know; "
                "run the release that wrote it"
            )
            raise LocalError(msg)

    def _stage_operation(self, entry: Entry, operation: WriteOperation) -> Generator[None, None, Applied | Refusal]:
        """Decide and stage one operation that is no known retry."""
        if isinstance(operation, Mutation):
            return (yield from self._stage_mutations(entry, (operation,)))
        if not isinstance(operation, AtomicCommit):
            return (yield from self._stage_keyless(entry, operation)) or APPLIED
        if operation.conflict_keys or operation.conflict_ranges:
            self.work += len(operation.conflict_keys) + RANGE_WORK * len(operation.conflict_ranges)
            refusal = yield from self._conflict_check().refusal(operation, entry.index, self.cluster_version)
            if refusal is None and self._known_lifetimes.backlog.clock_ms:
                refusal = yield from self._conflict_check().refusal_in_backlog(operation, self.cluster_version)
            if refusal is not None:
                return refusal
        return (yield from self._stage_mutations(entry, operation.mutations))

    def _stage_keyless(
        self, entry: Entry, operation: GrantLease | RevokeLease | AccessChange | Fence
    ) -> Generator[None, None, Refusal | None]:
        """Stage an operation that names no key."""
        if isinstance(operation, RevokeLease):
            return (yield from self._revoke(entry, operation))
        if isinstance(operation, AccessChange):
            return self._change_access(entry, operation)
        if isinstance(operation, Fence):
            return (yield from self._fence(entry, operation))
        if operation.queue:
            return (yield from self._join_queue(entry, operation))
        if operation.owner and self.cluster_version < ACCESS_CONTROL:
            return _TOO_EARLY_FOR_ACCESS
        return self._staged_lifetimes().grant(entry, operation.ttl_ms, operation.owner)

    def _fence(self, entry: Entry, fence: Fence) -> Generator[None, None, Refusal | None]:
        """Use up the request ids that have no outcome yet."""
        if self.cluster_version < FENCES:
            return _TOO_EARLY_FOR_FENCES
        for position, (client_id, request_id) in enumerate(fence.identities, 1):
            session = self._sessions.use(client_id, entry.index, entry.time_ms)
            if known_outcome(session, request_id, FENCED, fence) is None:
                self._sessions.record(session, request_id, FENCED, "")
            else:
                self._sessions.repeat(session)
            if position % LOOKUPS_AT_ONCE == 0:
                yield
        self.work += len(fence.identities)
        return None

    def _join_queue(self, entry: Entry, grant: GrantLease) -> Generator[None, None, Refusal | None]:
        """Make a lease, and its place in the queue of a lock."""
        if self.cluster_version < ONE_REQUEST:
            return _TOO_EARLY_FOR_ONE_REQUEST
        index, version, lifetimes = entry.index, entry.record[_INDEX_AT:_INDEX_END], self._staged_lifetimes()
        key = place_key(grant.queue, index)
        net: Net = {(LOCKS, key): grant.holder}
        refusal = self._catalogue.refusal(self.new_families, net) or lifetimes.grant(entry, grant.ttl_ms, grant.owner)
        if refusal is None:
            yield from self._put_rows(index, version, net)
            family = self.family_of(LOCKS)
            assert family is not None, "its first row has made it"
            lifetimes.bind([(family.current + key, Binding(MutationKind.LEASED, index))], version, entry.time_ms)
        return refusal

    def _change_access(self, entry: Entry, change: AccessChange) -> Refusal | None:
        if self.cluster_version < ACCESS_CONTROL:
            return _TOO_EARLY_FOR_ACCESS
        refusal = self._access.refusal(change)
        if refusal is None:
            self._access.stage(change, entry.index, self._batch)
            self._access_change = change, entry.index
            self.full = True  # the next one must see it
        return refusal

    def _maintain(self, entry: Entry) -> None:
        """Move the watermark, never back and never beyond what is applied, and forget sessions."""
        maintenance = Maintenance.decode(entry.record, HEADER_BYTES)
        self._low_watermark = max(self._low_watermark, min(maintenance.low_watermark, entry.index))
        if self._conflicts is not None:
            self._conflicts.low_watermark = self._low_watermark
        removed = self._sessions.maintain(entry.index, maintenance.idle_before_ms, maintenance.sessions_max)
        self.work += OTHER_WORK + removed

    def _rise(self, entry: Entry) -> Generator[None]:
        """Apply every entry after this one by the rules of its cluster version; it never falls."""
        version = decode_version(entry.record, HEADER_BYTES)
        if (flaw := too_new(version)) is not None:
            msg = f"log entry {entry.index} cannot be applied, nor what follows it: {flaw}"
            raise LocalError(msg)
        if self.cluster_version < RESULTS <= version and (yield from self._staged_lifetimes().index_leases()):
            self.full = True
        if version > self.cluster_version:
            self.cluster_version, self._risen = version, True

    def _staged_lifetimes(self) -> StagedLifetimes:
        """Leases and deadlines as the group leaves them; groups without any never make this."""
        if self._lifetimes is None:
            self._lifetimes = StagedLifetimes(
                self._known_lifetimes, self._engine, self._put, self._changes, self._versions
            )
        self._lifetimes.cluster_version = self.cluster_version
        return self._lifetimes

    def _refuse_bindings(
        self, bindings: Mapping[tuple[bytes, bytes], Binding]
    ) -> Generator[None, None, Refusal | None]:
        """Why the keys of a commit cannot end as it wants; None if they can."""
        keys = []
        for (name, key), binding in bindings.items():
            if binding.kind == _LEASED:
                family = self.family_of(name)
                keys.append((None if family is None else family.current, key, binding))
        return (yield from self._staged_lifetimes().refusal(keys)) if keys else None

    def _bind(self, effect: _Effect, entry: Entry) -> Generator[None]:
        """Note when the keys of a commit end, whose rows are staged."""
        net, bindings = effect.net, effect.bindings
        lifetimes, version = self._staged_lifetimes(), entry.record[_INDEX_AT:_INDEX_END]
        left = iter(bindings.items())
        while some := list(islice(left, SLICE_WORK)):
            written: list[tuple[bytes, Binding]] = []
            named, prefix = None, b""
            for at, binding in some:
                name, key = at
                if name != named:
                    family = self.family_of(name)
                    assert family is not None, "its first row has made it"
                    named, prefix = name, family.current
                if at not in net:
                    lifetimes.bind(written, version, entry.time_ms)  # a deadline depends on those before it
                    written = []
                    lifetimes.rebind(prefix + key, binding, entry.time_ms)
                elif binding.kind and net[at] is not None:
                    written.append((prefix + key, binding))
            lifetimes.bind(written, version, entry.time_ms)
            if len(some) == SLICE_WORK:
                yield
        self.work += len(bindings)

    def _revoke(self, entry: Entry, operation: RevokeLease) -> Generator[None, None, Refusal | None]:
        lifetimes = self._staged_lifetimes()
        before = lifetimes.keys_expired
        if operation.by and (refusal := lifetimes.not_owned(operation.lease_id, operation.by)):
            return refusal
        refusal = yield from lifetimes.revoke(operation.lease_id, entry.record[_INDEX_AT:_INDEX_END])
        self._count_ended(lifetimes.keys_expired - before)
        return refusal

    def _expire(self, entry: Entry) -> Generator[None]:
        """Delete what has run out, at the version of this entry."""
        lifetimes = self._staged_lifetimes()
        before = lifetimes.keys_expired
        expiry = Expiry.decode(entry.record, HEADER_BYTES)
        yield from lifetimes.expire(expiry, entry.record[_INDEX_AT:_INDEX_END], entry.time_ms)
        if lifetimes.note_backlog(entry.index, self._low_watermark):
            # Safety: the entries after this one find their overdue keys in the store, so it must be written first.
            self._last_commit_version, self.full = entry.index, True
        elif lifetimes.keys_expired > before:
            self._last_commit_version = entry.index
        self.full = self.full or lifetimes.divided is not self._known_lifetimes.divided
        self._count_ended(lifetimes.keys_expired - before)

    def _count_ended(self, keys: int) -> None:
        self.mutations += keys
        self.work += OTHER_WORK + keys
        self.full = self.full or self._staged_lifetimes().ended_bytes > ENDED_BYTES_MAX

    def stage_end(self, applied_index: Index) -> None:
        """After the last entry: stage changes, new families, sessions, leases and the state row."""
        if applied_index >= VERSION_LIMIT:
            msg = f"log index {applied_index} is not below {VERSION_LIMIT}"
            raise AssertionError(msg)
        put = self._put
        self._change_rows = put_changes(put, self._changes) if self._changes else []
        for name, family in self.new_families.items():
            put(FAMILY_PREFIX + name, pack_family(family.family_id, family.created))
        self._sessions.stage_rows(applied_index)
        if self._lifetimes is not None:
            self._lifetimes.stage_rows(self._batch)
        if self._risen:
            put(FORMAT_KEY, FORMAT_3)
            put(CLUSTER_VERSION_KEY, encode_version(self.cluster_version))
        state = StateRow(applied_index, self._last_commit_version, self._low_watermark)
        put(STATE_KEY, pack_state(*state))
        self._ages = self._stage_ages()
        self._state = state

    def stage_terms(self, terms: Terms) -> None:
        """Stage the row of terms, because one has begun."""
        self._put(TERMS_KEY, terms.encode())

    def finish(self) -> StateRow:
        """
        Write the batch, all or nothing.

        Raises:
            WriteStalledError: Nothing was written and nothing may be taken over from this group.
        """
        self._engine.write(self._batch)
        applied_index = self._state.applied_index
        if self._ages is not None:
            self._known_lifetimes.ages = self._ages
        self._sessions.adopt()
        if self._lifetimes is not None:
            self._lifetimes.adopt()
            self._known_lifetimes.former.trim(applied_index)
            self._known_lifetimes.replaced.trim(applied_index)
            self._known_lifetimes.awaited.trim(applied_index)
        self._recent.adopt(self._change_rows, applied_index)
        if self._staged_clears:
            self._clears.adopt(self._staged_clears)
        if self._access_change is not None:
            self._access.adopt(*self._access_change)
        # These refer to this group, so its entries would stay in memory until the garbage collector runs.
        self._conflicts = self._lifetimes = None
        return self._state

    def _stage_ages(self) -> Ages | None:
        """Note when the writes of this group were made, unless the store knows that well enough."""
        before = self._state.last_commit_version
        if self._last_commit_version == before or self.cluster_version < DOWNTIME:
            return None
        time_ms = self._entries[self._last_commit_version - self._entries[0].index].time_ms
        ages = self._known_lifetimes.ages.with_writes(before, time_ms, self._low_watermark)
        if ages is not None:
            self._put(AGES_KEY, ages.encode())
        return ages

    def _stage_mutations(self, entry: Entry, mutations: Sequence[Mutation]) -> Generator[None, None, Applied | Refusal]:
        """Stage mutations at one version, all or nothing; the last one on a key wins, one row per key."""
        version = entry.record[_INDEX_AT:_INDEX_END]
        effect = yield from self._effect_of(entry, mutations)
        if not isinstance(effect, _Effect):
            return effect
        net, bindings = effect.net, effect.bindings
        if refusal := self._refuse_effect(effect):
            return refusal
        if bindings and (refusal := (yield from self._refuse_bindings(bindings))):
            return refusal
        if effect.clears is not None:
            self._clear(effect.clears, entry.index, version)
        yield from self._put_rows(entry.index, version, net)
        if bindings:
            yield from self._bind(effect, entry)
        self.work += len(net)
        if effect.atomic is not None:
            self._atomic_bytes += effect.atomic.bytes
            self.full = self.full or self._atomic_bytes > ATOMIC_BYTES_MAX
        return effect.outcome()

    def _refuse_effect(self, effect: _Effect) -> Refusal | None:
        """A commit that writes nothing is a read, and never waits."""
        if effect.missed and self.cluster_version >= CAUSAL and (effect.net or effect.clears):
            self._conflict_check().awaited = effect.missed[-1]
            return NOT_YET
        return self._catalogue.refusal(self.new_families, effect.net) if self.cluster_version >= BOUNDED_WORK else None

    def _effect_of(
        self, entry: Entry, mutations: Sequence[Mutation]
    ) -> Generator[None, None, _Effect | Applied | Refusal]:
        """What mutations come to, one after the other, or why they are not done; nothing is staged yet."""
        effect = _Effect({}, {}, [], [], [])
        net, bindings = effect.net, effect.bindings
        for position, mutation in enumerate(mutations, 1):
            kind, family, key, value = mutation
            binding = None
            if kind >= _LEASED:
                kind, value, binding = unbound(kind, value)
            if kind == _SET:
                net[family, key] = value
            elif kind == _DELETE:
                net[family, key] = None
            elif kind in ATOMIC_KINDS or kind == MutationKind.ADD_TO_COUNTER:
                if self.cluster_version < (EXTENDED_OPERATIONS if kind in ATOMIC_KINDS else ONE_REQUEST):
                    return _TOO_EARLY if kind in ATOMIC_KINDS else _TOO_EARLY_FOR_ONE_REQUEST
                effect.atomic = effect.atomic or AtomicOperations(self._newest_values(effect), self.cluster_version)
                if (end := effect.atomic.stage(position - 1, mutation, net, effect.clears)) is not None:
                    return end
                if not effect.atomic.wrote:
                    continue
            elif kind == MutationKind.CLEAR_RANGE:
                if self.cluster_version < EXTENDED_OPERATIONS:
                    return _TOO_EARLY
                effect.clears = effect.clears or CommitClears(
                    self._engine, self._clears, self._low_watermark, self.cluster_version
                )
                cleared = family, key, value
                refusal = yield from effect.clears.stage(position - 1, cleared, self.family_of(family), net, bindings)
                if refusal is not None:
                    return refusal
                continue
            elif kind in LOOKUP_KINDS:
                if (end := self._look_up(effect, Mutation(kind, family, key, value), binding)) is not None:
                    return end
                if position % LOOKUPS_AT_ONCE == 0:
                    yield
                continue
            else:
                ordinal = len(effect.keys) + len(effect.values)
                made = _stamp(effect, entry, position - 1, Mutation(kind, family, key, value), ordinal)
                if isinstance(made, Refusal):
                    return made
                key = made
            if binding is not None:
                bindings[family, key] = binding
            elif bindings:
                bindings.pop((family, key), None)
            if position % SLICE_WORK == 0:
                yield
        if effect.clears is not None:
            effect.net = effect.clears.effect(net, self.family_of)
        return effect

    def _look_up(self, effect: _Effect, mutation: Mutation, binding: Binding | None) -> Applied | Refusal | None:
        """Add an operation that looks at its key first; see `Lookups.stage`."""
        if self.cluster_version < RESULTS:
            return _TOO_EARLY_FOR_RESULTS
        if mutation.kind == MutationKind.INCREMENT_QUIET and self.cluster_version < EXACT:
            return _TOO_EARLY_FOR_EXACT
        if effect.lookups is None:
            may_wait = self._known_lifetimes.backlog.clock_ms and self.cluster_version >= CAUSAL
            kind = LookupsInBacklog if may_wait else Lookups
            effect.lookups = kind(self._newest_values(effect), self._stored_binding, effect.net, effect.bindings)
        self.work += OTHER_WORK
        return effect.lookups.stage(mutation, binding, effect.clears)

    def _stored_binding(self, name: bytes, key: bytes) -> Binding | None:
        family = self.family_of(name)
        assert family is not None, "the key exists"
        return self._staged_lifetimes().binding(family.current + key)

    def _clear(self, clears: CommitClears, index: Index, version: bytes) -> None:
        """Stage the clears of a commit, before its rows: those outlive them. What is after it needs to see them."""
        delete_range = self._batch.delete_range
        for begin, end, rows in clears.swept:
            delete_range(begin, end)
            for key, row in rows:
                self._put(key, row)
        for part, large in enumerate(clears.large):
            clear = Clear(index, *large.bounds())
            delete_range(clear.begin, clear.end)
            self._put(*clear.row(part))
            self._changes.append(clear_record(version, large.family.family_id, large.begin, large.end))
            self._staged_clears.append(clear)
        self.full = True

    def _put_rows(self, index: Index, version: bytes, net: Net) -> Generator[None]:
        """Stage the rows of each key's net effect: a value, or None for a delete."""
        left = iter(net.items())
        while some := list(islice(left, SLICE_WORK)):
            self._put_slice(index, version, some)
            if len(some) == SLICE_WORK:
                yield
        self.mutations += len(net)
        self._nets[index] = net

    def _put_slice(self, index: Index, version: bytes, some: list[tuple[tuple[bytes, bytes], bytes | None]]) -> None:
        """Stage one key space after the other: RocksDB inserts a row sooner if it is next to the row before."""
        put, note = self._put, self._changes.append
        tombstone, in_history = TOMBSTONE + version[1:], IN_HISTORY + version[1:]
        as_set, as_delete = version + KIND_SET, version + KIND_DELETE
        named, current, history, varint = DEFAULT_FAMILY, CURRENT_DEFAULT, HISTORY_DEFAULT, _DEFAULT_VARINT
        for (name, key), value in some:
            if name != named:
                named, (_, _, current, _, history, varint) = name, self._written_family(name, index)
            if value is None:
                put(current + key, tombstone)
            else:
                put(current + key, version + value if len(value) <= INLINE_VALUE_BYTES_MAX else in_history)
        for (name, key), value in some:
            if name != named:
                named, (_, _, current, _, history, varint) = name, self._written_family(name, index)
            sized_key, suffix = pack_u32(len(key)) + key, as_delete if value is None else as_set
            put(history + sized_key + suffix, value or b"")
            note(suffix + varint + sized_key)  # `layout.change_record`

    def _written_family(self, name: bytes, index: Index) -> FamilyEntry:
        """The family of this name; the entry that first writes to it creates it."""
        family = self.family_of(name)
        if family is None:
            family = self.new_families[name] = self._catalogue.next_entry(len(self.new_families), index)
        return family

    def family_of(self, name: bytes) -> FamilyEntry | None:
        """The family of this name, created before this group or in it."""
        return self._catalogue.by_name.get(name) or self.new_families.get(name)

    def _newest_values(self, effect: _Effect) -> NewestValues:
        """For the commit at hand, which sees all that stands before it."""
        overlay, lifetimes = self._conflict_check().overlay, self._known_lifetimes
        return NewestValues(self._engine, overlay, self._entries, self._nets, self.family_of, lifetimes, effect.missed)

    def _versions(self, keys: Sequence[bytes]) -> list[Index]:
        return self._conflict_check().versions(keys)

    def _conflict_check(self) -> ConflictCheck:
        """The group's conflict check, made when the first commit with a conflict set comes by."""
        if self._conflicts is None:
            self._conflicts = ConflictCheck(
                self._engine,
                self._changes,
                self._recent,
                self._clears,
                self._known_lifetimes,
                self.family_of,
                self._low_watermark,
                self._state.last_commit_version,
            )
        return self._conflicts


def _stamp(effect: _Effect, entry: Entry, position: int, mutation: Mutation, ordinal: int) -> bytes | Refusal:
    """Add a versionstamped write to what a commit does; the key that it writes."""
    kind, family, key, value = mutation
    buffer = key if kind == MutationKind.VERSIONSTAMPED_KEY else value
    if len(buffer) < STAMP_BYTES:
        text = f"operation {position}: a versionstamp needs a buffer of at least {STAMP_BYTES} bytes"
        return Refusal(ErrorCode.INVALID_OPERATION, text)
    final = stamped(buffer, entry.record[_INDEX_AT:_INDEX_END], ordinal)
    if kind == MutationKind.VERSIONSTAMPED_KEY:
        effect.keys.append(final)
        key = final
    elif kind == MutationKind.VERSIONSTAMPED_VALUE:
        effect.values.append(final)
        value = final
    else:
        msg = f"log entry {entry.index} holds a mutation of unknown kind {kind}"
        raise LocalError(msg)
    effect.net[family, key] = value
    return key


def _cut_short(entry: Entry) -> LocalError:
    """The error for a record whose lengths do not fit; guessing is forbidden, because the entry was committed."""
    return LocalError(f"log entry {entry.index} is shorter than its key length says; the node must stop")
