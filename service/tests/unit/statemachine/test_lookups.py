"""Conditions, increments and what keys end with, against a model: in any groups, with retries, restarts, snapshots."""

from __future__ import annotations

from random import Random

import pytest

from kvorum.core.cluster_version import DOWNTIME, encode_version
from kvorum.core.codec import encode_operation, only_deletes, operation_flaw
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.expiry import CLOCK_STEP_MS, Expiry
from kvorum.core.limits import KEY_TTL_MS_MAX, TTL_MS_MAX
from kvorum.core.operations import Applied, AtomicCommit, GrantLease, Mutation, RevokeLease, bound
from kvorum.core.operations import MutationKind as Kind
from kvorum.statemachine.commits import counters
from kvorum.statemachine.expiry import former
from kvorum.statemachine.expiry.expiry import LEASE_OF_PREFIX, LEASE_OF_PREFIX_END, LEASED_PREFIX, LEASED_PREFIX_END
from kvorum.statemachine.sessions.journal import JournalBounds
from kvorum_client._base import counters as client_counters
from kvorum_client.database.values.codecs import JsonCodec
from kvorum_idl.values import INCREMENTS_MAX, as_counter
from tests.support.transfers import imported, stream
from tests.unit.statemachine.session_model import A, identified_entry

NOW_MS = 1_700_000_000_000
PLACES = [(b"", b"a"), (b"", b"b"), (b"", b"c"), (b"other", b"a")]


def packed(number):
    return number.to_bytes(8, "little", signed=True)


def increment(key, amount=1):
    return Mutation(Kind.INCREMENT, b"", key, packed(amount))


def commit(*mutations):
    return AtomicCommit(0, mutations)


NUMBERS = {packed(number): number for number in (*range(-500, 500), *range(2**63 - 500, 2**63))}
VALUES = [packed(0), packed(1), packed(2**63 - 1), b"", b'"a word"', b"x" * 2000]


class Model:
    """Each key has a value and an end: None, a lease or a deadline. All entries have one time, so no clock is late."""

    def __init__(self):
        self.keys, self.leases, self.clock_ms = {}, [], 0

    def commit(self, steps):
        """The outcome, or the code of the refusal."""
        keys, existed, numbers = dict(self.keys), 0, []
        for kind, at, operand, lease, ttl_ms in steps:
            end = ("lease", lease) if lease else ("at", self.clock_ms + ttl_ms) if ttl_ms else None
            value, kept = keys.get(at, (None, end))
            if (kind == Kind.IF_ABSENT and at in keys) or (kind == Kind.IF_EQUAL and value != operand):
                return Applied(unmet=True)
            existed += kind in (Kind.REMOVE, Kind.EXPIRE) and at in keys
            if kind == Kind.INCREMENT:
                if value is not None and value not in NUMBERS:
                    return "NOT_A_COUNTER"
                numbers.append(NUMBERS.get(value, 0) + NUMBERS[operand])
                if numbers[-1] >= 2**63:
                    return "OVERFLOW"
                keys[at] = packed(numbers[-1]), kept
            elif kind in (Kind.SET, Kind.SET_KEEP_TTL):
                keys[at] = operand, end if kind == Kind.SET else kept
            elif kind == Kind.EXPIRE and at in keys:
                keys[at] = value, end
            elif kind in (Kind.REMOVE, Kind.DELETE, Kind.CLEAR_RANGE):
                keys.pop(at, None)
        self.keys = keys
        return Applied(existed=existed, numbers=tuple(numbers))

    def end(self, ends):
        self.keys = {at: (value, end) for at, (value, end) in self.keys.items() if not (end and ends(*end))}


def some_step(chance, leases):
    kinds = [Kind.SET, Kind.INCREMENT, Kind.SET_KEEP_TTL, Kind.EXPIRE] * 3
    kind = chance.choice([*kinds, Kind.IF_ABSENT, Kind.IF_EQUAL, Kind.REMOVE, Kind.DELETE, Kind.CLEAR_RANGE])
    at = chance.choice(PLACES)
    operand = {Kind.INCREMENT: packed(chance.randint(-1, 2)), Kind.CLEAR_RANGE: at[1] + b"\0"}.get(kind, b"")
    if kind in (Kind.SET, Kind.SET_KEEP_TTL, Kind.IF_EQUAL):
        operand = chance.choice(VALUES)
    lease = chance.choice([0, *leases]) if kind == Kind.SET else 0
    timed = not lease and kind in (Kind.SET, Kind.INCREMENT, Kind.EXPIRE)
    return kind, at, operand, lease, chance.choice([0, 100, 700, 5000]) if timed else 0


def mutation_of(kind, at, operand, lease, ttl_ms):
    mutation = Mutation(kind, *at, operand)
    return bound(mutation, lease_id=lease, ttl_ms=ttl_ms) if lease or ttl_ms else mutation


def next_entry(chance, store, model, index, sent):
    """An entry that the model has applied, and the outcome that it expects."""
    what = chance.random()
    if what < 0.05:
        model.leases.append(index)
        return store.entry_of(index, GrantLease(9000)), Applied()
    if what < 0.1 and model.leases:
        lease = model.leases.pop(0)
        model.end(lambda *end: end == ("lease", lease))
        return store.entry_of(index, RevokeLease(lease)), Applied()
    if what < 0.2:
        model.clock_ms += chance.choice([99, 100, 600])
        model.end(lambda kind, at_ms: kind == "at" and at_ms <= model.clock_ms)
        return store.entry_of(index, Expiry(model.clock_ms, tidy_from=chance.choice([None, b""]))), None
    if what < 0.3:
        step = Kind.SET, chance.choice(PLACES), chance.choice(VALUES), 0, 0
        return store.entry_of(index, mutation_of(*step)), model.commit([step])
    if what < 0.45 and sent:
        first, operation, outcome = chance.choice(sent[-100:])
        again = outcome if isinstance(outcome, str) else outcome._replace(version=first)
        return identified_entry(index, A, first, operation), again
    steps = [some_step(chance, model.leases) for _ in range(chance.randint(1, 4))]
    operation, outcome = commit(*(mutation_of(*step) for step in steps)), model.commit(steps)
    assert operation_flaw(encode_operation(operation), 0) is None
    sent.append((index, operation, outcome))
    return identified_entry(index, A, index, operation), outcome


@pytest.mark.extended(after=3)
@pytest.mark.slow
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize("seed", range(12))
def test_store_and_model_agree_on_results_values_and_ends(make_store, seed):
    """A replica that applies each entry alone, and never restarts, has the same hash."""
    chance, model, sent = Random(seed), Model(), []
    bounds = chance.choice([JournalBounds(), JournalBounds(0, 0, 0), JournalBounds(1, 4, 2)])
    store, replica = make_store(bounds=bounds), make_store()
    for each in (store, replica):
        each.group(each.RISE, Expiry(0))
    for _ in range(100):
        first = store.executor.applied_index + 1
        made = [next_entry(chance, store, model, first + n, sent) for n in range(chance.randint(1, 8))]
        outcomes = []
        while len(outcomes) < len(made):
            outcomes += store.executor.apply_group([entry for entry, _ in made[len(outcomes) :]])
        assert [getattr(outcome, "code", outcome) for outcome in outcomes] == [expected for _, expected in made]
        for entry, _ in made:
            replica.executor.apply_group([entry])
        if chance.random() < 0.1:
            store.reopen()
        elif chance.random() < 0.1:
            store = make_store(imported(stream(store.executor)), bounds)
        for at in PLACES:
            value, end = model.keys.get(at, (None, None))
            assert store.executor.get(*at) == value
            if value is not None:
                left = end and ((end[1], 9000) if end[0] == "lease" else (None, end[1] - model.clock_ms))
                assert store.executor.time_left(*at, NOW_MS) == (left or (None, None))
        leased = len([*store.engine.iterate(LEASED_PREFIX, LEASED_PREFIX_END)])
        assert len([*store.engine.iterate(LEASE_OF_PREFIX, LEASE_OF_PREFIX_END)]) == leased
        assert sum(lease.keys for lease in store.executor.lifetimes.leases.values()) == leased
    assert store.hash() == replica.hash()


@pytest.fixture
def earlier(store):
    """A store of the cluster version before these operations."""
    store.executor.apply_group([Entry.create(1, 1, EntryKind.CLUSTER_VERSION, NOW_MS, encode_version(DOWNTIME))])
    return store


def test_earlier_cluster_version_refuses_and_keeps_its_bound_on_times(earlier):
    """Its members would stop at such an operation, and cut a time to a year."""
    long = bound(earlier.set(b"k", b"v"), ttl_ms=KEY_TTL_MS_MAX)
    assert earlier.code(commit(increment(b"n"))) == "INVALID_OPERATION"
    earlier.group(long, earlier.RISE)
    assert earlier.executor.time_left(b"", b"k", NOW_MS) == (None, TTL_MS_MAX)
    earlier.one(long)
    assert earlier.executor.time_left(b"", b"k", NOW_MS) == (None, KEY_TTL_MS_MAX)


def test_key_that_was_bound_before_the_rise_keeps_its_lease(earlier):
    """Also if the write, the rise and the increment come as one group."""
    earlier.one(GrantLease(9000))
    earlier.group(bound(earlier.set(b"n", packed(1)), lease_id=2), earlier.RISE, commit(increment(b"n")))
    assert (earlier.executor.get(b"", b"n"), earlier.executor.time_left(b"", b"n", NOW_MS)) == (packed(2), (2, 9000))
    earlier.one(RevokeLease(2))
    assert earlier.executor.get(b"", b"n") is None


def test_time_left_follows_the_wall_clock_within_bounds(store):
    """The clock in the log is some seconds old at most; a node's wrong clock says no more than that."""
    store.group(store.RISE, bound(store.set(b"k", b"v"), ttl_ms=60_000))
    left = [store.executor.time_left(b"", b"k", NOW_MS + ahead)[1] for ahead in (-(10**9), 0, 1234, 10**9)]
    assert left == [60_000, 60_000, 58_766, 55_500 - CLOCK_STEP_MS]


def test_new_time_to_live_is_no_write(store):
    """Whoever has read the key commits all the same, however large the value is."""
    store.group(store.RISE, store.set(b"k", bytes(1_000_000)))
    assert store.one(commit(bound(Mutation(Kind.EXPIRE, b"", b"k"), ttl_ms=100))).existed == 1
    assert store.code(store.commit(2, keys=[b"k"])) is None
    store.one(Expiry(CLOCK_STEP_MS + 100))
    assert store.executor.get(b"", b"k") is None


def test_retry_gets_the_most_numbers_that_a_commit_may_have(store):
    """From the journal, after a restart; one more is refused whole."""
    store.one(store.RISE)
    most = commit(*[increment(b"n", -1)] * INCREMENTS_MAX)
    store.executor.apply_group([identified_entry(2, A, 1, most)])
    store.reopen()
    (again,) = store.executor.apply_group([identified_entry(3, A, 1, most)])
    assert again.numbers == tuple(range(-1, -INCREMENTS_MAX - 1, -1))
    assert store.code(commit(*most.mutations, increment(b"n"))) == "TOO_LARGE"
    assert store.executor.get(b"", b"n") == packed(-INCREMENTS_MAX)


def test_quiet_increments_have_no_limit_and_follow_the_same_rules(store):
    """The key keeps its deadline, and an overflow refuses the whole commit."""
    quiet = Mutation(Kind.INCREMENT_QUIET, b"", b"n", packed(1))
    store.one(store.RISE)
    store.one(commit(bound(quiet, ttl_ms=5000)))

    assert store.one(commit(*[quiet] * 100, increment(b"n"))).numbers == (102,)
    assert store.code(commit(quiet, quiet._replace(value=packed(2**63 - 1)))) == "OVERFLOW"
    assert store.executor.get(b"", b"n") == packed(102)
    store.one(Expiry(CLOCK_STEP_MS + 5000))
    assert store.executor.get(b"", b"n") is None


def test_conditional_delete_frees_space():
    """So a store at its quota takes it."""
    condition = Mutation(Kind.IF_EQUAL, b"", b"k", b"v")
    assert only_deletes(encode_operation(commit(condition, Mutation(Kind.REMOVE, b"", b"k"))), 0)
    assert not only_deletes(encode_operation(commit(condition, increment(b"k"))), 0)


LIKE_JSON = [int.from_bytes(text, "little") for text in (b"12345678", b'"a word"', b"[1,2,33]", b"Infinity")]


@pytest.mark.parametrize("number", [0, -1, 2**56, 2**63 - 2, -(2**63), *LIKE_JSON, *(each - 1 for each in LIKE_JSON)])
def test_counters_are_the_integers_of_the_json_codec(number):
    """On the node and in a transaction, also where eight bytes would be taken for JSON."""
    before, after = JsonCodec().encode(number), JsonCodec().encode(number + 1)
    assert as_counter(counters.incremented(before, packed(1))) == after
    assert client_counters.incremented(before, packed(1)) == after


@pytest.mark.parametrize("value", ["a word", [1, 2, 33], 1234.567, True, 2**63, 2**70, "", {"a": 10}])
def test_other_values_are_no_counters(value):
    """Several of them have eight bytes."""
    stored = JsonCodec().encode(value)
    assert counters.incremented(stored, packed(1)).code == "NOT_A_COUNTER"
    with pytest.raises(client_counters.NotACounterError):
        client_counters.incremented(stored, packed(1))


def test_past_writes_tell_what_they_ended_with_or_that_it_is_unknown(store, monkeypatch):
    """While their rows are in the store, after those have gone, and after the node has forgotten them."""
    keys = [b"plain", b"freed", b"leased", b"renewed", b"timed", b"refreshed"]

    def then():
        return [store.executor.time_left_at(b"", key, version, NOW_MS) for key in keys]

    store.group(store.RISE, Expiry(0))
    store.one(GrantLease(9000))
    lease = store.executor.applied_index
    store.group(*(bound(store.set(key, b"v"), lease_id=lease) for key in (b"leased", b"renewed")))
    store.group(*(bound(store.set(key, b"v"), ttl_ms=5000) for key in (b"freed", b"timed", b"refreshed")))
    store.group(store.set(b"plain", b"v"), store.set(b"freed", b"v"))
    version = store.executor.applied_index
    store.group(*(bound(store.set(key, b"w"), lease_id=lease) for key in (b"renewed", b"plain")))
    store.one(bound(store.set(b"refreshed", b"w"), ttl_ms=7000))
    store.one(commit(Mutation(Kind.CLEAR_RANGE, b"", b"a", b"z")))
    assert then() == [(None, None)] * 2 + [(lease, 9000)] * 2 + [(None, 5000), (None, 7000)]
    store.group(RevokeLease(lease), Expiry(6000, tidy_from=b""))
    assert store.executor.lifetimes.deadlines == 0
    assert then() == [(None, None)] * 2 + [(lease, 0)] * 2 + [(None, 0), (None, 1000)]

    monkeypatch.setattr(former, "GENERATION_BYTES", 0)
    store.one(Expiry(6000))
    assert then()[2] == (lease, 0)
    store.one(Expiry(6000))
    assert then() == [(None, -1)] * 6
    store.reopen()
    assert then() == [(None, -1)] * 6
