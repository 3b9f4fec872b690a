"""Users that a file declares, and the truth about open and closed, on real nodes and through the commands."""

from __future__ import annotations

import asyncio
import json

import pytest

from kvorum import KvorumError, PermissionDeniedError, connect
from tests.support.certificates import Authority
from tests.support.harness import kvorum
from tests.support.waiting import eventually
from tests.unit.security.pod_tokens import FIRST_PUBLIC, token

pytestmark = pytest.mark.process

TOKEN = "0123456789abcdef" * 4
SHOP = """
[users.shop]
token_files = ["shop.token"]
service_accounts = ["shop/web"]
grants = [{rights = ["read", "write"], subspace = "shop"}]
"""


async def run(node, *arguments):
    return await asyncio.to_thread(kvorum, *arguments, "--endpoints", node.endpoint)


async def until_access(node, **wanted):
    async def so():
        return wanted.items() <= (await asyncio.to_thread(node.page))["access"].items()

    await eventually(so, f"{node} says {wanted}")


async def until_users(node, *names):
    async def so():
        shown = json.loads((await run(node, "access", "show", "-o", "json")).stdout)
        return [account["name"] for account in shown["accounts"]] == sorted(names)

    await eventually(so, f"{node} has the users {names}")


def write(url, value=1):
    with connect(url) as db:
        db.set("k", value)


def declare(file, text):
    file.with_suffix(".new").write_text(text)
    file.with_suffix(".new").replace(file)


async def test_open_cluster_is_declared_closed_and_loses_only_declared_users(make_cluster, tmp_path):
    """After an upgrade it stays open and says so everywhere, until the file closes it."""
    file, keys = tmp_path / "access.toml", tmp_path / "keys.json"
    keys.write_text(json.dumps({"keys": [FIRST_PUBLIC]}))
    (tmp_path / "shop.token").write_text(f"{TOKEN}\n")
    (tmp_path / "pod.token").write_text(token(iss="https://former"))
    cluster = make_cluster(3, "[cluster]\nform_closed = false", patient=False)
    await cluster.serve()
    node = cluster.nodes[1]
    assert (await run(node, "user", "add", "by-hand")).returncode == 0
    assert "access: open: everybody" in (await run(node, "check", "--access")).stdout

    cluster.kill()
    declare(file, SHOP)
    settings = f'true\n[access]\nfile = "{file}"\nissuers = ["https://former"]\nkey_sources = ["{keys}"]'
    cluster.config.write_text(cluster.config.read_text().replace("form_closed = false", f"form_closed = {settings}"))
    await cluster.serve()
    await until_users(node, "by-hand", "shop")
    await until_access(node, closed=False, closed_wanted=True)
    assert "is OPEN although" in (await run(node, "status")).stdout
    assert (await run(node, "check")).returncode == 0
    checked = await run(node, "check", "--access", "--timeout", "1")
    assert (checked.returncode, "is OPEN although" in checked.stdout) == (1, True)
    metrics = node.metrics()
    assert (metrics["kvorum_access_closed"], metrics["kvorum_access_closed_wanted"]) == (0, 1)

    # Any node may close the cluster. Only the end of a problem shows that this one has read the new file too.
    declare(file, "")
    await until_access(node, problems=[f"{file}: users: it is missing"])
    declare(file, f"closed = true\n{SHOP}")
    for each in cluster.nodes:
        await until_access(each, closed=True, problems=[])
    for shown in ("shop.token", "pod.token"):
        await asyncio.to_thread(write, f"{cluster.url}/shop?token_file={tmp_path / shown}")
    for url in (f"{cluster.url}/shop", f"{cluster.url}/other?token_file={tmp_path / 'shop.token'}"):
        with pytest.raises(PermissionDeniedError):
            await asyncio.to_thread(write, url)
    assert "shop is declared" in (await run(node, "grant", "shop", "admin")).stderr
    assert "declared closed" in (await run(node, "access", "open")).stderr

    declare(file, "")
    await until_access(node, problems=[f"{file}: users: it is missing"])
    await until_users(node, "by-hand", "shop")
    declare(file, "[users]")
    await until_users(node, "by-hand")
    logs = "".join(each.text for each in cluster.nodes)
    assert "is OPEN although" in logs
    assert TOKEN not in logs


async def test_mistake_in_the_declaration_leaves_no_new_cluster_open(make_cluster, tmp_path):
    """An unknown key stops the start. With a token that cannot be read, the cluster is formed closed all the same."""
    file = tmp_path / "access.toml"
    cluster = make_cluster(1, f'[access]\nfile = "{file}"')
    (node,) = cluster.nodes
    declare(file, f"close = true\n{SHOP}")
    node.start()
    assert await asyncio.to_thread(node.wait) == 1
    assert "close: no such key is known" in node.text

    declare(file, f"closed = true\n{SHOP}")
    node.start()
    await cluster.settled()
    with pytest.raises(PermissionDeniedError):
        await asyncio.to_thread(write, f"{cluster.url}/shop?timeout=60")


async def test_running_program_takes_a_new_ca(make_cluster, tmp_path):
    """The cluster comes back with another CA, and the file of the program is replaced later."""
    cluster = make_cluster(1, Authority(tmp_path / "ca").settings("localhost", "127.0.0.1"))
    mounted = tmp_path / "ca.crt"
    mounted.write_bytes((tmp_path / "ca" / "ca.crt").read_bytes())
    await cluster.serve()

    def read():
        try:
            return str(db.get("k"))
        except KvorumError as problem:
            return str(problem)

    async def until_read(text):
        async def so():
            return text in await asyncio.to_thread(read)

        await eventually(so, f"the program reads {text!r}")

    url = f"{cluster.url.replace('kvorum:', 'kvorums:')}?ca_file={mounted}"
    await asyncio.to_thread(write, url, "kept")
    db = await asyncio.to_thread(connect, f"{url}&timeout=1")
    await until_read("kept")
    cluster.kill()
    Authority(tmp_path / "ca").issue("localhost", "127.0.0.1")
    cluster.start()
    await until_read("not signed by a CA")
    mounted.write_bytes((tmp_path / "ca" / "ca.crt").read_bytes())
    await until_read("kept")
    await asyncio.to_thread(db.close)
