"""The fence of a client whose cluster is too old for fences, on virtual time."""

import asyncio
from random import Random
from types import SimpleNamespace

import pytest

from kvorum_client import KvorumError, OverloadedError, PermissionDeniedError
from kvorum_client._base.retry import Deadline
from kvorum_client._calls.fence import Fence
from kvorum_client._calls.throttle import Throttle
from kvorum_idl.methods import CallKind
from kvorum_sim.world import World


def fence_of(write, count):
    nodes = SimpleNamespace(cluster_version=8, survey=None, configured=["node"])
    fence = Fence(write, nodes, lambda _: None, Throttle(Random(1)))
    fence.abandoned = {(b"client", number): None for number in range(count)}
    return fence


def test_fence_gets_through_a_node_that_sheds_writes():
    """That takes longer than one fence has, and than each call that waits. No call passes before the last write."""
    under_way, spent, refused = set(), [], []

    async def write(name, fields, deadline):
        number, is_shed = fields["request_id"], len(under_way) >= 8
        if not is_shed:
            under_way.add(number)
        await asyncio.sleep(0.5)
        (refused if is_shed else spent).append(number)
        if is_shed:
            text = "slow down"
            raise OverloadedError(text, code="OVERLOADED")
        under_way.remove(number)

    async def story():
        fence = fence_of(write, 400)
        for _ in range(20):
            try:
                return await fence.wait(CallKind.READ, Deadline(5))
            except KvorumError:
                continue
        pytest.fail("the fence makes no progress")

    World(1, nodes=1).run(story())

    assert sorted(spent) == [*range(400)]
    assert len(refused) < len(spent)


@pytest.mark.parametrize(
    ("code", "is_passing"), [("PERMISSION_DENIED", 0), ("UNAUTHENTICATED", 0), ("UNAUTHENTICATED", 1)]
)
def test_client_that_may_not_write_goes_on_reading(code, is_passing):
    """During a rotation its writes may be on their way, so those are not forgotten."""

    async def write(name, fields, deadline):
        refusal = PermissionDeniedError("no", code=code)
        refusal._passing = bool(is_passing)
        raise refusal

    async def story():
        fence = fence_of(write, 1)
        (outcome,) = await asyncio.gather(fence.wait(CallKind.READ, Deadline(5)), return_exceptions=True)
        return outcome is not None and outcome._passing, len(fence.abandoned)

    assert World(1, nodes=1).run(story()) == (is_passing, is_passing)
