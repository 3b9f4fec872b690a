"""The store of py-key-value, alone and under FastMCP servers."""

import asyncio
import contextlib
import socket

import pytest
import uvicorn
from fastmcp import Client, FastMCP
from fastmcp.exceptions import ToolError
from fastmcp.server.dependencies import get_session
from fastmcp.server.middleware.caching import ResponseCachingMiddleware
from fastmcp.server.sessions import SessionId, SessionProvider

from kvorum_client.backends.connection import shared_database
from kvorum_client.backends.key_value import KvorumStore


@contextlib.asynccontextmanager
async def client_of(mcp):
    """Serve it over HTTP."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = uvicorn.Server(uvicorn.Config(mcp.http_app(), log_level="warning", ws="none"))
        serving = asyncio.create_task(server.serve([listener]))
        try:
            async with Client(f"http://127.0.0.1:{listener.getsockname()[1]}/mcp") as client:
                yield client
        finally:
            server.should_exit = True
            await serving


async def test_replicas_of_a_server_share_sessions(url):
    """One begins it, both add to it, and the other ends it."""

    def replica():
        mcp = FastMCP("shop", session_state_store=KvorumStore(url))
        mcp.add_provider(SessionProvider())

        @mcp.tool
        async def buy(item: str, session_id: SessionId) -> list[str]:
            session = await get_session(session_id)
            await session.set("cart", [*await session.get("cart", []), item])
            return await session.get("cart")

        return client_of(mcp)

    async with replica() as first, replica() as second:
        session = {"session_id": (await first.call_tool("create_session")).data}
        await second.call_tool("buy", {"item": "tea", **session})
        assert (await first.call_tool("buy", {"item": "milk", **session})).data == ["tea", "milk"]
        await second.call_tool("end_session", session)
        with pytest.raises(ToolError):
            await first.call_tool("buy", {"item": "tea", **session})


async def test_replicas_of_a_server_share_cached_responses(url):
    """The tool runs once."""
    calls = []

    def report() -> str:
        calls.append(1)
        return "sold out"

    for _ in range(2):
        mcp = FastMCP("shop", tools=[report], middleware=[ResponseCachingMiddleware(cache_storage=KvorumStore(url))])
        async with client_of(mcp) as client:
            assert (await client.call_tool("report")).data == "sold out"
    assert len(calls) == 1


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
