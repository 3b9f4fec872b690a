"""
Atomic operations on the real executor, as FoundationDB defines them (contract section 3.5).

Goal: each operation gives the documented value, whoever wrote the one before: an earlier group, an earlier entry of the
same group by any path, or the same commit. They are done once, have bounded work, and are equal on all replicas.
"""

from __future__ import annotations

import pytest

from kvorum.core.codec import TAG, encode_operation, identified
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.expiry import Expiry
from kvorum.core.limits import ATOMIC_BYTES_MAX
from kvorum.core.operations import GrantLease, Mutation, MutationKind, RevokeLease, bound
from kvorum_client._transactions.atomic import combined as shown_by_client
from kvorum_idl.values import ATOMIC_VALUE_BYTES_MAX

LARGE = b"x" * ATOMIC_VALUE_BYTES_MAX
CASES = [
    ("ADD", None, b"\x05", b"\x05"),
    ("ADD", b"", b"\x05\x00", b"\x05\x00"),
    ("ADD", b"\xff\x00", b"\x01\x00", b"\x00\x01"),
    ("ADD", b"\xff\xff", b"\x02\x00", b"\x01\x00"),
    ("ADD", b"\x01", b"\xff\x00\x00", b"\x00\x01\x00"),
    ("ADD", b"\x01\x02\x03", b"\x01", b"\x02"),
    ("ADD", b"\x05" + bytes(7), b"\xff" * 8, b"\x04" + bytes(7)),
    ("MIN", None, b"\x05\x00", b"\x05\x00"),
    ("MIN", b"", b"\x05\x00", b"\x00\x00"),
    ("MIN", b"\x00\x01", b"\xff\x00", b"\xff\x00"),
    ("MIN", b"\x07", b"\x00\x01", b"\x07\x00"),
    ("MIN", b"\x01\xff", b"\x02", b"\x01"),
    ("MAX", None, b"\x05\x00", b"\x05\x00"),
    ("MAX", b"", b"\x00\x00", b"\x00\x00"),
    ("MAX", b"\x00\x01", b"\xff\x00", b"\x00\x01"),
    ("MAX", b"\x07", b"\x01\x00", b"\x07\x00"),
    ("MAX", b"\x01\xff", b"\x02", b"\x02"),
    ("BYTE_MIN", None, b"b", b"b"),
    ("BYTE_MIN", b"", b"b", b""),
    ("BYTE_MIN", b"az", b"b", b"az"),
    ("BYTE_MIN", b"b\x00", b"b", b"b"),
    ("BYTE_MAX", None, b"", b""),
    ("BYTE_MAX", b"az", b"b", b"b"),
    ("BYTE_MAX", b"b\x00", b"b", b"b\x00"),
    ("AND", None, b"\x0f", b"\x0f"),
    ("AND", b"", b"\x0f", b"\x00"),
    ("AND", b"\x3c", b"\x0f\xff", b"\x0c\x00"),
    ("AND", b"\x3c\xff", b"\x0f", b"\x0c"),
    ("OR", None, b"\x0f", b"\x0f"),
    ("OR", b"\x30", b"\x0f\x01", b"\x3f\x01"),
    ("OR", b"\x30\xff", b"\x0f", b"\x3f"),
    ("XOR", None, b"\x0f", b"\x0f"),
    ("XOR", b"\x3c", b"\x0f\x01", b"\x33\x01"),
    ("XOR", b"\x3c\xff", b"", b""),
    ("APPEND_IF_FITS", None, b"ab", b"ab"),
    ("APPEND_IF_FITS", b"ab", b"", b"ab"),
    ("APPEND_IF_FITS", b"ab", b"c", b"abc"),
    ("APPEND_IF_FITS", LARGE[1:], b"c", LARGE[1:] + b"c"),
    ("APPEND_IF_FITS", LARGE, b"c", LARGE),
    ("COMPARE_AND_CLEAR", None, b"a", None),
    ("COMPARE_AND_CLEAR", b"a", b"a", None),
    ("COMPARE_AND_CLEAR", b"", b"", None),
    ("COMPARE_AND_CLEAR", b"a", b"a\x00", b"a"),
]


def atomic(name, operand, key=b"k", family=b""):
    """One atomic operation."""
    return Mutation(getattr(MutationKind, name), family, key, operand)


@pytest.fixture
def store(store):
    """An empty store whose cluster can do atomic operations."""
    store.one(store.RISE)
    return store


@pytest.mark.parametrize("before", ["store", "group", "identified", "other family", "commit", "same commit"])
@pytest.mark.parametrize(("name", "found", "operand", "expected"), CASES)
def test_every_operation_gives_foundationdbs_value(store, name, found, operand, expected, before):
    """The table, with the value before it written in every way in which it can be."""
    family = b"f" if before == "other family" else b""
    first = store.delete(b"k", family) if found is None else store.set(b"k", found, family)
    operation = atomic(name, operand, family=family)
    if before == "same commit":
        store.one(store.commit(0, first, operation))
    elif before == "store":
        store.one(first)
        store.one(store.commit(0, operation))
    elif before == "identified":
        index = store.executor.applied_index + 1
        payload = TAG.pack(7, 8, index) + identified(encode_operation(first), b"c" * 16, 1)
        entries = [
            Entry.create(index, 1, EntryKind.COMMAND, 0, payload),
            store.entry_of(index + 1, store.commit(0, operation)),
        ]
        store.last(store.executor.apply(entries))
    else:
        store.group(store.commit(0, first) if before == "commit" else first, store.commit(0, operation))

    assert expected == store.executor.get(family, b"k")
    assert expected == store.executor.read_at(family, b"k", store.executor.applied_index)


@pytest.mark.parametrize(("name", "found", "operand", "expected"), CASES)
def test_the_client_shows_the_same_before_the_commit(name, found, operand, expected):
    """A transaction that reads its own operation sees what the commit will store."""
    assert expected == shown_by_client(name, found, operand)


def test_operations_of_one_group_and_of_one_commit_build_on_each_other(store):
    """A hundred increments in one group, and three in one commit; history has each step."""
    one = atomic("ADD", b"\x01\x00")
    store.group(*[store.commit(0, one)] * 100, store.commit(0, one, one, one))

    assert b"\x67\x00" == store.executor.get(b"", b"k")
    assert b"\x02\x00" == store.executor.read_at(b"", b"k", 3)


def test_clients_that_read_the_key_conflict_and_those_that_add_do_not(store):
    """Both have read at version 1; only one of them depends on it."""
    one = atomic("ADD", b"\x01")
    store.one(store.commit(1, one))

    assert None is store.code(store.commit(1, one))
    assert "CONFLICT" == store.code(store.commit(1, one, keys=[b"k"]))
    store.one(store.set(b"q", b"a"))
    read = store.executor.applied_index
    store.one(store.commit(0, atomic("COMPARE_AND_CLEAR", b"other", b"q")))
    assert None is store.code(store.commit(read, keys=[b"q"])), "an operation that changes nothing is no write"


def test_repeated_request_adds_once(store):
    """Also when both copies are in one group."""
    body = identified(encode_operation(store.commit(0, atomic("ADD", b"\x01"))), b"c" * 16, 7)
    entries = [Entry.create(index, 1, EntryKind.COMMAND, 0, TAG.pack(7, 8, index) + body) for index in (2, 3, 4)]
    outcomes = store.last(store.executor.apply(entries[:2])) + store.last(store.executor.apply(entries[2:]))

    assert b"\x01" == store.executor.get(b"", b"k")
    assert [0, 2, 2] == [outcome.version for outcome in outcomes]


def test_refused_commit_changes_nothing(store):
    """The operation before the one that is too much has no effect either."""
    store.one(store.set(b"large", LARGE + b"x"))
    one = atomic("ADD", b"\x01")

    assert "TOO_LARGE" == store.code(store.commit(0, one, atomic("ADD", b"\x01", b"large")))
    grow = atomic("APPEND_IF_FITS", b"x", b"grows")
    assert "TOO_LARGE" == store.code(store.commit(0, one, store.set(b"grows", LARGE[9:]), *[grow] * 99))
    assert None is store.executor.get(b"", b"k")
    assert None is store.executor.get(b"", b"grows")


def test_small_requests_that_make_much_do_not_make_a_group_large(store):
    """A group ends when its atomic operations have made more than a bound; nothing is lost."""
    store.one(store.set(b"k", LARGE[:-100]))
    entries = store.entries(*[store.commit(0, atomic("APPEND_IF_FITS", b"y"))] * 100)
    outcomes = store.last(store.executor.apply(entries))

    assert ATOMIC_BYTES_MAX // (2 * len(LARGE)) <= len(outcomes) < 30
    assert entries[len(outcomes) - 1].index == store.executor.applied_index
    while store.executor.applied_index < entries[-1].index:
        store.executor.apply_group(entries[store.executor.applied_index - entries[0].index + 1 :])
    assert LARGE[:-100] + b"y" * 100 == store.executor.get(b"", b"k")


@pytest.mark.parametrize("end", [Expiry(0, (2,)), RevokeLease(2)])
def test_what_a_lease_has_ended_is_no_value_to_add_to(store, end):
    """Also if it ended in the same group."""
    store.one(GrantLease(10_000))
    store.one(bound(store.set(b"k", b"\x05"), lease_id=2))
    store.group(end, store.commit(0, atomic("ADD", b"\x01")))

    assert b"\x01" == store.executor.get(b"", b"k")


@pytest.mark.parametrize("size", range(1, 5))
def test_cluster_version_decides_for_each_entry_however_the_log_is_grouped(make_store, size):
    """Before the rise every replica refuses, behind it every replica adds."""
    store = make_store()
    add = store.commit(0, atomic("ADD", b"\x01"))
    entries = store.entries(add, store.RISE, add, add)
    outcomes = []
    for begin in range(0, 4, size):
        outcomes += store.last(store.executor.apply(entries[begin : begin + size]))

    assert "INVALID_OPERATION" == outcomes[0].code
    assert b"\x02" == store.executor.get(b"", b"k")
