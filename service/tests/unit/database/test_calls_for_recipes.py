"""The parts of the byte-level client from which recipes are made."""

from __future__ import annotations

import asyncio
import math

import pytest

import kvorum
from kvorum.core.cluster_version import NEWEST
from kvorum_client import toolkit
from tests.unit.database.simulation import simulated


async def write(client, value):
    async with client.transaction() as tr:
        if value is None:
            tr.delete("k")
        else:
            tr.set("k", value)
    return tr.committed_version


@simulated
async def test_transaction_reads_at_the_version_that_it_is_given(site):
    """It conflicts with what was written since, and the version cannot be changed."""
    client = site.connect("a").client
    version = await write(client, "old")
    await write(client, "new")
    tr = client.transaction()
    with pytest.raises(kvorum.InvalidRequestError, match="whole number"):
        tr.set_read_version("1")
    tr.set_read_version(version)
    assert await tr.get("k") == b"old"
    with pytest.raises(kvorum.InvalidRequestError, match="before any read"):
        tr.set_read_version(version)
    tr.set("other", "1")
    with pytest.raises(kvorum.ConflictError) as caught:
        await tr.commit()
    assert caught.value.transient
    assert not kvorum.InvalidRequestError("").transient


@pytest.mark.parametrize("reads", [False, True])
@pytest.mark.parametrize("later", [[], ["again"], [None]])
@simulated
async def test_version_of_a_required_key_changes_no_outcome(site, later, reads):
    """The commit succeeds if the key is there, whatever happened to it, and whatever else was read."""
    client = site.connect("a").client
    version = await write(client, "first")
    for value in later:
        await write(client, value)
    tr = client.transaction()
    if reads:
        await tr.get("other")
    tr.require("k", otherwise=kvorum.LeaseLostError("gone"), seen_at=version)
    tr.set("effect", "1")
    if later == [None]:
        with pytest.raises(kvorum.LeaseLostError):
            await tr.commit()
    else:
        await tr.commit()
    assert await client.exists("effect") == (later != [None])


@simulated
async def test_kept_lease_lasts_until_it_is_stopped_or_given_up(site):
    """The first lets it run out, the second ends it at once."""
    client = site.connect("a").client
    stopped, given_up = [await kvorum.KeptLease.grant(client, 2) for _ in range(2)]
    await asyncio.sleep(7)
    assert (stopped.ended, len(await client.list_leases())) == (False, 2)
    stopped.stop()
    await given_up.give_up()
    assert (stopped.ended, [lease.lease_id for lease in await client.list_leases()]) == (True, [stopped.id])
    await asyncio.sleep(4)
    assert await client.list_leases() == []


@simulated
async def test_transaction_tells_times_left_and_counts_without_a_conflict(site):
    """Times are those of now, over several requests; own writes don't count in them."""
    client = site.connect("a").client
    assert client.cluster_version is None
    await client.set("stays", "1")
    tr = client.transaction()
    assert (await tr.snapshot.count(), tr.has_writes) == (1, False)
    await client.set("ends", "1", ttl_s=600)
    tr.set("own", "1")
    assert await tr.ttl_many(["own"] * 1000 + ["stays", "ends"]) == [None] * 1000 + [
        math.inf,
        pytest.approx(600, abs=2),
    ]
    assert (await tr.snapshot.count(), tr.has_writes) == (2, True)
    await tr.commit()
    assert tr.cluster_version == client.cluster_version == NEWEST


@simulated
async def test_key_ends_with_the_lease_of_a_lock(site):
    """A semaphore's permit names all holders."""
    db = site.connect("a")
    lock = toolkit.new_lock(db, "job", toolkit.SEMAPHORE, ttl=10, permits=2)
    assert lock.lease_id is None
    async with lock, kvorum.AsyncSemaphore(db, "job", 2).permit() as other:
        await db.client.set("k", "1", lease=lock.lease_id)
        assert [holder.token for holder in await lock.holders()] == [lock.token, other.token]
    assert not await db.client.exists("k")
