"""Watches that share a connection, at the edge, on the real state machine."""

from __future__ import annotations

import asyncio
import gc
from collections import Counter
from itertools import pairwise

import pytest
import structlog

import kvorum_idl
from kvorum.consensus.loop import scheduler
from kvorum.core.codec import encode_operation
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.thrift.adapter.shared_watches import GATHERERS_MAX
from kvorum.thrift.budget import Budget
from tests.support.garbage import collect_garbage

ELSEWHERE = Refusal(ErrorCode.UNAVAILABLE, "use another node")


def put(edge, *keys, value=b"v"):
    sets = tuple(Mutation(MutationKind.SET, b"", key, value) for key in keys)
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
    """The watches that fit go on. The log has one line for all the others."""
    watchers = edge.server.edge.watchers
    watchers.shared_memory = Budget(3000)
    with structlog.testing.capture_logs() as logs:
        for number in (1, 2, 3, 4):
            ask(number, b"a")
        assert await heard(line, 2) == [(3, "OVERLOADED"), (4, "OVERLOADED")]
    assert [(each["log_level"], each["needed_for"]) for each in logs] == [("warning", "calls")]

    line.connection.connection_lost(None)
    await line.replies()
    assert watchers.shared_memory.take(3000)
    assert not watchers._waiting


def take_rights(line):
    line.connection.edge.access.load({}, closed=True)
    line.connection.refresh_rights()


ENDS = {
    "client leaves": lambda edge, line: line.connection.connection_lost(None),
    "sent away": lambda edge, line: line.connection.send_away(ELSEWHERE),
    "rights taken": lambda edge, line: take_rights(line),
    "node stops": lambda edge, line: edge.server.edge.watchers.stop(),
    "node is cut off": lambda edge, line: edge.routing.followers.pop()[1].refused(ELSEWHERE),
    "time is up": lambda edge, line: (setattr(edge, "now", edge.now + 6), edge.fire()),
    "one commit": lambda edge, line: put(edge, *(b"%02d" % number for number in range(40))),
}


@pytest.mark.parametrize("end", ENDS)
async def test_watches_end_in_slices(edge, line, ask, monkeypatch, end):
    """No turn of the loop ends more than one slice of them. They share a timer, and leave nothing behind."""
    monkeypatch.setattr(scheduler, "STEPS_MAX", 2)
    monkeypatch.setattr("kvorum.thrift.adapter.watchers.STEP_ITEMS", 3)
    watchers = edge.server.edge.watchers
    for number in range(40):
        ask(number + 1, b"%02d" % number)
        await line.replies()
    assert (len(watchers._waiting), len(edge.later)) == (40, 1)

    ENDS[end](edge, line)
    left = [40]
    for _ in range(40):
        left.append(len(watchers._waiting))
        await asyncio.sleep(0)

    assert max(before - after for before, after in pairwise(left)) <= 6
    assert (left[-1], edge.later, watchers.shared_memory.used) == (0, [], 0)
    assert edge.server.edge.methods["watch"].in_flight == 0


async def test_watch_that_waits_for_its_check_gives_no_event(edge, line, ask):
    """A change may reach it before the slice that would refuse it."""
    ask(1, b"a")
    await line.replies()
    put(edge, b"a")
    take_rights(line)

    assert await heard(line, 1) == [(1, "UNAVAILABLE")]


async def test_watch_that_waits_for_its_end_writes_nothing_to_a_closed_socket(edge, line, ask):
    """A change may reach it before the slice that would drop it."""
    ask(1, b"a")
    await line.replies()
    put(edge, b"a")
    line.connection.drain()

    assert (await line.replies(), edge.defects) == ([], [])
    assert edge.server.edge.methods["watch"].failed == {"CLIENT_GONE": 1}


@pytest.mark.slow
async def test_ended_watches_leave_few_ranges_and_no_garbage(edge, line, ask):
    """Each write would pay for the ranges, and a full collection would stop the loop."""
    # An earlier test's objects can become garbage at any time. The list keeps their addresses from the watches.
    earlier_objects = gc.get_objects()
    for number in range(1, 1001):
        ask(number, b"%04d" % number)
        await asyncio.sleep(0)
    await line.replies()
    earlier_addresses = set(map(id, earlier_objects))
    del earlier_objects
    collect_garbage()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        line.connection.connection_lost(None)
        await line.replies()
        collect_garbage()
        kinds = (type(each) for each in gc.garbage if id(each) not in earlier_addresses)
        garbage = Counter(kind for kind in kinds if kind.__module__.startswith("kvorum."))
    finally:
        gc.set_debug(0)
        gc.garbage.clear()

    assert garbage.total() < 200
    assert len(edge.server.edge.watchers.selections) < 500


@pytest.mark.parametrize("flag_bytes", [1, 40_000])
@pytest.mark.parametrize("same_ranges", [True, False])
async def test_backlog_that_fills_the_connection_delays_no_current_watch(
    edge, line, wire, ask, flag_bytes, same_ranges
):
    """The client takes one large reply at a time. The backlog still arrives whole."""
    for number in range(3):
        start = put(edge, b"room%d" % number, value=bytes(10_000))
    ask(99, b"flag", after=start)
    write, replies = line.transport.write, []
    line.transport.write = lambda data: (write(data), len(data) > 10_000 and line.connection.pause_writing())
    ranges = [[kvorum_idl.WatchRange(b"room", b"s%d" % (0 if same_ranges else number))] for number in range(30)]
    asked = (wire.message("watch", n, ranges=each, from_version=0, watch_id=n) for n, each in enumerate(ranges))
    line.send(b"".join(asked))

    for turn in range(40):
        replies += await line.replies()
        if turn == 2:
            put(edge, b"flag", value=bytes(flag_bytes))
            await asyncio.sleep(0)
        line.connection.resume_writing()

    order = [each.seqid for each in replies]
    assert order.index(99) <= 3 + 2 * GATHERERS_MAX, order
    assert sorted((each.seqid, len(each.response.events)) for each in replies) == [
        *((n, 3) for n in range(30)),
        (99, 1),
    ]
