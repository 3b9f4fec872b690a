"""Today's client asks a real earlier node for what that cannot do."""

from __future__ import annotations

import asyncio

import pytest

import kvorum
from kvorum_client import KvorumClient, KvorumError
from kvorum_client.backends.cache import Cache
from kvorum_client.errors import NotOfferedError
from tests.releases.released import FIRST, SECOND, SEVENTH, alone


@pytest.mark.extended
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


@pytest.mark.extended
def test_memory_cache_names_the_upgrade_and_the_durable_one_works(make_cluster) -> None:
    """Reads and writes alike."""
    with kvorum.connect(f"{alone(make_cluster(1), SEVENTH)}?timeout=30") as db:
        cache = Cache(db, in_memory=True)
        for call in (lambda: cache.get("k"), lambda: cache.set("k", 1), cache.clear) * 2:
            with pytest.raises(NotOfferedError, match=r"upgrade all nodes to kvorum 0\.8\.0"):
                call()
        assert Cache(db).set("k", 1)


@pytest.mark.extended
def test_subscription_needs_no_new_call(make_cluster) -> None:
    """Its second run resumes."""
    seen = []

    def handle(tr, change):
        seen.append(change.value)
        if not change.cleared:
            subscription.stop()

    with kvorum.connect(f"{alone(make_cluster(1), SECOND)}?timeout=30") as db:
        for price in (3, 4):
            db.set(("price", "tea"), price)
            subscription = kvorum.Subscription(db, "report", "price")
            subscription.run(handle)
    assert seen == [None, 3, 4]
