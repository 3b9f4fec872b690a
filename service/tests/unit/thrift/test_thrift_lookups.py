"""Operations that answer, getMany and getKeys at the edge: versions, rights, limits and pages."""

from __future__ import annotations

from itertools import product

import pytest

from kvorum.core.cluster_version import DOWNTIME
from kvorum.core.limits import GET_MANY_KEYS_MAX, KEY_TTL_MS_MAX, LISTED_KEYS_MAX
from kvorum.security.accounts import Account, Grant
from kvorum.thrift.protocol import replies
from kvorum.thrift.protocol.codec import encode_reply, payload
from kvorum_idl import Operation
from tests.support.edge_calls import ONE, close, commit, rise

NEEDS = {
    "IF_ABSENT": {"read"},
    "IF_EQUAL": {"read"},
    "SET_KEEP_TTL": {"write"},
    "INCREMENT": {"read", "write"},
    "REMOVE": {"read", "write"},
    "EXPIRE": {"read", "write"},
}


def test_reply_of_get_many_is_what_the_general_encoder_writes():
    """With and without a value, a lease and a time."""
    cases = [*product((None, b"", b"value"), (None, 7), (None, -1, 0, KEY_TTL_MS_MAX))]
    found = [payload("Found", {"found": True, "value": v, "lease_id": lease, "ttl_ms": ms}) for v, lease, ms in cases]
    fields = {"results": [payload("Found", {"found": False}), *found], "success": True, "read_version": 9}
    results = [replies.NOT_FOUND, *(replies.encode_found(*case) for case in cases)]
    assert replies.many_reply(b"1234", results, 9) == encode_reply("getMany", b"1234", fields)


async def test_time_to_live_is_not_read_before_old_data_has_risen(edge, line):
    """Such a store does not know the lease of a key. The refusal names the version."""
    rise(edge, DOWNTIME)
    for reply in (
        await line.call("getMany", keys=[b"k"], with_ttl=True),
        await line.call("snapshotGetRange", read_version=edge.executor.applied_index, with_lifetimes=True),
    ):
        assert (reply.error_code, "needs cluster version 7" in reply.error) == ("UNAVAILABLE", True)


@pytest.mark.parametrize("name", NEEDS)
async def test_what_is_compared_or_returned_needs_the_right_to_read(edge, line, name):
    """And what is changed, the right to write."""
    rise(edge)
    for rights in ({"read"}, {"write"}, {"read", "write"}):
        grants = [Grant(right, None, b"k", b"l") for right in rights]
        close(edge, anonymous=Account(grants=(*grants, Grant("write", None, b"x", b"y"))))
        for ttl_ms in (None, 5000) if name in ("INCREMENT", "EXPIRE") else (None,):
            reply = await commit(line, Operation(name, b"k", ONE, ttl_ms=ttl_ms))
            assert reply.error_code == (None if NEEDS[name] <= rights else "UNAUTHENTICATED")


async def test_bad_arguments_are_refused(edge, line):
    """None of them enters the log."""
    rise(edge)
    for operation, code in (
        (Operation("INCREMENT", b"k", b"1"), "INVALID_OPERATION"),
        (Operation("INCREMENT", b"k", ONE, lease_id=1), "INVALID_OPERATION"),
        (Operation("IF_EQUAL", b"k"), "INVALID_OPERATION"),
        (Operation("SET_KEEP_TTL", b"k", b"", ttl_ms=5000), "INVALID_OPERATION"),
        (Operation("REMOVE", b""), "INVALID_KEY"),
        (Operation("EXPIRE", b"k", ttl_ms=99), "INVALID_ARGUMENT"),
        (Operation("EXPIRE", b"k", ttl_ms=KEY_TTL_MS_MAX + 1), "INVALID_ARGUMENT"),
    ):
        assert (await commit(line, operation)).error_code == code
    for fields, code in (
        ({"keys": [b"k"] * (GET_MANY_KEYS_MAX + 1)}, "TOO_LARGE"),
        ({"keys": [b"k", b""]}, "INVALID_KEY"),
        ({"keys": [b"k"], "read_version": -1}, "INVALID_ARGUMENT"),
    ):
        assert (await line.call("getMany", **fields)).error_code == code
    assert not edge.routing.proposed


async def test_get_many_fills_one_reply_and_goes_on_at_its_version(line):
    """Without values all keys fit."""
    keys, large = [b"a", b"b", b"c"], bytes(3 * 1024 * 1024)
    await commit(line, *[Operation("set", key, large) for key in keys])
    first = await line.call("getMany", keys=keys)
    assert [found.value for found in first.results] == [large, large]
    await line.call("deleteKey", key=b"c")
    rest = await line.call("getMany", keys=keys[2:], read_version=first.read_version)
    assert [found.value for found in rest.results] == [large]
    bare = await line.call("getMany", keys=keys, keys_only=True)
    assert [(found.found, found.value) for found in bare.results] == [(True, None), (True, None), (False, None)]


async def test_a_range_tells_the_lifetimes_that_get_many_tells(edge, line):
    """Also of keys that were written or deleted after its version. Keys without one are not listed."""
    rise(edge)
    ask = {"read_version": edge.executor.applied_index, "with_lifetimes": True}
    assert (await line.call("snapshotGetRange", **ask)).lifetimes == []
    lease_id = (await line.call("grantLease", ttl_ms=60_000)).lease_id
    ends = [{}, {"ttl_ms": 90_000}, {"lease_id": lease_id}] * 4
    keys = [b"k%02d" % n for n in range(len(ends))]
    await commit(line, *[Operation("set", key, b"v", **end) for key, end in zip(keys, ends, strict=True)])
    ask["read_version"] = (await commit(line, *[Operation("set", key, b"free") for key in keys[9:]])).committed_version
    await commit(
        line, *[Operation("set", key, b"new") for key in keys[:3]], *[Operation("delete", k) for k in keys[3:6]]
    )
    page = await line.call("snapshotGetRange", **ask, limit=11)
    found = (await line.call("getMany", keys=keys, read_version=ask["read_version"], with_ttl=True)).results
    assert ([pair.key for pair in page.key_values], page.next_key) == (keys[:11], keys[11])
    assert [each.index for each in page.lifetimes] == [1, 2, 4, 5, 7, 8]
    for each in page.lifetimes:
        assert each.lease_id == found[each.index].lease_id
        assert each.ttl_ms >= found[each.index].ttl_ms > 0


async def test_a_count_agrees_with_the_keys_of_its_page(line):
    """Among them are large values, and keys that were deleted or written before or after the version."""
    keys = [b"k%03d" % n for n in range(300)]
    await commit(line, *[Operation("set", key, bytes(1 if n % 50 else 20_000)) for n, key in enumerate(keys)])
    version = (await commit(line, *[Operation("delete", key) for key in keys[::7]])).committed_version
    await commit(line, *[Operation("delete", key) for key in keys[::5]], Operation("set", b"k007", b"again"))
    for limit, reverse, at in product((0, 1, 2, 206, 207, 256, 257, 258), (False, True), (None, version)):
        listed = await line.call("getKeys", limit=limit, reverse=reverse, read_version=at)
        counted = await line.call("getKeys", limit=limit, reverse=reverse, read_version=at, count_only=True)
        assert (counted.count, counted.has_more, counted.next_key) == (
            len(listed.keys),
            listed.has_more,
            listed.next_key,
        )


@pytest.mark.slow
async def test_a_page_of_keys_is_bounded_by_their_number_and_their_bytes(line):
    """Values do not count."""
    await line.call("setKey", key=b"a", value=bytes(1_000_000))
    await commit(line, *[Operation("set", b"k%05d" % n, b"") for n in range(LISTED_KEYS_MAX)])
    page = await line.call("getKeys", count_only=True, limit=2 * LISTED_KEYS_MAX)
    assert (page.keys, page.count, page.next_key) == ([], LISTED_KEYS_MAX, b"k%05d" % (LISTED_KEYS_MAX - 1))
    await commit(line, *[Operation("set", b"l%09999d" % n, b"") for n in range(30)])
    page = await line.call("getKeys", begin_key=b"l")
    assert (len(page.keys), page.has_more) == (26, True)
