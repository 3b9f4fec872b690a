"""What time a sweep gets beside other work, and when a node flushes for the sake of orphans."""

import asyncio

import pytest

from kvorum.consensus.loop.ticker import TICK_S
from kvorum.consensus.upkeep.upkeep import STEP_S
from kvorum.core.errors import WriteStalledError
from kvorum_sim.process import Bounds
from kvorum_sim.small_site import SmallVolume
from kvorum_sim.space.stage import Stage
from kvorum_sim.world import World

SLICE_S = 0.001
SHARE_OF_TICKS = (STEP_S + SLICE_S) / TICK_S


def sweep_for_ever(process, slices):
    def steps():
        while True:
            process.loop.block(SLICE_S)
            slices.append(process.clock())
            yield 0

    sweeper = process.executor.sweeper
    sweeper._span, sweeper._steps = (0, process.executor.low_watermark), steps()


def share_of_endless_sweep(read_every_s=None, *, is_stalled=False):
    """The share of one second that the sweep of a lone node takes."""
    world, slices = World(1, nodes=1), []

    def refuse(_batch):
        raise WriteStalledError

    def read(process):
        process.scheduler.reading_s += 1e-6
        world.loop.call_later(read_every_s, read, process)

    async def story():
        await Stage(world).start()
        process = world.leader()
        if read_every_s:
            read(process)
        if is_stalled:
            process.staging.engine.write = refuse
        sweep_for_ever(process, slices)
        await asyncio.sleep(1)

    world.run(story())
    return len(slices) * SLICE_S


@pytest.mark.parametrize("read_every_s", [None, 0.05], ids=["idle", "light use"])
def test_sweep_takes_the_time_that_nobody_else_needs(read_every_s):
    """A request costs it only a short pause."""
    assert share_of_endless_sweep(read_every_s) > 0.8


def test_sweep_beside_2000_requests_a_second_gets_only_its_share_of_each_tick():
    """It still advances."""
    assert 0.05 < share_of_endless_sweep(read_every_s=0.0005) <= SHARE_OF_TICKS


def test_leader_leaves_its_time_to_the_reads_that_a_follower_serves():
    """Each of them needs the leader's answer."""
    world, slices = World(1), []
    world.network.delay_s_max = 0.0005

    async def read(follower):
        while True:
            await world.get(0, follower, b"key")

    async def story():
        await Stage(world).start()
        leader = world.leader()
        readers = [asyncio.ensure_future(read((leader.node_id + 1) % 3)) for _ in range(4)]
        sweep_for_ever(leader, slices)
        await asyncio.sleep(1)
        assert not any(reader.done() for reader in readers)

    world.run(story())
    assert 0.05 < len(slices) * SLICE_S < 2 * SHARE_OF_TICKS


def test_sweep_does_not_spin_while_the_engine_takes_no_writes():
    """The engine's own threads need the processor then."""
    assert share_of_endless_sweep(is_stalled=True) <= SHARE_OF_TICKS


def test_idle_node_flushes_when_its_store_has_orphans():
    """No write and no timer would ever do that."""
    world = World(1, nodes=1, bounds=Bounds(volume=SmallVolume(1 << 30)))

    async def story():
        await Stage(world).start()
        await asyncio.sleep(60)
        engine, flushes = world.engine(0), []
        files = engine.files()._replace(has_orphans=True)
        engine.flush = flushes.append
        await asyncio.sleep(1)
        assert not flushes

        engine.files = lambda: files
        await world.until(lambda: flushes, within_s=1, what="a flush")

    world.run(story())
