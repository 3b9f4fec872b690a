"""The store of py-key-value, called directly."""

import asyncio

import pytest

from kvorum_client.backends.connection import shared_database
from kvorum_client.backends.key_value import KvorumStore


async def test_every_call_of_the_store(url):
    """Collections are apart, values may be above the limit, and nothing is left."""
    store, large = KvorumStore(url), {"text": "x" * 5_000_000}
    await store.put_many(["a", "b"], [{"n": 1}, large], collection="one", ttl=3600)
    await store.put("a", {"n": 2}, collection="one:two")
    await store.put("a", {"n": 3})
    assert await store.get_many(["b", "c", "a"], collection="one") == [large, None, {"n": 1}]
    assert await store.ttl("a", collection="one") == ({"n": 1}, pytest.approx(3600, abs=300))
    assert await store.ttl("a") == ({"n": 3}, None)
    assert await store.collections() == ["default_collection", "one", "one:two"]
    assert (await store.keys("one"), await store.keys("one", limit=1)) == (["a", "b"], ["a"])
    assert (await store.delete("a"), await store.delete("a")) == (True, False)
    assert await store.delete_many(["a", "c"], collection="one") == 1
    assert (await store.destroy_collection("one"), await store.destroy_collection("one")) == (True, False)
    assert await store.get("a", collection="one:two") == {"n": 2}
    assert await store.destroy()
    await store.put("short", {"n": 4}, ttl=0.05)
    await asyncio.sleep(0.05)
    assert await store.get("short") is None
    while shared_database(url).count():
        await asyncio.sleep(0.05)
