"""The store of py-key-value under FastMCP servers."""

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
