"""What an operator asks over HTTP arrives as asked, refusals keep their words, and downloads keep their bounds."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any

import aiohttp
import pytest
from structlog.testing import capture_logs

from kvorum.core.errors import ErrorCode, Refusal, RemoteError
from kvorum.observe import admin
from kvorum.observe.admin import ACTIONS, BODY_BYTES_MAX
from kvorum.observe.callers import Callers
from kvorum.observe.http import ObserveServer
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Mapping

CHUNK = b"c" * 100_000
JSON = {"Content-Type": "application/json"}


class Operations:
    """Writes down what it is asked and answers as told."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, Mapping[str, Any]]] = []
        self.answer: Mapping[str, Any] | Refusal = {"done": True}
        self.chunks = 3
        self.fails_at: int | None = None
        self.made = 0
        self.closed = 0
        self.stale: list[bool] = []
        self.cut_off = False
        self.on_asked: Callable[[], None] = lambda: None

    def members(self) -> Mapping[str, Any] | Refusal:
        return self.answer if isinstance(self.answer, Refusal) else {"members": [{"node_id": 0}]}

    async def perform(self, action: str, arguments: Mapping[str, Any]) -> Mapping[str, Any] | Refusal:
        self.asked.append((action, arguments))
        self.on_asked()
        return self.answer

    def reclaim_progress(self) -> dict[str, object]:
        return {}

    async def snapshot(self, *, stale: bool, **_) -> AsyncIterator[bytes] | Refusal:
        self.stale.append(stale)
        return Refusal(ErrorCode.UNAVAILABLE, "no majority") if self.cut_off and not stale else self.make_chunks()

    async def make_chunks(self) -> AsyncIterator[bytes]:
        try:
            for number in range(self.chunks):
                if number == self.fails_at:
                    msg = "busy with 2 other snapshots"
                    raise RemoteError(msg)
                self.made += 1
                yield CHUNK
                await asyncio.sleep(0)
        finally:
            self.closed += 1


def server_of(operations: Operations | None, callers: Callers | None = None, **limits: int) -> ObserveServer:
    return ObserveServer(
        ["127.0.0.1"],
        0,
        metrics=lambda: b"",
        live=lambda: True,
        ready=list,
        status=dict,
        admin=operations,
        callers=callers,
        **limits,
    )


@pytest.fixture
def operations() -> Operations:
    return Operations()


@pytest.fixture
async def session(operations: Operations) -> AsyncIterator[aiohttp.ClientSession]:
    """A client of a running server."""
    server = server_of(operations)
    await server.start()
    async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as made:
        yield made
    await server.stop()


async def test_admin_every_action_reaches_the_operations_with_its_arguments(operations, session) -> None:
    """Each POST path is one action; its JSON object arrives as it was sent, none as an empty one."""
    for number, (path, action) in enumerate(ACTIONS.items()):
        async with session.post(path, json={"node_id": number}) as response:
            assert (response.status, await response.json()) == (200, {"done": True})
        assert operations.asked[-1] == (action, {"node_id": number})
    async with session.post("/admin/leader/move", headers=JSON) as response:
        assert response.status == 200
    assert operations.asked[-1] == ("leader-move", {})
    async with session.get("/admin/members") as response:
        assert (await response.json())["members"] == [{"node_id": 0}]


@pytest.mark.parametrize(
    ("code", "status"),
    [
        (ErrorCode.INVALID_ARGUMENT, 400),
        (ErrorCode.CONFLICT, 409),
        (ErrorCode.UNAVAILABLE, 503),
        (ErrorCode.TIMEOUT, 504),
        (ErrorCode.INTERNAL, 500),
    ],
)
async def test_admin_refusal_keeps_code_and_words(operations, session, code: str, status: int) -> None:
    """A refusal is an HTTP error whose body says which and why, with the leader where one is known."""
    operations.answer = Refusal(code, "node 3 is no member", 1, "node-1:9090")
    for method, path in (("POST", "/admin/members/remove"), ("GET", "/admin/members")):
        async with session.request(method, path, headers=JSON) as response:
            assert response.status == status
            assert await response.json() == {
                "code": code,
                "error": "node 3 is no member",
                "leader_id": 1,
                "leader_endpoint": "node-1:9090",
            }


@pytest.mark.parametrize(
    ("body", "headers", "status", "said"),
    [
        (b"{", JSON, 400, "no JSON"),
        (b"[" * 60_000, JSON, 400, "no JSON"),
        (b"[1]", JSON, 400, "must be a JSON object"),
        (b'{"node_id": 1}', {"Content-Type": "text/plain"}, 400, "Content-Type: application/json"),
        (b" " * (BODY_BYTES_MAX + 1), JSON, 413, "larger than"),
    ],
)
async def test_admin_body_that_is_no_json_object_is_refused(
    operations, session, body: bytes, headers: dict[str, str], status: int, said: str
) -> None:
    """Nothing is asked of the operations; a page of another origin cannot post plain forms either."""
    async with session.post("/admin/members/remove", data=body, headers=headers) as response:
        assert response.status == status
        assert said in (await response.json())["error"]
    assert operations.asked == []


async def test_admin_snapshot_streams_every_chunk(operations, session) -> None:
    """The body is the chunks, one after the other."""
    async with session.get("/snapshot") as response:
        assert response.status == 200
        assert await response.read() == CHUNK * 3
    assert operations.closed == 1


async def test_admin_snapshot_of_a_node_that_is_cut_off_is_refused_unless_a_stale_one_will_do(
    operations, session
) -> None:
    """Only who says so gets an old state, and a word that is neither yes nor no is no yes."""
    operations.cut_off = True
    async with session.get("/snapshot") as response:
        assert response.status == 503
        assert await response.json() == {"code": "UNAVAILABLE", "error": "no majority"}
    async with session.get("/snapshot?stale=true") as response:
        assert await response.read() == CHUNK * 3
    async with session.get("/snapshot?stale=perhaps") as response:
        assert response.status == 400
        assert "'perhaps'" in (await response.json())["error"]
    assert operations.stale == [False, True]


async def test_admin_snapshot_that_cannot_begin_is_unavailable(operations, session) -> None:
    """What is known before the first byte has a status and a text."""
    operations.fails_at = 0
    async with session.get("/snapshot") as response:
        assert response.status == 503
        assert await response.json() == {"code": "UNAVAILABLE", "error": "busy with 2 other snapshots"}


async def test_admin_snapshot_that_breaks_off_is_not_a_whole_body(operations, session) -> None:
    """An error in the middle breaks the transfer, so that nobody takes a part for the whole."""
    operations.fails_at = 2
    async with session.get("/snapshot") as response:
        with pytest.raises(aiohttp.ClientPayloadError):
            await response.read()


async def test_admin_snapshot_is_made_only_as_fast_as_it_is_taken(operations, session) -> None:
    """A taker that stops reading holds the making up, and its leaving ends it."""
    operations.chunks = 10_000
    async with session.get("/snapshot") as response:
        await response.content.readexactly(1000)
        made = -1
        while made != operations.made:
            made = operations.made
            await asyncio.sleep(0.1)
        # A gigabyte is to be made; sockets hold some mebibytes.
        assert made < 500
        response.close()
    await eventually(lambda: operations.closed)
    assert operations.made < 1000


async def test_admin_snapshot_is_cut_off_where_the_taker_stalls_or_trickles(operations, session, monkeypatch) -> None:
    """However little is taken now and then: the state it was made of is not held for ever."""
    monkeypatch.setattr(admin, "DOWNLOAD_STALL_S", 0.5)
    monkeypatch.setattr(admin, "DOWNLOAD_BYTES_PER_S", 100_000_000)
    operations.chunks = 10_000
    async with session.get("/snapshot") as response:
        while not operations.closed:
            await response.content.read(20_000)
            await asyncio.sleep(0.005)
        with pytest.raises(aiohttp.ClientError):
            await response.read()

    assert operations.made < 1000


async def test_admin_log_names_who_asked_and_no_token(operations) -> None:
    """Also who removes itself, and whoever gives a token where a name is expected."""
    users = {"kvorum_a-b_c": "ana"}
    operations.on_asked = users.clear
    server = server_of(operations, Callers(administrator=users.get))
    await server.start()
    pod = "eyJhbGciOiJSUzI1NiJ9.e30.c2ln"
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{server.port}") as session:
            headers = {"Authorization": "Bearer kvorum_a-b_c"}
            asked = {"name": "kvorum_a-b_c", "kvorum_a-b_c": "x", "other": ["kvorum_a-b_c", pod]}
            with capture_logs() as lines:
                async with session.post("/admin/accounts/remove", json=asked, headers=headers) as response:
                    assert response.status == 200
    finally:
        await server.stop()
    (line,) = lines
    assert (line["user"], line["asked_name"], line["asked_kvorum_..."]) == ("ana", "kvorum_...", "x")
    assert line["asked_other"] == "['kvorum_...', 'eyJ...']"


async def test_admin_snapshot_outlasts_a_crowd(operations) -> None:
    """Of idle connections, and of others that ask: they make room for each other, and probes get through."""
    operations.chunks = 300
    server = server_of(operations, connections_max=4)
    await server.start()
    url = f"http://127.0.0.1:{server.port}"
    crowd = []
    try:
        async with aiohttp.ClientSession(url) as session, session.get("/snapshot") as response:
            await response.content.readexactly(1000)
            for _ in range(20):
                crowd.append(await asyncio.open_connection("127.0.0.1", server.port, local_addr=("127.0.0.2", 0)))
                await asyncio.sleep(0)
            async with aiohttp.ClientSession(url) as other, other.get("/livez") as probe:
                assert probe.status == 200
            assert len(await response.read()) == 300 * len(CHUNK) - 1000
            for reader, _ in crowd[:10]:
                with contextlib.suppress(ConnectionResetError):
                    assert await reader.read() == b""
    finally:
        for _, writer in crowd:
            writer.close()
        await server.stop()
