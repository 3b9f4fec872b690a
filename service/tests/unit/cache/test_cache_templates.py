"""A usual blocking call of the memory cache goes out as prepared bytes, and falls back to the general call."""

from __future__ import annotations

import math

import pytest

import kvorum
from kvorum.thrift.protocol.replies import cache_values_reply, cache_written_reply
from kvorum_client._base import times
from kvorum_client._calls import direct
from kvorum_client._calls.cache_templates import DEADLINE_MS, Change, Get, Requests, Write, Written
from kvorum_client._calls.calls import Sent
from kvorum_client._calls.prepared import END
from kvorum_client._connections import line
from kvorum_client._connections.wire import Method
from kvorum_client.backends.cache import Cache
from tests.support.waiting import until

SEQUENCE = 7
RAW = SEQUENCE.to_bytes(4)


def encoded(name, **fields):
    method = Method(name)
    return method.encode(method.request({"cache": b"c", "keys": [b"key"], "deadline_ms": DEADLINE_MS, **fields}), 7)


@pytest.mark.parametrize(("max_bytes", "max_entries", "ttl_ms"), [(None, None, None), (1000, 10, 5)])
def test_prepared_calls_are_those_of_the_idl(max_bytes, max_entries, ttl_ms):
    """With all optional fields, and with none."""
    requests = Requests(b"c", max_bytes, max_entries)
    numbers = {"max_bytes": max_bytes, "max_entries": max_entries, "epoch": 9}

    for keys in ([b"key"], [b"a", b"", b"c"]):
        assert Get.head + RAW + requests.get(keys) + END == encoded("cacheGet", keys=keys)
    for change in (Change("SET", [b"a", b"b"], [b"v", b""], ttl_ms, 0), Change("INCREMENT", [b"a"], [], ttl_ms, -4)):
        assert Write.head + RAW + requests.write(change, 9, bytes(16), 3) + END == encoded(
            "cacheWrite", client_id=bytes(16), request_id=3, **numbers, **change._asdict()
        )


@pytest.mark.parametrize(
    ("template", "reply", "result"),
    [
        *[(Get, cache_values_reply(RAW, values), values) for values in ([b"value"], [None], [b"a", None, b""])],
        (Write, cache_written_reply(RAW, 2, 300), Written(2, 300)),
    ],
)
def test_only_the_whole_reply_to_this_call_is_taken(template, reply, result):
    """Not a part of it, nor more than it, nor the reply to another call."""
    assert template.take(reply, SEQUENCE) == result
    assert [template.take(reply[:length], SEQUENCE) for length in range(len(reply))] == [None] * len(reply)
    assert template.take(reply + b"\0", SEQUENCE) is None
    assert template.decode(reply, SEQUENCE + 1) is None


@pytest.fixture
def quick(monkeypatch):
    """A cache whose calls take the prepared way, and what each such try has given."""
    monkeypatch.setattr(line, "PATIENCE_S", 30)
    monkeypatch.setattr(line, "LEND_S", 10_000)
    monkeypatch.setattr(times, "REFRESH_S", 10_000)
    with kvorum.connect("memory:?timeout=60") as db:
        cache, caller, tries = Cache(db, in_memory=True, max_bytes=2000), db.db.client.caller, []
        try_on_line = caller._try_on_line
        caller._try_on_line = lambda *arguments, **more: tries.append(try_on_line(*arguments, **more)) or tries[-1]
        until(lambda: cache.set("k", 0) and cache.get("k") == 0 and tries[-2:-1] == [Written(1)], "prepared calls")
        tries.clear()
        yield cache, tries


def test_dropped_value_is_reported_although_its_reply_is_unusual(quick):
    """The general reader takes that reply."""
    cache, tries = quick
    results = []
    until(lambda: results.append(cache.set("k", bytes(3000))) or tries, "a prepared call")

    assert ([each.dropped for each in tries], {*results}, cache.stats().dropped) == ([[0]], {False}, len(results))
    assert cache.get("k") is None


def test_each_usual_call_is_one_prepared_request(quick):
    """The frameworks make these calls."""
    cache, tries = quick
    entries, a, b, n = cache._entries, ("a",), ("b",), ("n",)
    results = [
        entries.set_many({a: b"x", b: b""}, math.inf),
        entries.get_many([a, n, b]),
        entries.add(a, b"y", math.inf),
        entries.touch(a, math.inf),
        entries.increment(n, 2),
        entries.increment(n, 2, math.inf),
        entries.increment(n, -5),
        entries.remove_many([a, b, ("missing",)]),
        entries.add(a, b"y", math.inf),
    ]

    assert results == [set(), [b"x", None, b""], False, True, None, 2, -3, 2, True]
    assert len(tries) == len(results)
    assert not any(each is None or isinstance(each, Sent) for each in tries)
    assert [entries.increment(("k",), 1), cache.get("k")] == [1, 1]  # the leader cannot add to a pickle


def test_late_reply_costs_one_repeated_read_and_no_connection(quick, monkeypatch):
    """Later calls go the general way for a while, so a busy node gets no read twice."""
    cache, tries = quick
    pools = cache._connection.db.client.caller.nodes.pools.values()
    connections = [each for pool in pools for each in pool.all_connections]
    monkeypatch.setattr(line, "PATIENCE_S", 0)
    monkeypatch.setattr(direct, "_LATE_PAUSE_S", 10_000)
    until(lambda: cache.get("k") == 0 and tries, "a late reply")

    assert [cache.set("k", 2), cache.get("k")] == [True, 2]
    assert tries == [None]
    assert not any(each.retired for each in connections)


def test_text_of_a_serializer_is_stored_as_bytes(quick):
    """Flask takes `json` as a serializer."""
    entries = quick[0]._entries

    assert entries.set(("a",), '"\u00e9"', math.inf)
    assert entries.get(("a",)) == '"\u00e9"'.encode()
