"""A killed leader is replaced without the election timeout."""

import pytest

from tests.support.certificates import Authority
from tests.support.harness import says, write
from tests.support.wire import get


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize(("algorithm", "tls"), [("raft", True), ("paxos", False)])
async def test_killed_leader_is_replaced_although_the_timeout_is_ten_minutes(make_cluster, tmp_path, algorithm, tls):
    """The followers see its connections close; what it had acknowledged is still there."""
    settings = f'[consensus]\nalgorithm = "{algorithm}"\nelection_timeout_ms = 600000\n'
    if tls:
        settings += Authority(tmp_path / "tls").settings("localhost", "127.0.0.1", peers='"require"')
    cluster = make_cluster(3, settings)
    leader = await cluster.serve()
    await cluster.all_vote()
    written = await write(leader, 5)

    leader.kill()

    successor = await cluster.ready()
    await says(successor, f"node {cluster.nodes.index(leader)} is gone")
    for key, value in written.items():
        assert (await successor.call(get(key))).value == value
