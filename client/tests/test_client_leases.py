"""Leases and times to live: what the client sends, and what it makes of the answers."""

from __future__ import annotations

import asyncio

import pytest

import kvorum_idl
from kvorum_client import InvalidRequestError, KvorumClient, LeaseInfo, LeaseNotFoundError
from kvorum_client.database.locks.aio import AsyncLease


@pytest.fixture
def node(nodes):
    """One scripted node."""
    return nodes[0]


async def test_life_of_a_lease(node) -> None:
    """Ids are numbers, times are seconds, and a write names the lease."""
    node.on("grantLease", {"success": True, "lease_id": 7, "ttl_ms": 2500})
    node.on("renewLease", {"success": True, "ttl_ms": 2500})
    node.on("atomicCommit", {"success": True, "committed_version": 9})
    async with KvorumClient([node.endpoint]) as client:
        lease = await client.grant_lease(2.5)
        assert (lease, await client.renew_lease(lease)) == (7, 2.5)
        await client.set(b"k", b"v", lease=lease)
        await client.set(b"k", b"v", ttl_s=1.0001)
        await client.set(b"k", b"v")
        transaction = client.transaction()
        transaction.set(b"k", b"v", lease=lease)
        transaction.set_versionstamped_key(b"q" + bytes(10), b"v", lease=lease)
        transaction.set(b"k", b"v", ttl_s=60)
        await transaction.commit()
        await client.revoke_lease(lease)
    requests = dict(node.calls)
    assert (requests["grantLease"].ttl_ms, requests["revokeLease"].lease_id) == (2500, 7)
    ends = [(request.lease_id, request.ttl_ms) for name, request in node.calls if name == "setKey"]
    assert ends == [(7, None), (None, 1001), (None, None)]
    ends = [(each.lease_id, each.ttl_ms) for each in requests["atomicCommit"].operations]
    assert ends == [(7, None), (7, None), (None, 60_000)]


async def test_renewal_is_repeated_and_a_lease_that_ended_is_an_error_of_its_own(node) -> None:
    """A lost leader costs a moment, not the lease; that it is gone is certain."""
    unavailable = {"success": False, "error": "no leader", "error_code": "UNAVAILABLE"}
    gone = {"success": False, "error": "ended", "error_code": "LEASE_NOT_FOUND"}
    node.on("renewLease", [unavailable, {"success": True, "ttl_ms": 1000}, gone])
    node.on("setKey", gone)
    async with KvorumClient([node.endpoint]) as client:
        assert await client.renew_lease(7) == 1.0
        with pytest.raises(LeaseNotFoundError) as caught:
            await client.renew_lease(7)
        assert caught.value.outcome_known
        with pytest.raises(LeaseNotFoundError):
            await client.set(b"k", b"v", lease=7)


async def test_leases_are_listed_to_the_end(node) -> None:
    """Page by page, each after the last lease of the one before."""

    def page(request) -> dict[str, object]:
        after = request.after or 0
        rows = [{"lease_id": after + 1, "ttl_ms": 1500, "keys": after}]
        return {"leases": [_lease(**row) for row in rows], "success": True, "has_more": after < 2}

    node.on("listLeases", page)
    async with KvorumClient([node.endpoint]) as client:
        assert await client.list_leases() == [LeaseInfo(1, 1.5, 0), LeaseInfo(2, 1.5, 1), LeaseInfo(3, 1.5, 2)]


def _lease(**fields: int) -> object:
    return kvorum_idl.LeaseInfo(**fields)


async def test_flawed_arguments_are_refused_before_anything_is_sent(node) -> None:
    """At once, and in the words of the caller."""
    async with KvorumClient([node.endpoint]) as client:
        for problem, fields in (
            (InvalidRequestError, {"lease": 1, "ttl_s": 1}),
            (InvalidRequestError, {"ttl_s": 0}),
            (InvalidRequestError, {"ttl_s": float("nan")}),
            (InvalidRequestError, {"ttl_s": float("inf")}),
            (TypeError, {"ttl_s": "60"}),
            (TypeError, {"lease": "7"}),
        ):
            with pytest.raises(problem):
                await client.set(b"k", b"v", **fields)
            with pytest.raises(problem):
                client.transaction().set(b"k", b"v", **fields)
    assert node.names() == []


async def test_lease_outlives_a_node_that_hangs(nodes) -> None:
    """Another node renews it, long before its time is over."""
    granted = {"success": True, "lease_id": 7, "ttl_ms": 900}
    hung = asyncio.Event()
    for node in nodes:
        node.on("grantLease", granted)
        node.on("renewLease", {"success": True, "ttl_ms": 900})

    async def hangs(_request) -> dict[str, object]:
        await hung.wait()
        return granted

    async with KvorumClient([node.endpoint for node in nodes]) as client:
        async with AsyncLease(client, 0.9):
            (leader,) = (node for node in nodes if node.count("grantLease"))
            leader.on("renewLease", hangs)
            await asyncio.sleep(2)
        hung.set()
    assert leader.count("renewLease")
