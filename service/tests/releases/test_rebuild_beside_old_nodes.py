"""A bit flips in the middle of a rolling upgrade."""

import pytest

from tests.releases.released import PREVIOUS
from tests.support.damage import fill, flip_value, is_damaged, key_of, value_of
from tests.support.harness import ask, says
from tests.support.wire import get

pytestmark = pytest.mark.process


@pytest.mark.extended
async def test_upgraded_node_rebuilds_by_default_from_a_leader_of_the_previous_release(make_cluster):
    """Both other nodes still run that release."""
    cluster = make_cluster(patient=False)
    upgraded, *peers = cluster.nodes
    for peer in peers:
        peer.program = PREVIOUS.program
    await ask(await cluster.serve(), "leader/move", node_id=1)
    await fill(cluster)

    flip_value(cluster.data_directory(0), 550)
    await upgraded.call(get(key_of(550), consistency="local"))

    await says(upgraded, "this node has rebuilt its store")
    assert not is_damaged(upgraded)
    await cluster.holds({key_of(550): value_of(550)})
