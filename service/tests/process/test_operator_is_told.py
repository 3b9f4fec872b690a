"""`kvorum status` and the console name a node that is really sick."""

import asyncio
import json

import pytest

import kvorum
from kvorum.console.local import LocalSource
from tests.process.console_page import Page, command, started
from tests.support.starving import starved
from tests.support.waiting import eventually
from tests.unit.console.conftest import console

pytestmark = pytest.mark.process


@pytest.mark.extended
async def test_status_and_console_name_a_starved_node_until_it_recovers(make_cluster, monkeypatch):
    """One address is enough. A console that cannot reach the node, as through a port-forward, hears it from a peer."""
    cluster, leader = await started(make_cluster, nodes=3, patient=False)
    sick, _ = await cluster.followers()
    number, real = cluster.nodes.index(sick), LocalSource.status_client
    sentences = "is sick (cpu): it gets too little CPU time. It has stepped aside"

    def only_leader(source, endpoint, visitor):
        if endpoint != leader.endpoint:
            raise kvorum.UnavailableError(endpoint)
        return real(source, endpoint, visitor)

    async def in_text():
        return f"node {number} at {sick.endpoint} {sentences}" in await command(leader, "status")

    async def in_json():
        rows = json.loads(await command(leader, "status", "-o", "json"))["nodes"]
        return (number, "cpu", True) in [(row["node_id"], row["sickness"], row["aside"]) for row in rows]

    async def in_list():
        return "sick (cpu)" in await command(leader, "member", "list")

    def in_view(view):
        return any(f"node {number} at {sick.endpoint} {sentences}" in problem["text"] for problem in view["problems"])

    monkeypatch.setattr(LocalSource, "status_client", only_leader)
    async with console(f"kvorum://{leader.endpoint}") as forwarded:
        with starved(sick):
            await eventually(in_text, "the sentence")
            await eventually(in_json, "the fields")
            await eventually(in_list, "the member's health")
            views = await asyncio.gather(*(page.until("cluster", in_view) for page in (Page.of(leader), forwarded)))
        assert [view["members"][number]["health"] for view in views] == ["sick", "sick"]
        assert views[1]["members"][number]["stale"]
        await forwarded.problems()
    assert not await in_text()
