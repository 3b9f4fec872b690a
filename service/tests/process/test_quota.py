"""A store that reaches its quota takes deletes only, on every node, and everything again once they gave space back."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

from kvorum_client import KvorumClient, QuotaExceededError
from kvorum_client._base.reserve import Reserved
from tests.support.waiting import eventually
from tests.support.wire import delete_key, set_key

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster

SETTINGS = """
[quota]
soft_limit_bytes = 6000000
[mvcc]
retention_seconds = 1
[rocksdb]
write_buffer_size_mb = 1
"""
VALUE_BYTES = 200_000


async def test_full_quota_lets_deletes_pass_and_ends_by_itself(make_cluster: Callable[..., Cluster]) -> None:
    """Few large values: neither their number nor that of the deletes makes anybody clean up, only the quota does."""
    cluster = make_cluster(settings=SETTINGS)
    leader = await cluster.serve()
    follower, _ = await cluster.followers()
    keys: list[bytes] = []

    async def refused() -> bool:
        key = b"key%d" % len(keys)
        reply = await follower.call(set_key(key, random.Random(key).randbytes(VALUE_BYTES)))
        if reply.ok:
            keys.append(key)
        else:
            assert reply.code == "QUOTA_EXCEEDED"
        return not reply.ok

    await eventually(refused, "the quota is reached", pause=0.0)
    metrics = leader.metrics()
    assert metrics["kvorum_backend_size_bytes"] >= metrics["kvorum_backend_quota_bytes"] == 6_000_000
    for key in keys:
        assert (await follower.call(delete_key(key))).ok

    async def accepted() -> bool:
        return (await follower.call(set_key(b"again", b"v"))).ok

    await eventually(accepted, "writes are taken again", pause=0.2)

    async def small() -> bool:
        return all(node.metrics()["kvorum_backend_size_bytes"] < 6_000_000 for node in cluster.nodes)

    await eventually(small, "every node has cleaned up", pause=0.2)


async def test_reserve_is_bounded_and_its_end_is_left_to_sessions(make_cluster: Callable[..., Cluster]) -> None:
    """The store frees nothing within the retention. Its quota is small, so the reserve is 8 MiB."""
    cluster = make_cluster(settings="[quota]\nsoft_limit_bytes = 500000\n[rocksdb]\nwrite_buffer_size_mb = 1")
    leader = await cluster.serve()
    follower, _ = await cluster.followers()
    values = random.Random(0)

    async def refused() -> bool:
        return not (await follower.call(set_key(b"probe", b""))).ok

    # No large write may be under way when the store is found full: it would count twice, and later refill the reserve.
    assert (await follower.call(set_key(b"filler", values.randbytes(2 << 20)))).ok
    await eventually(refused, "the quota is reached")
    taken = dict.fromkeys(("work", "acks", "sessions"), 0)
    async with KvorumClient([follower.endpoint], timeout_s=60) as client:

        async def fill(part: str) -> None:
            with Reserved(part):
                while await client.set_if_absent(f"{part}{taken[part]}", values.randbytes(VALUE_BYTES // 4)):
                    taken[part] += 1

        for part in taken:
            with pytest.raises(QuotaExceededError):
                await fill(part)
    async with KvorumClient([leader.endpoint]) as client:
        assert (await client.status(leader.endpoint)).store_full == "quota"

    metrics = leader.metrics()
    assert metrics["kvorum_backend_reserve_bytes"] == 8 << 20
    assert all(taken.values())
    assert sum(taken.values()) * VALUE_BYTES // 4 < 10 << 20  # the reserve and the workers' floors
