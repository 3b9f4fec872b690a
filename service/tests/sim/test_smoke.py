"""Simulated clusters under chosen faults, the same run in another process, and calls to a paused node."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.core.operations import Consistency
from kvorum_sim.linearizability import Outcome
from kvorum_sim.restarts import is_upgraded
from kvorum_sim.scenario import examine
from kvorum_sim.world import REQUEST_TIMEOUT_S, World


def test_same_seed_in_another_process_gives_the_identical_run() -> None:
    """Neither hash seeds nor memory addresses change a run: other interpreters see the same trace."""
    code = "from kvorum_sim.scenario import examine; print(examine(7, short=True).trace)"
    clone = Path(__file__).parents[3]
    packages = os.pathsep.join((str(clone / "service"), str(clone / "client")))
    traces = {
        subprocess.run(
            [sys.executable, "-c", code],
            env=os.environ | {"PYTHONHASHSEED": hash_seed, "PYTHONPATH": packages},
            capture_output=True,
            check=True,
            text=True,
        ).stdout.strip()
        for hash_seed in ("1", "2")
    }
    assert {examine(7, short=True).trace} == traces


@pytest.mark.essential
@pytest.mark.parametrize(
    ("seed", "kinds"), [(100, ("crash", "broken link", "one-way cut")), (103, ("power cut", "crash", "broken link"))]
)
def test_crashes_and_broken_links_together_lose_nothing(seed: int, kinds: tuple[str, ...]) -> None:
    """No acknowledged write is lost, and the history is linearizable: on three nodes that upgrade, and on five."""
    verdict = examine(seed, kinds, short=True)
    assert "failed" != verdict.verdict, f"{verdict.reason}\nreplay with: {verdict.replay}"


def test_local_reads_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Local reads may be stale, and some of the histories show it."""
    get = World.get
    monkeypatch.setattr(World, "get", lambda *arguments: get(*arguments, level=Consistency.LOCAL))
    assert any("no order" in examine(seed, ("partition",), short=True).reason for seed in range(10))


def test_call_to_a_paused_process_has_its_time_from_when_it_is_taken() -> None:
    """A write that came during a pause and is never decided ends ten seconds after the pause, and nobody complains."""
    world = World(1)

    async def story() -> float:
        world.start_all()
        await world.until(lambda: is_upgraded(world), within_s=5, what="a cluster that takes writes")
        leader = world.leader()
        assert leader is not None
        others = [node_id for node_id in world.node_ids if node_id != leader.node_id]
        world.pause(leader.node_id)
        begun = world.now()
        writing = asyncio.ensure_future(world.set(0, leader.node_id, b"key", b"value"))
        await asyncio.sleep(0.7)
        world.network.partition([leader.node_id], others)
        world.resume(leader.node_id, leader.disk.boots)
        for other in others:
            world.cut(leader.node_id, other)
            world.cut(other, leader.node_id)
        operation = await writing
        assert Outcome.UNKNOWN == operation.outcome
        return world.now() - begun

    assert REQUEST_TIMEOUT_S + 0.5 < world.run(story()) < REQUEST_TIMEOUT_S + 1.3
