"""The fence of a client that may not write, on virtual time."""

import asyncio
from types import SimpleNamespace

import pytest

from kvorum_client import PermissionDeniedError
from kvorum_client._base.retry import Deadline
from kvorum_client._calls.fence import Fence
from kvorum_idl.methods import CallKind
from kvorum_sim.world import World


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
        fence = Fence(write, SimpleNamespace(survey=None, configured=["node"]), lambda _: None)
        fence.abandoned = {(b"client", 0): None}
        (outcome,) = await asyncio.gather(fence.wait(CallKind.READ, Deadline(5)), return_exceptions=True)
        return outcome is not None and outcome._passing, len(fence.abandoned)

    assert World(1, nodes=1).run(story()) == (is_passing, is_passing)
