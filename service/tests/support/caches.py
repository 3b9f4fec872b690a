"""Fills memory caches of any name."""

from __future__ import annotations

import kvorum
from kvorum_client.tuples import pack


async def use_cache(url, *name, writes=1, **budget):
    """Write the keys 0, 1 and so on, with 1,000 bytes each. Then make one hit and two misses."""
    async with kvorum.connect_async(url) as db:
        calls, cache = db.client.cache, pack(name)
        keys = [b"%d" % number for number in range(writes)]
        await calls.write({"cache": cache, "type": "SET", "keys": keys, "values": [bytes(1000)] * writes, **budget})
        await calls.read("cacheGet", {"cache": cache, "keys": [keys[-1], b"no", b"nor"]})
