"""Every row of contract section 3.7, at the edge, on the real state machine."""

from __future__ import annotations

import gc

import pytest

import kvorum_idl
from kvorum.core.codec import encode_operation
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import AtomicCommit, Mutation, MutationKind
from kvorum.statemachine.rows.changes import put_changes
from kvorum.statemachine.rows.layout import KIND_EXPIRED, change_record, clear_record
from kvorum.thrift.adapter import watch
from kvorum.thrift.adapter.watchers import JOINED_GROUPS
from tests.support.garbage import collect_garbage

WatchRange = kvorum_idl.load().WatchRange
EVERYTHING = [WatchRange()]


def put(edge, key: bytes, value: bytes = b"v", family: bytes = b"") -> int:
    """Apply one set; gives its version."""
    return edge.routing.apply(encode_operation(Mutation(MutationKind.SET, family, key, value)))[0]


def delete(edge, key: bytes) -> int:
    return edge.routing.apply(encode_operation(Mutation(MutationKind.DELETE, b"", key)))[0]


def commit(edge, *mutations: tuple[int, bytes, bytes, bytes]) -> int:
    return edge.routing.apply(encode_operation(AtomicCommit(0, tuple(Mutation(*m) for m in mutations))))[0]


def shown(reply) -> list[tuple]:
    """Events as tuples."""
    assert reply.success, (reply.error_code, reply.error)
    assert (reply.error, reply.error_code) == (None, None)
    return [(event.version, event.type, event.column_family, event.key, event.value) for event in reply.events]


async def poll(line, after: int, ranges=EVERYTHING, **fields):
    return await line.call("watch", ranges=ranges, from_version=after, timeout_ms=0, **fields)


# --- what it selects, and in which order ------------------------------------------------------------------------------


async def test_watch_gives_changes_above_a_version_in_its_ranges(edge, line) -> None:
    """Ranges are half open; begin at or above end selects nothing; a key in two ranges comes once."""
    first = put(edge, b"a", b"1")
    versions = [put(edge, key, b"2") for key in (b"a", b"b", b"c", b"\xff\xff")]

    everything = await poll(line, first)
    some = await poll(line, 0, [WatchRange(b"b", b"c"), WatchRange(b"a", b"b\0"), WatchRange(b"c", b"c")])

    assert shown(everything) == [
        (version, "set", "default", key, b"2")
        for version, key in zip(versions, (b"a", b"b", b"c", b"\xff\xff"), strict=True)
    ]
    assert [(e.version, e.key) for e in some.events] == [(first, b"a"), (versions[0], b"a"), (versions[1], b"b")]


async def test_watch_event_is_the_net_effect_of_a_commit_on_a_key(edge, line) -> None:
    """Within a commit events ascend by family and key, as they are named; a delete of a missing key is one too."""
    version = commit(
        edge,
        (MutationKind.SET, b"", b"b", b"early"),
        (MutationKind.SET, b"zoo", b"a", b"3"),
        (MutationKind.SET, b"", b"b", b"late"),
        (MutationKind.SET, b"", b"a", b""),
        (MutationKind.SET, b"aviary", b"x", b"4"),
        (MutationKind.DELETE, b"", b"missing", b""),
    )
    ranges = [WatchRange(column_family=name) for name in ("zoo", "default", "aviary")]

    assert shown(await poll(line, 0, ranges)) == [
        (version, "set", "aviary", b"x", b"4"),
        (version, "set", "default", b"a", b""),
        (version, "set", "default", b"b", b"late"),
        (version, "delete", "default", b"missing", None),
        (version, "set", "zoo", b"a", b"3"),
    ]


async def test_watch_names_what_ended_by_itself_and_what_was_cleared_at_once(edge, line) -> None:
    """A clear is one event with both bounds; an empty value is no upper bound."""
    version = put(edge, b"k")
    stamp = version.to_bytes(8, "big")
    batch = edge.engine.batch()
    put_changes(
        batch.put,
        [
            change_record(stamp, KIND_EXPIRED, b"\0", b"k"),
            clear_record(stamp, 0, b"a", b"c"),
            clear_record(stamp, 0, b"x", b""),
        ],
    )
    edge.engine.write(batch)
    edge.executor.replace(edge.engine)
    reply = await poll(line, 0)

    assert [("clear", b"a", b"c", None), ("delete", b"k", None, True), ("clear", b"x", b"", None)] == [
        (event.type, event.key, event.value, event.expired) for event in reply.events
    ]


async def test_watch_may_name_a_family_that_comes_into_being_later(edge, line, wire) -> None:
    """Whether the call reads on by itself or waits already."""
    waiting = edge.line()
    waiting.send(wire.message("watch", ranges=[WatchRange(column_family="new")], from_version=0))
    await waiting.replies()
    put(edge, b"k", b"other")
    version = put(edge, b"k", b"v", b"new")

    assert [(version, "set", "new", b"k", b"v")] == shown((await waiting.replies(1))[0].response)
    assert [(version, "set", "new", b"k", b"v")] == shown(await poll(line, 0, [WatchRange(column_family="new")]))


# --- waiting ----------------------------------------------------------------------------------------------------------


async def test_watch_waits_for_the_first_change_in_its_ranges(edge, wire) -> None:
    """What is written elsewhere does not wake it, and is behind it when it is answered."""
    line = edge.line()
    line.send(wire.message("watch", ranges=[WatchRange(b"k", b"l")], from_version=0))
    assert [] == await line.replies()
    put(edge, b"a")
    assert [] == await line.replies()
    put(edge, b"z")
    version = put(edge, b"k")

    (reply,) = await line.replies(1)
    assert [(version, "set", "default", b"k", b"v")] == shown(reply.response)
    assert (version, False) == (reply.response.resume_version, reply.response.has_more)


async def test_watch_ends_without_events_when_its_time_is_over(edge, wire) -> None:
    """The version to go on from has advanced all the same; a longer wait than allowed is cut."""
    line = edge.line()
    line.send(wire.message("watch", ranges=[WatchRange(b"k", b"l")], from_version=0, timeout_ms=10**9))
    version = put(edge, b"a")
    assert [] == await line.replies()
    edge.now += 59.9
    put(edge, b"b")
    assert [] == await line.replies()
    assert [60.0] == [round(delay_s, 1) for delay_s, _ in edge.later]
    edge.now += 0.2
    edge.fire()

    (reply,) = await line.replies(1)
    assert [] == shown(reply.response)
    assert (version + 1, False) == (reply.response.resume_version, reply.response.has_more)


@pytest.mark.parametrize("timeout_ms", [0, -1])
async def test_watch_without_time_answers_at_once(edge, line, timeout_ms: int) -> None:
    """It is a poll."""
    version = put(edge, b"a")
    reply = await line.call("watch", ranges=[WatchRange(b"k")], from_version=0, timeout_ms=timeout_ms)

    assert ([], version) == (shown(reply), reply.resume_version)


async def test_many_watches_wait_and_each_hears_of_its_own(edge, wire) -> None:
    """Whatever they share: ranges, a part of them, or nothing; also when they come back again and again."""
    ranges = [[WatchRange(b"%03d" % n, b"%03d" % (n + n % 3))] for n in range(150)] + [EVERYTHING] * 3
    lines = [edge.line() for _ in ranges]
    waiting: set[int] = set()
    positions = [0] * len(lines)
    got: list[list[tuple[int, bytes]]] = [[] for _ in lines]
    written: list[tuple[int, bytes]] = []
    for turn in range(12):
        for number, line in enumerate(lines):
            if number not in waiting:
                line.send(wire.message("watch", ranges=ranges[number], from_version=positions[number]))
                waiting.add(number)
        written += [(put(edge, key), key) for key in (b"%03d" % (turn * 7 % 150), b"%03d" % (turn * 11 % 150))]
        for number, line in enumerate(lines):
            for reply in await line.replies():
                waiting.remove(number)
                positions[number] = reply.response.resume_version
                got[number] += [(event.version, event.key) for event in reply.response.events]

    for number, line in enumerate(lines):
        if number not in waiting:
            reply = await poll(line, positions[number], ranges[number])
            got[number] += [(event.version, event.key) for event in reply.events]
        begin, end = ranges[number][0].begin_key or b"", ranges[number][0].end_key or b"\xff"
        assert got[number] == [(version, key) for version, key in written if begin <= key < end], ranges[number]
    assert len(written) * 3 + sum(map(len, got[:-3])) == edge.server.edge.watchers.events_total


# --- limits -----------------------------------------------------------------------------------------------------------


async def test_watch_reply_is_cut_between_commits_only(edge, line) -> None:
    """The first commit comes whole above any limit; `has_more` says truly whether something in the ranges follows."""
    sets = [(MutationKind.SET, b"", b"%d" % n, b"v") for n in range(3)]
    versions = [commit(edge, *sets) for _ in range(3)]
    put(edge, b"elsewhere")
    ranges = [WatchRange(b"0", b"9")]

    pages, position = [], 0
    for limit in (2, 5, 3):
        reply = await poll(line, position, ranges, limit=limit)
        pages.append(([e.version for e in reply.events], reply.has_more))
        position = reply.resume_version

    assert pages == [([versions[0]] * 3, True), ([versions[1]] * 3, True), ([versions[2]] * 3, False)]
    assert versions[2] + 1 == position
    assert 6 == len((await poll(line, 0, ranges, limit=6)).events)


@pytest.mark.parametrize("limit", [0, -5, 20_000])
async def test_watch_without_a_sensible_limit_gives_ten_thousand_events(edge, line, monkeypatch, limit: int) -> None:
    """Here the largest limit is 40."""
    monkeypatch.setattr(watch, "EVENTS_MAX", 40)
    for number in range(50):
        put(edge, b"%d" % number)
    reply = await poll(line, 0, limit=limit)

    assert (40, True) == (len(reply.events), reply.has_more)


async def test_watch_reply_has_a_limit_in_bytes(make_edge) -> None:
    """The same as that of ranges; a commit above it comes whole."""
    edge = make_edge(response_bytes_max=1000)
    line = edge.line()
    large = commit(edge, *((MutationKind.SET, b"", b"%d" % n, b"v" * 600) for n in range(3)))
    for key in (b"a", b"b", b"c"):
        put(edge, key, b"v" * 400)

    first = await poll(line, 0)
    second = await poll(line, first.resume_version)

    assert ([large] * 3, large, True) == ([e.version for e in first.events], first.resume_version, first.has_more)
    assert ([b"a", b"b"], True) == ([e.key for e in second.events], second.has_more)


# --- versions ---------------------------------------------------------------------------------------------------------


async def test_watch_from_a_negative_version_is_refused(line) -> None:
    """A failed reply names the version to go on from: the one that was asked for."""
    reply = await poll(line, -1)

    assert (ErrorCode.INVALID_ARGUMENT, -1, []) == (reply.error_code, reply.resume_version, reply.events)


async def test_watch_below_the_watermark_says_that_history_is_gone(edge, line) -> None:
    """At the watermark nothing is missing yet."""
    versions = [put(edge, b"k", b"%d" % n) for n in range(4)]
    edge.routing.maintain(versions[1])

    gone = await poll(line, versions[1] - 1)
    there = await poll(line, versions[1])

    assert (ErrorCode.TRANSACTION_TOO_OLD, versions[1] - 1) == (gone.error_code, gone.resume_version)
    assert [b"2", b"3"] == [event.value for event in there.events]


async def test_watch_from_a_later_version_waits_for_it(edge, wire) -> None:
    """It is answered from there on; if the node has not come so far in time, it says so."""
    here = put(edge, b"k")
    early, late = edge.line(), edge.line()
    early.send(wire.message("watch", ranges=EVERYTHING, from_version=here + 2, timeout_ms=1000))
    late.send(wire.message("watch", ranges=EVERYTHING, from_version=here + 9, timeout_ms=1000))
    for _ in range(2):
        put(edge, b"k")
        assert [] == await early.replies()
    version = put(edge, b"k")

    assert [version] == [event.version for event in (await early.replies(1))[0].response.events]
    edge.now += 1.1
    edge.fire()
    (reply,) = await late.replies(1)
    assert (ErrorCode.FUTURE_VERSION, here + 9) == (reply.response.error_code, reply.response.resume_version)


# --- requests that are refused ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"from_version": 0}, ErrorCode.BAD_REQUEST),
        ({"ranges": EVERYTHING}, ErrorCode.BAD_REQUEST),
        ({"ranges": [], "from_version": 0}, ErrorCode.INVALID_ARGUMENT),
        ({"ranges": EVERYTHING * 101, "from_version": 0}, ErrorCode.TOO_LARGE),
        ({"ranges": [WatchRange(column_family="f" * 256)], "from_version": 0}, ErrorCode.INVALID_ARGUMENT),
    ],
)
async def test_watch_that_cannot_be_served_says_why(line, fields, code: str) -> None:
    """A hundred ranges are allowed."""
    assert code == (await line.call("watch", **fields)).error_code
    assert (await poll(line, 0, EVERYTHING * 100)).success


# --- the connection, and the end --------------------------------------------------------------------------------------


async def test_watch_holds_up_the_calls_behind_it(edge, wire) -> None:
    """Replies are in order; a second watch begins when the first one is answered."""
    line = edge.line()
    line.send(wire.message("watch", 1, ranges=EVERYTHING, from_version=0))
    line.send(wire.message("watch", 2, ranges=EVERYTHING, from_version=0))
    line.send(wire.message("get", 3, key=b"k"))
    assert [] == await line.replies()
    put(edge, b"k")

    assert [1, 2, 3] == [reply.seqid for reply in await line.replies(3)]


async def test_watch_of_a_client_that_is_gone_leaves_nothing(edge, wire) -> None:
    """Neither a timer, nor its place among those who wait; it is counted once."""
    line = edge.line()
    line.send(wire.message("watch", ranges=EVERYTHING, from_version=0) * 2)
    await line.replies()
    (delay_s, _), watchers = edge.later[0], edge.server.edge.watchers
    assert 5.0 <= delay_s < 5.01
    line.connection.connection_lost(None)
    put(edge, b"k")
    await line.replies()

    assert ([], {"CLIENT_GONE": 2}) == (edge.later, edge.server.edge.methods["watch"].failed)
    assert [0, 0] == [sum(s.users + len(s.calls) for s in watchers.selections._known.values()), len(watchers._waiting)]


@pytest.mark.parametrize("waits", [True, False])
async def test_watch_of_a_client_that_sends_nothing_more_is_answered(edge, wire, waits) -> None:
    """At once, also one that begins later: it would keep the connection for a minute."""
    line = edge.line()
    line.send(wire.message("watch", ranges=EVERYTHING, from_version=0))
    if waits:
        await line.replies()
    line.connection.eof_received()

    (reply,) = await line.replies(1)
    assert (reply.response.success, reply.response.events) == (True, [])
    assert line.transport.closed


async def test_watch_with_damaged_bytes_behind_it_does_not_keep_the_connection(edge, wire) -> None:
    """Nothing after them is read, so there is nobody who could want to wait."""
    line = edge.line()
    line.send(wire.message("watch", ranges=EVERYTHING, from_version=0, timeout_ms=60_000) + b"damaged for sure")

    (reply,) = await line.replies(1)
    assert shown(reply.response) == []
    assert line.transport.closed


@pytest.mark.parametrize("code", [ErrorCode.STALE, ErrorCode.UNAVAILABLE])
async def test_watch_ends_when_the_node_hears_of_nothing_new(edge, wire, code: str) -> None:
    """Cut off, removed or stopping: the client goes on at another node, from where it was."""
    line = edge.line()
    line.send(wire.message("watch", ranges=EVERYTHING, from_version=0))
    await line.replies()
    edge.routing.refusal = Refusal(code, "use another node")
    ((_, follower),) = edge.routing.followers
    follower.refused(edge.routing.refusal)

    (reply,) = await line.replies(1)
    assert (code, 0) == (reply.response.error_code, reply.response.resume_version)
    assert code == (await line.call("watch", ranges=EVERYTHING, from_version=0)).error_code


async def test_watch_ends_at_once_when_the_server_stops(edge, wire) -> None:
    """A stop does not wait for a minute."""
    await edge.server.start()
    line = edge.line()
    line.send(wire.message("watch", ranges=EVERYTHING, from_version=0))
    await line.replies()
    edge.server.edge.watchers.stop()

    assert [ErrorCode.UNAVAILABLE] == [reply.response.error_code for reply in await line.replies(1)]
    assert ErrorCode.UNAVAILABLE == (await line.call("watch", ranges=EVERYTHING, from_version=0)).error_code
    line.connection.connection_lost(None)
    await edge.server.stop(1)


async def test_answered_watch_leaves_nothing_to_the_garbage_collector(edge, wire) -> None:
    """Its events are megabytes; here it is answered before the end, because others use up the memory for replies."""
    line = edge.line()
    for number in range(10):
        put(edge, b"%d" % number, bytes(100_000))
    edge.server.edge.backlog.budget.used = edge.server.edge.backlog.budget.bytes_max
    collect_garbage()
    of_other_tests = [call for call in gc.get_objects() if isinstance(call, watch.WatchCall)]
    gc.disable()
    try:
        line.send(wire.message("watch", ranges=EVERYTHING, from_version=0, timeout_ms=0))
        (reply,) = await line.replies(1)
        left = [call for call in gc.get_objects() if isinstance(call, watch.WatchCall)]
    finally:
        gc.enable()

    assert 0 < len(reply.response.events) < 10
    assert reply.response.has_more
    assert [] == [call for call in left if call not in of_other_tests]


@pytest.mark.slow
async def test_defect_in_the_common_work_ends_the_watches(edge, wire) -> None:
    """They do not wait for their time to be over, and the next one works."""
    line = edge.line()
    line.send(wire.message("watch", ranges=EVERYTHING, from_version=0))
    await line.replies()
    read, edge.executor.feed.read = edge.executor.feed.read, None
    put(edge, b"k")

    (reply,) = await line.replies(1)
    assert ErrorCode.INTERNAL == reply.response.error_code
    assert 1 == len(edge.defects)
    edge.executor.feed.read = read
    assert 1 == len((await poll(line, 0)).events)


async def test_groups_are_joined_for_those_who_are_a_little_behind(edge, wire) -> None:
    """They get the same as from the store."""
    line = edge.line()
    line.send(wire.message("watch", ranges=[WatchRange(b"nothing", b"nothing2")], from_version=0))
    written = []
    for number in range(2 * JOINED_GROUPS + 3):
        written.append(put(edge, b"%d" % (number % 7)))
        await line.replies()
    other = edge.line()

    for after in (0, written[5], written[JOINED_GROUPS], written[-2]):
        reply = await poll(other, after)
        assert [version for version in written if version > after] == [event.version for event in reply.events]
    assert 5 == len(edge.server.edge.watchers.recent._parts)
