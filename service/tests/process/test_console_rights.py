"""Who sees and changes data in the console of a node."""

from __future__ import annotations

import asyncio
import json
import time

import pytest

import kvorum
from kvorum.console import api, web
from kvorum_client import KvorumClient, Token
from kvorum_client._api.inspection import Inspector
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.queues.jobs import QUEUES
from tests.process.console_page import NEW, Page, command, folder, key, names, started, user
from tests.support.certificates import Authority
from tests.support.harness import says
from tests.unit.security import pod_tokens

PROXIED, FOREIGN = {"X-Forwarded-For": "192.0.2.1"}, {"Host": "other.example"}


@pytest.mark.parametrize(
    ("settings", "when_open", "when_closed", "logged_in"),
    [
        # The codes for a request from this machine, through a proxy, and by an unknown host name.
        ("", "hidden hidden hidden", "login login login", "- - -"),
        ('[console]\nkeys = "anyone"', "- - hidden", "login login login", "- - -"),
        ('[console]\nkeys = "anyone"\nhosts = ["Other.Example"]', "- - -", "login login login", "- - -"),
        ('[console]\nkeys = "anyone"\nlocal_only = true', "- hidden hidden", "login hidden hidden", "- hidden hidden"),
        ('[console]\nkeys = "nobody"', *["hidden hidden hidden"] * 3),
    ],
)
async def test_settings_decide_who_may_ask(make_cluster, settings, when_open, when_closed, logged_in) -> None:
    """While the cluster is closed and opened again. Anybody sees its state."""
    _, node = await started(make_cluster, settings)

    async def codes(token=""):
        pages = [Page.of(node, token, **headers) for headers in ({}, PROXIED, FOREIGN)]
        assert [await page.code("cluster") for page in pages] == [None] * 3
        reads = [await page.code("keys") or "-" for page in pages]
        assert [await page.code("delete", key=key("k")) or "-" for page in pages] == reads
        return " ".join(reads)

    assert await codes() == when_open
    token = await command(node, "access", "close")
    assert (await codes(), await codes(token)) == (when_closed, logged_in)
    await command(node, "access", "open")
    assert await codes(token) == when_open


async def test_no_data_where_administration_is_off(make_cluster) -> None:
    """For no request; and the routes that were there before answer as they did."""
    _, node = await started(make_cluster, '[console]\nkeys = "anyone"\n[http]\nadmin = "nobody"')
    assert {await Page.of(node).code(name) for name in [*api.READS, *api.WRITES]} == {"hidden"}
    top = Page(Page.of(node).address.removesuffix("console/"))
    answers = [await top.send(path) for path in ("", "livez", "status", "snapshot", "api/keys", "console")]
    assert [status for status, _, _ in answers] == [200, 200, 200, 403, 404, 302]
    assert answers[-1][1]["Location"] == "console/"


async def test_user_has_the_rights_of_the_grants_and_no_more(make_cluster) -> None:
    """Those of a role and of everybody too, for as long as grants and token last; the node's own token is no use."""
    cluster, node = await started(make_cluster, '[console]\nkeys = "anyone"')
    async with kvorum.connect_async(cluster.url) as db:
        await db.set_many({(name, "k"): "secret" for name in ("public", "other", "notes")} | {("shop", "eu", "k"): 1})
        await db.client.set(b"config/a", b"1")
        await db.client.set(b"x", b"1", family="side")
        await AsyncQueue(db / "shop" / "eu", "mail").put(1)
        await AsyncQueue(db / "other", "mail").put(1)
    await command(node, "role", "add", "staff")
    await command(node, "grant", "staff", "read", "notes")
    await command(node, "grant", "anonymous", "read", "public")
    grants = "read shop/eu", "write shop/eu", "--role staff", "read --prefix config/", "read --everything --family side"
    token = await user(node, "ana", *grants)
    node.environment["KVORUM_TOKEN"] = await command(node, "access", "close")
    node.stop()
    node.start()
    page, stranger = Page.of(node, token), Page.of(node)
    top = await page.until("keys", lambda found: "rows" in found)
    assert (names(top), names(await stranger.ask("keys"))) == (["notes", "public", "shop", "config/"], ["public"])
    assert await Page.of(node, **FOREIGN).code("keys") == "login"
    assert names(await page.ask("keys", family="side")) == ["x"]
    assert "other/k" not in names(await page.ask("search", text="k"))
    (queue,) = (await page.ask("find-queues"))["queues"]
    assert (await page.ask("queue", queue=queue["queue"]))["waiting"] == 1
    assert (await page.ask("locks"))["rows"] == []
    steps = [await page.ask("space")]
    while steps[-1]["next"]:
        steps.append(await page.ask("space", **{"from": steps[-1]["next"]}))
    counted = {row["where"] for step in steps for row in step["rows"]}
    assert counted == {"notes/", "public/", "shop/", "shop/eu/kvorum.queues", "config/* (raw)"}

    theirs = {"key": key("other", "k"), "folder": folder("other"), "queue": folder("other", QUEUES, "mail"), **NEW}
    theirs |= {"version": top["version"], "after": top["version"], "id": "x"}
    theirs |= {"app": folder("other", "kvorum.tasks"), "state": "dead", "ids": "x"}
    for name in {*api.READS, *api.WRITES} - {"session", "locks"}:
        assert (await page.code(name, **theirs), await stranger.code(name, **theirs)) == ("denied", "login"), name
    tag = (await page.ask("key", key=key("notes", "k")))["value"]["tag"]
    assert await page.code("delete", key=key("notes", "k"), tag=tag) == "denied"
    assert (await page.answer("clear", folder=folder("shop")))["error"]["text"].startswith("Not allowed: this needs")
    await page.ask("create", folder=folder("shop", "eu"), **NEW)
    assert names({"rows": (await page.ask("changes", after=top["version"]))["events"]}) == ["shop/eu/new"]

    await command(node, "revoke", "ana", "read", "shop/eu")
    assert await page.code("key", key=key("shop", "eu", "k")) == "denied"
    await command(node, "user", "token", "ana")
    await command(node, "user", "end-tokens", "ana")
    wrong = [page, Page.of(node, "é"), Page.of(node, "# " + token), Page.of(node, "x" * 8000)]
    refusals = await asyncio.gather(*(each.answer("keys", folder=folder("public")) for each in wrong))
    assert [each["error"]["code"] for each in refusals] == ["login"] * 4
    await says(node, '"action": "create"')
    assert node.text.count('"event": "console"') == 1
    assert token not in node.text + json.dumps(refusals)


async def test_bytes_that_a_node_takes(make_cluster) -> None:
    """The largest request fits on a connection that was used before. A header need not be text."""
    _, node = await started(make_cluster, '[console]\nkeys = "anyone"\n[limits]\nmax_key_bytes = 100')
    assert names(await Page.of(node).ask("keys")) == ["ready"]
    reader, writer = await asyncio.open_connection("127.0.0.1", node.port - 1000)
    head = b"POST /console/api/keys HTTP/1.1\r\nHost: localhost\r\nX-Kvorum-Console: %b\r\nContent-Length: %d\r\n\r\n"
    for token, size, wanted in ((b"\xff", 15_000, b'"login"'), (b"", web.BODY_BYTES_MAX, b'"rows"')):
        writer.write(head % (token, size) + b"{}".ljust(size))
        headers = await reader.readuntil(b"\r\n\r\n")
        assert wanted in await reader.readexactly(int(headers.partition(b"Content-Length: ")[2].split()[0]))
    writer.close()
    codes = await asyncio.gather(*(Page.of(node).code("keys") for _ in range(2 * web.WAITING_MAX)))
    assert set(codes) - {"busy"} == {None}
    assert node.stop() == 0


async def test_node_that_cannot_know_says_so(make_cluster) -> None:
    """It is not called open before it has joined its cluster."""
    cluster = make_cluster(3, "[cluster]\nform_closed = true")
    cluster.nodes[0].start()
    page = Page.of(cluster.nodes[0])
    view = await page.problems("KvorumNodeNotReady")
    await page.until("cluster", lambda view: "waits for an answer from node 1, node 2" in str(view["problems"]))
    assert (await page.code("keys"), view["closed"]) == ("unavailable", None)


async def test_follower_with_tls_redirects_and_a_service_account(make_cluster, tmp_path) -> None:
    """It takes a change to the leader, here of Paxos. Without a quorum it shows the cluster, and no data."""
    authority, keys, declared = Authority(tmp_path / "tls"), tmp_path / "keys.json", tmp_path / "access.toml"
    keys.write_text(json.dumps({"keys": [pod_tokens.FIRST_PUBLIC]}))
    grants = '[{rights = ["read", "write"], subspace = "shop"}]'
    declared.write_text(f'closed = true\n[users.shop]\nservice_accounts = ["shop/web"]\ngrants = {grants}')
    settings = f'[access]\nfile = "{declared}"\nissuers = ["{pod_tokens.ISSUER}"]\nkey_sources = ["{keys}"]\n'
    settings += '[routing]\nfollower_writes = "redirect"\n'
    settings += '[consensus]\nalgorithm = "paxos"\n'
    cluster = make_cluster(3, settings + authority.settings("127.0.0.1", required=True), patient=False)
    cluster.start()

    def page_of(node, token):
        return Page(Page.of(node).address.replace("http:", "https:"), token, authority.trusted())

    view = await page_of(cluster.nodes[0], "").until("cluster", lambda it: it.get("closed") and not it["problems"])
    follower = cluster.nodes[view["leader"] - 1]
    page = page_of(follower, pod_tokens.token())
    await page.until("keys", lambda found: "rows" in found)
    assert await page.ask("session") == {"user": "shop"}
    await page.ask("create", folder=folder("shop"), **NEW)
    assert names(await page.ask("keys", folder=folder("shop"))) == ["new"]
    assert await page_of(follower, pod_tokens.token(exp=int(time.time()) - 600)).code("keys") == "login"
    assert (await Page.of(follower, pod_tokens.token()).send("api/keys", b"{}"))[0] == 403
    for node in cluster.nodes:
        if node is not follower:
            node.kill()
    refused = asyncio.create_task(page.code("key", key=key("shop", "new")))
    await page.problems("KvorumInsufficientMembers", "KvorumMembersDown")
    assert await refused == "unavailable"


async def test_sizes_and_traffic_of_a_closed_cluster_need_a_login(make_cluster) -> None:
    """On the client port and in the console, also without a quorum; and what was seen while it was open is gone."""
    cluster, node = await started(make_cluster, nodes=3, patient=False)

    def figures(view):
        sizes = [member.get("bytes") is not None for member in view["members"]]
        return sizes, view["bytes"] is not None, any(view["traffic"])

    async def told(token):
        async with KvorumClient([node.endpoint], token=Token(token)) as client:
            _, overview = await Inspector(client).overview()
        assert overview["checks"]
        return overview.keys() & {"bytes", "quota_bytes", "traffic", "placement"}

    shown, hidden, stranger = ([True] * 3, True, True), ([False] * 3, False, False), Page.of(node)
    await stranger.until("cluster", lambda view: view["members"] and figures(view) == shown)
    token = await user(node, "ana", "read shop")
    await command(node, "access", "close")
    first, second = (each for each in cluster.nodes if each is not node)
    await Page.of(node, token).until("cluster", lambda view: view["closed"] and figures(view) == shown)
    assert figures(await Page.of(node, "wrong").until("cluster", lambda view: view["closed"])) == hidden
    first.kill()
    second.kill()
    for page, expected in ((Page.of(node, token), shown), (stranger, hidden)):
        assert figures(await page.problems("KvorumInsufficientMembers", "KvorumMembersDown")) == expected
    assert (await told(""), await told(token)) == (set(), {"bytes", "quota_bytes", "traffic", "placement"})
