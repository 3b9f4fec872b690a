"""A fence decides the writes that it names, and no other (contract section 5.5)."""

from __future__ import annotations

import random

import pytest

from kvorum.core.codec import IDENTITY, encode_operation, identified, operation_flaw, passes_quota
from kvorum.core.operations import APPLIED, Applied, Fence
from kvorum.statemachine.sessions.journal import JournalBounds
from kvorum_idl.values import FENCED_MAX
from tests.unit.statemachine.session_model import SET, A, B, identified_entry, maintenance_entry, sessions_of

BOUNDS = [JournalBounds(), JournalBounds(0, 0, 0), JournalBounds(1, 4, 2)]


def send(store, client_id, request_id):
    entry = identified_entry(store.executor.applied_index + 1, client_id, request_id, SET)
    return store.executor.apply_group([entry])[0]


@pytest.mark.parametrize("bounds", BOUNDS)
def test_whichever_comes_second_changes_nothing(make_store, bounds):
    """A write between the named ones still passes, also after a restart."""
    store = make_store(bounds=bounds)
    store.one(store.RISE)
    assert send(store, A, 0) == APPLIED
    fence = Fence(((A, 0), (A, 1), (A, 3), (B, 0), (A, 1)))
    assert store.group(fence, fence) == [APPLIED, APPLIED]
    store.reopen()
    assert send(store, A, 0) == Applied(version=2)
    assert [send(store, *late).code for late in ((A, 1), (A, 3), (B, 0))] == ["INVALID_ARGUMENT"] * 3
    assert send(store, A, 2) == APPLIED


def test_fence_is_refused_before_its_cluster_version(store):
    """Also if somebody forwards it."""
    assert store.code(Fence(((A, 0),))) == "INVALID_OPERATION"
    assert send(store, A, 0) == APPLIED


@pytest.mark.parametrize("seed", range(20))
def test_replicas_forget_the_same_sessions(make_store, seed):
    """The sessions of one fence are equally old. Replicas differ in their groups, their journals and their restarts."""
    chance = random.Random(seed)
    clients = [bytes((number,)) * 16 for number in range(9)]
    stores = [make_store(bounds=bounds) for bounds in BOUNDS]
    entries = [stores[0].entry_of(1, stores[0].RISE), maintenance_entry(2, sessions_max=4)]
    for index in range(3, 40):
        named = tuple((chance.choice(clients), chance.randrange(5)) for _ in range(chance.randint(1, 7)))
        entries.append(
            chance.choice((stores[0].entry_of(index, Fence(named)), identified_entry(index, *named[0], SET)))
        )
    for store in stores:
        while (done := store.executor.applied_index) < len(entries):
            store.last(store.executor.apply(entries[done : done + chance.randint(1, 5)]))
            if chance.random() < 0.4:
                store.reopen()
    assert len({store.hash() for store in stores}) == 1
    assert len(sessions_of(stores[0].engine)) == 4


def test_only_a_sound_fence_enters_the_log():
    """A sound one passes the quota, since deletes wait for it."""
    sound = encode_operation(Fence(((A, 0),) * FENCED_MAX))
    assert operation_flaw(sound, 0) is None
    assert passes_quota(sound, 0)
    one_more, negative = sound + IDENTITY.pack(A, 0), sound[:1] + IDENTITY.pack(A, -1)
    for flawed in (sound[:1], sound[:-1], one_more, negative, identified(sound, B, 0)):
        assert operation_flaw(flawed, 0) is not None
