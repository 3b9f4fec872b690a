"""A receiver's connection dies, and the sender has not noticed."""

from __future__ import annotations

import json
from contextlib import aclosing

import pytest

from kvorum.consensus.upkeep.snapshots import STREAMS_MAX
from kvorum.core.errors import RemoteError
from kvorum.statemachine.upkeep.transfer import StreamCheck
from kvorum_sim.world import World
from tests.support.worlds import settled

REQUEST = json.dumps({"stream": "snapshot"}).encode()


@pytest.mark.essential
def test_receiver_that_asks_again_takes_over_from_its_dead_connection() -> None:
    """It gets a whole snapshot although every stream is in use, and the old stream ends when it is read again."""
    world = World(1)

    async def story() -> None:
        await settled(world)
        leader = world.leader()
        snapshots = leader.consensus.snapshots
        followers = [node_id for node_id in world.node_ids if node_id != leader.node_id]
        dead, other = (snapshots.serve(follower, REQUEST) for follower in followers)
        assert len(followers) == STREAMS_MAX
        async with aclosing(dead), aclosing(other):
            await anext(dead)
            await anext(other)

            check = StreamCheck()
            async for chunk in snapshots.serve(followers[0], REQUEST):
                check.take(chunk)

            assert check.finished
            with pytest.raises(RemoteError, match="another connection"):
                await anext(dead)

    world.run(story())
