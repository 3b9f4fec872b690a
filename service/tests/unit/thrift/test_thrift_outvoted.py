"""What the edge of an outvoted node refuses, and what it still tells."""

import pytest

import kvorum_idl
from kvorum.core.codec import encode_set
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.accounts import Account, Grant, hash_of
from kvorum_idl.methods import METHODS, CallKind
from tests.support.edge_calls import close
from tests.unit.thrift.conftest import message

OUTVOTED = Refusal(ErrorCode.UNAVAILABLE, "outvoted", 2, "kv-2:9090")
OF_DATA = [name for name, kind in METHODS.items() if kind is not CallKind.LOCAL] + ["getCommittedVersion"]
WATCH = {"ranges": [kvorum_idl.WatchRange()], "timeout_ms": 5000}


def outvote(edge):
    edge.routing.bar = OUTVOTED
    for end_calls in edge.routing.on_bar:
        end_calls(OUTVOTED)


@pytest.mark.parametrize("is_known", [True, False], ids=["old connection", "new connection"])
@pytest.mark.parametrize("together", [1, 3], ids=["lone way", "general way"])
async def test_every_call_of_data_is_refused_each_time(edge, wire, is_known, together):
    """The connection is served again when the verdict ends."""
    line = edge.line()
    assert (await line.call("setKey", key=b"k", value=b"v")).success
    assert (await line.call("get", key=b"k")).found
    outvote(edge)
    line = line if is_known else edge.line()

    for method in OF_DATA * 2:
        line.send(wire.message(method) * together)
        assert {reply.response.error_code for reply in await line.replies(together)} == {"UNAVAILABLE"}, method

    assert (len(edge.routing.proposed), edge.defects) == (1, [])
    edge.routing.bar = None
    assert (await line.call("get", key=b"k")).found


async def test_open_reads_and_watches_end_before_the_next_change(edge, wire):
    """So does a call that waits behind one of them."""
    reader, watcher, sharer = (edge.line() for _ in range(3))
    watcher.send(wire.message("watch", from_version=0, **WATCH) + wire.message("setKey", key=b"late", value=b"v"))
    sharer.send(b"".join(wire.message("watch", from_version=0, watch_id=n, **WATCH) for n in range(1, 200)))
    while len(sharer.connection.shared_watches().calls) < 199:
        assert await sharer.replies() == []
    edge.routing.hold_reads = True
    reader.send(wire.message("get", key=b"k"))

    outvote(edge)
    edge.routing.release_reads()
    edge.routing.apply(encode_set(b"", b"k", b"v"))

    replies = [*await reader.replies(1), *await watcher.replies(2), *await sharer.replies(199)]
    assert replies[0].response.leader_endpoint == "kv-2:9090"
    assert {each.response.error_code for each in replies} == {"UNAVAILABLE"}
    assert (edge.routing.proposed, edge.defects) == ([], [])


async def test_its_accounts_deny_nobody_for_good(edge, line):
    """They may be wrong too. A wrong token still waits for its answer."""
    close(edge, ana=Account(grants=(Grant("read", None, b"a", b"b"),), tokens=(hash_of("secret"),)))
    outvote(edge)

    assert (await line.call("authenticate", token="secret")).success
    assert (await line.call("get", key=b"z")).error_code == "UNAVAILABLE"
    line.send(message("authenticate", token="lost with its account"))
    assert await line.replies() == []
    edge.fire()
    assert (await line.replies(1))[0].response.error_code == "UNAVAILABLE"


async def test_status_is_told(edge, line):
    """Clients find the other nodes by it."""
    outvote(edge)

    for method in ("getStatus", "getClusterHealth", "getNodeInfo", "getDatabaseStats"):
        assert (await line.call(method)).success, method
