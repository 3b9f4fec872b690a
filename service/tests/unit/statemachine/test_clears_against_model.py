"""
Clears and atomic operations against the simplest thing that could be right: a dict of versions.

Goal: whatever is written, cleared and swept in whatever order, every readable version shows what the contract says, and
replicas agree in outcomes and hash, however they cut their groups, how far their sweep is, and whether they were copied
from a snapshot. Method: the bounds between a tombstone for each key and one clear for all are set so low that both
happen all the time; hypothesis makes logs over few keys.
"""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvorum.core.cluster import Configuration, Member
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.maintenance import Maintenance
from kvorum.core.operations import ATOMIC_KINDS, AtomicCommit, KeyRange, Mutation, MutationKind
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.commits.atomic import ATOMIC_NAMES
from kvorum.statemachine.upkeep import sweep as sweeping
from kvorum.statemachine.upkeep.sweep import sweep, sweep_clears
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum_idl.values import combined
from kvorum_sim.memory_engine import MemoryEngine

FAMILIES = [b"", b"f"]
KEYS = [b"\x00", b"a", b"a\x00", b"aa", b"ab", b"b", b"ba", b"c", b"\xff", b"\xff\xff"]
BOUNDS = [b"", *KEYS, b"aaaa", b"d"]
CLEAR = MutationKind.CLEAR_RANGE


def mutations():
    """Any change of one key, and clears."""
    family, key, bound = st.sampled_from(FAMILIES), st.sampled_from(KEYS), st.sampled_from(BOUNDS)
    value = st.sampled_from([b"", b"v", b"w" * 1025])
    return st.one_of(
        st.builds(Mutation, st.just(MutationKind.SET), family, key, value),
        st.builds(Mutation, st.just(MutationKind.SET), family, key, value),
        st.builds(Mutation, st.just(MutationKind.DELETE), family, key),
        st.builds(Mutation, st.sampled_from(sorted(ATOMIC_KINDS)), family, key, st.sampled_from([b"\x01", b"v"])),
        st.builds(Mutation, st.just(CLEAR), family, bound, bound),
    )


def commits():
    """Any commit; read versions are near the log's length, so that all verdicts occur."""
    ranges = st.builds(KeyRange, st.sampled_from(FAMILIES), st.sampled_from(BOUNDS), st.sampled_from(BOUNDS))
    return st.builds(
        AtomicCommit,
        st.integers(0, 24),
        st.lists(mutations(), max_size=5).map(tuple),
        st.lists(st.sampled_from(KEYS), max_size=1).map(tuple),
        st.lists(ranges, max_size=1).map(tuple),
        existing_style=st.just(value=True),
    )


plain = st.builds(Mutation, st.just(MutationKind.SET), st.sampled_from(FAMILIES), st.sampled_from(KEYS), st.just(b"p"))
LOGS = st.lists(st.one_of(commits(), commits(), plain, st.integers(1, 24)), max_size=24)
"""A number is a watermark."""


def entries_of(store, log):
    """The log behind the rise of the cluster version."""
    entries = [store.entry_of(1, store.RISE)]
    for index, operation in enumerate(log, 2):
        if isinstance(operation, int):
            payload = Maintenance(operation, 0, 100_000).encode()
            entries.append(Entry.create(index, 1, EntryKind.MAINTENANCE, 1, payload))
        else:
            entries.append(store.entry_of(index, operation))
    return entries


class Model:
    """State as a dict: (family, key) to its writes, oldest first; and the ranges that were cleared."""

    def __init__(self):
        self.writes: dict[tuple[bytes, bytes], list[tuple[int, bytes | None]]] = {}
        self.cleared: list[tuple[int, Mutation]] = []

    def apply(self, index, mutations):
        """The effect of one entry."""
        now = {at: writes[-1][1] for at, writes in self.writes.items()}
        touched = set()
        for mutation in mutations:
            kind, family, key, value = mutation
            if kind == CLEAR:
                for at in [at for at in now if at[0] == family and key <= at[1] and (not value or at[1] < value)]:
                    touched |= {at} if now[at] is not None else set()
                    now[at] = None
                self.cleared.append((index, mutation))
                continue
            touched.add((family, key))
            if kind in ATOMIC_KINDS:
                value = combined(ATOMIC_NAMES[kind], now.get((family, key)), value)
            now[family, key] = None if kind == MutationKind.DELETE else value
        for at in touched:
            self.writes.setdefault(at, []).append((index, now[at]))

    def conflict(self, commit):
        """True, False, or None where a key that did not exist was perhaps cleared with others."""
        read = [KeyRange(b"", key, key + b"\x00") for key in commit.conflict_keys] + list(commit.conflict_ranges)
        for (family, key), writes in self.writes.items():
            written = writes[-1][0] > commit.read_version
            if written and any(family == item.family and item.begin <= key < item.end for item in read):
                return True
        later = [clear for version, clear in self.cleared if version > commit.read_version]
        hit = any(
            item.family == family and item.begin < item.end and (not end or item.begin < end) and begin < item.end
            for _, family, begin, end in later
            for item in read
        )
        return None if hit else False

    def read(self, at, version):
        """Value at a version."""
        return next((value for written, value in reversed(self.writes.get(at, [])) if written <= version), None)


def copied(make_store, store):
    """A new store out of a snapshot."""
    configuration = Configuration((Member(0, "a:1", "a:2", True),))
    index = store.executor.applied_index
    manifest = Manifest(b"c" * 16, index, 1, 1, Entry.create(1, 1, EntryKind.CONFIGURATION, 1, configuration.encode()))
    incoming = Import(engine := MemoryEngine())
    for chunk in Export(store.executor.view(), manifest).chunks():
        if chunk is not None:
            list(incoming.take(chunk))
    return make_store(engine)


def feed(store, entries, size):
    """Apply entries in groups of a size; their outcomes as codes."""
    codes = []
    while entries:
        outcomes = store.last(store.executor.apply(entries[:size]))
        codes += [getattr(outcome, "code", None) for outcome in outcomes]
        entries = entries[len(outcomes) :]
    return codes


@pytest.fixture(autouse=True)
def low_bounds(monkeypatch):
    """Three keys are many."""
    monkeypatch.setattr(clearing, "TOMBSTONES_MAX", 2)
    monkeypatch.setattr(clearing, "TOMBSTONES_PASSED_MAX", 1)
    monkeypatch.setattr(clearing, "TOMBSTONES_OF_COMMIT_MAX", 5)
    monkeypatch.setattr(clearing, "GARBAGE_PASSED_MAX", 0)
    monkeypatch.setattr(sweeping, "SLICES_ONE_BY_ONE", 1)


def check_reads(model, store, begin, end, low_watermark, newest):
    """Every key and one range of each family, at every readable version and now."""
    for version in [*range(low_watermark, newest + 1), None]:
        at_version = newest if version is None else version
        for family in FAMILIES:
            expected = {key: model.read((family, key), at_version) for key in KEYS}
            for key, value in expected.items():
                found = store.executor.get(family, key)
                assert value == (found if version is None else store.executor.read_at(family, key, version))
            live = [(key, expected[key]) for key in sorted(KEYS) if begin <= key < end and expected[key] is not None]
            for reverse in (False, True):
                found = store.scan(version=version, family=family, begin=begin, end=end, limit=2, reverse=reverse)
                assert found.pairs == live[:: -1 if reverse else 1][:2]
                assert found.has_more is (len(live) > 2)


@pytest.mark.slow
@settings(max_examples=400, deadline=None)
@given(LOGS, st.integers(1, 9), st.integers(1, 9), st.integers(0, 25), st.sampled_from(BOUNDS), st.sampled_from(BOUNDS))
def test_reads_outcomes_and_hash_are_right_whatever_is_cleared_and_swept(make_store, log, one, other, half, begin, end):
    """Two replicas: one is steady, the other sweeps all the time and is replaced by a copy halfway."""
    steady, shaken, model = make_store(), make_store(), Model()
    entries = entries_of(steady, log)
    codes = feed(steady, entries, one)
    low_watermark = 0
    for index, (operation, code) in enumerate(zip(log, codes[1:], strict=True), 2):
        if isinstance(operation, int):
            low_watermark = max(low_watermark, min(operation, index))
        elif isinstance(operation, Mutation):
            model.apply(index, [operation])
        else:
            reads = operation.conflict_keys or operation.conflict_ranges
            if reads and operation.read_version >= index:
                assert code == "FUTURE_VERSION"
            elif reads and operation.read_version < low_watermark:
                assert code == "CONFLICT"
            else:
                assert model.conflict(operation) in (None, code == "CONFLICT")
            if code is None:
                model.apply(index, operation.mutations)
    check_reads(model, steady, begin, end, low_watermark, len(entries))

    again = []
    for position in range(0, len(entries), other):
        again += feed(shaken, entries[position : position + other], other)
        executor = shaken.executor
        if position >= half:
            half, shaken = 99, copied(make_store, shaken)
            executor = shaken.executor
        elif position % 2:
            list(sweep(shaken.engine, executor.low_watermark, 2))
        list(sweep_clears(shaken.engine, executor._clears, executor.low_watermark, 1 + position % 3))
    assert codes == again
    assert steady.hash() == shaken.hash()
    check_reads(model, shaken, begin, end, low_watermark, len(entries))
    assert not shaken.executor._clears.up_to(low_watermark)
