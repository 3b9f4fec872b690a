"""What clients share: memory for requests that were not started, and time for long range reads."""

from __future__ import annotations

import asyncio
import gc
import struct

import pytest
import structlog

from kvorum.consensus.loop.scheduler import STEPS_MAX
from kvorum.thrift.adapter.ranges import RangeCall
from kvorum.thrift.budget import MESSAGE_S_MAX, Budget
from kvorum.thrift.connection import REJECTED_BYTES, REJECTED_S, Connection
from kvorum.thrift.intake import BURST_BYTES, LARGE_BYTES, READERS_MAX, UNFINISHED_BYTES_PER_S
from kvorum.thrift.metrics import edge_metrics
from kvorum_idl import Operation

VALUE = bytes(100_000)


def test_budget_gives_all_or_nothing() -> None:
    """A size that does not fit takes nothing; what comes back may be taken again."""
    budget = Budget(100)

    assert budget.take(60)
    assert not budget.take(41)
    assert budget.take(40)
    budget.give_back(60)
    assert 40 == budget.used
    assert budget.take(60)


async def test_unfinished_messages_of_many_connections_share_a_budget(edge, wire) -> None:
    """Those that hold most for longest are closed, in one log line; a request in pieces beside them is served."""
    edge.server.edge.backlog.budget.bytes_max = 1_000_000
    large = wire.message("setKey", key=b"k", value=VALUE)
    small = wire.message("setKey", key=b"small", value=b"v" * 5000)
    with structlog.testing.capture_logs() as logs:
        edge.server.edge.backlog._logger = structlog.get_logger()
        others = [edge.line() for _ in range(9)]
        for other in others:
            other.send(large[:-1])
        edge.now += 1
        healthy = edge.line()
        healthy.send(small[:3000])
        for _ in range(30):
            others.append(edge.line())
            others[-1].send(large[:-1])
            assert edge.server.edge.backlog.budget.used <= 1_000_000
        healthy.send(small[3000:])
        (reply,) = await healthy.replies(1)

    assert reply.response.success
    assert all(other.transport.closed for other in others[:9])
    assert not others[-1].transport.closed
    closed = sum(other.transport.closed for other in others)
    assert {"memory": closed, "time": 0} == edge.server.edge.backlog.closed
    assert 1 == sum("held memory" in entry["event"] for entry in logs)
    metrics = {metric.name: metric.samples for metric in edge_metrics(edge.server)}
    assert ({"reason": "memory"}, closed) in metrics["kvorum_client_connections_cut_total"]


@pytest.mark.parametrize("start", [b"\x80\x01\x00\x09", b"\x82\x00", b"\x00\x80\x00\x00\x99"])
async def test_who_sends_much_that_is_no_message_waits_for_the_end(edge, start: bytes) -> None:
    """Binary, compact, in a frame: nothing more is read, and the connection is closed only a second later."""
    little, much = edge.line(), edge.line()
    little.send(start + bytes(100))
    much.send(start + bytes(REJECTED_BYTES))
    assert little.transport.closed
    assert not much.transport.closed
    assert not much.transport.reading
    much.send(start)
    ((wait_s, _),) = edge.later
    assert REJECTED_S / 2 <= wait_s < REJECTED_S * 1.5
    edge.fire()
    assert much.transport.closed
    assert sum(edge.server.malformed_counts.values()) == 2


async def test_message_that_does_not_end_in_time_is_cut_off(edge, wire) -> None:
    """However steadily its bytes come; a connection that is quiet between two messages stays."""
    message = wire.message("setKey", key=b"k", value=VALUE)
    quiet, slow = edge.line(), edge.line()
    quiet.send(message)
    for at in range(20):
        slow.send(message[at : at + 1])
        edge.now += MESSAGE_S_MAX / 20 - 0.01
        edge.fire()
    assert not slow.transport.closed
    edge.now += 1
    edge.fire()

    assert slow.transport.closed
    assert not quiet.transport.closed
    slow.connection.connection_lost(None)
    assert 0 == edge.server.edge.backlog.budget.used


async def test_time_in_which_the_server_does_not_read_does_not_count(edge, wire) -> None:
    """A client that cannot send the rest of its message is not late."""
    line = edge.line()
    line.send(wire.message("setKey", key=b"k", value=VALUE)[:-1])
    line.connection.pause_writing()
    edge.now += 2 * MESSAGE_S_MAX
    edge.fire()
    assert not line.transport.closed
    line.connection.resume_writing()
    edge.now += MESSAGE_S_MAX - 1
    edge.fire()
    assert not line.transport.closed
    line.send(b"\0")

    assert 1 == len(await line.replies(1))


async def test_large_requests_behind_others_count_until_they_start(edge, wire) -> None:
    """A complete write that waits for a read of its connection is held like one that is not complete."""
    edge.routing.hold_reads = True
    line = edge.line()
    line.send(wire.message("get", key=b"k") + wire.message("setKey", key=b"k", value=VALUE))
    assert edge.server.edge.backlog.budget.used > len(VALUE)
    edge.routing.release_reads()
    await line.replies(2)

    assert 0 == edge.server.edge.backlog.budget.used


async def test_range_reads_of_many_connections_share_one_slice_per_turn(edge, wire, monkeypatch) -> None:
    """Two hundred connections that skip through a range hold up a turn of the loop no more than one does."""
    writer = edge.line()
    for number in range(300):
        writer.send(wire.message("setKey", key=b"%03d" % number, value=b"v"))
    steps = 0
    scan = edge.executor.scan

    def counted(*arguments):
        nonlocal steps
        for found in scan(*arguments):
            steps += 1
            yield found

    monkeypatch.setattr(edge.executor, "scan", counted)
    lines = [edge.line() for _ in range(200)]
    most = 0
    for line in lines:
        line.send(wire.message("getRange", begin_offset=290))
    while not all(line.transport.sent for line in lines):
        most, steps = max(most, steps), 0
        await asyncio.sleep(0)

    assert most <= STEPS_MAX
    assert [10] * 200 == [len((await line.replies(1))[0].response.key_values) for line in lines]


async def test_replies_that_clients_do_not_take_share_the_budget(edge, wire) -> None:
    """Who has left most for longest is closed; a client that reads again is not."""
    edge.server.edge.backlog.budget.bytes_max = 1_000_000
    lines = [edge.line() for _ in range(12)]
    for number, line in enumerate(lines):
        line.transport.unread = 100_000
        line.connection.pause_writing()
        edge.now += 1
        if not number:
            line.connection.resume_writing()
            line.transport.unread = 0

    assert edge.server.edge.backlog.budget.used <= 1_000_000
    assert not lines[0].transport.closed
    assert lines[1].transport.closed
    assert not lines[-1].transport.closed


@pytest.mark.slow
async def test_large_ranges_are_made_a_few_at_a_time(edge, wire, request) -> None:
    """Whoever must wait holds little, and gets the whole range in the end."""
    writer = edge.line()
    for number in range(100):
        writer.send(wire.message("setKey", key=b"%03d" % number, value=bytes(20_000)))
    backlog = edge.server.edge.backlog
    lines = [edge.line() for _ in range(30)]
    request.addfinalizer(gc.enable)
    gc.disable()
    of_other_tests = [found for found in gc.get_objects() if type(found) is RangeCall]
    for line in lines:
        line.send(wire.message("getRange"))
    most = 0
    while not all(line.transport.sent for line in lines):
        most = max(most, sum(call.reserved > 0 for line in lines for call in line.connection.pipeline.calls))
        edge.fire()
        await asyncio.sleep(0)

    assert 1 <= most <= 4
    assert 0 == backlog.budget.used
    # Megabytes must not wait for the garbage collector.
    assert not [found for found in gc.get_objects() if type(found) is RangeCall and found not in of_other_tests]
    assert {100} == {len((await line.replies(1))[0].response.key_values) for line in lines}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["pipelined reads", "tiny structs"])
async def test_what_many_connections_send_at_once_is_taken_in_turns(edge, wire, monkeypatch, kind) -> None:
    """A turn of the loop takes a bounded number of steps, however many connections have brought too much for one."""
    steps = 0
    proceed = Connection.proceed

    def counted(connection) -> None:
        nonlocal steps
        steps += 1
        proceed(connection)

    monkeypatch.setattr(Connection, "proceed", counted)
    message = wire.message("get", key=b"k")
    tiny = b"\x0f\x00\x63\x0c" + struct.pack(">i", 2000) + b"\x02\x00\x01\x01\0" * 2000
    data = message * 300 if kind == "pipelined reads" else message[:-2] + tiny + b"\0\0"
    lines = [edge.line() for _ in range(100)]
    for line in lines:
        line.send(data)
    most = 0
    while any(not line.connection.idle for line in lines):
        most, steps = max(most, steps), 0
        await asyncio.sleep(0)

    assert 2 <= most <= STEPS_MAX
    expected = 300 if kind == "pipelined reads" else 1
    assert {expected} == {len(wire.replies_in(line.transport.sent)) for line in lines}


@pytest.mark.slow
async def test_large_messages_are_taken_from_a_few_connections_per_turn(edge, wire):
    """However many clients send one, the others wait for about a megabyte at most; each of them gets its turn."""
    message = wire.message("setKey", key=b"k", value=bytes(3_000_000))
    lines, step = [edge.line() for _ in range(20)], 256 * 1024
    for line in lines:
        line.send(message[:step])
    sent, turns = dict.fromkeys(lines, step), 0
    while any(at < len(message) for at in sent.values()):
        reading = [line for line in lines if line.transport.reading and sent[line] < len(message)]
        assert len(reading) <= (len(lines) if turns == 0 else 2 * READERS_MAX)  # also those that send their last part
        for line in reading:
            line.send(message[sent[line] : sent[line] + step])
            sent[line] += step
        await asyncio.sleep(0)
        edge.now += 0.1
        turns += 1
        assert turns < 200, "some are never read"

    for line in lines:
        (reply,) = await line.replies(1)
        assert reply.response.success


async def _offer(message: bytes, sent: dict) -> int:
    """Have each line go on with the message for as long as any is read, while no time passes; the bytes sent."""
    for _ in range(300):
        for line, at in sent.items():
            if line.transport.reading and (piece := message[at : at + LARGE_BYTES]):
                line.send(piece)
                sent[line] += len(piece)
        await asyncio.sleep(0)
    return sum(sent.values())


async def test_unfinished_messages_are_received_at_a_limited_rate(edge, wire) -> None:
    """Otherwise their senders keep the node busy, although it throws their bytes away."""
    message = wire.message("setKey", key=b"k", value=bytes(14_000_000))
    sent = {edge.line(): 0 for _ in range(4)}
    first = await _offer(message, sent)
    assert BURST_BYTES <= first <= BURST_BYTES + 8 * LARGE_BYTES

    edge.now += 0.25
    edge.fire()

    assert pytest.approx(UNFINISHED_BYTES_PER_S / 4, rel=0.2) == await _offer(message, sent) - first


@pytest.mark.slow
async def test_messages_that_are_finished_have_no_limited_rate(edge, wire) -> None:
    """Three times the burst arrives while no time passes."""
    message = wire.message("setKey", key=b"k", value=bytes(BURST_BYTES // 8))
    line = edge.line()
    for _ in range(24):
        assert len(message) == await _offer(message, {line: 0})


@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("ping", {"message": bytes(4000)}),
        ("get", {"key": b"k" * 4000}),
        ("setKey", {"key": b"k", "value": bytes(4000)}),
    ],
)
async def test_many_small_requests_behind_a_slow_one_are_counted(edge, wire, method: str, fields: dict) -> None:
    """Whether they have a reply, wait for one or have not started; and no longer once they are answered."""
    edge.routing.hold_reads = True
    line = edge.line()
    line.send(wire.message("get", key=b"k"))
    for _ in range(50):
        line.send(wire.message(method, **fields))
    assert edge.server.edge.backlog.budget.used > 50 * 4000
    edge.routing.release_reads()
    await line.replies(51)

    assert 0 == edge.server.edge.backlog.budget.used


async def test_waiting_requests_count_as_they_are_decoded(edge, wire) -> None:
    """A struct of a few bytes becomes a dictionary."""
    edge.routing.hold_reads = True
    commit = wire.message("atomicCommit", read_version=0, operations=[Operation()] * 200, read_conflict_keys=[])
    edge.line().send(wire.message("get", key=b"k") + commit)

    assert edge.server.edge.backlog.budget.used > 200 * 200


async def test_a_client_whose_requests_wait_is_read_more_slowly(edge, wire) -> None:
    """It is not read so far ahead that a few such clients use up the memory and are closed."""
    edge.routing.hold_reads = True
    line, sent = edge.line(), 1
    line.send(wire.message("get", key=b"k"))
    while line.transport.reading:
        line.send(wire.message("setKey", key=b"k", value=VALUE))
        sent += 1
    assert edge.server.edge.backlog.budget.used < 1_000_000
    edge.routing.release_reads()

    assert sent == len(await line.replies(sent))


async def test_an_evicted_connection_takes_no_other_one_with_it(edge, wire):
    """The evicted bytes must not count again before the transport reports its end."""
    backlog = edge.server.edge.backlog
    backlog.budget.bytes_max = 100_000
    data = wire.message("getMany", keys=[bytes(1000)] * 200)
    greedy, other = edge.line(), edge.line()
    greedy.send(data[:50_000])
    edge.now += 5
    other.send(data[:30_000])
    edge.now += 1

    greedy.send(data[50_000:80_000])

    assert (greedy.transport.closed, other.transport.closed) == (True, False)
    assert (backlog.closed["memory"], backlog.budget.used) == (1, 30_000)
