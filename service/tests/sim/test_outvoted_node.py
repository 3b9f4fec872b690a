"""The cluster goes on beside an outvoted node, whose data decides nothing. The real scan runs."""

import asyncio
import random

import pytest

from kvorum.cluster.changes import Action
from kvorum.core.codec import encode_operation, encode_set
from kvorum.core.damage import Fault
from kvorum.core.operations import AtomicCommit, GrantLease, Mutation, MutationKind
from kvorum.statemachine.rows.layout import KIND_SET, history_prefix_of_current, pack_u64
from kvorum_client import UnavailableError
from kvorum_sim.copies.keys import KEPT, row_of
from kvorum_sim.copies.story import set_stage
from kvorum_sim.inspector import Inspector
from kvorum_sim.process import Bounds
from kvorum_sim.sockets import SERVICE
from kvorum_sim.world import World
from tests.support.worlds import LONG_S, ONE, held, is_ready, made, serving, written

ALGORITHMS = ["raft", "paxos"]


def played(story, algorithm="raft", seed=0):
    world = World(seed, bounds=Bounds(scan_interval_s=4.0, algorithm=algorithm), edge=True)
    world.network.delay_s_max = 0.001

    async def whole():
        return await story(await set_stage(world), world)

    return world.run(whole())


async def outvote(stage, node_id):
    stage.lose(node_id, KEPT[0])
    await stage.until_compared()


def outvote_at_once(world, node_id):
    world.losses.may_have_majority = True
    world.process(node_id).damage.take_verdict(world.folder(node_id).name, is_outvoted=True)


def others(world, node_id):
    return [other for other in world.node_ids if other != node_id]


@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("is_one_down", [False, True], ids=["healthy majority", "one sound node"])
def test_client_goes_on_at_a_sound_node(algorithm, is_one_down):
    """The client knows only the leader that is outvoted. That node votes, and is not ready, even after a restart."""

    async def story(stage, world):
        odd = world.leader().node_id
        client = world.clients.new_client("program", [f"node-{odd}:9090"], "program")
        assert await client.get(KEPT[0]) == KEPT[0]
        await outvote(stage, odd)
        stage.stop(*others(world, odd)[:is_one_down])
        for _ in range(2):
            await client.set(b"key", b"value")
            assert await client.get(KEPT[0]) == KEPT[0]
            for _ in range(100):
                assert not is_ready(world.process(odd))
                await asyncio.sleep(0.1)
            stage.stop(odd)
            stage.start(odd)
        await client.close()

    played(story, algorithm)


@pytest.mark.needs("raftos")
@pytest.mark.parametrize("seed", range(3))
def test_outvoted_leader_that_cannot_hand_over_is_replaced(seed, monkeypatch):
    """The inspector knows only kvorum's own algorithms."""
    monkeypatch.setattr(random, "uniform", random.Random(seed).uniform)
    for check in ("joined", "handled", "sending", "applied"):
        monkeypatch.setattr(Inspector, check, lambda *_: None)
    world = World(seed, bounds=Bounds(algorithm="raftos"))
    world.network.delay_s_max = 0.001

    async def story():
        world.start_all()
        await serving(world)
        odd = world.leader().node_id
        outvote_at_once(world, odd)
        await serving(world)
        return world.leader().node_id != odd, await written(world, world.leader().node_id, 1, b"key")

    assert world.run(story()) == (True, {b"key0": b"vkey0"})


def test_client_without_another_node_hears_why():
    """Its write has certainly had no effect."""

    async def story(stage, world):
        await outvote(stage, 0)
        world.clients.sockets.tunnels["program"] = 0
        async with world.clients.new_client("program", [f"{SERVICE}:9090"], "program") as client:
            with pytest.raises(UnavailableError, match="outvoted"):
                await client.get(KEPT[0])
            with pytest.raises(UnavailableError, match="outvoted") as raised:
                await client.set(b"key", b"value")
        return raised.value.outcome_known, world.process(1).executor.get(b"", b"key")

    assert played(story) == (True, None)


def test_open_writes_end_with_what_is_certain():
    """One write has left for the leader when the verdict comes, and one has not."""

    async def story(stage, world):
        odd = others(world, world.leader().node_id)[0]
        proposals = world.process(odd).consensus.proposals
        await written(world, odd, 1, b"warm")
        sent = asyncio.ensure_future(world.set(1, odd, b"sent", b"1"))
        forwarded = proposals.forwarded_total
        while proposals.forwarded_total == forwarded:
            await asyncio.sleep(0)
        unsent = asyncio.ensure_future(world.set(2, odd, b"unsent", b"1"))
        await asyncio.sleep(0)
        outvote_at_once(world, odd)
        outcomes = [(await write).outcome for write in (sent, unsent)]
        await asyncio.sleep(1)
        return outcomes, [world.leader().executor.get(b"", key) for key in (b"sent", b"unsent")]

    assert played(story) == (["unknown", "failed"], [b"1", None])


def test_outvoted_leader_ends_no_lease(monkeypatch):
    """Its store has lost one lease, and knows too short a time for another. It finds no heir for a while."""

    async def story(stage, world):
        leader = world.leader()
        follower = others(world, leader.node_id)[0]
        grants = [await world.write(follower, "grant", encode_operation(GrantLease(60_000))) for _ in range(2)]
        lost, short = (call.index for _, call in grants)
        await stage.settle()
        monkeypatch.setattr(leader.consensus.health, "_transfer", lambda _: None)
        world.loop.call_later(3, monkeypatch.undo)
        leases = leader.executor.lifetimes.leases
        del leases[lost]
        leases[short] = leases[short]._replace(ttl_ms=1000)
        outvote_at_once(world, leader.node_id)
        renewals = await asyncio.gather(*(world.renew(follower, lease) for lease in (lost, short)))
        await serving(world)
        return [call.result or call.refusal.code for _, call in renewals], world.leader().executor.lifetimes.leases

    answers, leases = played(story)

    assert set(answers) <= {60_000, "UNAVAILABLE"}
    assert len(leases) == 2


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_outvoted_leader_hands_over_to_a_damaged_node(algorithm):
    """Only the reads that meet the damage fail there."""

    async def story(stage, world):
        odd = world.leader().node_id
        damaged, down = others(world, odd)
        await stage.corrupt([damaged])
        stage.stop(down)
        outvote_at_once(world, odd)
        await serving(world)
        return world.leader().node_id == damaged, await stage.write(0, damaged)

    assert played(story, algorithm) == (True, "ok")


@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("keeps_file", [True, False], ids=["with the scan's file", "with only the mark"])
def test_copy_that_is_kept_by_force_serves_again(algorithm, keeps_file, monkeypatch):
    """It does not have to wait for another scan."""

    async def story(stage, world):
        await outvote(stage, 0)
        if not keeps_file:
            monkeypatch.setattr("kvorum.integrity.scan.Scan._advance", lambda _: None)
            stage.stop(*world.node_ids)
            for node_id in world.node_ids:
                world.disk(node_id).scan_file = None
            stage.start(*world.node_ids)
        for node_id in (1, 2):
            stage.judge.forced.add(node_id)
            assert (await made(world, 0, Action.REMOVE, node_id, force=True)).ok
            world.retire(node_id)
        await world.until(lambda: is_ready(world.process(0)), within_s=LONG_S, what="a ready node")
        await held(world, 0, {KEPT[1]: KEPT[1], **await written(world, 0, 1, b"new")})
        return await stage.write(0, 0)

    assert played(story, algorithm) == "ok"


@pytest.mark.parametrize("is_outvoted", [True, False], ids=["after the verdict", "before it"])
def test_write_that_needs_a_lost_row_costs_no_vote(is_outvoted):
    """The node cannot apply it, and is stuck."""

    async def story(stage, world):
        _, call = await world.write(1, "large", encode_set(b"", b"large", bytes(5000)))
        await stage.settle()
        row = history_prefix_of_current(row_of(b"large")) + pack_u64(call.index) + KIND_SET
        world.losses.plant(world.engine(0), row)
        if is_outvoted:
            outvote_at_once(world, 0)
        else:
            world.folder(0).volume.failures.append((Fault.CHECKSUM, ""))  # the judge of marks must know of the loss
        await serving(world)
        append = Mutation(MutationKind.APPEND_IF_FITS, b"", b"large", ONE)
        await world.write(1, "append", encode_operation(AtomicCommit(0, (append,))))
        await world.until(lambda: world.process(0).consensus.standing.is_stuck, within_s=LONG_S, what="a stuck node")
        stage.stop(2)
        await world.until(lambda: world.leader() is world.process(1), within_s=LONG_S, what="node 1 to lead")
        return await stage.write(0, 1)

    assert played(story) == "ok"
