"""When pods may replace the cluster of the genesis record by a restored one, in virtual time."""

from __future__ import annotations

import asyncio

import pytest

from kvorum.core.life import make_cluster_id
from kvorum_sim.world import World
from tests.support.worlds import settled


class ReadBackup:
    """Is read at once; the simulator has no files to restore."""

    def __init__(self, incarnation):
        self._id = make_cluster_id(1000, incarnation)
        self.cluster_id = None
        self.installed = False

    def prepare(self):
        self.cluster_id = self._id

    def install(self, _members):
        self.installed = True

    def give_up(self):
        self.cluster_id = None
        return True


@pytest.mark.essential(cases=1)
@pytest.mark.parametrize("third_is_empty", [True, False])
def test_bare_majority_restores_no_cluster_over_a_recorded_one(third_is_empty) -> None:
    """The silent pod may hold newer data: the record may be replaced only once it has said that it does not."""
    world = World(0, pods=True)

    async def story() -> None:
        await settled(world)
        for node_id in world.node_ids:
            world.crash(node_id)
        for node_id in (0, 1):
            world.wipe(node_id)
        first = world.start(0)
        birth = first.cluster.birth
        backup = birth.listed.backup = ReadBackup(first.consensus.standing.incarnation)
        world.start(1)
        await asyncio.sleep(20)
        assert birth.empty is None
        assert "So far these are empty: 0, 1." in birth.waits_for

        if third_is_empty:
            world.wipe(2)
        world.start(2)
        await asyncio.sleep(20)
        assert not backup.installed
        if third_is_empty:
            assert birth.empty == {0, 1, 2}
            birth.recorded(backup.cluster_id)
            assert backup.installed
        else:
            assert (birth.claim, birth.empty, backup.cluster_id) == (None, None, None)

    world.run(story())
