"""Ranges for clients that do not read on: answered whole above the size of a page, or refused, over real sockets."""

from __future__ import annotations

import asyncio
import weakref

import pytest

from kvorum.core.errors import ErrorCode
from tests.process.old_client import OldClient, get_range, keys, snapshot_get_range
from tests.support.waiting import PATIENCE_S, eventually
from tests.support.wire import encode

MIB = 1024 * 1024


def key(number: int) -> bytes:
    """Keys that are not UTF-8."""
    return b"\xfe%02d" % number


@pytest.fixture
async def full(edge, monkeypatch):
    """A listening edge with 66 MiB in 66 pairs."""
    monkeypatch.setattr("kvorum.thrift._connection.memory.LARGE_REPLY_S", PATIENCE_S)
    for number in range(66):
        edge.routing.apply(b"\x01\x00\x00\x00\x00\x03" + key(number) + b"v" * MIB)
    edge.server.edge.later = asyncio.get_running_loop().call_later  # clients on real sockets wait in real time
    await edge.server.start()
    yield edge
    await edge.server.stop(1)


async def ask(edge, call) -> list[bytes]:
    """Keys of one answer, read by a client of the predecessor."""
    async with await OldClient.open(edge.server.port) as client:
        return keys(await client.call(call))


@pytest.mark.slow
async def test_whole_ranges_share_their_memory_and_wait_for_it(full) -> None:
    """Together they need more than there is; each is complete, and all memory is given back."""
    version = full.executor.applied_index
    calls = [get_range(b"", key(60)), snapshot_get_range(b"", key(60), version), *[get_range(b"", key(20))] * 3]

    answers = await asyncio.gather(*(ask(full, call) for call in calls))

    assert [60, 60, 20, 20, 20] == [len(answer) for answer in answers]
    assert [key(number) for number in range(60)] == answers[0]
    assert 0 == full.server.edge.large_replies.used


async def test_whole_range_that_waits_for_memory_holds_none(full) -> None:
    """Neither its first page nor a view of the state: there may be thousands like it."""
    scan, scans = full.executor.scan, []

    def watched(*arguments):
        made = scan(*arguments)
        scans.append(weakref.ref(made))
        return made

    full.executor.scan = watched
    memory = full.server.edge.large_replies
    assert memory.take(memory.bytes_max)
    waiting = asyncio.create_task(ask(full, get_range(b"", key(20))))
    await eventually(lambda: scans and scans[0]() is None)
    assert not waiting.done()
    memory.give_back(memory.bytes_max)

    assert 20 == len(await waiting)


@pytest.mark.slow
async def test_whole_range_shows_one_version(full) -> None:
    """What is written between two pages is not in the answer."""
    scan, begun = full.executor.scan, []

    def scan_and_write(query, version=None):
        begun.append(version)
        yield from scan(query, version)
        full.routing.apply(b"\x01\x00\x00\x00\x00\x03" + key(29) + b"later")

    full.executor.scan = scan_and_write
    async with await OldClient.open(full.server.port) as client:
        reply = await client.call(get_range(b"", key(30)))

    assert len(begun) > 3
    assert {MIB} == {len(pair[2]) for pair in reply[1]}


@pytest.mark.slow
async def test_whole_range_above_the_limit_is_refused_unless_the_client_asks_for_less(full) -> None:
    """The error says what to do; a limit by count is the client's own wish and no cut."""
    async with await OldClient.open(full.server.port) as client:
        refused = await client.call(get_range(b"", b"\xff"))
        assert (False, [], False) == (refused[2], refused[1], refused[4])
        assert b"64 MiB" in refused[3]
        limited = await client.call(get_range(b"", b"\xff", 60))
        assert (60, True) == (len(keys(limited)), limited[4])
    assert {ErrorCode.TOO_LARGE: 1} == full.server.edge.methods["getRange"].failed
    assert 0 == full.server.edge.large_replies.used


@pytest.mark.parametrize(
    ("appended", "answer"),
    [(b"", (3, False, None)), (b"\x02\x00\x18\x00", (2, True, key(2))), (b"\x02\x00\x63\x01", (2, True, key(2)))],
    ids=["none", "reverse", "unknown"],
)
async def test_client_that_sends_any_appended_field_gets_a_page(make_edge, wire, appended: bytes, answer) -> None:
    """It says by that that it reads on, also if this server does not know the field."""
    edge = make_edge(response_bytes_max=100)
    for number in range(3):
        edge.routing.apply(b"\x01\x00\x00\x00\x00\x03" + key(number) + bytes(45))
    line = edge.line()
    line.send(wire.raw("getRange", b"\x0c\x00\x01" + appended + b"\x00\x00"))
    (reply,) = await line.replies(1)

    assert answer == (len(reply.response.key_values), reply.response.has_more, reply.response.next_key)


@pytest.mark.slow
async def test_client_that_does_not_take_its_large_reply_is_cut_off(full, monkeypatch) -> None:
    """Others wait for that memory."""
    monkeypatch.setattr("kvorum.thrift._connection.memory.LARGE_REPLY_S", 0.1)
    memory = full.server.edge.large_replies
    async with await OldClient.open(full.server.port) as client:
        client.writer.write(encode(get_range(b"", key(60)), 0))
        await eventually(lambda: memory.used, pause=0)  # at every turn: a slow one outlasts the limit
        await eventually(lambda: not memory.used and not full.server.connection_count)
    assert 0 == full.server.connection_count
