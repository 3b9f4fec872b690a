"""`kvorum member relocate`: a stopped cluster starts at new addresses, and copies stay apart from their originals."""

from __future__ import annotations

import json
import shutil

import pytest

from tests.support.harness import kvorum, says, take_no_write, write


def relocate(cluster, *flags):
    return kvorum("member", "relocate", "--config", str(cluster.config), *flags)


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("algorithm", ["raft", "paxos"])
async def test_cluster_starts_at_new_addresses_with_every_acknowledged_write(algorithm, make_cluster) -> None:
    """One node lags, and only one other has the last writes. The refusal names the command; a second run is idle."""
    settings = f'[consensus]\nalgorithm = "{algorithm}"\n'
    old, new = make_cluster(settings=settings, patient=False), make_cluster(settings=settings, patient=False)
    leader = await old.serve()
    await old.all_vote()
    behind, _ = await old.followers()
    behind.kill()
    written = await write(leader, 50)
    old.kill()
    (old.folder / "data").rename(new.folder / "data")
    new.nodes[0].start()
    assert new.nodes[0].wait() == 1
    assert "kvorum member relocate --config FILE" in new.nodes[0].last_words

    assert "next: do the same for every other member" in relocate(new, "--node-id", "1").stdout
    assert json.loads(relocate(new, "--node-id", "0", "-o", "json").stdout)["nodes"][0]["changed"]
    assert relocate(new).stdout.endswith("next: start all nodes\n")
    nodes = json.loads(relocate(new, "-o", "json").stdout)["nodes"]

    assert [node["changed"] for node in nodes] == [False, False, False]
    for number, node in enumerate(new.nodes):
        if old.nodes[number] is not leader:
            node.start()
    await new.ready()
    new.start()
    await new.is_one(written)
    page = new.nodes[0].page()
    assert {node["cluster_id"] for node in nodes} == {page["cluster_id"]}
    assert [member["client_endpoint"] for member in page["members"]] == [node.endpoint for node in new.nodes]
    assert "is in use by process" in relocate(new).stderr


async def test_relocated_copy_takes_no_part_in_the_original_cluster(make_cluster) -> None:
    """It is refused while the original answers. Forced, with the other originals in its list, they turn it away."""
    originals, copies = make_cluster(patient=False), make_cluster(patient=False)
    leader = await originals.serve()
    await originals.all_vote()
    original, _ = await originals.followers()
    number = originals.nodes.index(original)
    copy = copies.nodes[number]
    original.kill()
    shutil.copytree(originals.data_directory(number), copies.data_directory(number))
    original.start()
    await originals.ready()
    listed = originals.config.read_text().replace(original.endpoint, copy.endpoint)
    copies.config.write_text(listed.replace(str(originals.folder), str(copies.folder)))

    refused = relocate(copies)
    assert refused.returncode == 1
    assert f"still answers at the old address {original.endpoint}" in refused.stderr

    assert relocate(copies, "--force").returncode == 0
    copy.start()
    await says(copy, "belongs to cluster")
    await take_no_write([copy], seconds=1)
    await originals.is_one(await write(leader, 20))
