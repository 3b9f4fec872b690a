"""Whose memory caches the console and the metrics of a node show, and to whom."""

from __future__ import annotations

import asyncio

from kvorum.console.local import LocalSource
from kvorum_client import KvorumClient, Token, UnavailableError
from kvorum_client._api.inspection import Inspector
from tests.process.console_page import Page, command, started, user
from tests.support.caches import use_cache
from tests.support.waiting import eventually
from tests.unit.console.conftest import console


def listed(answer):
    return [row["name"] for row in answer.get("rows", ())]


async def series(node):
    return [name for name in await asyncio.to_thread(node.metrics) if name.startswith("kvorum_cache_hits_total")]


async def test_followers_show_the_caches_of_the_present_leader(make_cluster, monkeypatch):
    """A console that reaches only a follower says so, and shows no empty list."""
    cluster, leader = await started(make_cluster, '[console]\nkeys = "anyone"', nodes=3)
    follower, heir = await cluster.followers()
    url, page = f"{cluster.url}?timeout=60", Page.of(follower)
    await use_cache(url, "shop", "first")

    await page.until("caches", lambda found: listed(found) == ["shop/first"])
    assert (await series(leader), await series(follower)) == (['kvorum_cache_hits_total{cache="shop/first"}'], [])

    await command(leader, "leader", "move", str(cluster.nodes.index(heir)))
    await use_cache(url, "shop", "second")
    found = await page.until("caches", lambda found: listed(found) == ["shop/second"])
    assert found["leader"] == cluster.nodes.index(heir)

    async def forgotten():
        return await series(leader) == []

    await eventually(forgotten, "the former leader exports no cache")
    real = LocalSource.status_client

    def only_the_follower(source, endpoint, visitor):
        if endpoint != follower.endpoint:
            raise UnavailableError(endpoint)
        return real(source, endpoint, visitor)

    monkeypatch.setattr(LocalSource, "status_client", only_the_follower)
    async with console(f"kvorum://{follower.endpoint}") as forwarded:
        assert "does not reach it" in (await forwarded.answer("caches"))["error"]["text"]


async def test_names_of_caches_need_the_right_to_read_them(make_cluster):
    """In the console, on the client port, and in the metrics."""
    cluster, node = await started(make_cluster)
    for subspace in ("public", "shop", "secret"):
        await use_cache(cluster.url, subspace, "pages")
    assert await Page.of(node).code("caches") == "hidden"
    token = await user(node, "ana", "read shop")
    await command(node, "grant", "anonymous", "read", "public")
    await command(node, "access", "close")

    async def told(token):
        async with KvorumClient([node.endpoint], token=Token(token)) as client:
            return (await Inspector(client).overview())[1].get("caches")

    found = await Page.of(node, token).until("caches", lambda found: "rows" in found)

    assert (listed(found), found["count"]) == (["public/pages", "shop/pages"], 3)
    assert listed(await told(token)) == listed(found)
    assert await told("") is None
    assert [await Page.of(node, each).code("caches") for each in ("", "wrong")] == ["login"] * 2
    assert [name.partition('"')[2][0] for name in await series(node)] == ["#"] * 3
