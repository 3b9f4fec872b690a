"""Records of who may do what: changed through the log, alike on all replicas, part of snapshots and hashes."""

from __future__ import annotations

import pytest

from kvorum.core.cluster_version import ACCESS_CONTROL, BASE
from kvorum.core.codec import decode_operation, encode_operation, operation_flaw
from kvorum.core.errors import ErrorCode
from kvorum.core.operations import AccessChange, GrantLease, RevokeLease
from kvorum.statemachine.rows import access


@pytest.fixture
def store(make_store):
    """Of a cluster whose members all know rights."""
    made = make_store()
    made.one(made.RISE)
    return made


def test_changes_count_from_their_version_on(store) -> None:
    """Also after a restart; an empty record removes an account."""
    told: list[bool] = []
    store.executor.on_access_changed = lambda: told.append(store.executor.access.closed)
    empty = store.hash()
    first = store.executor.applied_index + 1
    assert store.code(AccessChange(0, closed=True, records=((b"ana", b"1"), (b"bob", b"2")))) is None
    assert told == [True]
    assert store.code(AccessChange(first, closed=True, records=((b"ana", b""), (b"eve", b"3")))) is None
    for _ in range(2):
        known = store.executor.access
        assert (known.version, known.closed, known.records) == (first + 1, True, {b"bob": b"2", b"eve": b"3"})
        store.reopen()
    assert store.hash() != empty


def test_one_administrator_does_not_undo_another(store) -> None:
    """Also within a group."""
    change = AccessChange(0, closed=False, records=((b"ana", b"1"),))
    first, second = store.group(change, change._replace(records=((b"ana", b"2"),)))
    assert (getattr(first, "code", None), second.code) == (None, ErrorCode.CONFLICT)
    assert store.executor.access.records == {b"ana": b"1"}


def test_records_have_a_bound(store, monkeypatch) -> None:
    """A change that passes one is refused whole."""
    monkeypatch.setattr(access, "ACCOUNTS_MAX", 2)
    monkeypatch.setattr(access, "RECORDS_BYTES_MAX", 10)
    monkeypatch.setattr(access, "RECORD_BYTES_MAX", 8)
    for records in (
        ((b"a", b"1"), (b"b", b"1"), (b"c", b"1")),
        ((b"a", b"123456789"),),
        ((b"a", b"123456"), (b"b", b"123456")),
    ):
        assert store.code(AccessChange(0, closed=False, records=records)) == ErrorCode.TOO_LARGE
    assert store.executor.access.records == {}


def test_lease_ends_for_its_owner_alone(store) -> None:
    """And for administrators, who name nobody; the owner is forgotten with the lease."""
    leases = [store.executor.applied_index + i for i in (1, 2, 3)]
    store.group(GrantLease(5000, b"ana"), GrantLease(5000, b"ana"), GrantLease(5000))
    store.reopen()
    assert store.code(RevokeLease(leases[0], b"eve")) == ErrorCode.PERMISSION_DENIED
    assert [store.code(RevokeLease(lease, b"ana")) for lease in leases] == [None] * 3
    assert store.executor.lifetimes.owners == {}
    granted = store.executor.applied_index + 1
    outcomes = store.group(GrantLease(5000, b"ana"), RevokeLease(granted, b"eve"), RevokeLease(granted))
    assert [getattr(outcome, "code", None) for outcome in outcomes] == [None, ErrorCode.PERMISSION_DENIED, None]
    store.reopen()
    assert store.executor.lifetimes.owners == {}


def test_older_members_are_not_given_what_they_do_not_know(make_store) -> None:
    """Before the rise everything of this kind is refused, by every replica."""
    store = make_store()
    for operation in (AccessChange(0, closed=True, records=()), GrantLease(5000, b"ana")):
        assert store.code(operation) == ErrorCode.INVALID_OPERATION


@pytest.mark.parametrize(
    "operation",
    [
        AccessChange(7, closed=True, records=((b"ana", b"record"), (b"bob", b""))),
        GrantLease(1000, b"ana"),
        RevokeLease(9, b"ana"),
    ],
)
def test_bytes_of_the_operations(operation) -> None:
    """What is cut short never enters the log."""
    body = encode_operation(operation)
    assert decode_operation(body) == operation
    assert operation_flaw(body, 0) is None
    if isinstance(operation, AccessChange):
        assert all(operation_flaw(body[:end], 0) for end in range(1, len(body)))


def test_store_of_a_cluster_that_is_formed_closed(make_store) -> None:
    """Closed before the first entry; begun again for another cluster, nothing of the first one is left."""
    store, other = make_store(), make_store()
    told: list[bool] = []
    store.executor.on_access_changed = lambda: told.append(store.executor.access.closed)
    store.executor.begin(7, closed=True)
    assert (store.executor.access.version, store.executor.cluster_version) == (7, ACCESS_CONTROL)
    store.executor.begin(9)
    other.executor.begin(9)
    assert told == [True, False]
    assert store.executor.cluster_version == BASE
    assert store.hash() == other.hash()
