"""Has a release write a prefix with two histories. Its clock is right, since a prefix has no TTL that must last."""

from __future__ import annotations

import json
import shutil
import time
from typing import TYPE_CHECKING

from pyrage import x25519

from tests.releases import fences
from tests.releases.old_archives import archiving, exported
from tests.releases.released import output
from tests.support.harness import Cluster
from tests.support.waiting import until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.releases.released import Release

CENTURY = "36500d"


async def write_archive(release: Release, folder: Path) -> dict:
    """
    Leaves the prefix `backups` and the restored node's directory in the folder's `data`.

    A cluster is archived, plain at first, and then encrypted and with a second backup. It is restored to the moment
    before a mistake, and archived again.
    """
    folder.mkdir()
    cluster, identity, moments = Cluster(folder, 1, "[wal]\nsegment_bytes = 1048576"), x25519.Identity.generate(), {}
    (node,) = cluster.nodes
    node.program = release.program
    prefix, key = f"{folder}/data/backups/", folder / "key"
    key.write_text(str(identity))
    promise, encrypted = ["--keep-for", CENTURY], ["--encrypt-to", str(identity.to_public())]

    def command(*arguments: object) -> str:
        return output(
            [*release.program, *map(str, arguments)], KVORUM_ENDPOINTS=node.endpoint, KVORUM_IDENTITY=str(key)
        )

    def change(name: str, *arguments: str) -> None:
        """Makes a change, and notes the moment after it."""
        url = f"kvorum://{node.endpoint}/shop"
        command(*arguments, "--url", url)
        moments[name] = {
            "version": node.page()["applied_index"],
            "time_ms": time.time_ns() // 10**6,
            "keys": exported(command("export", "--url", url)),
        }
        command("set", "elsewhere", name)  # so that the archive goes on beyond the moment

    try:
        await cluster.serve()
        command("set", "tea", "3", "--url", f"kvorum://{node.endpoint}/shop")
        with archiving(release, node, prefix, *promise):
            await fences.fence(node, fences.IN_LOG)
            change("plain", "set", "wine", "9")
        command("set", "elsewhere", "without an archiver")
        with archiving(release, node, prefix, *promise, *encrypted):
            change("encrypted", "set", "tea", "4")
            command("snapshot", "save", prefix, *encrypted)
            change("second backup", "set", "milk", "1")
            change("mistake", "delete", "wine")
        node.stop()
        shutil.rmtree(cluster.data_directory(0))
        command("snapshot", "restore", prefix, "--at-version", moments["second backup"]["version"], *node.arguments[:4])
        await cluster.serve()
        with archiving(release, node, prefix, *promise, *encrypted):
            until(lambda: node.page()["last_backup"], "a backup of the restored cluster")
            change("restored", "set", "rum", "20")
            change("end", "delete", "milk")
        node.stop()
    finally:
        cluster.end()
    listed = command("snapshot", "list", prefix, "-o", "json").replace(prefix, "")
    return {"identity": str(identity), "moments": moments, "listed": json.loads(listed)}
