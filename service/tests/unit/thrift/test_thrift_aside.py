"""Whom a node sends away when it has stepped aside."""

import pytest

import kvorum_idl
from kvorum.core.errors import ErrorCode, Refusal
from kvorum_client._calls.watch import EVENTS_MAX

REFUSAL = Refusal(ErrorCode.UNAVAILABLE, "this node has stepped aside", 2, "kv-2:9090")
GET = {"key": b"k", "deadline_ms": 1000}
SET = GET | {"value": b"v", "client_id": bytes(16), "request_id": 1}
WATCH = {"ranges": [kvorum_idl.load().WatchRange()], "from_version": 0, "timeout_ms": 0, "limit": EVENTS_MAX}

CALLS = {
    "a read": ("get", GET, True),
    "a write": ("setKey", SET, True),
    "a watch": ("watch", WATCH, True),
    "a plain read": ("get", {"key": b"k"}, False),
    "a plain write": ("setKey", {"key": b"k", "value": b"v"}, False),
    "a write without identity": ("setKey", GET | {"value": b"v"}, False),
    "a plain watch": ("watch", WATCH | {"limit": 1000}, False),
    "a status": ("getStatus", {}, False),
}


@pytest.mark.parametrize("known", [True, False], ids=["old connection", "new connection"])
@pytest.mark.parametrize(("method", "fields", "retries"), CALLS.values(), ids=CALLS)
async def test_client_that_retries_is_sent_away_once_in_each_episode(edge, method, fields, retries, known):
    """Every other client is served."""
    line = edge.line()
    for _ in range(2):
        assert (await line.call(method, **fields)).error_code is None
        edge.server.step_aside(lambda: REFUSAL)
        line = line if known else edge.line()

        codes = [(await line.call(method, **fields)).error_code for _ in range(3)]

        assert codes == [ErrorCode.UNAVAILABLE if retries else None, None, None]
        edge.server.step_aside(None)


async def test_waiting_calls_are_sent_away(edge, wire):
    """A write may be in the log, and its client is told the leader by the next refusal. A plain client waits on."""
    edge.routing.hold_reads = edge.routing.hold_writes = True
    reader, writer, watcher, plain = (edge.line() for _ in range(4))
    reader.send(wire.message("get", **GET))
    writer.send(wire.message("setKey", **SET))
    watcher.send(wire.message("watch", **WATCH | {"timeout_ms": 5000}))
    plain.send(wire.message("setKey", key=b"plain", value=b"v"))
    assert await watcher.replies() == []

    edge.server.step_aside(lambda: REFUSAL)

    answers = [(await line.replies(1))[0].response for line in (reader, writer, watcher)]
    assert [answer.error_code for answer in answers] == ["UNAVAILABLE", "TIMEOUT", "UNAVAILABLE"]
    assert answers[0].leader_endpoint == "kv-2:9090"
    edge.routing.hold_reads = edge.routing.hold_writes = False
    edge.routing.release_reads()
    edge.routing.release_writes()
    assert (await plain.replies(1))[0].response.success
    assert await reader.replies() == await writer.replies() == []
    assert (await reader.call("get", **GET)).error_code is None
    assert (await writer.call("setKey", **SET)).leader_endpoint == "kv-2:9090"
    assert edge.defects == []


async def test_watch_that_comes_back_on_a_new_connection_is_served(edge):
    """Clients close the connection of a watch that has failed, also behind a port-forward."""
    edge.server.step_aside(lambda: REFUSAL)

    assert [(await edge.line().call("watch", **WATCH)).success for _ in range(2)] == [False, True]
