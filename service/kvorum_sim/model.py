"""
Checks transactions: a second, much simpler state machine replays every entry that was applied.

The reference keeps all versions of every key in dictionaries. It follows the rules for conflicts and sessions in the
contract (5.3, 5.4). All answers to clients, and the data of the nodes at the end, must agree with it. Also, if one
commit ended before another began, it must have the lower version.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from kvorum.core.cluster_version import DOWNTIME, decode_version
from kvorum.core.codec import OPCODE_FENCE, TAG_BYTES, decode_fence, decode_operation, identity_of
from kvorum.core.entries import HEADER_BYTES, EntryKind
from kvorum.core.expiry import CLOCK_STEP_MS, Expiry
from kvorum.core.operations import (
    LOOKUP_KINDS,
    AccessChange,
    AtomicCommit,
    GrantLease,
    Mutation,
    MutationKind,
    RevokeLease,
)
from kvorum.statemachine.expiry.expiry import SLICE_ROWS, unbound
from kvorum_client.tuples import pack
from kvorum_sim.linearizability import Outcome
from kvorum_sim.model_backlog import Backlog

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kvorum.core.entries import Entry
    from kvorum.core.ids import Index
    from kvorum.statemachine.expiry.expiry import Binding

_OPERATION_AT = HEADER_BYTES + TAG_BYTES
_FENCED = (0, False)
_CONDITIONS = (MutationKind.IF_ABSENT, MutationKind.IF_EQUAL)


@dataclass(frozen=True, slots=True)
class Commit:
    """One transaction or identified write as its client saw it."""

    what: str
    invoked: float
    returned: float
    outcome: str
    version: Index
    """0 if it had no effect, or if that is unknown."""


@dataclass(frozen=True, slots=True)
class SnapshotRead:
    """A value that a client read at a version."""

    version: Index
    key: bytes
    value: bytes | None


class Ended(NamedTuple):
    """Leases and keys that have ended, each with the entry that ended it."""

    leases: dict[Index, Index]
    """By id, also revoked ones."""
    keys: dict[Index, Index]
    """Keys with a time to live, by the version of the write."""


class Lookup(NamedTuple):
    """A commit that looks at one key: a condition with its write, or one such operation alone."""

    version: Index
    key: bytes
    kinds: tuple[int, ...]
    operand: bytes
    """Of its last operation."""
    answer: int
    """The sum of an increment, whether the condition held, or whether the key existed."""
    is_timed: bool
    """Whether the key has a time to live afterwards."""


class Reference:
    """All versions of all keys, computed from the log."""

    def __init__(self, records: Mapping[Index, Entry]) -> None:
        self._versions: dict[bytes, list[tuple[Index, bytes | None]]] = {}
        self._outcomes: dict[tuple[bytes, int], tuple[Index, bool]] = {}
        self.applied: dict[Index, bool] = {}
        """For each command: whether it took effect, at this entry or, if it is a retry, at an earlier one."""
        self.effect: dict[Index, Index] = {}
        """For each command that took effect: its version."""
        self._first = min(records, default=0)
        """First index of the cluster. Earlier versions belong to another cluster."""
        self.retries = 0
        self.excluded = 0
        """How many writes came after their fence."""
        self.stamped = 0
        """How many versionstamped keys there must be."""
        self.ended = Ended({}, {})
        self.lookups: list[Lookup] = []
        self._leases: dict[Index, dict[bytes, Index]] = {}
        """The keys of each lease, with the version that attached them."""
        self._clock_ms = self._clock_at_ms = self._time_ms = 0
        self._is_dated = False
        """Whether the cluster version is one at which the clock has a wall time."""
        self._deadlines: dict[bytes, tuple[int, Index]] = {}
        self.backlog = Backlog(self._changed)
        for index, entry in sorted(records.items()):
            self._time_ms = entry.time_ms
            if entry.kind == EntryKind.COMMAND:
                self._apply(index, entry.record)
            elif entry.kind == EntryKind.CLUSTER_VERSION:
                self._is_dated = self._is_dated or decode_version(entry.record, HEADER_BYTES) >= DOWNTIME
            elif entry.kind == EntryKind.EXPIRY:
                self._expire(index, Expiry.decode(entry.record, HEADER_BYTES))

    def _apply(self, index: Index, record: bytes) -> None:
        if record[_OPERATION_AT] == OPCODE_FENCE:
            for fenced in decode_fence(record[_OPERATION_AT + 1 :]).identities:
                self._outcomes.setdefault(fenced, _FENCED)
            return
        identity = identity_of(record, _OPERATION_AT)
        if identity is not None and identity in self._outcomes:
            version, done = known = self._outcomes[identity]
            self.excluded += known == _FENCED
            self.retries += known != _FENCED
        elif self._waits(index, record):
            version, done = index, False
        else:
            version, done = index, self._do(index, record)
            if identity is not None:
                self._outcomes[identity] = (index, done)
        self.applied[index] = done
        if done:
            self.effect[index] = version

    def _waits(self, index: Index, record: bytes) -> bool:
        """Whether it is a commit that relies on a key whose deletion lags. No session keeps that refusal."""
        commit = decode_operation(record, _OPERATION_AT)
        if not isinstance(commit, AtomicCommit):
            return False
        ranges = commit.conflict_ranges
        read = [key for wanted in ranges for key in self._versions if wanted.begin <= key < wanted.end]
        return any(map(self.backlog.is_unsettled, (*read, *commit.conflict_keys, *self._relied_on(index, commit))))

    def _relied_on(self, index: Index, commit: AtomicCommit) -> list[bytes]:
        """The keys at which its operations look, unless it writes nothing."""
        looked_at, writes = [], False
        for mutation in commit.mutations:
            kind, operand, _ = _unbound(mutation)
            expected = operand if kind == MutationKind.IF_EQUAL else None
            if kind in _CONDITIONS and self.value_at(mutation.key, index) != expected:
                return []
            if kind in LOOKUP_KINDS and kind != MutationKind.REMOVE:
                looked_at.append(mutation.key)
            writes |= kind not in (*_CONDITIONS, MutationKind.EXPIRE)
        return looked_at if writes else []

    def _do(self, index: Index, record: bytes) -> bool:
        operation = decode_operation(record, _OPERATION_AT)
        if isinstance(operation, GrantLease):
            self._leases[index] = {}
            if operation.queue:
                key = operation.queue + pack((index - 1,))
                self._leases[index][key] = index
                self._versions[key] = [(index, operation.holder)]
            return True
        if isinstance(operation, RevokeLease):
            return self._end_lease(index, operation.lease_id)
        assert not isinstance(operation, AccessChange), "no simulated client changes rights"
        mutations = (operation,)
        if isinstance(operation, AtomicCommit):
            read_version = operation.read_version
            reads = operation.conflict_keys or operation.conflict_ranges
            if reads and not self._first <= read_version < index:
                return False
            if any(self._changed(key) > read_version for key in operation.conflict_keys):
                return False
            for wanted in operation.conflict_ranges:
                for key in self._versions:
                    if wanted.begin <= key < wanted.end and self._changed(key) > read_version:
                        return False
            mutations = operation.mutations  # type: ignore[assignment]
        bindings = [_unbound(mutation) for mutation in mutations]  # type: ignore[arg-type]
        if any(
            binding.kind == MutationKind.LEASED and binding.number not in self._leases for _, _, binding in bindings
        ):
            return False
        if bindings and bindings[0][0] in LOOKUP_KINDS and len({each.key for each in mutations}) == 1:  # type: ignore[union-attr]
            self._look_up(index, mutations[0].key, bindings)  # type: ignore[union-attr]
            return True
        stamps = 0
        for mutation, (kind, bound_value, binding) in zip(mutations, bindings, strict=True):
            if kind == MutationKind.INCREMENT:
                self._look_up(index, mutation.key, [(kind, bound_value, binding)])  # type: ignore[union-attr]
                continue
            if binding.kind:
                assert isinstance(mutation, Mutation)
                self._bind(index, mutation.key, binding)
                mutation = mutation._replace(kind=MutationKind.SET, value=bound_value)  # noqa: PLW2901
            key = mutation.key  # type: ignore[union-attr]
            if mutation.kind == MutationKind.VERSIONSTAMPED_KEY:  # type: ignore[union-attr]
                key = key[:-10] + index.to_bytes(8, "big") + stamps.to_bytes(2, "big")
                stamps += 1
            value = None if mutation.kind == MutationKind.DELETE else mutation.value  # type: ignore[union-attr]
            self._write(index, key, value)
        self.stamped += stamps
        return True

    def _write(self, index: Index, key: bytes, value: bytes | None) -> None:
        rows = self._versions.setdefault(key, [])
        if rows and rows[-1][0] == index:
            rows.pop()
        rows.append((index, value))

    def _is_timed(self, key: bytes) -> bool:
        written = self._changed(key)
        return key in self._deadlines and self._deadlines[key][1] == written and not self.backlog.hides(key, written)

    def _writes_anyway(self, kind: int, key: bytes) -> bool:
        """Whether an operation writes although its answer is 0."""
        return kind == MutationKind.INCREMENT or (kind == MutationKind.REMOVE and self.backlog.is_unsettled(key))

    def _look_up(self, index: Index, key: bytes, operations: list[tuple[int, bytes, Binding]]) -> None:
        """Follow the contract (3.5), for keys without a lease and counters far from their limits."""
        found, was_timed = self.value_at(key, index), self._is_timed(key)
        kind, operand, binding = operations[-1]
        value, answer = operand, int(found is not None)
        if len(operations) > 1:
            condition, expected, _ = operations[0]
            answer = found == (expected if condition == MutationKind.IF_EQUAL else None)
        elif kind == MutationKind.INCREMENT:
            answer = sum(int.from_bytes(each or b"", "little", signed=True) for each in (found, operand))
            value = answer.to_bytes(8, "little", signed=True)
        if kind == MutationKind.EXPIRE:
            if answer and binding.kind:
                self._bind(self._changed(key), key, binding)
            elif was_timed:
                del self._deadlines[key]
        elif answer or self._writes_anyway(kind, key):
            self._write(index, key, None if kind == MutationKind.REMOVE else value)
            if found is not None and kind in (MutationKind.INCREMENT, MutationKind.SET_KEEP_TTL):
                if was_timed:
                    self._deadlines[key] = (self._deadlines[key][0], index)
            elif binding.kind:
                self._bind(index, key, binding)
        kinds = tuple(each[0] for each in operations)
        self.lookups.append(Lookup(index, key, kinds, operand, answer, self._is_timed(key)))

    def _bind(self, index: Index, key: bytes, binding: Binding) -> None:
        if binding.kind == MutationKind.LEASED:
            self._leases[binding.number][key] = index
            return
        late_ms = self._time_ms - self._clock_at_ms
        if not self._is_dated or (self._deadlines and (late_ms < 0 or not self._clock_at_ms)):
            late_ms = CLOCK_STEP_MS
        elif not 0 <= late_ms <= CLOCK_STEP_MS:
            late_ms, self._clock_at_ms = CLOCK_STEP_MS, self._time_ms - CLOCK_STEP_MS
        self._deadlines[key] = (self._clock_ms + late_ms + binding.number, index)

    def _end(self, index: Index, key: bytes, bound_at: Index) -> bool:
        """Delete a key unless it was written since it was attached."""
        if self._changed(key) != bound_at:
            return False
        self._versions[key].append((index, None))
        return True

    def _end_lease(self, index: Index, lease_id: Index) -> bool:
        keys = self._leases.pop(lease_id, None)
        if keys is None:
            return False
        self.ended.leases[lease_id] = index
        for key, bound_at in keys.items():
            self._end(index, key, bound_at)
        return True

    def _expire(self, index: Index, expiry: Expiry) -> None:
        for lease_id in expiry.leases:
            self._end_lease(index, lease_id)
        self._clock_ms = max(self._clock_ms, expiry.clock_ms)
        self._clock_at_ms = self._time_ms if self._is_dated else 0
        due = sorted(
            (deadline, key, at) for key, (deadline, at) in self._deadlines.items() if deadline <= self._clock_ms
        )
        for _, key, bound_at in self.backlog.take(index, due):
            del self._deadlines[key]
            if self._end(index, key, bound_at):
                self.ended.keys[bound_at] = index
        if expiry.tidy_from is not None:
            rows = sorted((end.to_bytes(8, "big") + bytes(4) + key, key) for key, (end, _) in self._deadlines.items())
            for key in [key for row, key in rows if row >= expiry.tidy_from][:SLICE_ROWS]:
                if self._changed(key) != self._deadlines[key][1]:
                    del self._deadlines[key]

    def _changed(self, key: bytes) -> Index:
        rows = self._versions.get(key)
        return rows[-1][0] if rows else 0

    def value_at(self, key: bytes, version: Index) -> bytes | None:
        """Value of a key at a version."""
        rows = self._versions.get(key, [])
        position = bisect_right(rows, version, key=lambda row: row[0])
        written, value = rows[position - 1] if position else (0, None)
        return None if self.backlog.hides(key, written, version) else value

    def changes(self, begin: bytes, end: bytes, after: Index, upto: Index) -> list[tuple[Index, bytes, bytes | None]]:
        """Version, key and value of all changes in a range, after one version and up to another."""
        return sorted(
            (version, key, value)
            for key, rows in self._versions.items()
            if begin <= key < end
            for version, value in rows
            if after < version <= upto
        )

    def final(self) -> dict[bytes, bytes | None]:
        """Every key that was ever written, with its present value."""
        return {key: rows[-1][1] for key, rows in self._versions.items()}


def _unbound(mutation: Mutation) -> tuple[int, bytes, Binding]:
    kind, value, binding = unbound(mutation.kind, mutation.value)
    return kind, value if binding.kind else mutation.value, binding


def judge(reference: Reference, commits: Iterable[Commit], reads: Iterable[SnapshotRead]) -> str | None:
    """Say which answer to a client was wrong; None if all were right."""
    told = list(commits)
    effects = set(reference.effect.values())
    for commit in told:
        if commit.outcome == Outcome.OK and commit.version not in effects:
            return f"{commit} was acknowledged, but no entry took effect at its version"
    for read in reads:
        expected = reference.value_at(read.key, read.version)
        if read.value != expected:
            return f"{read} is wrong: the log says {expected!r}"
    known = sorted((c for c in told if c.outcome == Outcome.OK and c.version), key=lambda c: c.version)
    versions = [commit.version for commit in known]
    if len(set(versions)) != len(versions):
        return "two acknowledged commits have one version"
    # A commit with a later version must not have ended before one with an earlier version began.
    earliest_end = float("inf")
    for commit in reversed(known):
        if commit.invoked > earliest_end:
            return f"{commit} began after a commit of a later version had ended"
        earliest_end = min(earliest_end, commit.returned)
    return None
