"""What clients meet while a leader deletes keys whose time is over (kvorum/consensus/DESIGN.md#backlogs)."""

from __future__ import annotations

import random

import pytest

from kvorum.core.cluster_version import EXACT, FENCES
from kvorum.core.codec import encode_operation, identified
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import ErrorCode, RequestRefusedError
from kvorum.core.expiry import Expiry
from kvorum.core.operations import Applied, AtomicCommit, GrantLease, KeyRange, Mutation, MutationKind, bound
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum.statemachine.expiry import expiry, former
from kvorum.statemachine.expiry.overdue import NOT_YET
from kvorum.statemachine.reads.ranges import RangeQuery
from kvorum_sim.memory_engine import MemoryEngine
from tests.support.alone import EMBEDDED, Node, Waiter, put

ONE = (1).to_bytes(8, "little")
LAST = b"k599"


@pytest.fixture(autouse=True)
def _slow_expiry(monkeypatch):
    monkeypatch.setattr(expiry, "DUE_KEYS_MAX", 3)


def after_downtime(**settings):
    node = Node(**settings)
    node.commit(*(put(b"k%03d" % number, ONE, ttl_ms=60_000) for number in range(600)))
    node.commit(put(b"kept"), put(b"later", ttl_ms=3_600_000))
    node.down_for(90)
    node.run_until(lambda: all(holds for _, holds in node.subject.status.readiness()))
    return node


def before_downtime(node):
    return max(entry.index for entry in node.entries if entry.kind == EntryKind.COMMAND)


def drain(node):
    node.run_until(lambda: not node.state.lifetimes.backlog.clock_ms)


def number(count):
    return count.to_bytes(8, "little")


def send(node, *mutations, version=0, request_id=None, **conflicts):
    waiter = Waiter()
    body = encode_operation(AtomicCommit(version, mutations, existing_style=request_id is None, **conflicts))
    if request_id is not None:
        body = identified(body, bytes(16), request_id)
    node.subject.proposals.propose(body, waiter, node.loop.now, node.loop.now + 5)
    return waiter


def outcome(node, *mutations, **options):
    waiter = send(node, *mutations, **options)
    node.run_until(lambda: waiter.outcome is not None)
    return waiter.outcome


def keys(state, version=None, **query):
    *_, page = state.scan(RangeQuery(**query), version)
    return [key for key, _ in page.pairs]


def refusal(read, *arguments):
    with pytest.raises(RequestRefusedError) as raised:
        read(*arguments)
    return raised.value.refusal.code


def test_node_is_ready_at_once_and_no_read_shows_what_ran_out():
    """Points and ranges, the newest and at a version; the state from before the downtime still has the keys."""
    node = after_downtime()
    state = node.state
    assert state.lifetimes.keys_expired_total < 100

    assert (node.read(LAST), node.read(b"kept"), node.read(b"later")) == (None, b"v", b"v")
    assert state.read_at(b"", LAST, state.applied_index) is None
    assert keys(state) == keys(state, state.applied_index, limit=2) == [b"kept", b"later"]
    assert keys(state, reverse=True, offset=1) == [b"kept"]
    assert state.read_at(b"", LAST, before_downtime(node)) == ONE
    drain(node)
    assert state.lifetimes.keys_expired_total == 600
    assert keys(state) == [b"kept", b"later"]


def test_range_shows_overdue_keys_if_asked():
    """A watcher still has them, and must learn of them if a clear takes them away."""
    state = after_downtime().state
    assert keys(state, state.applied_index, begin=LAST, with_expired=True) == [LAST, b"kept", b"later"]


def test_embedded_node_deletes_them_all_first():
    """`connect` waits for it."""
    assert after_downtime(time=EMBEDDED).state.lifetimes.keys_expired_total == 600


LOOKS = [
    Mutation(MutationKind.ADD, b"", LAST, ONE),
    Mutation(MutationKind.ADD_TO_COUNTER, b"", LAST, ONE),
    Mutation(MutationKind.IF_ABSENT, b"", LAST),
    bound(Mutation(MutationKind.INCREMENT, b"", LAST, ONE), ttl_ms=60_000),
    bound(Mutation(MutationKind.EXPIRE, b"", LAST), ttl_ms=60_000),
]


def watched(state, after):
    """The version of each key's last change."""
    commits = state.feed.read(after, state.applied_index)
    return {commits.key(place): version for place, version in enumerate(commits.versions)}


@pytest.mark.parametrize("mutation", LOOKS)
def test_write_that_relies_on_an_overdue_key_comes_after_its_deletion(mutation):
    """The client repeats it under one request id, and it takes effect once."""
    node = after_downtime()
    before = before_downtime(node)

    assert outcome(node, mutation, put(b"effect"), request_id=1) == NOT_YET
    while (applied := outcome(node, mutation, put(b"effect"), request_id=1)) == NOT_YET:
        assert node.read(b"effect") is None

    assert (applied.unmet, applied.existed, node.state.lifetimes.keys_expired_total) == (False, 0, 600)
    assert outcome(node, mutation, put(b"effect"), request_id=1).version == watched(node.state, before)[b"effect"]
    assert node.read(LAST) == (ONE if mutation.value.endswith(ONE) else None)


def test_calls_that_rely_on_no_overdue_key_go_on():
    """Those that write nothing are reads. A removal deletes the key at once."""
    node = after_downtime()
    now = node.state.applied_index
    others = {"conflict_keys": (b"kept", b"none"), "conflict_ranges": (KeyRange(b"", b"ke", b"z"),)}

    assert isinstance(outcome(node, put(b"other"), version=now, **others), Applied)
    assert outcome(node, Mutation(MutationKind.INCREMENT, b"", b"counter", ONE)).numbers == (1,)
    assert outcome(node, Mutation(MutationKind.IF_EQUAL, b"", LAST, ONE), put(LAST)).unmet
    assert outcome(node, bound(Mutation(MutationKind.EXPIRE, b"", LAST), ttl_ms=60_000)).existed == 0
    assert outcome(node, *(Mutation(MutationKind.REMOVE, b"", key) for key in (LAST, b"kept"))).existed == 1
    assert watched(node.state, now)[LAST] == watched(node.state, now)[b"kept"]
    assert node.state.lifetimes.keys_expired_total < 100


def test_write_waits_for_all_keys_that_expired_with_the_one_that_it_relies_on():
    """The first of them is deleted at once, and one entry cannot delete them all."""
    node = after_downtime()
    first, now = b"k000", node.state.applied_index
    assert first in watched(node.state, before_downtime(node))

    assert outcome(node, Mutation(MutationKind.IF_ABSENT, b"", first), put(b"effect")) == NOT_YET
    assert outcome(node, put(b"effect"), version=now, request_id=1, conflict_keys=(first,)) == NOT_YET
    ranges = (KeyRange(b"", b"a", b"k001"),)
    assert outcome(node, put(b"effect"), version=now, request_id=2, conflict_ranges=ranges) == NOT_YET
    drain(node)
    assert isinstance(outcome(node, put(b"effect"), version=now, request_id=2, conflict_ranges=ranges), Applied)


def test_wait_ends_if_clients_have_made_the_other_keys_permanent():
    """No deadline is left then, so nothing else would make the leader propose an entry."""
    node = after_downtime()
    names = [b"later", *(b"k%03d" % number for number in range(1, 600))]
    send(node, *(put(name, ttl_ms=600_000) for name in names))
    outcome(node, *(Mutation(MutationKind.EXPIRE, b"", name) for name in names))
    assert not node.state.lifetimes.deadlines
    node.run(0.5)

    assert outcome(node, Mutation(MutationKind.INCREMENT, b"", b"k000", ONE)).numbers == (1,)


@pytest.mark.parametrize("mutation", [*LOOKS, Mutation(MutationKind.REMOVE, b"", LAST)])
def test_write_finds_nothing_at_once_while_a_member_runs_the_previous_release(mutation):
    """Long before the backlog has come to that key, and what the write has made outlasts the backlog."""
    node = after_downtime(cluster_version_max=EXACT)

    applied = outcome(node, mutation)
    assert (applied.unmet, applied.existed) == (False, 0)
    assert node.state.lifetimes.keys_expired_total < 100
    made = node.read(LAST)
    assert made == (ONE if mutation.value.endswith(ONE) else None)
    drain(node)
    assert node.read(LAST) == made


def test_write_finds_what_the_write_before_it_has_made_of_an_overdue_key():
    """Both are in one group."""
    node = after_downtime()
    send(node, put(LAST, number(40)))

    assert outcome(node, Mutation(MutationKind.INCREMENT, b"", LAST, ONE)).numbers == (41,)


@pytest.mark.slow
@pytest.mark.essential(cases=2)
@pytest.mark.parametrize("seed", range(6))
def test_writes_during_a_backlog_keep_their_order_and_every_replica_agrees(seed):
    """They meet each other and the backlog's own entries. At this cluster version, none has to wait."""
    chance, node = random.Random(seed), Node(outstanding_max=(8, 1000)[seed % 2], cluster_version_max=EXACT)
    names = [(family, b"k%03d" % each) for family in (b"", b"other") for each in range(300)]
    node.commit(*(bound(Mutation(MutationKind.SET, *name, number(1000)), ttl_ms=60_000) for name in names))
    node.down_for(90)
    node.run_until(lambda: node.state.lifetimes.backlog.clock_ms)
    model, answers, version = {}, [], node.state.applied_index
    for _ in range(80):
        chosen = chance.sample(names[:40] + names[280:320] + names[-10:], chance.choice((1, 1, 3)))
        kind = chance.choice((MutationKind.INCREMENT, MutationKind.INCREMENT, MutationKind.SET))
        model |= {name: 1 + (model.get(name, 0) if kind == MutationKind.INCREMENT else 0) for name in chosen}
        expected = tuple(model[name] for name in chosen) if kind == MutationKind.INCREMENT else ()
        answers.append((send(node, *(Mutation(kind, *name, ONE) for name in chosen)), expected))
        node.run(chance.choice((0, 0, 0.01)))
    node.run_until(lambda: all(waiter.outcome is not None for waiter, _ in answers))

    assert node.state.lifetimes.backlog.clock_ms
    assert [waiter.outcome.numbers for waiter, _ in answers] == [expected for _, expected in answers]
    drain(node)
    assert {node.state.read_at(*name, version) for name in names} == {None}
    replica = KvStoreExecutor(MemoryEngine())
    for entry in [Entry.create(1, 1, EntryKind.NOOP, 0, b""), *{each.index: each for each in node.entries}.values()]:
        replica.apply_group([entry])
    for state in (node.state, replica):
        assert {name: value for name in names if (value := state.get(*name))} == {
            name: number(count) for name, count in model.items()
        }


@pytest.mark.parametrize("read", [{"conflict_keys": (LAST,)}, {"conflict_ranges": (KeyRange(b"", b"k5", b"z"),)}])
def test_transaction_that_has_missed_an_overdue_key_waits_for_its_deletion(read):
    """A client without request ids knows only conflicts. So does a transaction that has seen the key."""
    node = after_downtime()
    before, now = before_downtime(node), node.state.applied_index

    assert outcome(node, put(b"effect"), version=now, request_id=1, **read) == NOT_YET
    assert outcome(node, put(b"effect"), version=now, **read).code == ErrorCode.CONFLICT
    assert outcome(node, put(b"effect"), version=before, request_id=2, **read).code == ErrorCode.CONFLICT
    drain(node)
    assert isinstance(outcome(node, put(b"effect"), version=node.state.applied_index, **read), Applied)


def test_transaction_replaces_a_key_that_it_has_missed_while_a_member_runs_the_previous_release():
    """The new value stays, with its own time. One that read before the downtime may have seen the key."""
    node = after_downtime(cluster_version_max=EXACT)
    before, now = before_downtime(node), node.state.applied_index

    ranges = (KeyRange(b"", b"k", b"l"),)
    assert outcome(node, put(b"other"), version=before, conflict_ranges=ranges).code == ErrorCode.CONFLICT
    assert outcome(node, put(b"other"), version=before, conflict_keys=(b"k598",)).code == ErrorCode.CONFLICT
    assert isinstance(outcome(node, put(b"other"), version=before, conflict_keys=(b"kept",)), Applied)
    assert isinstance(outcome(node, put(LAST, b"new", ttl_ms=600_000), version=now, conflict_keys=(LAST,)), Applied)
    assert node.read(LAST) == b"new"
    drain(node)
    assert node.read(LAST) == b"new"


CHANGES = {
    "none": [],
    "overwritten": [put(key) for key in (LAST, b"kept", b"later", b"soon")],
    "given a new time": [put(key, ttl_ms=600_000) for key in (LAST, b"kept", b"later", b"soon")],
    "deleted": [Mutation(MutationKind.DELETE, b"", key) for key in (LAST, b"kept", b"later")],
    "cleared": [Mutation(MutationKind.CLEAR_RANGE, b"", b"k", b"z")],
}


@pytest.mark.extended(after=2)
@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("count", [600, 1200])
def test_version_of_a_backlog_stays_as_it_was_read(change, count):
    """So a scan of many pages ends, whatever becomes of its keys. 1,200 keys are cleared as a range."""
    node = Node()
    node.commit(*(put(b"k%03d" % number, ONE, ttl_ms=60_000) for number in range(count)))
    lease = node.write(GrantLease(1000))
    node.commit(put(b"kept"), put(b"later", ttl_ms=3_600_000), put(b"soon", ttl_ms=92_000))
    node.commit(bound(put(b"leased"), lease_id=lease))
    node.down_for(90)
    node.run_until(lambda: node.state.lifetimes.backlog.clock_ms)
    state, version = node.state, node.state.applied_index
    live = [b"kept", b"later", b"leased", b"soon"]

    def check():
        assert keys(state, version) == keys(state, version, reverse=True)[::-1] == live
        assert [state.read_at(b"", key, version) for key in (LAST, *live)] == [None] + [b"v"] * 4

    check()
    assert isinstance(outcome(node, *CHANGES[change]), Applied)
    assert state.lifetimes.backlog.clock_ms
    check()
    drain(node)
    check()
    node.run_until(lambda: state.get(b"", b"leased") is None)
    check()


def test_scan_that_outlasts_the_backlog_misses_the_same_keys():
    """Their deadlines have left the store before it comes to them."""
    node = after_downtime()
    scan = node.state.scan(RangeQuery())
    drain(node)

    *_, page = scan
    assert [key for key, _ in page.pairs] == [b"kept", b"later"]


def test_entry_of_a_backlog_also_ends_keys_that_were_not_overdue():
    """Those of a lease, and in the last entry those whose time came since. Earlier versions still show them."""
    node = Node()
    lease = node.write(GrantLease(3_600_000))
    node.commit(*(put(b"k%d" % number, ttl_ms=60_000) for number in range(7)), put(b"soon", ttl_ms=95_000))
    node.commit(bound(put(b"leased"), lease_id=lease))
    state, clock_ms = node.state, node.state.lifetimes.clock_ms

    for passed_ms, leases in ((92_000, ()), (93_000, (lease,)), (97_000, ()), (200_000, ())):
        body = Expiry(clock_ms + passed_ms, leases).encode()
        state.apply_group([Entry.create(state.applied_index + 1, 1, EntryKind.EXPIRY, 0, body)])

    assert keys(state) == []
    assert keys(state, state.applied_index - 3) == [b"leased", b"soon"]


def test_reader_begins_anew_after_more_changes_than_a_node_remembers(monkeypatch):
    """Keys that have not changed are read as always."""
    monkeypatch.setattr(former, "GENERATION_BYTES", 0)
    node = after_downtime()
    state, version = node.state, node.state.applied_index
    node.commit(put(LAST))
    drain(node)

    assert refusal(state.read_at, b"", LAST, version) == ErrorCode.TRANSACTION_TOO_OLD
    assert refusal(keys, state, version) == ErrorCode.TRANSACTION_TOO_OLD
    assert state.read_at(b"", b"kept", version) == b"v"


def test_store_that_is_opened_meanwhile_hides_the_same_keys():
    """As after a restart."""
    node = after_downtime()
    opened = KvStoreExecutor(node.state._engine)

    assert (opened.get(b"", LAST), opened.get(b"", b"kept")) == (None, b"v")


def test_next_leader_serves_at_once_and_hides_what_ran_out_in_its_election():
    """It does not wait for the backlog of its predecessor."""
    node = after_downtime()
    node.commit(put(b"brief", ttl_ms=1000))
    node.down_for(2)

    assert (node.read(b"kept"), node.read(b"brief"), node.read(LAST)) == (b"v", None, None)
    assert node.state.lifetimes.keys_expired_total < 100


def test_leader_below_the_cluster_version_deletes_them_all_first():
    """Its followers may not know of backlogs."""
    node = after_downtime(cluster_version_max=FENCES)

    assert node.state.lifetimes.keys_expired_total == 600


@pytest.mark.parametrize("settings", [{}, {"time": EMBEDDED}], ids=["server", "embedded"])
def test_key_behind_a_mass_expiry_is_gone_in_time(settings):
    """A counter then begins anew, and lives for its new time."""
    node = Node(**settings)
    node.commit(*(put(b"k%04d" % number, ttl_ms=1000) for number in range(1500)))
    node.commit(put(b"code", ttl_ms=1000), put(b"counter", number(7), ttl_ms=1000))
    node.run(2)

    assert node.read(b"code") is None
    increment = bound(Mutation(MutationKind.INCREMENT, b"", b"counter", ONE), ttl_ms=600_000)
    assert node.state.lifetimes.keys_expired_total < 1000
    assert outcome(node, increment) == NOT_YET
    drain(node)
    assert outcome(node, increment).numbers == (1,)
    assert node.read(b"counter") == ONE


@pytest.mark.slow
@pytest.mark.essential
def test_deletion_keeps_up_with_writers():
    """They add ten times as many deadlines in each turn as one entry ends."""
    node, lags_s = Node(), []
    for turn in range(150):
        node.commit(*(put(b"%d %d" % (turn, number), ttl_ms=100) for number in range(30)))
        lags_s.append(node.subject.timekeeper.lag_s())

    assert 0 < max(lags_s) < 0.5


def test_quota_refuses_an_increment_of_an_overdue_key_but_not_its_removal():
    """Neither holds up the writes behind it."""
    node = after_downtime()
    node.subject.proposals.over_quota = True
    refused = send(node, Mutation(MutationKind.INCREMENT, b"", LAST, ONE))

    assert outcome(node, Mutation(MutationKind.REMOVE, b"", LAST)).existed == 0
    assert refused.outcome.code == ErrorCode.QUOTA_EXCEEDED
    assert node.state.lifetimes.backlog.clock_ms
