"""Frames and the compact protocol: the same answers, whatever pieces the bytes come in; and nothing that is neither."""

from __future__ import annotations

import asyncio
import socket
import struct
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from thriftpy2.protocol.binary import TBinaryProtocol
from thriftpy2.protocol.compact import TCompactProtocol
from thriftpy2.protocol.cybin import TCyBinaryProtocol
from thriftpy2.thrift import TClient
from thriftpy2.transport import TBufferedTransport, TSocket
from thriftpy2.transport.framed import TFramedTransport

import kvorum_idl
from kvorum.thrift._connection.stream import UNSENT_BYTES_MAX
from kvorum.thrift.connection import Connection
from kvorum.thrift.protocol.compact import STARVED, Feed, to_binary, to_compact
from kvorum.thrift.protocol.scanner import MalformedError
from tests.unit.thrift.conftest import EdgeUnderTest, RecordingTransport, message, raw_message

if TYPE_CHECKING:
    import random


def translated(data: bytes, cuts: list[int]) -> bytes:
    """Binary messages of compact ones that come in these pieces."""
    feed = Feed()
    steps = to_binary(feed)
    for begin, end in zip([0, *cuts], [*cuts, len(data)], strict=True):
        feed.add(data[begin:end])
        while next(steps) != STARVED:
            pass
    return bytes(feed.out)


def compacted(data: bytes) -> bytes:
    """The compact form of a binary message."""
    feed = Feed()
    feed.add(data)
    for _ in to_compact(feed):
        pass
    return bytes(feed.out)


@pytest.mark.slow
@given(
    key=st.binary(min_size=1, max_size=300),
    number=st.integers(-(1 << 63), (1 << 63) - 1),
    seqid=st.integers(-(1 << 31), (1 << 31) - 1),
    chance=st.randoms(use_true_random=False),
)
def test_message_survives_both_translations(key: bytes, number: int, seqid: int, chance: random.Random) -> None:
    """Numbers, flags, lists and structs, in any pieces."""
    operations = [kvorum_idl.Operation(type="set", key=key, value=b"", column_family=None)] * (number % 20)
    whole = message("atomicCommit", seqid, read_version=number, operations=operations, read_conflict_keys=[key, b""])
    whole += message("getRange", seqid, begin_key=key, reverse=True, limit=-1)

    first = whole.index(b"getRange") - 8
    compact = compacted(whole[:first]) + compacted(whole[first:])
    cuts = sorted(chance.sample(range(len(compact)), min(5, len(compact))))
    assert translated(compact, cuts) == whole


@pytest.mark.slow
@given(st.binary(max_size=60))
def test_any_compact_bytes_are_translated_or_refused(data: bytes) -> None:
    """Nothing else is raised, and little comes out of little."""
    try:
        out = translated(b"\x82\x21\x00\x04ping" + data, [])
    except MalformedError:
        return
    assert len(out) <= 40 + 12 * len(data)


@pytest.fixture
async def port() -> Any:
    """A server on a free port."""
    edge = EdgeUnderTest()
    await edge.server.start()
    yield edge.server.port
    await edge.server.stop(1)


DIALECTS = [
    (TBufferedTransport, TCyBinaryProtocol),
    (TBufferedTransport, TCompactProtocol),
    (TFramedTransport, TBinaryProtocol),
    (TFramedTransport, TCompactProtocol),
]


@pytest.mark.slow
@pytest.mark.parametrize(("transport", "protocol"), DIALECTS)
async def test_clients_of_every_dialect_get_the_same(port: int, transport: Any, protocol: Any) -> None:
    """Small calls, pages of pairs, changes, large values, errors and unknown methods."""

    def talk() -> None:
        wire = transport(TSocket("127.0.0.1", port))
        wire.open()
        client = TClient(kvorum_idl.TransactionalKV, protocol(wire))
        assert client.setKey(kvorum_idl.SetRequest(key=b"k0", value=b"\xff" * 300_000)).success
        for number in range(1, 1200):
            assert client.setKey(kvorum_idl.SetRequest(key=b"k%04d" % number, value=b"v")).success
        assert client.get(kvorum_idl.GetRequest(key=b"k0")).value == b"\xff" * 300_000
        pairs = client.getRange(kvorum_idl.GetRangeRequest(begin_key=b"k", limit=0)).key_values
        assert [pair.key for pair in pairs[1:]] == [b"k%04d" % number for number in range(1, 1200)]
        changes = client.watch(kvorum_idl.WatchRequest(ranges=[kvorum_idl.WatchRange()], from_version=0, limit=0))
        assert [(event.type, event.key, event.value) for event in changes.events] == [
            ("set", pair.key, pair.value) for pair in pairs
        ]
        assert client.get(kvorum_idl.GetRequest(key=b"")).error_code == "INVALID_KEY"
        assert client.ping(kvorum_idl.PingRequest(message=b"x", timestamp=-5)).timestamp == -5
        wire.close()

    await asyncio.to_thread(talk)


@pytest.mark.parametrize("is_compact", [False, True])
async def test_a_range_beyond_a_page_takes_one_frame(make_edge, is_compact):
    """Such a reply is written ahead of its place, and that place must add nothing."""
    edge = make_edge(response_bytes_max=100)
    for number in range(3):
        edge.routing.apply(b"\x01\x00\x00\x00\x00\x01%d" % number + bytes(45))

    def framed(data):
        data = compacted(data) if is_compact else data
        return struct.pack(">i", len(data)) + data

    plain, other = edge.line(), edge.line()
    for request in (raw_message("getRange", b"\x0c\x00\x01\x00\x00"), message("get", key=b"0")):
        plain.transport.sent = other.transport.sent = b""
        plain.send(request)
        other.send(framed(request))
        for _ in range(50):
            await asyncio.sleep(0)

        assert other.transport.sent == framed(plain.transport.sent)


@pytest.mark.parametrize(
    "start",
    [
        b"\x00\x00\x00\x04ping\x01\x00\x00\x00\x00\x00",  # the binary protocol without its version
        b"\x00\x00\x00\x00",
        b"\x01\xff\xff\xff\x80",
        b"\x82\x22ping",
        b"\x82\x21\x00\xff\xff\xff\xff\x7f",
        struct.pack(">i", 5) + message("ping")[:5] + message("ping"),  # a frame that ends inside its message
    ],
)
async def test_bytes_of_no_dialect_end_the_connection(port: int, start: bytes) -> None:
    """Without an answer, as ever."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    writer.write(start)
    assert await asyncio.wait_for(reader.read(), 30) == b""
    writer.close()


class UnreadTransport(RecordingTransport):
    """As asyncio's for a client that takes nothing."""

    def write(self, data: bytes) -> None:
        super().write(data)
        before, self.unread = self.unread, self.unread + len(data)
        if before <= UNSENT_BYTES_MAX < self.unread:
            self.protocol.pause_writing()


@pytest.mark.slow
async def test_compact_replies_that_clients_do_not_take_share_the_budget() -> None:
    """While they wait for their translation, and afterwards; who takes them holds nothing."""
    edge = EdgeUnderTest()
    for number in range(1000):
        edge.routing.apply(b"\x01\x00\x00\x00\x00\x04%04d" % number + bytes(100))
    budget = edge.server.edge.backlog.budget
    budget.bytes_max = 1_000_000
    transports = []
    for _ in range(20):
        transport = UnreadTransport()
        transports.append(transport)
        transport.set_protocol(Connection(edge.server))
        transport.protocol.connection_made(transport)
        transport.protocol.data_received(compacted(message("getRange", limit=0)))
        while not transport.sent:
            untranslated = budget.used
            await asyncio.sleep(0)
        assert untranslated > 100_000
        edge.now += 1
        assert len(transport.sent) <= budget.used <= budget.bytes_max

    assert transports[0].closed
    assert not transports[-1].closed
    for transport in transports:
        if transport.closed:
            transport.protocol.connection_lost(None)
        else:
            transport.unread = 0
            transport.protocol.resume_writing()
    assert budget.used == 0


async def test_bytes_may_come_one_by_one(port: int) -> None:
    """Also those that tell the dialect."""
    framed = struct.pack(">i", len(compacted(message("ping", 7)))) + compacted(message("ping", 7))
    for start in (framed, compacted(message("ping", 7))):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for byte in start:
            writer.write(bytes((byte,)))
            await asyncio.sleep(0.001)
        assert b"pong" in await asyncio.wait_for(reader.read(100), 30)
        writer.close()


async def test_frames_inside_frames_end_the_connection(edge) -> None:
    """Each of them once began a new connection, until the stack was used up and the node stopped."""
    data = b""
    for _ in range(400):
        data = message("get", key=b"k") + data
        data = struct.pack(">I", len(data)) + data
    line = edge.line()
    line.send(data)

    assert line.transport.closed
    assert sum(edge.server.malformed_counts.values()) == 1


@pytest.mark.parametrize("start", [b"\x00", b"\x82"])
async def test_only_the_first_byte_chooses_the_protocol(edge, start: bytes) -> None:
    """After a binary message, the start of a frame or of a compact message is malformed."""
    line = edge.line()
    line.send(message("get", key=b"k"))
    await line.replies(1)
    line.send(start)

    assert line.transport.closed


async def test_an_idle_compact_connection_keeps_no_request(edge) -> None:
    """There may be ten thousand of them."""
    edge.line().send(compacted(message("setKey", key=b"k", value=bytes(60_000))))

    (connection,) = edge.server._connections
    assert 0 == connection._feed.kept_bytes
