"""A store that reaches its quota takes deletes only, on every node, and everything again once they gave space back."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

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
