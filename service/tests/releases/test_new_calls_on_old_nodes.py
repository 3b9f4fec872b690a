"""Today's client asks a real earlier node for what that cannot do."""

from __future__ import annotations

import asyncio

import pytest

from kvorum_client import KvorumClient, KvorumError
from tests.releases.released import FIRST, SECOND, alone


@pytest.mark.parametrize("release", [FIRST, SECOND], ids=str)
async def test_new_calls_say_that_the_node_is_too_old_and_do_nothing(release, make_cluster) -> None:
    """Other calls on the same connection go on."""
    endpoint = alone(make_cluster(1), release).removeprefix("kvorum://")
    async with KvorumClient([endpoint], connections_max=1, timeout_s=30) as client:
        await client.set("k", "v")
        for call in (
            lambda: client.increment("n"),
            lambda: client.compare_and_set("k", "other", "new"),
            lambda: client.set("k", "new", keep_ttl=True),
            lambda: client.remove("k"),
            lambda: client.expire("k", 1),
            lambda: client.ttl("k"),
            lambda: client.get_many(["k"]),
            client.count,
        ):
            refused = asyncio.ensure_future(call())
            await asyncio.create_task(client.set("beside", "v"))
            with pytest.raises(KvorumError, match="upgrade all members"):
                await refused
        assert await client.get_range() == [(b"beside", b"v"), (b"k", b"v")]
