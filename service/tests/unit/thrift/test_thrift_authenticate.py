"""authenticate with the token of a pod: who that is may change while the connection is open, and ends by itself."""

from __future__ import annotations

import time
from functools import partial

import pytest

from kvorum.security.accounts import Account, Grant, hash_of
from kvorum.security.service_accounts import ServiceAccounts
from kvorum_idl import WatchRange
from tests.support.edge_calls import close
from tests.support.waiting import eventually
from tests.unit.security.pod_tokens import FIRST_PUBLIC, ISSUER, token


@pytest.fixture
def closed(edge, tmp_path):
    """The edge of a closed cluster that recognises pods; call it with its users."""
    accounts = ServiceAccounts("kvorum", tmp_path / "keys.json")
    accounts.take(ISSUER, [FIRST_PUBLIC])
    edge.server.edge.service_accounts = accounts
    close(edge)
    return partial(close, edge)


async def test_service_account_becomes_a_user(edge, line, closed, wire) -> None:
    """The refusal names the command for that; then the connection that has shown the token may read."""
    reply = await denied(edge, line, wire.message("authenticate", token=token()))
    assert "kvorum user add NAME --service-account shop/web" in reply.error
    assert (await line.call("get", key=b"k")).error_code == "UNAUTHENTICATED"
    closed(shop=Account(grants=(Grant("read"),), service_accounts=("shop/web",)))
    assert (await line.call("get", key=b"k")).error_code is None
    assert (await line.call("setKey", key=b"k", value=b"v")).error_code == "PERMISSION_DENIED"
    assert (await line.call("authenticate", token=token())).user == "shop"


async def test_token_with_the_line_break_of_its_file_is_told_so(edge, line, closed, wire) -> None:
    """A new token would not help."""
    assert "line break" in (await denied(edge, line, wire.message("authenticate", token="kvorum_abc\n"))).error


async def is_unauthenticated(line) -> bool:
    return (await line.call("get", key=b"k")).error_code == "UNAUTHENTICATED"


async def test_its_rights_end_with_the_token(edge, line, closed) -> None:
    """Unless a newer one was shown."""
    closed(shop=Account(grants=(Grant("read"),), service_accounts=("shop/web",)))
    other = edge.line()
    assert (await line.call("authenticate", token=token(exp=int(time.time()) + 60))).success
    assert (await other.call("authenticate", token=token(exp=int(time.time()) + 60))).success
    assert (await other.call("authenticate", token=token())).success
    edge.now += 90
    await eventually(partial(is_unauthenticated, line))
    assert (await other.call("get", key=b"k")).error_code is None


async def test_its_rights_end_with_its_pod(edge, line, closed, tmp_path) -> None:
    """Once the API server has said so; other tokens of the ServiceAccount count on."""
    closed(shop=Account(grants=(Grant("read"),), service_accounts=("shop/web",)))
    accounts = edge.server.edge.service_accounts = ServiceAccounts("kvorum", tmp_path / "other.json", reviewed=True)
    accounts.take(ISSUER, [FIRST_PUBLIC])
    other = edge.line()
    assert (await line.call("authenticate", token=token(jti="gone"))).success
    assert (await other.call("authenticate", token=token(jti="kept"))).success
    accounts.end(next(iter(accounts.shown)))
    await eventually(partial(is_unauthenticated, line))
    assert (await other.call("get", key=b"k")).error_code is None


async def denied(edge, line, message: bytes):
    """The answer to a token that gives no rights; it comes late."""
    line.send(message)
    assert not await line.replies()
    edge.fire()
    (reply,) = await line.replies(1)
    assert not reply.response.success
    return reply.response


async def test_nobody_has_rights_before_this_node_knows_all_changes(edge, line) -> None:
    """One that was away has old records, and would let in who was thrown out meanwhile."""
    edge.routing.hold_reads = True
    edge.routing.recent_after = edge.now
    edge.now += 1
    close(edge, anonymous=Account(grants=(Grant("write"),)))
    assert (await line.call("setKey", key=b"k", value=b"v")).error_code == "UNAVAILABLE"
    edge.routing.release_reads()
    assert (await line.call("setKey", key=b"k", value=b"v")).success


async def test_node_that_has_just_started_does_not_call_a_new_token_wrong(edge, line, wire) -> None:
    """It looks again when it has caught up."""
    waiting = []
    edge.routing.knows = lambda pending, *_: waiting.append(pending)
    close(edge)
    line.send(wire.message("authenticate", token="secret"))
    assert not await line.replies()
    close(edge, ana=Account(tokens=(hash_of("secret"),)))
    waiting[-1].serve()
    (reply,) = await line.replies(1)
    assert reply.response.user == "ana"


def fall_behind(edge) -> None:
    edge.routing.recent_after = edge.now


def outlive_token(edge) -> None:
    edge.now += 86_400


def revoke(edge) -> None:
    close(edge, shop=Account(service_accounts=("shop/web",)))


@pytest.mark.parametrize(
    ("lose_rights", "cause"),
    [(fall_behind, "has not heard a leader"), (outlive_token, "token of this client ended"), (revoke, "were changed")],
)
async def test_waiting_calls_are_told_why_their_rights_ended(edge, line, closed, wire, lose_rights, cause) -> None:
    """A read and a shared watch. Their code makes a client ask again."""
    closed(shop=Account(grants=(Grant("read"),), service_accounts=("shop/web",)))
    assert (await line.call("authenticate", token=token())).success
    edge.routing.hold_reads = True
    line.send(wire.message("watch", 1, ranges=[WatchRange(b"a", b"b")], from_version=0, watch_id=1))
    line.send(wire.message("get", 2, key=b"k"))
    assert not await line.replies()

    lose_rights(edge)

    await eventually(lambda: line.connection.idle)
    refusals = [reply.response for reply in await line.replies(2)]
    assert [(each.error_code, cause in each.error) for each in refusals] == [("UNAVAILABLE", True)] * 2
