"""Writes beyond the window wait in fair turns, and are shed only where that is certain and harmless."""

import asyncio
import heapq

import pytest

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.accounts import Account, Grant
from kvorum.thrift import admission, window
from kvorum.thrift.metrics import edge_metrics
from kvorum.thrift.rules import CLIENT_GONE
from tests.support.edge_calls import close

LARGE = bytes(window.FIRST_SIZE * admission.OPERATION_BYTES)
"""One such value fills the window."""


async def settle():
    for _ in range(50):
        await asyncio.sleep(0)


@pytest.fixture
def writer(edge, wire):
    """Opens a connection and sends a write for each of the keys, which have one letter."""
    edge.routing.hold_writes = True

    async def write(keys, value=LARGE, *, backs_off=None, line=None):
        if line is None:
            line = edge.line()
            await line.call("getStatus", backs_off=backs_off)
        for key in keys:
            line.send(wire.message("setKey", 1, key=key.encode(), value=value))
            await settle()
        return line

    return write


def proposed(edge):
    return "".join(chr(body[6]) for body in edge.routing.proposed)


async def decide(edge, rounds=1, after_s=0.0):
    """Only the wait in the queue takes time, so the window keeps its size."""
    for _ in range(rounds):
        edge.now += after_s
        for _, call in edge.routing.writes:
            call.entered = edge.now
        edge.routing.release_writes()
        await settle()
        edge.fire()


async def codes(line):
    return [reply.response.error_code for reply in await line.replies()]


async def test_connections_take_turns_and_keep_their_order(edge, writer):
    """A connection with many writes gets no more than one with few."""
    await writer("abcde")
    await writer("XY")
    await decide(edge, 7)

    assert proposed(edge) == "abXcYde"


async def test_light_write_passes_other_connections_but_not_its_own(edge, writer):
    """The order of a connection holds for small writes too."""
    bulk = await writer("ab")
    await writer("c", b"v", line=bulk)
    await writer("X", b"v")
    assert proposed(edge) == "aX"

    await decide(edge, 3)
    assert proposed(edge) == "aXbc"


async def test_new_connections_do_not_starve_an_old_one(edge, writer):
    """Each of them is owed a turn at once."""
    await writer("abc")
    for _ in range(8):
        await writer("X")
        await decide(edge)

    assert "c" in proposed(edge)


@pytest.mark.parametrize(("backs_off", "last"), [(True, "OVERLOADED"), (None, None)])
async def test_only_a_client_that_backs_off_is_refused_early(edge, writer, backs_off, last):
    """The predecessor's clients never retry, so their writes wait."""
    line = await writer("abc", backs_off=backs_off)
    await decide(edge, 3, after_s=1)

    assert await codes(line) == [None, None, last]
    assert proposed(edge) == ("ab" if last else "abc")


async def test_any_write_is_refused_before_its_outcome_would_be_unknown(edge, writer):
    """The metrics count the refusal, and name the client for a minute."""
    line = await writer("abcd")
    await decide(edge, 3, after_s=3)

    assert await codes(line) == [None, None, None, "OVERLOADED"]
    samples = {metric.name: metric.samples for metric in edge_metrics(edge.server)}
    assert samples["kvorum_admission_shed_total"] == [({}, 1)]
    assert samples["kvorum_admission_waiting_writes"] == [({}, 0)]
    assert samples["kvorum_admission_client_share"] == [({"address": "192.0.2.1"}, 1), ({"address": "others"}, 0)]
    assert edge.server.edge.admission.heavy_clients.shares(edge.now + 60) == []


async def test_outage_is_no_overload(edge, writer):
    """The client must look for another node, and not slow down."""
    await writer("a")
    line = await writer("b", backs_off=True)
    for expected in ([], ["UNAVAILABLE"]):
        edge.now += 3
        edge.fire()
        assert await codes(line) == expected


@pytest.mark.parametrize(
    ("backs_off", "end", "dropped"), [(None, "reset", True), (True, "close", True), (None, "close", False)]
)
async def test_writes_of_a_caller_who_has_left_are_dropped(edge, writer, backs_off, end, dropped):
    """Other clients may close their own side, and still wait for the replies."""
    line = await writer("ab", backs_off=backs_off)
    line.connection.connection_lost(None) if end == "reset" else line.connection.eof_received()
    await decide(edge, 2)

    assert proposed(edge) == ("a" if dropped else "ab")
    assert edge.server.edge.methods["setKey"].failed.get(CLIENT_GONE, 0) == dropped


async def test_write_does_not_outlast_a_change_of_rights(edge, writer):
    """It was allowed by the former rights."""
    line = await writer("ab")
    edge.server.edge.admission.rights_changed_at = edge.now
    await decide(edge, 2, after_s=0.3)

    assert await codes(line) == [None, "UNAVAILABLE"]


@pytest.mark.parametrize(("right", "code"), [("read", "UNAVAILABLE"), ("write", None)])
async def test_waiting_write_ends_as_soon_as_its_client_loses_rights(edge, writer, right, code):
    """A node that catches up may apply a revocation that is older than the write."""
    close(edge, anonymous=Account(grants=(Grant("write", None, b"a", b"c"),)))
    line = await writer("ab")
    close(edge, anonymous=Account(grants=(Grant(right, None, b"a", b"z"),)))
    await decide(edge, 2)

    assert await codes(line) == [None, code]
    assert proposed(edge) == ("a" if code else "ab")


async def test_connection_is_read_on_after_its_waiting_writes_were_sent_away(edge, writer, wire):
    """A client of 0.5.0 has sent more writes than a node reads ahead, and the node steps aside."""
    await writer("a")
    line = await writer("")
    fields = {"key": b"k", "value": b"v", "deadline_ms": 5000, "client_id": bytes(range(16))}
    line.send(b"".join(wire.message("setKey", number, request_id=number, **fields) for number in range(1, 201)))
    await settle()
    edge.server.step_aside(lambda: Refusal(ErrorCode.UNAVAILABLE, "slow"))
    await settle()
    await decide(edge, 3)

    assert [reply.seqid for reply in await line.replies()] == [*range(1, 201)]
    assert line.transport.reading


async def test_refusal_by_routing_makes_room_too(edge, writer):
    """Otherwise an outage would close the window for good."""
    await writer("ab")
    edge.routing.writes.pop()[1].decided(0, Refusal(ErrorCode.TIMEOUT, "late"))
    await settle()

    assert proposed(edge) == "ab"


async def test_memory_of_waiting_writes_is_bounded(edge, writer, monkeypatch):
    """Beyond the bound, the refusal comes at once."""
    monkeypatch.setattr(admission, "WAITING_BYTES_MAX", len(LARGE))
    await writer("ab")

    assert await codes(await writer("c")) == ["OVERLOADED"]


def saturate(delay_at, nodes):
    """Nodes keep their windows full at one processor. Gives its use and the longest latency in the last 20 s of 60."""
    work, work_s = 100, 0.0025
    windows, loads = [window.Window() for _ in range(nodes)], [0] * nodes
    now, free_at, due, latencies = 0.0, 0.0, [], []
    while now < 60:
        for node, each in enumerate(windows):
            while loads[node] < each.size:
                loads[node] += work
                free_at = max(free_at, now + delay_at(now)) + work_s
                heapq.heappush(due, (free_at, node, now, loads[node]))
        now, node, entered, load = heapq.heappop(due)
        windows[node].probe(now, now + 0.005 * node, loads[node])
        windows[node].note(entered, now, load)
        loads[node] -= work
        latencies += [now - entered] * (now > 40)
    return len(latencies) * work_s / 20, max(latencies)


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize(("before_s", "delay_s"), [(0.001, 0.001), (0.001, 0.05), (0.001, 0.2), (0.2, 0.001)])
def test_window_keeps_the_processor_busy_and_the_queue_short(before_s, delay_s, nodes):
    """With any delay of disks or links, also after the delay has changed."""
    use, latency_s = saturate(lambda now: before_s if now < 10 else delay_s, nodes)

    assert use > 0.9
    assert latency_s < 4 * delay_s + 0.03 * (nodes + 1)


def test_first_writes_of_a_flood_show_the_base_latency():
    """Only they meet no queue. Each write takes 20 ms of the processor, and the first one begins a probe."""
    learner = window.Window()
    for entered, now, load in (0.0, 0.02, 100), (0.02, 0.04, 100), (0.05, 0.15, 500):
        learner.probe(now, now, load)
        learner.note(entered, now, load)

    assert learner.base_s == pytest.approx(0.02)
    assert learner.size < window.FIRST_SIZE
