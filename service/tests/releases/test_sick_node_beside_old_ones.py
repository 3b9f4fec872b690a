"""A real node with a slow disk, beside nodes and a client of the previous release, and a client of the predecessor."""

import asyncio

import pytest

from tests.process.old_client import OldClient, commit
from tests.releases.released import PREVIOUS, TODAY, output
from tests.support.harness import ask
from tests.support.waiting import eventually
from tests.support.wire import get_status

pytestmark = pytest.mark.process

SLOW_DISK = """
import os, time

def slow(file, sync=os.fdatasync):
    if os.path.exists(os.environ["SLOW_FILE"]):
        time.sleep(0.4)
    sync(file)

os.fdatasync = slow
"""

PROGRAM = """
import os, pathlib, sys, time, kvorum

with kvorum.connect(sys.argv[1]) as db, db.lock("held") as lock:
    count = 0
    pathlib.Path(sys.argv[2]).touch()
    while not os.path.exists(sys.argv[3]):
        db.increment("count")
        count += 1
        time.sleep(0.01)  # on a fast machine the slow node would fall 1,000 entries behind, and so not be ready
    print(db.increment("count") == count + 1, lock.lost)
"""


@pytest.mark.extended
@pytest.mark.parametrize("release", [PREVIOUS, TODAY], ids=str)
async def test_leader_with_a_slow_disk_steps_aside_and_returns(make_cluster, tmp_path, release):
    """The program loses no write and no lock. The client that never retries is served, and the node stays ready."""
    cluster, slow, done = make_cluster(patient=False), tmp_path / "slow", tmp_path / "done"
    sick, *peers = cluster.nodes
    (tmp_path / "sitecustomize.py").write_text(SLOW_DISK)
    sick.environment = {"PYTHONPATH": str(tmp_path), "SLOW_FILE": str(slow)}
    for peer in peers:
        peer.program = release.program
    await ask(await cluster.serve(), "leader/move", node_id=0)
    assert await cluster.leader() is sick

    async def says(sickness, aside):
        fields = (await sick.call(get_status())).fields
        return (fields.get(45), fields.get(46)) == (sickness, aside)

    command = [*PREVIOUS.python, "-c", PROGRAM, cluster.url, str(slow), str(done)]
    program = asyncio.ensure_future(asyncio.to_thread(output, command))
    try:
        await eventually(lambda: says(b"disk", True), "a node that has stepped aside")
        assert await cluster.leader() in peers
        async with await OldClient.open(sick.port) as client:
            assert (await client.call(commit([(b"set", b"k", b"v")])))[1] is True
        assert (await asyncio.to_thread(sick.http, "/readyz"))[0] == 200
    finally:
        done.touch()
    assert await program == "True False\n"
    slow.unlink()

    await eventually(lambda: says(None, None), "its return")
    assert [peer.metrics()["kvorum_peer_frames_dropped_total"] for peer in peers] == [0, 0]
