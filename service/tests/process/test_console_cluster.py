"""What the console says of a cluster, and `kvorum console`."""

from __future__ import annotations

import asyncio
import re
import signal
import socket

import pytest

import kvorum
from kvorum.console.local import LocalSource
from kvorum.testing import Process
from kvorum_client import KvorumClient
from kvorum_client._api.inspection import Inspector
from tests.process.console_page import NEW, Page, command, key, names, standalone, started, user
from tests.support.fork_server import KVORUM
from tests.support.harness import kvorum as run
from tests.support.programs import owner_of
from tests.support.waiting import eventually
from tests.support.wire import get, set_key
from tests.unit.console.conftest import console

DOWN = "KvorumMembersDown", "KvorumNoFaultTolerance"


def health(view):
    return sorted(member["health"] for member in view["members"])


async def test_leader_paused_and_quorum_lost(make_cluster, monkeypatch) -> None:
    """Seen from a node, and through a port-forward, where the members' own addresses lead nowhere."""
    cluster, leader = await started(make_cluster, nodes=3, patient=False)
    near, far = (node for node in cluster.nodes if node is not leader)  # even if an election has come since
    real = LocalSource.status_client

    def only_near(source, endpoint, visitor):
        if endpoint != near.endpoint:
            raise kvorum.UnavailableError(endpoint)
        return real(source, endpoint, visitor)

    monkeypatch.setattr(LocalSource, "status_client", only_near)
    async with console(f"kvorum://{near.endpoint}") as forwarded:
        page = Page.of(near)
        assert health(await page.problems()) == ["healthy"] * 3
        assert health(await forwarded.problems()) == ["healthy", "in contact", "in contact"]
        leader.pause()
        for view in await asyncio.gather(page.problems(*DOWN), forwarded.problems(*DOWN)):
            assert view["members"][cluster.nodes.index(leader)]["stale"]
        far.kill()
        await asyncio.gather(*(each.problems("KvorumInsufficientMembers", DOWN[0]) for each in (page, forwarded)))
        assert await asyncio.to_thread(near.stop) == 0
        view = await forwarded.problems("KvorumInsufficientMembers")
        assert (view["silent"], view["age_s"] > 0, health(view)) == (True, True, ["down"] * 3)


async def test_removed_member_says_so(make_cluster) -> None:
    """The others no longer list it."""
    cluster, leader = await started(make_cluster, nodes=3)
    await cluster.all_vote()
    gone = (await cluster.followers())[0]
    await command(leader, "member", "remove", str(cluster.nodes.index(gone)), "--force")
    assert len((await Page.of(leader).problems("KvorumNoFaultTolerance"))["members"]) == 2
    view = await Page.of(gone).until("cluster", lambda view: "removed from the cluster" in str(view["problems"]))
    assert len(view["members"]) == 2


async def test_traffic_is_counted(make_cluster) -> None:
    """The rates add up to the calls that were made; a look at the cluster is none."""
    _, node = await started(make_cluster)
    page = Page.of(node)
    async with await node.connect() as connection:
        for call in [set_key(b"k", b"v")] * 19 + [get(b"k")] * 30 + [get(b"")] * 2:
            await connection.call(call)

    def totals(view):
        return [round(sum(each[column] for each in view["traffic"] if each) * view["step_s"]) for column in range(3)]

    view = await page.until("cluster", lambda view: totals(view)[1] - totals(view)[2] >= 52)
    commits, requests, failures = totals(view)  # a node that is not ready yet has refused some
    assert (commits, requests - failures) == (20, 52)
    assert all(0 < each[3] <= each[4] for each in view["traffic"] if each and each[1])


async def test_quota_that_is_reached(make_cluster) -> None:
    """Then only deletes and the like can write."""
    cluster = standalone(make_cluster, "[quota]\nsoft_limit_bytes = 1")
    cluster.start()
    await Page.of(cluster.nodes[0]).until("cluster", lambda view: "the store is full (quota)" in str(view["problems"]))


async def test_value_can_be_put_back_while_history_moves_on(make_cluster) -> None:
    """What has left it is refused in words."""
    cluster, node = await started(make_cluster, '[console]\nkeys = "anyone"\n[mvcc]\nretention_seconds = 1')
    page = Page.of(node)
    async with kvorum.connect_async(cluster.url) as db:
        await db.set("k", 1)
        first = (await page.ask("key", key=key("k")))["version"]
        await db.set("k", 2)

        async def gone():
            await db.add("clock")
            found = await page.ask("history", key=key("k"))
            return [(each["type"], each["preview"]) for each in found["values"]] == [("before", "2")]

        await eventually(gone, "history has moved on", pause=0.2)
    assert "History does not reach" in (await page.answer("put-back", key=key("k"), version=first))["error"]["text"]
    assert (await page.ask("changes", after=first))["missed"]


async def test_overview_names_no_file(make_cluster, tmp_path) -> None:
    """Anybody on the client port may ask for it."""
    cluster = make_cluster(2, f'[restore]\nfrom = "{tmp_path}/private-name"')
    cluster.start()
    node = cluster.nodes[0]
    await Page.of(node).until("cluster", lambda view: "[restore] from" in str(view["problems"]))
    assert "private-name" in (await asyncio.to_thread(node.page))["waits_for"]
    async with KvorumClient([node.endpoint]) as client:
        assert "private-name" not in str(await Inspector(client).overview())


async def serving(process):
    """Start `kvorum console`; its page."""
    process.start()

    async def printed():
        assert process.running, process.text
        return "Ctrl-C" in process.text

    await eventually(printed, "the console's address")
    return Page(re.search(r"http://\S+", process.text)[0])


@pytest.mark.extended
async def test_command_shares_a_directory_and_outlives_its_owner(tmp_path) -> None:
    """The owner is a program that is paused, and then killed. Ctrl-C ends the console quietly."""
    url = f"file:{tmp_path}/data"
    with owner_of(url) as owner:
        guest = Process(KVORUM, ["console", url, "--port", "0"], tmp_path / "out")
        try:
            page = await serving(guest)
            await page.ask("create", **NEW)
            await page.problems()
            owner.send_signal(signal.SIGSTOP)
            await page.problems("KvorumInsufficientMembers")
            owner.kill()
            await page.problems()
            assert names(await page.ask("keys")) == ["k", "new"]
            guest.signal(signal.SIGINT)
            assert await asyncio.to_thread(guest.wait, 60) == 0
            assert "Traceback" not in guest.text
        finally:
            guest.kill()


async def test_command_has_the_rights_and_the_subspace_of_its_url(make_cluster, tmp_path) -> None:
    """It says so when the cluster is down."""
    cluster, node = await started(make_cluster)
    (tmp_path / "token").write_text(await user(node, "ana", "read shop", "write shop"))
    await command(node, "access", "close")
    url = f"{cluster.url}/shop?token_file={tmp_path}/token&timeout=5"
    process = Process(KVORUM, ["console", url, "--port", "0"], tmp_path / "out")
    try:
        page = await serving(process)
        assert await page.ask("create", **NEW) == {"key": key("shop", "new")}
        assert (names(await page.ask("keys")), await page.code("leases")) == (["new"], "denied")
        view = await page.problems()
        assert (view["login"], view["name"]) == (False, f"{node.endpoint}/shop")
        node.kill()
        await page.problems("KvorumInsufficientMembers")
        assert process.stop() == 0
    finally:
        process.kill()


def test_command_names_what_keeps_it_from_starting(tmp_path) -> None:
    """In one line, and it makes no database."""
    with socket.create_server(("127.0.0.1", 0)) as taken, kvorum.connect(f"file:{tmp_path}/own?exclusive=true"):
        port = str(taken.getsockname()[1])
        for arguments, code, words in (
            (["redis://localhost"], 2, "kvorum://"),
            ([f"file:{tmp_path}/none"], 1, "no database"),
            ([f"file:{tmp_path}/own"], 1, "process"),
            (["memory:", "--port", port], 1, "another with --port"),
            ([f"kvorum://127.0.0.1:{port}?token_file={tmp_path}/none"], 1, "cannot read"),
            ([f"kvorums://127.0.0.1:{port}?ca_file={tmp_path}/none"], 1, "none"),
        ):
            done = run("console", "--port", "0", *arguments)
            assert (done.returncode, words in done.stderr, "Traceback" in done.stderr) == (code, True, False), done
    assert not (tmp_path / "none").exists()
