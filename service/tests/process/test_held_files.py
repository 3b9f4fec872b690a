"""A slow backup keeps replaced tables on the disk. They count as held, and `kvorum reclaim` waits for them."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvorum.admin.client import AdminClient, AdminError
from kvorum.core.engines import ENGINES
from tests.support.harness import kvorum
from tests.support.tools import as_params
from tests.support.waiting import eventually
from tests.support.wire import set_key

VALUES = 40
VALUE_BYTES = 500_000
"""Together more than the buffers of a socket take."""


@pytest.mark.extended
@pytest.mark.parametrize("engine", as_params(ENGINES))
async def test_reclaim_waits_for_a_backup_until_its_reader_has_gone(make_cluster, engine) -> None:
    """The deleted value is in no table once the reclaim has succeeded."""
    cluster = make_cluster(1, "[mvcc]\nretention_seconds = 1\n").alone()
    cluster.nodes[0].environment["KVORUM_DATABASE__ENGINE"] = engine
    node = await cluster.serve()
    admin, chance = AdminClient([node.http_endpoint], 60), random.Random(1)
    secret = chance.randbytes(64)

    def is_secret_in_a_table() -> bool:
        return any(secret in file.read_bytes() for file in cluster.data_directory(0).rglob("*.sst"))

    async def is_past_retention() -> bool:
        figures = node.metrics()
        return figures["kvorum_backend_compacted_revision"] >= figures["kvorum_backend_revision"]

    assert (await node.call(set_key(b"secret", secret))).ok
    for number in range(VALUES):
        assert (await node.call(set_key(b"%d" % number, chance.randbytes(VALUE_BYTES)))).ok
    admin.post("/admin/reclaim", {})

    with admin.open("GET", "/snapshot") as backup:
        assert (await node.call(set_key(b"secret", b"other"))).ok
        await eventually(is_past_retention, "the watermark has passed the writes")
        assert (await asyncio.to_thread(kvorum, "reclaim", "-e", node.endpoint, "--timeout", "1")).returncode == 5
        with pytest.raises(AdminError, match="has not advanced within 1 s"):
            admin.post_long("/admin/reclaim", {"timeout_s": 1, "while_advancing": True}, print)

        def leave_when_named(progress) -> None:
            if "a backup" in (progress["waits_for"] or "") and not backup.closed:
                figures = node.metrics()
                assert figures["kvorum_backend_held_bytes"] >= VALUES * VALUE_BYTES
                assert figures["kvorum_backend_size_bytes"] < 1.5 * VALUES * VALUE_BYTES
                backup.close()

        admin.post_long("/admin/reclaim", {}, leave_when_named)
        assert backup.closed
    assert not is_secret_in_a_table()
