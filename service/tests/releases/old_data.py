"""Opening the data of an earlier release, and what it must show."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

import pytest

import kvorum
from kvorum.testing import Process
from kvorum_client import PermissionDeniedError
from tests.releases import program, shop
from tests.releases.released import HERE, ROOT, TODAY
from tests.support import harness
from tests.support.harness import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.releases.released import Release
    from tests.support.harness import Cluster, Node


def keeping_ttls(release: Release) -> dict[str, str]:
    """The data is years old, and from cluster version 6 on that time would end its TTLs and its history."""
    return {"KVORUM_EXPIRY__COUNT_DOWNTIME": "false"} if release.cluster_version >= 6 else {}


def url_of_tasks(release: Release, kind: str, folder: Path, monkeypatch) -> str:
    """Unpacks an old `file:` database with tasks. Its TTLs and its worker's lease are in force."""
    release.extract(kind, folder)
    for name, value in keeping_ttls(release).items():
        monkeypatch.setenv(name, value)
    return f"file:{folder}/data?values=cbor&timeout=120"


def listed_kinds(*, released: bool):
    """The keys in the table of the format page of tasks; with ``released``, only those that a release has written."""
    table = (ROOT / "docs/internals/formats/tasks.md").read_text().partition("| field |")[0]
    rows = [row for row in table.splitlines() if row.startswith("| `") and not (released and f"Since {TODAY}" in row)]
    return [tuple(key.strip("()").split(", ")) for row in rows for key in re.findall("`(.+?)`", row.split("|")[1])]


@contextlib.contextmanager
def working(release: Release, app: str, url: str, folder: Path, *flags: str):
    """`kvorum worker` of a release, which must end well."""
    worker = Process(release.program, ["worker", app, "--concurrency=2", *flags], folder / f"{release}.out")
    worker.cwd, worker.environment = HERE, {"KVORUM_URL": url}
    worker.start()
    try:
        yield worker
        worker.terminate()
        assert worker.wait(120) == 0, worker.text
    finally:
        worker.kill()


async def is_whole(url: str, release: Release, expected: dict) -> None:
    """It shows what the release showed. TTLs, leases and the lock are still in force."""
    async with program.opened(url, release.name) as (client, db):
        assert await program.contents(client, db) == expected["contents"]
        if release.is_since("0.3.0"):
            async with shop.opened(url) as root:
                assert await shop.contents(root / "shop") == expected["shop"]
        await client.set(b"\xf0later", b"write")
        if db is None:
            return

        async def ended() -> bool:
            return await client.get(b"\xf0brief") is None

        await eventually(ended, "the key with a TTL of two seconds ends")
        with pytest.raises(TimeoutError):
            await db.lock(("report", 1), timeout=0).__aenter__()
        assert await program.contents(client, db) == expected["contents"]
        for lease in expected["contents"]["leases"]:
            await client.revoke_lease(int(lease))
        assert await client.get_range(b"leased/", b"leased0") == []
        async with db.lock(("report", 1), timeout=0):
            await db.add("visits")
        assert await db.get("visits") == 43


async def has_its_users(node: Node, expected: dict, monkeypatch) -> None:
    """Ana reads her part through her role, and may do no more; without a token nothing works."""
    if not expected["tokens"]:
        return
    with monkeypatch.context() as patch:
        patch.setenv("KVORUM_TOKEN", expected["tokens"]["ana"])
        async with kvorum.connect_async(f"kvorum://{node.endpoint}/app") as db:
            assert await db.get("session") == "lasts a year"
            with pytest.raises(PermissionDeniedError):
                await db.set("session", "hers")
        patch.delenv("KVORUM_TOKEN")
        async with kvorum.connect_async(f"kvorum://{node.endpoint}/app") as db:
            with pytest.raises(PermissionDeniedError):
                await db.get("session")


def command(*arguments: str) -> str:
    done = harness.kvorum(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def standalone(cluster: Cluster, directory: Path) -> Node:
    (node,) = cluster.nodes
    node.arguments = ["--db-path", str(directory), "--port", str(node.port), "--log-dir", "-"]
    node.environment = {"KVORUM_HTTP__ENABLED": "true"}
    return node
