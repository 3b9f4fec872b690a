"""Commands from a shell that reaches one node, and none of the addresses that the members have."""

from __future__ import annotations

import asyncio
import json

import pytest

from kvorum.cli import members, nodes
from kvorum.cli.commands import app
from kvorum_client import UnavailableError
from tests.support.waiting import eventually

pytestmark = pytest.mark.process


async def test_members_that_a_follower_hears_are_not_called_unreachable(make_cluster, monkeypatch, capsys):
    """One that is really down is."""
    cluster = make_cluster(3)
    await cluster.serve()
    near, far = await cluster.followers()
    forwarded, ask = f"localhost:{near.port}", nodes.ask

    async def only_forwarded(target, endpoints, guard):
        if endpoints == [forwarded]:
            return await ask(target, endpoints, guard)
        return dict.fromkeys(endpoints, UnavailableError("no"))

    def shown(output):
        with pytest.raises(SystemExit):
            app(["status", "-e", forwarded, "-o", output])
        return capsys.readouterr().out

    async def counts():
        table = await asyncio.to_thread(shown, "text")
        return table.count("in contact "), table.count("unreachable")

    async def until_counts(*wanted):
        async def so():
            return await counts() == wanted

        await eventually(so, f"in contact and unreachable: {wanted}")

    monkeypatch.setattr(nodes, "ask", only_forwarded)
    await until_counts(2, 0)
    far.kill()
    await until_counts(1, 1)
    rows = json.loads(await asyncio.to_thread(shown, "json"))["nodes"]
    assert not next(row for row in rows if row["endpoint"] == far.endpoint).get("in_contact")


@pytest.mark.parametrize("terminal", [True, False])
def test_members_of_pods_fit_a_terminal_and_stay_whole_in_a_pipe(terminal, monkeypatch, capsys):
    """A terminal shows the common end of their names once."""
    monkeypatch.setenv("TTY_COMPATIBLE", str(int(terminal)))
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.setenv("TERM", "dumb" if not terminal else "xterm")
    domain = ".kvorum-headless.data.svc.cluster.local"
    member = {"voter": True, "incarnation": "f" * 16, "health": "healthy", "behind": 0, "last_contact_s": 0.1}
    rows = [
        member
        | {"node_id": n, "client_endpoint": f"kvorum-{n}{domain}:9090", "peer_endpoint": f"kvorum-{n}{domain}:7090"}
        for n in range(3)
    ]
    members._print_members({"members": rows, "leader_id": 0})
    text = capsys.readouterr().out
    assert text.count(domain) == (1 if terminal else 6)
    assert (len(text.splitlines()[0]) <= 120) == terminal
