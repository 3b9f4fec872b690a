"""What the right to write does not allow: to read by asking what fits, and to delete through a lease."""

from __future__ import annotations

import pytest

from kvorum.core.cluster_version import ACCESS_CONTROL, encode_version
from kvorum.core.entries import Entry, EntryKind
from kvorum.security.access import proof_of_token
from kvorum.security.accounts import Account, Grant, hash_of
from kvorum.security.service_accounts import ServiceAccounts
from kvorum.thrift.budget import STRANGERS_BYTES_MAX
from kvorum_idl import Operation
from tests.support.edge_calls import close
from tests.unit.thrift.conftest import message

MINE = Grant("write", None, b"mine/", b"mine0")
OURS = Grant("write", None, b"ours/", b"ours0")


def user(*grants: Grant) -> Account:
    return Account(grants=grants, tokens=(hash_of("secret"),))


async def commit(line, *operations: Operation) -> str | None:
    reply = await line.call("atomicCommit", read_version=0, operations=list(operations), read_conflict_keys=[])
    return reply.error_code


@pytest.mark.parametrize("telling", ["COMPARE_AND_CLEAR", "APPEND_IF_FITS", "BYTE_MIN", "BYTE_MAX"])
async def test_operations_that_tell_of_the_value_need_to_read_it(edge, line, telling) -> None:
    """The length of what they make can be found out by what fits; integers have that of the operand."""
    close(edge, anonymous=Account(grants=(MINE,)))
    for name in ("ADD", "MIN", "MAX", "AND", "OR", "XOR"):
        assert await commit(line, Operation(name, b"mine/k", b"1")) is None
    assert await commit(line, Operation(telling, b"mine/k", b"1")) == "UNAUTHENTICATED"
    close(edge, anonymous=Account(grants=(MINE, MINE._replace(right="read"))))
    assert await commit(line, Operation(telling, b"mine/k", b"1")) is None


async def test_right_ends_on_an_open_connection_as_the_change_is_applied(edge, line) -> None:
    """No timer lies in between, so a revocation takes as long as its commit."""
    close(edge, ana=user(MINE))
    assert (await line.call("authenticate", token="secret")).success
    assert await commit(line, Operation("set", b"mine/k", b"1")) is None
    close(edge, ana=user(OURS))
    assert await commit(line, Operation("set", b"mine/k", b"2")) == "PERMISSION_DENIED"


async def test_lease_ends_for_those_who_may_write_all_its_keys(edge, line) -> None:
    """Also one that is nobody's, is older than the loss of a right, or belonged to a user of the same name."""
    close(edge, ana=user(MINE, OURS))
    owner, guest = edge.line(), edge.line()
    assert (await owner.call("authenticate", token="secret")).success
    lease = (await owner.call("grantLease", ttl_ms=5000)).lease_id
    for number in range(600):
        family = "other" if number == 599 else None
        bound = {"key": b"mine/%d" % number, "value": b"1", "lease_id": lease, "column_family": family}
        assert (await owner.call("setKey", **bound)).success
    assert (await guest.call("revokeLease", lease_id=lease)).error_code == "UNAUTHENTICATED"
    close(edge, ana=user(OURS, MINE._replace(family=b"")))
    reply = await owner.call("revokeLease", lease_id=lease)
    assert (reply.error_code, "may not write" in reply.error) == ("PERMISSION_DENIED", True)
    assert edge.executor.get(b"other", b"mine/599") == b"1"
    close(edge, ana=user(MINE))
    assert (await owner.call("revokeLease", lease_id=lease)).success
    assert edge.executor.get(b"other", b"mine/599") is None


async def test_lease_of_the_time_before_the_close(edge, line) -> None:
    """It belongs to everybody, its keys do not."""
    rise = Entry.create(1, 1, EntryKind.CLUSTER_VERSION, 1, encode_version(ACCESS_CONTROL))
    edge.executor.apply_group([rise])
    leases = [(await line.call("grantLease", ttl_ms=5000)).lease_id for _ in range(2)]
    for key, lease in zip((b"mine/k", b"ours/k"), leases, strict=True):
        assert (await line.call("setKey", key=key, value=b"1", lease_id=lease)).success
    close(edge, anonymous=Account(grants=(MINE,)))
    codes = [(await line.call("revokeLease", lease_id=lease)).error_code for lease in leases]
    assert codes == [None, "UNAUTHENTICATED"]
    assert [edge.executor.get(b"", key) for key in (b"mine/k", b"ours/k")] == [None, b"1"]


async def test_keys_are_bound_to_own_leases_only(edge, line) -> None:
    """Ids can be guessed; a node that has not applied the grant yet cannot know whose the lease is."""
    close(edge, ana=user(MINE), anonymous=Account(grants=(OURS,)))
    owner = edge.line()
    assert (await owner.call("authenticate", token="secret")).success
    lease = (await owner.call("grantLease", ttl_ms=5000)).lease_id
    bound = Operation("set", b"ours/k", b"1")
    for lease_id, code in ((lease, "PERMISSION_DENIED"), (lease + 1, "UNAVAILABLE")):
        assert (await line.call("setKey", key=b"ours/k", value=b"1", lease_id=lease_id)).error_code == code
        bound.lease_id = lease_id
        assert await commit(line, bound) == code
    assert (await owner.call("revokeLease", lease_id=lease)).success


async def test_strangers_displace_nobody_who_has_rights(edge, wire) -> None:
    """Memory for messages that are not complete: those without rights share some of their own."""
    close(edge, ana=user(MINE))
    part = wire.message("setKey", key=b"mine/k", value=bytes(2_000_000))[:-1]
    owner = edge.line()
    assert (await owner.call("authenticate", token="secret")).success
    owner.send(part)
    edge.now += 1  # whoever has held most for longest is closed first
    strangers = [edge.line() for _ in range(40)]
    for stranger in strangers:
        stranger.send(part)
        assert edge.server.edge.strangers.budget.used <= STRANGERS_BYTES_MAX
    assert 30 < sum(stranger.transport.closed for stranger in strangers) < 40
    assert edge.server.edge.backlog.budget.used == len(part)
    strangers[-1].connection.prove(proof_of_token("secret"))
    assert edge.server.edge.backlog.budget.used == 2 * len(part)
    owner.send(b"\x00")
    assert (await owner.replies(1))[0].response.success


async def test_a_refusal_may_quote_characters_that_utf8_lacks(edge, line, tmp_path) -> None:
    """The header of this token names a lone surrogate, which the library's error repeats."""
    close(edge, ana=user(MINE))
    accounts = edge.server.edge.service_accounts = ServiceAccounts("kvorum", tmp_path / "keys")
    accounts._keys = {"any": None}
    line.send(message("authenticate", token="eyJjcml0IjpbIlx1ZDgwMCJdfQ.e30."))
    edge.fire()

    (reply,) = await line.replies(1)
    assert "the token is not valid" in reply.response.error
