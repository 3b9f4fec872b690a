"""What anybody may ask over HTTP costs a bounded amount, however often it is asked."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from kvorum.consensus.base.applier import Applier
from kvorum.consensus.loop.scheduler import Scheduler
from kvorum.integrity import hashing
from kvorum.integrity.hashing import ASKED_MAX, StateHasher
from kvorum.statemachine.executor import KvStoreExecutor
from kvorum_sim.memory_engine import MemoryEngine

if TYPE_CHECKING:
    import pytest

    from kvorum.core.ports import View


async def test_hashes_of_states_that_never_come_are_few_and_leave_nothing_behind(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The applier keeps no stop that nobody waits for, and further requests are turned away at once."""
    monkeypatch.setattr(hashing, "WAIT_S", 0.02)
    loop, executor = asyncio.get_running_loop(), KvStoreExecutor(MemoryEngine())
    applier = Applier(executor, loop, time.monotonic, on_applied=lambda *_: None, flush=lambda _: None)
    hasher = StateHasher(executor, applier, Scheduler(time.monotonic, loop.call_soon), print)

    asked = [asyncio.create_task(hasher.at(10**15 + number)) for number in range(3 * ASKED_MAX)]
    await asyncio.sleep(0)
    assert len(applier._stops) == 1
    assert await asyncio.gather(*asked) == [None] * len(asked)
    assert applier._stops == []
    monkeypatch.undo()
    assert await hasher.at(None) is not None


async def test_hash_that_waits_for_its_turn_holds_no_view_of_the_store() -> None:
    """A view keeps old versions on the disk; eight that wait for minutes would keep all of those minutes."""
    views = []

    class Watched(KvStoreExecutor):
        def view(self) -> View:
            views.append(len(views))
            return super().view()

    loop, executor = asyncio.get_running_loop(), Watched(MemoryEngine())
    applier = Applier(executor, loop, time.monotonic, on_applied=lambda *_: None, flush=lambda _: None)
    hasher = StateHasher(executor, applier, Scheduler(time.monotonic, loop.call_soon), print)

    asked = [asyncio.create_task(hasher.at(None)) for _ in range(ASKED_MAX)]
    await asyncio.sleep(0)
    assert len(views) == 1
    assert None not in await asyncio.gather(*asked)
    assert len(views) == ASKED_MAX
