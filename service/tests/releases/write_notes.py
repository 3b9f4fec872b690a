"""Has a release write what its nodes note beside their data: `peers.json`, `scan` and `DAMAGED`."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

from tests.support.damage import flip_value, is_damaged, key_of, scan_of, value_of
from tests.support.harness import ask, write
from tests.support.waiting import eventually
from tests.support.wire import get, set_key

if TYPE_CHECKING:
    from tests.support.harness import Cluster

VALUES = 60
FLIPPED = 30
"""This value shares its block of the table with no row that a start reads."""
OLDER_COPY = "older_copy_of_node_2"


async def write_notes(cluster: Cluster) -> dict:
    """Three nodes finish a scan, and go on beyond a copy of node 2. Then node 0 meets a wrong checksum."""
    await _scan(cluster)
    shutil.copytree(cluster.data_directory(2), cluster.folder / "data" / OLDER_COPY)
    flip_value(cluster.data_directory(0), FLIPPED)

    await write(await cluster.serve(), 10)
    await _writes_are_noted(cluster)
    damaged = cluster.nodes[0]
    assert (await damaged.call(get(key_of(FLIPPED)))).code == "INTERNAL"
    assert [is_damaged(node) for node in cluster.nodes] == [True, False, False]
    return {"scans": [scan_of(node) for node in cluster.nodes], "cause": damaged.page()["damage"]["cause"]}


async def _scan(cluster: Cluster) -> None:
    """Fill the tables, have them scanned, and stop the nodes. Their next start begins no scan."""
    for node in cluster.nodes:
        node.environment = {"KVORUM_SCAN__INTERVAL_SECONDS": "5"}
    leader = await cluster.serve()
    for number in range(VALUES):
        assert (await leader.call(set_key(key_of(number), value_of(number)))).ok
    index, _ = await cluster.same_state()
    for node in cluster.nodes:
        await ask(node, "log/compact")

    def is_saved() -> bool:
        files = [(cluster.data_directory(number) / "scan").read_text() for number in range(3)]
        rounds = [json.loads(text.partition(" ")[2])["complete"] for text in files]
        return all(rounds) and all(applied_index >= index for _, applied_index, _ in rounds)

    await eventually(is_saved, "a complete scan in every node's file")
    for node in cluster.nodes:
        node.stop()
        node.environment = {}


async def _writes_are_noted(cluster: Cluster) -> None:
    index = (await cluster.leader()).page()["applied_index"]

    def so() -> bool:
        files = [(cluster.data_directory(number) / "peers.json").read_text() for number in range(3)]
        return [peer["last"] >= index for text in files for peer in json.loads(text)["peers"]] == [True] * 6

    await eventually(so, "every node has noted that both its peers hold the writes")
