"""Watches that share a connection, at the edge, on the real state machine."""

from __future__ import annotations

import pytest

import kvorum_idl
from kvorum.core.codec import encode_operation
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.thrift.adapter.shared_watches import GATHERERS_MAX
from kvorum.thrift.budget import Budget


def put(edge, *keys):
    sets = tuple(Mutation(MutationKind.SET, b"", key, b"v") for key in keys)
    return edge.routing.apply(encode_operation(AtomicCommit(0, sets)))[0]


@pytest.fixture
def ask(line, wire):
    def send(seqid, prefix, *, after=0, watch_id=None):
        ranges = [kvorum_idl.WatchRange(prefix, prefix + b"\xff")]
        line.send(wire.message("watch", seqid, ranges=ranges, from_version=after, watch_id=watch_id or seqid))

    return send


async def heard(line, count):
    replies = await line.replies(count)
    return [(each.seqid, each.response.error_code or len(each.response.events)) for each in replies]


async def test_each_watch_is_answered_when_it_has_something_to_say(edge, line, ask):
    """Other calls pass the watches too."""
    edge.routing.maintain(start := put(edge, b"old"))
    ask(1, b"a", after=start)
    ask(2, b"b", after=start)
    ask(3, b"a", after=0)
    assert await heard(line, 1) == [(3, "TRANSACTION_TOO_OLD")]
    assert (await line.call("getStatus")).shares_watches
    assert not line.connection.idle

    put(edge, b"b")
    assert await heard(line, 1) == [(2, 1)]
    edge.now += 5
    edge.fire()
    assert await heard(line, 1) == [(1, 0)]
    assert line.connection.idle


async def test_call_ends_the_former_call_with_its_id(edge, line, ask):
    """So a client needs no request to close a watch."""
    ask(1, b"a")
    ask(2, b"b", watch_id=1)
    put(edge, b"a", b"b")

    assert await heard(line, 2) == [(1, 0), (2, 1)]


async def test_large_replies_take_turns_and_let_a_small_one_pass(edge, line, ask):
    """Each gets its whole commit."""
    count = 3 * GATHERERS_MAX
    put(edge, b"small", *(b"large%d" % number for number in range(1000)))
    for number in range(1, count + 1):
        ask(number, b"large")
    ask(99, b"small")

    first, *others = await heard(line, count + 1)
    assert first == (99, 1)
    assert sorted(others) == [(number, 1000) for number in range(1, count + 1)]


async def test_client_that_does_not_read_gets_no_events_gathered(edge, line, ask):
    """Otherwise one change would be in memory once for each watch."""
    ask(1, b"a")
    await line.replies()
    line.connection.pause_writing()
    put(edge, b"a")
    assert await line.replies() == []

    line.connection.resume_writing()
    assert await heard(line, 1) == [(1, 1)]


async def test_memory_is_limited_and_comes_back_when_the_client_leaves(edge, line, ask):
    """The watches that fit go on."""
    watchers = edge.server.edge.watchers
    watchers.shared_memory = Budget(3000)
    for number in (1, 2, 3):
        ask(number, b"a")
    assert await heard(line, 1) == [(3, "OVERLOADED")]

    line.connection.connection_lost(None)
    assert watchers.shared_memory.take(3000)
    assert not watchers._waiting
