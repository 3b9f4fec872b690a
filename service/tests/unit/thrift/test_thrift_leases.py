"""Leases at the edge: what the fields mean, and what is refused before it enters the log (contract section 3.8)."""

from __future__ import annotations

import pytest

from kvorum.core.cluster_version import EXTENDED_OPERATIONS, encode_version
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.errors import ErrorCode
from kvorum.core.expiry import Expiry
from kvorum.core.limits import TTL_MS_MAX
from kvorum_idl import Operation


def apply(edge, kind, payload):
    edge.executor.apply_group([Entry.create(edge.executor.applied_index + 1, 1, kind, 1, payload)])


@pytest.fixture
def risen(edge):
    """The edge of a cluster whose members all know leases."""
    apply(edge, EntryKind.CLUSTER_VERSION, encode_version(EXTENDED_OPERATIONS))
    return edge


async def test_life_of_a_lease(risen, line) -> None:
    """Granted, used by a write and by a commit, renewed, listed, revoked; its keys go with it."""
    lease = await line.call("grantLease", ttl_ms=5000)
    assert (lease.success, lease.ttl_ms, lease.lease_id) == (True, 5000, risen.executor.applied_index)
    bound = {"lease_id": lease.lease_id}
    assert (await line.call("setKey", key=b"a", value=b"1", **bound)).success
    operations = [
        Operation("set", b"b", b"2", **bound),
        Operation("set", b"c", b"3"),
        Operation("SET_VERSIONSTAMPED_KEY", b"d" + bytes(10), b"4", **bound),
    ]
    assert (await line.call("atomicCommit", read_version=0, operations=operations, read_conflict_keys=[])).success
    assert (await line.call("renewLease", lease_id=lease.lease_id)).ttl_ms == 5000
    (listed,) = (await line.call("listLeases")).leases
    assert (listed.lease_id, listed.ttl_ms, listed.keys) == (lease.lease_id, 5000, 3)
    assert (await line.call("revokeLease", lease_id=lease.lease_id)).success
    assert [pair.key for pair in (await line.call("getRange")).key_values] == [b"c"]
    for method in ("renewLease", "revokeLease"):
        assert (await line.call(method, lease_id=lease.lease_id)).error_code == ErrorCode.LEASE_NOT_FOUND


async def test_key_with_a_time_of_its_own(risen, line) -> None:
    """The identity of the write changes nothing about it."""
    await line.call("setKey", key=b"a", value=b"1", ttl_ms=2000)
    await line.call("setKey", key=b"b", value=b"1", ttl_ms=2000, client_id=bytes(16), request_id=1)
    apply(risen, EntryKind.EXPIRY, Expiry(2499).encode())
    assert len((await line.call("getRange")).key_values) == 2
    apply(risen, EntryKind.EXPIRY, Expiry(2500).encode())
    assert (await line.call("getRange")).key_values == []


async def test_leases_are_listed_in_pages(risen, line) -> None:
    """Each reply has a bound, and says whether it was all."""
    made = [(await line.call("grantLease", ttl_ms=1000)).lease_id for _ in range(5)]
    pages, after = [], 0
    while True:
        page = await line.call("listLeases", after=after, limit=2)
        pages.append([lease.lease_id for lease in page.leases])
        if not page.has_more:
            break
        after = pages[-1][-1]
    assert pages == [made[:2], made[2:4], made[4:]]


BOTH = {"key": b"k", "value": b"v", "lease_id": 1, "ttl_ms": 1000}


@pytest.mark.parametrize(
    ("method", "fields", "code"),
    [
        ("grantLease", {}, ErrorCode.BAD_REQUEST),
        ("grantLease", {"ttl_ms": 999}, ErrorCode.INVALID_ARGUMENT),
        ("grantLease", {"ttl_ms": TTL_MS_MAX + 1}, ErrorCode.INVALID_ARGUMENT),
        ("grantLease", {"ttl_ms": 1000, "deadline_ms": 0}, ErrorCode.INVALID_ARGUMENT),
        ("grantLease", {"ttl_ms": 1000, "request_id": 1}, ErrorCode.INVALID_ARGUMENT),
        ("renewLease", {"lease_id": 0}, ErrorCode.INVALID_ARGUMENT),
        ("revokeLease", {"lease_id": -1}, ErrorCode.INVALID_ARGUMENT),
        ("setKey", BOTH, ErrorCode.INVALID_ARGUMENT),
        ("setKey", BOTH | {"lease_id": None, "ttl_ms": 0}, ErrorCode.INVALID_ARGUMENT),
        ("setKey", BOTH | {"ttl_ms": None, "lease_id": -(2**63)}, ErrorCode.INVALID_ARGUMENT),
        ("setKey", BOTH | {"ttl_ms": None, "lease_id": 77}, ErrorCode.LEASE_NOT_FOUND),
    ],
)
async def test_flawed_requests_are_refused(risen, line, method, fields, code) -> None:
    """With the code that the contract names."""
    reply = await line.call(method, **fields)
    assert (reply.success, reply.error_code) == (False, code)


async def test_only_what_sets_a_value_can_end_by_itself(risen, line) -> None:
    """A delete has nothing that could."""
    operations = [Operation("delete", b"a", ttl_ms=1000)]
    reply = await line.call("atomicCommit", read_version=0, operations=operations, read_conflict_keys=[])
    assert (reply.error_code, reply.error[:13]) == (ErrorCode.INVALID_OPERATION, "operations[0]")
