"""A commit of many plain sets takes a shorter way through decoding and staging. That changes no row and no outcome."""

import random
import struct

import pytest

from kvorum.core import codec
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import LocalError
from kvorum.core.operations import KeyRange, Mutation, MutationKind, bound
from kvorum.core.steps import finished
from kvorum.statemachine.executor import EVERYTHING


def random_commit(store, chance, index):
    keys = [b"k%d" % chance.randrange(600) for _ in range(chance.choice([1, 8, 30, 250, 520]))]
    mutations = [store.set(key, chance.randbytes(chance.choice([0, 8, 8, 1024, 1025, 3000]))) for key in keys]
    others = [
        store.delete(keys[0]),
        store.set(keys[0], b"v", b"family"),
        bound(store.set(keys[0], b"v"), ttl_ms=5000),
        Mutation(MutationKind.ADD, b"", keys[0], b"\1"),
    ]
    if chance.random() < 0.4:
        mutations[chance.choice([0, -1])] = chance.choice(others)
    read = chance.choice([{}, {}, {"keys": keys[:2]}, {"ranges": [KeyRange(b"", b"k10", b"k11")]}])
    body = codec.encode_operation(store.commit(max(0, index - chance.randint(1, 3)), *mutations, **read))
    return codec.identified(body, bytes(16), index) if chance.random() < 0.5 else body


def applied(store, bodies):
    store.one(store.RISE)
    entries = [Entry.create(i, 1, EntryKind.COMMAND, 1, bytes(codec.TAG_BYTES) + b) for i, b in enumerate(bodies, 2)]
    outcomes = []
    while len(outcomes) < len(entries):
        outcomes += store.executor.apply_group(entries[len(outcomes) :][:5])
    return outcomes, store.executor.statistics(), store.hash(), list(store.engine.iterate(*EVERYTHING))


@pytest.mark.parametrize("seed", range(4))
def test_rows_and_outcomes_are_those_of_the_general_way(make_store, monkeypatch, seed):
    """The log also has conflicts, retries, and additions to what the same group has set."""
    chance = random.Random(seed)
    bodies = [random_commit(make_store, chance, index) for index in range(2, 26)]
    bodies += chance.sample(bodies, 6)
    assert any(finished(codec.decode_with_sets(body, 0))[1] for body in bodies)
    quick = applied(make_store(), bodies)

    monkeypatch.setattr(codec, "BULK_MIN", 10**6)
    assert quick == applied(make_store(), bodies)


def test_commit_of_a_wrong_length_is_not_decoded(store):
    """A node must stop rather than apply a part."""
    body = codec.encode_operation(store.commit(0, *[store.set(b"k%d" % n, bytes(9)) for n in range(9)]))
    for damaged in [body + b"\0", *(body[:size] for size in range(1, len(body)))]:
        with pytest.raises((LocalError, struct.error, IndexError)):
            finished(codec.decode_with_sets(damaged, 0))
