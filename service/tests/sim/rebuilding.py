"""Three simulated nodes, of which one is to get a new store."""

import asyncio

from kvorum.core.damage import Condition
from kvorum.rebuild.report import Phase
from kvorum_sim.copies.keys import row_of
from kvorum_sim.process import Bounds
from kvorum_sim.volume import COLD_TABLE
from kvorum_sim.world import World
from tests.support.worlds import held, settled, written

LONG_S = 30


class Stage:
    """Three nodes. ``node`` is the follower that is rebuilt, and ``other`` is the second follower."""

    def __init__(self, world):
        self.world, self.leader = world, world.leader()
        self.node, self.other = (process for process in world.alive if process is not self.leader)
        self.acknowledged = {}

    @property
    def has_new_store(self):
        return self.world.folder(self.node.node_id).number > 0

    async def until(self, condition, what):
        await self.world.until(condition, within_s=LONG_S, what=what)

    async def write(self):
        found = await written(self.world, self.leader.node_id, 3, b"%d-" % len(self.acknowledged))
        assert len(found) == 3, "the cluster takes no writes"
        self.acknowledged |= found

    async def begin(self):
        await self.node.rebuilder.ask(self.node.node_id, begin=True)

    async def hold_at(self, step):
        """Begin a rebuild, or let the one under way go on."""
        barrier = self.node.staging.barrier
        barrier.open()
        barrier.closed_at = step
        await self.begin()
        await self.until(lambda: barrier.is_reached, f"a rebuild {step}")

    async def ends(self, phase, reason=""):
        self.node.staging.barrier.open()
        await self.until(lambda: self.node.rebuilder.phase not in Phase.RUNNING, "the end of the rebuild")
        report = self.node.rebuilder.report()
        assert report.phase == phase, report
        assert reason in report.reason

    async def is_refused(self, reason):
        await self.begin()
        await self.ends(Phase.REFUSED, reason)
        assert not self.has_new_store

    def restart(self, *, power=False):
        self.world.crash(self.node.node_id, power=power)
        self.node = self.world.start(self.node.node_id)

    async def get_stuck(self):
        corrupt(self.node)
        self.node.staging.engine.compact()
        await self.write()
        await self.until(lambda: self.node.damage.condition == Condition.STUCK, "a stuck node")

    async def agrees(self):
        await self.until(self.world.converged, "all nodes to agree")
        self.world.check_equal_states()
        await held(self.world, self.node.node_id, self.acknowledged)


def play(story, **bounds):
    world = World(0, bounds=Bounds(**bounds))

    async def staged():
        await settled(world)
        stage = Stage(world)
        await stage.write()
        await story(stage)

    world.run(staged())


def scan(process):
    with process.damage.tolerated():
        process.staging.engine.folder.check_tables()


def corrupt(process):
    process.staging.engine.folder.corrupt = frozenset({COLD_TABLE})
    scan(process)


async def cut_log(process):
    process.consensus.applier.flush_now()
    await asyncio.sleep(0.1)
    process.consensus.cutter.cut(margin=False)


def lose_key(stage, process):
    row = row_of(next(iter(stage.acknowledged)))
    stage.world.losses.plant(process.staging.engine, row)
    return row


async def leave_behind(stage, *, is_wiped=False):
    stage.world.crash(stage.node.node_id)
    await stage.write()
    for process in stage.world.alive:
        await cut_log(process)
    if is_wiped:
        stage.world.wipe(stage.node.node_id)
