"""`kvorum verify` waits while a node advances. In these tests, each sign of the node takes ten virtual seconds."""

from __future__ import annotations

import asyncio
import sys
from itertools import count

import pytest

from kvorum.cli import hash_request, progress, verify
from kvorum.cli.commands import app
from kvorum.cli.nodes import Asked, Node
from kvorum.cli.verify import compare
from kvorum.observe import long_answers
from kvorum.observe.http import ObserveServer
from kvorum_client import KvorumError, UnavailableError


class SlowHash:
    """A node's HTTP port, whose hash ends when the test says so."""

    def __init__(self) -> None:
        self.began, self.may_end, self.ended = asyncio.Event(), asyncio.Event(), asyncio.Event()
        self.slices = count()
        self.now = 0
        self.server = ObserveServer(
            ["127.0.0.1"],
            0,
            metrics=bytes,
            live=lambda: True,
            ready=list,
            status=lambda: {"node_id": 0, "cluster_id": "c", "applied_index": 7},
            state_hash=self.hash,
            hash_progress=lambda: {"slices": next(self.slices), "bytes": 1, "total_bytes": 2},
        )

    async def hash(self, index):
        self.began.set()
        try:
            await self.may_end.wait()
        finally:
            self.ended.set()
        return index, "abc"

    def as_found(self):
        return Node("a:1", 0, (f"127.0.0.1:{self.server.port}",), KvorumError(""))

    def verify(self, **options):
        return asyncio.create_task(compare([self.as_found()], **options))


@pytest.fixture
async def node(monkeypatch):
    node, note = SlowHash(), hash_request.HashRequest._note

    def note_slowly(*arguments):
        node.now += 10
        note(*arguments)

    monkeypatch.setattr(hash_request.HashRequest, "_note", note_slowly)
    monkeypatch.setattr(hash_request, "monotonic", lambda: node.now)
    monkeypatch.setattr(hash_request, "LOOK_S", 0.005)
    monkeypatch.setattr(long_answers, "LOOK_S", 0.005)
    monkeypatch.setattr(long_answers, "LOOKS_PER_LINE", 1)
    await node.server.start()
    yield node
    await node.server.stop()


async def test_verify_outlasts_its_limit_while_the_node_advances(node) -> None:
    """The limit counts from the node's latest progress."""
    verifying = node.verify()
    while node.now < 3 * hash_request.STALL_S and not verifying.done():
        await asyncio.wait([verifying], timeout=0.005)
    node.may_end.set()
    assert (await verifying).hashes == {"a:1": "abc"}


@pytest.mark.parametrize("shows_progress", [True, False], ids=["text", "json"])
async def test_progress_stays_out_of_json(node, monkeypatch, capsys, shows_progress) -> None:
    """A script may parse both streams together."""
    monkeypatch.setattr(progress, "LINE_S", 0)
    monkeypatch.setattr(verify, "DRAW_S", 0)
    verifying = node.verify(shows_progress=shows_progress)
    while node.now < 3 * hash_request.STALL_S and not verifying.done():
        await asyncio.wait([verifying], timeout=0.005)
    node.may_end.set()
    await verifying
    assert ("hashing" in capsys.readouterr().err) == shows_progress


async def test_verify_names_a_hash_that_stands_still_and_blames_no_endpoint(node) -> None:
    """Reports that repeat themselves are no progress."""
    node.slices = count(step=0)
    with pytest.raises(UnavailableError, match="its hash has not advanced for 60 s") as raised:
        await node.verify()
    assert "--http-endpoints" not in str(raised.value)
    await node.ended.wait()


async def test_interrupted_verify_ends_the_hash(node, monkeypatch) -> None:
    """The node notices the closed connection without writing to it."""
    monkeypatch.setattr(long_answers, "LOOKS_PER_LINE", 10**9)
    verifying = node.verify()
    await node.began.wait()
    verifying.cancel()
    await asyncio.wait([verifying])
    await node.ended.wait()


@pytest.mark.parametrize("is_terminal", [True, False], ids=["terminal", "cron"])
async def test_good_verify_writes_to_stderr_only_at_a_terminal(node, monkeypatch, capsys, is_terminal) -> None:
    """Cron mails whatever stands there."""

    async def find_nodes(_):
        return [node.as_found()]

    def run():
        with pytest.raises(SystemExit, match=r"^0$"):
            app(["verify"], standalone_mode=False)

    monkeypatch.setattr(Asked, "find_nodes", find_nodes)
    monkeypatch.setattr(progress, "LINE_S", 0)
    monkeypatch.setattr(verify, "DRAW_S", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    verifying = asyncio.create_task(asyncio.to_thread(run))
    while node.now < 3 * hash_request.STALL_S and not verifying.done():
        await asyncio.wait([verifying], timeout=0.005)
    node.may_end.set()
    await verifying
    said = capsys.readouterr()
    assert ("equal" in said.out, bool(said.err)) == (True, is_terminal)
