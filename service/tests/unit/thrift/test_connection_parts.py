"""Each part of a connection keeps its rules by itself, without a socket or a `Connection`."""

import random
from types import SimpleNamespace

import pytest

from kvorum.thrift._connection.caller import Caller
from kvorum.thrift._connection.memory import LARGE_REPLY_S, UNCOUNTED_BYTES_MAX, Memory
from kvorum.thrift._connection.parser import ELEMENT_BYTES, SCAN_STEPS, Parser
from kvorum.thrift._connection.pipeline import HELD_BYTES_MAX, Pipeline
from kvorum.thrift._connection.retries import Retries
from kvorum.thrift._connection.stream import Stream
from kvorum.thrift.routes import FEW_BYTES
from tests.unit.thrift.conftest import message, raw_message, replies_in

GET = message("get", key=b"k")
SET = message("setKey", key=b"k", value=b"v")


@pytest.fixture
def parser(edge):
    return Parser(edge.server.routes)


def parse(parser, data):
    parser.feed(data)
    found = []
    while parser.is_ready:
        if parser.partial:
            parser.scan_partial()
        elif parsed := parser.next_request():
            found.append(parsed)
        parser.free_parsed()
    return found


@pytest.mark.parametrize("seed", range(5))
async def test_the_parser_gives_the_same_requests_for_any_pieces(parser, seed):
    """The messages are usual, unknown, without a request, and too long for one scan."""
    count = 2 * SCAN_STEPS
    unknown_list = b"\x0f\x00\x63\x0b" + count.to_bytes(4, "big") + bytes(4 * count)
    messages = [GET, SET, raw_message("other", b"\0"), raw_message("get", b"\0"), GET[:-2] + unknown_list + b"\0\0"]
    chance = random.Random(seed)
    chance.shuffle(messages)
    expected = [parsed for each in messages for parsed in parse(parser, each)]

    data, found = b"".join(messages), []
    while data:
        size = chance.choice([1, 7, 50, 5000])
        found += parse(parser, data[:size])
        data = data[size:]

    assert found == expected
    assert [size for *_, size in found] == [len(each) for each in messages]
    assert parser.size == 0


async def test_the_parser_counts_the_memory_of_lists(parser):
    """An empty key takes four bytes on the wire, and far more when it is decoded."""
    data = message("atomicCommit", read_version=1, operations=[], read_conflict_keys=[b""] * 20)

    ((*_, size),) = parse(parser, data)

    assert size == len(data) + 20 * ELEMENT_BYTES
    assert parser.lone_request(data) is None


async def test_a_lone_request_is_small_and_has_nothing_around_it(parser):
    """A larger write must take its turn, and a message inside another one's value is no request."""
    assert parser.lone_request(SET)
    assert parser.lone_request(message("get", key=bytes(FEW_BYTES)))
    for data in (GET[:5], GET[:-1], GET + GET, message("setKey", key=b"k", value=bytes(FEW_BYTES))):
        assert parser.lone_request(data) is None
    parse(parser, SET[:-3])
    assert parser.lone_request(GET) is None


def pipeline_with(edge, data, stream=None):
    pipeline = Pipeline(stream or Stream())
    owner = SimpleNamespace(
        edge=edge.server.edge, pipeline=pipeline, caller=Caller(""), retries=Retries(), flush_pending=True
    )
    for route, seqid, request, size in parse(Parser(edge.server.routes), data):
        pipeline.add(route.call_type(owner, route.method, seqid, edge.now, request), size)
    return pipeline


def taken(edge, pipeline):
    replies, _ = pipeline.take_replies(edge.now)
    return [reply.response for reply in replies_in(b"".join(replies))]


@pytest.mark.parametrize(("late_by_s", "value", "code"), [(-1, b"v", None), (0, b"", "TIMEOUT")])
async def test_a_read_waits_in_the_pipeline_for_the_writes_before_it(edge, late_by_s, value, code):
    """The writes run together. A read whose time they have used up is refused."""
    edge.routing.hold_writes = True
    pipeline = pipeline_with(edge, SET + SET + GET)
    assert (pipeline.running, len(pipeline.waiting), taken(edge, pipeline)) == (2, 1, [])

    edge.routing.release_writes()
    pipeline.start_waiting(late_until=edge.now + late_by_s)
    *_, read = taken(edge, pipeline)

    assert (read.value, read.error_code) == (value, code)
    assert (pipeline.running, pipeline.held_bytes, len(pipeline.calls)) == (0, 0, 0)


async def test_a_pipeline_holds_one_reply_for_a_client_that_takes_none(edge):
    """That reply fills the pipeline, and the later reads don't look at the store."""
    pipeline_with(edge, message("setKey", key=b"k", value=bytes(HELD_BYTES_MAX)))
    stream = Stream()
    stream.is_blocked = True
    pipeline = pipeline_with(edge, GET * 3, stream)
    assert (taken(edge, pipeline), pipeline.running, pipeline.has_room(100)) == ([], 2, False)

    stream.is_blocked = False

    assert [len(taken(edge, pipeline)) for _ in range(4)] == [1, 1, 1, 0]
    assert pipeline.has_room(100)


async def test_memory_moves_to_the_strangers_with_its_caller(edge, parser):
    """A few calls count nowhere, and a caller loses its rights only once."""
    shared, caller = edge.server.edge, Caller("")
    memory = Memory(shared, caller, parser, Stream())
    memory.charge(100, UNCOUNTED_BYTES_MAX, edge.now)
    assert (shared.backlog.budget.used, memory.choose_backlog()) == (100, False)

    shared.access.load({}, closed=True)
    assert [caller.refresh_rights(shared.access) for _ in range(2)] == [True, False]
    assert memory.choose_backlog()
    memory.charge(100, UNCOUNTED_BYTES_MAX + 1, edge.now)

    assert (shared.backlog.budget.used, shared.strangers.budget.used) == (0, UNCOUNTED_BYTES_MAX + 101)


async def test_a_large_reply_counts_in_one_budget_until_it_is_taken(edge, parser):
    """Its timer ends with it."""
    shared = edge.server.edge
    memory = Memory(shared, Caller(""), parser, Stream())
    assert shared.large_replies.take(1000)
    memory.add_large_reply(1000)
    memory.note_unsent(1030)
    memory.await_large_reply()
    memory.charge(0, 0, edge.now)
    assert (shared.backlog.budget.used, LARGE_REPLY_S in dict(edge.later)) == (30, True)

    memory.free_replies()
    memory.charge(0, 0, edge.now)

    assert (shared.backlog.budget.used, shared.large_replies.used, LARGE_REPLY_S in dict(edge.later)) == (0, 0, False)
