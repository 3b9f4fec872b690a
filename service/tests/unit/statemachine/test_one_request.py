"""Leases that join a queue and checked additions: the same in any groups, and not before their cluster version."""

from __future__ import annotations

import pytest

from kvorum.core.operations import APPLIED, UNMET, AtomicCommit, GrantLease, Mutation, MutationKind, RevokeLease
from kvorum.core.queues import LOCKS, place_key

ADD = AtomicCommit(0, (Mutation(MutationKind.ADD_TO_COUNTER, b"", b"n", (1).to_bytes(8, "little")),))
JOIN = GrantLease(5000, queue=b"q", holder=b"me")


def test_both_are_refused_before_their_cluster_version(store):
    """Also if somebody forwards them."""
    assert [store.code(ADD), store.code(JOIN)] == ["INVALID_OPERATION"] * 2
    assert not store.executor.lifetimes.leases


@pytest.mark.parametrize("size", [1, 2, 3, 9])
def test_both_see_what_stands_before_them_in_their_group(store, size):
    """A place ends with its lease, and nothing is added to a word."""
    store.one(store.RISE)
    word = store.set(b"n", b'"a word"')
    operations = [JOIN, JOIN, RevokeLease(2), ADD, word, ADD, store.delete(b"n"), ADD, ADD]
    outcomes = [each for at in range(0, 9, size) for each in store.group(*operations[at : at + size])]
    assert outcomes == [APPLIED] * 5 + [UNMET] + [APPLIED] * 3
    store.reopen()
    assert store.scan(family=LOCKS).pairs == [(place_key(b"q", 3), b"me")]
    assert (store.executor.get(b"", b"n")[0], store.executor.leases(0, 9)) == (2, [(3, (5000, 1))])
