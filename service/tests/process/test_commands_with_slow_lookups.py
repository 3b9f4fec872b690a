"""A name that is slow to look up, or gets no answer, is not taken for a stopped node."""

from __future__ import annotations

import asyncio
import socket

import pytest

from kvorum.cli import _lookups
from kvorum.cli.nodes import ask, running_nodes
from kvorum.cli.target import Target
from kvorum_client import NodeStatus
from kvorum_client._base.times import QUESTION_S
from kvorum_client._connections import names
from tests.support.waiting import eventually


def resolve_with(monkeypatch, look_up):
    for module in (_lookups, names):
        monkeypatch.setattr(module, "look_up", look_up)


@pytest.mark.slow
async def test_node_behind_a_slow_lookup_gives_its_status(make_cluster, monkeypatch):
    """The lookup takes longer than the node has for its answer."""
    host, _, port = (await make_cluster(1).serve()).endpoint.rpartition(":")

    async def slowly(*_):
        await asyncio.sleep(QUESTION_S + 1)
        return [host]

    async def answers():
        return isinstance((await ask(Target(), [f"db.test:{port}"]))[f"db.test:{port}"], NodeStatus)

    resolve_with(monkeypatch, slowly)
    await eventually(answers)


@pytest.mark.parametrize(("code", "is_stopped"), [(socket.EAI_NONAME, True), (socket.EAI_AGAIN, False)])
def test_only_a_name_that_does_not_exist_counts_as_stopped(code, is_stopped, monkeypatch, capsys):
    """Without an answer of a name server, the node may run."""

    async def fails(*_):
        raise socket.gaierror(code, "no address")

    resolve_with(monkeypatch, fails)
    if is_stopped:
        assert running_nodes(Target(), ["db.test:1"]) == {}
    else:
        with pytest.raises(SystemExit, match="1"):
            running_nodes(Target(), ["db.test:1"])
        assert "cannot tell whether a node still runs at db.test:1" in capsys.readouterr().err


@pytest.mark.slow
def test_node_that_accepts_and_is_silent_may_run(capsys):
    """As a frozen one is. A closed port is a stopped node."""
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        endpoint = f"127.0.0.1:{frozen.getsockname()[1]}"
        with pytest.raises(SystemExit, match="1"):
            running_nodes(Target(), [endpoint])
    assert "--force" in capsys.readouterr().err
    assert running_nodes(Target(), [endpoint]) == {}
