"""Commits of every mix leave the rows and outcomes that 0.12.0 makes of them, since it may run on another node."""

import hashlib
import random
import struct

import pytest

from kvorum.core import codec
from kvorum.core.cluster_version import FENCES, encode_version
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import LocalError
from kvorum.core.expiry import Expiry
from kvorum.core.operations import AtomicCommit, GrantLease, KeyRange, Mutation, MutationKind, bound
from kvorum.statemachine.executor import EVERYTHING

LEASE = 2
DIGESTS_OF_0_12_0 = {
    0: "c7211f9dc5f9150b",
    1: "87e8b13934423c03",
    2: "5dd509f34ef3d805",
    3: "e93d62d859515c7c",
}
"""By seed: what `digest_after` gives with the code of that release."""


def random_mutation(chance, form, family):
    key = b"k%d" % chance.randrange(400) + bytes(chance.choice([0, 0, 600]))
    written = Mutation(MutationKind.SET, family, key, chance.randbytes(chance.choice([0, 8, 8, 1024, 1025])))
    return [
        bound(written, ttl_ms=chance.choice([900, 900, 5000, 1 << 60])),
        written,
        Mutation(MutationKind.DELETE, family, key),
        bound(written, lease_id=LEASE),
        written._replace(kind=MutationKind.SET_KEEP_TTL),
        bound(Mutation(MutationKind.EXPIRE, family, key), ttl_ms=700),
        Mutation(MutationKind.EXPIRE, family, key),
        Mutation(MutationKind.ADD, family, key, b"\1"),
    ][form]


def random_commit(chance, index):
    forms = chance.choice([[0], [1], [2], [0, 1, 2], range(8), range(8)]) if index > LEASE + 1 else [0]
    families = chance.choice([[b""], [b""], [b"", b"a", b"new%d" % index]])
    count = chance.choice([1, 8, 30, 30, 250, 520])
    mutations = tuple(random_mutation(chance, chance.choice(forms), chance.choice(families)) for _ in range(count))
    ranges = chance.choice([(), (), (KeyRange(b"", b"k10", b"k11"),)])
    body = codec.encode_operation(AtomicCommit(index - chance.randint(1, 3), mutations, (), ranges, True))
    return codec.identified(body, bytes(16), index) if chance.random() < 0.5 else body


def digest_after(store, seed):
    """Of the rows, the hash and the outcomes after a log that also has conflicts, retries, and keys that run out."""
    chance, tag = random.Random(seed), bytes(codec.TAG_BYTES)
    commits = [(EntryKind.COMMAND, tag + random_commit(chance, index)) for index in range(LEASE + 1, 18)]
    log = [
        (EntryKind.CLUSTER_VERSION, encode_version(FENCES)),
        (EntryKind.COMMAND, tag + codec.encode_operation(GrantLease(60_000))),
        *commits,
        (EntryKind.EXPIRY, Expiry(1300).encode()),
        *chance.sample(commits, 4),
    ]
    entries = [Entry.create(i, 1, kind, seed * 1000 + i * 40, payload) for i, (kind, payload) in enumerate(log, 1)]
    outcomes = []
    while len(outcomes) < len(entries):
        outcomes += store.executor.apply_group(entries[len(outcomes) :][:5])
    digest = hashlib.sha256(repr((store.hash(), [getattr(each, "code", "") for each in outcomes])).encode())
    for key, row in store.engine.iterate(*EVERYTHING):
        digest.update(b"%d %d " % (len(key), len(row)) + key + row)
    return digest.hexdigest()[:16]


@pytest.mark.parametrize("seed", DIGESTS_OF_0_12_0)
def test_rows_and_outcomes_are_those_of_0_12_0(store, seed):
    """Sets, deletes, lifetimes and families are mixed in commits of up to three slices."""
    assert digest_after(store, seed) == DIGESTS_OF_0_12_0[seed]


def test_commit_of_a_wrong_length_is_not_decoded(store):
    """A node must stop rather than apply a part."""
    body = codec.encode_operation(store.commit(0, *[store.set(b"k%d" % n, bytes(9)) for n in range(9)]))
    for damaged in [body + b"\0", *(body[:size] for size in range(1, len(body)))]:
        with pytest.raises((LocalError, struct.error, IndexError)):
            codec.decode_operation(damaged)
