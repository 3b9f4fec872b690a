"""The checks and rights of the memory cache's calls, and their order on a connection."""

from __future__ import annotations

import pytest

from kvorum.security.accounts import Account, Grant
from kvorum.thrift.protocol import codec, replies
from kvorum_idl.cache import KEYS_MAX, VALUE_BYTES_MAX
from tests.support.edge_calls import CacheWithoutQuorum, close
from tests.unit.thrift.conftest import message


@pytest.fixture(autouse=True)
def cache(edge):
    edge.server.edge.cache = CacheWithoutQuorum()
    return edge.server.edge.cache


SET = {"cache": b"mine/", "type": "SET", "keys": [b"k"], "values": [b"1"]}


@pytest.mark.parametrize(
    ("fields", "code", "words"),
    [
        ({"type": "PUT"}, "INVALID_OPERATION", "allowed are SET, ADD"),
        ({"values": None}, "INVALID_OPERATION", "needs 1, not 0"),
        ({"type": "ADD", "keys": []}, "INVALID_OPERATION", "one key"),
        ({"type": "REPLACE"}, "INVALID_OPERATION", "needs 2"),
        ({"type": "CLEAR", "values": []}, "INVALID_OPERATION", "takes none"),
        ({"keys": [b"k"] * (KEYS_MAX + 1)}, "TOO_LARGE", "keys: more than 250"),
        ({"values": [b""] * (KEYS_MAX + 1)}, "TOO_LARGE", "values: more than 250"),
        ({"values": [bytes(VALUE_BYTES_MAX + 1)]}, "TOO_LARGE", "delete the key"),
        ({"keys": [bytes(10_241)]}, "INVALID_KEY", "at most 10240"),
        ({"cache": bytes(4097)}, "INVALID_KEY", "cache: key has 4097 bytes"),
        ({"ttl_ms": 0}, "INVALID_ARGUMENT", "ttl_ms is 0"),
        ({"ttl_ms": 2**62}, "INVALID_ARGUMENT", "at most"),
        ({"max_bytes": -1}, "INVALID_ARGUMENT", "max_bytes is -1"),
        ({"client_id": bytes(16)}, "INVALID_ARGUMENT", "together"),
        ({"abandoned": bytes(25)}, "INVALID_ARGUMENT", "24 bytes each"),
    ],
)
async def test_bad_write_is_refused_with_its_cause(line, cache, fields, code, words):
    """Nothing is stored."""
    reply = await line.call("cacheWrite", **SET | fields)

    assert (reply.error_code, words in reply.error) == (code, True), reply.error
    assert not cache.caches.by_name


async def test_cursor_that_no_reply_gives_is_refused(line):
    """A cursor has four bytes."""
    assert (await line.call("cacheKeys", cache=b"c", cursor=b"\xff")).error_code == "INVALID_ARGUMENT"


async def test_rights_are_those_of_the_caches_name(edge, line):
    """A clear needs the whole subspace, and a result the right to read."""

    async def codes(cache):
        writes = [{"type": "SET"}, {"type": "ADD"}, {"type": "CLEAR", "keys": [], "values": []}]
        found = [await line.call("cacheWrite", **SET | each | {"cache": cache}) for each in writes]
        found += [await line.call("cacheGet", cache=cache, keys=[b"k"]), await line.call("cacheKeys", cache=cache)]
        return [each.error_code is None for each in found]

    close(edge, anonymous=Account(grants=(Grant("write", None, b"mine/", b"mine0"),)))
    assert await codes(b"mine/") == [True, False, True, False, False]
    close(edge, anonymous=Account(grants=tuple(Grant(right, None, b"mine", b"mine\0") for right in ("read", "write"))))
    assert await codes(b"mine") == [True, True, False, True, True]
    assert await codes(b"other") == await codes(b"") == [False] * 5


async def test_read_waits_for_the_write_before_it(line, cache):
    """The calls of a connection run one after another."""
    cache.held = []
    read = message("cacheGet", cache=b"mine/", keys=[b"k"])
    line.send(read + message("cacheWrite", **SET) + read + message("cacheWrite", **SET | {"values": [b"2"]}))
    answered = await line.replies()
    assert len(cache.held) == 1
    cache.held.pop()()
    answered += await line.replies()

    assert [each.response.results[0].value for each in answered[::2]] == [None, b"1"]


def test_templates_equal_the_encoder():
    """For an empty value, a missing one and a usual one."""
    values = [b"", None, b"value"]
    found = [codec.payload("Found", {"found": each is not None, "value": each}) for each in values]

    expected = codec.encode_reply("cacheGet", b"abcd", {"results": found, "success": True})
    assert replies.cache_values_reply(b"abcd", values) == expected
    expected = codec.encode_reply("cacheWrite", b"abcd", {"success": True, "changed": 3, "evicted": 0})
    assert replies.cache_written_reply(b"abcd", 3, 0) == expected
