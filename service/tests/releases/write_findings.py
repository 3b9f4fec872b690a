"""Has a release write what its nodes keep of a rebuild, of a replica that differs, and of a read that has failed."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

from kvorum.statemachine.rows.layout import CURRENT_DEFAULT
from kvorum.storage.rocksdict_engine import RocksdictEngine
from tests.releases.released import output
from tests.support.damage import key_of, scan_of, value_of
from tests.support.harness import ask
from tests.support.waiting import eventually
from tests.support.wire import set_key

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.harness import Cluster

VALUES = 10
LOST = 7
REBUILT, UNREADABLE, ODD = range(3)
"""The nodes, by what happens to them."""
GROUPS = [[REBUILT, UNREADABLE], [ODD]]


async def write_findings(cluster: Cluster) -> dict:
    """Node 0 is rebuilt, and a scan finds that node 2 lacks a key. Then a failed read keeps node 1 out of a scan."""
    rebuilt = cluster.nodes[REBUILT]
    leader = await cluster.serve()
    for number in range(VALUES):
        assert (await leader.call(set_key(key_of(number), value_of(number)))).ok
    await cluster.same_state()
    output([*rebuilt.program, "member", "rebuild", str(REBUILT), "--endpoints", rebuilt.endpoint])
    await cluster.same_state()
    for node in cluster.nodes:
        await ask(node, "log/compact")

    await _find_difference(cluster)
    found = await _fail_read(cluster)
    await _leave_scan_incomplete(cluster)
    _, _, began_ms = _saved_scan(cluster, REBUILT)["latest"]
    page = rebuilt.page()
    return found | {"scan": page["scan"], "began_ms": began_ms, "rebuilt_ms": page["rebuild"]["last_done_ms"]}


def store_of(cluster: Cluster, number: int) -> Path:
    (store,) = cluster.data_directory(number).glob("state*")
    return store


def _saved_scan(cluster: Cluster, number: int) -> dict:
    return json.loads((cluster.data_directory(number) / "scan").read_text().partition(" ")[2])


async def _find_difference(cluster: Cluster) -> None:
    """A row is taken out behind the node's back, so all checksums stay right."""
    for node in cluster.nodes:
        node.stop()
        node.environment = {"KVORUM_SCAN__INTERVAL_SECONDS": "5"}
    with closing(RocksdictEngine.open(store_of(cluster, ODD))) as engine:
        batch = engine.batch()
        batch.delete(CURRENT_DEFAULT + key_of(LOST))
        engine.write(batch)
    await cluster.serve()

    def is_saved() -> bool:
        scans = [_saved_scan(cluster, number) for number in range(3)]
        return all(scan["complete"] and len(scan["differences"]) == 2 for scan in scans)

    await eventually(is_saved, "the difference in every node's file")


async def _fail_read(cluster: Cluster) -> dict:
    """The next scan misses a table. The table comes back only when its node is dead."""
    node, store = cluster.nodes[UNREADABLE], store_of(cluster, UNREADABLE)
    table = max(store.glob("*.sst"))
    away = table.rename(cluster.folder / table.name)
    await eventually((store / "DAMAGED").exists, "the mark of a failed read")
    damage = node.page()["damage"]
    node.kill()
    away.rename(table)
    assert damage["fault"] == "read"
    return {"cause": damage["cause"], "unreadable": f"{store.name}/{table.name}"}


async def _leave_scan_incomplete(cluster: Cluster) -> None:
    """The other two nodes read to the end. Their restart lets no further scan begin."""
    others = cluster.running
    await eventually(lambda: all(scan_of(node)["incomplete"] for node in others), "a scan without node 1")
    for node in others:
        node.stop()
        node.environment = {}
    for node in others:
        node.start()
    await eventually(cluster.nodes[REBUILT].ready, "a ready node")  # the outvoted one serves nothing
    await eventually(lambda: "scan" in cluster.nodes[ODD].page(), "the outvoted node has opened its data")

    def is_saved() -> bool:
        one, other = (_saved_scan(cluster, number) for number in (REBUILT, ODD))
        return one == other and one["visited"] > one["compared"]

    await eventually(is_saved, "one position in both files")
    assert [scan_of(node)["differing_groups"] for node in others] == [GROUPS] * 2
