"""Requests that the page would not make, too many of them, and those of others."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import sys
from asyncio.subprocess import PIPE
from functools import partial
from types import SimpleNamespace

import pytest

from kvorum.config.settings import Settings
from kvorum.console import api, local, web
from kvorum.console.node import NodeSource
from kvorum.console.source import Visitor
from kvorum_client._connections import tokens
from kvorum_client._connections.connection import ConnectionLostError
from kvorum_client.queues.jobs import QUEUES
from tests.process.console_page import Page, folder, key
from tests.support.waiting import PATIENCE_S
from tests.unit.console.conftest import console

GOOD = {"key": key("a", 1), "folder": folder("a"), "queue": folder(QUEUES, "q"), "name": "n", "form": "json"}
GOOD |= {
    "text": "1",
    "family": "",
    "from": "",
    "after": 0,
    "version": 0,
    "tag": "",
    "id": "x",
    "ttl_s": 0,
    "raw": False,
    "app": folder("kvorum.tasks"),
    "state": "dead",
    "ids": "x",
}
BAD = [None, True, -1, 1.5, 2**64, [], {}, "", "zz", "\0", "\ud800", "t", "r2f", "t02", "ff" * 11_000, "é" * 300]
NAMES = ["(", "()", "([1],)", "({1},)", "(1j,)", "('\\ud800',)", "(" * 500, f"({'9' * 900},)", "(UUID(1),)"]
NAMES += ["(SingleFloat('a'),)", "(SingleFloat(1e99),)", "(UUID(bytes='0123456789abcdef'),)", "(Versionstamp(1),)"]


@pytest.mark.slow
async def test_any_argument_gets_an_answer_or_a_refusal(page, db) -> None:
    """Each bad value in some arguments of some requests."""
    await db.set(("a", 1), 1)
    rng, requests = random.Random(1), [*api.READS, *api.WRITES]
    for value in BAD:
        for name in rng.sample(requests, 10):
            await page.answer(name, **GOOD | dict.fromkeys(rng.sample(sorted(GOOD), 4), value))
    for name in NAMES:
        assert await page.code("create", name=name, form="json", text="1") in {"invalid", None}, name
    for name, wrong in (("create", {"ttl_s": 2**62}), ("save", {"form": "yaml"}), ("nothing", {})):
        assert await page.code(name, **GOOD | wrong) == "invalid"


async def test_body_must_be_a_small_json_object(page) -> None:
    """Nesting has a limit too."""
    for body in (b"", b"[]", b"{", b"\xff", b"[" * 50_000, b"{}" + b" " * web.BODY_BYTES_MAX):
        status, _, text = await page.send("api/keys", body)
        assert (status, '"code": "invalid"' in text) == (200, True)


async def test_other_sites_are_refused(page) -> None:
    """They can send neither the header nor the console's name."""
    assert (await Page(page.address, **{"Sec-Fetch-Site": "same-site"}).send("api/keys", b"{}"))[0] == 403
    assert await Page(page.address, Host="other.example").code("cluster") == "hidden"
    page.headers = {}
    assert (await page.send("api/keys", b"{}"))[0] == 403
    status, headers, _ = await page.send("")
    assert (status, "frame-ancestors 'none'" in headers["Content-Security-Policy"]) == (200, True)
    assert (await page.send("web.py"))[0] == 404


async def test_requests_beyond_the_limits_are_told_to_come_again(page, monkeypatch) -> None:
    """One that has waited long is not carried out after its page gave up; the view of the cluster goes on."""
    begun, go = [], False

    async def slow(_question):
        begun.append(1)
        while not go:
            await asyncio.sleep(0.01)
        return {}

    monkeypatch.setitem(api.READS, "keys", slow)
    monkeypatch.setattr(api, "TURN_S", 0.05)
    running = [asyncio.create_task(page.ask("keys")) for _ in range(api.RUNNING_MAX)]
    await page.until("cluster", lambda _: len(begun) == api.RUNNING_MAX)
    assert await page.code("create", **GOOD) == "busy"
    monkeypatch.setattr(web, "WAITING_MAX", api.RUNNING_MAX)
    assert await page.code("cluster") == "busy"
    go = True
    await asyncio.gather(*running)
    assert (await page.ask("count"))["count"] == 0


async def test_another_user_of_the_machine_is_refused(page, monkeypatch) -> None:
    """The system's own list of connections, with another owner."""

    class Others:
        def read_text(self, real=local.SOCKETS):
            rows = [line.split() for line in real.read_text().splitlines()]
            return "\n".join(" ".join([*row[:7], str(os.getuid() + 1), *row[8:]]) for row in rows)

    assert await page.code("keys") is None
    monkeypatch.setattr(local, "SOCKETS", Others())
    assert await page.code("keys") == await page.code("cluster") == "hidden"


async def test_token_where_the_system_does_not_list_connections(monkeypatch, tmp_path) -> None:
    """The list is missing, or empty as in some sandboxes."""
    monkeypatch.setattr(local.secrets, "token_urlsafe", lambda _: "printed")
    (tmp_path / "empty").touch()
    for name in ("missing", "empty"):
        monkeypatch.setattr(local, "SOCKETS", tmp_path / name)
        async with console("memory:") as page:
            assert await page.code("keys") == await Page(page.address, "é").code("keys") == "login"
            assert (await Page(page.address, "printed").ask("cluster"))["problems"] == []


async def test_session_stays_away_from_nodes_to_which_its_token_cannot_go(monkeypatch) -> None:
    """Its client would follow the leader to another machine, and have the rights of everybody from then on."""
    monkeypatch.setattr(tokens, "is_private", lambda _: False)
    settings = Settings()
    node = SimpleNamespace(server=None, settings=settings, consensus=SimpleNamespace(status=None))
    with socket.create_server(("127.0.0.1", 0)) as other:
        connect = partial(NodeSource(node)._connect, protocol_factory=asyncio.Protocol, host="127.0.0.1")
        transport, _ = await connect(Visitor("here", ""), port=other.getsockname()[1])
        transport.close()
        with pytest.raises(ConnectionError, match="only over TLS"):
            await connect(Visitor("here", "token"), port=other.getsockname()[1])


async def test_a_change_waits_for_the_next_owner_of_a_directory(url, monkeypatch) -> None:
    """The console starts that process itself, which can take longer than it would wait for a cluster."""
    monkeypatch.setattr(local, "TIMEOUT_S", 0.01)
    monkeypatch.setattr(local, "TAKEOVER_S", PATIENCE_S)
    program = "import kvorum, sys; db = kvorum.connect(sys.argv[1]); db.set('a', 1); print(flush=True); input()"
    owner = await asyncio.create_subprocess_exec(sys.executable, "-c", program, url, stdin=PIPE, stdout=PIPE)
    await owner.stdout.readline()
    async with console(f"{url}?own=false&timeout={PATIENCE_S}") as page:
        await owner.communicate(b"\n")

        assert await page.code("create", name="b", form="json", text="2") is None


async def test_a_lost_connection_is_an_outage(page, monkeypatch) -> None:
    """A view asks again after an outage, and gives up after any other refusal."""

    async def session(*_):
        msg = "the connection was lost during authenticate"
        raise ConnectionLostError(msg)

    monkeypatch.setattr(local.LocalSource, "session", session)
    text = "The database did not answer: the connection was lost during authenticate"
    assert (await page.answer("keys"))["error"] == {"code": "unavailable", "text": text}
