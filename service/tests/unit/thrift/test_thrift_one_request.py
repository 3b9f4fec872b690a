"""Leases that join a queue, checked additions and reads that name their version, at the edge."""

from __future__ import annotations

import pytest

from kvorum.core.cluster_version import FENCES
from kvorum.core.codec import encode_operation, operation_flaw, passes_quota
from kvorum.core.operations import GrantLease
from kvorum.core.queues import place_key
from kvorum.security.accounts import Account, Grant
from kvorum_client import tuples
from kvorum_client.database.locks.aio import LOCKS
from kvorum_idl import Operation
from kvorum_idl.values import HOLDER_BYTES_MAX
from tests.support.edge_calls import ONE, close, commit, rise


def join(line, queue=b"q", holder=b"me"):
    return line.call("grantLease", ttl_ms=5000, queue=queue, holder=holder)


async def test_places_are_given_in_order_and_end_with_their_leases(edge, line):
    """Only the first one is told so."""
    rise(edge)
    first, second = await join(line), await join(line, holder=b"you")
    assert [(each.lease_id - each.place, each.first) for each in (first, second)] == [(1, True), (1, False)]
    await line.call("revokeLease", lease_id=first.lease_id)
    (pair,) = (await line.call("getRange", column_family=LOCKS)).key_values
    assert (pair.key, pair.value) == (b"q" + tuples.pack((second.place,)), b"you")
    await line.call("revokeLease", lease_id=second.lease_id)
    assert (await join(line)).first


async def test_quiet_increment_needs_its_cluster_version_and_the_right_to_read(edge, line):
    """Its refusal would tell what the key holds."""
    quiet = Operation("INCREMENT_QUIET", b"k", ONE, ttl_ms=5000)
    rise(edge, FENCES)
    assert "needs cluster version 10" in (await commit(line, quiet)).error
    rise(edge)
    reply = await commit(line, quiet)
    assert (reply.success, reply.numbers) == (True, None)
    close(edge, anonymous=Account(grants=(Grant("write", None, b"a", b"z"),)))
    assert (await commit(line, quiet)).error_code == "UNAUTHENTICATED"


async def test_what_is_out_of_shape_is_refused(edge, line):
    """Before it enters the log."""
    rise(edge)
    replies = [await join(line, b""), await join(line, bytes(20_000)), await join(line, holder=bytes(513))]
    replies.append(await commit(line, Operation("ADD_TO_COUNTER", b"k", b"\x01")))
    assert [each.error_code for each in replies] == ["INVALID_KEY", "INVALID_KEY", "TOO_LARGE", "INVALID_OPERATION"]
    assert not edge.routing.proposed


@pytest.mark.parametrize("rights", [{"read"}, {"write"}, {"read", "write"}])
async def test_both_need_the_rights_to_read_and_to_write(edge, line, rights):
    """Both tell something of what they found."""
    rise(edge)
    grants = [Grant(right, None, b"q", b"r") for right in rights]
    close(edge, anonymous=Account(grants=(*grants, Grant("write", None, b"x", b"y"))))
    replies = [await join(line), await commit(line, Operation("ADD_TO_COUNTER", b"q", ONE))]
    assert {each.error_code for each in replies} == {None if len(rights) == 2 else "UNAUTHENTICATED"}
    assert (await join(line, b"other")).error_code == "UNAUTHENTICATED"


async def test_only_reads_that_name_a_level_are_told_their_version(edge, line):
    """The replies to other clients stay as they are."""
    await line.call("setKey", key=b"k", value=b"v")
    for method, fields in (("get", {"key": b"k"}), ("get", {"key": b"missing"}), ("getRange", {})):
        assert (await line.call(method, **fields)).read_version is None
        reply = await line.call(method, **fields, consistency="read_index")
        assert reply.read_version == edge.executor.applied_index


@pytest.mark.parametrize("place", [1, 255, 256, 2**32, 2**55])
def test_place_is_written_as_the_client_writes_it(place):
    """Clients of every release read the queue."""
    assert place_key(b"q", place + 1) == b"q" + tuples.pack((place,))


def test_full_store_gives_a_place_and_a_cut_entry_is_refused():
    """A clean-up job may need a lock."""
    body = encode_operation(GrantLease(5000, b"user", b"q", bytes(HOLDER_BYTES_MAX)))
    assert passes_quota(body, 0)
    assert [size for size in range(1, len(body) + 1) if operation_flaw(body[:size], 0) is None] == [len(body)]
