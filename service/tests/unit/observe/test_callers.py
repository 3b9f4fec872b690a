"""Who may change a cluster over HTTP and take its data: the machine itself, unless somebody said otherwise."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Any

import aiohttp
import pytest

from kvorum.config.endpoints import local_socket
from kvorum.core.errors import StartupError
from kvorum.observe.admin import ACTIONS
from kvorum.observe.callers import Callers
from kvorum.observe.http import ObserveServer
from kvorum.testing import find_free_ports

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

ELSEWHERE = "127.0.0.5"
"""Where a service mesh sends from, and the nearest thing to another machine that a test has."""
CHANGES = [("GET", "/snapshot"), *(("POST", path) for path in ACTIONS)]


class Operations:
    """Does whatever it is asked."""

    def members(self) -> Mapping[str, Any]:
        return {"members": []}

    async def perform(self, action: str, _: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"done": action}

    def reclaim_progress(self):
        return {}

    async def snapshot(self, *, stale: bool, **_) -> AsyncIterator[bytes]:
        async def chunks() -> AsyncIterator[bytes]:
            yield b"all data"

        return chunks()


async def ask(
    callers: Callers | None, method: str, path: str, headers: Mapping[str, str] | None = None, source: str = "127.0.0.1"
) -> tuple[int, str]:
    """Status and body of one request to a server with this rule."""
    server = ObserveServer(
        ["127.0.0.1"], 0, metrics=lambda: b"", live=lambda: True, ready=list, status=dict, admin=Operations(),
        callers=callers,
    )  # fmt: skip
    await server.start()
    try:
        connector = aiohttp.TCPConnector(local_addr=(source, 0))
        said = {"Content-Type": "application/json", **(headers or {})}
        async with (
            aiohttp.ClientSession(connector=connector) as session,
            session.request(method, f"http://127.0.0.1:{server.port}{path}", headers=said) as response,
        ):
            return response.status, await response.text()
    finally:
        await server.stop()


@pytest.mark.parametrize(("method", "path"), CHANGES)
async def test_callers_changes_and_data_are_for_the_machine_itself(method: str, path: str) -> None:
    """From elsewhere each is refused with the setting and the way; the machine itself is served."""
    assert (await ask(None, method, path))[0] == 200
    status, text = await ask(None, method, path, source=ELSEWHERE)
    assert status == 403
    for part in ("PERMISSION_DENIED", ELSEWHERE, "kubectl exec", "[http] admin = "):
        assert part in text


async def test_callers_reads_are_for_everybody() -> None:
    """Monitoring and probes come from other machines, whatever is set."""
    for path in ("/status", "/metrics", "/livez", "/readyz", "/startupz", "/admin/members", "/"):
        assert (await ask(Callers("nobody"), "GET", path, source=ELSEWHERE))[0] == 200


async def test_callers_one_setting_opens_or_closes_it() -> None:
    """`anyone` and `nobody` mean what they say."""
    assert (await ask(Callers("anyone"), "GET", "/snapshot", source=ELSEWHERE))[0] == 200
    status, text = await ask(Callers("nobody"), "GET", "/snapshot")
    assert status == 403
    assert "switched off" in text


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "localhost:8090"}, 200),
        ({"Host": "kv-0.KV.shop.svc:8090"}, 200),
        ({"Host": "[::1]:8090"}, 200),
        ({"Host": "rebound.example:8090"}, 403),
        ({"Host": "["}, 403),
        ({"Host": "localhost.rebound.example"}, 403),
        ({"Origin": "http://rebound.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Sec-Fetch-Site": "none"}, 200),
        ({"X-Forwarded-For": "10.0.0.7"}, 403),
        ({"Via": "1.1 proxy"}, 403),
    ],
)
async def test_callers_tricked_browsers_and_proxies_are_not_the_machine(headers: dict[str, str], status: int) -> None:
    """They do connect from it. A page cannot choose these headers, and a proxy adds its own."""
    assert (await ask(Callers(names=["kv-0.kv.shop.svc."]), "GET", "/snapshot", headers))[0] == status


async def test_callers_web_pages_change_nothing_even_where_anyone_may() -> None:
    """Whoever opened the port opened it to programs, not to every page that a colleague looks at."""
    headers = {"Origin": "http://elsewhere.example"}
    assert (await ask(Callers("anyone"), "POST", "/admin/leader/move", headers))[0] == 403


async def test_callers_socket_that_somebody_else_holds_stops_the_start() -> None:
    """Commands on this machine would talk to its owner."""
    (port,) = find_free_ports(1)
    with socket.socket(socket.AF_UNIX) as held:
        held.bind(local_socket(port))
        server = ObserveServer(["127.0.0.1"], port, metrics=lambda: b"", live=lambda: True, ready=list, status=dict)
        with pytest.raises(StartupError, match=f"HTTP port {port} is taken"):
            await server.start()
