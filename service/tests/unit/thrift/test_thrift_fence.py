"""The method fence, at the edge."""

from __future__ import annotations

import pytest

from tests.support.edge_calls import rise

CLIENT = b"c" * 16


async def test_write_after_its_fence_is_refused(edge, line):
    """The next request id still works."""
    rise(edge)
    assert (await line.call("fence", identities=CLIENT + (7).to_bytes(8, "big"))).success
    replies = [await line.call("setKey", key=b"k", value=b"v", client_id=CLIENT, request_id=each) for each in (7, 8)]
    assert [each.error_code for each in replies] == ["INVALID_ARGUMENT", None]


@pytest.mark.parametrize("identities", [b"", bytes(23), CLIENT + b"\xff" * 8, bytes(24 * 2049)], ids=len)
async def test_flawed_identities_are_refused(edge, line, identities):
    """Nothing enters the log."""
    rise(edge)
    reply = await line.call("fence", identities=identities)
    assert (reply.error_code, reply.error[:19]) == ("INVALID_ARGUMENT", "identities: a fence")
    assert not edge.routing.proposed
