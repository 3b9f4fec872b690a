"""Leases on three real nodes: none ends early, and all end, whoever leads. How soon: sim/test_time_bounds.py."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from typing import TYPE_CHECKING

import pytest

from kvorum_client import KvorumClient, LeaseNotFoundError, UnavailableError
from tests.support.waiting import PATIENCE_S, eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster

pytestmark = pytest.mark.process

CLIENTS = 16
LEASES_EACH = int(os.environ.get("KVORUM_TEST_LEASES_EACH", "12"))
TTL_S = float(os.environ.get("KVORUM_TEST_LEASE_TTL_S", "8"))
"""For a longer run: 625 leases each, 10,000 in all, of 170 seconds; it takes some eight minutes."""
AT_ONCE = 16
"""Calls of one client that are under way together."""
LEADER_KILLS = 3


def client_of(cluster: Cluster, first: int = 0) -> KvorumClient:
    endpoints = [node.endpoint for node in cluster.nodes]
    turned = first % len(endpoints)
    return KvorumClient([*endpoints[turned:], *endpoints[:turned]], timeout_s=30.0)


class Holder:
    """A client that keeps some leases alive, one key each, and knows until when each must live."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        self.client = client_of(cluster, number)
        self.number = number
        self.safe_until: dict[int, float] = {}
        self.keys: dict[int, bytes] = {}
        self.renewals = 0
        self.too_late = 0
        """Leases that this busy machine did not renew in time; they may end."""

    async def hold(self, stopping: asyncio.Event) -> None:
        """Grant and bind, but first renew whatever has used a quarter of its time, until told to stop."""
        granted = 0
        while not stopping.is_set():
            soonest = sorted(self.safe_until, key=self.safe_until.__getitem__)[:AT_ONCE]
            due = [lease for lease in soonest if self.safe_until[lease] < time.monotonic() + TTL_S * 3 / 4]
            if due:
                await asyncio.gather(*(self._renew(lease) for lease in due))
            elif granted < LEASES_EACH:
                numbers = range(granted, min(granted + AT_ONCE, LEASES_EACH))
                await asyncio.gather(*(self._grant(number) for number in numbers))
                granted = numbers.stop
            else:
                await asyncio.sleep(TTL_S / 100)

    async def _grant(self, number: int) -> None:
        sent = time.monotonic()
        lease = await self.client.grant_lease(TTL_S)
        key = b"holder/%02d/%03d" % (self.number, number)
        await self.client.set(key, b"%d" % lease, lease=lease)
        self.safe_until[lease], self.keys[lease] = sent + TTL_S, key

    async def _renew(self, lease: int) -> None:
        sent = time.monotonic()
        try:
            ttl_s = await self.client.renew_lease(lease)
        except LeaseNotFoundError:
            assert time.monotonic() >= self.safe_until[lease], f"lease {lease} ended early"
            self.too_late += 1
            del self.safe_until[lease], self.keys[lease]
            return
        except UnavailableError:
            return  # the next renewal may still come in time
        assert ttl_s == TTL_S
        self.safe_until[lease] = sent + ttl_s
        self.renewals += 1


@pytest.mark.extended
async def test_no_lease_ends_early_while_leaders_die_and_all_end_afterwards(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Sixteen clients renew through three kills of the leader; then they stop, and every key goes."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    stopping = asyncio.Event()
    holders = [Holder(cluster, number) for number in range(CLIENTS)]
    tasks = [asyncio.create_task(holder.hold(stopping)) for holder in holders]

    async def renewed(more: int) -> None:
        wanted = sum(holder.renewals for holder in holders) + more

        async def enough() -> bool:
            for task in tasks:
                if task.done():
                    task.result()
            return sum(holder.renewals for holder in holders) >= wanted

        await eventually(enough, "more renewals", PATIENCE_S + TTL_S + LEASES_EACH)

    await renewed(CLIENTS * LEASES_EACH)
    for _ in range(LEADER_KILLS):
        killed = await cluster.leader()
        killed.kill()
        await renewed(2 * CLIENTS * LEASES_EACH)
        killed.start()
        await cluster.ready()
    stopping.set()
    await asyncio.gather(*tasks)
    last = max(until for holder in holders for until in holder.safe_until.values())
    expected = {key for holder in holders for key in holder.keys.values()}
    async with client_of(cluster) as reader:
        while (pairs := await reader.get_range(b"holder/", b"holder0")) and time.monotonic() < last + 60:
            now = time.monotonic()
            missing = expected - {pair.key for pair in pairs}
            for holder in holders:
                for lease, key in holder.keys.items():
                    assert key not in missing or now >= holder.safe_until[lease], f"{key!r} ended early"
            await asyncio.sleep(0.05)
        took = time.monotonic() - last
    for holder in holders:
        await holder.client.close()
    renewals = sum(holder.renewals for holder in holders)
    sys.stdout.write(f"{len(expected)} leases, {renewals} renewals, all gone {took:.1f} s after their time\n")
    assert sum(holder.too_late for holder in holders) < len(expected) / 4
    assert not pairs
    await cluster.same_state()


@pytest.mark.extended
async def test_ten_thousand_keys_end_at_one_version_and_those_written_since_stay(
    make_cluster: Callable[..., Cluster],
) -> None:
    """A watcher of the history sees all of them or none; keys that somebody has taken over are not touched."""
    cluster = make_cluster()
    await cluster.serve()
    async with client_of(cluster) as client:
        lease = await client.grant_lease(120)
        for start in range(0, 10_000, 2000):
            transaction = client.transaction()
            for number in range(start, start + 2000):
                transaction.set(b"many/%05d" % number, b"v", lease=lease)
            await transaction.commit()
        await client.set(b"many/00007", b"mine")
        await client.delete(b"many/00008")
        (info,) = await client.list_leases()
        assert (info.lease_id, info.keys) == (lease, 10_000)
        revoked = asyncio.create_task(client.revoke_lease(lease))
        seen = set()
        while not revoked.done():
            seen.add(len(await client.get_range(b"many/", b"many0")))
        await revoked
        assert seen <= {9999, 1}
        assert [tuple(pair) for pair in await client.get_range(b"many/", b"many0")] == [(b"many/00007", b"mine")]
    await cluster.same_state()


async def test_keys_with_a_time_of_their_own_survive_a_dead_leader_and_then_end(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Rewriting a key gives it its time again; the next leader goes on with the clock in the log."""
    cluster = make_cluster(patient=False)
    await cluster.serve()
    async with client_of(cluster) as client:
        for number in range(200):
            await client.set(b"session/%d" % number, b"v", ttl_s=3)
        sent = time.monotonic()
        await client.set(b"session/0", b"again", ttl_s=6)
        (await cluster.leader()).kill()
        await cluster.ready()
        while time.monotonic() < sent + 6:
            assert await client.get(b"session/0") == b"again" or time.monotonic() >= sent + 6
            await asyncio.sleep(0.1)

        async def gone() -> bool:
            return not await client.get_range(b"session/", b"session0")

        await eventually(gone, "all sessions end")
    cluster.start()
    await cluster.same_state()
