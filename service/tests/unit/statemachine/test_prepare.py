"""A group that is prepared before its commit: nobody sees it, and it changes nothing if others are committed."""

import random

import pytest

from kvorum.core.codec import TAG, encode_operation, identified
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.expiry import Expiry
from kvorum.core.operations import GrantLease, Mutation, MutationKind, RevokeLease, bound
from kvorum.statemachine.commits.group import SLICE_WORK, ApplyGroup
from kvorum_sim.memory_engine import MemoryEngine
from tests.support.alone import Alone, put


def rows(store):
    return list(store.engine.iterate(b"", b"\xff"))


def drawn_entries(chance, store):
    """The next one to three entries: writes of all kinds on few keys, some of them retries."""
    applied, entries = store.executor.applied_index, []
    for index in range(applied + 1, applied + chance.randint(2, 4)):
        key, lease = chance.choice([b"a", b"b", b"c"]), chance.choice([*store.executor.lifetimes.leases, 1])
        plain = store.set(key, chance.randbytes(8), chance.choice([b"", b"", b"other"]))
        operation = chance.choice(
            [
                plain,
                store.delete(key),
                bound(plain, ttl_ms=1000),
                bound(plain, lease_id=lease),
                store.commit(applied - 1, plain, keys=[key]),
                store.commit(0, Mutation(MutationKind.ADD_TO_COUNTER, b"", key, b"\1" + bytes(7))),
                store.commit(0, Mutation(MutationKind.CLEAR_RANGE, b"", b"a", b"c")),
                store.commit(0, *(store.set(b"%d" % each, b"") for each in range(SLICE_WORK + 1))),
                GrantLease(1000, queue=key),
                RevokeLease(lease),
            ]
        )
        body = identified(encode_operation(operation), bytes([chance.randrange(3)]) * 16, index // 2)
        entries.append(Entry.create(index, 1, EntryKind.COMMAND, 1_700_000_000_000, TAG.pack(7, 8, index) + body))
    return entries


def applied(store, entries):
    outcomes = []
    while len(outcomes) < len(entries):
        outcomes += store.executor.apply_group(entries[len(outcomes) :])
    return outcomes


@pytest.mark.extended(after=1)
@pytest.mark.slow
@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("seed", range(5))
def test_store_that_prepares_equals_one_that_does_not(make_store, seed):
    """What is prepared is the next group, a part of it, more than it, or other entries."""
    chance, leader, follower = random.Random(seed), make_store(), make_store()
    for store in (leader, follower):
        store.group(store.RISE)
    for _ in range(60):
        entries, other = drawn_entries(chance, leader), drawn_entries(chance, leader)
        before = rows(leader)
        leader.executor.prepare(chance.choice([entries, entries[:1], other]))
        assert rows(leader) == before
        entries = entries[: chance.choice([1, 3])]
        assert applied(leader, entries) == applied(follower, entries)
        assert leader.hash() == follower.hash()
        assert leader.executor.lifetimes.leases == follower.executor.lifetimes.leases
        assert vars(leader.executor.lifetimes.former) == vars(follower.executor.lifetimes.former)


def test_prepared_group_does_not_outlive_its_store(store):
    """After a snapshot was installed, the group goes into the new store."""
    entries = store.entries(store.set(b"k", b"v"))
    store.executor.prepare(entries)
    store.executor.replace(MemoryEngine())
    store.executor.apply_group(entries)

    assert store.executor.get(b"", b"k") == b"v"


def test_only_writes_of_clients_are_prepared(store, monkeypatch):
    """An EXPIRY entry tells readers of what it does while it is staged."""
    monkeypatch.setattr(ApplyGroup, "__init__", lambda *_: pytest.fail("a group was begun"))
    store.executor.prepare(store.entries(store.set(b"k", b"v"), Expiry(0, ())))


def test_leader_stages_a_lone_write_once_and_before_its_commit(monkeypatch):
    """The log tells of its sync, and the commit finds the work done."""
    node, staged, stage_end = Alone(), [], ApplyGroup.stage_end

    def watched(group, index):
        staged.append((index, node.subject.standing.machine.commit_index))
        stage_end(group, index)

    node.run(1.0)
    monkeypatch.setattr(ApplyGroup, "stage_end", watched)
    index = node.write(put(b"k"))

    assert [each for each in staged if each[0] == index] == [(index, index - 1)]
