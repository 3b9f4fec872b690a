"""Leases and deadlines as the log decides them: what ends, at which version, and what was set free in time."""

from __future__ import annotations

import random

import pytest

from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import EXTENDED_OPERATIONS, encode_version
from kvorum.core.codec import TAG_BYTES, decode_operation, encode_operation, identified, only_deletes, operation_flaw
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import ErrorCode, LocalError
from kvorum.core.expiry import CLOCK_STEP_MS, Expiry
from kvorum.core.limits import TTL_MS_MAX
from kvorum.core.operations import AtomicCommit, GrantLease, Mutation, MutationKind, RevokeLease, bound
from kvorum.core.snapshot import Manifest
from kvorum.statemachine.commits import clearing
from kvorum.statemachine.expiry import expiry
from kvorum.statemachine.rows.layout import CHANGES, CHANGES_END, KIND_EXPIRED
from kvorum.statemachine.upkeep.sweep import sweep
from kvorum.statemachine.upkeep.transfer import Export, Import
from kvorum_sim.memory_engine import MemoryEngine

KINDS = (MutationKind.SET, MutationKind.VERSIONSTAMPED_KEY, MutationKind.VERSIONSTAMPED_VALUE)


def grant(store, ttl_ms=10_000):
    """A new lease; its id."""
    store.one(GrantLease(ttl_ms))
    return store.executor.applied_index


def expired_changes(store):
    """Version and key of every change that is marked as expiry, in the default family."""
    joined = b"".join(row for _, row in store.engine.iterate(CHANGES, CHANGES_END))
    found, at = [], 0
    while at < len(joined):
        end = at + 14 + int.from_bytes(joined[at + 10 : at + 14], "big")
        if joined[at + 8 : at + 10] == KIND_EXPIRED + b"\x00":
            found.append((int.from_bytes(joined[at : at + 8], "big"), joined[at + 14 : end]))
        at = end
    return found


def test_keys_of_a_lease_end_at_one_version_and_say_why(store):
    """Readers of the past still see them, and a watcher can tell an expiry from a delete."""
    lease = grant(store)
    store.group(*[bound(store.set(b"k%d" % number, b"v", b"f" * (number % 2)), lease_id=lease) for number in range(6)])
    store.one(store.set(b"other", b"v"))
    before = store.executor.applied_index
    assert store.executor.lifetimes.leases[lease].keys == 6
    store.one(Expiry(0, (lease,)))
    end = store.executor.applied_index
    assert [store.executor.get(b"f" * (number % 2), b"k%d" % number) for number in range(6)] == [None] * 6
    assert store.executor.read_at(b"", b"k0", before) == b"v"
    assert store.executor.get(b"", b"other") == b"v"
    assert expired_changes(store) == [(end, b"k0"), (end, b"k2"), (end, b"k4")]
    assert store.executor.last_commit_version == end
    assert (store.executor.lifetimes.leases, store.executor.lifetimes.keys_expired_total) == ({}, 6)


def test_transaction_that_read_a_key_conflicts_with_its_expiry(store):
    """An expiry is a write like any other."""
    lease = grant(store)
    store.one(bound(store.set(b"k", b"v"), lease_id=lease))
    read_version = store.executor.applied_index
    store.one(Expiry(0, (lease,)))
    assert store.code(store.commit(read_version, store.set(b"x", b"1"), keys=[b"k"])) == ErrorCode.CONFLICT
    assert store.code(store.commit(store.executor.applied_index, store.set(b"x", b"1"), keys=[b"k"])) is None


@pytest.mark.parametrize("in_one_group", [False, True])
def test_whoever_writes_a_key_again_sets_it_free(store, in_one_group):
    """Plain writes, deletes, another lease and a deadline do, all without looking at what the key was bound to."""
    old, new = grant(store), grant(store)
    operations = [
        *[bound(store.set(b"k%d" % number, b"old"), lease_id=old) for number in range(5)],
        store.set(b"k0", b"plain"),
        store.delete(b"k1"),
        bound(store.set(b"k2", b"new"), lease_id=new),
        bound(store.set(b"k3", b"timed"), ttl_ms=5000),
        RevokeLease(old),
        store.set(b"k4", b"later"),
    ]
    if in_one_group:
        store.group(*operations)
    else:
        for operation in operations:
            store.one(operation)
    assert [store.executor.get(b"", b"k%d" % n) for n in range(5)] == [b"plain", None, b"new", b"timed", b"later"]
    assert [key for _, key in expired_changes(store)] == [b"k4"]
    store.one(Expiry(CLOCK_STEP_MS + 5000, (new,)))
    assert [store.executor.get(b"", b"k%d" % n) for n in range(5)] == [b"plain", None, None, None, b"later"]


def test_last_operation_of_a_commit_decides_what_a_key_ends_with(store):
    """One row per key and commit: the others never were."""
    lease = grant(store)
    leased, plain = bound(store.set(b"a", b"1"), lease_id=lease), store.set(b"a", b"2")
    store.one(store.commit(0, leased, plain, plain._replace(key=b"b"), leased._replace(key=b"b")))
    store.one(RevokeLease(lease))
    assert [store.executor.get(b"", key) for key in (b"a", b"b")] == [b"2", None]


def test_stamped_keys_and_values_can_end_with_a_lease(store):
    """So a queue of those who wait for a lock is a commit each."""
    lease = grant(store)
    key = bound(Mutation(MutationKind.VERSIONSTAMPED_KEY, b"", b"q/" + bytes(10), b"me"), lease_id=lease)
    value = bound(Mutation(MutationKind.VERSIONSTAMPED_VALUE, b"", b"v", b"at " + bytes(10)), lease_id=lease)
    applied = store.one(store.commit(0, key, value))
    (made,), (stored,) = applied.generated_keys, applied.generated_values
    assert (store.executor.get(b"", made), store.executor.get(b"", b"v")) == (b"me", stored)
    assert (made[:2], stored[:3], len(made), len(stored)) == (b"q/", b"at ", 12, 13)
    store.one(RevokeLease(lease))
    assert (store.executor.get(b"", made), store.executor.get(b"", b"v")) == (None, None)


def test_lease_that_ended_takes_no_keys_and_refuses_the_whole_commit(store):
    """The client learns that it lost what it held, and nothing of its commit is done."""
    lease = grant(store)
    write = bound(store.set(b"k", b"v"), lease_id=lease)
    outcomes = store.group(RevokeLease(lease), write, store.commit(0, store.set(b"x", b"1"), write), RevokeLease(lease))
    assert [getattr(outcome, "code", None) for outcome in outcomes] == [None, *[ErrorCode.LEASE_NOT_FOUND] * 3]
    assert (store.executor.get(b"", b"x"), store.executor.get(b"", b"k")) == (None, None)


def test_deadline_counts_from_the_clock_in_the_log_and_never_ends_early(store):
    """A write may be as much as a step younger than the clock that it finds there."""
    store.one(Expiry(70_000))
    store.one(bound(store.set(b"k", b"v"), ttl_ms=3000))
    end = 70_000 + CLOCK_STEP_MS + 3000
    store.one(Expiry(end - 1))
    assert store.executor.get(b"", b"k") == b"v"
    assert not store.executor.lifetimes.due(store.engine, end - 1)
    assert store.executor.lifetimes.due(store.engine, end)
    store.one(Expiry(20))  # a clock never goes back
    assert store.executor.lifetimes.clock_ms == end - 1
    store.one(Expiry(end))
    assert (store.executor.get(b"", b"k"), store.executor.lifetimes.deadlines) == (None, 0)


def test_key_that_is_written_again_and_again_keeps_one_deadline(store):
    """A session of a web site is rewritten with each request; only the last deadline counts, and has a row."""
    for number in range(300):
        store.group(*[bound(store.set(b"session", b"%d" % number), ttl_ms=1000 + number % 7)] * 2)
    rows = sum(1 for begin, end in expiry.ROWS for _ in store.engine.iterate(begin, end))
    assert (rows, store.executor.lifetimes.deadlines) == (3, 1)


def test_more_keys_than_one_entry_may_end_are_left_to_the_next(store, monkeypatch):
    """However many end in the same moment, no entry takes long."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 10)
    store.group(*[bound(store.set(b"%03d" % number, b"v"), ttl_ms=1000) for number in range(25)])
    left = []
    while store.executor.lifetimes.due(store.engine, 5000):
        store.one(Expiry(5000))
        left.append(len(store.scan().pairs))
    assert left == [15, 5, 0]


def test_lease_is_full_of_living_keys_only(store, monkeypatch):
    """One whose keys are deleted and made anew for ever never runs full; one with too many keys is refused."""
    monkeypatch.setattr(expiry, "LEASE_KEYS_MAX", 100)
    monkeypatch.setattr(expiry, "LOOKED_AT_ABOVE", 60)
    lease = grant(store)
    for number in range(600):
        add = bound(store.set(b"%04d" % number, b"v"), lease_id=lease)
        assert store.code(add) is None
        if number >= 50:
            store.one(store.delete(b"%04d" % (number - 50)))
    assert store.executor.lifetimes.leases[lease].keys <= 70
    codes = [store.code(bound(store.set(b"more%d" % number, b"v"), lease_id=lease)) for number in range(60)]
    assert codes == [None] * 50 + [ErrorCode.TOO_LARGE] * 10
    assert store.code(bound(store.set(b"more0", b"again"), lease_id=lease)) is None
    store.one(RevokeLease(lease))
    assert store.scan().pairs == []


def test_number_of_leases_has_a_bound(store, monkeypatch):
    """They are kept in memory on every node."""
    monkeypatch.setattr(expiry, "LEASES_MAX", 3)
    outcomes = store.group(*[GrantLease(1000)] * 4)
    assert [getattr(outcome, "code", None) for outcome in outcomes] == [None] * 3 + [ErrorCode.TOO_LARGE]
    assert "revoke those that nobody needs" in outcomes[3].text
    assert store.executor.limits_used()["leases"] == 3 / 200_000
    store.one(RevokeLease(1))
    assert store.code(GrantLease(1000)) is None


def test_repeated_grant_names_the_first_lease(store):
    """A client that lost the reply would otherwise hold a lease that it does not know."""
    index = store.executor.applied_index + 1
    body = identified(encode_operation(GrantLease(9000)), b"c" * 16, 1)
    entries = [Entry.create(index + n, 1, EntryKind.COMMAND, 0, bytes(TAG_BYTES) + body) for n in range(2)]
    first, second = store.executor.apply_group(entries)
    assert (first.version, second.version, list(store.executor.lifetimes.leases)) == (0, index, [index])


def random_operation(store, rng):
    """Anything that binds, frees or ends a key of a few; leases may have ended."""
    lease = rng.choice([*store.executor.lifetimes.leases, 1])
    mutation = Mutation(MutationKind.SET, rng.choice([b"", b"f", b"g"]), b"k%d" % rng.randrange(12), b"v")
    choices = [
        GrantLease(rng.randrange(1000, 9000)),
        RevokeLease(lease),
        Expiry(rng.randrange(store.executor.lifetimes.clock_ms + 2000), tuple(rng.sample([lease, 5, 9], 2))),
        store.NOOP,
        store.delete(mutation.key, mutation.family),
        *[mutation, bound(mutation, ttl_ms=rng.randrange(1, 4000))],
        *[bound(mutation, lease_id=lease)] * 5,
    ]
    if rng.random() < 0.2:
        begin = rng.randrange(12)
        choices += [
            Mutation(MutationKind.ADD, mutation.family, mutation.key, b"\x01"),
            Mutation(MutationKind.CLEAR_RANGE, mutation.family, b"k%d" % begin, b"k%d" % (begin + 1)),
        ]
        return store.commit(0, *[each for each in rng.choices(choices, k=6) if type(each) is Mutation])
    return rng.choice(choices)


@pytest.mark.parametrize("seed", range(8))
def test_replicas_agree_however_they_group_the_log(make_store, monkeypatch, seed):
    """Every entry sees those before it, in its own group too; also after a restart and a copy by snapshot."""
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 3)
    monkeypatch.setattr(expiry, "LEASE_KEYS_MAX", 6)
    monkeypatch.setattr(expiry, "LOOKED_AT_ABOVE", 4)
    monkeypatch.setattr(expiry, "LOOKED_AT_PER_KEY", 2)
    monkeypatch.setattr(expiry, "SHORT_KEY_BYTES_MAX", 2)
    monkeypatch.setattr(expiry, "LONG_KEYS_BYTES_MAX", 6)
    monkeypatch.setattr(expiry, "DUE_BYTES_MAX", 49)
    monkeypatch.setattr(clearing, "TOMBSTONES_MAX", seed % 2)
    rng = random.Random(seed)
    one, other = make_store(), make_store()
    risen = Entry.create(1, 1, EntryKind.CLUSTER_VERSION, 0, encode_version(EXTENDED_OPERATIONS))
    log, outcomes = [risen], one.executor.apply_group([risen])
    for step in range(600):
        log += one.entries(one.RISE if step == 300 else random_operation(one, rng))
        outcomes += one.executor.apply_group(log[-1:])
    assert {getattr(each, "code", None) for each in outcomes} >= {None, "LEASE_NOT_FOUND", "TOO_LARGE"}
    grouped = []
    while log:
        size = rng.randrange(1, 60)
        applied = other.last(other.executor.apply(log[:size]))
        grouped += applied
        del log[: len(applied)]
        if rng.random() < 0.2:
            other.reopen()
    assert (grouped, other.hash()) == (outcomes, one.hash())
    assert list(other.executor.lifetimes.leases.items()) == list(one.executor.lifetimes.leases.items())
    assert list(one.executor.lifetimes.leases) == sorted(one.executor.lifetimes.leases)


def test_leases_travel_with_a_snapshot_and_survive_the_sweep(store, make_store):
    """A new member ends the same keys at the same version."""
    lease = grant(store)
    store.group(
        *[bound(store.set(b"a%d" % number, b"v"), lease_id=lease) for number in range(5)],
        *[bound(store.set(b"b%d" % number, b"v"), ttl_ms=1000) for number in range(5)],
        *[store.set(b"a%d" % number, b"free") for number in range(2)],
    )
    members = Configuration.of([Member(0, "c:1", "p:1")])
    configured = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, members.encode())
    manifest = Manifest(b"c" * 16, store.executor.applied_index, 1, 0, configured)
    engine = MemoryEngine()
    incoming = Import(engine)
    for chunk in Export(store.engine.snapshot(), manifest).chunks():
        for _ in incoming.take(chunk or b"") if chunk else ():
            pass
    copy = make_store(engine)
    for each in (store, copy):
        each.raise_watermark(each.executor.applied_index)
    for _ in sweep(store.engine, store.executor.low_watermark):
        pass
    for each in (store, copy):
        each.one(Expiry(60_000, (lease,)))
    assert store.hash() == copy.hash()
    assert [pair[0] for pair in copy.scan().pairs] == [b"a0", b"a1"]


@pytest.mark.parametrize("kind", KINDS)
def test_bound_writes_have_a_byte_form(kind):
    """What a follower forwards is what the leader's log holds."""
    mutation = Mutation(kind, b"fam", b"k" * 12, b"v" * 12)
    for each in (bound(mutation, lease_id=2**55), bound(mutation, ttl_ms=TTL_MS_MAX)):
        assert decode_operation(encode_operation(each)) == each
        assert operation_flaw(encode_operation(each), 0) is None
        commit = AtomicCommit(0, (each, mutation))
        assert decode_operation(encode_operation(commit)) == commit
        assert operation_flaw(encode_operation(commit), 0) is None


def test_leases_have_a_byte_form():
    """Revoking one frees space, so a full disk must not keep anybody from it."""
    for each, frees in ((GrantLease(1000), False), (RevokeLease(2**55), True)):
        body = encode_operation(each)
        assert (decode_operation(body), only_deletes(body, 0), operation_flaw(body, 0)) == (each, frees, None)
        assert operation_flaw(body[:-1], 0) is not None
        assert operation_flaw(body + b"x", 0) is not None
    assert Expiry.decode(Expiry(7, (1, 2**55)).encode()) == Expiry(7, (1, 2**55))
    for flawed in (b"", bytes(7), bytes(9), b"\x01" + bytes(7)):
        with pytest.raises(LocalError):
            Expiry.decode(flawed)


def long_key(number):
    """A key of the greatest length."""
    return (b"%06d" % number).ljust(10_240, b"k")


@pytest.mark.slow
def test_long_keys_of_a_lease_have_a_bound_in_bytes(store):
    """From the cluster version that brought it. Deleted keys make room, and nothing is left of the count."""

    def bind(number):
        return store.code(bound(store.set(long_key(number), b""), lease_id=lease))

    lease = grant(store)
    assert {bind(number) for number in range(420)} == {None}
    store.group(RevokeLease(lease), store.RISE)
    lease = grant(store)
    assert [bind(number) for number in range(410)] == [None] * 409 + [ErrorCode.TOO_LARGE]
    store.reopen()
    assert (bind(410), bind(0)) == (ErrorCode.TOO_LARGE, None)
    assert store.code(bound(store.set(b"short", b""), lease_id=lease)) is None
    store.group(*[store.delete(long_key(number)) for number in range(0, 409, 2)])
    again = [bound(store.set(long_key(number), b""), lease_id=lease) for number in range(500)]
    assert store.code(store.commit(0, *again)) == ErrorCode.TOO_LARGE
    assert {bind(number) for number in range(500, 600)} == {None}
    store.one(RevokeLease(lease))
    assert not list(store.engine.iterate(expiry.LONG_PREFIX, expiry.LONG_PREFIX_END))


def test_deadlines_of_long_keys_end_in_several_entries(store):
    """Each entry ends a MiB of them."""
    store.one(store.RISE)
    store.group(*[bound(store.set(long_key(number), b""), ttl_ms=1000) for number in range(150)])
    store.one(Expiry(9999))
    assert store.executor.lifetimes.keys_expired_total == 103
    store.one(Expiry(9999))
    assert store.executor.lifetimes.keys_expired_total == 150


def test_group_ends_after_a_large_lease(store):
    """Else the keys of hundreds of leases that are revoked together would be in memory at once."""
    leases = [grant(store), grant(store)]
    store.group(*[bound(store.set(long_key(number), b""), lease_id=leases[number % 2]) for number in range(60)])
    assert len(store.executor.apply_group(store.entries(*map(RevokeLease, leases)))) == 1
